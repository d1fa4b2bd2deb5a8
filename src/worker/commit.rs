//! COMMIT of a transaction that has changed replicated rows: multicast, verdict, and commit turn.

use super::{
    consistency, fairness, foreign, fragments, fresh, large, locks as group_locks, outcome, retry,
    sequence, victim,
};
use crate::capture::relation::described;
use crate::capture::transaction::{self as captured, ChainBuilder, Pending};
use crate::capture::{prepare, serializable};
use crate::certifier::pins::{Refusal, Step};
use crate::changeset::encode::Relations;
use crate::changeset::entry::ReplOrigin;
use crate::changeset::header::{
    FLAG_AWAITED, FLAG_FURTHER, FLAG_LOCAL_EFFECTS, FLAG_PINS, FLAG_RESERVED, FLAG_SCHEMA,
    FLAG_STRICT, Header,
};
use crate::changeset::sink::Sink;
use crate::coordinator::message::feature;
use crate::group_state::GroupState;
use crate::ids::{Gid, Incarnation, MemberId, Oid};
use crate::limits::COMPRESSED_FROM_BYTES;
use crate::locks::directory::Claim;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::replorigin::{self, CurrentOrigin};
use crate::pg::{backend, elog, guc, latch, locks, notify, shmem, sys, transaction};
use crate::process::channel::{self, set_phase, slot};
use crate::process::commit_order::{self, GROUP_RECHECK_INTERVAL};
use crate::process::phase::Phase;
use crate::process::starting::{self, Stage};
use crate::process::wait_rule::{self, Answer};
use crate::process::{disks, left, membership, singleton};
use crate::shmem::conflicts::Kind;
use crate::shmem::imsg::message::{ToCoordinator, ToWorker};
use crate::shmem::{Chain, ChainWriter, Class};
use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

thread_local! {
    /// GID of this session's transaction that a helper commits.
    static REPLACED: Cell<Gid> = const { Cell::new(Gid::ZERO) };
    /// Whether effects of that transaction on the session are lost.
    static LOCAL_LOST: Cell<bool> = const { Cell::new(false) };
    /// GID of the last transaction of this session that passed.
    static LAST: Cell<Gid> = const { Cell::new(Gid::ZERO) };
    /// Id of its group. A session can outlast a group, and the next one begins with GID 1.
    static LAST_GROUP: Cell<u64> = const { Cell::new(0) };
}

/// GID of the last transaction of this session that has changed replicated data.
pub fn last_gid() -> Gid {
    LAST.get()
}

/// The same if it has committed in the server's present group, or else 0.
pub fn last_gid_in_group() -> Gid {
    let is_present = LAST_GROUP.get() == shmem::group().id().0;
    if is_present { LAST.get() } else { Gid::ZERO }
}

/// Records the GID of the session's last change.
pub(super) fn passed(gid: Gid) {
    LAST.set(gid);
    LAST_GROUP.set(shmem::group().id().0);
    backend::report_last_gid();
}

/// The last step of a transaction that may fail. Returns true if the transaction commits now,
/// because its turn has come or it needs none. Returns false if its local work must be rolled back,
/// because a helper commits it.
pub fn pre_commit() -> Result<bool> {
    sequence::before_commit()?;
    let held = foreign::held();
    if held.is_some() {
        captured::add_step(&Step::Use {})?;
    }
    let Some(pending) = captured::take() else {
        // Its client may have relied on rows that it has only locked.
        group_locks::check()?;
        serializable::check_uncaptured()?;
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
    let certified = certify(pending, held.is_some(), held)?;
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

/// A transaction that has passed. The process serves no interrupts while this exists.
pub(super) struct Certified {
    pub gid: Gid,
    pub sent: Sent,
    local_effects: bool,
    _held: backend::HeldInterrupts,
}

/// Multicasts a changeset, and waits for its verdict. `claimed` is given if the transaction has
/// taken its last locks already.
pub(super) fn certify(
    mut pending: Pending,
    has_step: bool,
    claimed: Option<Option<Claim>>,
) -> Result<Certified> {
    serializable::check_grouped()?;
    await_disk()?;
    if !has_step {
        large::send_schema_change(&mut pending)?;
    }
    pending.add_reads()?;
    let replorigin = replorigin::current()?;
    if let Some(replorigin) = &replorigin {
        pending.add_replorigin(replorigin.entry(), replorigin.is_exclusive())?;
    }
    if pending.drops_replorigin {
        // The last transactions with this origin must not be a conflict.
        consistency::catch_up()?;
    }
    let coarse = large::complete(&mut pending)?;
    let claim = match claimed {
        Some(claim) => claim,
        None => last_locks(&coarse)?,
    };
    let local_effects = pending.local_effects || transaction::used_temporary_objects();
    let _held = backend::HeldInterrupts::new();
    let sent = multicast(
        pending,
        (local_effects, has_step),
        replorigin.as_ref(),
        claim,
    )?;
    let gid = wait_verdict(&sent)?;
    backend::end_transaction_timeout();
    fairness::won();
    passed(gid);
    slot().gid.store(gid.0, Ordering::SeqCst);
    set_phase(Phase::Certified);
    sequence::certified(gid);
    if claim.is_some_and(|claim| claim.is_awaited) {
        consistency::await_acknowledged(gid);
    }
    if guc::consistent_after() {
        consistency::await_visible_everywhere(gid);
    } else if shmem::reports().pacer.is_on() {
        consistency::pause_after_commit(sent.since);
    }
    Ok(Certified {
        gid,
        sent,
        local_effects,
        _held,
    })
}

/// Takes the locks or the reservation for a changeset that has keys of these whole relations.
fn last_locks(coarse: &[u32]) -> Result<Option<Claim>> {
    let claim = group_locks::commit::before_multicast(!coarse.is_empty(), fresh::is_awaited())?;
    if claim.is_none()
        && let Some(gid) = fairness::ask_for(coarse)?
    {
        consistency::await_visible(gid)?;
    }
    Ok(claim)
}

/// Holds a commit back while this server's disk takes no writes. It is not sent yet, so it can fail
/// for certain.
fn await_disk() -> Result<()> {
    if !disks::is_stalled() {
        return Ok(());
    }
    let since = Instant::now();
    while disks::is_stalled() && shmem::group().is_open() {
        if is_overdue(since) {
            return Err(closed(GroupState::Stalled));
        }
        latch::sleep_interruptible(
            Some(GROUP_RECHECK_INTERVAL),
            sys::WAIT_EVENT_REPLICATION_VERDICT,
        )?;
    }
    Ok(())
}

/// Whether a commit has waited longer than its session allows. At this point PostgreSQL's own
/// statement timer is off.
fn is_overdue(since: Instant) -> bool {
    let limits = [guc::statement_timeout(), guc::commit_timeout()];
    limits
        .into_iter()
        .flatten()
        .any(|most| since.elapsed() >= most)
}

/// Whether the session wants to wait no longer for a commit that was sent at `since`.
pub(super) fn is_impatient(since: Instant) -> bool {
    backend::is_interrupted() || backend::is_timed_out() || is_overdue(since)
}

/// Whether the database has a group. If a group is being formed, waits for it. Without a group, the
/// transaction commits as in an ordinary database, in a phase that START waits for.
pub fn has_group() -> Result<bool> {
    loop {
        // The phase is set before the stage is read. So either START sees the phase, or this
        // process sees the stage.
        set_phase(Phase::Local);
        // The stage must be read before the database, because START publishes the database before
        // it ends the stage.
        let stage = starting::stage();
        if membership::is_member() {
            set_phase(Phase::Open);
            if stage != Stage::Forming {
                return Ok(true);
            }
        } else if matches!(stage, Stage::None | Stage::Capturing) {
            return Ok(false);
        }
        set_phase(Phase::Open);
        latch::sleep_interruptible(
            Some(GROUP_RECHECK_INTERVAL),
            sys::WAIT_EVENT_REPLICATION_COORDINATOR_REPLY,
        )?;
    }
}

/// Waits until a helper has committed the transaction for which [`pre_commit`] returned false. The
/// commit is certain.
pub fn replay_wait() -> Result<()> {
    replorigin::restore();
    let gid = REPLACED.replace(Gid::ZERO);
    let local_lost = LOCAL_LOST.take();
    while shmem::order().shown() < gid {
        if backend::is_interrupted() || shmem::group().has_ended() || disks::is_stalled() {
            let message = "the transaction is committed, but this server may not show it yet";
            elog::log(sys::WARNING, message);
            break;
        }
        // No process sets this latch. The turn's wait entry of this slot belongs to the next
        // transaction.
        latch::sleep(
            Some(Duration::from_millis(10)),
            sys::WAIT_EVENT_REPLICATION_COMMIT_TURN,
        );
    }
    backend::forget_cancel();
    shmem::sessions()
        .counters
        .commits
        .fetch_add(1, Ordering::Relaxed);
    if local_lost {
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

fn multicast(
    pending: Pending,
    (local_effects, has_step): (bool, bool),
    replorigin: Option<&CurrentOrigin>,
    claim: Option<Claim>,
) -> Result<Sent> {
    if !shmem::group().is_online() || !channel::has_coordinator() {
        return Err(closed(shmem::group().state()));
    }
    let mut flags = if has_step { FLAG_PINS } else { 0 };
    if local_effects {
        flags |= FLAG_LOCAL_EFFECTS;
    }
    if guc::consistent_after() {
        flags |= FLAG_AWAITED;
    }
    if fairness::holds() {
        flags |= FLAG_RESERVED;
    }
    if pending.changes_schema {
        flags |= FLAG_SCHEMA;
    }
    // The snapshot GID must be read here: all locks are held, and no code of the transaction is
    // left to run.
    let header = header(flags, transaction::xid()?);
    // This must come after the snapshot GID. Certification detects a conflict with everything that
    // is committed here later.
    if let Some(replorigin) = replorigin.filter(|s| replorigin::is_subscriber() && s.is_here()) {
        return Err(applied_already(replorigin.entry()));
    }
    if replorigin::is_subscriber()
        && shmem::reports().runs_subscriptions.load(Ordering::SeqCst) == 0
    {
        return Err(serialization().detail("Another member runs the subscription now."));
    }
    singleton::check()?;
    let (incarnation, xid) = (header.incarnation.0, header.xid);
    let relations = pending.builder.relations();
    let changeset = finish(pending.builder, header)?;
    send(changeset, claim)?;
    count_sent(changeset.len);
    Ok(Sent {
        at: header.commit_ts,
        ticket: channel::ticket(),
        incarnation,
        relations,
        xid,
        since: Instant::now(),
    })
}

/// Counts the bytes of a changeset or fragment that was sent to the coordinator.
pub fn count_sent(bytes: u32) {
    let sent = &shmem::sessions().counters.changeset_bytes;
    sent.fetch_add(bytes.into(), Ordering::Relaxed);
}

/// Creates the header of a changeset that is multicast now. `xid` is the id of its transaction.
pub fn header(mut flags: u16, xid: u64) -> Header {
    if membership::number() != 0 {
        flags |= FLAG_FURTHER;
    }
    if shmem::group().all_have(feature::STRICT_PINS) {
        flags |= FLAG_STRICT;
    }
    Header {
        flags,
        group: shmem::group().id(),
        origin: shmem::group().me(),
        incarnation: Incarnation(shmem::group().incarnation.load(Ordering::SeqCst)),
        isolation: transaction::isolation(),
        xid,
        snapshot_gid: shmem::order().shown(),
        commit_ts: backend::now(),
        database: Oid(membership::database()),
    }
}

/// Returns the changeset as one chain of blocks.
pub fn finish(builder: ChainBuilder, header: Header) -> Result<Chain> {
    let bytes = builder.total_bytes();
    if bytes > captured::largest() {
        return Err(captured::too_large(bytes));
    }
    let pool = shmem::shared().pool();
    let mut first = ChainWriter::new(pool, Class::Local, shmem::my_slot());
    let (head, keys, entries) = if compresses(builder.entries_bytes()) {
        builder.finish_compressed(header)
    } else {
        builder.finish(header)
    };
    first
        .append(&head)
        .map_err(|_| captured::no_memory(bytes))?;
    Ok(pool.concat(pool.concat(first.finish(), keys.finish()), entries.finish()))
}

/// Whether this session compresses entries of this size.
pub fn compresses(bytes: usize) -> bool {
    bytes >= COMPRESSED_FROM_BYTES && guc::compresses()
}

fn send(changeset: Chain, claim: Option<Claim>) -> Result<()> {
    let pool = shmem::shared().pool();
    // These are answers to earlier transactions that gave up.
    while channel::receive().is_some() {}
    let changeset = pool.post(changeset);
    set_phase(Phase::Multicast);
    let ticket = channel::ticket();
    if channel::request(ToCoordinator::Multicast {
        ticket,
        changeset,
        claim,
    })
    .is_err()
    {
        set_phase(Phase::Open);
        pool.free(changeset);
        return Err(busy());
    }
    Ok(())
}

fn wait_verdict(sent: &Sent) -> Result<Gid> {
    loop {
        match channel::receive() {
            Some(ToWorker::Pass { ticket, gid }) if ticket == sent.ticket => {
                fragments::judged();
                return Ok(gid);
            }
            Some(ToWorker::Conflict {
                ticket,
                relation,
                gid,
                origin,
            }) if ticket == sent.ticket => {
                failed(relation, Kind::Certification);
                fairness::lost(relation);
                retry::lost(relation, gid);
                return Err(lost(relation, gid, origin));
            }
            Some(ToWorker::Reserved {
                ticket,
                relation,
                member,
            }) if ticket == sent.ticket => {
                failed(relation, Kind::Certification);
                fairness::refused();
                retry::refused(relation);
                return Err(reserved(relation, member));
            }
            Some(ToWorker::BelowFloor { ticket }) if ticket == sent.ticket => {
                failed(0, Kind::BelowFloor);
                return Err(too_old());
            }
            Some(ToWorker::NotPrimary { ticket }) if ticket == sent.ticket => {
                return Err(closed(GroupState::NoQuorum));
            }
            Some(ToWorker::FragmentsLost { ticket }) if ticket == sent.ticket => {
                fragments::judged();
                return Err(fragments::lost());
            }
            Some(ToWorker::Refused { ticket, reason }) if ticket == sent.ticket => {
                let refusal = Refusal::from_bits(reason);
                let relation = if let Refusal::Pinned(relation) = refusal {
                    relation
                } else {
                    0
                };
                failed(relation, Kind::Certification);
                return Err(refused(refusal));
            }
            Some(ToWorker::Fenced { ticket }) if ticket == sent.ticket => {
                failed(0, Kind::Certification);
                return Err(group_locks::lost());
            }
            Some(ToWorker::Busy { ticket }) if ticket == sent.ticket => return Err(busy()),
            Some(_) => {}
            None => {
                if may_stop_waiting(sent) {
                    group_locks::resign();
                    let _ = channel::request(ToCoordinator::Abandon {
                        ticket: sent.ticket,
                    });
                    backend::end_transaction_timeout();
                    return Err(outcome::unknown(sent.xid));
                }
                latch::sleep(
                    Some(GROUP_RECHECK_INTERVAL),
                    sys::WAIT_EVENT_REPLICATION_VERDICT,
                );
            }
        }
    }
}

/// Records that the changeset has failed certification.
fn failed(relation: u32, kind: Kind) {
    shmem::sessions().conflicts.count(relation, kind);
    fairness::used();
    fragments::judged();
}

impl Certified {
    /// Waits for the commit turn, or if it `prepares`, until all earlier transactions are visible.
    /// Returns false if a helper does the rest instead.
    pub(super) fn wait_turn(&self, prepares: bool) -> bool {
        wait_turn(self.gid, &self.sent, self.local_effects, prepares)
    }

    /// Leaves the rest to a helper.
    pub(super) fn give_up(&self) {
        replaced(self.gid, self.local_effects, 0);
    }
}

fn wait_turn(gid: Gid, sent: &Sent, local_effects: bool, prepares: bool) -> bool {
    let turn = if prepares {
        &shmem::order().visible
    } else {
        &shmem::order().logged
    };
    // Functions may also have left effects on the session. This is checked only if it matters. If
    // the check fails, the transaction counts as one with local effects.
    let local_effects = || local_effects || transaction::keeps_session_state().unwrap_or(true);
    let mut gave_back = false;
    // Notifications are queued before the commit record, because nothing may fail after it. No
    // session reads them before the transaction is visible. If a file of the queue can't be
    // written, this member commits nothing. A helper would fail in the same way.
    let (mut queued, mut is_reported) = (0, false);
    loop {
        let until_turn = commit_order::until_turn(turn, gid);
        if until_turn.is_none() && prepares {
            return true;
        } else if until_turn.is_none() {
            match notify::queue_ordered(&mut queued) {
                Ok(()) => {
                    commit_order::enter(gid, gid);
                    return true;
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
        let is_stuck = disks::is_stalled() && is_impatient(sent.since);
        // A helper with a lower GID may wait for the end of this process.
        let is_awaited =
            || shmem::applied().databases.closing.load(Ordering::SeqCst) == backend::database();
        if is_stuck
            || shmem::group().has_ended()
            || backend::is_terminated() && (!channel::has_coordinator() || is_awaited())
        {
            replaced(gid, local_effects(), 0);
            return false;
        }
        // A process with a lower GID may wait for one of our locks. If it asked before it noticed
        // that locks were released, it has its lock by now.
        let still_waits = |_: &bool| !gave_back || locks::is_any_awaited().unwrap_or(true);
        let request = victim::take_abort_request().filter(still_waits);
        match request.map(|is_firm| wait_rule::answer(gave_back, is_firm, local_effects())) {
            Some(Answer::GivesBack) => {
                gave_back = true;
                // An error does no harm. A process that still can't continue will ask again.
                if let Err(error) = prepare::give_back(&sent.relations) {
                    let message = format!("could not give back locks: {error}");
                    elog::log(sys::LOG_SERVER_ONLY, &message);
                }
                continue;
            }
            Some(Answer::Replaced) => {
                let relation = slot().victim_relation.load(Ordering::Relaxed);
                replaced(gid, local_effects(), relation);
                return false;
            }
            Some(Answer::Stays) => slot().stays_ticket.store(sent.ticket, Ordering::Relaxed),
            None => {}
        }
        latch::sleep(
            until_turn.or(Some(GROUP_RECHECK_INTERVAL)),
            sys::WAIT_EVENT_REPLICATION_COMMIT_TURN,
        );
    }
}

/// Records that a helper commits this transaction, which must be rolled back here.
fn replaced(gid: Gid, local_effects: bool, relation: u32) {
    REPLACED.set(gid);
    LOCAL_LOST.set(local_effects);
    shmem::sessions().conflicts.count(relation, Kind::Replay);
    channel::abandon();
}

/// Whether to end the wait for a verdict. This is the case if the member has restarted, or if it
/// lacks a majority or its disk and the session is interrupted or out of time. A worker of a
/// subscription then ends its wait at once. Then it releases the publisher, and another member can
/// receive the same transactions.
fn may_stop_waiting(sent: &Sent) -> bool {
    let is_stuck = shmem::group().state() == GroupState::NoQuorum || disks::is_stalled();
    !is_same_incarnation(sent)
        || is_stuck && (is_impatient(sent.since) || replorigin::is_subscriber())
}

/// Whether this member still has the incarnation that sent the changeset. A later one doesn't know
/// what was sent to an earlier one.
fn is_same_incarnation(sent: &Sent) -> bool {
    shmem::group().is_open_in(sent.incarnation)
}

pub(super) fn lost(relation: u32, gid: Gid, origin: MemberId) -> PgError {
    let what = if transaction::is_serializable() {
        "data that this one had read or changed,"
    } else {
        "the same data"
    };
    let own = origin.0 == shmem::group().me().0;
    let have_met = own || group_locks::board().is_on();
    could_not_serialize(match own {
        // Two writers of the same row would have met at its lock. So the conflict must be a
        // read/write dependency.
        _ if transaction::is_serializable() && have_met => {
            "read/write dependencies among transactions"
        }
        true => "concurrent update",
        false => ON_ANOTHER_MEMBER,
    })
    .detail(format!(
        "A transaction of member {origin} (GID {gid}) concurrently changed {what} of {}.",
        described(relation)
    ))
}

/// This error doesn't count as a loss, because the session with the reservation has lost more
/// often.
pub(super) fn reserved(relation: u32, member: MemberId) -> PgError {
    serialization().detail(format!(
        "{} is reserved by member {member} for another transaction.",
        capitalized(&described(relation))
    ))
}

/// The error for a changeset that does not agree with the prepared transactions.
pub(super) fn refused(refusal: Refusal) -> PgError {
    match refusal {
        Refusal::Pinned(relation) => could_not_serialize("a prepared transaction").detail(format!(
            "A transaction that is prepared, or that commits on a foreign server, has used the same data of {}.",
            described(relation)
        )),
        Refusal::NameInUse => PgError::new("42710", "transaction identifier is already in use"),
        Refusal::TooMany => PgError::new("53200", "maximum number of prepared transactions reached")
            .hint("Increase \"max_prepared_transactions\" on the members that have the least."),
        Refusal::TooLarge => PgError::new("53200", "the prepared transactions of the replication group have too many keys")
            .hint("Finish some of them first."),
        Refusal::NotPrepared => PgError::new("42704", "prepared transaction does not exist"),
        Refusal::Unseen => serialization(),
    }
}

fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| {
        first.to_uppercase().chain(letters).collect()
    })
}

/// The error of a transaction that lost against one of another member, before or in certification.
pub fn serialization() -> PgError {
    could_not_serialize(ON_ANOTHER_MEMBER)
}

/// The error if another member has already applied this transaction of a subscription, and this
/// member didn't know it yet.
fn applied_already(replorigin: ReplOrigin<'_>) -> PgError {
    serialization().detail(format!(
        "Another member has applied this transaction of replication origin \"{}\", or a later one.",
        replorigin.name.to_string_lossy()
    ))
}

const ON_ANOTHER_MEMBER: &str = "concurrent update on another member";

fn could_not_serialize(why: &str) -> PgError {
    PgError::new("40001", format!("could not serialize access due to {why}"))
        .hint("The transaction might succeed if retried.")
}

pub(super) fn too_old() -> PgError {
    PgError::new(
        "40001",
        "could not serialize access: the transaction ran for too long",
    )
    .detail("The group no longer remembers all changes since it began.")
    .hint("The transaction might succeed if retried.")
}

/// The error if too many transactions wait for the group.
pub fn busy() -> PgError {
    PgError::new(
        "53000",
        "too many transactions of this member are waiting for the group",
    )
    .hint("Retry the transaction; consider fewer connections.")
}

/// The error for a write while the group accepts none.
pub fn closed(state: GroupState) -> PgError {
    refused_now("cannot commit writes of a replicated database now", state)
}

/// The same with another message.
pub fn refused_now(message: &str, state: GroupState) -> PgError {
    // The same SQLSTATE as on a read-only server, so a connection pool keeps the connection.
    let error = PgError::new("25006", message);
    match state {
        GroupState::NoQuorum => error
            .detail("This member does not reach a majority of the members of its replication group.")
            .hint("Reads work. Writes work again when a majority is back, or on a member that has one."),
        GroupState::Stalled => error
            .detail(format!("{}.", capitalized(&disks::problem())))
            .hint("The transaction was rolled back. Connect to another member of the group."),
        state => error
            .detail(format!("The state of the replication group on this member is \"{}\".", state.name()))
            .hint("See pg_stat_replication_group and this server's log."),
    }
}
