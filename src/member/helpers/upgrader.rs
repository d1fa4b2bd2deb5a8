//! Decides when the leader starts the process that completes an upgrade (`src/upgrade`).

use crate::pg::background::Background;
use crate::pg::{elog, shmem, sys};
use crate::process::{databases, founding, view};
use pgr_core::release;
use std::sync::atomic::Ordering::SeqCst;

/// Ticks before the process is started again, because it may have failed. They double each time.
const PAUSE_TICKS: u32 = 50;
const PAUSE_TICKS_MAX: u32 = 36_000;

#[derive(Debug, Default)]
pub(super) struct Timer {
    pause: u32,
    /// Ticks until the process can be started again.
    wait: u32,
}

impl Timer {
    /// Counts a tick, and starts the process if it has work.
    pub(super) fn tick(&mut self) {
        self.wait = self.wait.saturating_sub(1);
        if self.wait > 0 || !is_due() {
            return;
        }
        match Background::Upgrader.start(0) {
            Ok(true) => {
                self.pause = (self.pause * 2).clamp(PAUSE_TICKS, PAUSE_TICKS_MAX);
                self.wait = self.pause;
            }
            // No slot is free. Try again at the next tick.
            Ok(false) => {}
            Err(error) => {
                self.wait = PAUSE_TICKS_MAX;
                let message =
                    format!("could not start the process that completes the upgrade: {error}");
                elog::log(sys::WARNING, &message);
            }
        }
    }
}

fn is_due() -> bool {
    let server = shmem::server();
    let may_mark = || {
        databases::is_loaded()
            && !databases::is_whole_server()
            && !founding::is_under_way()
            && view::others().iter().all(|member| member.answers())
    };
    shmem::reports().runs_subscriptions.load(SeqCst) == 1
        && shmem::group().level() == release::CURRENT
        && server.completes_upgrade.load(SeqCst) == 0
        && (server.lacks_catalogs.load(SeqCst) == 1 || may_mark())
}
