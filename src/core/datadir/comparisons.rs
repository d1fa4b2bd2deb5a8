//! What a member remembers of the comparisons of rows: the last question, from which a new leader
//! goes on, and the last result for each table.
//!
//! The files are not synced. What a crash takes from them is compared again.

use super::group_file::DIR;
use super::missing::found;
use crate::codec::{Codec, fields};
use crate::ids::Gid;
use crate::row::piece::Piece;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const PROGRESS: &str = "comparing";
const RESULTS: &str = "compared.";

/// Removes the files of a group that has ended.
pub fn forget(data_dir: &Path) -> io::Result<()> {
    for file in fs::read_dir(data_dir.join(DIR)).into_iter().flatten() {
        let file = file?;
        let name = file.file_name().to_string_lossy().into_owned();
        if name.starts_with(PROGRESS) || name.starts_with(RESULTS) {
            fs::remove_file(file.path())?;
        }
    }
    Ok(())
}

/// How far the comparisons are.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    /// When the last pass over all tables began, as a `TimestampTz`.
    pub all_since: i64,
    /// GID of the last question.
    pub gid: Gid,
    /// The number of its database, and what it asked for. `None` when its pass has ended.
    pub asked: Option<(u32, Piece)>,
}

fields!(Progress {
    all_since,
    gid,
    asked
});

/// Readers see the old content or the new one.
fn replace(file: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = file.with_added_extension("tmp");
    fs::write(&temporary, content)?;
    fs::rename(temporary, file)
}

impl Progress {
    /// `None` if nothing is known.
    #[must_use]
    pub fn read(data_dir: &Path) -> Option<Progress> {
        Progress::decoded(&fs::read(data_dir.join(DIR).join(PROGRESS)).ok()?)
    }

    /// Replaces what is known.
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        replace(&data_dir.join(DIR).join(PROGRESS), &self.encoded())
    }
}

/// The last time that members have read all rows of a table, or have found a difference.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Compared {
    /// A `TimestampTz`.
    pub time: i64,
    /// Whether the rows were equal.
    pub is_equal: bool,
}

fields!(Compared { time, is_equal });

/// The results for one database. Its file is a list of tables' OIDs with their results, of which
/// the last one counts.
pub struct Results(PathBuf);

impl Results {
    const RECORD_BYTES: usize = 4 + 8 + 1;

    /// Those of the database with this number.
    #[must_use]
    pub fn of(data_dir: &Path, database: u32) -> Results {
        Results(data_dir.join(DIR).join(format!("{RESULTS}{database}")))
    }

    /// The results by OID. What can't be read is left out.
    #[must_use]
    pub fn read(&self) -> BTreeMap<u32, Compared> {
        let bytes = fs::read(&self.0).unwrap_or_default();
        let (records, _) = bytes.as_chunks::<{ Self::RECORD_BYTES }>();
        let decode = |record: &[u8; Self::RECORD_BYTES]| <(u32, Compared)>::decoded(record);
        let records = records.iter().filter_map(decode);
        // A crash may leave zeros.
        records.filter(|(table, _)| *table != 0).collect()
    }

    /// Adds a result.
    pub fn add(&self, table: u32, result: Compared) -> io::Result<()> {
        let mut file = OpenOptions::new().create(true).append(true).open(&self.0)?;
        let length = file.metadata()?.len();
        file.set_len(length - length % Self::RECORD_BYTES as u64)?;
        file.write_all(&(table, result).encoded())
    }

    /// Removes all results, because their database is dropped. Another one may get its number.
    pub fn forget(&self) -> io::Result<()> {
        found(fs::remove_file(&self.0)).map(drop)
    }

    /// Drops the results that later ones have replaced, and those of tables that are gone.
    pub fn prune(&self, exists: impl Fn(u32) -> bool) -> io::Result<()> {
        let current = self.read().into_iter().filter(|(table, _)| exists(*table));
        let bytes = Vec::from_iter(current.flat_map(|record| record.encoded()));
        replace(&self.0, &bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_whole_result_of_a_table_counts() {
        let dir = &std::env::temp_dir().join(format!("pgr-compared-{}", std::process::id()));
        fs::create_dir_all(dir.join(DIR)).unwrap();
        let (results, at) = (Results::of(dir, 5), |time| Compared {
            time,
            is_equal: time % 2 == 0,
        });
        results.add(7, at(1)).unwrap();
        results.add(8, at(2)).unwrap();
        let torn = [fs::read(&results.0).unwrap(), vec![9; 5]].concat();
        fs::write(&results.0, torn).unwrap();
        results.add(7, at(4)).unwrap();
        assert_eq!(results.read(), BTreeMap::from([(7, at(4)), (8, at(2))]));
        results.prune(|table| table == 7).unwrap();
        assert_eq!(results.read(), BTreeMap::from([(7, at(4))]));
        assert!(Results::of(dir, 6).read().is_empty());
        fs::remove_dir_all(dir).unwrap();
    }
}
