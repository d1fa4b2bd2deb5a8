//! Operations on files that can be repeated after a crash.

use crate::datadir::missing::found;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Called before each change, so that a test can interrupt the work there.
pub type BeforeChange<'a> = &'a mut dyn FnMut() -> io::Result<()>;

/// The last part of a path; empty if it is not UTF-8.
pub fn name(path: &Path) -> &str {
    path.file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default()
}

/// The entries of a folder, which may be missing, or a mount point.
pub fn list(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = found(fs::read_dir(folder))?.into_iter().flatten();
    let mut paths: Vec<_> = entries.map(|e| Ok(e?.path())).collect::<io::Result<_>>()?;
    paths.retain(|path| name(path) != "lost+found");
    paths.sort();
    Ok(paths)
}

/// Removes a file, a link or a folder.
pub fn remove(path: &Path, step: BeforeChange) -> io::Result<()> {
    let Some(metadata) = found(fs::symlink_metadata(path))? else {
        return Ok(());
    };
    step()?;
    if !metadata.is_dir() {
        return fs::remove_file(path);
    }
    list(path)?
        .iter()
        .try_for_each(|entry| remove(entry, step))?;
    fs::remove_dir(path)
}

/// Removes the entries of a folder, except those that are `kept`.
pub fn empty(folder: &Path, kept: &[&str], step: BeforeChange) -> io::Result<()> {
    for entry in list(folder)?.iter().filter(|e| !kept.contains(&name(e))) {
        remove(entry, step)?;
    }
    sync(folder)
}

/// Moves a file or a folder, if it is still there. An existing folder stays and takes the entries,
/// because it may be a link or a mount point.
pub fn merge(from: &Path, to: &Path, step: BeforeChange) -> io::Result<()> {
    let Some(metadata) = found(fs::symlink_metadata(from))? else {
        return Ok(());
    };
    step()?;
    if !(metadata.is_dir() && to.is_dir()) {
        match fs::rename(from, to) {
            Err(e) if e.kind() == ErrorKind::CrossesDevices => {}
            renamed => return renamed,
        }
        if !metadata.is_dir() {
            // The original stays until the whole copy is removed.
            return fs::copy(from, to).and_then(|_| sync(to));
        }
        fs::create_dir(to)?;
    }
    for entry in list(from)? {
        merge(&entry, &to.join(name(&entry)), step)?;
    }
    sync(to)
}

/// Makes a file, or the entries of a folder, durable.
pub fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
