//! Callbacks for the end of transactions and of the process. Every process of a server in a group
//! has them.

use crate::capture::{ending, scope, transaction as captured};
use crate::commands::exports;
use crate::member::collations;
use crate::member::resync::own_data;
use crate::pg::guard::{Result, boundary, boundary_nofail};
use crate::pg::{guess, snapshots, sys, transaction, withheld};
use crate::process::{channel, membership, wait};
use crate::utility::classify::server_wide;
use crate::worker::large;
use crate::worker::locks::locker::LOCKER;
use crate::worker::locks::{self};
use crate::worker::{self, fragments, fresh, victim};
use pgr_core::session::phase::Phase;
use std::cell::Cell;
use std::ffi::{c_int, c_void};

/// Registers the callbacks. Must be called once in each process.
pub fn watch() -> Result<()> {
    transaction::on_end(Some(on_xact), Some(on_subxact))?;
    watch_exit()
}

/// Registers the callback for the end of the process, unless that is done.
pub fn watch_exit() -> Result<()> {
    thread_local!(static IS_WATCHED: Cell<bool> = const { Cell::new(false) });
    if IS_WATCHED.replace(true) {
        return Ok(());
    }
    transaction::before_exit(on_exit)
}

/// Transaction callback; xact.h has the events.
extern "C" fn on_xact(event: sys::XactEvent, _arg: *mut c_void) {
    if event == sys::XACT_EVENT_PRE_COMMIT {
        boundary(withheld::end);
    }
    if !membership::enabled()
        && matches!(
            event,
            sys::XACT_EVENT_PRE_COMMIT | sys::XACT_EVENT_PRE_PREPARE
        )
    {
        boundary(|| own_data::before_commit().and_then(|()| server_wide::before_commit()));
    }
    // The session has nothing more to do with a transaction that was prepared.
    let ends = [
        sys::XACT_EVENT_COMMIT,
        sys::XACT_EVENT_ABORT,
        sys::XACT_EVENT_PREPARE,
    ];
    if ends.contains(&event) {
        boundary_nofail(|| {
            if event == sys::XACT_EVENT_ABORT {
                withheld::forget();
                worker::two_phase::hand_over();
            }
            if event == sys::XACT_EVENT_COMMIT {
                fresh::committed();
            }
            ending::transaction_ended();
            collations::transaction_ended();
            // SAFETY: a variable of this process.
            if event == sys::XACT_EVENT_COMMIT || unsafe { sys::pgr_replayed } {
                scope::committed();
            } else {
                scope::reset();
            }
            fragments::end();
            worker::ended();
            exports::end();
            membership::leave_group();
            if event == sys::XACT_EVENT_ABORT {
                before_files_are_removed();
            }
        });
    }
}

/// An abort removes the init fork of a new unlogged relation at once, and its main fork only at the
/// next checkpoint. Recovery without the abort record would make the init fork anew, and then fail
/// to copy it, because the main fork exists. So a member would not start after a crash.
fn before_files_are_removed() {
    if let Err(error) = transaction::flush_abort() {
        tracing::warn!("could not flush the abort of a transaction: {error}");
    }
}

extern "C" fn on_subxact(
    event: sys::SubXactEvent,
    ended: sys::SubTransactionId,
    parent: sys::SubTransactionId,
    _arg: *mut c_void,
) {
    boundary_nofail(|| match event {
        sys::SUBXACT_EVENT_COMMIT_SUB => {
            captured::subtransaction_committed(ended, parent);
            locks::subtransaction_committed(ended, parent);
        }
        sys::SUBXACT_EVENT_ABORT_SUB => {
            withheld::forget();
            ending::subtransaction_aborted(ended);
            victim::subtransaction_aborted();
            worker::ahead::subtransaction_aborted(ended);
            // The id must have ended before the first of the locks does.
            if locks::is_aborted() {
                worker::group_xid::ended();
            }
            // A guess has taken no lock of the group, and must not cost a round trip.
            if !guess::has_succeeded() {
                locks::subtransaction_aborted(ended);
            }
            large::subtransaction_aborted();
            // Its locks no longer tell that it has read anything.
            snapshots::set_fixed(true);
            before_files_are_removed();
        }
        _ => {}
    });
}

/// Releases everything that the process holds. A transaction that was multicast belongs to the
/// group.
extern "C" fn on_exit(_code: c_int, _arg: sys::Datum) {
    boundary_nofail(|| {
        if !channel::is_attached() {
            return;
        }
        match channel::phase() {
            Phase::Multicast => LOCKER.resign(),
            Phase::Open => {
                locks::aborts();
                worker::group_xid::ended();
            }
            _ => {}
        }
        exports::end();
        fresh::end_invalidations();
        channel::leaves();
        locks::leave();
        wait::leave();
        // This frees its blocks one by one. `detach` then frees all others that this process owns.
        captured::discard();
        fragments::end();
        channel::detach();
    });
}
