//! State of START REPLICATION for the other processes of the server, until the group exists.
//!
//! The group begins with the committed data of the database. All later changes must reach it as
//! changesets. So transactions are captured before the group is formed. It is formed only after all
//! transactions have ended that were not captured from their beginning.
//!
//! Until then transactions commit as in an ordinary database. New commits wait only while the last
//! of these finish and the group is formed.

use super::announce::tell_all;
use super::wait::{Topic, Wait};
use crate::pg::guard::Result;
use crate::pg::{shmem, sys, transaction};
use pgr_core::shmem::layout::phase;
use std::cell::Cell;
use std::ffi::c_int;
use std::sync::atomic::Ordering;

/// Progress of START REPLICATION (`Server::start_stage`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u32)]
pub enum StartStage {
    /// START REPLICATION is not running.
    None = 0,
    /// New transactions of the database are captured. They commit without a group.
    Capturing = 1,
    /// New commits wait for the group.
    Closed = 2,
    /// The coordinator forms the group. START can no longer be withdrawn.
    Forming = 3,
}

thread_local! {
    static WATCHED: Cell<bool> = const { Cell::new(false) };
}

/// Progress of START REPLICATION.
#[must_use]
pub fn stage() -> StartStage {
    match shmem::server().start_stage.load(Ordering::SeqCst) {
        0 => StartStage::None,
        1 => StartStage::Capturing,
        2 => StartStage::Closed,
        3 => StartStage::Forming,
        other => unreachable!("no stage of START REPLICATION is {other}"),
    }
}

/// Database whose transactions are captured before it has a group, or 0 if there is none.
#[must_use]
pub fn database() -> u32 {
    shmem::server().start_database.load(Ordering::SeqCst)
}

/// A START command of this session. Dropping it withdraws the command, unless the coordinator has
/// taken it over.
#[must_use]
pub struct Starting(());

impl Starting {
    /// Begins to capture transactions of `database`. This affects transactions that begin, or get
    /// their XID, from now on. The session must hold the claim.
    pub fn begin(database: u32) -> Result<Starting> {
        // A session that is terminated runs no destructors, so a callback must withdraw the
        // command.
        if !WATCHED.replace(true) {
            transaction::before_exit(on_exit)?;
        }
        let server = shmem::server();
        server.start_database.store(database, Ordering::SeqCst);
        assert!(
            step(StartStage::None, StartStage::Capturing),
            "the claim's owner is alone"
        );
        tell_all();
        Ok(Starting(()))
    }

    /// Makes commits wait for the group. Returns when all commits without a group have ended.
    pub fn close(&self) -> Result<()> {
        assert!(
            step(StartStage::Capturing, StartStage::Closed),
            "the claim's owner is alone"
        );
        let slots = shmem::shared().slots();
        Wait::on(sys::WAIT_EVENT_REPLICATION_START)
            .woken_by(Topic::Transactions)
            .until(|| {
                Ok(slots
                    .iter()
                    .all(|s| s.phase.load(Ordering::SeqCst) != phase::LOCAL))
            })?;
        Ok(())
    }
}

impl Drop for Starting {
    fn drop(&mut self) {
        withdraw();
    }
}

/// Withdraws START, unless the coordinator has taken it over. Only the session with the claim may
/// call this.
fn withdraw() {
    if step(StartStage::Capturing, StartStage::None) || step(StartStage::Closed, StartStage::None) {
        shmem::server().start_database.store(0, Ordering::SeqCst);
        tell_all();
    }
}

extern "C" fn on_exit(_code: c_int, _argument: sys::Datum) {
    crate::pg::guard::boundary_nofail(|| {
        // SAFETY: a variable of the process.
        let me = unsafe { sys::MyProcPid }.cast_unsigned();
        if shmem::server().command_pid.load(Ordering::SeqCst) == me {
            withdraw();
        }
    });
}

/// Lets the coordinator take START over. Returns false if it was withdrawn.
#[must_use]
pub fn take() -> bool {
    step(StartStage::Closed, StartStage::Forming)
}

/// Ends START, after the coordinator has formed the group or removed all traces of it.
pub fn end() {
    if stage() == StartStage::Forming {
        // Other processes read these variables in the opposite order. So they always find the
        // database in at least one place.
        let server = shmem::server();
        server.start_database.store(0, Ordering::SeqCst);
        assert!(
            step(StartStage::Forming, StartStage::None),
            "the coordinator is alone"
        );
        tell_all();
    }
}

fn step(from: StartStage, to: StartStage) -> bool {
    shmem::server()
        .start_stage
        .compare_exchange(from as u32, to as u32, Ordering::SeqCst, Ordering::SeqCst)
        .is_ok()
}
