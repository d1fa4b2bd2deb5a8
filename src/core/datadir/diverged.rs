//! `pg_group/diverged`: why this copy of the data can't be used any more. A new copy lacks the
//! file, because base backups leave out the folder.

use super::group_file::{DIR, remove_file, replace};
use super::missing::found;
use std::fs;
use std::io;
use std::path::Path;

const NAME: &str = "diverged";

/// Reads the reason, if there is one.
pub fn read(data_dir: &Path) -> io::Result<Option<String>> {
    found(fs::read_to_string(data_dir.join(DIR).join(NAME)))
}

/// Writes the reason.
pub fn write(data_dir: &Path, reason: &str) -> io::Result<()> {
    replace(&data_dir.join(DIR), NAME, reason.as_bytes())
}

/// Removes the file, because the data belongs to no group any more.
pub fn remove(data_dir: &Path) -> io::Result<()> {
    remove_file(&data_dir.join(DIR), NAME)
}
