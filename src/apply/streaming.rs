//! Applies a large transaction fragment by fragment, before its changeset comes. So little is left
//! to do at its turn.
//!
//! Until then the transaction has no place in the order, and gives way to everybody. It never waits
//! for a lock that another transaction holds. If another transaction waits for a row or a truncated
//! table of this one, this one rolls back at the next pause. After that, or after any error, it may
//! begin again; at the latest, it is applied at its turn like any other transaction. It also begins
//! again if its origin has rolled back changes that were applied here.
//!
//! A schema change is one transaction that all later ones wait for, so it must have little to do at
//! its turn. Sessions wait for the tables that it has locked, as they do at the origin. It waits
//! for sessions that use its tables, too. After `deadlock_timeout` they give way, as they would
//! have to at its turn. Only a transaction with a place in the order makes it give way at once,
//! even while it builds an index.
//!
//! So it is never part of a deadlock: whoever waits for it and holds a lock that it needs gives
//! way, or has a place in the order. Its early work is correct, because it gives way to every
//! transaction that certification puts before it and that meets it.

use super::applier::Applier;
use super::changeset::{self, apply_entries, change_sequences, damaged, open_fragment};
use super::current::{self, ApplyStage, gives_way};
use super::helper::Helper;
use super::mailbox::{self, Request, next, send};
use super::set_aside::{self, Failed};
use super::stream_needs::{Needs, StreamLock};
use super::{rebuild, two_phase, visible};
use crate::pg::guard::{PgError, Result};
use crate::pg::replorigin::OriginSession;
use crate::pg::victim::Cause;
use crate::pg::{locks, maintenance_worker, sys, transaction};
use crate::process::channel::{set_phase, slot};
use crate::process::wait::Wait;
use crate::worker::inquiry;
use pgr_core::changeset::compress::Opened;
use pgr_core::changeset::error::DecodeError;
use pgr_core::changeset::fragment::{Counted, fragment_head};
use pgr_core::ids::{Gid, MemberId, Oid};
use pgr_core::session::phase::Phase;
use pgr_core::shmem::imsg::message::{ToCoordinator, ToHelper};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often a waiting helper checks whether others wait for its transaction.
const LOCK_WAITERS_RECHECK_INTERVAL: Duration = Duration::from_millis(50);

/// What can arrive for a transaction that was begun early.
enum StreamEvent {
    /// The fragment that was asked for.
    Fragment(Fragment),
    /// The changeset, which has passed certification.
    Turn(Request),
    /// The transaction doesn't commit, or its origin has rolled back a part that was applied here.
    End,
    /// Nothing arrived within one interval.
    Nothing,
}

/// A fragment that is to be applied.
struct Fragment {
    /// This GID must be visible before the fragment is applied.
    base: Gid,
    opened: Opened<'static>,
    counted: Counted,
    needs: Needs,
}

/// A fragment that can't be applied while others use its tables.
struct Blocked {
    fragment: Fragment,
    /// Whether the origin was told not to wait.
    told: bool,
}

impl Helper {
    /// Applies the transaction of member `origin` whose first fragment has position `first`, and
    /// commits it at its turn.
    pub(super) fn apply_stream(&mut self, first: u64, origin: MemberId) -> Result<()> {
        let mut turn = None;
        set_aside::take_failed();
        current::set_stage(ApplyStage::StreamingState);
        slot().streams.store(1, Ordering::SeqCst);
        let done = self.try_stream(first, origin, &mut turn);
        current::set_stage(ApplyStage::Placed);
        current::set(None);
        if let (Ok(true), Some(request)) = (&done, &turn) {
            slot().streams.store(0, Ordering::SeqCst);
            if set_aside::take_work() {
                rebuild::go_on()?;
            }
            return self.committed(std::iter::once(request));
        }
        let objection = done.err().and_then(|error| failed_build(&error));
        self.roll_back()?;
        slot().streams.store(0, Ordering::SeqCst);
        set_aside::take_work();
        if let Some((index, objection)) = objection.filter(|_| turn.is_none()) {
            // The origin waits for the end of this stream, and then finds the answer.
            inquiry::object(Oid(index), objection);
        }
        match turn {
            Some(request) => self.apply(request),
            None => send(ToCoordinator::StreamEnded { first }),
        }
    }

    /// Returns true if the transaction is committed; otherwise it must be rolled back. If its turn
    /// has come by then, `turn` has the changeset.
    fn try_stream(
        &mut self,
        first: u64,
        origin: MemberId,
        turn: &mut Option<Request>,
    ) -> Result<bool> {
        let snapshot = transaction::begin()?;
        let ticket = u64::from(transaction::local_id());
        slot().ticket.store(ticket, Ordering::SeqCst);
        transaction::xid()?;
        // It renews its snapshot for each fragment, and looks only for rows that are current.
        maintenance_worker::hide_snapshots();
        let mut applier = Applier::new(&mut self.tables, &self.memory, snapshot)?;
        let mut applied: Vec<Counted> = Vec::new();
        let mut blocked: Option<Blocked> = None;
        send(ToCoordinator::StreamFragmentRequest { first, nth: 0 })?;
        let request = loop {
            let keeps_tables = applier.schema.announced && blocked.is_none();
            let mut next = match wait(first, applied.len() as u32, blocked.is_some(), keeps_tables)?
            {
                StreamEvent::End => return Ok(false),
                StreamEvent::Turn(request) => break request,
                StreamEvent::Fragment(fragment) => Blocked {
                    fragment,
                    told: false,
                },
                StreamEvent::Nothing => match blocked.take() {
                    Some(blocked) => blocked,
                    None => continue,
                },
            };
            let Fragment { base, needs, .. } = &next.fragment;
            visible::wait_for(*base, || give_way_if_awaited(keeps_tables))?;
            applier.schema.announced |= needs.changes_schema;
            let in_schema_change = applier.schema.announced;
            let lock =
                if in_schema_change && (needs.changes_sequences || !applier.sequences.is_empty()) {
                    // The schema change may restart the sequence, so their order matters.
                    StreamLock::AtTurn
                } else {
                    needs.lock(in_schema_change)?
                };
            let lock = match lock {
                StreamLock::Busy if in_schema_change => await_tables(needs, origin)?,
                other => other,
            };
            match lock {
                StreamLock::Locked => {
                    next.fragment.apply(&mut applier)?;
                    applied.push(next.fragment.counted);
                    let nth = applied.len() as u32;
                    send(ToCoordinator::StreamFragmentRequest { first, nth })?;
                }
                StreamLock::Busy => {
                    if !next.told {
                        send(ToCoordinator::StreamBlocked { first })?;
                        next.told = true;
                    }
                    blocked = Some(next);
                }
                StreamLock::AtTurn => send(ToCoordinator::StreamBlocked { first })?,
            }
        };
        let request = &*turn.insert(request);
        let changeset = changeset::reopen(request)?;
        let list = changeset.fragments().filter(|list| {
            // Compare with the fragments that count. A rollback to a savepoint may have removed
            // some of those applied here, without notice to this helper.
            list.counted()
                .take(applied.len())
                .eq(applied.iter().copied())
        });
        let Some(list) = list.filter(|_| !visible::is_committed(request)) else {
            return Ok(false);
        };
        // From here on the transaction has its place in the order, and higher GIDs give way to it.
        current::set_stage(ApplyStage::Placed);
        current::apply(request);
        slot().gid.store(request.gid.0, Ordering::SeqCst);
        set_phase(Phase::Certified);
        visible::wait_for(request.depends_on, || Ok(()))?;
        if two_phase::is_prepared(&changeset) {
            return Ok(false);
        }
        applier.resume()?;
        let _origin_session = changeset.replorigin().map(OriginSession::new).transpose()?;
        let position = (changeset.header(), request.gid);
        applier.announce(changeset.header());
        change_sequences(&mut applier, position)?;
        let position = Some(position);
        for (nth, counted) in (0..).zip(list.counted()).skip(applied.len()) {
            let bytes = mailbox::fetch(request.gid, nth)?;
            let opened = open_fragment(bytes, counted)?;
            apply_entries(opened.entries(), &mut applier, position)?;
        }
        apply_entries(
            changeset::open(&changeset)?.entries(),
            &mut applier,
            position,
        )?;
        applier.finish()?;
        self.conclude(request, &changeset)?;
        Ok(true)
    }
}

/// The index that could not be built, with the SQLSTATE and the message, if that is the error.
fn failed_build(error: &PgError) -> Option<(u32, (String, String))> {
    let Some(Failed::Build(index)) = set_aside::take_failed() else {
        return None;
    };
    let is_interrupted =
        current::has_given_way(error) || ["40", "57"].contains(&&error.sqlstate()[..2]);
    (!is_interrupted).then(|| (index, (error.sqlstate(), error.message())))
}

impl Fragment {
    /// `counting` says how many bytes of the entries count.
    fn new(base: Gid, bytes: Vec<u8>, counting: u32) -> Result<Fragment> {
        let head = fragment_head(&bytes).ok_or_else(|| damaged(&DecodeError::Length))?;
        let counted = Counted {
            number: head.number,
            bytes: counting,
        };
        let opened = open_fragment(bytes, counted)?;
        let needs = Needs::of(opened.entries())?;
        Ok(Fragment {
            base,
            opened,
            counted,
            needs,
        })
    }

    fn apply(&self, applier: &mut Applier<'_>) -> Result<()> {
        applier.resume()?;
        apply_entries(self.opened.entries(), applier, None)?;
        applier.pause()
    }
}

/// Waits for the tables of a schema change.
fn await_tables(needs: &Needs, origin: MemberId) -> Result<StreamLock> {
    current::set_stage(ApplyStage::Waits);
    let done = needs.await_locks(|relation| {
        current::set(Some(Cause {
            gid: Gid::UNPLACED,
            origin,
            relation,
            is_firm: true,
        }));
    });
    current::set(None);
    current::set_stage(ApplyStage::StreamingState);
    done.map(|()| StreamLock::Locked)
}

/// Waits for the next message; `nth` is the fragment that was asked for. If `looks` is set, the
/// caller has something to try again, so the wait ends after one interval. For `keeps_tables` see
/// [`give_way_if_awaited`].
fn wait(first: u64, nth: u32, looks: bool, keeps_tables: bool) -> Result<StreamEvent> {
    let wanted = (first, nth);
    let mut looked = false;
    loop {
        give_way_if_awaited(keeps_tables)?;
        match next() {
            Some(ToHelper::StreamFragment {
                first,
                nth,
                bytes: counting,
                base,
                fragment,
            }) if (first, nth) == wanted => {
                return Fragment::new(base, fragment.into(), counting).map(StreamEvent::Fragment);
            }
            Some(ToHelper::Apply(request)) => return Ok(StreamEvent::Turn(request)),
            Some(ToHelper::StreamEnd { first }) if first == wanted.0 => {
                return Ok(StreamEvent::End);
            }
            // These belong to earlier work of this helper.
            Some(_) => {}
            None if looked && looks => return Ok(StreamEvent::Nothing),
            None => {
                Wait::on(sys::WAIT_EVENT_REPLICATION_HELPER_MAIN)
                    .rest(LOCK_WAITERS_RECHECK_INTERVAL)?;
                looked = true;
            }
        }
    }
}

/// Returns an error if somebody waits for this transaction. If it `keeps_tables`, those who wait
/// for a table don't count.
fn give_way_if_awaited(keeps_tables: bool) -> Result<()> {
    if transaction::is_awaited()? || !keeps_tables && locks::is_exclusive_awaited()? {
        Err(gives_way())
    } else {
        Ok(())
    }
}
