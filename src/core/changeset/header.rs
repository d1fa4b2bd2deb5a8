//! The header of a changeset.

use crate::ids::{Gid, GroupId, Incarnation, MemberId, Oid};
use crate::writeset::varint::{self, VARINT_BYTES_MAX};
use std::ops::{Deref, Range};

/// First byte of every changeset.
pub const MAGIC: u8 = 0xc5;
/// Version of the format.
pub const VERSION: u8 = 4;
/// The transaction has effects that are not in its changeset, for example on temporary tables. For
/// people who read the log; members don't look at it.
pub const FLAG_LOCAL_EFFECTS: u16 = 1;
/// The session waits until all members show the transaction. Each member reports it immediately.
pub const FLAG_AWAITED: u16 = 2;
/// Only stored changesets have it (`past/verdicts.rs`).
pub const FLAG_RESERVED: u16 = 4;
/// Helpers commit the changeset on all members, including its origin. No transaction of the origin
/// does.
pub const FLAG_DETACHED: u16 = 8;
/// The transaction has changed the schema. Members apply it after all transactions before it, and
/// later ones after it.
pub const FLAG_SCHEMA: u16 = 32;
/// The database is not the group's first one. Its OID is the same on all members.
pub const FLAG_FURTHER: u16 = 64;
/// A message among the entries pins the keys, or ends their pins (`certifier/pins.rs`).
pub const FLAG_PINS: u16 = 128;
/// Every new changeset has it. `past/verdicts.rs` has the rules for stored ones without it.
pub const FLAG_STRICT: u16 = 256;
/// The transaction is not SERIALIZABLE, and has not changed the schema. Those that are may have
/// read what it overwrites.
pub const FLAG_PLAIN: u16 = 512;
/// The changeset changes the log of group ids (`xact_log/message.rs`).
pub const FLAG_GROUP_XID: u16 = 1024;
/// Like [`FLAG_STRICT`]. The commit gets a later time than every earlier one.
pub const FLAG_RISING_TIME: u16 = 2048;
/// The claim of this schema change covers the tables of users, though not the catalogs.
pub const FLAG_TABLES_COVERED: u16 = 4096;
/// Sessions can find every lock of this prepared transaction, and wait for it
/// (`capture/prepare.rs`).
pub const FLAG_LOCKS_LISTED: u16 = 8192;
/// The transaction is SERIALIZABLE, and has stamped what it has read. So it may pass although that
/// is outdated (`certifier/README.md`).
pub const FLAG_MAY_BE_LATE: u16 = 16384;
/// All flags. A header with any other bit is refused.
pub const FLAGS: u16 = FLAG_LOCAL_EFFECTS
    | FLAG_AWAITED
    | FLAG_RESERVED
    | FLAG_DETACHED
    | FLAG_SCHEMA
    | FLAG_FURTHER
    | FLAG_PINS
    | FLAG_STRICT
    | FLAG_PLAIN
    | FLAG_GROUP_XID
    | FLAG_RISING_TIME
    | FLAG_TABLES_COVERED
    | FLAG_LOCKS_LISTED
    | FLAG_MAY_BE_LATE;
/// A flag in the encoded header only: the entries are compressed blocks.
pub(super) const FLAG_BLOCKS: u16 = 16;

/// [`Header::isolation`] of a SERIALIZABLE transaction.
pub const ISOLATION_SERIALIZABLE: u8 = 3;

/// Position of the checksum.
pub(super) const CHECKSUM: Range<usize> = 2..6;
/// Size of the fields with a fixed size.
const HEADER_FIXED_BYTES: usize = CHECKSUM.end + 8 + 8;
/// Number of varints in a header: flags and isolation, origin, incarnation, xid, snapshot GID,
/// database, size of the writeset.
const HEADER_NUMBERS: usize = 7;
/// Maximum size of a header.
pub(super) const HEADER_BYTES_MAX: usize =
    HEADER_FIXED_BYTES + 3 + 3 + 5 + 2 * VARINT_BYTES_MAX + 5 + 5;

/// Low bits of the first varint, which have the isolation level. The flags are above them.
const ISOLATION_BITS: u32 = 2;

/// The fields of every changeset.
///
/// Encoding, little endian: magic u8, version u8, CRC32 of everything after it u32, group u64,
/// commit time i64. Then follow varints ([`varint`]): flags and isolation level, origin,
/// incarnation, xid, snapshot GID, database, and size of the writeset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Header {
    /// `FLAG_*` bits.
    pub flags: u16,
    /// Group to which the transaction belongs.
    pub group: GroupId,
    /// Member on which the transaction ran.
    pub origin: MemberId,
    /// Incarnation of that member.
    pub incarnation: Incarnation,
    /// The isolation level, as in `XactIsoLevel`.
    pub isolation: u8,
    /// The transaction's `FullTransactionId` on its origin.
    pub xid: u64,
    /// Last committed GID of the origin at the time of the multicast.
    pub snapshot_gid: Gid,
    /// Time at which the commit began, as a `TimestampTz`. The origin corrects its clock by those
    /// of the other members.
    pub commit_ts: i64,
    /// The replicated database.
    pub database: Oid,
}

impl Header {
    /// The number by which all members know the database: its OID, or 0 for the group's first one.
    #[must_use]
    pub const fn database_number(&self) -> u32 {
        if self.flags & FLAG_FURTHER == 0 {
            0
        } else {
            self.database.0
        }
    }

    /// Decodes what follows the checksum. Returns the header, whether the entries are compressed,
    /// the size of the writeset, and the remaining bytes. `None` if no builder writes such a
    /// header.
    pub(super) fn decode(bytes: &[u8]) -> Option<(Header, bool, usize, &[u8])> {
        let (group, rest) = bytes.split_first_chunk()?;
        let (commit_ts, mut rest) = rest.split_first_chunk()?;
        let mut numbers = [0; HEADER_NUMBERS];
        for number in &mut numbers {
            (*number, rest) = varint::read(rest)?;
        }
        let [
            mode,
            origin,
            incarnation,
            xid,
            snapshot,
            database,
            keys_bytes,
        ] = numbers;
        let flags = u16::try_from(mode >> ISOLATION_BITS).ok()?;
        let (flags, are_blocks) = (flags & !FLAG_BLOCKS, flags & FLAG_BLOCKS != 0);
        let header = Header {
            flags,
            group: GroupId(u64::from_le_bytes(*group)),
            origin: MemberId(origin.try_into().ok()?),
            incarnation: Incarnation(incarnation.try_into().ok()?),
            isolation: (mode & ((1 << ISOLATION_BITS) - 1)) as u8,
            xid,
            snapshot_gid: Gid(snapshot),
            commit_ts: i64::from_le_bytes(*commit_ts),
            database: Oid(database.try_into().ok()?),
        };
        let keys_bytes = usize::try_from(keys_bytes).ok()?;
        (flags & !FLAGS == 0).then_some((header, are_blocks, keys_bytes, rest))
    }

    /// Encodes the header with checksum 0.
    pub(super) fn encode(&self, are_blocks: bool, keys_bytes: u32) -> HeaderBytes {
        assert_eq!(self.flags & !FLAGS, 0, "flags of a changeset");
        assert!(self.isolation <= ISOLATION_SERIALIZABLE, "XactIsoLevel");
        let mut out = HeaderBytes {
            bytes: [0; HEADER_BYTES_MAX],
            len: 0,
        };
        for bytes in [
            &[MAGIC, VERSION][..],
            &[0; 4],
            &self.group.0.to_le_bytes(),
            &self.commit_ts.to_le_bytes(),
        ] {
            out.bytes[out.len..out.len + bytes.len()].copy_from_slice(bytes);
            out.len += bytes.len();
        }
        assert_eq!(out.len, HEADER_FIXED_BYTES);
        let flags = self.flags | if are_blocks { FLAG_BLOCKS } else { 0 };
        let numbers: [u64; HEADER_NUMBERS] = [
            u64::from(flags) << ISOLATION_BITS | u64::from(self.isolation),
            self.origin.0.into(),
            self.incarnation.0.into(),
            self.xid,
            self.snapshot_gid.0,
            self.database.0.into(),
            keys_bytes.into(),
        ];
        for number in numbers {
            out.len += varint::write(number, &mut out.bytes[out.len..]);
        }
        out
    }
}

/// An encoded header.
#[derive(Clone, Copy, Debug)]
pub struct HeaderBytes {
    bytes: [u8; HEADER_BYTES_MAX],
    len: usize,
}

impl HeaderBytes {
    /// Sets the checksum of everything after it.
    pub(super) fn seal(&mut self, crc: u32) {
        self.bytes[CHECKSUM].copy_from_slice(&crc.to_le_bytes());
    }
}

impl Deref for HeaderBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}
