//! Builds a changeset while its transaction runs.

use super::compress::compress;
use super::decode::open_blocks;
use super::entry::{
    ENTRY_BATCH, ENTRY_DELETE, ENTRY_EXCLUSIVE_INDEXED_UPDATE, ENTRY_EXCLUSIVE_UPDATE,
    ENTRY_FRAGMENTS, ENTRY_INDEXED_INSERT, ENTRY_INDEXED_UPDATE, ENTRY_INSERT, ENTRY_LARGE_OBJECT,
    ENTRY_LEAVE, ENTRY_MESSAGE, ENTRY_NOTIFY, ENTRY_RELATION, ENTRY_REPLORIGIN, ENTRY_SCHEMA,
    ENTRY_SEQUENCE, ENTRY_TRUNCATE, ENTRY_TRUNCATE_WITH, ENTRY_UPDATE, ENTRY_XMIN, GONE,
    IndexEntries, ReplOrigin, SEQUENCE_SET, SEQUENCE_TAKE, SequenceChange, TruncateOptions, Update,
    WITH_ACL, WITHOUT_ACL,
};
use super::fragment::{Counted, FragmentHead, FragmentsOf};
use super::header::{CHECKSUM, HEADER_BYTES_MAX, Header, HeaderBytes};
use super::schema::{self, SchemaStep};
use super::sink::{Full, Sink, copy_from};
use super::sink_writer::SinkWriter;
use crate::bounds;
use crate::ids::{Gid, Oid};
use crate::limits::{CHANGESET_BYTES_MAX, FRAGMENT_BYTES, FRAGMENT_PART_BYTES};
use crate::row::tuple::{TupleBytes, bitmap_bytes};
use crate::writeset::key::{BEFORE_FIRST, KEY_BLIND, KEY_FLAGS, KEY_READ, KEY_RELATION, Key, Keys};
use crate::writeset::table_mode::Coarse;
use crate::writeset::varint::{self, VARINT_BYTES_MAX};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::ffi::CStr;
use std::ops::Range;

/// OID, fingerprint of the row layout, and number of attributes of a relation.
type Relation = (Oid, u64, u16);

/// OIDs of relations.
pub type Relations = SmallVec<u32, 16>;

/// A state to which a builder can return: the start of a subtransaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RollbackMark {
    keys_bytes: usize,
    keys_count: u32,
    last_key: Key,
    /// Number of earlier calls of [`Builder::coarsen`].
    coarsened: u32,
    /// Bytes of all entries that count, including those in fragments.
    at: u64,
    /// Number of entries, including those that were taken out.
    entries_count: u64,
    has_others: bool,
    relation: Option<Relation>,
}

/// Whether keys of the relation can replace this key.
fn is_of_row(key: &Key) -> bool {
    key.flags & (KEY_RELATION | KEY_READ | KEY_BLIND) == 0
}

/// A place where entries can be cut into fragments, because the next entry opens its relation.
#[derive(Clone, Copy, Debug)]
struct Part {
    /// Bytes and entries before this place.
    at: usize,
    entries: u32,
}

/// Entries that were taken out, to be sent ahead of the changeset.
#[derive(Debug)]
pub struct Taken<S> {
    /// The entries of all fragments.
    pub entries: S,
    /// End of each fragment in `entries`.
    pub ends: Vec<usize>,
    /// Number of the first fragment.
    pub first: u32,
    /// The fragment before the first one, as in
    /// [`FragmentHead::after`](super::fragment::FragmentHead::after). Each other fragment follows
    /// the complete one before it.
    pub after: Option<Counted>,
}

impl<S> Taken<S> {
    /// Header and range of the fragment with this index.
    #[must_use]
    pub fn fragment(&self, nth: usize, of: FragmentsOf) -> (FragmentHead, Range<usize>) {
        let start = |nth: usize| nth.checked_sub(1).map_or(0, |before| self.ends[before]);
        let number = self.first + nth as u32;
        let whole = |before: usize| Counted {
            number: number - 1,
            bytes: (self.ends[before] - start(before)) as u32,
        };
        let after = nth.checked_sub(1).map_or(self.after, |b| Some(whole(b)));
        let range = start(nth)..self.ends[nth];
        let head = FragmentHead {
            of,
            number,
            after,
            bytes: range.len() as u32,
        };
        (head, range)
    }
}

impl<S: Sink> Taken<S> {
    /// The bytes after the header of a fragment: its entries, or compressed blocks of them if
    /// `compresses` is set and the blocks are much shorter.
    #[must_use]
    pub fn written(&self, range: Range<usize>, compresses: bool) -> Vec<u8> {
        let blocks = compresses.then(|| compress(&self.entries, range.clone(), Vec::new()));
        blocks.flatten().unwrap_or_else(|| {
            let mut bytes = Vec::with_capacity(range.len());
            self.entries
                .each_of(range, &mut |piece| bytes.extend_from_slice(piece));
            bytes
        })
    }
}

/// Number of recent keys that a new key is compared with.
const RECENT_KEYS: usize = 8;

/// A changeset under construction. Its writeset and its entries grow in separate sinks.
#[derive(Debug)]
pub struct Builder<S: Sink> {
    keys: S,
    entries: S,
    keys_count: u32,
    /// The last key in `keys`.
    last_key: Key,
    entries_count: u32,
    /// Number of entries that were taken out before.
    entries_taken: u64,
    /// Whether some entries are not about rows.
    has_others: bool,
    /// The relation to which the next row belongs.
    relation: Option<Relation>,
    recent: [Option<Key>; RECENT_KEYS],
    recent_next: usize,
    /// Places for cuts in ascending order, without the beginning.
    parts: Vec<Part>,
    /// Fragments that still count, oldest first.
    counted: Vec<Counted>,
    /// Bytes in `counted`.
    ahead: u64,
    /// The last element of `counted`, as the last fragment has reported it.
    said: Option<Counted>,
    /// Number of the next fragment.
    next_fragment: u32,
    /// Relations with too many keys. Keys of the relation replace those of its rows.
    coarse: BTreeMap<u32, Coarse>,
    coarsened: u32,
    fragment_bytes: usize,
    part_bytes: usize,
    keys_exact_max: usize,
}

impl<S: Sink> Builder<S> {
    /// An empty changeset with two empty sinks.
    pub fn new(keys: S, entries: S) -> Self {
        Self {
            keys,
            entries,
            keys_count: 0,
            last_key: BEFORE_FIRST,
            entries_count: 0,
            entries_taken: 0,
            has_others: false,
            relation: None,
            recent: [None; RECENT_KEYS],
            recent_next: 0,
            parts: Vec::new(),
            counted: Vec::new(),
            ahead: 0,
            said: None,
            next_fragment: 0,
            coarse: BTreeMap::new(),
            coarsened: 0,
            fragment_bytes: bounds::FRAGMENT_BYTES.get(),
            part_bytes: bounds::FRAGMENT_BYTES.get() / (FRAGMENT_BYTES / FRAGMENT_PART_BYTES),
            keys_exact_max: bounds::KEYS_EXACT_MAX.get(),
        }
    }

    /// An empty changeset with other limits, for tests.
    #[cfg(test)]
    pub fn bounded(keys: S, entries: S, fragment_bytes: usize, keys_exact_max: usize) -> Self {
        Self {
            fragment_bytes,
            part_bytes: fragment_bytes.div_ceil(8),
            keys_exact_max,
            ..Self::new(keys, entries)
        }
    }

    /// Whether there are no entries. Then nothing needs to be sent, even if there are locks.
    #[must_use]
    pub fn has_no_entries(&self) -> bool {
        self.entries_count == 0 && self.counted.is_empty()
    }

    /// Whether any fragments were sent, even if they no longer count.
    #[must_use]
    pub fn has_fragments(&self) -> bool {
        self.next_fragment > 0
    }

    /// Number of keys, and of entries without those in fragments.
    #[must_use]
    pub fn counts(&self) -> (u32, u32) {
        (self.keys_count, self.entries_count)
    }

    /// Size of the keys.
    #[must_use]
    pub fn keys_bytes(&self) -> usize {
        self.keys.len()
    }

    /// Size of the entries without those in fragments.
    #[must_use]
    pub fn entries_bytes(&self) -> usize {
        self.entries.len()
    }

    /// Maximum size of the changeset if it were finished now. The caller must keep it below
    /// [`CHANGESET_BYTES_MAX`], because only the caller can report a useful error.
    #[must_use]
    pub fn total_bytes(&self) -> usize {
        HEADER_BYTES_MAX + self.keys.len() + self.entries.len()
    }

    /// Sets the relation of the following rows. Other members compare `fingerprint` with that of
    /// their row layout. Costs nothing if the relation is the current one.
    pub fn relation(&mut self, oid: Oid, fingerprint: u64, natts: u16) -> Result<(), Full> {
        let relation = Some((oid, fingerprint, natts));
        let start = self.parts.last().map_or(0, |part| part.at);
        let part = Part {
            at: self.entries.len(),
            entries: self.entries_count,
        };
        let part_ends = part.at - start >= self.part_bytes;
        if self.relation == relation && !part_ends {
            return Ok(());
        }
        self.entry(ENTRY_RELATION, |pen| {
            pen.varints([oid.0.into()])?;
            pen.put(&fingerprint.to_le_bytes())?;
            pen.varints([natts.into()])
        })?;
        if part_ends {
            self.parts.push(part);
        }
        self.relation = relation;
        Ok(())
    }

    /// Adds a new row of the current relation.
    pub fn insert(&mut self, row: &TupleBytes<'_>) -> Result<(), Full> {
        let natts = self.natts();
        self.entry(ENTRY_INSERT, |pen| pen.tuple(row, natts))
    }

    /// Adds a new row with its values for indexes.
    pub fn insert_indexed(
        &mut self,
        row: &TupleBytes<'_>,
        indexes: &IndexEntries<'_>,
    ) -> Result<(), Full> {
        let natts = self.natts();
        self.entry(ENTRY_INDEXED_INSERT, |pen| {
            pen.index_entries(indexes)?;
            pen.tuple(row, natts)
        })
    }

    /// Adds a changed row.
    pub fn update(&mut self, update: &Update<'_>) -> Result<(), Full> {
        let Update {
            identity,
            changed,
            new,
            indexes,
            is_exclusive,
        } = update;
        let natts = self.natts();
        assert_eq!(new.natts, natts, "all attributes of the relation");
        assert_eq!(
            changed.0.len(),
            bitmap_bytes(natts),
            "a bit for each attribute"
        );
        let kind = match (indexes, is_exclusive) {
            (None, false) => ENTRY_UPDATE,
            (Some(_), false) => ENTRY_INDEXED_UPDATE,
            (None, true) => ENTRY_EXCLUSIVE_UPDATE,
            (Some(_), true) => ENTRY_EXCLUSIVE_INDEXED_UPDATE,
        };
        self.entry(kind, |pen| {
            if let Some(indexes) = indexes {
                pen.index_entries(indexes)?;
            }
            pen.tuple(identity, natts)?;
            pen.put(changed.0)?;
            pen.changed_tuple(new, *changed)
        })
    }

    /// Adds a deleted row.
    pub fn delete(&mut self, identity: &TupleBytes<'_>) -> Result<(), Full> {
        let natts = self.natts();
        self.entry(ENTRY_DELETE, |pen| pen.tuple(identity, natts))
    }

    /// Adds a row that moves to another partition, where it is inserted.
    pub fn leave(&mut self, identity: &TupleBytes<'_>) -> Result<(), Full> {
        let natts = self.natts();
        self.entry(ENTRY_LEAVE, |pen| pen.tuple(identity, natts))
    }

    /// Adds the `xmin` of the row that is changed next.
    pub fn xmin(&mut self, xmin: u32) -> Result<(), Full> {
        self.entry(ENTRY_XMIN, |pen| pen.put(&xmin.to_le_bytes()))
    }

    /// Adds many new rows of the current relation.
    pub fn batch<'a>(
        &mut self,
        rows: impl ExactSizeIterator<Item = TupleBytes<'a>>,
    ) -> Result<(), Full> {
        let natts = self.natts();
        let count = rows.len();
        self.entry(ENTRY_BATCH, |pen| {
            pen.varints([count as u64])?;
            let mut written = 0;
            for row in rows {
                pen.tuple(&row, natts)?;
                written += 1;
            }
            assert_eq!(written, count, "as many rows as were announced");
            Ok(())
        })
    }

    /// Adds relations that were truncated together. The current relation does not change.
    pub fn truncate(&mut self, relations: &[u32], options: TruncateOptions) -> Result<(), Full> {
        assert!(!relations.is_empty(), "something was truncated");
        let bits = options.bits();
        let kind = if bits == 0 {
            ENTRY_TRUNCATE
        } else {
            ENTRY_TRUNCATE_WITH
        };
        self.entry(kind, |pen| {
            if bits != 0 {
                pen.put(&[bits])?;
            }
            pen.varints([relations.len() as u64])?;
            relations
                .iter()
                .try_for_each(|oid| pen.varints([(*oid).into()]))
        })
    }

    /// Adds a notification.
    pub fn notify(&mut self, channel: &CStr, payload: &CStr) -> Result<(), Full> {
        assert!(!channel.is_empty(), "a channel has a name");
        self.entry(ENTRY_NOTIFY, |pen| {
            pen.put(channel.to_bytes_with_nul())?;
            pen.put(payload.to_bytes_with_nul())
        })
    }

    /// Adds a message for logical decoding.
    pub fn message(&mut self, prefix: &CStr, content: &[u8]) -> Result<(), Full> {
        self.entry(ENTRY_MESSAGE, |pen| {
            pen.put(prefix.to_bytes_with_nul())?;
            pen.varints([content.len() as u64])?;
            pen.put(content)
        })
    }

    /// Adds the owner and the privileges of a large object. `acl` has the items as C strings, one
    /// after the other; `None` if the object has no ACL.
    pub fn large_object(&mut self, oid: Oid, owner: &CStr, acl: Option<&[u8]>) -> Result<(), Full> {
        assert!(
            acl.is_none_or(|a| a.last().is_none_or(|b| *b == 0)),
            "C strings"
        );
        let state = if acl.is_some() { WITH_ACL } else { WITHOUT_ACL };
        self.entry(ENTRY_LARGE_OBJECT, |pen| {
            pen.varints([oid.0.into()])?;
            pen.put(&[state])?;
            pen.put(owner.to_bytes_with_nul())?;
            match acl {
                None => Ok(()),
                Some(acl) => {
                    pen.varints([acl.len() as u64])?;
                    pen.put(acl)
                }
            }
        })
    }

    /// Adds a change of a sequence. The current relation does not change.
    pub fn sequence(&mut self, oid: Oid, change: SequenceChange) -> Result<(), Full> {
        let wanted = !matches!(change, SequenceChange::Take { want: 0, .. });
        assert!(wanted, "who takes no values does not ask");
        self.entry(ENTRY_SEQUENCE, |pen| {
            pen.varints([oid.0.into()])?;
            match change {
                SequenceChange::Take { want, slot, ticket } => {
                    pen.put(&[SEQUENCE_TAKE])?;
                    pen.varints([want.into(), slot.into()])?;
                    pen.put(&ticket.to_le_bytes())
                }
                SequenceChange::Set { last, called } => {
                    pen.put(&[SEQUENCE_SET])?;
                    pen.put(&last.to_le_bytes())?;
                    pen.put(&[called.into()])
                }
            }
        })
    }

    /// Adds a step of a schema change. The current relation does not change.
    pub fn schema(&mut self, step: SchemaStep<'_>) -> Result<(), Full> {
        let (kind, numbers, tail) = step.fields();
        let tail = &tail[..schema::tail_bytes(kind).expect("a step")];
        self.entry(ENTRY_SCHEMA, |pen| {
            pen.put(&[kind])?;
            pen.varints(numbers.map(u64::from))?;
            pen.put(tail)?;
            step.text()
                .map_or(Ok(()), |text| pen.put(text.to_bytes_with_nul()))
        })
    }

    /// Sets the replication origin of the transaction. May be called once.
    pub fn replorigin(&mut self, replorigin: ReplOrigin<'_>) -> Result<(), Full> {
        assert!(
            !replorigin.name.is_empty(),
            "a replication origin has a name"
        );
        self.entry(ENTRY_REPLORIGIN, |pen| {
            pen.put(replorigin.name.to_bytes_with_nul())?;
            pen.put(&replorigin.lsn.to_le_bytes())?;
            pen.put(&replorigin.timestamp.to_le_bytes())
        })
    }

    /// Adds the removal of a large object. Its pages are deleted by other entries.
    pub fn large_object_gone(&mut self, oid: Oid) -> Result<(), Full> {
        self.entry(ENTRY_LARGE_OBJECT, |pen| {
            pen.varints([oid.0.into()])?;
            pen.put(&[GONE])
        })
    }

    /// Adds a key to the writeset, unless one of the last few keys implies it.
    pub fn key(&mut self, key: Key) -> Result<(), Full> {
        if is_of_row(&key)
            && let Some(coarse) = self.coarse.get_mut(&key.relation)
        {
            coarse.add(&key);
            return Ok(());
        }
        let covered = |old: &Key| {
            old.hash == key.hash
                && old.flags == key.flags
                && old.mode >= key.mode
                && old.lock_gid <= key.lock_gid
        };
        if self.recent.iter().flatten().any(covered) {
            return Ok(());
        }
        assert_eq!(key.flags & !KEY_FLAGS, 0, "flags of a key");
        append_key(&mut self.keys, &mut self.last_key, key)?;
        self.keys_count += 1;
        self.recent[self.recent_next] = Some(key);
        self.recent_next = (self.recent_next + 1) % RECENT_KEYS;
        Ok(())
    }

    /// The current state, for [`Builder::rollback`].
    #[must_use]
    pub fn mark(&self) -> RollbackMark {
        RollbackMark {
            keys_bytes: self.keys.len(),
            keys_count: self.keys_count,
            last_key: self.last_key,
            coarsened: self.coarsened,
            at: self.ahead + self.entries.len() as u64,
            entries_count: self.entries_taken + u64::from(self.entries_count),
            has_others: self.has_others,
            relation: self.relation,
        }
    }

    /// Removes everything that was added since a mark. Keys stay if they were coarsened since: too
    /// many keys cause an unnecessary abort at worst.
    pub fn rollback(&mut self, mark: RollbackMark) {
        if mark.coarsened == self.coarsened {
            assert!(mark.keys_bytes <= self.keys.len(), "a mark of the past");
            self.keys.truncate(mark.keys_bytes);
            self.keys_count = mark.keys_count;
            self.last_key = mark.last_key;
        }
        // The recent keys may have been removed.
        self.recent = [None; RECENT_KEYS];
        self.has_others = mark.has_others;
        if mark.at > self.ahead {
            let len = (mark.at - self.ahead) as usize;
            assert!(len <= self.entries.len(), "a mark of the past");
            self.entries.truncate(len);
            self.parts.retain(|part| part.at < len);
            self.entries_count = (mark.entries_count - self.entries_taken) as u32;
            self.relation = mark.relation;
        } else {
            // The next entries begin a new fragment.
            self.entries.truncate(0);
            self.parts.clear();
            self.entries_count = 0;
            self.relation = None;
            while let Some(last) = self.counted.last_mut().filter(|_| self.ahead > mark.at) {
                let less = u64::from(last.bytes).min(self.ahead - mark.at);
                last.bytes -= less as u32;
                self.ahead -= less;
                if last.bytes == 0 {
                    self.counted.pop();
                }
            }
        }
    }

    /// Takes out entries to be sent ahead. They count unless they are rolled back later. `open` has
    /// the marks of open subtransactions, outermost first. Entries after such a mark stay, in
    /// `fresh`, if at least half of all entries can be taken out.
    pub fn take_entries(
        &mut self,
        mut fresh: S,
        open: impl IntoIterator<Item = RollbackMark>,
    ) -> Taken<S> {
        let all = Part {
            at: self.entries.len(),
            entries: self.entries_count,
        };
        let kept_from = self.part_before(open);
        let cut = kept_from.filter(|part| copy_from(&self.entries, part.at, &mut fresh).is_ok());
        let cut = cut.unwrap_or(all);
        self.entries.truncate(cut.at);
        let entries = std::mem::replace(&mut self.entries, fresh);
        let mut parts = std::mem::take(&mut self.parts);
        let rest = parts.split_off(parts.partition_point(|part| part.at < cut.at));
        let begun = rest.iter().filter(|part| part.at > cut.at);
        self.parts.extend(begun.map(|part| Part {
            at: part.at - cut.at,
            entries: part.entries - cut.entries,
        }));
        let ends = self.ends(&parts, cut.at);
        let (first, after) = (self.next_fragment, self.counted.last().copied());
        let mut start = 0;
        for end in &ends {
            let bytes = (end - start) as u32;
            let number = self.next_fragment;
            self.counted.push(Counted { number, bytes });
            self.next_fragment += 1;
            start = *end;
        }
        if !ends.is_empty() {
            self.said = self.counted.last().copied();
        }
        self.ahead += cut.at as u64;
        self.entries_taken += u64::from(cut.entries);
        self.entries_count -= cut.entries;
        if self.entries_count == 0 {
            self.relation = None;
        }
        Taken {
            entries,
            ends,
            first,
            after,
        }
    }

    /// Returns a fragment without entries if a rollback has removed sent entries and no fragment
    /// has reported it.
    pub fn take_correction(&mut self, empty: S) -> Option<Taken<S>> {
        let after = self.counted.last().copied();
        if after == self.said {
            return None;
        }
        self.said = after;
        let first = self.next_fragment;
        self.next_fragment += 1;
        Some(Taken {
            entries: empty,
            ends: vec![0],
            first,
            after,
        })
    }

    /// The last place for a cut that is before one of these marks and leaves at least half of the
    /// entries before it. Marks are tried in order.
    fn part_before(&self, open: impl IntoIterator<Item = RollbackMark>) -> Option<Part> {
        let len = self.entries.len();
        open.into_iter().find_map(|mark| {
            let behind = mark.at.checked_sub(self.ahead)? as usize;
            let before = self.parts.partition_point(|part| part.at <= behind);
            let last = self.parts[..before].last().copied();
            last.filter(|part| part.at >= len.div_ceil(2) && behind < len)
        })
    }

    /// Ends of the fragments when `bytes` bytes with these parts are cut. There are as few
    /// fragments as possible.
    fn ends(&self, parts: &[Part], bytes: usize) -> Vec<usize> {
        let mut ends = Vec::new();
        let (mut start, mut last) = (0, 0);
        for at in parts.iter().map(|part| part.at).chain([bytes]) {
            if last > start && bounds::FRAGMENT_BYTES.note(at - start > self.fragment_bytes) {
                ends.push(last);
                start = last;
            }
            last = at;
        }
        if last > start {
            ends.push(last);
        }
        ends
    }

    /// Adds the list of fragments that count, which must be the last entry.
    pub fn fragments(&mut self, of: FragmentsOf) -> Result<(), Full> {
        let counted = std::mem::take(&mut self.counted);
        let written = self.entry(ENTRY_FRAGMENTS, |pen| {
            pen.put(&of.encode())?;
            pen.put(&(counted.len() as u32).to_le_bytes())?;
            counted.iter().try_for_each(|c| pen.put(&c.encode()))
        });
        self.counted = counted;
        written
    }

    /// The keys so far, without those of [`Builder::coarse`].
    pub fn keys(&self) -> Vec<Key> {
        let mut bytes = Vec::with_capacity(self.keys.len());
        self.keys.each(&mut |piece| bytes.extend_from_slice(piece));
        Keys::new(&bytes).collect()
    }

    /// Whether there are so many keys that [`Builder::coarsen`] should be called.
    #[must_use]
    pub fn has_many_keys(&self) -> bool {
        bounds::KEYS_EXACT_MAX.note(self.keys_count as usize > self.keys_exact_max)
    }

    /// Removes duplicate keys. If there are still too many, the rows of whole relations lose their
    /// keys, those with the most keys first. [`Builder::coarse`] returns what replaces them. The
    /// remaining keys go to `fresh`.
    pub fn coarsen(&mut self, mut fresh: S) -> Result<(), Full> {
        let mut exact: BTreeMap<(u32, u64, u8, u8), Key> = BTreeMap::new();
        let mut counts: BTreeMap<u32, usize> = BTreeMap::new();
        for key in self.keys() {
            let name = (key.relation, key.hash, key.mode as u8, key.flags);
            let known = exact.entry(name).or_insert_with(|| {
                if is_of_row(&key) {
                    *counts.entry(key.relation).or_default() += 1;
                }
                key
            });
            known.lock_gid = known.lock_gid.min(key.lock_gid);
        }
        let mut left = exact.len();
        let mut added = Vec::new();
        while left > self.keys_exact_max / 2
            && let Some((relation, count)) =
                counts.iter().map(|(r, n)| (*r, *n)).max_by_key(|c| c.1)
        {
            counts.remove(&relation);
            added.push(relation);
            left -= count;
        }
        let mut coarse = self.coarse.clone();
        let (mut count, mut last) = (0, BEFORE_FIRST);
        for key in exact.values() {
            if is_of_row(key) && added.contains(&key.relation) {
                coarse.entry(key.relation).or_default().add(key);
            } else {
                append_key(&mut fresh, &mut last, *key)?;
                count += 1;
            }
        }
        self.keys_count = count;
        self.last_key = last;
        self.keys = fresh;
        self.coarse = coarse;
        self.coarsened += 1;
        self.recent = [None; RECENT_KEYS];
        Ok(())
    }

    /// Locks all rows of a relation by the keys of [`Builder::coarse`].
    pub fn lock_all_rows(&mut self, relation: u32, lock_gid: Gid) {
        let coarse = self.coarse.entry(relation).or_default();
        coarse.locked.get_or_insert(lock_gid);
    }

    /// Replaces each key, after the last rollback. The keys go to `fresh`.
    pub fn map_keys(&mut self, mut fresh: S, map: impl Fn(Key) -> Key) -> Result<(), Full> {
        let mut last = BEFORE_FIRST;
        for key in self.keys() {
            append_key(&mut fresh, &mut last, map(key))?;
        }
        (self.keys, self.last_key) = (fresh, last);
        self.recent = [None; RECENT_KEYS];
        Ok(())
    }

    /// Relations whose rows have lost their keys in [`Builder::coarsen`]. The caller must add keys
    /// of the relation.
    #[must_use]
    pub fn coarse(&self) -> Vec<(u32, Coarse)> {
        self.coarse.iter().map(|(r, c)| (*r, *c)).collect()
    }

    /// Relations with keys for changes or locks, in ascending order.
    #[must_use]
    pub fn relations(&self) -> Relations {
        let mut bytes = SmallVec::<u8, 512>::with_capacity(self.keys.len());
        self.keys
            .each(&mut |piece| bytes.extend_from_slice_copy(piece));
        let keys = Keys::new(&bytes).filter(|key| key.flags & KEY_READ == 0);
        let mut relations: Relations = keys.map(|key| key.relation).collect();
        relations.sort_unstable();
        relations.dedup();
        relations
    }

    /// Completes the changeset, which consists of the returned header and the content of the two
    /// returned sinks, in this order.
    pub fn finish(self, header: Header) -> (HeaderBytes, S, S) {
        self.end(header, false)
    }

    /// Like [`Builder::finish`], but compresses the entries if all of them are about rows and the
    /// blocks are much shorter. Nothing reads the entries before they are applied.
    pub fn finish_compressed(mut self, header: Header) -> (HeaderBytes, S, S) {
        let only_rows = !self.has_others;
        let blocks = only_rows.then(|| blocks(&self.entries)).flatten();
        if let Some(blocks) = &blocks {
            self.entries.replace(blocks);
        }
        self.end(header, blocks.is_some())
    }

    fn end(self, header: Header, are_blocks: bool) -> (HeaderBytes, S, S) {
        let bytes = self.total_bytes();
        assert!(bytes <= CHANGESET_BYTES_MAX, "a changeset of {bytes} bytes");
        let mut header = header.encode(are_blocks, self.keys.len() as u32);
        let mut crc = crc32fast::Hasher::new();
        crc.update(&header[CHECKSUM.end..]);
        self.keys.each(&mut |b| crc.update(b));
        self.entries.each(&mut |b| crc.update(b));
        header.seal(crc.finalize());
        (header, self.keys, self.entries)
    }

    /// Returns the two sinks of an abandoned changeset.
    pub fn into_sinks(self) -> (S, S) {
        (self.keys, self.entries)
    }

    /// Appends a whole entry or nothing.
    fn entry(
        &mut self,
        kind: u8,
        write: impl FnOnce(&mut SinkWriter<'_, S>) -> Result<(), Full>,
    ) -> Result<(), Full> {
        let start = self.entries.len();
        let mut pen = SinkWriter {
            sink: &mut self.entries,
        };
        let written = pen.put(&[kind]).and_then(|()| write(&mut pen));
        match written {
            Ok(()) => {
                self.entries_count += 1;
                let is_row = matches!(
                    kind,
                    ENTRY_RELATION
                        ..=ENTRY_LEAVE
                            | ENTRY_INDEXED_INSERT
                            | ENTRY_INDEXED_UPDATE
                            | ENTRY_EXCLUSIVE_UPDATE
                            | ENTRY_EXCLUSIVE_INDEXED_UPDATE
                            | ENTRY_XMIN
                );
                self.has_others |= !is_row;
            }
            Err(Full) => self.entries.truncate(start),
        }
        written
    }

    fn natts(&self) -> u16 {
        self.relation.expect("a row entry follows its relation").2
    }
}

/// Compresses entries. The blocks follow the size of the entries.
fn blocks<S: Sink>(entries: &S) -> Option<Vec<u8>> {
    let mut number = [0; VARINT_BYTES_MAX];
    let len = varint::write(entries.len() as u64, &mut number);
    let blocks = compress(entries, 0..entries.len(), number[..len].to_vec())?;
    debug_assert_eq!(open_blocks(&blocks[len..], entries.len()).err(), None);
    Some(blocks)
}

/// Appends a key, and updates the last key.
fn append_key<S: Sink>(keys: &mut S, last: &mut Key, key: Key) -> Result<(), Full> {
    let (bytes, len) = key.encode(last);
    keys.append(&bytes[..len])?;
    *last = key;
    Ok(())
}
