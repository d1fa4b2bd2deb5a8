//! `join.signal`: a copy of a member joins its group only if an administrator has asked for that.
//!
//! A backup that is started for a trial would otherwise write to the live group.

use super::group_file::{DIR, remove_file, replace};
use super::missing::found;
use super::resync_files::files::sync;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;
use std::{fs, io};

/// The file in the data directory. No base backup has it.
pub const NAME: &str = "join.signal";
/// A file in `pg_group` that says that the server has begun as a backup, and has not joined.
const IS_COPY: &str = "is_copy";
/// Has the inode number and the age of the data directory in which the member has last run.
const PLACE: &str = "pg_group.place";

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

fn place(data_dir: &Path) -> io::Result<Vec<u8>> {
    // The roots of two volumes have the same number.
    let folder = fs::metadata(data_dir)?;
    let made = folder
        .created()
        .ok()
        .and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    Ok(format!("{} {}", folder.ino(), made.unwrap_or_default().as_nanos()).into())
}

/// Whether the files were copied from a member's directory, and nobody has asked them to join. They
/// may still go on as that member, at its address.
pub fn is_unasked_snapshot(data_dir: &Path) -> io::Result<bool> {
    let (noted, here) = (found(fs::read(data_dir.join(PLACE)))?, place(data_dir)?);
    Ok(noted.is_some_and(|noted| noted != here) && !data_dir.join(NAME).try_exists()?)
}

/// Called when the server is a member.
pub fn settle(data_dir: &Path) -> io::Result<()> {
    let here = place(data_dir)?;
    if found(fs::read(data_dir.join(PLACE)))?.as_ref() != Some(&here) {
        replace(data_dir, PLACE, &here)?;
    }
    remove_file(&data_dir.join(DIR), IS_COPY)?;
    remove_file(data_dir, NAME)
}
