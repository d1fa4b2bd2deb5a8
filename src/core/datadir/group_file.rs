//! `pg_group.state`: the group that a data directory belongs to, and the GID of its data.
//!
//! Base backups contain this file. It is written when the group is formed and at every checkpoint.
//! It is always replaced as a whole: a temporary file is written, synced and renamed, and the
//! directory is synced.
//!
//! Invariant: the GID in the file is at most that of the flushed WAL. It is at least that of every
//! commit record before the redo point of the newest completed checkpoint. So the GID of the data
//! is the highest GID in the file and in the commit records that redo reads.

use super::missing::found;
use crate::ids::{Gid, GroupId, Oid};
use crate::limits::GROUP_NAME_BYTES_MAX;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// File name in the data directory.
pub const NAME: &str = "pg_group.state";

/// What a new member has in place of the group's secret; see [`crate::gcs::egcs::invitation`].
pub const INVITATION: &str = "pg_group.invitation";
/// A file by which `pgr run` marks data that is to begin a group, until that has all databases.
/// Without a state, a group log there is only what a broken START REPLICATION has left.
pub const FORMING: &str = "pgr.forming";
/// A file in which `pgr run` says what the data was restored from. It goes with the data.
pub const RESTORED: &str = "pgr.restored";
/// Has the OID of the subscription whose worker has failed last, a space, and the message.
pub const SUBSCRIPTION_ERROR: &str = "pg_group/subscription_error";

/// Subdirectory for the files that belong to this server as a member.
pub const DIR: &str = "pg_group";

/// The file in it with the addresses of the other members.
pub const MEMBERS: &str = "members";

const MAGIC: u32 = u32::from_le_bytes(*b"PgrS");
const VERSION: u16 = 1;
const NAME_AT: usize = 32;
const CRC_AT: usize = NAME_AT + 64;
const BYTES: usize = CRC_AT + 4;

const _: () = assert!(GROUP_NAME_BYTES_MAX < CRC_AT - NAME_AT);

/// Content of the file.
///
/// Encoding, little endian: magic u32, version u16, length of the name u16, group u64, gid u64,
/// database u32, level u8, versions of columns u8, 0 u16, name (64 bytes, filled up with zeros),
/// CRC32 of everything before it u32.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct State {
    /// Random id of the group.
    pub group: GroupId,
    /// Name of the group, chosen by its administrator.
    pub name: String,
    /// The database that has number 0, or had it until it was dropped.
    pub database: Oid,
    /// GID of the data when the file was written.
    pub gid: Gid,
    /// The level of the release whose formats the group uses (`mode.rs`). All members could
    /// read them when they were enabled, so a member that joins must too.
    pub level: u8,
    /// Whether the group gives versions to columns, so that a member must know them.
    pub has_column_versions: bool,
}

/// Reason why the file can't be used.
#[derive(Debug)]
pub enum Error {
    /// An error of the operating system.
    Io(io::Error),
    /// The length, the magic number or the checksum is wrong.
    Damaged,
    /// The file was written by another version.
    Version(u16),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Io(e) => e.fmt(f),
            Error::Damaged => f.write_str("the file is damaged"),
            Error::Version(v) => {
                write!(f, "the file has version {v}, this server writes {VERSION}")
            }
        }
    }
}

impl From<io::Error> for Error {
    fn from(e: io::Error) -> Self {
        Error::Io(e)
    }
}

impl State {
    /// The bytes of the file.
    #[must_use]
    pub fn encode(&self) -> [u8; BYTES] {
        assert!(self.name.len() <= GROUP_NAME_BYTES_MAX);
        let mut b = [0; BYTES];
        b[0..4].copy_from_slice(&MAGIC.to_le_bytes());
        b[4..6].copy_from_slice(&VERSION.to_le_bytes());
        b[6..8].copy_from_slice(&(self.name.len() as u16).to_le_bytes());
        b[8..16].copy_from_slice(&self.group.0.to_le_bytes());
        b[16..24].copy_from_slice(&self.gid.0.to_le_bytes());
        b[24..28].copy_from_slice(&self.database.0.to_le_bytes());
        b[28] = self.level;
        b[29] = self.has_column_versions.into();
        b[NAME_AT..NAME_AT + self.name.len()].copy_from_slice(self.name.as_bytes());
        let crc = crc32fast::hash(&b[..CRC_AT]);
        b[CRC_AT..].copy_from_slice(&crc.to_le_bytes());
        b
    }

    /// Reverses [`State::encode`].
    pub fn decode(bytes: &[u8]) -> Result<State, Error> {
        let b: &[u8; BYTES] = bytes.try_into().map_err(|_| Error::Damaged)?;
        let u16_at = |at: usize| u16::from_le_bytes([b[at], b[at + 1]]);
        let u32_at = |at: usize| u32::from_le_bytes([b[at], b[at + 1], b[at + 2], b[at + 3]]);
        let u64_at = |at: usize| u64::from(u32_at(at)) | u64::from(u32_at(at + 4)) << 32;
        if u32_at(0) != MAGIC || u32_at(CRC_AT) != crc32fast::hash(&b[..CRC_AT]) {
            return Err(Error::Damaged);
        }
        if u16_at(4) != VERSION {
            return Err(Error::Version(u16_at(4)));
        }
        let len = usize::from(u16_at(6));
        let name = b
            .get(NAME_AT..NAME_AT + len)
            .filter(|_| len <= GROUP_NAME_BYTES_MAX);
        let name = name
            .and_then(|n| std::str::from_utf8(n).ok())
            .ok_or(Error::Damaged)?;
        Ok(State {
            group: GroupId(u64_at(8)),
            name: name.to_owned(),
            database: Oid(u32_at(24)),
            gid: Gid(u64_at(16)),
            level: b[28],
            has_column_versions: b[29] != 0,
        })
    }

    /// Reads the file of a data directory. Returns `None` if it does not exist.
    pub fn read(data_dir: &Path) -> Result<Option<State>, Error> {
        let bytes = found(fs::read(data_dir.join(NAME)))?;
        bytes.map(|bytes| State::decode(&bytes)).transpose()
    }

    /// Replaces the file. Only one process may do this at a time.
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        replace(data_dir, NAME, &self.encode())
    }
}

/// The mode of a file that only its owner may read, whatever the data directory allows.
pub const PRIVATE: u32 = 0o600;

/// Replaces a file in the data directory atomically and durably.
pub fn replace(data_dir: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    replace_with_mode(&data_dir.join(name), content, 0o666)
}

/// Likewise any file. The umask applies to its mode.
pub fn replace_with_mode(file: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let file = Path::new(".").join(file);
    let (folder, name) =
        (file.parent().zip(file.file_name())).ok_or(io::ErrorKind::InvalidInput)?;
    // Base backups leave out a file whose name begins like this.
    let temporary = folder.join("pgsql_tmp.new").with_added_extension(name);
    // One that a crash has left may have another mode.
    found(fs::remove_file(&temporary))?;
    let mut new = (File::options().write(true).create_new(true).mode(mode)).open(&temporary)?;
    new.write_all(content)?;
    new.sync_all()?;
    fs::rename(&temporary, &file)?;
    File::open(folder)?.sync_all()
}

/// Removes a file durably, if it exists.
pub fn remove_file(folder: &Path, name: impl AsRef<Path>) -> io::Result<()> {
    let file = folder.join(name);
    let removed = found(fs::remove_file(&file))?;
    removed.map_or(Ok(()), |()| {
        File::open(file.parent().unwrap_or(folder))?.sync_all()
    })
}

/// Whether the data directory has the file.
#[must_use]
pub fn exists(data_dir: &Path) -> bool {
    data_dir.join(NAME).exists()
}

/// Removes the file, and the list of databases, because the data directory no longer belongs to
/// a group.
pub fn remove(data_dir: &Path) -> io::Result<()> {
    for name in [DATABASES, NAME] {
        found(fs::remove_file(data_dir.join(name)))?;
    }
    File::open(data_dir)?.sync_all()
}

/// File name of [`super::database_list`].
pub(super) const DATABASES: &str = "pg_group.database";

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> State {
        State {
            group: GroupId(0x1122_3344_5566_7788),
            name: "shop".into(),
            database: Oid(16384),
            gid: Gid(77),
            level: 0,
            has_column_versions: false,
        }
    }

    #[test]
    fn golden_bytes() {
        let bytes = state().encode();
        assert_eq!(bytes.len(), 100);
        assert_eq!(&bytes[..8], b"PgrS\x01\0\x04\0");
        assert_eq!(
            &bytes[8..16],
            &[0x88, 0x77, 0x66, 0x55, 0x44, 0x33, 0x22, 0x11]
        );
        assert_eq!(
            &bytes[16..32],
            &[77, 0, 0, 0, 0, 0, 0, 0, 0, 64, 0, 0, 0, 0, 0, 0]
        );
        assert_eq!(&bytes[32..37], b"shop\0");
        assert_eq!(State::decode(&bytes).unwrap(), state());
        let level = 3;
        let later = State {
            level,
            has_column_versions: true,
            ..state()
        };
        let bytes = later.encode();
        assert_eq!(&bytes[24..33], &[0, 64, 0, 0, 3, 1, 0, 0, b's']);
        assert_eq!(State::decode(&bytes).unwrap(), later);
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let good = state().encode();
        for bit in 0..good.len() * 8 {
            let mut bad = good;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(State::decode(&bad).is_err(), "bit {bit}");
        }
        assert!(State::decode(&good[..99]).is_err());
        assert!(State::decode(&[]).is_err());
    }

    #[test]
    fn write_replaces_and_remove_is_idempotent() {
        let dir = std::env::temp_dir().join(format!("pgr-state-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        assert!(State::read(&dir).unwrap().is_none());
        state().write(&dir).unwrap();
        State {
            gid: Gid(78),
            ..state()
        }
        .write(&dir)
        .unwrap();
        assert_eq!(State::read(&dir).unwrap().unwrap().gid, Gid(78));
        remove(&dir).unwrap();
        remove(&dir).unwrap();
        assert!(!exists(&dir));
        fs::remove_dir_all(&dir).unwrap();
    }
}
