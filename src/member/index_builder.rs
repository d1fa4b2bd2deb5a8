//! Starts the process that builds indexes in the background (`apply/rebuild.rs`). There is one at a
//! time.

use crate::pg::background::Background;
use crate::pg::guard::Result;
use crate::pg::{elog, latch, shmem, sys};
use crate::process::wait::{self, Topic};
use pgr_core::shmem::SlotNo;
use pgr_core::shmem::databases::Chore;
use std::cell::Cell;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;

/// States of `Chores::rebuilding`. Higher values stand for the slot of the process that runs.
const NONE: u32 = 0;
/// The process was registered, and has not begun.
const STARTING: u32 = 1;
/// There was no worker slot for the process, or it has failed. The coordinator starts it.
const DUE: u32 = 2;
const FIRST_SLOT: u32 = 3;

/// Ticks between two attempts of the coordinator.
const PAUSE_TICKS: u32 = 5;

thread_local! {
    /// Ticks until the coordinator may try again.
    static PAUSE: Cell<u32> = const { Cell::new(0) };
}

fn state() -> &'static AtomicU32 {
    &shmem::chores().rebuilding
}

/// Starts the process, or tells it that there is more to do in this database.
pub fn begin(database: u32) -> Result<()> {
    shmem::applied().databases.want(database, Chore::Indexes);
    go_on()
}

/// If any database has indexes waiting, starts the process that builds them, or wakes it.
pub fn go_on() -> Result<()> {
    if shmem::applied()
        .databases
        .wanting(Chore::Indexes)
        .next()
        .is_none()
    {
        return Ok(());
    }
    match state().compare_exchange(NONE, STARTING, SeqCst, SeqCst) {
        Ok(_) => start(),
        Err(STARTING | DUE) => Ok(()),
        Err(running) => {
            latch::wake(SlotNo(running - FIRST_SLOT));
            Ok(())
        }
    }
}

/// A worker slot is kept for the process. But its predecessor may not have left the slot yet.
fn start() -> Result<()> {
    let started = Background::IndexBuilder.start(0);
    if !matches!(started, Ok(true)) {
        state().store(DUE, SeqCst);
    }
    started.map(drop)
}

/// Called by the coordinator at each tick.
pub fn start_if_due() {
    let pause = PAUSE.get();
    if pause > 0 {
        PAUSE.set(pause - 1);
        return;
    }
    let was = state().compare_exchange(DUE, STARTING, SeqCst, SeqCst);
    if was.is_err() {
        return;
    }
    PAUSE.set(PAUSE_TICKS);
    if let Err(error) = start() {
        let message = format!("could not start the process that builds indexes: {error}");
        elog::log(sys::WARNING, &message);
    }
}

fn mine() -> u32 {
    shmem::my_slot().0 + FIRST_SLOT
}

/// Chooses the database in which the process is to work. They take turns.
pub fn next_database() -> Option<u32> {
    let last = &shmem::chores().rebuilt_database;
    let after = last.load(SeqCst);
    let next = shmem::applied()
        .databases
        .wanting(Chore::Indexes)
        .min_by_key(|oid| (*oid <= after, *oid))?;
    last.store(next, SeqCst);
    Some(next)
}

/// Called by the process when it begins.
pub fn begun() {
    state().store(mine(), SeqCst);
}

/// Called by the process when it is done. Another one can be started from now on.
pub fn leave() {
    let _ = state().compare_exchange(mine(), NONE, SeqCst, SeqCst);
    wait::notify(Topic::Chores);
}

/// Called when the process ends in any way.
pub fn ended() {
    let _ = state().compare_exchange(mine(), DUE, SeqCst, SeqCst);
}
