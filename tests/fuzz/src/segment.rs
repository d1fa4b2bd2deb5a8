//! The group log, as a start reads it. An input has the files of its segments.

use crate::allocation::at_most;
use bytes::Bytes;
use pgr_core::gcs::egcs::disk::Disk;
use pgr_core::gcs::egcs::log::{Checkpoint, Entry, EntryKind, HardState, Record};
use pgr_core::gcs::egcs::mem_disk::MemDisk;
use pgr_core::gcs::egcs::recover::{self, LogError, Recovered};
use pgr_core::gcs::egcs::segment::{
    self, Found, HEADER_BYTES, Header, RECORD_HEADER_BYTES, Salt, SegmentEnd,
};
use pgr_core::gcs::egcs::writer::Writer;
use pgr_core::ids::{Gid, GroupId, MemberId};
use std::ops::Range;

const GROUP: GroupId = GroupId(77);
const ME: MemberId = MemberId(3);
const SEGMENT_BYTES: u64 = 512;

/// The checksum of a segment's header, which covers the rest of the header.
const HEADER_CHECKSUM: Range<usize> = 12..16;
/// Fields of a record's header. The checksum covers the rest of the record.
const CHECKSUM: Range<usize> = 0..4;
const LENGTH: Range<usize> = 4..8;
const SALT: Range<usize> = 8..16;
const NUMBER: Range<usize> = 16..24;
const KIND: usize = 28;
/// Bytes without a meaning. If an input sets them, the record keeps its own number, or its own
/// checksum.
const KEEPS_NUMBER: usize = 30;
const KEEPS_CHECKSUM: usize = 31;

pub fn check(input: &[u8]) -> bool {
    let disk = MemDisk::new();
    let mut number = 1;
    for part in crate::parts(input) {
        let mut file = part.to_vec();
        number = seal(&mut file).unwrap_or(number);
        let name = segment::file_name(number);
        disk.create(&name, 0).expect("memory");
        disk.write_at(&name, 0, &file).expect("memory");
        number = number.wrapping_add(1);
    }
    let mut see = |header: &Header, found: &Found| assert_canonical(&disk, header, found);
    let checked = recover::check(&disk, GROUP, ME, &mut see);
    let bound = 4096 + 64 * input.len();
    let (log, mut writer) = match at_most(bound, || recover::recover(&disk, GROUP, ME)) {
        Ok(recovered) => recovered,
        Err(LogError::Damaged { .. }) => return false,
        Err(error) => panic!("{error}"),
    };
    assert_same(&checked.expect("it has recovered").0, &log);
    assert_consistent(&log);

    // A crash right after the start loses nothing more.
    let (again, segments) = recover::check(&disk, GROUP, ME, &mut |_, _| ()).expect("again");
    assert_same(&again, &log);
    std::assert_matches!(segments.last().map(|s| s.end), Some(SegmentEnd::Clean(_)));

    // The writer goes on where the reader has ended.
    if let (Some(&(_, term)), false) = (log.terms.last(), log.marks.is_empty()) {
        let next = entry(log.last_index + 1, term);
        writer.set_segment_bytes(SEGMENT_BYTES);
        append(&disk, &mut writer, 1, &[Record::Entry(next.clone())]);
        let (longer, _) = recover::recover(&disk, GROUP, ME).expect("one more entry");
        assert_eq!(longer.tail.back(), Some(&next));
    }
    true
}

/// Gives a file the checksums, salts and numbers that a fuzzer can't guess. Returns the number of
/// its segment, if it has a header.
fn seal(file: &mut [u8]) -> Option<u64> {
    let checksum = crc32fast::hash(file.get(HEADER_CHECKSUM.end..HEADER_BYTES)?);
    file[HEADER_CHECKSUM].copy_from_slice(&checksum.to_le_bytes());
    let header = Header::decode(file)?;
    let any = encoded(&header, &Record::HardState(HardState::default()));
    let (mut at, mut number) = (HEADER_BYTES, header.first_record);
    while let Some(head) = file.get(at..at + RECORD_HEADER_BYTES) {
        let payload = u32::from_le_bytes(head[LENGTH].try_into().expect("four bytes"));
        let length = segment::record_bytes(payload as usize);
        let Some(record) = file.get_mut(at..at + length).filter(|r| r[KIND] != 0) else {
            at += 8;
            continue;
        };
        record[SALT].copy_from_slice(&any[SALT]);
        if record[KEEPS_NUMBER] == 0 {
            record[NUMBER].copy_from_slice(&number.to_le_bytes());
        }
        if record[KEEPS_CHECKSUM] == 0 {
            let checksum = crc32fast::hash(&record[CHECKSUM.end..]);
            record[CHECKSUM].copy_from_slice(&checksum.to_le_bytes());
        }
        (at, number) = (at + length, number.wrapping_add(1));
    }
    Some(header.segment)
}

fn encoded(header: &Header, record: &Record) -> Vec<u8> {
    let (salt, mut bytes) = (Salt::new(GROUP, ME, header.segment), Vec::new());
    segment::encode_record(record, salt, 0, 0, &mut bytes);
    bytes
}

/// The payload of a record is what the encoder writes for its value.
fn assert_canonical(disk: &MemDisk, header: &Header, found: &Found) {
    let name = segment::file_name(header.segment);
    let stored = disk
        .read(&name, found.offset, found.len as usize)
        .expect("memory");
    let mut payload = Vec::new();
    found.record.encode(&mut payload);
    assert_eq!(stored[KIND], found.record.kind());
    assert_eq!(stored[LENGTH], (payload.len() as u32).to_le_bytes());
    assert!(stored[RECORD_HEADER_BYTES..].starts_with(&payload));
}

/// What [`Recovered`] promises.
fn assert_consistent(log: &Recovered) {
    let indexes = log.tail.iter().rev().map(|entry| entry.index);
    assert!(indexes.eq((0..=log.last_index).rev().take(log.tail.len())));
    assert!(log.marks.iter().all(|mark| mark.index <= log.last_index));
    assert!(log.terms.is_sorted_by(|a, b| a.0 < b.0));
    if !log.marks.is_empty() {
        assert!(log.hard_state.commit <= log.last_index);
    }
}

fn assert_same(a: &Recovered, b: &Recovered) {
    assert_eq!((a.hard_state, a.last_index), (b.hard_state, b.last_index));
    assert_eq!((&a.marks, &a.terms, &a.tail), (&b.marks, &b.terms, &b.tail));
}

fn entry(index: u64, term: u64) -> Entry {
    Entry {
        index,
        term,
        kind: EntryKind::Batch,
        data: Bytes::from_static(b"messages"),
    }
}

fn append(disk: &MemDisk, writer: &mut Writer, ticket: u64, records: &[Record]) {
    let mut steps = Vec::new();
    writer.append(ticket, records, &mut steps);
    recover::perform(disk, &steps).expect("memory");
    writer.durable(ticket);
}

/// One log after each of its appends, and at last without its oldest segments.
pub fn seeds() -> Vec<Vec<u8>> {
    let entry = |index, term| Record::Entry(entry(index, term));
    let state = |term, commit| HardState {
        term,
        vote: 3,
        commit,
    };
    let checkpoint = |index, term| Checkpoint {
        index,
        term,
        ..Checkpoint::birth(ME, "here:1", Gid(index), Bytes::from_static(b"state"))
    };
    let appends = [
        vec![Record::Restore(checkpoint(1, 1), state(1, 1))],
        vec![Record::HardState(state(2, 1)), entry(2, 2)],
        vec![
            entry(3, 2),
            entry(4, 2),
            Record::Checkpoint(checkpoint(3, 2)),
        ],
        vec![Record::HardState(state(5, 3)), entry(4, 5), entry(5, 5)],
        vec![
            Record::Restore(checkpoint(20, 6), state(6, 20)),
            entry(21, 6),
        ],
    ];
    let (disk, mut writer) = (MemDisk::new(), recover::new_log(GROUP, ME));
    writer.set_segment_bytes(SEGMENT_BYTES);
    let files = || {
        let names = disk.list().expect("memory");
        crate::join(names.iter().map(|name| disk.whole(name).expect("memory")))
    };
    let mut seeds = Vec::new();
    for (ticket, records) in (1..).zip(appends) {
        append(&disk, &mut writer, ticket, &records);
        seeds.push(files());
    }
    for gone in writer.compact(21) {
        disk.remove(&segment::file_name(gone)).expect("memory");
    }
    seeds.push(files());
    seeds
}
