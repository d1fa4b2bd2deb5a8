//! The data directory of a new server. An attempt that has ended before the server ran can be
//! repeated.

use super::during;
use local_group::{LocalGroupError, Result};
use nix::unistd::{AccessFlags, access};
use pgr_core::datadir::missing::found;
use pgr_core::datadir::resync_files::locations;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// A folder that this command fills. A file beside it says so, because initdb and pg_basebackup
/// accept none inside. Where only the folder is writable, the user empties it after a failure.
pub struct Folder {
    data: PathBuf,
    _lock: File,
}

fn mark_of(data: &Path) -> PathBuf {
    data.with_added_extension("unfinished")
}

/// Whether files can be made beside a folder. As a rule they can't beside a mounted volume.
pub fn has_room_beside(data: &Path) -> bool {
    data.parent()
        .is_some_and(|parent| access(parent, AccessFlags::W_OK).is_ok())
}

/// Whether a folder is empty or missing.
pub fn is_free(folder: &Path) -> io::Result<bool> {
    Ok(found(fs::read_dir(folder))?.is_none_or(|mut entries| entries.next().is_none()))
}

/// Removes all that is in a folder, except the entry `kept`.
pub fn empty(folder: &Path, kept: Option<&str>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            _ if kept.is_some_and(|kept| entry.file_name() == kept) => {}
            true => fs::remove_dir_all(entry.path())?,
            false => fs::remove_file(entry.path())?,
        }
    }
    Ok(())
}

impl Folder {
    /// Takes a folder that is new or empty, or has what an earlier attempt has left.
    pub fn take(data: &Path) -> Result<Folder> {
        let step = format!("checking {}", data.display());
        // No copy has these, unless somebody has started a server on it.
        let has_run = ["postmaster.pid", "postmaster.opts"]
            .iter()
            .any(|file| data.join(file).exists());
        if has_run || !is_free(data).map_err(during(&step))? && !mark_of(data).exists() {
            let advice = if has_run {
                ": a server has run there"
            } else {
                ""
            };
            return Err(LocalGroupError::new(
                step,
                format!("it is not empty{advice}"),
            ));
        }
        let spare = locations::spare(data);
        if !is_free(&spare).map_err(during(&step))? && !mark_of(data).exists() {
            return Err(LocalGroupError::new(
                step,
                format!("{} is not empty", spare.display()),
            ));
        }
        let take = || {
            fs::create_dir_all(data)?;
            fs::set_permissions(data, Permissions::from_mode(0o700))?;
            let mark = match has_room_beside(data) {
                true => File::options()
                    .append(true)
                    .create(true)
                    .open(mark_of(data))?,
                false => File::open(data)?,
            };
            mark.try_lock()
                .map_err(|_| io::Error::other("another pgr fills it"))?;
            let folder = Folder {
                data: data.to_owned(),
                _lock: mark,
            };
            folder.empty().map(|()| folder)
        };
        take().map_err(during(&step))
    }

    /// The place for tablespaces that can't lie where the source has them.
    pub fn spare(&self) -> PathBuf {
        locations::spare(&self.data)
    }

    /// Removes what was written so far.
    fn empty(&self) -> io::Result<()> {
        for folder in [&self.data, &self.spare()]
            .into_iter()
            .filter(|folder| folder.exists())
        {
            empty(folder, None)?;
        }
        Ok(())
    }

    /// Called when the server runs. Its data stays from now on.
    pub fn keep(&self) -> Result<()> {
        if !mark_of(&self.data).exists() {
            return Ok(());
        }
        fs::remove_file(mark_of(&self.data)).map_err(during("finishing the data directory"))
    }
}
