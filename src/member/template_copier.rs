//! The process that copies a large template ahead of the turn of its CREATE DATABASE
//! (`utility/template_copy.rs`). At that turn, a helper only takes the files.
//!
//! They are right if nothing has touched the template since the copy began. So it has no other
//! process then, and new ones wait. Only helpers pass, and they call the copy off before they
//! change anything. A member without a complete copy makes one at the turn.

use crate::pg::background::Background;
use crate::pg::databases as pg;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::{backend, elog, latch, rebuild, shmem, sys, transaction, victim};
use crate::process::wait::{self, RequiredState, Topic, Wait};
use pgr_core::shmem::clock;
use pgr_core::shmem::template_copies::{
    CopyTarget, TemplateCopies, TemplateCopy, TemplateCopyStage,
};
use std::cell::Cell;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

/// How long the order of commits waits for the process. It needs some milliseconds to start.
const START_TIMEOUT: Duration = Duration::from_secs(2);
/// A copy is removed if its session has not asked for it for so long. Its member may have crashed.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

thread_local! {
    /// The place that belongs to this process.
    static OWN: Cell<Option<&'static TemplateCopy>> = const { Cell::new(None) };
}

fn copies() -> &'static TemplateCopies {
    &shmem::chores().template_copies
}

fn copy_wait() -> Wait {
    Wait::on(sys::WAIT_EVENT_REPLICATION_COPY).woken_by(Topic::Chores)
}

/// What a session hears of a copy.
pub enum Progress {
    /// It is not complete.
    UnderWay,
    /// There is nothing to wait for.
    Done,
    /// It has failed with this SQLSTATE and message.
    Failed(String, String),
}

/// How far the copy for a new database is, if there is one. That keeps it for a while longer.
#[must_use]
pub fn progress(database: u32) -> Option<Progress> {
    let copy = copies().find(database)?;
    copy.asked_at.store(clock::now_us(), SeqCst);
    Some(match copy.stage() {
        TemplateCopyStage::Claimed | TemplateCopyStage::Copying | TemplateCopyStage::CalledOff => {
            Progress::UnderWay
        }
        TemplateCopyStage::Ready | TemplateCopyStage::Taken => Progress::Done,
        TemplateCopyStage::Failed => Progress::Failed(copy.error.0.get(), copy.error.1.get()),
    })
}

/// Starts a process, if there is room for one. The helper has closed the template.
pub fn begin(target: CopyTarget) -> Result<()> {
    let Some(copy) = copies().claim(target) else {
        return Ok(());
    };
    copy.asked_at.store(clock::now_us(), SeqCst);
    let has_begun = || Ok(copy.pid.load(SeqCst) != 0 || copies().find(target.database).is_none());
    let started = (Background::TemplateCopier.start(target.database)).and_then(|is_started| {
        let timeout = START_TIMEOUT * u32::from(is_started);
        copy_wait().at_most(timeout).until(has_begun)
    });
    if copy.advance(TemplateCopyStage::Claimed, TemplateCopyStage::CalledOff) {
        copy.free();
    }
    started.map(drop)
}

fn stop(copy: &TemplateCopy) {
    if copy.call_off() {
        // A process that has not told its PID yet looks at the stage afterwards.
        match copy.pid.load(SeqCst) {
            0 => {}
            pid => victim::terminate(pid.cast_signed()),
        }
    }
}

/// Has the copy for a new database removed.
pub fn call_off(database: u32) {
    copies().find(database).into_iter().for_each(stop);
}

/// Called by a helper before it changes anything in its database.
pub fn before_change() {
    copies().of(backend::database()).for_each(stop);
}

/// The processes that copy a template.
pub fn pids(template: u32) -> impl Iterator<Item = i32> {
    (copies().of(template)).map(|copy| copy.pid.load(SeqCst).cast_signed())
}

/// Called by the helper of a CREATE DATABASE, which has closed the template. Returns true if the
/// files are there. Otherwise no process is at work on them any more.
pub fn take(target: CopyTarget) -> Result<bool> {
    let look = || match copies().find(target.database) {
        None => Some(false),
        Some(copy) if copy.target() != target || copy.stage() == TemplateCopyStage::Failed => {
            stop(copy);
            None
        }
        Some(copy) => copy
            .advance(TemplateCopyStage::Ready, TemplateCopyStage::Taken)
            .then_some(true),
    };
    let is_taken = copy_wait().find(|| Ok(look()))?;
    wait::notify(Topic::Chores);
    Ok(is_taken == Some(true))
}

/// Called by a process that has the lock to enter a database. Waits while that is being copied. It
/// does so without the lock, which helpers need.
pub fn await_copies(database: u32) -> Result<()> {
    let is_copied = || copies().of(database).next().is_some();
    while is_copied() && !backend::is_helper() && OWN.get().is_none() {
        pg::set_entry_lock(database, false)?;
        let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_COPY).polling();
        wait.until(|| Ok(!is_copied()))?;
        pg::set_entry_lock(database, true)?;
    }
    Ok(())
}

extern "C" fn ended(_code: std::ffi::c_int, _argument: sys::Datum) {
    guard::boundary_nofail(|| {
        OWN.take().into_iter().for_each(TemplateCopy::free);
        wait::notify(Topic::Chores);
    });
}

extern "C" fn remove_files(_code: std::ffi::c_int, _argument: sys::Datum) {
    guard::boundary_nofail(|| {
        let Some(copy) = OWN.get() else { return };
        copy.call_off();
        if copy.stage() != TemplateCopyStage::Taken
            && let Err(error) = pg::discard_copy(copy.target().database)
        {
            let text = format!("could not remove the copy of a template: {error}");
            elog::log(sys::WARNING, &text);
        }
    });
}

/// Main function of the process.
pub fn main() -> Result<()> {
    transaction::before_exit(ended)?;
    let is_claimed =
        |copy: &&TemplateCopy| copy.advance(TemplateCopyStage::Claimed, TemplateCopyStage::Copying);
    let Some(copy) = copies().find(pg::of_worker()).filter(is_claimed) else {
        return Ok(());
    };
    OWN.set(Some(copy));
    copy.pid.store(std::process::id(), SeqCst);
    wait::notify(Topic::Chores);
    let target = copy.target();
    rebuild::connect(target.template)?;
    backend::fix_setting("transaction_timeout", "0")?;
    transaction::before_exit(remove_files)?;
    if copy.stage() == TemplateCopyStage::Copying {
        transaction::begin()?;
        let copied = latch::fail_point(c"replication-template-copy")
            .and_then(|()| pg::copy_template(target.database, target.tablespace));
        match copied.and_then(|()| transaction::commit()) {
            Ok(()) => drop(copy.advance(TemplateCopyStage::Copying, TemplateCopyStage::Ready)),
            Err(error) => fail(copy, &error)?,
        }
        wait::notify(Topic::Chores);
    }
    let is_forgotten = || {
        let since = clock::now_us().saturating_sub(copy.asked_at.load(SeqCst));
        Duration::from_micros(since) > FORGOTTEN_AFTER
    };
    let is_over = || {
        matches!(
            copy.stage(),
            TemplateCopyStage::Taken | TemplateCopyStage::CalledOff
        ) || is_forgotten()
    };
    (copy_wait().every(Duration::from_secs(1)))
        .while_member(RequiredState::InGroup)
        .until(|| Ok(is_over()))
        .map(drop)
}

fn fail(copy: &TemplateCopy, error: &PgError) -> Result<()> {
    copy.error.0.set(&error.sqlstate());
    copy.error.1.set(&error.message());
    pg::discard_copy(copy.target().database)?;
    copy.advance(TemplateCopyStage::Copying, TemplateCopyStage::Failed);
    Ok(())
}
