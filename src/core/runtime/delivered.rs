//! `pg_group/delivered`: a recent entry that this member has delivered.
//!
//! The log learns that an entry is committed only with the next one. With this file, a member that
//! restarts without a majority also shows its last commits. It is a hint: never flushed, and
//! ignored unless the log has that entry.
//!
//! The file has the index u64, the term u64 and their CRC32; little endian.

use crate::gcs::Position;
use crate::transport::quiet_thread;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Name of the file in a member's directory.
pub const NAME: &str = "delivered";
/// Shortest time between two writes.
const PAUSE: Duration = Duration::from_millis(10);

fn encode(Position { index, term }: Position) -> Vec<u8> {
    let mut bytes = [index.to_le_bytes(), term.to_le_bytes()].concat();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// The entry in the file, if that is whole.
#[must_use]
pub fn read(dir: &Path) -> Option<Position> {
    let bytes = fs::read(dir.join(NAME)).ok()?;
    let (index, rest) = bytes.split_first_chunk()?;
    let position = Position {
        index: u64::from_le_bytes(*index),
        term: u64::from_le_bytes(*rest.first_chunk()?),
    };
    (encode(position) == bytes).then_some(position)
}

/// Writes the file in a thread, because a disk that stands still must not stop the event loop.
pub struct Recorder {
    noted: Position,
    newest: Arc<Mutex<Position>>,
    wake: SyncSender<()>,
}

impl Recorder {
    /// Starts the thread, which ends with the recorder.
    ///
    /// # Errors
    /// If the system has no room for a thread.
    pub fn start(dir: &Path) -> io::Result<Recorder> {
        let newest = Arc::new(Mutex::new(Position::default()));
        let (wake, woken) = sync_channel(1);
        let mut options = File::options();
        let file = options
            .write(true)
            .create(true)
            .truncate(false)
            .open(dir.join(NAME));
        let shared = Arc::clone(&newest);
        quiet_thread::spawn("pgr delivered", move || {
            while woken.recv().is_ok() {
                let position = shared.lock().map(|position| *position);
                if let (Ok(file), Ok(position)) = (&file, position) {
                    // Without the hint, a lone member only shows less.
                    let _ = file.write_all_at(&encode(position), 0);
                }
                std::thread::sleep(PAUSE);
            }
        })?;
        let noted = read(dir).unwrap_or_default();
        Ok(Recorder {
            noted,
            newest,
            wake,
        })
    }

    /// Has the file show this entry soon, unless it shows a later one.
    pub fn note(&mut self, position: Position) {
        if position.index <= self.noted.index {
            return;
        }
        self.noted = position;
        if let Ok(mut newest) = self.newest.lock() {
            *newest = position;
        }
        // If the channel is full, the thread looks again anyway.
        let _ = self.wake.try_send(());
    }
}
