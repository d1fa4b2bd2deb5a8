//! Reads delivered messages from the group log again. These are changesets that waited for a helper
//! and had no room in memory.

use crate::gcs::ReadError;
use crate::gcs::egcs::disk::FileDisk;
use crate::gcs::egcs::log::{EntryKind, Record};
use crate::gcs::egcs::reader::{DiskReader, RecordPosition};
use crate::gcs::egcs::segment::Header;
use crate::gcs::egcs::wire::decode_batch;
use crate::ids::{GroupId, MemberId, MessageId};
use crate::limits::BATCH_BYTES_MAX;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;

/// The position of a smaller record is not remembered. Those are many, and are read in their order.
const REMEMBERED_BYTES_MIN: u64 = 4 << 10;
/// With more positions than this, all are forgotten. They cover at least 16 segments.
const POSITIONS_MAX: usize = 1 << 16;
/// Batches that are kept after they were read by their position.
const RECENT_MAX: usize = 4;

/// Reads whole segments and keeps the last one, because the requested messages are usually close
/// together.
pub struct Reread {
    reader: DiskReader<FileDisk>,
    /// Batches of the last segment, by log index.
    last: BTreeMap<u64, Bytes>,
    /// Large batches of the segments that were read, by log index. Helpers take turns to ask for
    /// fragments of several transactions, and each fragment would otherwise cost a whole segment.
    positions: BTreeMap<u64, RecordPosition>,
    /// The last batches that were read by their position. One may have hundreds of messages.
    recent: VecDeque<(u64, Bytes)>,
}

impl Reread {
    /// Reads the log in a directory.
    pub fn new(dir: &Path, group: GroupId, member: MemberId) -> Reread {
        Reread {
            reader: DiskReader::new(FileDisk::open(dir), group, member),
            last: BTreeMap::new(),
            positions: BTreeMap::new(),
            recent: VecDeque::new(),
        }
    }

    /// Returns the payload of a message that was delivered from this entry. Blocks while a segment
    /// is read.
    ///
    /// # Errors
    /// If the payload can't be read, or the log no longer contains it.
    pub fn read(&mut self, index: u64, id: MessageId) -> Result<Bytes, ReadError> {
        // This may be an outdated version of the entry. That is harmless: either it lacks the
        // message, or the message is the same.
        if let Some(data) = self.known(index)
            && let Some(payload) = find(&data, id)?
        {
            return Ok(payload);
        }
        let data = self.entry(index)?;
        find(&data, id)?.ok_or_else(|| {
            ReadError::Other(format!(
                "entry {index} of the group log has no message {id}"
            ))
        })
    }

    /// A batch that an earlier scan has found.
    fn known(&mut self, index: u64) -> Option<Bytes> {
        let recent = self.recent.iter().find(|(other, _)| *other == index);
        if let Some(data) = self.last.get(&index).or(recent.map(|(_, data)| data)) {
            return Some(data.clone());
        }
        let Record::Entry(entry) = self.reader.record(*self.positions.get(&index)?)? else {
            return None;
        };
        // A much larger batch is one large message, which is read only once.
        if entry.data.len() <= 2 * BATCH_BYTES_MAX {
            self.recent.push_front((index, entry.data.clone()));
            self.recent.truncate(RECENT_MAX);
        }
        Some(entry.data)
    }

    fn entry(&mut self, index: u64) -> Result<Bytes, ReadError> {
        self.recent.clear();
        let headers = self.reader.headers()?;
        // A delivered entry is final, so it is the newest one with its index.
        for header in headers.iter().rev().filter(|h| h.first_index <= index) {
            self.last = self.batches(header)?;
            if let Some(data) = self.last.get(&index) {
                return Ok(data.clone());
            }
        }
        Err(ReadError::NotInLog(index))
    }

    fn batches(&mut self, header: &Header) -> io::Result<BTreeMap<u64, Bytes>> {
        if self.positions.len() > POSITIONS_MAX {
            self.positions.clear();
        }
        let mut batches = BTreeMap::new();
        for found in self.reader.scan(header)? {
            if let Record::Entry(e) = found.record {
                batches.split_off(&e.index);
                if e.kind == EntryKind::Batch {
                    batches.insert(e.index, e.data);
                    if found.len >= REMEMBERED_BYTES_MIN {
                        let position = RecordPosition {
                            segment: header.segment,
                            offset: found.offset,
                            len: found.len,
                        };
                        self.positions.insert(e.index, position);
                    }
                }
            }
        }
        Ok(batches)
    }
}

fn find(batch: &Bytes, id: MessageId) -> io::Result<Option<Bytes>> {
    let messages = decode_batch(batch.clone()).map_err(|e| io::Error::other(e.to_string()))?;
    let found = messages.into_iter().find(|(other, _)| *other == id);
    // The payload is copied, because a slice would keep the whole segment in memory.
    Ok(found.map(|(_, payload)| Bytes::copy_from_slice(&payload)))
}

#[cfg(test)]
#[path = "reread_tests.rs"]
mod tests;
