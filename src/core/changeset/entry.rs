//! Entries: the changes of a transaction in execution order, and their decoding.

use super::error::DecodeError;
use super::fragment_list::{COUNTED_BYTES, FRAGMENTS_OF_BYTES, FragmentList, FragmentsOf};
use super::schema::{self, SchemaStep};
use crate::ids::Oid;
use crate::row::tuple::{Bitmap, TupleBytes, bitmap_bytes};
use crate::writeset::varint;
use std::ffi::CStr;

/// Kind of an entry: opens a relation.
pub const ENTRY_RELATION: u8 = 1;
/// Kind of an entry: a new row.
pub const ENTRY_INSERT: u8 = 2;
/// Kind of an entry: a changed row.
pub const ENTRY_UPDATE: u8 = 3;
/// Kind of an entry: a deleted row.
pub const ENTRY_DELETE: u8 = 4;
/// Kind of an entry: many new rows.
pub const ENTRY_BATCH: u8 = 5;
/// Kind of an entry: a row that moves to another partition.
pub const ENTRY_LEAVE: u8 = 6;
/// Kind of an entry: truncated relations.
pub const ENTRY_TRUNCATE: u8 = 7;
/// Kind of an entry: a step of a schema change.
pub const ENTRY_SCHEMA: u8 = 9;
/// Kind of an entry: a notification.
pub const ENTRY_NOTIFY: u8 = 10;
/// Kind of an entry: a large object.
pub const ENTRY_LARGE_OBJECT: u8 = 11;

/// State of a large object: removed.
pub(super) const GONE: u8 = 0;
/// State of a large object: it exists and has no ACL.
pub(super) const WITHOUT_ACL: u8 = 1;
/// State of a large object: it exists and has an ACL.
pub(super) const WITH_ACL: u8 = 2;
/// Kind of an entry: a change of a sequence.
pub const ENTRY_SEQUENCE: u8 = 8;

/// Change of a sequence: take values.
pub(super) const SEQUENCE_TAKE: u8 = 1;
/// Change of a sequence: set its value.
pub(super) const SEQUENCE_SET: u8 = 2;
/// Kind of an entry: the list of fragments that count.
pub const ENTRY_FRAGMENTS: u8 = 12;
/// Kind of an entry: the replication origin of the transaction.
pub const ENTRY_REPLORIGIN: u8 = 13;
/// Kind of an entry: [`IndexEntries`], followed by the fields of [`ENTRY_INSERT`].
pub const ENTRY_INDEXED_INSERT: u8 = 14;
/// Kind of an entry: [`IndexEntries`], followed by the fields of [`ENTRY_UPDATE`].
pub const ENTRY_INDEXED_UPDATE: u8 = 15;
/// Kind of an entry: a message for logical decoding.
pub const ENTRY_MESSAGE: u8 = 16;
/// Kind of an entry: truncated relations, with at least one of the [`TruncateOptions`].
pub const ENTRY_TRUNCATE_WITH: u8 = 17;
/// Kind of an entry: [`ENTRY_UPDATE`] of a row that was locked FOR UPDATE.
pub const ENTRY_EXCLUSIVE_UPDATE: u8 = 18;
/// Kind of an entry: [`ENTRY_INDEXED_UPDATE`] of a row that was locked FOR UPDATE.
pub const ENTRY_EXCLUSIVE_INDEXED_UPDATE: u8 = 19;
/// Kind of an entry: the `xmin` of the row that the next entry changes.
pub const ENTRY_XMIN: u8 = 20;

/// In place of an `xmin`: the transaction itself has written the row.
pub const XMIN_OWN: u32 = 0;
/// In place of an `xmin`: the row was written without a group id.
pub const XMIN_NONE: u32 = 1;

/// Options of a TRUNCATE, for logical decoding. Their effects are in the changeset anyway.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TruncateOptions {
    /// CASCADE.
    pub cascade: bool,
    /// RESTART IDENTITY.
    pub restart_identity: bool,
}

impl TruncateOptions {
    pub(super) fn bits(self) -> u8 {
        u8::from(self.cascade) | u8::from(self.restart_identity) << 1
    }

    fn from_bits(bits: u8) -> Option<Self> {
        (1..=3).contains(&bits).then_some(Self {
            cascade: bits & 1 != 0,
            restart_identity: bits & 2 != 0,
        })
    }
}

/// Values of a new tuple for those indexes of its table that have expressions or a predicate. They
/// were computed on the origin, and no member computes them again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IndexEntries<'a> {
    /// Digest of the definitions of these indexes.
    pub digest: u32,
    /// The values; at least one. The definitions determine their number.
    pub values: TupleBytes<'a>,
}

/// An update of a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Update<'a> {
    /// Replica identity of the old row.
    pub identity: TupleBytes<'a>,
    /// The changed columns.
    pub changed: Bitmap<'a>,
    /// Their new values. It has all attributes of the relation, and the others are null.
    pub new: TupleBytes<'a>,
    /// Values of the new tuple for indexes.
    pub indexes: Option<IndexEntries<'a>>,
    /// No key changes, but the transaction had locked the row FOR UPDATE. The old version keeps
    /// that mode, so FOR KEY SHARE goes on to the new one, as after a change of a key.
    pub is_exclusive: bool,
}

impl<'a> Update<'a> {
    /// An update without values for indexes, of a row that was not locked FOR UPDATE.
    #[must_use]
    pub fn plain(identity: TupleBytes<'a>, changed: Bitmap<'a>, new: TupleBytes<'a>) -> Self {
        Update {
            identity,
            changed,
            new,
            indexes: None,
            is_exclusive: false,
        }
    }
}

/// The low bits of a tuple's length are flags.
pub(super) const TUPLE_SHIFT: u32 = 2;
/// The tuple has a null bitmap.
pub(super) const TUPLE_BITMAP: u64 = 1;
/// The tuple has fewer attributes than its relation.
pub(super) const TUPLE_SHORT: u64 = 2;
/// Only for the new tuple of an update: its null bitmap equals the bitmap of the changed columns.
pub(super) const TUPLE_CHANGED: u64 = 2;

/// An entry of a changeset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Entry<'a> {
    /// Opens a relation, to which the following rows belong.
    Relation {
        /// OID of the relation, which is the same on all members.
        oid: Oid,
        /// Fingerprint of its row layout.
        fingerprint: u64,
        /// Number of its attributes, including dropped ones.
        natts: u16,
    },
    /// A new row.
    Insert(TupleBytes<'a>, Option<IndexEntries<'a>>),
    /// A changed row.
    Update(Update<'a>),
    /// A deleted row, by its replica identity.
    Delete(TupleBytes<'a>),
    /// Many new rows.
    Batch(Rows<'a>),
    /// A row that moves to another partition, by its replica identity. Sessions that wait for the
    /// row must not take it for deleted.
    Leave(TupleBytes<'a>),
    /// Tells equal rows apart: the next entry changes the one with this group id as its `xmin`.
    /// The value may also be [`XMIN_OWN`] or [`XMIN_NONE`].
    Xmin(u32),
    /// Relations that were truncated by one statement.
    Truncate(Oids<'a>, TruncateOptions),
    /// A notification (NOTIFY).
    Notify {
        /// Channel; not empty.
        channel: &'a CStr,
        /// Payload of the notification.
        payload: &'a CStr,
    },
    /// A message for logical decoding.
    Message {
        /// Prefix of the message.
        prefix: &'a CStr,
        /// Content, which may be any bytes.
        content: &'a [u8],
    },
    /// A large object that is new, or whose owner or privileges have changed.
    LargeObject {
        /// OID of the large object, which is the same on all members.
        oid: Oid,
        /// Name of its owner.
        owner: &'a CStr,
        /// Items of its ACL as C strings, one after the other.
        acl: Option<&'a [u8]>,
    },
    /// A large object that was removed.
    LargeObjectGone(Oid),
    /// A change of a sequence.
    Sequence {
        /// OID of the sequence, which is the same on all members.
        oid: Oid,
        /// Kind of the change.
        change: SequenceChange,
    },
    /// A step of a schema change. Rows of catalogs are entries like other rows.
    Schema(SchemaStep<'a>),
    /// The replication origin of the transaction.
    ReplOrigin(ReplOrigin<'a>),
    /// The fragments that precede all other entries. This is the last entry.
    Fragments(FragmentList<'a>),
}

impl Entry<'_> {
    /// Whether it changes rows, or names the relation of such changes.
    #[must_use]
    pub fn is_about_rows(&self) -> bool {
        matches!(
            self,
            Entry::Relation { .. }
                | Entry::Insert(..)
                | Entry::Batch(_)
                | Entry::Update(_)
                | Entry::Delete(_)
                | Entry::Leave(_)
                | Entry::Xmin(_)
        )
    }
}

/// The replication origin of a transaction that another system committed first, as the publisher of
/// a subscription.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplOrigin<'a> {
    /// Name of the replication origin (`pg_replication_origin`). Its number differs between
    /// servers. Not empty.
    pub name: &'a CStr,
    /// Position up to which everything from the origin has arrived when this transaction commits. 0
    /// for none.
    pub lsn: u64,
    /// Commit time on the other system, as a `TimestampTz`.
    pub timestamp: i64,
}

/// A change of a sequence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SequenceChange {
    /// The origin takes the next values. Every member computes them from the state of the sequence
    /// at the changeset's place in the commit order.
    Take {
        /// Maximum number of values; not 0.
        want: u32,
        /// Process slot of the session on the origin that waits for them.
        slot: u32,
        /// Ticket of that session's wait.
        ticket: u64,
    },
    /// The sequence is set to a value, by setval or a restart.
    Set {
        /// `last_value`.
        last: i64,
        /// `is_called`.
        called: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    /// What was read from here up to a `later` cursor.
    fn until(self, later: Cursor<'a>) -> Cursor<'a> {
        Cursor(&self.0[..self.0.len() - later.0.len()])
    }

    fn varint(&mut self) -> Option<u64> {
        let (value, rest) = varint::read(self.0)?;
        self.0 = rest;
        Some(value)
    }

    fn oid(&mut self) -> Option<Oid> {
        self.varint()?.try_into().ok().map(Oid)
    }

    /// Reads a tuple of a relation with `relation_natts` attributes.
    fn tuple(&mut self, relation_natts: u16) -> Option<TupleBytes<'a>> {
        let length = self.varint()?;
        let natts = if length & TUPLE_SHORT == 0 {
            relation_natts
        } else {
            let natts = u16::try_from(self.varint()?).ok()?;
            Some(natts).filter(|natts| *natts < relation_natts)?
        };
        let bitmap = if length & TUPLE_BITMAP == 0 {
            None
        } else {
            Some(self.take(bitmap_bytes(natts))?)
        };
        let data = self.take(usize::try_from(length >> TUPLE_SHIFT).ok()?)?;
        Some(TupleBytes {
            natts,
            bitmap,
            data,
        })
    }

    /// Reads the new tuple of an update.
    fn changed_tuple(&mut self, natts: u16, changed: &'a [u8]) -> Option<TupleBytes<'a>> {
        let length = self.varint()?;
        let bitmap = match length & (TUPLE_BITMAP | TUPLE_CHANGED) {
            0 => None,
            TUPLE_CHANGED => Some(changed),
            TUPLE_BITMAP => Some(self.take(changed.len()).filter(|b| *b != changed)?),
            _ => return None,
        };
        let data = self.take(usize::try_from(length >> TUPLE_SHIFT).ok()?)?;
        Some(TupleBytes {
            natts,
            bitmap,
            data,
        })
    }

    /// Reads the fields of an entry. `natts` is the number of attributes of the current relation,
    /// `None` before the first one.
    fn entry(&mut self, kind: u8, natts: Option<u16>) -> Option<Entry<'a>> {
        match kind {
            ENTRY_RELATION => return self.relation(),
            ENTRY_NOTIFY => return self.notify(),
            ENTRY_MESSAGE => return self.message(),
            ENTRY_LARGE_OBJECT => return self.large_object(),
            ENTRY_TRUNCATE => return self.truncate(TruncateOptions::default()),
            ENTRY_TRUNCATE_WITH => {
                let options = TruncateOptions::from_bits(self.take(1)?[0])?;
                return self.truncate(options);
            }
            ENTRY_SEQUENCE => return self.sequence(),
            ENTRY_SCHEMA => return self.schema(),
            ENTRY_FRAGMENTS => return self.fragments(),
            ENTRY_REPLORIGIN => return self.replorigin(),
            _ => {}
        }
        let natts = natts?;
        Some(match kind {
            ENTRY_INSERT => Entry::Insert(self.tuple(natts)?, None),
            ENTRY_INDEXED_INSERT => {
                let indexes = Some(self.index_entries()?);
                Entry::Insert(self.tuple(natts)?, indexes)
            }
            ENTRY_UPDATE | ENTRY_EXCLUSIVE_UPDATE => {
                self.update(natts, None, kind == ENTRY_EXCLUSIVE_UPDATE)?
            }
            ENTRY_INDEXED_UPDATE | ENTRY_EXCLUSIVE_INDEXED_UPDATE => {
                let indexes = Some(self.index_entries()?);
                self.update(natts, indexes, kind == ENTRY_EXCLUSIVE_INDEXED_UPDATE)?
            }
            ENTRY_DELETE => Entry::Delete(self.tuple(natts)?),
            ENTRY_BATCH => {
                let count = self.varint()?;
                let start = *self;
                // Each tuple has at least one byte, so the loop ends with the bytes even if the
                // count is wrong.
                for _ in 0..count {
                    self.tuple(natts)?;
                }
                Entry::Batch(Rows {
                    cursor: start.until(*self),
                    natts,
                    left: count,
                })
            }
            ENTRY_LEAVE => Entry::Leave(self.tuple(natts)?),
            ENTRY_XMIN => Entry::Xmin(u32::from_le_bytes(self.array()?)),
            _ => return None,
        })
    }

    fn update(
        &mut self,
        natts: u16,
        indexes: Option<IndexEntries<'a>>,
        is_exclusive: bool,
    ) -> Option<Entry<'a>> {
        let identity = self.tuple(natts)?;
        let changed = self.take(bitmap_bytes(natts))?;
        Some(Entry::Update(Update {
            identity,
            changed: Bitmap(changed),
            new: self.changed_tuple(natts, changed)?,
            indexes,
            is_exclusive,
        }))
    }

    fn index_entries(&mut self) -> Option<IndexEntries<'a>> {
        let digest = u32::from_le_bytes(self.array()?);
        let natts = u16::try_from(self.varint()?).ok()?;
        let values = self.tuple(natts)?;
        (natts > 0 && values.natts == natts).then_some(IndexEntries { digest, values })
    }

    fn truncate(&mut self, options: TruncateOptions) -> Option<Entry<'a>> {
        let count = self.varint()?;
        let start = *self;
        for _ in 0..count {
            self.oid()?;
        }
        let cursor = start.until(*self);
        (count > 0).then_some(Entry::Truncate(Oids(cursor), options))
    }

    fn notify(&mut self) -> Option<Entry<'a>> {
        let (channel, payload) = (self.text()?, self.text()?);
        (!channel.is_empty()).then_some(Entry::Notify { channel, payload })
    }

    fn message(&mut self) -> Option<Entry<'a>> {
        let prefix = self.text()?;
        let length = usize::try_from(self.varint()?).ok()?;
        let content = self.take(length)?;
        Some(Entry::Message { prefix, content })
    }

    fn large_object(&mut self) -> Option<Entry<'a>> {
        let oid = self.oid()?;
        let state = self.take(1)?[0];
        if state == GONE {
            return Some(Entry::LargeObjectGone(oid));
        }
        let owner = self.text()?;
        let acl = match state {
            WITHOUT_ACL => None,
            WITH_ACL => {
                let length = usize::try_from(self.varint()?).ok()?;
                let acl = self.take(length)?;
                if acl.last().is_some_and(|b| *b != 0) {
                    return None;
                }
                Some(acl)
            }
            _ => return None,
        };
        Some(Entry::LargeObject { oid, owner, acl })
    }

    /// Reads a C string.
    fn text(&mut self) -> Option<&'a CStr> {
        let text = CStr::from_bytes_until_nul(self.0).ok()?;
        self.take(text.count_bytes() + 1)?;
        Some(text)
    }

    fn sequence(&mut self) -> Option<Entry<'a>> {
        let oid = self.oid()?;
        let change = match self.take(1)?[0] {
            SEQUENCE_TAKE => SequenceChange::Take {
                want: self.varint()?.try_into().ok()?,
                slot: self.varint()?.try_into().ok()?,
                ticket: u64::from_le_bytes(self.array()?),
            },
            SEQUENCE_SET => SequenceChange::Set {
                last: i64::from_le_bytes(self.array()?),
                called: match self.take(1)?[0] {
                    byte @ 0..=1 => byte == 1,
                    _ => return None,
                },
            },
            _ => return None,
        };
        let valid = !matches!(change, SequenceChange::Take { want: 0, .. });
        valid.then_some(Entry::Sequence { oid, change })
    }

    fn schema(&mut self) -> Option<Entry<'a>> {
        let kind = self.take(1)?[0];
        let numbers = [self.oid()?.0, self.oid()?.0];
        let tail = self.take(schema::tail_bytes(kind)?)?;
        let text = if schema::has_text(kind) {
            self.text()?
        } else {
            c""
        };
        SchemaStep::from_fields(kind, numbers, tail, text).map(Entry::Schema)
    }

    fn replorigin(&mut self) -> Option<Entry<'a>> {
        let replorigin = ReplOrigin {
            name: self.text()?,
            lsn: u64::from_le_bytes(self.array()?),
            timestamp: i64::from_le_bytes(self.array()?),
        };
        (!replorigin.name.is_empty()).then_some(Entry::ReplOrigin(replorigin))
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn fragments(&mut self) -> Option<Entry<'a>> {
        let of = FragmentsOf::decode(self.take(FRAGMENTS_OF_BYTES)?.try_into().ok()?);
        let count = u32::from_le_bytes(self.take(4)?.try_into().ok()?);
        let counted = self.take((count as usize).checked_mul(COUNTED_BYTES)?)?;
        Some(Entry::Fragments(FragmentList { of, counted }))
    }

    fn relation(&mut self) -> Option<Entry<'a>> {
        Some(Entry::Relation {
            oid: self.oid()?,
            fingerprint: u64::from_le_bytes(self.array()?),
            natts: self.varint()?.try_into().ok()?,
        })
    }
}

/// Iterator over entries. It ends after the first error.
#[derive(Clone, Debug)]
pub struct Entries<'a> {
    cursor: Cursor<'a>,
    /// Number of attributes of the current relation.
    natts: Option<u16>,
    failed: bool,
    bytes: usize,
}

impl<'a> Entries<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Entries<'a> {
        Entries {
            cursor: Cursor(bytes),
            bytes: bytes.len(),
            natts: None,
            failed: false,
        }
    }

    pub(super) fn bytes_left(&self) -> usize {
        self.cursor.0.len()
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Result<Entry<'a>, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        let at = self.bytes - self.bytes_left();
        if self.failed || at == self.bytes {
            return None;
        }
        let kind = self.cursor.take(1)?[0];
        let entry = self.cursor.entry(kind, self.natts);
        if let Some(Entry::Relation { natts, .. }) = entry {
            self.natts = Some(natts);
        }
        self.failed = entry.is_none();
        let error = if matches!(kind, ENTRY_RELATION..=ENTRY_XMIN) {
            DecodeError::Entry(at)
        } else {
            DecodeError::Kind(kind, at)
        };
        Some(entry.ok_or(error))
    }
}

/// Iterator over the OIDs of truncated relations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Oids<'a>(Cursor<'a>);

impl Iterator for Oids<'_> {
    type Item = Oid;

    fn next(&mut self) -> Option<Oid> {
        self.0.oid()
    }
}

/// Iterator over the tuples of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rows<'a> {
    cursor: Cursor<'a>,
    natts: u16,
    left: u64,
}

impl<'a> Iterator for Rows<'a> {
    type Item = TupleBytes<'a>;

    fn next(&mut self) -> Option<TupleBytes<'a>> {
        self.left = self.left.checked_sub(1)?;
        self.cursor.tuple(self.natts)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = self.left as usize;
        (left, Some(left))
    }
}

impl ExactSizeIterator for Rows<'_> {}
