//! Reads entries and checkpoints that are no longer in memory from the segments.

use super::disk::Disk;
use super::log::{Checkpoint, Entry, Record};
use super::recover::CheckpointMark;
use super::segment::{self, HEADER_BYTES, Header, Salt, Scan};
use crate::bounds;
use crate::ids::{GroupId, MemberId};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io;

/// Where a scan has found a record.
#[derive(Clone, Copy, Debug)]
pub struct RecordPosition {
    /// Number of its segment.
    pub segment: u64,
    /// Offset in the segment.
    pub offset: u64,
    /// Size in the segment.
    pub len: u64,
}

/// Reads durable parts of the log. A call blocks while it reads a segment.
pub trait LogReader {
    /// The entry with this index and term, and some entries after it from the same segment.
    /// `high` is the first index that is not wanted.
    fn entries(&self, low: u64, term: u64, high: u64) -> io::Result<Vec<Entry>>;
    /// The checkpoint that the mark describes.
    fn checkpoint(&self, mark: CheckpointMark) -> io::Result<Checkpoint>;
    /// Frees the entries that it keeps for later calls.
    fn release(&mut self);
}

/// The entries that a segment had when it was read, by index.
struct KeptSegment {
    number: u64,
    entries: BTreeMap<u64, Entry>,
}

impl KeptSegment {
    /// The entry with this index and term, and those that follow it without a gap.
    fn run(&self, low: u64, term: u64, high: u64) -> Option<Vec<Entry>> {
        self.entries.get(&low).filter(|e| e.term == term)?;
        let count = bounds::READ_RUN_ENTRIES_MAX.cap((high - low) as usize);
        let wanted = self.entries.range(low..high).take(count);
        let run = (wanted.zip(low..)).take_while(|((index, _), next)| *index == next);
        Some(run.map(|((_, entry), _)| entry.clone()).collect())
    }

    fn ends_just_before(&self, index: u64) -> bool {
        (self.entries.last_key_value()).is_some_and(|(last, _)| last + 1 == index)
    }
}

/// A log reader for a directory.
pub struct DiskReader<D> {
    disk: D,
    group: GroupId,
    member: MemberId,
    /// The segments in which entries were found, the most recently used one first.
    kept: RefCell<VecDeque<KeptSegment>>,
    /// The headers that were read, by segment. A log may have thousands, and they never change.
    headers: RefCell<BTreeMap<u64, Header>>,
}

impl<D: Disk> DiskReader<D> {
    /// A reader for the log of this member.
    pub fn new(disk: D, group: GroupId, member: MemberId) -> Self {
        Self {
            disk,
            group,
            member,
            kept: RefCell::default(),
            headers: RefCell::default(),
        }
    }

    /// Headers of all segments, oldest first.
    pub fn headers(&self) -> io::Result<Vec<Header>> {
        let mut known = self.headers.take();
        let mut headers = self.headers.borrow_mut();
        for name in self.disk.list()? {
            let Some(number) = segment::parse_name(&name) else {
                continue;
            };
            let header = match known.remove(&number) {
                // A segment that was prepared for later use has no header yet.
                None => Header::decode(&self.disk.read(&name, 0, HEADER_BYTES)?),
                known => known,
            };
            let is_ours =
                |h: &Header| (h.group, h.member, h.segment) == (self.group, self.member, number);
            headers.extend(header.filter(is_ours).map(|header| (number, header)));
        }
        Ok(headers.values().copied().collect())
    }

    /// The records of a segment.
    pub fn scan(&self, header: &Header) -> io::Result<Scan> {
        let name = segment::file_name(header.segment);
        Ok(Scan::new(header, self.disk.whole(&name)?))
    }

    /// Reads a single record. `None` if it can't be read, or is damaged.
    pub fn record(&self, at: RecordPosition) -> Option<Record> {
        let name = segment::file_name(at.segment);
        let bytes = self.disk.read(&name, at.offset, at.len as usize).ok()?;
        segment::decode_record(
            &bytes.into(),
            Salt::new(self.group, self.member, at.segment),
        )
    }

    fn cached(&self, low: u64, term: u64, high: u64) -> Option<Vec<Entry>> {
        let mut kept = self.kept.borrow_mut();
        let (at, run) = (kept.iter().enumerate())
            .find_map(|(at, segment)| Some((at, segment.run(low, term, high)?)))?;
        kept.make_contiguous()[..=at].rotate_right(1);
        Some(run)
    }

    /// Keeps a segment that was read for the entry `low`. Whoever asked for that entry is done with
    /// the segment before it, so a single member that catches up costs the memory of one segment. A
    /// second member that is still in that segment has it read again.
    fn keep(&self, segment: KeptSegment, low: u64) {
        let mut kept = self.kept.borrow_mut();
        kept.retain(|other| other.number != segment.number && !other.ends_just_before(low));
        kept.push_front(segment);
        let count = bounds::READ_SEGMENTS_KEPT.cap(kept.len());
        kept.truncate(count);
    }
}

impl<D: Disk> LogReader for DiskReader<D> {
    fn entries(&self, low: u64, term: u64, high: u64) -> io::Result<Vec<Entry>> {
        if let Some(run) = self.cached(low, term, high) {
            return Ok(run);
        }
        let headers = self.headers()?;
        for header in headers.iter().rev().filter(|h| h.first_index <= low) {
            let mut entries = BTreeMap::new();
            for found in self.scan(header)? {
                if let Record::Entry(e) = found.record {
                    // A new entry supersedes those after it.
                    entries.split_off(&e.index);
                    entries.insert(e.index, e);
                }
            }
            let segment = KeptSegment {
                number: header.segment,
                entries,
            };
            if let Some(run) = segment.run(low, term, high) {
                self.keep(segment, low);
                return Ok(run);
            }
        }
        let what = format!("entry {low} of term {term} is not in the group log");
        Err(io::Error::new(io::ErrorKind::NotFound, what))
    }

    fn checkpoint(&self, mark: CheckpointMark) -> io::Result<Checkpoint> {
        let headers = self.headers()?;
        // A checkpoint is written after its entry, so it is in the same segment or a later one.
        let at = headers.iter().rposition(|h| h.first_index <= mark.index);
        for header in &headers[at.unwrap_or(0)..] {
            for found in self.scan(header)? {
                if let Record::Checkpoint(c) | Record::Restore(c, _) = found.record
                    && (c.index, c.term, c.gid) == (mark.index, mark.term, mark.gid)
                {
                    return Ok(c);
                }
            }
        }
        let what = format!("checkpoint {} is not in the group log", mark.index);
        Err(io::Error::new(io::ErrorKind::NotFound, what))
    }

    fn release(&mut self) {
        self.kept.get_mut().clear();
    }
}
