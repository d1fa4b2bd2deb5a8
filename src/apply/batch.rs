//! Applies changesets of consecutive GIDs in one transaction. Each commit has a fixed cost, so a
//! member that is behind saves time by this.
//!
//! The commit record carries the last GID, and all changesets become visible together. So every
//! snapshot is still a prefix of the order. This is done only if one transaction has the same
//! effect as several: for changes of rows, in tables without triggers that fire, and with at most
//! one replication origin. If anything goes wrong, each changeset is applied by itself. So it is
//! while the group has failover slots, whose consumers may go on after any GID on any member, and
//! while anybody may ask this member when each transaction has committed.
//!
//! A transaction with a group id needs an XID of its own, by which its rows are known. So each gets
//! a subtransaction then.

use super::changeset::{self, EntryApplier};
use super::helper::Helper;
use super::mailbox::{self, Request};
use super::{current, visible};
use crate::pg::guard::{PgError, Result};
use crate::pg::replorigin::OriginSession;
use crate::pg::{commit_gid, crash_mark, elog, shmem, sys, transaction};
use crate::process::{failover, xact_log};
use pgr_core::bounds;
use pgr_core::changeset::compress::Opened;
use pgr_core::changeset::decode::Changeset;
use pgr_core::changeset::error::DecodeError;
use pgr_core::changeset::header::FLAG_GROUP_XID;
use pgr_core::ids::Gid;
use pgr_core::xact_log::log::TOGETHER_MAX;
use std::ffi::CStr;

impl Helper {
    /// Applies this changeset, together with as many of the next ones as possible.
    pub(super) fn apply_next(&mut self, first: Request) -> Result<()> {
        let gid = first.gid;
        if gid <= self.alone_until
            || !first.outline.has_only_rows()
            || mailbox::is_empty()
            || !may_merge()
        {
            return self.apply(first);
        }
        let Ok(name) = replorigin_name(&first) else {
            return self.apply(first);
        };
        let mut dependent = 0;
        let given = mailbox::consecutive(first.clone(), |next| {
            dependent += usize::from(next.depends_on >= gid);
            !bounds::APPLY_BATCH_DEPENDENT_MAX.is_exceeded_by(dependent)
                && next.outline.has_only_rows()
                && replorigin_name(next) == Ok(name)
        });
        let run = together(&given);
        if run.len() < 2 {
            mailbox::put_back(&given[1..]);
            return self.apply(first);
        }
        let (tried, rest) = given.split_at(run.len());
        mailbox::put_back(rest);
        let committed = self.apply_together(&run)?;
        if committed == 0 {
            self.alone_until = tried[tried.len() - 1].gid;
        }
        mailbox::put_back(&tried[committed..]);
        Ok(())
    }

    /// Returns how many of the changesets are committed. None is after an error.
    fn apply_together(&mut self, run: &[(&Request, Changeset)]) -> Result<usize> {
        let ((first, _), (last, _)) = (&run[0], &run[run.len() - 1]);
        current::set_first(Some(first));
        let done = self.try_together(run);
        current::set(None);
        current::set_first(None);
        let error = match done {
            Ok(applied) => {
                self.committed(run[..applied].iter().map(|(request, _)| *request))?;
                return Ok(applied);
            }
            Err(error) => error,
        };
        let (first, last) = (first.gid, last.gid);
        elog::log(
            sys::DEBUG1,
            &format!("transactions {first} to {last} are applied one by one: {error}"),
        );
        self.roll_back()?;
        Ok(0)
    }

    /// Commits the first changesets, at least one, and returns their number.
    fn try_together(&mut self, run: &[(&Request, Changeset)]) -> Result<usize> {
        let first = run[0].0;
        for (gid, (request, changeset)) in (first.gid.0..).zip(run) {
            debug_assert_eq!(
                request.gid.0, gid,
                "one commit record stands for all these GIDs"
            );
            debug_assert!(request.depends_on < request.gid, "nothing waits for itself");
            changeset::assert_is_due(changeset.header(), request.gid);
        }
        let opened = run.iter().map(|(_, changeset)| changeset::open(changeset));
        let opened: Vec<Opened> = opened.collect::<Result<_>>()?;
        // A snapshot that is held during this wait would keep those before from pruning.
        visible::wait_for(first.depends_on.max(self.crashes.last_suspect()), || Ok(()))?;
        // All transactions after the announcement of a slot depend on it.
        if !may_merge() {
            return Err(PgError::new("55000", "there is a replication slot"));
        }
        crash_mark::applies(first.gid, run[run.len() - 1].0.gid);
        let mut shown = shmem::order().shown();
        // Reading ahead takes locks, and only a cause makes their holders give way.
        current::apply(first);
        let mut applier = self.begin(first)?;
        applier.read_ahead_for(run.iter().map(|(request, _)| *request))?;
        let mut xid = transaction::xid()?;
        let needs_xids = run.iter().any(|(_, changeset)| has_group_xid(changeset));
        let mut origin_session: Option<OriginSession> = None;
        let mut entry_applier = EntryApplier::default();
        let mut applied = 0;
        for ((request, changeset), opened) in run.iter().zip(&opened) {
            if needs_xids && request.gid != first.gid {
                entry_applier.write_rows(&mut applier)?;
                xid = transaction::switch_xid()?;
                applier.catch_up()?;
            }
            (applier.counted).extend(has_group_xid(changeset).then_some((request.gid, xid)));
            current::apply(request);
            // `depends_on` is only the highest dependency. If that one is in this batch, others may
            // lie before the batch. So wait for everything before it.
            let depends_on = request.depends_on.min(Gid(first.gid.0 - 1));
            if depends_on > shown {
                applier.pause()?;
                visible::wait_for(depends_on, || Ok(()))?;
                shown = shmem::order().shown();
                applier.resume()?;
            }
            // The commit record gets the origin position of the last changeset.
            match (&origin_session, changeset.replorigin()) {
                (_, None) => {}
                (None, Some(replorigin)) => origin_session = Some(OriginSession::new(replorigin)?),
                (Some(origin_session), Some(replorigin)) => origin_session.advance(replorigin),
            }
            let position = Some((changeset.header(), request.gid));
            entry_applier.apply(opened.entries(), &mut applier, position)?;
            applied += 1;
            // The origins did not need the locks of all these tables at the same time.
            if applier.tables.has_used_lock_share() {
                break;
            }
        }
        entry_applier.finish(&mut applier)?;
        let counted = std::mem::take(&mut applier.counted);
        applier.finish()?;
        transaction::end_xids()?;
        xact_log::expect_together(run[applied - 1].0.gid, counted);
        transaction::commit().map(|()| applied)
    }
}

fn has_group_xid(changeset: &Changeset<'_>) -> bool {
    changeset.header().flags & FLAG_GROUP_XID != 0
}

fn may_merge() -> bool {
    failover::shared().is_empty() && commit_gid::may_merge()
}

fn replorigin_name(request: &Request) -> std::result::Result<Option<&CStr>, DecodeError> {
    let found = request.outline.replorigin(&request.changeset)?;
    Ok(found.map(|replorigin| replorigin.name))
}

/// The changesets at the front that fit into a batch. A single changeset is not examined.
fn together(given: &[Request]) -> Vec<(&Request, Changeset<'_>)> {
    if given.len() == 1 {
        return Vec::new();
    }
    let mut run = Vec::with_capacity(given.len());
    let (mut bytes, mut needs_xids) = (0, false);
    for request in given {
        let Ok(changeset) = changeset::reopen(request) else {
            break;
        };
        needs_xids |= has_group_xid(&changeset);
        if needs_xids && run.len() >= TOGETHER_MAX {
            break;
        }
        run.push((request, changeset));
        bytes += changeset.entries_bytes();
        if bounds::APPLY_BATCH_BYTES.is_reached_by(bytes) {
            break;
        }
    }
    run
}
