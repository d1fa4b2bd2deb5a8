//! Changesets and their fragments. The first byte of an input says which of the two follows.

use crate::allocation::at_most;
use pgr_core::changeset::compress::Opened;
use pgr_core::changeset::decode::Changeset;
use pgr_core::changeset::encode::Builder;
use pgr_core::changeset::entry::{
    Entry, IndexEntries, ReplOrigin, SequenceChange, TruncateOptions, Update,
};
use pgr_core::changeset::error::DecodeError;
use pgr_core::changeset::fragment::{
    self, COUNTED_BYTES, Counted, FRAGMENT_HEADER_BYTES, FragmentsOf,
};
use pgr_core::changeset::header::{FLAG_SCHEMA, Header};
use pgr_core::changeset::outline::Outline;
use pgr_core::changeset::schema::SchemaStep;
use pgr_core::changeset::sink::Full;
use pgr_core::changeset::{Key, LockMode};
use pgr_core::ids::{Gid, GroupId, Incarnation, MemberId, Oid};
use pgr_core::row::tuple::{Bitmap, TupleBytes};
use pgr_core::writeset::key::{KEY_LOCK_ONLY, KEY_RELATION, KEY_UNIQUE};
use std::ops::Range;

const CHANGESET: u8 = 0;
const FRAGMENT: u8 = 1;
/// The checksum of a changeset, which covers all that follows it.
const CHECKSUM: Range<usize> = 2..6;
/// LZ4 makes no more bytes than these out of one.
const RATIO_MAX: usize = 255;

type Plain = Builder<Vec<u8>>;

pub fn check(input: &[u8]) -> bool {
    match input {
        [CHANGESET, bytes @ ..] => check_changeset(bytes.to_vec()),
        [FRAGMENT, bytes @ ..] => check_fragment(bytes.to_vec()),
        _ => false,
    }
}

fn check_changeset(mut bytes: Vec<u8>) -> bool {
    if let Some(covered) = bytes.get(CHECKSUM.end..) {
        let checksum = crc32fast::hash(covered);
        bytes[CHECKSUM].copy_from_slice(&checksum.to_le_bytes());
    }
    let Ok(parsed) = at_most(0, || Changeset::parse(&bytes)) else {
        return false;
    };
    let damaged = with_last_bit_changed(&bytes);
    assert_eq!(
        Changeset::parse(&damaged).err(),
        Some(DecodeError::Checksum)
    );

    // A helper gets the outline from the coordinator, and checks nothing again.
    let outline = Outline::from_bits(parsed.outline().to_bits());
    let changeset = Changeset::reopen(&bytes, outline).expect("it was accepted");
    let Ok(opened) = at_most(RATIO_MAX * bytes.len(), || changeset.open()) else {
        assert!(changeset.is_compressed(), "plain entries were checked");
        return false;
    };
    assert_eq!(opened.bytes().len(), changeset.entries_bytes());
    let (mut replorigin, mut fragments) = (None, None);
    for entry in opened.entries() {
        match entry.expect("open entries can be read") {
            Entry::ReplOrigin(found) => replorigin = Some(found),
            Entry::Fragments(found) => fragments = Some(found),
            other => assert!(other.is_about_rows() || !outline.has_only_rows()),
        }
    }
    assert_eq!(changeset.replorigin(), replorigin);
    assert_eq!(changeset.fragments(), fragments);

    let (mut builder, wanted) = rebuild(&opened);
    for key in changeset.keys() {
        builder.key(key).expect("room");
    }
    // A builder leaves out a key that a recent one implies.
    let has_all_keys = builder.counts().0 as usize == changeset.keys().count();
    let (header, keys, entries) = builder.finish(*changeset.header());
    assert_eq!(entries, wanted);
    // What is accepted has one encoding, but for the choices of a compressor.
    if has_all_keys && wanted == opened.bytes() && !changeset.is_compressed() {
        assert_eq!([&header[..], &keys, &entries].concat(), bytes);
    }
    true
}

fn check_fragment(mut bytes: Vec<u8>) -> bool {
    let Some(head) = at_most(0, || fragment::fragment_head(&bytes)) else {
        return false;
    };
    let (header, rest) = bytes.split_at_mut(FRAGMENT_HEADER_BYTES);
    header.copy_from_slice(&fragment::fragment_header(head, rest));
    assert_eq!(fragment::fragment_head(&bytes), Some(head));

    let bound = RATIO_MAX * bytes.len();
    let changes_schema = at_most(bound, || fragment::begins_schema_change(&bytes));
    let all = Counted {
        number: head.number,
        bytes: head.bytes,
    };
    assert!(fragment::open(with_last_bit_changed(&bytes), all).is_err());
    let Ok(opened) = at_most(bound, || fragment::open(&bytes[..], all)) else {
        return false;
    };
    assert_eq!(opened.bytes().len(), head.bytes as usize);
    let is_step = |entry| matches!(entry, Ok(Entry::Schema(_)));
    assert!(!changes_schema || opened.entries().any(is_step));
    let is_whole = opened.entries().all(|entry| entry.is_ok());
    if is_whole {
        let (builder, wanted) = rebuild(&opened);
        assert_eq!(builder.into_sinks().1, wanted);
    }
    is_whole
}

fn with_last_bit_changed(bytes: &[u8]) -> Vec<u8> {
    let mut changed = bytes.to_vec();
    *changed.last_mut().expect("it has a header") ^= 1;
    changed
}

/// Gives the entries to a builder. Returns it, and the bytes that it must have written for them.
fn rebuild(opened: &Opened<'_>) -> (Plain, Vec<u8>) {
    let mut builder = Builder::new(Vec::new(), Vec::new());
    let mut wanted = opened.bytes().to_vec();
    for entry in opened.entries() {
        let entry = entry.expect("it was read before");
        let start = builder.entries_bytes();
        add(&mut builder, entry).expect("room");
        let end = builder.entries_bytes();
        match entry {
            // A builder does not open the open relation again.
            Entry::Relation { .. } if end == start => {
                let mut alone = Builder::new(Vec::new(), Vec::new());
                add(&mut alone, entry).expect("room");
                wanted.drain(start..start + alone.entries_bytes());
            }
            // It lists only the fragments that it has sent itself, which are none.
            Entry::Fragments(list) => {
                let listed = list.counted().count() * COUNTED_BYTES;
                wanted.drain(end..end + listed);
                wanted[end - size_of::<u32>()..end].fill(0);
            }
            _ => {}
        }
    }
    (builder, wanted)
}

fn add(builder: &mut Plain, entry: Entry<'_>) -> Result<(), Full> {
    match entry {
        Entry::Relation {
            oid,
            fingerprint,
            natts,
        } => builder.relation(oid, fingerprint, natts),
        Entry::Insert(row, None) => builder.insert(&row),
        Entry::Insert(row, Some(indexes)) => builder.insert_indexed(&row, &indexes),
        Entry::Update(update) => builder.update(&update),
        Entry::Delete(identity) => builder.delete(&identity),
        Entry::Batch(rows) => builder.batch(rows),
        Entry::Leave(identity) => builder.leave(&identity),
        Entry::Xmin(xmin) => builder.xmin(xmin),
        Entry::Truncate(oids, options) => {
            builder.truncate(&oids.map(|oid| oid.0).collect::<Vec<_>>(), options)
        }
        Entry::Notify { channel, payload } => builder.notify(channel, payload),
        Entry::Message { prefix, content } => builder.message(prefix, content),
        Entry::LargeObject { oid, owner, acl } => builder.large_object(oid, owner, acl),
        Entry::LargeObjectGone(oid) => builder.large_object_gone(oid),
        Entry::Sequence { oid, change } => builder.sequence(oid, change),
        Entry::Schema(step) => builder.schema(step),
        Entry::ReplOrigin(replorigin) => builder.replorigin(replorigin),
        Entry::Fragments(list) => builder.fragments(list.of),
    }
}

const HEADER: Header = Header {
    flags: 0,
    group: GroupId(77),
    origin: MemberId(2),
    incarnation: Incarnation(7),
    isolation: 1,
    xid: 0x1_0000_0301,
    snapshot_gid: Gid(41),
    commit_ts: 5,
    database: Oid(16384),
};
const TABLE: Oid = Oid(16390);
const SENDER: FragmentsOf = FragmentsOf {
    worker: 3,
    ticket: 9,
};

pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for fill in [rows, many_rows, beside_rows, schema_change] {
        let filled = || {
            let mut builder = Builder::new(Vec::new(), Vec::new());
            fill(&mut builder).expect("room");
            builder
        };
        let mut sending = filled();
        let taken = sending.take_entries(Vec::new(), []);
        let (head, range) = taken.fragment(0, SENDER);
        for compresses in [false, true] {
            let rest = taken.written(range.clone(), compresses);
            let header = fragment::fragment_header(head, &rest);
            seeds.push([&[FRAGMENT][..], &header, &rest].concat());
        }
        sending.fragments(SENDER).expect("room");
        let flagged = Header {
            flags: FLAG_SCHEMA,
            ..HEADER
        };
        for (header, keys, entries) in [
            filled().finish(HEADER),
            filled().finish_compressed(HEADER),
            sending.finish(flagged),
        ] {
            seeds.push([&[CHANGESET][..], &header, &keys, &entries].concat());
        }
    }
    seeds.dedup();
    seeds
}

fn row<'a>(natts: u16, bitmap: Option<&'a [u8]>, data: &'a [u8]) -> TupleBytes<'a> {
    TupleBytes {
        natts,
        bitmap,
        data,
    }
}

fn rows(builder: &mut Plain) -> Result<(), Full> {
    for (hash, flags) in (1..).zip([0, KEY_UNIQUE, KEY_RELATION | KEY_LOCK_ONLY]) {
        builder.key(Key {
            hash,
            lock_gid: Gid(40 - hash / 2),
            relation: TABLE.0,
            mode: LockMode::Update,
            flags,
        })?;
    }
    let (identity, whole) = (
        row(1, None, b"\x05\0\0\0"),
        row(3, None, b"\x01\0\0\0\x09abc"),
    );
    let (changed, new) = (Bitmap(&[0b10]), row(3, Some(&[0b10]), b"\x0bnew!"));
    let indexes = IndexEntries {
        digest: 7,
        values: row(2, None, b"\x01\x09ABC"),
    };
    builder.relation(TABLE, 0xfeed, 3)?;
    builder.insert(&whole)?;
    builder.insert_indexed(&whole, &indexes)?;
    for indexes in [None, Some(indexes)] {
        for is_exclusive in [false, true] {
            builder.update(&Update {
                identity,
                changed,
                new,
                indexes,
                is_exclusive,
            })?;
        }
    }
    builder.delete(&identity)?;
    builder.leave(&identity)?;
    builder.batch([whole, new].into_iter())
}

fn many_rows(builder: &mut Plain) -> Result<(), Full> {
    (0..8).try_for_each(|_| rows(builder))
}

fn beside_rows(builder: &mut Plain) -> Result<(), Full> {
    let cascade = TruncateOptions {
        cascade: true,
        restart_identity: false,
    };
    builder.truncate(&[TABLE.0, 16400], TruncateOptions::default())?;
    builder.truncate(&[TABLE.0], cascade)?;
    builder.notify(c"news", c"first")?;
    builder.message(c"prefix", b"content")?;
    builder.large_object(Oid(16500), c"owner", Some(b"=r/owner\0"))?;
    builder.large_object_gone(Oid(16501))?;
    let take = SequenceChange::Take {
        want: 32,
        slot: 1,
        ticket: 2,
    };
    builder.sequence(TABLE, take)?;
    let (last, called) = (100, true);
    builder.sequence(TABLE, SequenceChange::Set { last, called })?;
    builder.replorigin(ReplOrigin {
        name: c"pg_16400",
        lsn: 0x1_6b37_4d48,
        timestamp: 7,
    })
}

fn schema_change(builder: &mut Plain) -> Result<(), Full> {
    builder.schema(SchemaStep::Lock {
        class: Oid(1259),
        object: TABLE,
        mode: 8,
    })?;
    builder.schema(SchemaStep::Setting {
        assignment: c"search_path=public",
    })?;
    builder.schema(SchemaStep::HasRows {
        question: Gid(40),
        member: 2,
        rows: 3,
        sum: 4,
    })?;
    builder.schema(SchemaStep::Invalidate { relation: TABLE })
}
