//! Applies changes of sequences in the order of the group.
//!
//! A session may have restarted a sequence, and may commit later than the change. It keeps its lock
//! then. The helper changes the old storage, which is valid until the session commits.

use super::blocked;
use crate::pg::group_locks::with_table;
use crate::pg::guard::{Result, internal};
use crate::pg::relation::{self, Handle};
use crate::pg::sequence::{self, Tuple, with_ranges};
use crate::pg::{backend, latch, locks, shmem, sys, victim};
use crate::process::membership;
use crate::process::wait::Wait;
use pgr_core::changeset::entry::SequenceChange;
use pgr_core::changeset::header::{FLAG_DETACHED, Header};
use pgr_core::ids::{Gid, Oid};
use pgr_core::locks::key::Space;
use pgr_core::locks::stock::FOR_HOME;
use pgr_core::sequence::{State, advance};
use pgr_core::session::wait_rule::{self, Action};
use pgr_core::shmem::SlotNo;
use pgr_core::shmem::ranges::{Answer, name};
use std::sync::atomic::Ordering;

/// Applies a change from the changeset with this header and GID. Nothing happens if a schema change
/// that came before it, or the same one, has dropped the sequence or made it unlogged.
pub(super) fn change(
    oid: Oid,
    change: SequenceChange,
    (header, gid): (&Header, Gid),
) -> Result<()> {
    let is_own_request = header.flags & FLAG_DETACHED != 0 && is_ours(header);
    let Some(rel) = open(oid, gid, is_own_request)? else {
        return Ok(());
    };
    let form = relation::form(rel);
    if (form.relkind as u8, form.relpersistence as u8) == (b'S', b'p') {
        apply(rel, change, header, gid)?;
    }
    relation::close(rel, 0)
}

/// Opens a sequence with the lock that nextval takes.
///
/// A session that has restarted the sequence and has committed sends invalidations before it
/// releases its lock. So the new storage is used here. A session that commits after `gid` keeps its
/// lock, and is not in the way: its new storage doesn't count before our turn is over, and it no
/// longer reads the old one.
///
/// A request of this member does not abort the holder of the lock. That is the session which waits
/// for the answer, for example after ALTER SEQUENCE OWNER TO, unless it has given up and nobody
/// needs the answer.
fn open(oid: Oid, gid: Gid, is_own_request: bool) -> Result<Option<Handle>> {
    let mode = sys::RowExclusiveLock as i32;
    let tag = locks::relation_tag(backend::database(), oid.0);
    let look = || {
        if locks::take_if_free(oid.0, mode)? {
            return relation::open(oid.0, 0).map(Some);
        }
        let blockers = victim::blockers(&tag, mode)?;
        let is_later = |local: &victim::Local| {
            let slot = shmem::shared().slot(SlotNo(local.process.cast_unsigned()));
            wait_rule::is_later(slot, local.id, gid)
                || is_own_request && wait_rule::action(slot, local.id, gid) == Action::Abort
        };
        if !blockers.prepared && blockers.running.iter().all(is_later) {
            // Without a holder, the helper would queue behind a waiter. That one may wait for a
            // session which needs this helper.
            return relation::open_unlocked(oid.0).map(Some);
        }
        blocked::look(&tag, mode)?;
        Ok(None)
    };
    Ok(Wait::on(sys::WAIT_EVENT_REPLICATION_DEPENDENCY)
        .polling()
        .find(look)?
        .flatten())
}

/// Applies a change to an open sequence, in the current transaction. If the transaction is rolled
/// back, the written value stays. That is harmless, because the change is then repeated with the
/// same result.
fn apply(rel: Handle, change: SequenceChange, header: &Header, gid: Gid) -> Result<()> {
    let oid = Oid(relation::oid(rel));
    match change {
        SequenceChange::Set { last, called } => {
            let state = State { last, called };
            sequence::write(rel, None, Tuple::new(state, 0))?;
            with_ranges(|ranges| ranges.forget(name(membership::number(), oid.0), gid));
            with_table(|table| table.stocks.set(Space(oid.0, membership::number()), gid));
        }
        SequenceChange::Take {
            want,
            slot: FOR_HOME,
            ..
        } => {
            if let Some(Answer::Values(_, values)) = take(rel, want, gid)? {
                with_table(|table| {
                    table
                        .stocks
                        .extend(Space(oid.0, membership::number()), gid, values)
                });
            }
        }
        SequenceChange::Take { want, slot, ticket } => {
            if let Some(answer) = take(rel, want, gid)?
                && is_ours(header)
            {
                give(oid, want, SlotNo(slot), ticket, answer);
            }
        }
    }
    Ok(())
}

/// Takes the next values. `None` if an earlier attempt did so, perhaps before a crash.
fn take(rel: Handle, want: u32, gid: Gid) -> Result<Option<Answer>> {
    let found = sequence::read(rel)?;
    let tag = tag(gid);
    if found.tag() == tag {
        return Ok(None);
    }
    let (rule, _) = sequence::rule(relation::oid(rel))?;
    let Some((values, state)) = advance(found.state(), rule, want) else {
        return Ok(Some(Answer::Ended));
    };
    if !sequence::write(rel, Some(found), Tuple::new(state, tag))? {
        return Err(internal("a sequence has moved out of its turn"));
    }
    Ok(Some(Answer::Values(gid, values)))
}

/// Identifies a GID in a sequence's tuple. GIDs that are `u32::MAX` apart share a tag. If they
/// follow each other in one sequence, all members skip the second one alike, and the session asks
/// again.
fn tag(gid: Gid) -> u32 {
    (gid.0 % u64::from(u32::MAX)) as u32 + 1
}

/// Whether the current incarnation of this member sent the changeset. What an earlier one has asked
/// for, it may also have used.
pub(super) fn is_ours(header: &Header) -> bool {
    header.origin == shmem::group().me()
        && header.incarnation.0 == shmem::group().incarnation.load(Ordering::SeqCst)
}

/// Gives the answer to the session that asked. If it no longer waits, the values are kept for any
/// session of this member.
fn give(oid: Oid, want: u32, who: SlotNo, ticket: u64, answer: Answer) {
    let Some(slot) = shmem::shared().slots().get(who.0 as usize) else {
        return;
    };
    with_ranges(|ranges| {
        if !slot.grant.give(ticket, answer)
            && let Answer::Values(gid, values) = answer
            // A single value is not kept, because it would be handed out after later ones.
            && want > 1
        {
            ranges.keep(name(membership::number(), oid.0), gid, values);
        }
    });
    latch::wake(who);
}
