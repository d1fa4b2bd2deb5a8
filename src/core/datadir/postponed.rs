//! Maintenance that this member still has to do: `pg_group.postponed/DATABASE/WORK`.
//!
//! The files are empty, and their names have the work in hexadecimal. So work that is asked for
//! twice is done once. A base backup has them, because it has the tables that need the work.
//!
//! A file `settings-OID` has the settings of the session that has asked for work on a relation.

use super::missing::found;
use crate::codec::Codec;
use crate::locks::job::Work;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const FOLDER: &str = "pg_group.postponed";
/// The ending of work that was begun. It does not stand for a later request.
const BEGUN: &str = "begun";

/// The postponed work of one database.
#[derive(Debug)]
pub struct Postponed(PathBuf);

fn work_of(path: &Path) -> Option<Work> {
    Work::decoded(&hex::decode(path.file_stem()?.to_str()?).ok()?)
}

impl Postponed {
    /// That of the database with this OID.
    #[must_use]
    pub fn of(data_dir: &Path, database: u32) -> Postponed {
        Postponed(data_dir.join(FOLDER).join(database.to_string()))
    }

    fn path(&self, work: Work) -> PathBuf {
        self.0.join(hex::encode(work.encoded()))
    }

    /// Adds work. Only an index can be wrong without it, so only that is flushed.
    pub fn add(&self, work: Work) -> io::Result<()> {
        let path = self.path(work);
        fs::create_dir_all(&self.0)?;
        File::create(&path)?;
        if matches!(work, Work::Rebuild { .. }) {
            self.flush_folders()?;
        }
        Ok(())
    }

    fn flush_folders(&self) -> io::Result<()> {
        let mut folders = self.0.ancestors().take(3);
        folders.try_for_each(|folder| File::open(folder)?.sync_all())
    }

    fn settings_path(&self, relation: u32) -> PathBuf {
        self.0.join(format!("settings-{relation}"))
    }

    /// Stores the settings for work on a relation. Only an index can be wrong without them, so only
    /// those are flushed.
    pub fn set_settings(&self, relation: u32, settings: &[u8], is_index: bool) -> io::Result<()> {
        let path = self.settings_path(relation);
        fs::create_dir_all(&self.0)?;
        fs::write(&path, settings)?;
        if is_index {
            File::open(path)?.sync_all()?;
            self.flush_folders()?;
        }
        Ok(())
    }

    /// Those settings, if there are any.
    pub fn settings(&self, relation: u32) -> io::Result<Option<Vec<u8>>> {
        found(fs::read(self.settings_path(relation)))
    }

    /// Forgets them.
    pub fn forget_settings(&self, relation: u32) -> io::Result<()> {
        found(fs::remove_file(self.settings_path(relation))).map(drop)
    }

    /// All work, in the order of its kinds.
    pub fn list(&self) -> io::Result<Vec<Work>> {
        let mut all = Vec::new();
        for entry in found(fs::read_dir(&self.0))?.into_iter().flatten() {
            all.extend(work_of(&entry?.path()));
        }
        all.sort_by_cached_key(Work::encoded);
        all.dedup();
        Ok(all)
    }

    /// Notes that work begins.
    pub fn begin(&self, work: Work) -> io::Result<()> {
        found(fs::rename(
            self.path(work),
            self.path(work).with_extension(BEGUN),
        ))
        .map(drop)
    }

    /// Notes that it is done.
    pub fn end(&self, work: Work) -> io::Result<()> {
        found(fs::remove_file(self.path(work).with_extension(BEGUN))).map(drop)
    }

    /// Forgets all work.
    pub fn clear(&self) -> io::Result<()> {
        found(fs::remove_dir_all(&self.0)).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_is_listed_once_and_stays_if_it_is_asked_for_while_it_runs() -> io::Result<()> {
        let dir = &std::env::temp_dir().join(format!("pgr-postponed-{}", std::process::id()));
        let (queue, rebuild) = (Postponed::of(dir, 5), Work::Rebuild { table: 7, index: 8 });
        [Work::Horizons {}, rebuild, rebuild]
            .into_iter()
            .try_for_each(|work| queue.add(work))?;
        queue.set_settings(8, b"some", true)?;
        assert_eq!(queue.settings(8)?.as_deref(), Some(&b"some"[..]));
        assert_eq!(Postponed::of(dir, 6).list()?, []);
        queue.begin(rebuild)?;
        assert_eq!(queue.list()?, [rebuild, Work::Horizons {}]);
        queue.add(rebuild)?;
        queue.end(rebuild)?;
        assert_eq!(queue.list()?, [rebuild, Work::Horizons {}]);
        queue.begin(rebuild).and_then(|()| queue.end(rebuild))?;
        assert_eq!(queue.list()?, [Work::Horizons {}]);
        fs::remove_dir_all(dir)
    }
}
