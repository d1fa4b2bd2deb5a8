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
/// Has the inode number and the age of the data directory in which the member has last run, and in
/// a second line its path.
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

/// What tells a data directory from a copy of its files.
#[derive(PartialEq, Eq)]
struct Place {
    folder: Vec<u8>,
    path: Vec<u8>,
}

impl Place {
    fn of(data_dir: &Path) -> io::Result<Place> {
        // The roots of two volumes have the same number.
        let folder = fs::metadata(data_dir)?;
        let made = folder
            .created()
            .ok()
            .and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        Ok(Place {
            folder: format!("{} {}", folder.ino(), made.unwrap_or_default().as_nanos()).into(),
            path: data_dir
                .canonicalize()?
                .into_os_string()
                .into_encoded_bytes(),
        })
    }

    fn noted(data_dir: &Path) -> io::Result<Option<Place>> {
        Ok(found(fs::read(data_dir.join(PLACE)))?.map(|content| {
            let mut lines = content.splitn(2, |byte| *byte == b'\n').map(<[u8]>::to_vec);
            let [folder, path] = [(); 2].map(|()| lines.next().unwrap_or_default());
            Place { folder, path }
        }))
    }
}

/// The place of the member from whose directory the files were copied, unless they are asked to
/// join.
fn unasked_original(data_dir: &Path) -> io::Result<Option<Place>> {
    let (noted, here) = (Place::noted(data_dir)?, Place::of(data_dir)?);
    let is_asked = data_dir.join(NAME).try_exists()?;
    Ok(noted.filter(|noted| noted.folder != here.folder && !is_asked))
}

/// Whether the files were copied from a member's directory, and nobody has asked them to join. They
/// may still go on as that member, at its address and its path.
pub fn is_unasked_snapshot(data_dir: &Path) -> io::Result<bool> {
    Ok(unasked_original(data_dir)?.is_some())
}

/// Whether such files lie at another path. The original may still be there, with later votes.
pub fn is_beside_original(data_dir: &Path) -> io::Result<bool> {
    let here = Place::of(data_dir)?;
    Ok(unasked_original(data_dir)?.is_some_and(|original| original.path != here.path))
}

/// Whether the server is a base backup or a snapshot that nobody has asked to join.
pub fn is_unasked_copy(data_dir: &Path) -> io::Result<bool> {
    Ok(is_missing(data_dir)? || is_unasked_snapshot(data_dir)?)
}

/// Called when the server is a member.
pub fn settle(data_dir: &Path) -> io::Result<()> {
    let here = Place::of(data_dir)?;
    if Place::noted(data_dir)?.as_ref() != Some(&here) {
        replace(data_dir, PLACE, &[here.folder, here.path].join(&b'\n'))?;
    }
    remove_file(&data_dir.join(DIR), IS_COPY)?;
    remove_file(data_dir, NAME)
}
