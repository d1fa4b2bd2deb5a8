//! `join.signal`: a copy of a member joins its group only if an administrator has asked for that.
//!
//! A backup that is started for a trial would otherwise write to the live group.

use super::group_file::{DIR, replace};
use super::missing::found;
use super::resync_files::files::sync;
use std::path::Path;
use std::{fs, io};

/// The file in the data directory. No base backup has it.
pub const NAME: &str = "join.signal";
/// A file in `pg_group` that says that the server has begun as a backup, and has not joined.
const IS_COPY: &str = "is_copy";

/// Asks the server to join.
pub fn give(data_dir: &Path) -> io::Result<()> {
    replace(data_dir, NAME, &[])
}

/// Called before the recovery of a backup ends. After that, nothing else tells it from a member
/// that has lost its folder.
pub fn mark_copy(data_dir: &Path) -> io::Result<()> {
    let own = data_dir.join(DIR);
    fs::create_dir_all(&own)?;
    replace(&own, IS_COPY, &[])?;
    sync(data_dir)
}

/// Whether the server is a copy that nobody has asked to join.
pub fn is_missing(data_dir: &Path) -> io::Result<bool> {
    Ok(data_dir.join(DIR).join(IS_COPY).try_exists()? && !data_dir.join(NAME).try_exists()?)
}

/// Called when the server is a member.
pub fn settle(data_dir: &Path) -> io::Result<()> {
    for (folder, file) in [(&*data_dir.join(DIR), IS_COPY), (data_dir, NAME)] {
        found(fs::remove_file(folder.join(file)))?.map_or(Ok(()), |()| sync(folder))?;
    }
    Ok(())
}
