//! Watches this server's disks.

use crate::pg::guard::{PgError, Result};
use crate::pg::shmem;
use crate::process::log_dir;
use pgr_core::bounds;
use pgr_core::datadir::resync_files::{self, archive};
use pgr_core::datadir::room;
use pgr_core::gcs::egcs::disk::FileDisk;
use pgr_core::gcs::egcs::summary;
use pgr_core::limits::LOG_KEEP_BYTES;
use pgr_core::runtime::disk_probe::DiskProbe;
use pgr_core::shmem::clock;
use pgr_core::transport::quiet_thread;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const SUMMARY_INTERVAL: Duration = Duration::from_secs(10);
/// The data is measured so often, or after so much log, because it may have grown by as much.
const MEASURE_AFTER: (Duration, u64) = (Duration::from_secs(600), LOG_KEEP_BYTES as u64 / 4);
/// Folders that a commit needs. Each may be on a disk of its own.
const FOLDERS: [&str; 4] = [shmem::DATA_DIR, "base", "pg_wal", "pg_group/log"];

/// Starts the threads that probe the disks and tend the log while this server is a member. Called
/// once in the coordinator's process.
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
            // A file system that does not tell its size has no limit.
            let free = room::free_bytes(&log_dir::path()).unwrap_or(u64::MAX / 2);
            disks.log_free.store(free.saturating_add(1), Relaxed);
            std::thread::sleep(PROBE_INTERVAL);
        }
    };
    quiet_thread::spawn("pgr disks", work)
        .and_then(|()| quiet_thread::spawn("pgr log", tend_log))
        .map_err(|e| PgError::new("53000", format!("could not start a thread: {e}")))
}

/// Does what a long log needs, and what takes too long for the coordinator's own thread. What fails
/// is tried again, and costs only time or disk until then.
fn tend_log() {
    let (reports, data_dir) = (shmem::reports(), Path::new(shmem::DATA_DIR));
    let mut measured: Option<(Instant, u64)> = None;
    loop {
        let log = reports.log.bytes.load(Relaxed);
        let is_old = |(at, before): (Instant, u64)| {
            at.elapsed() > MEASURE_AFTER.0 || log > before + MEASURE_AFTER.1
        };
        if shmem::group().database.load(Relaxed) == 0 {
            std::thread::sleep(PROBE_INTERVAL);
            continue;
        }
        if measured.is_none_or(is_old)
            && let Ok(oids) = resync_files::tablespaces(data_dir)
            && let Ok(bytes) = archive::size(data_dir, oids)
        {
            reports.disks.data_bytes.store(bytes + 1, Relaxed);
            measured = Some((Instant::now(), log));
        }
        let _ = summary::renew(
            &FileDisk::open(log_dir::path()),
            bounds::LOG_SEGMENTS_READ.get(),
        );
        std::thread::sleep(SUMMARY_INTERVAL);
    }
}
