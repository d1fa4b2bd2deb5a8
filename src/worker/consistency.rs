//! `replication_consistency`. A transaction can wait until it sees everything that the group
//! acknowledged before. A commit can wait until all members show it.

use super::barrier::{self, ask, await_shown, await_visible_unless, catch_up};
use super::errors::serialization;
use super::locks::session;
use super::state::{self, Answered};
use super::{abort_request, fresh, outcome};
use crate::capture::change;
use crate::capture::scope::{self, Scope};
use crate::pg::guard::{PgError, Result};
use crate::pg::guc::{self, Reads};
use crate::pg::{backend, news, query, replorigin, shmem, sys, transaction};
use crate::process::disks::{self, is_stalled};
use crate::process::starting::{self, StartStage};
use crate::process::wait::{self, Topic, Wait};
use crate::process::{answers, channel, membership};
use pgr_core::ids::Gid;
use pgr_core::session::phase::Phase;
use pgr_core::shmem::clock;
use pgr_core::shmem::imsg::message::ToCoordinator;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long a transaction waits before it tries again to change a table whose unique index is being
/// built.
const INDEX_TIMEOUT: Duration = Duration::from_secs(10);

/// For so long, the answer to one statement may serve the next ones.
const BATCH_TIME: Duration = Duration::from_millis(10);

const EVENT: u32 = sys::WAIT_EVENT_REPLICATION_CONSISTENCY;

/// Called before LOCK TABLE and some kinds of SET. PostgreSQL takes no snapshot for them, but they
/// must wait as if it did, because they look up names. Besides, a table lock that is taken before
/// the wait could block the very commits that the transaction waits for.
pub fn before_statement_without_snapshot() -> Result<()> {
    match transaction::has_snapshot() {
        true => before_later_snapshot(),
        false => before_snapshot(),
    }
}

/// Called before SHOW, which takes no snapshot, and may tell what the login has read.
pub fn before_show() {
    if fresh::reads() != Reads::Eventual && is_client_of_group() {
        answers::begin_statement(true);
    }
}

/// Called before a transaction of the replicated database takes its first snapshot, or a statement
/// locks tables.
pub fn before_snapshot() -> Result<()> {
    if !transaction::has_xid() && change::takes_index_wait() {
        await_index_builds()?;
    }
    let reads_after = backend::reads_after();
    let reads = fresh::reads();
    if !(reads != Reads::Eventual || reads_after) || !is_client_of_group() {
        query::set_waited(true);
        return Ok(());
    }
    session::takes_part();
    channel::attach(false);
    if reads_after {
        read_after()?;
    }
    await_acknowledged_commits(reads)?;
    // The transaction has accepted invalidation messages before the wait. PostgreSQL would accept
    // those that have come since only when it takes a new lock.
    transaction::accept_invalidations()
}

/// Called when a transaction that has a snapshot asks for one again.
pub fn before_later_snapshot() -> Result<()> {
    if !transaction::is_read_committed() {
        return await_catalogs();
    }
    let reads = fresh::reads();
    let is_first = !query::has_waited();
    let reads = match is_first || waits_again(reads) {
        true => reads,
        false => Reads::Eventual,
    };
    let reads_after = backend::reads_after();
    if !(reads != Reads::Eventual || reads_after)
        || !is_client_of_group()
        || abort_request::is_deferred()
    {
        return Ok(());
    }
    channel::attach(false);
    if reads_after {
        read_after()?;
    }
    await_acknowledged_commits(reads)?;
    // Within a statement, only new locks accept them, as on one server.
    match is_first || reads_after {
        true => transaction::accept_invalidations(),
        false => Ok(()),
    }
}

/// A transaction that keeps its snapshot still reads the newest catalogs. So each statement waits
/// for the schema changes that are acknowledged. A member that can't tell serves what it has, as it
/// does with the rows of that snapshot.
fn await_catalogs() -> Result<()> {
    // The coordinator has delivered what is acknowledged, so this covers all changes up to there.
    let last_change = || Gid(shmem::reports().catalog_gid.load(Ordering::SeqCst));
    if query::has_waited() || !await_fresh_up_to(last_change)? {
        return Ok(());
    }
    query::set_waited(true);
    fresh::await_invalidations()?;
    transaction::accept_invalidations()
}

/// With `fresh`, waits until this member shows what is acknowledged, as far as it can tell. This
/// is for what a statement reads beside its snapshot.
pub fn await_fresh() -> Result<()> {
    await_fresh_up_to(|| Gid::UNPLACED).map(drop)
}

/// Returns false if the session is not to wait.
fn await_fresh_up_to(last: impl FnOnce() -> Gid) -> Result<bool> {
    let waits = fresh::reads() == Reads::Fresh && is_client_of_group() && may_wait();
    if !waits || abort_request::is_deferred() {
        return Ok(false);
    }
    channel::attach(false);
    let wanted = fresh_from()?.unwrap_or_default().min(last());
    if wanted > shmem::order().shown() {
        await_visible_unless(wanted, EVENT, abort_request::is_hopeless)?;
    }
    Ok(true)
}

/// Helpers wait for maintenance, and for a transaction that is ordered.
fn may_wait() -> bool {
    scope::current() != Scope::Local
        && channel::phase() == Phase::Open
        && !transaction::in_vacuum()
        && !(channel::is_attached() && channel::in_maintenance())
        && !backend::holds_interrupts()
}

/// Whether a further snapshot of a client's statement waits, too. Functions and foreign keys may
/// take one for each row. So without a lease, it does only if the session can know of a newer
/// commit.
fn waits_again(reads: Reads) -> bool {
    reads != Reads::Eventual
        && may_wait()
        && (reads == Reads::Fresh
            && shmem::lock_state()
                .fresh_from(clock::since_boot())
                .is_some()
            || news::count() != state::session(|s| s.fresh_at) && !query::checks_foreign_key())
}

/// Waits until this member shows what the group has acknowledged, as far as `reads` asks for that.
fn await_acknowledged_commits(reads: Reads) -> Result<()> {
    let news = news::count();
    let gid = match reads {
        Reads::Eventual => return Ok(()),
        Reads::Before => Some(last_acknowledged()?),
        Reads::Fresh => fresh_from()?,
    };
    let lacks = |gid: &Gid| *gid > shmem::order().shown();
    // A member whose disk stands still applies nothing more, and serves what it has.
    let is_stuck = match gid.filter(|gid| reads == Reads::Fresh && lacks(gid)) {
        Some(gid) => !await_visible_unless(gid, EVENT, abort_request::is_hopeless)? && is_stalled(),
        None => false,
    };
    let gid = gid.filter(|_| !is_stuck && answers::await_inherited());
    if gid.is_none() && reads == Reads::Before {
        return Err(unordered());
    }
    fresh::note(gid.is_some());
    answers::begin_statement(gid.is_some());
    let gid = gid.filter(lacks);
    query::set_waited(gid.map_or(Ok(true), await_for_statement)?);
    state::session(|s| s.fresh_at = news);
    fresh::await_invalidations()
}

/// The GID that a fresh statement must see. A member without a lease must ask for it. The answer
/// also serves the rest of a batch, as far as the client had sent that before the question.
fn fresh_from() -> Result<Option<Gid>> {
    if let Some(gid) = shmem::lock_state().fresh_from(clock::since_boot()) {
        return Ok(Some(gid));
    }
    let news = news::count_from_outside();
    let serves = |last: &Answered| last.news == news && last.at.elapsed() < BATCH_TIME;
    if let Some(last) = state::session(|s| s.answered).filter(serves) {
        return Ok(Some(last.gid));
    }
    let gid = barrier::acknowledged(Reads::Fresh, is_stalled)?;
    let at = Instant::now();
    state::session(|s| s.answered = gid.map(|gid| Answered { gid, news, at }));
    Ok(gid)
}

fn is_client_of_group() -> bool {
    // An exiting backend takes a snapshot to drop its temporary objects. It must not wait for a
    // helper then, because the helper may be waiting for it to exit.
    if backend::is_exiting() {
        return false;
    }
    // Until START has ended, no group has acknowledged anything. The stage must be read before the
    // database, because START publishes the database before it ends the stage.
    backend::is_client() && starting::stage() == StartStage::None && membership::is_member()
}

/// The highest GID that any member can have acknowledged by now.
fn last_acknowledged() -> Result<Gid> {
    ask(|ticket| ToCoordinator::ReadBarrier { ticket })?.ok_or_else(unordered)
}

/// Waits until a GID is visible here. Returns false if the transaction is about to abort instead.
fn await_for_statement(gid: Gid) -> Result<bool> {
    let is_visible = await_visible_unless(gid, EVENT, abort_request::is_deferred)?;
    if is_visible || abort_request::is_deferred() {
        Ok(is_visible)
    } else {
        Err(unordered())
    }
}

/// `replication_read_after`: waits until this member shows a GID that another session was told of.
fn read_after() -> Result<()> {
    if let Some(wanted) = guc::read_after()
        && shmem::order().shown() < wanted
    {
        let last = last_acknowledged()?;
        if wanted > last {
            return Err(PgError::new(
                "22023",
                format!("the replication group has no transaction {wanted} yet"),
            )
            .detail(format!("Its last one is {last}."))
            .hint("Set \"replication_read_after\" to the \"replication_last_gid\" of a session of this group."));
        }
        if !await_for_statement(wanted)? {
            return Ok(());
        }
    }
    // The last visible GID only grows, so later statements need not check this value of the setting
    // again.
    backend::set_reads_after(false);
    Ok(())
}

/// Waits up to `INDEX_TIMEOUT` until the index builder has built all indexes. The session holds
/// nothing yet for which the builder could wait.
fn await_index_builds() -> Result<()> {
    Wait::on(sys::WAIT_EVENT_REPLICATION_INDEX_BUILD)
        .woken_by(Topic::Chores)
        .at_most(INDEX_TIMEOUT)
        .until(|| Ok(shmem::chores().rebuilding.load(Ordering::Relaxed) == 0))
        .map(drop)
}

/// Called when a worker of a subscription begins, at position `start` of its replication origin (0
/// if unknown). This member must show everything that was confirmed to the publisher. The publisher
/// won't send it again, and later changes depend on it.
pub fn before_subscription(start: u64) -> Result<()> {
    if starting::stage() != StartStage::None || !membership::is_member() {
        return Ok(());
    }
    channel::attach(false);
    catch_up()?;
    if start != 0 && replorigin::progress() > start {
        return Err(serialization().detail(
            "Another member has applied more of the subscription since its worker began here.",
        ));
    }
    Ok(())
}

/// Makes the session wait after its commit until `gid` is visible on all members.
pub fn await_visible_everywhere(gid: Gid) {
    state::completion(|c| c.awaited = gid);
    backend::set_awaits_shown(true);
}

/// Makes the session wait after its commit until statements on all members see `gid`.
pub fn await_acknowledged(gid: Gid) {
    state::completion(|c| c.unacknowledged = gid);
    backend::set_awaits_shown(true);
}

/// Notes that this member has not shown the session's commit in time.
pub fn note_unshown() {
    state::completion(|c| c.is_unshown = true);
    backend::set_awaits_shown(true);
}

/// Makes the session pause after its commit, because a member falls behind.
pub fn pause_after_commit() {
    state::completion(|c| c.pauses = true);
    backend::set_awaits_shown(true);
}

/// Waits for the session's turn under the limit on the rate of commits, which applies while a
/// member falls behind. An interrupt ends the wait.
fn pause(longest: Duration) {
    let pacer = &shmem::reports().pacer;
    let turn = pacer.take_turn(clock::now_us(), longest);
    while let Some(left @ 1..) = turn.checked_sub(clock::now_us())
        && pacer.is_on()
        && !backend::is_interrupted()
    {
        wait::pause(
            Duration::from_micros(left),
            sys::WAIT_EVENT_REPLICATION_THROTTLE,
        );
    }
}

/// Waits after the commit, when the transaction holds nothing any more: for a moment if a member
/// falls behind, and for all members if the session wants that. The transaction is committed, so
/// the only error says that it may not show everywhere.
pub fn after_commit() -> Result<()> {
    backend::set_awaits_shown(false);
    if state::completion(|c| std::mem::take(&mut c.pauses)) {
        pause(guc::max_lag().unwrap_or_default());
    }
    let gid = state::completion(|c| std::mem::take(&mut c.awaited));
    let is_unshown = state::completion(|c| std::mem::take(&mut c.is_unshown));
    let is_seen = fresh::await_commit(state::completion(|c| std::mem::take(&mut c.unacknowledged)))
        && (gid == Gid::ZERO || await_shown(gid));
    // As in a wait for a synchronous standby, a termination still ends the session.
    backend::forget_cancel();
    match is_seen && !is_unshown || backend::is_exiting() {
        true => Ok(()),
        false => Err(outcome::unconfirmed()),
    }
}

/// The error for a statement that must see what the group has acknowledged, and can't.
#[must_use]
pub fn unordered() -> PgError {
    let message = "cannot tell what the replication group has committed";
    let state = disks::shown_state().name();
    let cause = disks::lack().map_or(String::new(), |lack| format!(" {lack}."));
    PgError::new("57P03", message)
        .detail(format!(
            "The state of the replication group on this member is \"{state}\".{cause}"
        ))
        .hint("Set \"replication_consistency\" to \"eventual\" to read what this member has.")
}
