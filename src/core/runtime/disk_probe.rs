//! Finds out whether a file system takes writes, the way that WAL is written: in place, with a
//! flush.

use nix::sys::statvfs::fstatvfs;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

/// Base backups leave out files whose names begin like this one.
const NAME: &str = "pgsql_tmp.probe";
/// A file system with less room counts as full.
const ROOM_BYTES_MIN: u64 = 1 << 20;

/// A file without a name on each file system.
#[derive(Debug, Default)]
pub struct DiskProbe(Vec<(u64, File)>);

impl DiskProbe {
    /// Writes to the file system of each folder. It waits as long as one of them does.
    ///
    /// # Errors
    /// If one is full, or a write fails.
    pub fn run(&mut self, folders: &[&Path]) -> io::Result<()> {
        for folder in folders {
            // The group's folders come and go with the membership.
            let Ok(found) = fs::metadata(folder) else {
                continue;
            };
            if self.0.iter().all(|(device, _)| *device != found.dev()) {
                let file = File::create(folder.join(NAME))?;
                fs::remove_file(folder.join(NAME))?;
                self.0.push((found.dev(), file));
            }
        }
        self.0.iter().try_for_each(|(_, file)| write(file))
    }
}

fn write(file: &File) -> io::Result<()> {
    let space = fstatvfs(file)?;
    // Some file systems don't tell their size.
    if space.blocks() > 0 && space.blocks_available() * space.fragment_size() < ROOM_BYTES_MIN {
        return Err(nix::errno::Errno::ENOSPC.into());
    }
    file.write_all_at(&[1; 512], 0)?;
    file.sync_data()
}
