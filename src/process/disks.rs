//! Whether this server's disks take writes, for every process.

use crate::pg::{guc, shmem};
use pgr_core::group_state::GroupState;
use pgr_core::ids::Gid;
use pgr_core::shmem::clock;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Whether a disk has taken no writes, or helpers have lacked a resource, for
/// `replication_stall_timeout`.
#[must_use]
pub fn is_stalled() -> bool {
    let reports = shmem::reports();
    let lacking = is_lacking().then(|| reports.lacking_since.load(Ordering::SeqCst));
    let since = reports.disks.waiting_since().into_iter().chain(lacking);
    let waiting = since.min().zip(guc::stall_timeout());
    waiting.is_some_and(|(since, most)| {
        Duration::from_micros(clock::now_us().saturating_sub(since)) >= most
    })
}

/// Whether a disk is stalled, or its last write has failed.
#[must_use]
pub fn takes_no_writes() -> bool {
    is_stalled() || shmem::reports().disks.errno.load(Ordering::Relaxed) != 0
}

/// The member's state as clients and other members see it.
#[must_use]
pub fn shown_state() -> GroupState {
    match shmem::group().state() {
        GroupState::Online | GroupState::Witness if is_stalled() => GroupState::Stalled,
        GroupState::Online => {
            let reported = GroupState::from_u32(shmem::reports().online_as.load(Ordering::Relaxed));
            reported
                .filter(|state| state.yields())
                .unwrap_or(GroupState::Online)
        }
        state => state,
    }
}

/// Records that a helper has failed with an SQLSTATE of class 53, and is going to try again. Called
/// by the coordinator.
pub fn note_lack(gid: Gid, sqlstate: &str) {
    let cause = match sqlstate {
        "53100" => "a disk of this server is full",
        "53200" => "memory is lacking, or \"max_locks_per_transaction\" is too low",
        _ => "a resource is lacking",
    };
    let reports = shmem::reports();
    reports.lack.set(&format!(
        "GID {gid} can't be applied, because {cause} (SQLSTATE {sqlstate}, see this server's log)"
    ));
    if !is_lacking() {
        reports
            .lacking_since
            .store(clock::now_us(), Ordering::SeqCst);
        reports.lacking_gid.store(gid.0, Ordering::SeqCst);
    }
}

/// Whether a helper has lacked a resource for a transaction that is not committed yet.
#[must_use]
pub fn is_lacking() -> bool {
    Gid(shmem::reports().lacking_gid.load(Ordering::SeqCst)) > shmem::order().shown()
}

/// What helpers lack to go on, if anything.
#[must_use]
pub fn lack() -> Option<String> {
    is_lacking().then(|| shmem::reports().lack.get())
}

/// What is wrong with a member that is stalled.
#[must_use]
pub fn problem() -> String {
    match shmem::reports().disks.errno.load(Ordering::Relaxed) {
        0 => lack().unwrap_or_else(|| "a disk of this server is full or stands still".into()),
        errno => {
            let error = io::Error::from_raw_os_error(errno.cast_signed());
            format!("a disk of this server takes no writes: {error}")
        }
    }
}

/// What is wrong with a member that is lagging.
pub const LAGS: &str =
    "this server can't keep up, because its apply stands still or its disk is slow";
