//! The locations of tablespaces that no administrator has chosen for this server.

use super::files::{list, name, sync};
use super::{SPARE_TABLESPACES, TABLESPACES, version_folders};
use crate::datadir::missing::found;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};

/// The folder for tablespaces that can't lie where another member has them.
#[must_use]
pub fn spare(data_dir: &Path) -> PathBuf {
    data_dir.with_added_extension("tablespaces")
}

/// Moves the tablespaces that a copy has put into the data directory to a folder beside it, because
/// pgBackRest refuses them inside. They stay if that folder can't be had on the same mount. No
/// other process of the server runs.
///
/// The new link is made first, under another name, so a later call can finish the work.
pub fn move_spares_out(data_dir: &Path) -> io::Result<()> {
    if !data_dir.join(SPARE_TABLESPACES).try_exists()? {
        return Ok(());
    }
    let data_dir = data_dir.canonicalize()?;
    let spares = data_dir.join(SPARE_TABLESPACES);
    for link in list(&data_dir.join(TABLESPACES))? {
        let Some(old) = fs::read_link(&link)
            .ok()
            .filter(|old| old.starts_with(&spares))
        else {
            continue;
        };
        let new_link = spares.join(format!("{}.link", name(&link)));
        if old.try_exists()? {
            found(fs::remove_file(&new_link))?;
            match move_out(&old, &spare(&data_dir), &new_link) {
                Err(e) if is_out_of_reach(&e) => continue,
                moved => moved?,
            }
        }
        if new_link.is_symlink() {
            fs::rename(&new_link, &link)?;
            sync(&data_dir.join(TABLESPACES))?;
        }
    }
    Ok(())
}

fn is_out_of_reach(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::CrossesDevices | ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
    )
}

fn move_out(old: &Path, outside: &Path, new_link: &Path) -> io::Result<()> {
    let mut folders = fs::DirBuilder::new();
    folders.mode(0o700).recursive(true).create(outside)?;
    let new = free_in(outside)?;
    let sync_parent = |path: &Path| path.parent().map_or(Ok(()), sync);
    symlink(&new, new_link)?;
    [outside, new_link].into_iter().try_for_each(sync_parent)?;
    fs::rename(old, &new)?;
    [old, &new].into_iter().try_for_each(sync_parent)
}

/// The first numbered folder in this one that is empty or missing.
pub(super) fn free_in(folder: &Path) -> io::Result<PathBuf> {
    let mut number = 1;
    while !list(&folder.join(number.to_string()))?.is_empty() {
        number += 1;
    }
    Ok(folder.join(number.to_string()))
}

/// Whether a server of this major version has a tablespace at this location, and this one has none.
pub fn is_of_another(data_dir: &Path, location: &Path) -> io::Result<bool> {
    if version_folders(data_dir, location)?.is_empty() {
        return Ok(false);
    }
    let location = location.canonicalize()?;
    let leads_there = |link: &PathBuf| link.canonicalize().is_ok_and(|to| to == location);
    Ok(!list(&data_dir.join(TABLESPACES))?.iter().any(leads_there))
}
