//! Reads the log at start. A torn tail is cut off; a damaged log is refused.

use super::disk::Disk;
use super::log::{Checkpoint, Entry, EntryKind, HardState, Record};
use super::segment::{self, HEADER_BYTES, Header, Scan, SegmentEnd};
use super::summary::{Part, Summary};
use super::writer::{Contents, Position, SegmentStep, Writer};
use crate::bounds;
use crate::ids::{Gid, GroupId, MemberId};
use bytes::Bytes;
use std::collections::VecDeque;
use std::io;

/// The log can't be used. The error names the file, and the offset if there is one.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// A read or a write failed.
    #[error("group log file \"{file}\": {error}")]
    Io {
        /// The file.
        file: String,
        /// The error of the operating system.
        error: io::Error,
    },
    /// Bytes that were durable are missing or changed.
    #[error("group log file \"{file}\" is damaged at byte {offset}: {what}")]
    Damaged {
        /// The file.
        file: String,
        /// Offset in the file.
        offset: u64,
        /// Description of the damage.
        what: String,
    },
}

/// A checkpoint in the log, without its state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CheckpointMark {
    /// Last entry that is fully included.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// Last GID of its state.
    pub gid: Gid,
    /// Bytes of entries in the log when it was written, from an arbitrary starting point.
    pub log_bytes: u64,
    /// See [`Checkpoint::refers_to`].
    pub refers_to: Option<u64>,
}

impl CheckpointMark {
    /// The mark of a checkpoint that is written after so many bytes of entries.
    pub(super) fn of(checkpoint: &Checkpoint, log_bytes: u64) -> CheckpointMark {
        CheckpointMark {
            index: checkpoint.index,
            term: checkpoint.term,
            gid: checkpoint.gid,
            log_bytes,
            refers_to: checkpoint.refers_to,
        }
    }
}

/// Content of a recovered log.
#[derive(Debug, Default)]
pub struct Recovered {
    /// Newest hard state.
    pub hard_state: HardState,
    /// Checkpoints, oldest first. The log has all entries after the oldest one.
    pub marks: Vec<CheckpointMark>,
    /// Index and term of each entry at which the term changes, beginning with the oldest
    /// checkpoint.
    pub terms: Vec<(u64, u64)>,
    /// Index of the last entry. Without entries it is that of the oldest checkpoint, or 0 in an
    /// empty log.
    pub last_index: u64,
    /// The last entries, without gaps up to `last_index`, as many as fit the cache.
    pub tail: VecDeque<Entry>,
    /// Bytes of the records with entries.
    pub log_bytes: u64,
}

/// Creates the log of a group's first member, with the group's first checkpoint.
pub fn create(
    disk: &impl Disk,
    group: GroupId,
    member: MemberId,
    birth: Checkpoint,
) -> Result<(), LogError> {
    let mut writer = new_log(group, member);
    let hard_state = HardState {
        term: birth.term,
        vote: 0,
        commit: birth.index,
    };
    let mut steps = Vec::new();
    writer.append(1, &[Record::Restore(birth, hard_state)], &mut steps);
    perform(disk, &steps)
}

/// Creates the log of a member that joins. It must exist before the identity file names the
/// member's number, because an identity without its log must never be used again.
pub fn create_empty(disk: &impl Disk, group: GroupId, member: MemberId) -> Result<(), LogError> {
    let mut steps = Vec::new();
    let nothing = Record::HardState(HardState::default());
    new_log(group, member).append(1, &[nothing], &mut steps);
    perform(disk, &steps)
}

/// Maximum number of bytes that a disk writes at once.
const BLOCK_BYTES: u64 = 4096;
/// No log counts so far: segments, records or entries. So adding to a stored number can't overflow.
const NUMBER_MAX: u64 = 1 << 62;
/// Size of a log's first segment, which has little content.
const FIRST_BYTES: u64 = 4 << 10;

/// The writer of a log that has no segment yet.
#[must_use]
pub fn new_log(group: GroupId, member: MemberId) -> Writer {
    let mut writer = Writer::new(
        group,
        member,
        Position {
            segments: VecDeque::new(),
            first_index: 1,
            size: 0,
            offset: 0,
            number: 1,
            next_index: 1,
            hard_state: HardState::default(),
        },
    );
    writer.set_segment_bytes(FIRST_BYTES);
    writer
}

/// Carries out the steps immediately.
pub fn perform(disk: &impl Disk, steps: &[SegmentStep]) -> Result<(), LogError> {
    for step in steps {
        let (segment, done) = match step {
            SegmentStep::Create { segment, bytes } => {
                (segment, disk.create(&segment::file_name(*segment), *bytes))
            }
            SegmentStep::Write {
                segment,
                offset,
                bytes,
            } => (
                segment,
                disk.write_at(&segment::file_name(*segment), *offset, bytes),
            ),
            SegmentStep::Sync { segment } => (segment, disk.sync(&segment::file_name(*segment))),
        };
        done.map_err(|e| io_error(*segment, e))?;
    }
    Ok(())
}

/// Reads the log of a member and cuts off a torn tail. Returns the content and the writer that
/// continues. A segment that has a summary is not read, so damage in it shows only when it is used.
pub fn recover(
    disk: &impl Disk,
    group: GroupId,
    member: MemberId,
) -> Result<(Recovered, Writer), LogError> {
    let mut fold = Fold::default();
    let summary = |number| Summary::read(disk, number);
    let segments = walk(disk, (group, member), &mut fold, summary, &mut |_, _| ())?;
    let recovered = fold.finish(&segments)?;
    let Some(last) = segments.last() else {
        return Err(damaged(1, 0, "the group log is missing"));
    };
    secure(disk, last).map_err(|e| io_error(last.header.segment, e))?;
    let (SegmentEnd::Clean(offset) | SegmentEnd::Torn(offset) | SegmentEnd::Damaged(offset)) =
        last.end;
    let writer = Writer::new(
        group,
        member,
        Position {
            segments: segments.iter().map(|s| s.contents).collect(),
            first_index: last.header.first_index,
            size: last.header.size,
            offset,
            number: last.number,
            next_index: recovered.last_index + 1,
            hard_state: recovered.hard_state,
        },
    );
    Ok((recovered, writer))
}

/// Reads the whole log without changing it. Calls `see` with each record.
pub fn check(
    disk: &impl Disk,
    group: GroupId,
    member: MemberId,
    see: &mut dyn FnMut(&Header, &segment::Found),
) -> Result<(Recovered, Vec<Segment>), LogError> {
    let mut fold = Fold::default();
    let segments = walk(disk, (group, member), &mut fold, |_| None, see)?;
    let recovered = fold.finish(&segments)?;
    Ok((recovered, segments))
}

/// A segment that was read.
#[derive(Debug)]
pub struct Segment {
    /// Its header.
    pub header: Header,
    /// Highest indexes in the segment.
    pub contents: Contents,
    /// The end of its records.
    pub end: SegmentEnd,
    /// Offset and bytes of the records that no later record says to be durable. Only for the last
    /// segment.
    unproven: (u64, Bytes),
    /// Number of the record after its last one.
    pub number: u64,
}

/// Reads all segments in order, or their summaries, and calls `see` with each record that it reads.
/// Every error except a torn tail in the last segment stops the start.
fn walk(
    disk: &impl Disk,
    (group, member): (GroupId, MemberId),
    fold: &mut Fold,
    summary: impl Fn(u64) -> Option<(Header, Summary)>,
    see: &mut dyn FnMut(&Header, &segment::Found),
) -> Result<Vec<Segment>, LogError> {
    let dir = |error| LogError::Io {
        file: ".".into(),
        error,
    };
    let mut numbers: Vec<u64> = disk
        .list()
        .map_err(dir)?
        .iter()
        .filter_map(|n| segment::parse_name(n))
        .collect();
    numbers.sort_unstable();
    let mut segments: Vec<Segment> = Vec::new();
    for (i, &number) in numbers.iter().enumerate() {
        // Writing goes on in one of the last two files.
        let summary = (i + 2 < numbers.len()).then(|| summary(number)).flatten();
        let summary =
            summary.filter(|(h, _)| (h.group, h.member, h.segment) == (group, member, number));
        let (header, bytes) = match &summary {
            Some((header, _)) => (Some(*header), Bytes::new()),
            None => {
                let bytes = read_segment(disk, number)?;
                (header_of(&bytes, group, member, number)?, bytes)
            }
        };
        let Some(header) = header else {
            // The file was created ahead, or torn when the segment began. Nothing in it can have
            // been durable.
            if i + 1 == numbers.len() {
                break;
            }
            return Err(damaged(
                number,
                0,
                "it has no header, and a later segment exists",
            ));
        };
        if let Some(before) = segments.last() {
            let (SegmentEnd::Clean(at) | SegmentEnd::Torn(at) | SegmentEnd::Damaged(at)) =
                before.end;
            if header.segment != before.header.segment + 1 {
                let missing = before.header.segment + 1;
                return Err(damaged(missing, 0, "the segment is missing"));
            }
            if header.first_record != before.number {
                let what = "records are missing at the end of the segment";
                return Err(damaged(before.header.segment, at, what));
            }
        }
        if let Some(before) = segments.last_mut() {
            // Nothing is written to a segment before all of the previous one is durable.
            before.unproven.1 = Bytes::new();
        }
        let size = usize::try_from(header.size).expect("not beyond the file's");
        segments.push(match summary {
            Some((_, summary)) => {
                (fold.summary(header, summary)).map_err(|what| damaged(number, 0, &what))?
            }
            None => scan_segment(header, bytes.slice(..size), &mut |header, found| {
                see(header, found);
                fold.take(&found.record, found.len)
            })?,
        });
    }
    Ok(segments)
}

fn scan_segment(
    header: Header,
    bytes: Bytes,
    see: &mut dyn FnMut(&Header, &segment::Found) -> Result<(), String>,
) -> Result<Segment, LogError> {
    let mut contents = Contents {
        segment: header.segment,
        entry_max: 0,
        checkpoint_max: 0,
    };
    let mut scan = Scan::new(&header, bytes.clone());
    for found in scan.by_ref() {
        match &found.record {
            Record::Entry(e) if e.index < header.first_index => {
                let what = "an entry has an index below the segment's first";
                return Err(damaged(header.segment, found.offset, what));
            }
            Record::Entry(e) => contents.entry_max = contents.entry_max.max(e.index),
            Record::Checkpoint(c) | Record::Restore(c, _) => {
                contents.checkpoint_max = contents.checkpoint_max.max(c.index);
            }
            Record::HardState(_) => {}
        }
        if contents.entry_max.max(contents.checkpoint_max) > NUMBER_MAX {
            return Err(damaged(
                header.segment,
                found.offset,
                "an index is out of range",
            ));
        }
        see(&header, &found).map_err(|what| damaged(header.segment, found.offset, &what))?;
    }
    let end = scan.end();
    if let SegmentEnd::Damaged(at) = end {
        let what = "bytes that were durable are no record, and records follow";
        return Err(damaged(header.segment, at, what));
    }
    let (SegmentEnd::Clean(at) | SegmentEnd::Torn(at) | SegmentEnd::Damaged(at)) = end;
    if scan.synced() > at {
        return Err(damaged(header.segment, at, "durable records are missing"));
    }
    // A block that was partly durable may be torn when it is written again.
    let from = scan.synced() / BLOCK_BYTES * BLOCK_BYTES;
    let place = |at: u64| usize::try_from(at).expect("a segment fits memory");
    let unproven = (from, bytes.slice(place(from)..place(at)));
    Ok(Segment {
        header,
        contents,
        end,
        unproven,
        number: scan.number(),
    })
}

/// The header of a segment file. `None` for a file that never got one.
fn header_of(
    bytes: &Bytes,
    group: GroupId,
    member: MemberId,
    number: u64,
) -> Result<Option<Header>, LogError> {
    if let Some(header) = Header::decode(bytes) {
        if header.group != group || header.member != member || header.segment != number {
            let what = format!(
                "it belongs to member {} of group {:016x} as segment {}",
                header.member, header.group.0, header.segment
            );
            return Err(damaged(number, 0, &what));
        }
        let highest = number.max(header.first_index).max(header.first_record);
        if header.size < HEADER_BYTES as u64 || highest > NUMBER_MAX {
            return Err(damaged(number, 0, "a number in the header is out of range"));
        }
        if header.size > bytes.len() as u64 {
            return Err(damaged(number, bytes.len() as u64, "the file was cut"));
        }
        return Ok(Some(header));
    }
    // Even without a header, the records of a segment can be recognized by their salt.
    let blank = Header {
        group,
        member,
        segment: number,
        first_index: 0,
        first_record: 0,
        size: bytes.len() as u64,
    };
    match Scan::claims_durable(&blank, bytes) {
        true => Err(damaged(number, 0, "the header is damaged")),
        false => Ok(None),
    }
}

fn read_segment(disk: &impl Disk, number: u64) -> Result<Bytes, LogError> {
    disk.whole(&segment::file_name(number))
        .map_err(|e| io_error(number, e))
}

/// Makes the end of the log durable as it was read.
///
/// A process that died may have written bytes that the system has not synced. After a failed sync,
/// the system's cache shows these bytes as written: a read returns them, and another sync succeeds
/// without writing them. So all records that no later record says to be durable are written again.
/// Zeros follow the last record, so that remains of a torn tail can never be read as records.
fn secure(disk: &impl Disk, last: &Segment) -> io::Result<()> {
    let name = segment::file_name(last.header.segment);
    let (from, bytes) = &last.unproven;
    let end = from + bytes.len() as u64;
    let rest = usize::try_from(last.header.size - end).expect("a segment fits memory");
    disk.write_at(&name, *from, bytes)?;
    disk.write_at(&name, end, &vec![0; rest])?;
    disk.sync(&name)
}

/// Builds the content of the log from its records.
#[derive(Default)]
struct Fold {
    out: Recovered,
    /// Lowest index of the entries without gaps, 0 for none.
    first: u64,
    tail_bytes: usize,
}

impl Fold {
    /// Takes a record that has so many bytes in its segment.
    fn take(&mut self, record: &Record, bytes: u64) -> Result<(), String> {
        match record {
            Record::Entry(e) => self.entry(e)?,
            Record::HardState(h) => self.out.hard_state = *h,
            Record::Checkpoint(c) => self.checkpoint(c)?,
            Record::Restore(c, h) => {
                let log_bytes = self.out.log_bytes;
                *self = Self::default();
                self.out.log_bytes = log_bytes;
                self.out.hard_state = *h;
                self.out.last_index = c.index;
                self.out.terms.push((c.index, c.term));
                self.first = c.index + 1;
                self.checkpoint(c)?;
            }
        }
        if let Record::Entry(_) = record {
            self.out.log_bytes += bytes;
        }
        Ok(())
    }

    /// Takes the summary of a segment in place of its records.
    fn summary(&mut self, header: Header, summary: Summary) -> Result<Segment, String> {
        let mut contents = Contents {
            segment: header.segment,
            entry_max: 0,
            checkpoint_max: 0,
        };
        for part in summary.parts {
            match part {
                Part::Entries {
                    first: index,
                    last,
                    term,
                    bytes,
                } => {
                    let first = Entry {
                        index,
                        term,
                        kind: EntryKind::Batch,
                        data: Bytes::new(),
                    };
                    self.take(&Record::Entry(first), bytes)?;
                    self.out.tail.clear();
                    (self.out.last_index, self.tail_bytes) = (last, 0);
                    contents.entry_max = contents.entry_max.max(last);
                }
                Part::Other { kind, payload } => {
                    let record = Record::decode(kind, payload.into());
                    let record = record.map_err(|e| format!("its summary {e}"))?;
                    if let Record::Checkpoint(c) | Record::Restore(c, _) = &record {
                        contents.checkpoint_max = contents.checkpoint_max.max(c.index);
                    }
                    self.take(&record, 0)?;
                }
            }
        }
        Ok(Segment {
            header,
            contents,
            end: SegmentEnd::Clean(summary.end),
            unproven: (summary.end, Bytes::new()),
            number: summary.number,
        })
    }

    fn entry(&mut self, e: &Entry) -> Result<(), String> {
        let last = self.out.last_index;
        if self.first == 0 {
            self.first = e.index;
        } else if e.index > last + 1 {
            return Err(format!("entry {} follows entry {last}", e.index));
        } else if e.index <= last {
            if self.out.marks.iter().any(|m| m.index >= e.index) {
                return Err(format!("entry {} supersedes a committed one", e.index));
            }
            // After old segments were removed, the first remaining one may begin with entries that
            // were never committed. The entries that supersede them may begin at a lower index. In
            // that case, the checkpoint that was kept has a higher index.
            self.first = self.first.min(e.index);
            while self.out.tail.back().is_some_and(|b| b.index >= e.index) {
                let gone = self.out.tail.pop_back().expect("just seen");
                self.tail_bytes -= gone.data.len();
            }
            while self.out.terms.last().is_some_and(|t| t.0 >= e.index) {
                self.out.terms.pop();
            }
        }
        if self.out.terms.last().is_none_or(|t| t.1 != e.term) {
            if self.out.terms.last().is_some_and(|t| t.1 > e.term) {
                return Err(format!("entry {} has an older term", e.index));
            }
            self.out.terms.push((e.index, e.term));
        }
        self.out.last_index = e.index;
        self.tail_bytes += e.data.len();
        // Copied, so that the tail does not keep whole segments in memory.
        let data = Bytes::copy_from_slice(&e.data);
        self.out.tail.push_back(Entry { data, ..e.clone() });
        while bounds::LOG_CACHE_BYTES_MAX.is_exceeded_by(self.tail_bytes) && self.out.tail.len() > 1
        {
            let gone = self.out.tail.pop_front().expect("more than one");
            self.tail_bytes -= gone.data.len();
        }
        Ok(())
    }

    fn checkpoint(&mut self, c: &Checkpoint) -> Result<(), String> {
        if self.first != 0 && c.index > self.out.last_index {
            return Err(format!("checkpoint {} is ahead of the entries", c.index));
        }
        (self.out.marks).push(CheckpointMark::of(c, self.out.log_bytes));
        Ok(())
    }

    /// Drops checkpoints and terms from before the remaining entries.
    fn finish(mut self, segments: &[Segment]) -> Result<Recovered, LogError> {
        let first = self.first;
        let out = &mut self.out;
        out.marks.retain(|m| first == 0 || m.index + 1 >= first);
        let Some(base) = out.marks.first().copied() else {
            return match segments.first() {
                Some(s) if first != 0 => {
                    let what = "no checkpoint reaches the entries; older segments are missing";
                    Err(damaged(s.header.segment, HEADER_BYTES as u64, what))
                }
                _ => Ok(self.out),
            };
        };
        if first == 0 {
            out.last_index = base.index;
        }
        while out.tail.front().is_some_and(|e| e.index <= base.index) {
            out.tail.pop_front();
        }
        out.terms.retain(|t| t.0 > base.index);
        out.terms.insert(0, (base.index, base.term));
        out.terms.dedup_by(|b, a| a.1 == b.1);
        let newest = out.marks.iter().map(|m| m.index).max().unwrap_or(0);
        if newest > out.last_index {
            let segment = segments.last().map_or(0, |s| s.header.segment);
            let what = "a checkpoint is ahead of the entries";
            return Err(damaged(segment, HEADER_BYTES as u64, what));
        }
        out.hard_state.commit = out.hard_state.commit.clamp(newest, out.last_index);
        Ok(self.out)
    }
}

fn io_error(segment: u64, error: io::Error) -> LogError {
    LogError::Io {
        file: segment::file_name(segment),
        error,
    }
}

fn damaged(segment: u64, offset: u64, what: &str) -> LogError {
    LogError::Damaged {
        file: segment::file_name(segment),
        offset,
        what: what.to_owned(),
    }
}
