//! Whether the file systems have room for the copy of a database.

use super::missing::found;
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// What is to be written to one file system.
#[derive(Debug, Default)]
struct Need {
    folders: Vec<PathBuf>,
    bytes: u64,
    files: u64,
}

/// What is to be written, by device.
#[derive(Debug, Default)]
pub struct Needs(BTreeMap<u64, Need>);

fn about(folder: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| {
        io::Error::new(
            error.kind(),
            format!("directory \"{}\": {error}", folder.display()),
        )
    }
}

impl Needs {
    /// Adds so many bytes and files in a folder.
    pub fn add(&mut self, folder: &Path, bytes: u64, files: u64) -> io::Result<()> {
        let device = fs::metadata(folder).map_err(about(folder))?.dev();
        let need = self.0.entry(device).or_default();
        need.folders.push(folder.to_owned());
        need.bytes = need.bytes.saturating_add(bytes);
        need.files += files;
        Ok(())
    }

    /// Adds a copy of the folder `from`, if that exists, below `into`. Returns its size.
    pub fn add_copy(&mut self, from: &Path, into: &Path) -> io::Result<u64> {
        let Some(entries) = found(fs::read_dir(from)).map_err(about(from))? else {
            return Ok(0);
        };
        // A checkpoint may remove the file of a dropped table meanwhile.
        let sizes = entries.filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len()));
        let (bytes, files) = sizes.fold((0, 1), |(bytes, files), size| {
            (bytes + size.next_multiple_of(8192), files + 1)
        });
        self.add(into, bytes, files).map(|()| bytes)
    }

    /// A folder whose file system has too few bytes, with those that it needs and has.
    #[must_use]
    pub fn shortage(&self) -> Option<(&Path, u64, u64)> {
        self.0.values().find_map(|need| {
            let folder = need.folders.first()?;
            let free = free_bytes(folder).filter(|free| *free < need.bytes)?;
            Some((folder.as_path(), need.bytes, free))
        })
    }

    /// Fails unless all of it can be written now.
    pub fn check(&self) -> io::Result<()> {
        for need in self.0.values() {
            for folder in &need.folders {
                need.check(folder).map_err(about(folder))?;
            }
        }
        Ok(())
    }
}

impl Need {
    fn check(&self, folder: &Path) -> io::Result<()> {
        let system = statvfs(folder)?;
        let full = |needed: u64, free: u64, unit| {
            let text =
                format!("No space left on device: {needed} {unit} are needed, and {free} are free");
            Err(io::Error::new(io::ErrorKind::StorageFull, text))
        };
        // A file system without a limit reports a size of 0.
        let free = system
            .blocks_available()
            .saturating_mul(system.fragment_size());
        if system.blocks() != 0 && free < self.bytes {
            return full(self.bytes >> 10, free >> 10, "kB");
        }
        if system.files() != 0 && system.files_available() < self.files {
            return full(self.files, system.files_available(), "files");
        }
        // Only an attempt tells of permissions and quotas. A file without a name leaves nothing.
        let file = OpenOptions::new()
            .write(true)
            .custom_flags(libc::O_TMPFILE)
            .open(folder);
        let length = self.bytes.max(1).cast_signed();
        match file.and_then(|file| Ok(fallocate(file, FallocateFlags::empty(), 0, length)?)) {
            Err(error)
                if error
                    .raw_os_error()
                    .map(Errno::from_raw)
                    .is_some_and(is_inconclusive) =>
            {
                Ok(())
            }
            outcome => outcome,
        }
    }
}

/// The free bytes on the file system of a folder. `None` if it does not tell.
#[must_use]
pub fn free_bytes(folder: &Path) -> Option<u64> {
    let system = statvfs(folder).ok().filter(|system| system.blocks() != 0)?;
    Some((system.blocks_available()).saturating_mul(system.fragment_size()))
}

/// Whether an error concerns only the attempt, and not the copy itself.
fn is_inconclusive(error: Errno) -> bool {
    matches!(error, Errno::EOPNOTSUPP | Errno::EFBIG | Errno::EINTR)
}
