//! Creates the segment files of the group log.
//!
//! Usually the next segment is created before it is needed. It is filled with zeros in small steps,
//! so that later writes change no metadata. If the log already waits for the segment, it is only
//! allocated.

use super::backend::{Backend, Flush, Op, Token};
use super::direct;
use crate::gcs::egcs::segment::file_name;
use bytes::Bytes;
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::rc::Rc;

/// Number of zero bytes that are written and synced at once. A larger value would delay the log's
/// own sync. It would also create large page-cache folios, which make each later small write
/// slower.
const CHUNK_BYTES: usize = 128 << 10;

/// Creates one segment at a time. At most one operation ([`Token::Segment`]) is pending.
pub struct SegmentMaker {
    dir: PathBuf,
    dir_file: Rc<File>,
    zeros: Bytes,
    state: State,
    /// Whether an operation is pending.
    busy: bool,
    /// Number and size of the segment that the log waits for.
    needed: Option<(u64, u64)>,
}

enum State {
    Idle,
    /// The file has its final size, and zeros are written up to `at`.
    Filling {
        made: Made,
        at: u64,
    },
    /// The content is durable, and the name is being made durable.
    Naming(Made),
    Ready(Made),
    /// The segment could not be created early. It is tried again when the log needs it. Only then a
    /// failure is an error.
    Failed {
        segment: u64,
    },
}

struct Made {
    segment: u64,
    bytes: u64,
    file: Rc<File>,
    /// Zeros in the page cache would only have to be evicted again by direct appends.
    direct: Option<Rc<File>>,
}

impl Made {
    fn is(&self, segment: u64, bytes: u64) -> bool {
        (self.segment, self.bytes) == (segment, bytes)
    }
}

impl SegmentMaker {
    pub fn new(dir: PathBuf, dir_file: Rc<File>) -> SegmentMaker {
        let zeros = direct::aligned(&[vec![0; CHUNK_BYTES].into()]);
        SegmentMaker {
            dir,
            dir_file,
            zeros,
            state: State::Idle,
            busy: false,
            needed: None,
        }
    }

    /// Begins to create a segment that will be needed, unless this was already tried.
    pub fn ahead(&mut self, segment: u64, bytes: u64) {
        let known = match &self.state {
            State::Idle => false,
            State::Filling { made, .. } | State::Naming(made) | State::Ready(made) => {
                made.segment >= segment
            }
            State::Failed { segment: failed } => *failed >= segment,
        };
        if !known && !self.busy {
            self.state = self
                .begin(segment, bytes)
                .unwrap_or(State::Failed { segment });
        }
    }

    /// Returns the segment if it is ready. Otherwise it is created now, and the caller must ask
    /// again after a completion.
    pub fn take(&mut self, segment: u64, bytes: u64) -> Option<Rc<File>> {
        match std::mem::replace(&mut self.state, State::Idle) {
            State::Ready(made) if made.is(segment, bytes) => {
                self.needed = None;
                Some(made.file)
            }
            other => {
                self.state = other;
                self.needed = Some((segment, bytes));
                None
            }
        }
    }

    /// Submits the next operation.
    ///
    /// # Errors
    /// If a segment that the log waits for can't be created.
    pub fn drive(&mut self, backend: &mut dyn Backend) -> Result<(), LogFailure> {
        if self.busy {
            return Ok(());
        }
        if let Some((segment, bytes)) = self.needed {
            match &mut self.state {
                // The log waits, so the remaining zeros are not written. Unwritten parts also read
                // as zeros.
                State::Filling { made, at } if made.is(segment, bytes) => *at = bytes,
                State::Naming(made) | State::Ready(made) if made.is(segment, bytes) => {}
                _ => {
                    let begun = self.begin(segment, bytes);
                    self.state = begun.map_err(|e| failure(segment, e))?;
                    if let State::Filling { at, .. } = &mut self.state {
                        *at = bytes;
                    }
                }
            }
        }
        let op = match &self.state {
            State::Idle | State::Ready(_) | State::Failed { .. } => return Ok(()),
            State::Filling { made, at } => {
                let left = usize::try_from(made.bytes - at).unwrap_or(usize::MAX);
                let data = vec![self.zeros.slice(..left.min(CHUNK_BYTES))];
                let (file, flush) = match &made.direct {
                    Some(direct) if left > CHUNK_BYTES => (direct, Flush::No),
                    // The last write syncs the whole file, with its size.
                    Some(direct) if left == CHUNK_BYTES => (direct, Flush::Content),
                    _ => (&made.file, Flush::Content),
                };
                Op::Write {
                    file: file.clone(),
                    offset: *at,
                    data,
                    flush,
                }
            }
            State::Naming(_) => Op::Write {
                file: self.dir_file.clone(),
                offset: 0,
                data: Vec::new(),
                flush: Flush::Whole,
            },
        };
        self.busy = true;
        backend.submit(Token::Segment, op);
        Ok(())
    }

    /// Handles the result of the operation.
    ///
    /// # Errors
    /// If a segment that the log waits for can't be created.
    pub fn completed(&mut self, result: io::Result<()>) -> Result<(), LogFailure> {
        self.busy = false;
        let state = std::mem::replace(&mut self.state, State::Idle);
        self.state = match (state, result) {
            (State::Filling { made, .. } | State::Naming(made), Err(e)) => {
                let segment = made.segment;
                // An incomplete segment is useless, and the disk may be full.
                let _ = fs::remove_file(self.dir.join(file_name(segment)));
                if self.needed.is_some_and(|(needed, _)| needed == segment) {
                    return Err(failure(segment, e));
                }
                State::Failed { segment }
            }
            (State::Filling { made, at }, Ok(())) => match at + CHUNK_BYTES as u64 {
                next if next < made.bytes => State::Filling { made, at: next },
                _ => State::Naming(made),
            },
            (State::Naming(made), Ok(())) => State::Ready(made),
            (state, _) => state,
        };
        Ok(())
    }

    /// Creates a file of this size that reads as zeros. Its space is reserved if the file system
    /// can do that.
    fn begin(&self, segment: u64, bytes: u64) -> io::Result<State> {
        let path = self.dir.join(file_name(segment));
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&path)?;
        let len = i64::try_from(bytes).map_err(|_| Errno::EFBIG)?;
        match fallocate(&file, FallocateFlags::empty(), 0, len) {
            Err(Errno::EOPNOTSUPP) => file.set_len(bytes)?,
            other => other?,
        }
        Ok(State::Filling {
            made: Made {
                segment,
                bytes,
                file: Rc::new(file),
                direct: direct::open(&path).ok().map(Rc::new),
            },
            at: 0,
        })
    }
}

fn failure(segment: u64, error: io::Error) -> LogFailure {
    LogFailure {
        file: file_name(segment),
        doing: "create",
        error,
    }
}

/// An error after which the group log can't be written.
#[derive(Debug, thiserror::Error)]
#[error("could not {doing} group log file \"{file}\": {error}")]
pub struct LogFailure {
    /// Name of the file in the log's directory.
    pub file: String,
    /// The operation that failed.
    pub doing: &'static str,
    /// The error of the system.
    pub error: io::Error,
}
