//! Messages are read again while the log grows.

use super::*;
use crate::gcs::Chunks;
use crate::gcs::egcs::disk::Disk;
use crate::gcs::egcs::log::{Checkpoint, Entry};
use crate::gcs::egcs::recover;
use crate::gcs::egcs::segment::file_name;
use crate::gcs::egcs::wire::encode_batch;
use crate::gcs::egcs::writer::Writer;
use crate::ids::{Gid, Incarnation};

const GROUP: GroupId = GroupId(7);
const ME: MemberId = MemberId(1);
/// The payload of a large entry.
const BYTES: usize = 1 << 20;

fn message(number: u64) -> MessageId {
    MessageId {
        member: ME,
        incarnation: Incarnation(1),
        number,
    }
}

/// Creates an entry with one message, whose payload is its number.
fn entry(index: u64, term: u64, number: u64) -> Record {
    entry_of(1, index, term, number)
}

fn entry_of(bytes: usize, index: u64, term: u64, number: u64) -> Record {
    let payload = Bytes::from(vec![number as u8; bytes]);
    Record::Entry(Entry {
        index,
        term,
        kind: EntryKind::Batch,
        data: encode_batch(&[(message(number), Chunks::from(payload))]).into(),
    })
}

struct Log {
    disk: FileDisk,
    writer: Writer,
    ticket: u64,
}

impl Log {
    fn create(dir: &Path) -> Log {
        let disk = FileDisk::create_dir(dir).unwrap();
        let birth = Checkpoint::birth(ME, "127.0.0.1:1", Gid(0), Bytes::new());
        recover::create(&disk, GROUP, ME, birth).unwrap();
        let (_, writer) = recover::recover(&disk, GROUP, ME).unwrap();
        Log {
            disk,
            writer,
            ticket: 0,
        }
    }

    /// A log with the large entries 2 to 29, each with the message of that number.
    fn with_two_segments(dir: &Path) -> Log {
        let mut log = Log::create(dir);
        (2..30).for_each(|n| log.append(&[entry_of(BYTES, n, 1, n)]));
        log
    }

    fn append(&mut self, records: &[Record]) {
        let mut steps = Vec::new();
        self.ticket += 1;
        self.writer.append(self.ticket, records, &mut steps);
        recover::perform(&self.disk, &steps).unwrap();
        self.writer.durable(self.ticket);
    }
}

#[test]
fn entries_superseded_in_the_segment_that_is_remembered_are_read_anew() {
    let dir = std::env::temp_dir().join(format!("pgr-reread-{}", std::process::id()));
    let mut log = Log::create(&dir);
    log.append(&[entry(2, 1, 1), entry(3, 1, 2), entry(4, 1, 3)]);
    let mut reread = Reread::new(&dir, GROUP, ME);
    assert_eq!(reread.read(2, message(1)).unwrap()[..], [1]);
    // Only entry 2 was committed. The next leader replaces the later ones.
    log.append(&[entry(3, 2, 4), entry(4, 2, 2), entry(5, 2, 3)]);
    assert_eq!(reread.read(3, message(4)).unwrap()[..], [4]);
    assert_eq!(reread.read(4, message(2)).unwrap()[..], [2]);
    assert_eq!(reread.read(5, message(3)).unwrap()[..], [3]);
    assert!(reread.read(5, message(9)).is_err());
    assert!(reread.read(6, message(3)).is_err());
    std::fs::remove_dir_all(&dir).unwrap();
}

#[test]
fn superseded_entries_whose_positions_are_known_are_read_anew() {
    let dir = std::env::temp_dir().join(format!("pgr-reread-known-{}", std::process::id()));
    let mut log = Log::with_two_segments(&dir);
    let mut reread = Reread::new(&dir, GROUP, ME);
    for n in [20, 2] {
        reread.read(n, message(n)).unwrap();
    }
    // The next leader replaces the entries from 21 on.
    log.append(&[entry_of(BYTES, 21, 2, 40), entry_of(BYTES, 22, 2, 41)]);
    for (index, n) in [(21, 40), (2, 2), (22, 41), (21, 40)] {
        assert!(reread.read(index, message(n)).unwrap() == vec![n as u8; BYTES]);
    }
    std::fs::remove_dir_all(&dir).unwrap();
}

#[test]
fn fragments_of_two_transactions_cost_one_scan_of_each_segment() {
    let dir = std::env::temp_dir().join(format!("pgr-reread-turns-{}", std::process::id()));
    let log = Log::with_two_segments(&dir);
    let mut reread = Reread::new(&dir, GROUP, ME);
    for n in [2, 20, 3, 21, 4, 22] {
        assert!(reread.read(n, message(n)).unwrap() == vec![n as u8; BYTES]);
        // Another scan would end at this damage.
        let at = reread.positions[&n];
        log.disk
            .write_at(&file_name(at.segment), at.offset + at.len / 2, &[0])
            .unwrap();
    }
    assert_ne!(reread.positions[&4].segment, reread.positions[&22].segment);
    // Batch 4 is still in memory. Batch 2 is not, and its damage is noticed.
    assert!(reread.read(4, message(4)).unwrap() == vec![4; BYTES]);
    assert!(reread.read(2, message(2)).is_err());
    std::fs::remove_dir_all(&dir).unwrap();
}
