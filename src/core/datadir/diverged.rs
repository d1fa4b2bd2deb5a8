//! `pg_group/diverged`: why this copy of the data can't be used any more. A new copy lacks the
//! file, because base backups leave out the folder.

use super::group_file::{DIR, replace};
use std::fs;
use std::io;
use std::path::Path;

const NAME: &str = "diverged";

/// Reads the reason, if there is one.
pub fn read(data_dir: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(data_dir.join(DIR).join(NAME)) {
        Ok(reason) => Ok(Some(reason)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
    }
}

/// Writes the reason.
pub fn write(data_dir: &Path, reason: &str) -> io::Result<()> {
    replace(&data_dir.join(DIR), NAME, reason.as_bytes())
}

/// Removes the file, because the data belongs to no group any more.
pub fn remove(data_dir: &Path) -> io::Result<()> {
    match fs::remove_file(data_dir.join(DIR).join(NAME)) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}
