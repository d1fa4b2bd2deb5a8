//! `pg_group.xids`: ids of this server's transactions that helpers committed in place of their
//! sessions. The transactions themselves were rolled back, or lost in a crash.
//!
//! The file has one u64 for each id, little endian. After a crash, the last id may be incomplete.
//! An id is durable before the helper begins, so the file has the id of every such commit in WAL.
//! The oldest ids are removed when there are too many.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::Path;

/// File name in the data directory.
pub const NAME: &str = "pg_group.xids";
/// Minimum number of ids that are kept. The maximum is twice as high.
const KEPT: usize = 1 << 16;
const ID_BYTES: usize = size_of::<u64>();

/// Adds ids.
pub fn add(dir: &Path, xids: &[u64]) -> io::Result<()> {
    let bytes = |xids: &[u64]| Vec::from_iter(xids.iter().flat_map(|xid| xid.to_le_bytes()));
    let path = dir.join(NAME);
    let mut file = OpenOptions::new().append(true).create(true).open(&path)?;
    let length = usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX);
    if length < 2 * KEPT * ID_BYTES {
        let torn = length % ID_BYTES;
        if torn != 0 {
            file.set_len((length - torn) as u64)?;
        }
        file.write_all(&bytes(xids))?;
        return file.sync_data();
    }
    let mut kept = read(dir)?;
    kept.extend(xids);
    kept.drain(..kept.len() - KEPT);
    super::group_file::replace(dir, NAME, &bytes(&kept))
}

/// Whether the file has an id.
#[must_use]
pub fn contains(dir: &Path, xid: u64) -> bool {
    read(dir).is_ok_and(|ids| ids.contains(&xid))
}

fn read(dir: &Path) -> io::Result<Vec<u64>> {
    let mut bytes = Vec::new();
    File::open(dir.join(NAME))?.read_to_end(&mut bytes)?;
    let (ids, _torn) = bytes.as_chunks::<ID_BYTES>();
    Ok(ids.iter().map(|id| u64::from_le_bytes(*id)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn ids_are_found_until_there_are_too_many() {
        let dir = &std::env::temp_dir().join(format!("pgr-xids-{}", std::process::id()));
        fs::create_dir_all(dir).expect("a folder");
        assert!(!contains(dir, 7));
        add(dir, &[7]).expect("room");
        // A crash while the next id is written.
        let mut file = OpenOptions::new()
            .append(true)
            .open(dir.join(NAME))
            .expect("it is there");
        file.write_all(&[1, 2, 3]).expect("room");
        add(dir, &[9]).expect("room");
        assert!(contains(dir, 7) && contains(dir, 9) && !contains(dir, 8));
        let many: Vec<u8> = (100..100 + 2 * KEPT as u64 - 2)
            .flat_map(u64::to_le_bytes)
            .collect();
        file.write_all(&many).expect("room");
        add(dir, &[10]).expect("room");
        assert!(!contains(dir, 7) && contains(dir, 10));
        assert_eq!(read(dir).expect("whole").len(), KEPT);
        assert!(contains(dir, 100 + 2 * KEPT as u64 - 3));
        fs::remove_dir_all(dir).expect("removed");
    }
}
