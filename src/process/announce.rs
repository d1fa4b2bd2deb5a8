//! Announces changes of the server's membership to all its processes.

use super::wait::{self, Topic};
use crate::pg::{latch, shmem};
use pgr_core::datadir::failed;
use pgr_core::group_state::GroupState;
use pgr_core::shmem::SlotNo;
use pgr_core::shmem::layout::role;
use std::path::Path;
use std::sync::atomic::Ordering;

/// Publishes the state of the group on this server, and wakes the processes that may wait for it.
pub fn announce(state: GroupState) {
    shmem::group().state.store(state as u32, Ordering::SeqCst);
    tell_all();
    if let Err(e) = failed::set(Path::new(shmem::DATA_DIR), state == GroupState::Failed) {
        tracing::warn!("could not note whether this member is failed: {e}");
    }
}

/// Makes all processes of the server check the membership again.
pub fn tell_all() {
    let shared = shmem::shared();
    shmem::group().epoch.fetch_add(1, Ordering::SeqCst);
    wait::notify(Topic::Group);
    for (i, slot) in shared.slots().iter().enumerate() {
        if slot.role.load(Ordering::SeqCst) != role::NONE {
            latch::wake(SlotNo(i as u32));
        }
    }
}
