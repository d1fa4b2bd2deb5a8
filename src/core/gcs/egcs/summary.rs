//! Summaries of old segments, so that a start need not read a long log.
//!
//! A summary is a file beside its segment. It has what [`super::recover`] takes from the records,
//! and a CRC32. It is only a cache: without a valid one, the segment itself is read.

use super::disk::Disk;
use super::log::{Checkpoint, Record};
use super::segment::{self, HEADER_BYTES, Header, Scan, SegmentEnd};
use crate::bounds;
use crate::codec::{Codec, fields, variants};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::io;

const SUFFIX: &str = ".summary";

/// Stands for some records of a segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Part {
    /// Consecutive entries of one term, and the size of their records.
    Entries {
        first: u64,
        last: u64,
        term: u64,
        bytes: u64,
    },
    /// A checkpoint without its state, or the last hard state.
    Other { kind: u8, payload: Vec<u8> },
}

variants!(Part {
    1 => Entries { first, last, term, bytes },
    2 => Other { kind, payload },
});

impl Part {
    fn of(record: &Record) -> Part {
        let (kind, mut payload) = (record.kind(), Vec::new());
        record.encode(&mut payload);
        Part::Other { kind, payload }
    }
}

/// The summary of a segment to which nothing more is written.
#[derive(Debug)]
pub(super) struct Summary {
    /// The segment's own header, which tells it from a segment of an earlier log.
    header: Vec<u8>,
    pub parts: Vec<Part>,
    /// Offset and number of the record after its last one.
    pub end: u64,
    pub number: u64,
}

fields!(Summary {
    header,
    parts,
    end,
    number
});

fn file_name(number: u64) -> String {
    segment::file_name(number) + SUFFIX
}

impl Summary {
    /// `None` if the segment is damaged.
    fn of(bytes: &Bytes) -> Option<Summary> {
        let header = Header::decode(bytes).filter(|header| header.size <= bytes.len() as u64)?;
        let mut scan = Scan::new(&header, bytes.slice(..header.size as usize));
        let (mut parts, mut hard_state) = (Vec::new(), None);
        let stateless = |checkpoint| Checkpoint {
            state: Bytes::new(),
            ..checkpoint
        };
        for found in scan.by_ref() {
            match found.record {
                Record::Entry(entry) => match parts.last_mut() {
                    Some(Part::Entries {
                        last, term, bytes, ..
                    }) if (last.checked_add(1), *term) == (Some(entry.index), entry.term) => {
                        (*last, *bytes) = (entry.index, *bytes + found.len);
                    }
                    _ => parts.push(Part::Entries {
                        first: entry.index,
                        last: entry.index,
                        term: entry.term,
                        bytes: found.len,
                    }),
                },
                Record::HardState(state) => hard_state = Some(state),
                Record::Checkpoint(c) => parts.push(Part::of(&Record::Checkpoint(stateless(c)))),
                Record::Restore(c, state) => {
                    hard_state = None;
                    parts.push(Part::of(&Record::Restore(stateless(c), state)));
                }
            }
        }
        parts.extend(hard_state.map(|state| Part::of(&Record::HardState(state))));
        let (SegmentEnd::Clean(end) | SegmentEnd::Torn(end)) = scan.end() else {
            return None;
        };
        Some(Summary {
            header: bytes[..HEADER_BYTES].to_vec(),
            parts,
            end,
            number: scan.number(),
        })
    }

    /// The summary of a segment and its header, if there is a valid one.
    pub(super) fn read(disk: &impl Disk, number: u64) -> Option<(Header, Summary)> {
        let bytes = disk.whole(&file_name(number)).ok()?;
        let (body, crc) = bytes.split_last_chunk()?;
        let body = Some(body).filter(|body| crc32fast::hash(body) == u32::from_le_bytes(*crc));
        let summary = Summary::decoded(body?)?;
        let name = segment::file_name(number);
        let header = Header::decode(&summary.header)?;
        let is_current = disk.read(&name, 0, HEADER_BYTES).ok()? == summary.header
            && disk.size(&name).ok()? >= header.size;
        is_current.then_some((header, summary))
    }
}

/// Whether the writer has begun a segment. The file may have been created ahead.
fn is_begun(disk: &impl Disk, number: u64) -> bool {
    let bytes = disk.read(&segment::file_name(number), 0, HEADER_BYTES);
    let header = bytes.ok().and_then(|bytes| Header::decode(&bytes));
    header.is_some_and(|header| header.segment == number)
}

/// Writes the missing summaries of all but the `newest` segments, and removes those whose segments
/// are gone. It may run beside the log's writer.
pub fn renew(disk: &impl Disk, newest: usize) -> io::Result<()> {
    let names = disk.list()?;
    let segments = Vec::from_iter(names.iter().filter_map(|name| segment::parse_name(name)));
    let summarized = |name: &String| segment::parse_name(name.strip_suffix(SUFFIX)?);
    let summaries = BTreeSet::from_iter(names.iter().filter_map(summarized));
    for number in &summaries {
        if segments.binary_search(number).is_err() {
            disk.remove(&file_name(*number))?;
        }
    }
    let old = &segments[..segments.len().saturating_sub(newest)];
    bounds::LOG_SEGMENTS_READ.note(!old.is_empty());
    for &number in old.iter().filter(|number| !summaries.contains(number)) {
        // The writer completes a segment before it begins the next.
        if !is_begun(disk, number + 1) {
            continue;
        }
        let summary = Summary::of(&disk.whole(&segment::file_name(number))?);
        // An empty file keeps a damaged segment from being read again and again.
        let mut bytes = summary.as_ref().map_or_else(Vec::new, Codec::encoded);
        bytes.extend(
            summary
                .map(|_| crc32fast::hash(&bytes).to_le_bytes())
                .into_iter()
                .flatten(),
        );
        let name = file_name(number);
        disk.create(&name, bytes.len() as u64)?;
        disk.write_at(&name, 0, &bytes)?;
        disk.sync(&name)?;
    }
    Ok(())
}
