//! Watches this server's disks.

use crate::pg::guard::{PgError, Result};
use crate::pg::shmem;
use pgr_core::runtime::disk_probe::DiskProbe;
use pgr_core::shmem::clock;
use pgr_core::transport::quiet_thread;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Folders that a commit needs. Each may be on a disk of its own.
const FOLDERS: [&str; 4] = [shmem::DATA_DIR, "base", "pg_wal", "pg_group/log"];

/// Starts the thread that probes the disks while this server is a member. Called once in the
/// coordinator's process.
pub fn watch_disks() -> Result<()> {
    shmem::reports().disks.probe_since.store(0, Relaxed);
    let work = move || {
        let (mut probe, disks) = (DiskProbe::default(), &shmem::reports().disks);
        loop {
            let _ = disks
                .probe_since
                .compare_exchange(0, clock::now_us(), Relaxed, Relaxed);
            let result = match shmem::group().database.load(Relaxed) {
                0 => Ok(()),
                _ => probe.run(&FOLDERS.map(Path::new)),
            };
            let errno = result.as_ref().err().and_then(std::io::Error::raw_os_error);
            disks
                .errno
                .store(errno.unwrap_or(0).cast_unsigned(), Relaxed);
            if result.is_ok() {
                let took = clock::now_us() - disks.probe_since.load(Relaxed);
                disks.probe_took.store(took, Relaxed);
                disks.probe_since.store(0, Relaxed);
            }
            std::thread::sleep(PROBE_INTERVAL);
        }
    };
    quiet_thread::spawn("pgr disks", work)
        .map_err(|e| PgError::new("53000", format!("could not start a thread: {e}")))
}
