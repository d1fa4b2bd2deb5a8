//! Held answers: what one client has learnt of a commit, all later statements see.
//!
//! A member shows a commit before the others have promised it. A session notes the last such commit
//! that it has *met*, and sends nothing until that is promised. A statement that has met no trace
//! of a commit has the same result without it, so it waits for nobody. The traces are:
//!
//! - row versions that the commit has written or deleted, which stay until it is promised;
//! - its record in logical decoding, and its notifications;
//! - the grant of a lock that it has released.
//!
//! Errors, waits for locks, advisory locks, and views of transactions count as having met all that
//! shows.
//!
//! Only these are exempt: authentication, `eventual` reads, and physical copies of the server. A
//! member that can confirm nothing drops what follows from replicated data, and lets the rest pass,
//! so that its administrators can work.

use super::channel::{self, slot};
use super::disks::is_stalled;
use super::membership;
use super::wait::{RequiredState, Wait};
use crate::pg::guc::{self, Reads};
use crate::pg::xact_log::leader_slot;
use crate::pg::{answers, backend, elog, latch, shmem, sys, transaction};
use pgr_core::ids::{FIRST_NORMAL_OID, Gid};
use pgr_core::locks::request::Question;
use pgr_core::shmem::ProcSlot;
use pgr_core::shmem::imsg::message::ToCoordinator;
use std::cell::Cell;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

/// What the session's next output waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holds {
    Nothing,
    /// What it has met in replicated data.
    Data,
    /// All that it has met.
    All,
    /// Output was dropped, so none may follow.
    ForEver,
}

thread_local! {
    static HOLDS: Cell<Holds> = const { Cell::new(Holds::Nothing) };
}

fn set_holds(holds: Holds) {
    if HOLDS.get() != Holds::ForEver {
        HOLDS.set(holds);
        answers::set_held(holds != Holds::Nothing);
    }
}

pub use answers::watch_reads;

/// Called before a client is authenticated. What its login reads serves its statements, too.
pub fn begin_session() {
    forget(slot());
    watch_reads();
}

/// Called before this server begins in another group, whose GIDs mean other commits.
pub fn forget_group() {
    shmem::shared().slots().iter().for_each(forget);
}

fn forget(session: &ProcSlot) {
    session.met_in_data.store(0, SeqCst);
    session.met_otherwise.store(0, SeqCst);
}

/// What the session has met so far does not cost it its connection any more.
fn excuse_data() {
    raise(
        &slot().met_otherwise,
        Gid(slot().met_in_data.swap(0, SeqCst)),
    );
}

/// Called before a statement whose reads are not `eventual`. It may read replicated rows only if it
/// `is_fresh`.
pub fn begin_statement(is_fresh: bool) {
    if HOLDS.get() == Holds::Nothing {
        excuse_data();
    }
    set_holds(if is_fresh { Holds::All } else { Holds::Data });
}

/// The slot of the session for which this process reads.
fn session() -> &'static ProcSlot {
    shmem::shared().slot(leader_slot())
}

fn raise(met: &AtomicU64, gid: Gid) {
    if met.load(SeqCst) < gid.0 {
        met.fetch_max(gid.0, SeqCst);
    }
}

fn is_data(table: u32) -> bool {
    table >= FIRST_NORMAL_OID || table == sys::LargeObjectRelationId
}

fn met_in(table: u32) -> &'static AtomicU64 {
    match is_data(table) {
        true => &session().met_in_data,
        false => &session().met_otherwise,
    }
}

/// Whether [`meet_writer`] is due. Catalogs always count, because their caches serve later
/// statements.
#[must_use]
pub fn is_unmet(xid: u32, table: u32) -> bool {
    let gid = shmem::order().recent.gid_of(xid);
    gid > shmem::lock_state().acknowledged()
        && gid.0 > met_in(table).load(SeqCst)
        && !(is_data(table) && guc::reads() == Reads::Eventual)
}

/// Notes that the session has looked at a row version that this XID has written or deleted.
pub fn meet_writer(xid: u32, table: u32) {
    raise(met_in(table), shmem::order().recent.gid_of(xid));
}

/// Notes that the session has got a lock that a commit has released.
pub fn meet_grant(gid: Gid) {
    raise(&session().met_otherwise, gid);
}

/// Notes that the session may learn of any commit before its next output.
pub fn meet_shown() {
    if shmem::try_shared().is_some() {
        session().meets_shown.store(1, SeqCst);
    }
}

/// Notes that the session is about to tell of a commit, whatever its last statement was.
pub fn hold_for(gid: Gid) {
    raise(&slot().met_in_data, gid);
    if HOLDS.get() == Holds::Nothing {
        set_holds(Holds::Data);
    }
}

/// Called before the record of a commit is decoded.
pub fn meet_decoded(group: u64, gid: Gid) {
    if group == shmem::group().id().0 && guc::reads() != Reads::Eventual && membership::is_member()
    {
        hold_for(gid);
    }
}

/// Called before an error is sent. One that `refuses_service` tells nothing of any commit, and must
/// arrive although the member can confirm nothing.
pub fn before_error(refuses_service: bool, follows_output: bool) {
    if !refuses_service {
        meet_shown();
    } else if !follows_output {
        excuse_data();
    }
}

/// Waits until all later statements see a GID that this member has delivered. Returns false if the
/// member is not in the `required` state for so long, or the session is terminated. It takes no
/// message out of the mailbox, and a cancel stays pending.
fn await_promises(gid: Gid, required: RequiredState) -> bool {
    let is_promised = || shmem::lock_state().is_promised(gid, shmem::order().shown());
    if is_promised() {
        return true;
    }
    channel::attach(false);
    let (number, question) = (0, Question::Spread { gid });
    let is_over = || {
        let is_over = is_promised()
            || backend::is_terminated()
            || !channel::has_coordinator()
            || is_stalled();
        if !is_over && required.holds() {
            // If the queue is full, the next look asks again.
            let _ = channel::hint(ToCoordinator::Locks { number, question });
        }
        is_over
    };
    Wait::on(sys::WAIT_EVENT_REPLICATION_CONSISTENCY)
        .while_member(required)
        .until_quietly(is_over);
    // The caller may be about to sleep, and has not looked for news since.
    latch::wake(shmem::my_slot());
    is_promised()
}

/// Waits for the promises of the commits that a statement could read without meeting them. Returns
/// false if the member can't confirm them.
#[must_use]
pub fn await_inherited() -> bool {
    await_promises(shmem::lock_state().inherited(), RequiredState::Granting)
}

/// Returns false if the session has met replicated data that can't be confirmed.
fn await_met() -> bool {
    let own = slot();
    if own.meets_shown.load(SeqCst) != 0 {
        own.meets_shown.store(0, SeqCst);
        raise(&own.met_otherwise, shmem::order().shown_at_most());
    }
    let (in_data, otherwise) = (own.met_in_data.load(SeqCst), own.met_otherwise.load(SeqCst));
    if HOLDS.get() == Holds::All && otherwise > in_data {
        await_promises(Gid(otherwise), RequiredState::Online);
    }
    let is_promised = await_promises(Gid(in_data), RequiredState::Granting);
    if is_promised && in_data != 0 {
        // A member that begins anew forgets what was promised. A parallel worker may have met more.
        let _ = own.met_in_data.compare_exchange(in_data, 0, SeqCst, SeqCst);
    }
    is_promised
}

/// Called before bytes go to the client. Returns false if they must be dropped with the connection.
#[must_use]
pub fn may_answer() -> bool {
    if HOLDS.get() != Holds::ForEver && !await_met() {
        set_holds(Holds::ForEver);
        let message = "closing the connection, because the replication group can't confirm what the session has read";
        elog::log(sys::LOG_SERVER_ONLY, message);
    }
    if guc::reads() == Reads::Eventual {
        set_holds(Holds::Nothing);
    }
    HOLDS.get() != Holds::ForEver
}

/// Called before a command goes to another server. Returns false if it must not. The rollback that
/// follows an error always may.
#[must_use]
pub fn may_send() -> bool {
    !transaction::is_in_progress() || await_met()
}

/// The oldest XID whose row versions must stay as they are.
#[must_use]
pub fn horizon() -> Option<u32> {
    shmem::try_shared()?;
    let lock_state = shmem::lock_state();
    let has_readers = lock_state.has_group() && !shmem::group().has_ended();
    (shmem::order().recent.horizon(lock_state.acknowledged())).filter(|_| has_readers)
}
