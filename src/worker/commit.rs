//! COMMIT of a transaction that has changed replicated rows: multicast, verdict, and commit turn.

use super::errors::{self, applied_already, busy, closed, serialization};
use super::locks::commit::LastLocks;
use super::locks::locker::LOCKER;
use super::locks::{self as group_locks, refusals};
use super::outgoing::{self, Encoded, count_sent, has_group, has_timed_out, header};
use super::state;
use super::{
    abort_request, barrier, consistency, foreign, fragments, group_xid, large, last_commit,
    optimistic, outcome, readers, sequence, trips,
};
use crate::capture::transaction::{self as captured, Pending};
use crate::capture::{prepare, serializable};
use crate::pg::commit_gid::Commit;
use crate::pg::guard::{self, Result};
use crate::pg::replorigin::{self, CurrentOrigin};
use crate::pg::{backend, elog, guc, locks, notify, shmem, sys, transaction};
use crate::process::channel::{self, set_phase, slot};
use crate::process::wait::Wait;
use crate::process::{commit_order, disks, left, singleton, xact_log};
use pgr_core::certifier::pins::{PinStep, Refusal};
use pgr_core::changeset::encode::Relations;
use pgr_core::changeset::header::{
    FLAG_AWAITED, FLAG_GROUP_XID, FLAG_LOCAL_EFFECTS, FLAG_MAY_BE_LATE, FLAG_PINS, FLAG_PLAIN,
    FLAG_SCHEMA, FLAG_TABLES_COVERED,
};
use pgr_core::coordinator::message::enclosure;
use pgr_core::group_state::GroupState;
use pgr_core::ids::Gid;
use pgr_core::locks::directory::Claim;
use pgr_core::locks::lock_state::End;
use pgr_core::session::phase::Phase;
use pgr_core::session::wait_rule::{self, Answer};
use pgr_core::shmem::conflicts::Kind;
use pgr_core::shmem::imsg::message::{ToCoordinator, ToWorker};
use pgr_core::shmem::trips::Purpose;
use pgr_core::writeset::read_set::Detail;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// The last step of a transaction that may fail. Returns true if the transaction commits now,
/// because its turn has come or it needs none. Returns false if its local work must be rolled back,
/// because a helper commits it.
pub fn pre_commit() -> Result<bool> {
    readers::before_commit()?;
    sequence::before_commit()?;
    let held = foreign::held();
    if held.is_some() {
        captured::add_step(&PinStep::Use {})?;
    }
    let Some(pending) = captured::take() else {
        refusals::begin_local_end();
        // The transaction has no changeset, but its client may have relied on rows that it has only
        // locked. So it must still have its locks.
        LOCKER.check()?;
        serializable::check_uncaptured()?;
        group_xid::commit_empty()?;
        if transaction::has_xid() {
            replorigin::committed();
        }
        return Ok(true);
    };
    // From here on only the verdict can end this transaction.
    guard::check_interrupts()?;
    if !has_group()? {
        left::check_writes()?;
        serializable::check_alone()?;
        notify::queue_alone()?;
        replorigin::committed();
        return Ok(true);
    }
    let certified = certify(pending, held.map_or(0, |_| FLAG_PINS), held)?;
    foreign::used();
    let commits = certified.wait_turn(false);
    replorigin::committed();
    if commits {
        shmem::sessions()
            .counters
            .commits
            .fetch_add(1, Ordering::Relaxed);
    } else {
        replorigin::set_aside();
    }
    Ok(commits)
}

/// A transaction that has passed certification. The process serves no interrupts while this exists.
pub(super) struct Certified {
    pub gid: Gid,
    time: i64,
    pub sent: Sent,
    local_effects: bool,
    _held: backend::HeldInterrupts,
}

/// Multicasts a changeset, and waits for its verdict. `step_flags` are the header's flags for a
/// step that pins keys or ends their pins, or 0 if the changeset has no such step. `claimed` is the
/// transaction's claim if it has taken its last locks already, before foreign servers committed
/// (`foreign.rs`).
pub(super) fn certify(
    mut pending: Pending,
    step_flags: u16,
    claimed: Option<Option<Claim>>,
) -> Result<Certified> {
    serializable::check_grouped()?;
    await_disk()?;
    // Foreign servers may have committed already.
    if claimed.is_none() {
        super::durability::check()?;
    }
    if step_flags == 0 {
        large::send_rest(&mut pending)?;
    }
    pending.add_reads()?;
    // The keys of deferrable values come last, when this member's commits of the same keys show.
    // But `large::complete` must have them if it replaces the keys of a table by one.
    let has_coarse = !pending.builder.coarse().is_empty();
    if has_coarse {
        pending.add_keys(group_locks::deferrable_keys())?;
    }
    group_xid::add_to(&mut pending)?;
    super::singleton::add_to(&mut pending)?;
    let replorigin = replorigin::current()?;
    if let Some(replorigin) = &replorigin {
        pending.add_replorigin(replorigin.entry(), replorigin.is_exclusive())?;
    }
    if pending.drops_replorigin {
        // See the last transactions of the dropped replication origin first, so that certification
        // does not take them for a conflict.
        barrier::catch_up()?;
    }
    let coarse = large::complete(&mut pending)?;
    group_locks::maintenance_workers::check_builds()?;
    let relations = pending.builder.relations();
    // Only a changeset that is judged at its delivery, by itself, can be skipped and sent again.
    let may_enclose = step_flags == 0
        && !pending.changes_schema
        && !pending.builder.has_fragments()
        && !transaction::is_serializable();
    let keys = || pending.builder.keys();
    let mut last = match claimed {
        Some(claim) => LastLocks {
            claim,
            ..LastLocks::default()
        },
        None => group_locks::commit::before_multicast(&relations, &coarse, keys, may_enclose)?,
    };
    if !last.shared.is_empty() {
        pending.map_keys(|key| last.shared.certified(key))?;
    }
    if !has_coarse {
        pending.add_keys(group_locks::deferrable_keys())?;
    }
    pending.add_keys(group_locks::turns::last_keys())?;
    let local_effects = pending.local_effects || transaction::used_temporary_objects();
    let mut _held = backend::HeldInterrupts::new();
    let about_xid = group_xid::message();
    let flag = |is_set, flag| if is_set { flag } else { 0 };
    let flags = step_flags
        | flag(local_effects, FLAG_LOCAL_EFFECTS)
        | flag(about_xid.is_some(), FLAG_GROUP_XID);
    let (changeset, sent) = encode(pending, relations, flags, replorigin.as_ref())?;
    let Commit { gid, time } = loop {
        send(&changeset, &last)?;
        if let Some(commit) = wait_verdict(&sent)? {
            break commit;
        }
        trips::note(Purpose::Commit, 1, sent.since);
        // The transaction is open again, and a helper may need it to give way.
        set_phase(Phase::Open);
        drop(_held);
        last = group_locks::commit::after_left_open(&last.enclosed)?;
        guard::check_interrupts()?;
        _held = backend::HeldInterrupts::new();
        check_online()?;
        if !shmem::group().is_open_in(sent.incarnation) {
            return Err(errors::locks_lost());
        }
    };
    group_xid::passed();
    xact_log::expect(gid, shmem::group().me(), about_xid);
    match slot().late_ticket.swap(0, Ordering::SeqCst) == sent.ticket {
        true => trips::note(Purpose::LateCommit, 3, sent.since),
        false => trips::note(Purpose::Commit, 1, sent.since),
    }
    backend::end_transaction_timeout();
    optimistic::won();
    last_commit::passed(gid);
    slot().gid.store(gid.0, Ordering::SeqCst);
    set_phase(Phase::Certified);
    sequence::certified(gid);
    if last.claim.is_some_and(|claim| claim.is_awaited) {
        consistency::await_acknowledged(gid);
    }
    if guc::consistent_after() {
        consistency::await_visible_everywhere(gid);
    } else if shmem::reports().pacer.is_on() {
        consistency::pause_after_commit();
    }
    Ok(Certified {
        gid,
        time,
        sent,
        local_effects,
        _held,
    })
}

/// Holds a commit back while this server's disk takes no writes. The changeset is not sent yet, so
/// after a timeout the client can be told for certain that the transaction has failed.
fn await_disk() -> Result<()> {
    if disks::is_stalled()
        && !Wait::on(sys::WAIT_EVENT_REPLICATION_DISK)
            .at_most(outgoing::timeout())
            .until(|| Ok(!disks::is_stalled() || !shmem::group().is_open()))?
    {
        return Err(errors::closed_in(GroupState::Stalled));
    }
    Ok(())
}

/// Waits until a helper has committed the transaction for which [`pre_commit`] returned false. The
/// commit is certain.
pub fn replay_wait() -> Result<()> {
    replorigin::restore();
    let (gid, local_lost) = state::completion(|c| std::mem::take(&mut c.replaced));
    if !barrier::await_own_commit(gid) {
        consistency::note_unshown();
    }
    backend::forget_cancel();
    shmem::sessions()
        .counters
        .commits
        .fetch_add(1, Ordering::Relaxed);
    if local_lost {
        // The next error tells more than this one would.
        let _ = consistency::after_commit();
        Err(outcome::session_effects_lost())
    } else {
        Ok(())
    }
}

/// A changeset that was sent.
pub(super) struct Sent {
    /// The time in its header.
    pub at: i64,
    ticket: u64,
    incarnation: u32,
    /// Relations of the changeset's keys. Certification orders changes in them.
    relations: Relations,
    xid: u64,
    since: Instant,
}

fn encode(
    pending: Pending,
    relations: Relations,
    mut flags: u16,
    replorigin: Option<&CurrentOrigin>,
) -> Result<(Encoded, Sent)> {
    check_online()?;
    if guc::consistent_after() {
        flags |= FLAG_AWAITED;
    }
    if pending.changes_schema {
        flags |= FLAG_SCHEMA | FLAG_TABLES_COVERED;
    } else if serializable::is_plain() {
        flags |= FLAG_PLAIN;
    } else if serializable::may_be_late() {
        flags |= FLAG_MAY_BE_LATE;
    }
    // The snapshot GID must be read here: all locks are held, and no code of the transaction is
    // left to run.
    let header = header(flags, transaction::xid()?);
    // This check must come after the snapshot GID is read. If another member's commit of the same
    // transaction becomes visible here later, certification detects the conflict.
    if let Some(replorigin) = replorigin.filter(|s| replorigin::is_subscriber() && s.is_here()) {
        return Err(applied_already(replorigin.entry()));
    }
    if replorigin::is_subscriber()
        && shmem::reports().runs_subscriptions.load(Ordering::SeqCst) == 0
    {
        return Err(serialization().detail("Another member runs the subscription now."));
    }
    singleton::check()?;
    group_xid::check()?;
    let (incarnation, xid) = (header.incarnation.0, header.xid);
    let sent = Sent {
        at: header.commit_ts,
        ticket: channel::ticket(),
        incarnation,
        relations,
        xid,
        since: Instant::now(),
    };
    Ok((Encoded::new(pending.builder, header)?, sent))
}

fn check_online() -> Result<()> {
    match shmem::group().is_online() && channel::has_coordinator() {
        true => Ok(()),
        false => Err(closed()),
    }
}

fn send(changeset: &Encoded, locks: &LastLocks) -> Result<()> {
    let (claim, encloses) = (locks.claim, !locks.enclosed.is_empty());
    let prefix = encloses.then(|| enclosure(locks.enclosed.clone()));
    let changeset = changeset.store(&prefix.unwrap_or_default())?;
    let pool = shmem::shared().pool();
    // Discard the answers to earlier transactions that gave up waiting.
    while channel::receive().is_some() {}
    let changeset = pool.post(changeset);
    set_phase(Phase::Multicast);
    refusals::begin_end(End::Ordered);
    let ticket = channel::ticket();
    if channel::request(ToCoordinator::Multicast {
        ticket,
        changeset,
        claim,
        encloses,
    })
    .is_err()
    {
        set_phase(Phase::Open);
        pool.free(changeset);
        return Err(busy());
    }
    count_sent(changeset.len);
    Ok(())
}

/// `None` if the changeset was skipped, because the leader has left its locks open.
fn wait_verdict(sent: &Sent) -> Result<Option<Commit>> {
    let verdict = outgoing::await_verdict(sent.incarnation, sent.since, || {
        channel::find(|message| match message {
            ToWorker::Pass { ticket, gid, time } if ticket == sent.ticket => {
                fragments::judged();
                Some(Ok(Some(Commit { gid, time })))
            }
            ToWorker::AskFirst { ticket } if ticket == sent.ticket => Some(Ok(None)),
            _ => errors::of_verdict(message, sent.ticket)
                .inspect(|_| note_failure(message))
                .map(Err),
        })
    });
    verdict.unwrap_or_else(|| {
        LOCKER.resign();
        let _ = channel::request(ToCoordinator::Abandon {
            ticket: sent.ticket,
        });
        backend::end_transaction_timeout();
        Err(outcome::unknown(sent.xid))
    })
}

/// Counts a changeset that has not passed, and prepares the next attempt.
fn note_failure(verdict: ToWorker) {
    match verdict {
        ToWorker::Conflict { relation, .. } | ToWorker::Locked { relation, .. } => {
            failed(relation, Kind::Certification);
            optimistic::lost();
        }
        // The group still has its fragments, unless they are dropped at the rollback.
        ToWorker::Dependent { relation, .. } => {
            slot().late_ticket.store(0, Ordering::SeqCst);
            shmem::count_conflict(relation, Kind::Certification);
            // Readers of other members send no hints, and may have searched for other entries.
            let hints = &shmem::sessions().search_hints;
            hints.want(relation, Detail::All, captured::now());
        }
        ToWorker::Refused { reason, .. } => match Refusal::from_bits(reason) {
            Refusal::Pinned(relation) => failed(relation, Kind::Certification),
            _ => failed(0, Kind::Certification),
        },
        ToWorker::Fenced { .. } => failed(0, Kind::Certification),
        ToWorker::BelowFloor { .. } => failed(0, Kind::BelowFloor),
        ToWorker::FragmentsLost { .. } => fragments::judged(),
        _ => {}
    }
}

/// Records that the changeset has failed certification.
fn failed(relation: u32, kind: Kind) {
    shmem::count_conflict(relation, kind);
    fragments::judged();
}

impl Certified {
    /// Waits for the transaction's turn to write its commit record. If it `prepares`, waits until
    /// all earlier transactions are visible instead. Returns false if the session must roll back,
    /// and a helper finishes the transaction.
    pub(super) fn wait_turn(&self, prepares: bool) -> bool {
        let (gid, time) = (self.gid, self.time);
        wait_turn(
            Commit { gid, time },
            &self.sent,
            self.local_effects,
            prepares,
        )
    }

    /// Has a helper finish the transaction. The session must roll its own work back.
    pub(super) fn give_up(&self) {
        replaced(self.gid, self.local_effects, 0);
    }
}

fn wait_turn(commit: Commit, sent: &Sent, local_effects: bool, prepares: bool) -> bool {
    let gid = commit.gid;
    let turn = if prepares {
        &shmem::order().visible
    } else {
        &shmem::order().logged
    };
    // Functions may also have left effects on the session. That is checked only when the answer is
    // needed. If the check fails, the transaction counts as one with local effects.
    let local_effects = || local_effects || transaction::keeps_session_state().unwrap_or(true);
    let mut gave_back = false;
    // Notifications are queued before the commit record, because nothing may fail after it. No
    // session reads them before the transaction is visible. If a file of the queue can't be
    // written, this member commits nothing. A helper would fail in the same way.
    let (mut queued, mut is_reported) = (0, false);
    let look = || {
        if commit_order::has_turn(turn, gid) {
            if prepares {
                return Some(true);
            }
            match notify::queue_ordered(&mut queued) {
                Ok(()) => {
                    commit_order::enter(commit, commit);
                    return Some(true);
                }
                Err(error) if !is_reported => {
                    is_reported = true;
                    let message = format!("could not queue notifications, retrying: {error}");
                    elog::log(sys::LOG_SERVER_ONLY, &message);
                }
                Err(_) => {}
            }
        }
        // If the coordinator ends, its successor adopts the transactions that wait here.
        let is_stuck = disks::is_stalled() && has_timed_out(sent.since);
        // A helper with a lower GID may wait for the end of this process.
        let is_awaited =
            || shmem::applied().databases.closing.load(Ordering::SeqCst) == backend::database();
        if is_stuck
            || shmem::group().has_ended()
            || backend::is_terminated() && (!channel::has_coordinator() || is_awaited())
        {
            replaced(gid, local_effects(), 0);
            return Some(false);
        }
        // A process with a lower GID may wait for one of this transaction's locks, and ask it to
        // abort. Its request may date from before the locks were given back. So from then on, a
        // request counts only if somebody still waits.
        let still_waits = |_: &bool| !gave_back || locks::is_any_awaited().unwrap_or(true);
        let request = abort_request::take().filter(still_waits);
        match request.map(|is_firm| wait_rule::answer(gave_back, is_firm, local_effects())) {
            Some(Answer::GivesBack) => {
                gave_back = true;
                // An error does no harm. A process that still can't continue will ask again.
                if let Err(error) = prepare::give_back(&sent.relations) {
                    let message = format!("could not give back locks: {error}");
                    elog::log(sys::LOG_SERVER_ONLY, &message);
                }
            }
            Some(Answer::Replaced) => {
                let relation = slot().victim_relation.load(Ordering::Relaxed);
                replaced(gid, local_effects(), relation);
                return Some(false);
            }
            Some(Answer::Stays) => slot().stays_ticket.store(sent.ticket, Ordering::Relaxed),
            None => {}
        }
        None
    };
    commit_order::wait_for_turn(turn, gid).find_quietly(look) == Some(true)
}

/// Records that a helper commits this transaction, which must be rolled back here.
fn replaced(gid: Gid, local_effects: bool, relation: u32) {
    state::completion(|c| c.replaced = (gid, local_effects));
    shmem::count_conflict(relation, Kind::Replay);
    channel::abandon();
}
