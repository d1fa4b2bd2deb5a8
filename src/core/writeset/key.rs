//! A certified key of a writeset, and its encoding.

use super::hash::{KeyHash, What};
use super::varint::{self, VARINT_BYTES_MAX};
use crate::codec::Codec;
use crate::ids::Gid;

/// PostgreSQL's modes of tuple locks (`LockTupleMode`, nodes/lockoptions.h), weakest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub enum LockMode {
    /// FOR KEY SHARE. Also used for the intent key of a relation, when a row is written.
    KeyShare = 0,
    /// FOR SHARE.
    Share = 1,
    /// FOR NO KEY UPDATE, and an UPDATE that does not change key columns.
    NoKeyUpdate = 2,
    /// FOR UPDATE, INSERT, DELETE, and an UPDATE that changes key columns.
    Update = 3,
}

impl LockMode {
    /// All modes, weakest first.
    pub const ALL: [LockMode; 4] = [Self::KeyShare, Self::Share, Self::NoKeyUpdate, Self::Update];

    /// Whether two modes conflict, as in PostgreSQL (heapam README.tuplock).
    #[must_use]
    pub const fn conflicts(self, other: LockMode) -> bool {
        use LockMode::{KeyShare, NoKeyUpdate, Share, Update};
        match (self, other) {
            (Update, _) | (_, Update) => true,
            (NoKeyUpdate, NoKeyUpdate) | (NoKeyUpdate, Share) | (Share, NoKeyUpdate) => true,
            (Share, Share) | (KeyShare, _) | (_, KeyShare) => false,
        }
    }
}

impl Codec for LockMode {
    fn put(&self, out: &mut impl bytes::BufMut) {
        out.put_u8(*self as u8);
    }

    fn get(bytes: &mut &[u8]) -> Option<Self> {
        LockMode::ALL.get(usize::from(u8::get(bytes)?)).copied()
    }
}

/// The key was only locked, not written.
pub const KEY_LOCK_ONLY: u8 = 1;
/// The key is checked from `lock_gid` against written entries too (for deferred unique checks and
/// exclusion constraints).
pub const KEY_CHECK_FROM_LOCK: u8 = 2;
/// The key of a relation, not of a row.
pub const KEY_RELATION: u8 = 4;
/// The key of a unique index other than the replica identity, unless it is [`KEY_NEW`].
pub const KEY_UNIQUE: u8 = 8;
/// The key is checked only against written entries. LOCK TABLE IN SHARE MODE needs this: two such
/// locks don't conflict with each other, but both conflict with writers.
pub const KEY_WRITES_ONLY: u8 = 16;
/// The key is new, and the origin's unique index has admitted it. So whoever has locked it has
/// locked a former row, which is gone. The index may have waited for that after `lock_gid`.
pub const KEY_NEW: u8 = KEY_UNIQUE | KEY_WRITES_ONLY;
/// The key was read by a SERIALIZABLE transaction. It is checked from `lock_gid`, which is the
/// transaction's snapshot, against written entries. No other key is checked against it.
pub const KEY_READ: u8 = 32;
/// The key was written without reading what was there. It is checked against nothing, but is
/// applied after earlier writes of the key.
pub const KEY_BLIND: u8 = 64;
/// The key is not checked and makes no entry. The changeset is only applied after earlier writes of
/// the key. Used for rows without a replica identity, which are searched among all existing rows.
pub const KEY_ORDER: u8 = KEY_READ | KEY_BLIND;
/// The key belongs to a transaction that SERIALIZABLE ones ignore, so [`KEY_READ`] does not meet
/// its entry. No changeset has this bit: it follows from the header (`certifier/pins.rs`).
pub const KEY_PLAIN: u8 = 128;
/// All flags. A key with any other bit is refused.
pub const KEY_FLAGS: u8 = KEY_LOCK_ONLY
    | KEY_CHECK_FROM_LOCK
    | KEY_RELATION
    | KEY_UNIQUE
    | KEY_WRITES_ONLY
    | KEY_READ
    | KEY_BLIND;

/// A key of a writeset, in one lock mode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Key {
    /// Hash of the relation, the kind of key, and the key values.
    pub hash: u64,
    /// Last committed GID of the origin right after the lock was taken. For a read key, a GID that
    /// the transaction's snapshot shows.
    pub lock_gid: Gid,
    /// OID of the relation, for the DETAIL of an error. It influences the verdict only for keys of
    /// relations, in stored logs with a reservation.
    pub relation: u32,
    /// Lock mode of the key.
    pub mode: LockMode,
    /// `KEY_*` bits.
    pub flags: u8,
}

/// Maximum size of an encoded [`Key`].
pub const KEY_BYTES_MAX: usize = 1 + 1 + 5 + VARINT_BYTES_MAX + 8;

/// The key with which the first key of a writeset is compared.
pub(crate) const BEFORE_FIRST: Key = Key {
    hash: 0,
    lock_gid: Gid(0),
    relation: 0,
    mode: LockMode::KeyShare,
    flags: 0,
};

/// Common combinations of flags. A key's first byte has its mode in the lowest two bits, and an
/// index into this table in the next three.
const FLAGS: [u8; 7] = [
    0,
    KEY_RELATION,
    KEY_UNIQUE,
    KEY_LOCK_ONLY,
    KEY_RELATION | KEY_LOCK_ONLY,
    KEY_READ,
    KEY_RELATION | KEY_READ,
];
const FLAGS_SHIFT: u32 = 2;
/// Index for all other combinations. They follow in a byte of their own.
const OTHER_FLAGS: u8 = 7;
/// The relation, or `lock_gid`, differs from the previous key. The difference follows.
const HAS_RELATION: u8 = 1 << 5;
const HAS_LOCK_GID: u8 = 1 << 6;
/// The hash is [`Key::own_hash`], so it does not follow.
const OWN_HASH: u8 = 1 << 7;

impl Key {
    /// Encodes the key after the key `before`. Returns the bytes and their number.
    pub fn encode(&self, before: &Key) -> ([u8; KEY_BYTES_MAX], usize) {
        let mut out = [0; KEY_BYTES_MAX];
        let mut first = self.mode as u8;
        let mut at = 1;
        match FLAGS.iter().position(|flags| *flags == self.flags) {
            Some(common) => first |= (common as u8) << FLAGS_SHIFT,
            None => {
                first |= OTHER_FLAGS << FLAGS_SHIFT;
                out[at] = self.flags;
                at += 1;
            }
        }
        if self.relation != before.relation {
            first |= HAS_RELATION;
            let difference = i64::from(self.relation) - i64::from(before.relation);
            at += varint::write(varint::fold(difference), &mut out[at..]);
        }
        if self.lock_gid != before.lock_gid {
            first |= HAS_LOCK_GID;
            let difference = self
                .lock_gid
                .0
                .wrapping_sub(before.lock_gid.0)
                .cast_signed();
            at += varint::write(varint::fold(difference), &mut out[at..]);
        }
        if self.own_hash() == Some(self.hash) {
            first |= OWN_HASH;
        } else {
            out[at..at + 8].copy_from_slice(&self.hash.to_le_bytes());
            at += 8;
        }
        out[0] = first;
        (out, at)
    }

    /// Decodes the first key of `bytes`. Returns the key, whether its hash is [`Key::own_hash`] and
    /// must be computed, and the remaining bytes. `None` if [`Key::encode`] can't have written the
    /// key.
    #[inline]
    fn decode<'a>(bytes: &'a [u8], before: &Key) -> Option<(Key, bool, &'a [u8])> {
        let (&first, mut rest) = bytes.split_first()?;
        let mut key = Key {
            mode: LockMode::ALL[usize::from(first & 3)],
            ..*before
        };
        let common = usize::from(first >> FLAGS_SHIFT & OTHER_FLAGS);
        if let Some(flags) = FLAGS.get(common) {
            key.flags = *flags;
        } else {
            (key.flags, rest) = rest.split_first().map(|(flags, rest)| (*flags, rest))?;
            if key.flags & !KEY_FLAGS != 0 || FLAGS.contains(&key.flags) {
                return None;
            }
        }
        if first & HAS_RELATION != 0 {
            let (difference, after) = difference(rest)?;
            let relation = i64::from(before.relation).checked_add(difference)?;
            (key.relation, rest) = (relation.try_into().ok()?, after);
        }
        if first & HAS_LOCK_GID != 0 {
            let (difference, after) = difference(rest)?;
            let lock_gid = before.lock_gid.0.wrapping_add(difference.cast_unsigned());
            (key.lock_gid, rest) = (Gid(lock_gid), after);
        }
        if first & OWN_HASH != 0 {
            return (key.flags & KEY_RELATION != 0).then_some((key, true, rest));
        }
        let (hash, rest) = rest.split_first_chunk()?;
        key.hash = u64::from_le_bytes(*hash);
        (key.own_hash() != Some(key.hash)).then_some((key, false, rest))
    }

    /// The hash of a relation's key that depends only on the relation. Capture uses such keys for
    /// writes and row locks, so this hash need not be sent.
    fn own_hash(&self) -> Option<u64> {
        if self.flags & KEY_RELATION == 0 {
            return None;
        }
        let what = if self.flags == KEY_RELATION | KEY_LOCK_ONLY {
            What::Locks
        } else {
            What::Relation
        };
        Some(KeyHash::new(self.relation, what).finish())
    }
}

/// Reads a difference, which is never 0. Returns it and the remaining bytes.
fn difference(bytes: &[u8]) -> Option<(i64, &[u8])> {
    let (number, rest) = varint::read(bytes)?;
    (number != 0).then_some((varint::unfold(number), rest))
}

/// Iterator over the keys of a writeset. It stops at invalid bytes.
#[derive(Clone, Copy, Debug)]
pub struct Keys<'a> {
    rest: &'a [u8],
    before: Key,
}

impl<'a> Keys<'a> {
    /// The keys of a whole writeset.
    pub fn new(bytes: &'a [u8]) -> Keys<'a> {
        Keys {
            rest: bytes,
            before: BEFORE_FIRST,
        }
    }

    /// Number of keys. `None` if there are other bytes.
    pub fn check(mut self) -> Option<usize> {
        let mut count = 0;
        while !self.rest.is_empty() {
            (self.before, _, self.rest) = Key::decode(self.rest, &self.before)?;
            count += 1;
        }
        Some(count)
    }
}

impl Iterator for Keys<'_> {
    type Item = Key;

    #[inline]
    fn next(&mut self) -> Option<Key> {
        let (mut key, is_own, rest) = Key::decode(self.rest, &self.before)?;
        if is_own {
            key.hash = key.own_hash()?;
        }
        (self.before, self.rest) = (key, rest);
        Some(key)
    }
}
