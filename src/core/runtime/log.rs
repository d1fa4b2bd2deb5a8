//! Writes the group log: carries out the appends of the engine on the segment files.
//!
//! While a write and its sync are pending, new appends are collected for the next batch (group
//! commit). The steps of a batch run one after the other, so each segment is complete and durable
//! before the next one begins.
//!
//! An error is final. After a failed sync the content of the disk is unknown, even if a second sync
//! succeeds. Nothing may be written after it, because a later record would imply that all earlier
//! ones are there. The member leaves the group. At its next start it writes everything that it can
//! read again.

use super::backend::{Backend, Flush, Op, Outcome, Token};
use super::open_segment::OpenSegment;
use super::segments::{LogFailure, SegmentMaker};
use crate::gcs::egcs::log::Record;
use crate::gcs::egcs::segment::file_name;
use crate::gcs::egcs::writer::{SegmentStep, Writer};
use bytes::Bytes;
use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::PathBuf;
use std::rc::Rc;

/// The files of the group log, for writing.
pub struct LogFiles {
    dir: PathBuf,
    /// The directory, which must be synced to make names durable.
    dir_file: Rc<File>,
    writer: Writer,
    maker: SegmentMaker,
    /// The segment that was written last.
    open: Option<OpenSegment>,
    /// Appends that wait for the next batch.
    waiting: Vec<(u64, Vec<Record>)>,
    /// Remaining steps of the current batch.
    steps: VecDeque<SegmentStep>,
    /// Newest append in the current batch.
    covers: Option<u64>,
    /// Size of the largest entry in the current batch.
    entry_bytes: usize,
    /// Whether an operation of [`Token::Log`] is pending.
    writing: bool,
    /// Segments to remove, oldest first.
    doomed: VecDeque<u64>,
    /// Whether a segment was removed and its name may still be on disk.
    sweeping: bool,
    /// Whether an operation has failed. Afterwards no operation begins, and no append is reported
    /// as durable.
    failed: bool,
}

impl LogFiles {
    /// Continues at the position of the writer, which must come from the recovery of the same
    /// directory.
    ///
    /// # Errors
    /// If the directory can't be opened.
    pub fn open(dir: impl Into<PathBuf>, writer: Writer) -> io::Result<LogFiles> {
        let dir = dir.into();
        let dir_file = Rc::new(File::open(&dir)?);
        Ok(LogFiles {
            maker: SegmentMaker::new(dir.clone(), dir_file.clone()),
            dir,
            dir_file,
            writer,
            open: None,
            waiting: Vec::new(),
            steps: VecDeque::new(),
            covers: None,
            entry_bytes: 0,
            writing: false,
            doomed: VecDeque::new(),
            sweeping: false,
            failed: false,
        })
    }

    /// Queues an append. [`LogFiles::drive`] begins to write it.
    pub fn append(&mut self, ticket: u64, records: Vec<Record>) {
        self.waiting.push((ticket, records));
    }

    /// Removes segments that contain only entries before this index.
    pub fn compact(&mut self, first_index: u64) {
        self.doomed.extend(self.writer.compact(first_index));
    }

    /// Whether appends are not on disk yet.
    #[must_use]
    pub fn busy(&self) -> bool {
        !self.failed && (self.covers.is_some() || !self.waiting.is_empty())
    }

    /// Handles the result of an operation of [`Token::Log`], [`Token::Segment`] or
    /// [`Token::Sweep`]. Then [`LogFiles::drive`] must be called.
    ///
    /// # Errors
    /// Every error is final.
    pub fn completed(&mut self, token: Token, outcome: Outcome) -> Result<(), LogFailure> {
        let result = self.ended(token, outcome);
        self.failed |= result.is_err();
        result
    }

    fn ended(&mut self, token: Token, outcome: Outcome) -> Result<(), LogFailure> {
        let Outcome::Written(result) = outcome else {
            unreachable!("the log only writes")
        };
        match token {
            Token::Log => {
                self.writing = false;
                let segment = self.open.as_ref().map_or(0, |open| open.number);
                result.map_err(|e| failure(segment, "write", e))
            }
            Token::Segment => self.maker.completed(result),
            Token::Sweep => {
                self.sweeping = false;
                result.map_err(|e| failure(self.doomed[0], "remove", e))?;
                self.doomed.pop_front();
                Ok(())
            }
            other => unreachable!("{other:?} is not the log's"),
        }
    }

    /// Submits all operations that can begin. Returns the newest durable append if it has changed.
    ///
    /// # Errors
    /// Every error is final.
    pub fn drive(&mut self, backend: &mut dyn Backend) -> Result<Option<u64>, LogFailure> {
        if self.failed {
            return Ok(None);
        }
        let result = self.go_on(backend);
        self.failed |= result.is_err();
        result
    }

    fn go_on(&mut self, backend: &mut dyn Backend) -> Result<Option<u64>, LogFailure> {
        let mut durable = None;
        while !self.writing {
            if self.steps.is_empty() {
                if let Some(ticket) = self.covers.take() {
                    self.writer.durable(ticket);
                    durable = Some(ticket);
                    // This must wait for the batch. If the previous segment were not durable, a
                    // crash would leave a gap.
                    let (segment, bytes) = self.writer.upcoming();
                    self.maker.ahead(segment, bytes);
                }
                if self.waiting.is_empty() {
                    break;
                }
                self.plan();
            } else if !self.begin_step(backend)? {
                break;
            }
        }
        self.maker.drive(backend)?;
        self.sweep(backend)?;
        Ok(durable)
    }

    /// Makes a batch of all waiting appends.
    fn plan(&mut self) {
        let records = self.waiting.iter().flat_map(|(_, records)| records);
        let entries = records.filter(|record| matches!(record, Record::Entry(_)));
        self.entry_bytes = entries.map(Record::size_hint).max().unwrap_or(0);
        let mut steps = Vec::new();
        for (ticket, records) in self.waiting.drain(..) {
            assert!(
                self.covers.is_none_or(|c| c < ticket),
                "appends come in ticket order"
            );
            self.writer.append(ticket, &records, &mut steps);
            self.covers = Some(ticket);
        }
        self.steps = steps.into();
    }

    /// Begins the first step. Returns `false` if it must wait for its segment.
    fn begin_step(&mut self, backend: &mut dyn Backend) -> Result<bool, LogFailure> {
        match self.steps.front().expect("there is one") {
            &SegmentStep::Create { segment, bytes } => {
                let Some(file) = self.maker.take(segment, bytes) else {
                    return Ok(false);
                };
                self.open = Some(self.open_segment(segment, Some(file))?);
                self.steps.pop_front();
            }
            &SegmentStep::Write { segment, .. } | &SegmentStep::Sync { segment } => {
                let mut open = match self.open.take() {
                    Some(open) if open.number == segment => open,
                    _ => self.open_segment(segment, None)?,
                };
                let (offset, data, flush) = join(&mut self.steps, segment);
                backend.submit(
                    Token::Log,
                    open.append(offset, data, flush, self.entry_bytes),
                );
                self.open = Some(open);
                self.writing = true;
            }
        }
        Ok(true)
    }

    fn open_segment(
        &self,
        segment: u64,
        made: Option<Rc<File>>,
    ) -> Result<OpenSegment, LogFailure> {
        let path = self.dir.join(file_name(segment));
        let is_new = made.is_some();
        made.map_or_else(
            || OpenOptions::new().write(true).open(&path).map(Rc::new),
            Ok,
        )
        .and_then(|file| OpenSegment::new(segment, &path, file, is_new))
        .map_err(|e| failure(segment, "open", e))
    }

    /// Removes one segment at a time, and makes each removal durable before the next one. A gap in
    /// the numbers would count as damage at the next start.
    fn sweep(&mut self, backend: &mut dyn Backend) -> Result<(), LogFailure> {
        let Some(&segment) = self.doomed.front() else {
            return Ok(());
        };
        if !self.sweeping {
            let removed = fs::remove_file(self.dir.join(file_name(segment)));
            removed.map_err(|e| failure(segment, "remove", e))?;
            self.sweeping = true;
            let file = self.dir_file.clone();
            backend.submit(
                Token::Sweep,
                Op::Write {
                    file,
                    offset: 0,
                    data: Vec::new(),
                    flush: Flush::Whole,
                },
            );
        }
        Ok(())
    }
}

/// Combines the first steps if they write adjacent bytes of one segment. They need one write, and
/// one sync at the end.
fn join(steps: &mut VecDeque<SegmentStep>, segment: u64) -> (u64, Vec<Bytes>, Flush) {
    let (mut start, mut end, mut data, mut flush) = (0, None, Vec::new(), Flush::No);
    while let Some(step) = steps.front() {
        match step {
            SegmentStep::Write {
                segment: s, offset, ..
            } if *s == segment && end.is_none_or(|end| end == *offset) => {}
            SegmentStep::Sync { segment: s } if *s == segment => {}
            _ => break,
        }
        match steps.pop_front().expect("just seen") {
            SegmentStep::Write { offset, bytes, .. } => {
                if end.is_none() {
                    start = offset;
                }
                end = Some(offset + bytes.len() as u64);
                data.push(Bytes::from(bytes));
                flush = Flush::No;
            }
            SegmentStep::Sync { .. } => flush = Flush::Content,
            SegmentStep::Create { .. } => unreachable!("it ends the run"),
        }
    }
    (start, data, flush)
}

fn failure(segment: u64, doing: &'static str, error: io::Error) -> LogFailure {
    LogFailure {
        file: file_name(segment),
        doing,
        error,
    }
}

#[cfg(test)]
#[path = "log_tests.rs"]
mod tests;
