//! Counts the crashes of helpers, so that a changeset can't restart the server again and again.
//!
//! Each helper keeps a [`CrashMark`] of its work in `pg_group/applying`, which it has mapped into
//! memory. It clears the mark when it is done, and when it is told to end. So a mark that is left
//! belongs to a helper that has crashed or was killed. The next coordinator moves it to
//! `pg_group/crashes`.

use super::group_file::{DIR, replace};
use super::missing::found;
use crate::ids::Gid;
use crate::limits::HELPERS_MAX;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

const MARKS: &str = "applying";
const CRASHES: &str = "crashes";
/// A changeset is not applied again after so many crashes.
pub const CRASHES_MAX: usize = 3;
/// Bytes of a mark in both files. Each helper has a cache line of its own.
pub const MARK_BYTES: usize = 64;
/// Number of crashes that are kept.
const KEPT_MAX: usize = CRASHES_MAX * (HELPERS_MAX + 1);

/// What a helper works on. All fields are 0 if it is idle.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[repr(C)]
pub struct CrashMark {
    /// The first GID of those that it applies together.
    pub first: u64,
    /// The last one.
    pub last: u64,
    /// Position of the first fragment of the transaction that it streams.
    pub stream: u64,
}

impl CrashMark {
    fn encode(&self) -> Vec<u8> {
        let words = [self.first, self.last, self.stream];
        let mut bytes = words.map(u64::to_ne_bytes).concat();
        bytes.resize(MARK_BYTES, 0);
        bytes
    }

    fn decode(bytes: &[u8]) -> CrashMark {
        let [first, last, stream] = [0, 1, 2].map(|i| u64::from_ne_bytes(bytes.as_chunks().0[i]));
        CrashMark {
            first,
            last,
            stream,
        }
    }
}

fn read_marks(data_dir: &Path, name: &str) -> io::Result<Vec<CrashMark>> {
    let bytes = found(fs::read(data_dir.join(DIR).join(name)))?.unwrap_or_default();
    let (marks, _) = bytes.as_chunks::<MARK_BYTES>();
    let marks = marks.iter().map(|mark| CrashMark::decode(mark));
    Ok(marks.filter(|mark| *mark != CrashMark::default()).collect())
}

/// Opens the file of the marks. It is never truncated, because a helper may have it mapped.
pub fn open_marks(data_dir: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    options.open(data_dir.join(DIR).join(MARKS))
}

/// Forgets all crashes, because the data begins in another group.
pub fn forget(data_dir: &Path) -> io::Result<()> {
    for name in [MARKS, CRASHES] {
        found(fs::remove_file(data_dir.join(DIR).join(name)))?;
    }
    Ok(())
}

/// Counts the marks that are left as crashes, and clears them. No helper may run.
pub fn collect(data_dir: &Path) -> io::Result<()> {
    let left = read_marks(data_dir, MARKS)?;
    // The marks go first, so that no crash counts twice.
    let mut marks = open_marks(data_dir)?;
    marks.write_all(&[0; MARK_BYTES * (HELPERS_MAX + 1)])?;
    if left.is_empty() {
        return Ok(());
    }
    marks.sync_all()?;
    let all = left.into_iter().chain(read_marks(data_dir, CRASHES)?);
    let bytes: Vec<u8> = all.take(KEPT_MAX).flat_map(|m| m.encode()).collect();
    replace(&data_dir.join(DIR), CRASHES, &bytes)
}

/// The last crashes of this member's helpers.
#[derive(Debug, Default)]
pub struct Crashes(Vec<CrashMark>);

impl Crashes {
    /// Reads them. The data has all GIDs up to `committed`, so crashes on those are left out.
    pub fn read(data_dir: &Path, committed: Gid) -> io::Result<Crashes> {
        let mut marks = read_marks(data_dir, CRASHES)?;
        marks.retain(|m| m.stream != 0 || m.last > committed.0);
        Ok(Crashes(marks))
    }

    /// Whether helpers have crashed too often on this GID.
    #[must_use]
    pub fn quarantine(&self, gid: Gid) -> bool {
        let on_it = self
            .0
            .iter()
            .filter(|m| (m.first..=m.last).contains(&gid.0));
        on_it.count() >= CRASHES_MAX
    }

    /// Whether a helper has crashed while it streamed this transaction.
    #[must_use]
    pub fn quarantine_stream(&self, first: u64) -> bool {
        self.0.iter().any(|m| m.stream == first)
    }

    /// The highest GID that may have caused a crash.
    #[must_use]
    pub fn last_suspect(&self) -> Gid {
        Gid(self.0.iter().map(|m| m.last).max().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_third_crash_bars_a_gid_and_restarts_count_for_nothing() {
        let dir = std::env::temp_dir().join(format!("pgr-crashes-{}", std::process::id()));
        fs::create_dir_all(dir.join(DIR)).unwrap();
        let crash = |first, last, stream| {
            let mark = CrashMark {
                first,
                last,
                stream,
            };
            open_marks(&dir).unwrap().write_all(&mark.encode()).unwrap();
            collect(&dir).unwrap();
            collect(&dir).unwrap();
            Crashes::read(&dir, Gid(4)).unwrap()
        };
        let streamed = crash(0, 0, 77);
        assert!(streamed.quarantine_stream(77) && !streamed.quarantine_stream(78));
        assert_eq!(crash(5, 9, 0).last_suspect(), Gid(9));
        assert!(!crash(7, 7, 0).quarantine(Gid(7)));
        let third = crash(7, 7, 0);
        assert!(third.quarantine(Gid(7)) && !third.quarantine(Gid(6)));
        forget(&dir).unwrap();
        assert!(!crash(7, 7, 0).quarantine(Gid(7)));
        fs::remove_dir_all(&dir).unwrap();
    }
}
