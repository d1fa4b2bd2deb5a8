//! The data directory, and how far it has come. Nothing is written beside it.

use super::log::say;
use super::tls;
use crate::environment::wrong;
use crate::new_member::{during, empty, is_free};
use crate::target::{JOINING, UNFINISHED};
use local_group::{Account, Result};
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use pgr_core::datadir::group_file::{self, FORMING};
use pgr_core::gcs::options::DEFAULT_SECRET;
use std::fs::{self, File, Permissions, TryLockError};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// Where initdb or a restore works. They accept no folder that has a mark in it.
pub const STAGE: &str = "pgr.initdb";
/// The argument of a server that is not for clients.
pub const PRIVATE: &str = "--listen_addresses=";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// Nothing, or what an unfinished attempt has left.
    Empty,
    /// An empty server that has seen a group. It never forms one.
    Joining,
    /// Data that has never been in a group.
    Ungrouped,
    /// The data of a member, or of a former one.
    Grouped,
}

pub struct Data {
    pub path: PathBuf,
    /// Locked. All children inherit it, so the lock ends only with the last of them.
    folder: File,
}

impl Data {
    /// Makes the folder, and that for WAL, if they are missing. Root goes on under the server's
    /// account.
    pub fn make(data: &Path, wal: Option<&Path>) -> Result<()> {
        let nearest = data.ancestors().find(|folder| folder.exists());
        let account = Account::for_dir(nearest.unwrap_or(data))?;
        for path in [data].into_iter().chain(wal) {
            let step = format!("making {} for {}", path.display(), account.name);
            fs::create_dir_all(path).map_err(during(&step))?;
            if is_free(path).map_err(during(&step))? {
                account.own(path)?;
            }
        }
        account.adopt()
    }

    /// Waits until no process of another `pgr run` uses the folder.
    pub fn take(path: &Path) -> Result<Data> {
        let step = format!("checking {}", path.display());
        let (found, me) = (
            fs::metadata(path).map_err(during(&step))?,
            nix::unistd::geteuid(),
        );
        if found.uid() != me.as_raw() {
            let why = format!(
                "it belongs to user {}, but the server is user {me}",
                found.uid()
            );
            return Err(during(&step)(why));
        }
        let folder = File::open(path).map_err(during(&step))?;
        if let Err(error) = folder.try_lock() {
            if let TryLockError::WouldBlock = error {
                say(&format!(
                    "waiting for the end of another pgr run in {}",
                    path.display()
                ));
            }
            folder.lock().map_err(during(&step))?;
        }
        fcntl(&folder, FcntlArg::F_SETFD(FdFlag::empty())).map_err(during(&step))?;
        Ok(Data {
            path: path.to_owned(),
            folder,
        })
    }

    /// A path of the folder for this process and its children, which is short enough for a socket.
    pub fn short_path(&self) -> String {
        format!("/proc/self/fd/{}", self.folder.as_raw_fd())
    }

    pub fn has(&self, name: &str) -> bool {
        self.path.join(name).exists()
    }

    pub fn content(&self) -> Result<Content> {
        let refuse = |why: String| wrong(&self.path.display().to_string(), why);
        let is_member = group_file::exists(&self.path);
        if self.has(UNFINISHED) {
            let started = fs::read_to_string(self.path.join("postmaster.opts")).unwrap_or_default();
            if is_member || !started.is_empty() && !started.contains(&format!("\"{PRIVATE}\"")) {
                return Err(refuse(format!(
                    "its setup has not finished, but somebody has used it since; \
                     empty it, or remove its file {UNFINISHED} to keep the data"
                )));
            }
            return Ok(Content::Empty);
        }
        if !self.has("PG_VERSION") {
            let entries = fs::read_dir(&self.path).map_err(|e| refuse(e.to_string()))?;
            return entries.flatten().next().map_or(Ok(Content::Empty), |entry| {
                Err(refuse(format!(
                    "it is no data directory, and has \"{}\"; name a new folder, such as one in it",
                    entry.file_name().display()
                )))
            });
        }
        // The log stays when a member leaves, and a new copy lies there while it replaces the data.
        let own = fs::read_dir(self.path.join(group_file::DIR));
        let has_traces = own
            .into_iter()
            .flatten()
            .flatten()
            .any(|entry| entry.path().is_dir());
        Ok(if self.has(JOINING) {
            Content::Joining
        } else if is_member || has_traces && !self.has(FORMING) {
            Content::Grouped
        } else {
            Content::Ungrouped
        })
    }

    /// Takes back the rights that Kubernetes gives a group on each mount.
    pub fn mend_modes(&self) -> Result<()> {
        let private = [DEFAULT_SECRET, tls::OWN_KEY, tls::COPY]
            .map(|name| (self.path.join(name), 0o077, 0o600));
        let me = nix::unistd::geteuid().as_raw();
        for (path, forbidden, mode) in [(self.path.clone(), 0o027, 0o700)]
            .into_iter()
            .chain(private)
        {
            if fs::metadata(&path).is_ok_and(|is| is.uid() == me && is.mode() & forbidden != 0) {
                fs::set_permissions(&path, Permissions::from_mode(mode)).map_err(during(
                    &format!("giving {} mode {mode:04o}", path.display()),
                ))?;
            }
        }
        Ok(())
    }

    pub fn mark(&self, name: &str) -> Result<()> {
        self.durably(File::create(self.path.join(name)).map(drop))
    }

    pub fn unmark(&self, name: &str) -> Result<()> {
        if !self.has(name) {
            return Ok(());
        }
        self.durably(fs::remove_file(self.path.join(name)))
    }

    /// Begins to fill a folder whose content is [`Content::Empty`].
    pub fn begin(&self) -> Result<()> {
        self.mark(UNFINISHED)?;
        for wal in [
            self.path.join("pg_wal"),
            self.path.join(STAGE).join("pg_wal"),
        ] {
            if wal.is_symlink() && wal.exists() {
                self.durably(empty(&wal, None))?;
            }
        }
        self.durably(empty(&self.path, Some(UNFINISHED)))
    }

    /// Moves what was made in [`STAGE`] into place.
    pub fn unstage(&self) -> Result<()> {
        let stage = self.path.join(STAGE);
        let moved = || {
            for entry in fs::read_dir(&stage)?.collect::<io::Result<Vec<_>>>()? {
                fs::rename(entry.path(), self.path.join(entry.file_name()))?;
            }
            fs::set_permissions(&self.path, fs::metadata(&stage)?.permissions())?;
            fs::remove_dir(&stage)
        };
        self.durably(moved())
    }

    fn durably(&self, change: io::Result<()>) -> Result<()> {
        (change.and_then(|()| self.folder.sync_all()))
            .map_err(during(&format!("writing in {}", self.path.display())))
    }
}
