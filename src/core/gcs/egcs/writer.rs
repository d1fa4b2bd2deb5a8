//! Assigns records to segments and offsets, begins new segments, and finds segments that can be
//! removed. It plans writes but does none, so that the event loop and the simulation share it.

use super::log::{HardState, Record};
use super::segment::{self, HEADER_BYTES, Salt};
use crate::bounds;
use crate::ids::{GroupId, MemberId};
use std::collections::VecDeque;

/// An operation on a segment's file ([`segment::file_name`]). A step starts only when all earlier
/// ones are done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SegmentStep {
    /// Create the file with this many zeros, durable with its name. Not needed if the file was
    /// created ahead (see [`Writer::upcoming`]).
    Create {
        /// Number of the segment.
        segment: u64,
        /// Size of the file.
        bytes: u64,
    },
    /// Write at an offset.
    Write {
        /// Number of the segment.
        segment: u64,
        /// Offset in the file.
        offset: u64,
        /// The bytes to write.
        bytes: Vec<u8>,
    },
    /// Make the bytes that were written to the file durable.
    Sync {
        /// Number of the segment.
        segment: u64,
    },
}

/// Highest indexes in a segment, which decide when it can be removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Contents {
    /// Number of the segment.
    pub segment: u64,
    /// Highest index of an entry, 0 for none.
    pub entry_max: u64,
    /// Highest index of a checkpoint, 0 for none.
    pub checkpoint_max: u64,
}

/// State of the log's end.
#[derive(Debug)]
pub struct Writer {
    group: GroupId,
    member: MemberId,
    /// All segments. The current one is last.
    segments: VecDeque<Contents>,
    salt: Salt,
    /// Lowest index that an entry of the current segment may have.
    first_index: u64,
    /// Size of the current segment.
    size: u64,
    /// Normal size of new segments.
    segment_bytes: u64,
    /// Offset of the next record.
    offset: u64,
    /// The current segment is durable up to this offset.
    synced: u64,
    /// Number of the next record.
    number: u64,
    /// Index of the next entry, unless it supersedes another.
    next_index: u64,
    /// Newest hard state. Each segment begins with it, so that older segments can be removed.
    hard_state: HardState,
    /// Ticket, segment and end of appends that are not durable yet.
    pending: VecDeque<(u64, u64, u64)>,
}

/// The position at which a [`Writer`] continues.
#[derive(Debug)]
pub struct Position {
    /// All segments, oldest first; empty for a new log.
    pub segments: VecDeque<Contents>,
    /// Lowest index that an entry of the newest segment may have.
    pub first_index: u64,
    /// Size of the newest segment.
    pub size: u64,
    /// End of the last record in the newest segment.
    pub offset: u64,
    /// Number of the next record.
    pub number: u64,
    /// Index after the last entry.
    pub next_index: u64,
    /// Newest hard state.
    pub hard_state: HardState,
}

impl Writer {
    /// Continues at a position. Everything before it is durable.
    pub fn new(group: GroupId, member: MemberId, at: Position) -> Self {
        let current = at.segments.back().map_or(0, |c| c.segment);
        Self {
            group,
            member,
            salt: Salt::new(group, member, current),
            segments: at.segments,
            first_index: at.first_index,
            size: at.size,
            segment_bytes: bounds::LOG_SEGMENT_BYTES.get() as u64,
            offset: at.offset,
            synced: at.offset,
            number: at.number,
            next_index: at.next_index,
            hard_state: at.hard_state,
            pending: VecDeque::new(),
        }
    }

    /// Sets the size of new segments, instead of [`bounds::LOG_SEGMENT_BYTES`].
    pub fn set_segment_bytes(&mut self, bytes: u64) {
        self.segment_bytes = bytes;
    }

    /// Appends the steps to `steps` that make these records durable. Appends come in the order of
    /// their tickets. Several may be planned before the first is done, and one sync of a segment
    /// may then cover all of them.
    pub fn append(&mut self, ticket: u64, records: &[Record], steps: &mut Vec<SegmentStep>) {
        let mut buf = Vec::with_capacity(
            records
                .iter()
                .map(|r| segment::record_bytes(r.size_hint()))
                .sum(),
        );
        let mut start = self.offset;
        for record in records {
            let before = buf.len();
            segment::encode_record(record, self.salt, self.number, self.synced, &mut buf);
            let len = (buf.len() - before) as u64;
            let below = matches!(record, Record::Entry(e) if e.index < self.first_index);
            if below || self.offset + len > self.size {
                buf.truncate(before);
                self.flush(start, std::mem::take(&mut buf), steps);
                self.track_next(record);
                self.begin(len, steps);
                start = self.offset;
                segment::encode_record(record, self.salt, self.number, self.synced, &mut buf);
            }
            self.offset += len;
            self.number += 1;
            self.track(record);
        }
        self.flush(start, buf, steps);
        let segment = self.current();
        self.pending.push_back((ticket, segment, self.offset));
    }

    /// Records that an append, and all before it, are durable.
    pub fn durable(&mut self, ticket: u64) {
        while let Some(&(t, segment, end)) = self.pending.front() {
            if t > ticket {
                break;
            }
            if segment == self.current() {
                self.synced = end;
            }
            self.pending.pop_front();
        }
    }

    /// Number and normal size of the next segment, to create its file ahead. If
    /// [`SegmentStep::Create`] later asks for a larger file, it must be created again.
    pub fn upcoming(&self) -> (u64, u64) {
        (self.current() + 1, self.segment_bytes)
    }

    /// Bytes written to the current segment, and its size. They show when to create the next file.
    pub fn fill(&self) -> (u64, u64) {
        (self.offset, self.size)
    }

    /// Segments to remove, oldest first, when `first_index` is the lowest index that is needed.
    /// Entries below it and checkpoints below `first_index - 1` are not needed.
    pub fn compact(&mut self, first_index: u64) -> Vec<u64> {
        let mut gone = Vec::new();
        while self.segments.len() > 1 {
            let oldest = self.segments[0];
            if oldest.entry_max >= first_index || oldest.checkpoint_max + 1 >= first_index {
                break;
            }
            gone.push(oldest.segment);
            self.segments.pop_front();
        }
        gone
    }

    fn current(&self) -> u64 {
        self.segments.back().map_or(0, |c| c.segment)
    }

    fn flush(&mut self, start: u64, bytes: Vec<u8>, steps: &mut Vec<SegmentStep>) {
        if bytes.is_empty() {
            return;
        }
        let segment = self.current();
        steps.push(SegmentStep::Write {
            segment,
            offset: start,
            bytes,
        });
        steps.push(SegmentStep::Sync { segment });
    }

    /// Begins a segment with room for a record of `len` bytes. The previous segment is synced
    /// before, so only the last segment can be torn.
    fn begin(&mut self, len: u64, steps: &mut Vec<SegmentStep>) {
        if self.offset > self.synced && self.current() != 0 {
            // An earlier append to it is still in progress.
            steps.push(SegmentStep::Sync {
                segment: self.current(),
            });
        }
        bounds::LOG_SEGMENT_BYTES.note(self.current() > 1);
        let segment = self.current() + 1;
        self.salt = Salt::new(self.group, self.member, segment);
        self.segments.push_back(Contents {
            segment,
            entry_max: 0,
            checkpoint_max: 0,
        });
        let state = Record::HardState(self.hard_state);
        let mut bytes = Vec::new();
        let preamble = HEADER_BYTES + segment::record_bytes(state.size_hint());
        self.size = self.segment_bytes.max(preamble as u64 + len);
        self.first_index = self.next_index;
        self.synced = 0;
        steps.push(SegmentStep::Create {
            segment,
            bytes: self.size,
        });
        segment::Header {
            group: self.group,
            member: self.member,
            segment,
            first_index: self.first_index,
            first_record: self.number,
            size: self.size,
        }
        .encode(&mut bytes);
        segment::encode_record(&state, self.salt, self.number, 0, &mut bytes);
        self.number += 1;
        self.offset = bytes.len() as u64;
        steps.push(SegmentStep::Write {
            segment,
            offset: 0,
            bytes,
        });
    }

    /// Adjusts `next_index` for the record that begins a new segment, which may hold entries from
    /// there on.
    fn track_next(&mut self, record: &Record) {
        match record {
            Record::Entry(e) => self.next_index = self.next_index.min(e.index),
            Record::Restore(c, _) => self.next_index = c.index + 1,
            Record::HardState(_) | Record::Checkpoint(_) => {}
        }
    }

    fn track(&mut self, record: &Record) {
        let contents = self.segments.back_mut().expect("a segment was begun");
        match record {
            Record::Entry(e) => {
                contents.entry_max = contents.entry_max.max(e.index);
                self.next_index = e.index + 1;
            }
            Record::HardState(h) => self.hard_state = *h,
            Record::Checkpoint(c) => {
                contents.checkpoint_max = contents.checkpoint_max.max(c.index);
            }
            Record::Restore(c, h) => {
                contents.checkpoint_max = contents.checkpoint_max.max(c.index);
                self.hard_state = *h;
                self.next_index = c.index + 1;
            }
        }
    }
}
