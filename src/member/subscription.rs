//! Decides which server runs the subscriptions of a replicated database.

use super::restored;
use super::resync::inherited;
use crate::capture::scope::{self, Scope};
use crate::pg::guard::{self, Result};
use crate::pg::{self, backend, maintenance, shmem, sys};
use crate::process::wait::{self, Topic, Wait};
use crate::process::{databases, singleton};
use crate::worker::barrier;
use pgr_core::datadir::group_file::SUBSCRIPTION_ERROR;
use std::ffi::CStr;
use std::path::Path;
use std::sync::atomic::Ordering;

/// Sets whether this member runs the subscriptions. Returns true if it begins to do so; then the
/// launcher must be woken. Only the coordinator calls this.
pub fn run(runs: bool) -> bool {
    let word = &shmem::reports().runs_subscriptions;
    let ran = word.swap(runs.into(), Ordering::SeqCst) == 1;
    runs && !ran
}

/// Notes that this member runs neither the subscriptions nor singletons.
pub fn stop() {
    run(false);
    singleton::run(false);
}

/// Makes the launcher check which workers are missing.
pub fn wake_launcher() {
    wait::notify(Topic::Lead);
    // SAFETY: sends a signal, if there is a launcher; raises nothing.
    unsafe { sys::pgr_shim_wake_launcher() };
}

/// Whether this server runs the subscriptions of this database now.
#[must_use]
pub fn are_run_here(database: u32) -> bool {
    // With replication off, there is no shared memory to look into.
    let runs = || shmem::reports().runs_subscriptions.load(Ordering::SeqCst) == 1;
    (!databases::is_replicated(database) || runs())
        && !(databases::has_group() && inherited::has(database))
        && !restored::holds_subscriptions()
}

/// Called with the message of each error. That of a subscription's worker is kept for `pgr move`,
/// which can't read the server's log.
pub fn note_error(message: &CStr) {
    // SAFETY: reads variables of this process.
    let subscription = unsafe { sys::pgr_shim_own_subscription() };
    if subscription != 0 {
        let text = [format!("{subscription} ").as_bytes(), message.to_bytes()].concat();
        // The log has the error in any case.
        let _ = std::fs::write(Path::new(shmem::DATA_DIR).join(SUBSCRIPTION_ERROR), text);
    }
}

/// Gives up the subscriptions, because this server leaves a group that continues with them. This
/// happens in the current transaction.
pub fn give_up(database: u32) -> Result<()> {
    scope::within(Scope::Local, || {
        pg::databases::give_up_subscriptions(database)
    })
}

/// Called before DROP SUBSCRIPTION, which is the whole transaction. If another member runs the
/// subscription, its worker holds the slot that is to be dropped. So the subscription is disabled
/// first, in a transaction of its own. What the worker has still committed must be here before the
/// origin is locked.
pub fn before_drop(drop: &sys::DropSubscriptionStmt) -> Result<()> {
    if are_run_here(backend::database()) {
        return Ok(());
    }
    scope::begin(Scope::Schema);
    // SAFETY: a statement, as the parser made it.
    let is_disabled = guard::call(false, |out, e| unsafe {
        sys::pgr_shim_disable_subscription(drop, out, e)
    })?;
    scope::end();
    if !is_disabled {
        return Ok(());
    }
    maintenance::commit_and_go_on()?;
    let is_active = || {
        // SAFETY: the same statement.
        guard::call(false, |out, e| unsafe {
            sys::pgr_shim_is_slot_active(drop, out, e)
        })
    };
    Wait::on(sys::WAIT_EVENT_REPLICATION_SLOT_DROP)
        .polling()
        .until(|| Ok(!is_active()?))?;
    barrier::catch_up()
}
