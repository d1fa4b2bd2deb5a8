//! Small tables with one writer that any process can read consistently: a sequence lock over words.

use super::sync::{Array, AtomicU32, AtomicU64, Ordering, fence};
use crate::group_state::MemberRole;
use crate::ids::{Gid, MemberId};
use crate::limits::{MEMBERS_MAX, OPEN_TRANSACTIONS_MAX};

const TEXT_WORDS: usize = 32;

/// Words that change together. There is one writer; a reader tries again if the writer was active
/// meanwhile.
#[repr(C)]
#[derive(Debug, Default)]
pub(super) struct Words<const N: usize> {
    /// Odd while the writer changes the words. Written by the writer only.
    sequence: AtomicU32,
    words: Array<AtomicU64, N>,
}

impl<const N: usize> Words<N> {
    pub(super) fn store(&self, new: &[u64]) {
        let sequence = self.sequence.load(Ordering::Relaxed);
        self.sequence
            .store(sequence.wrapping_add(1), Ordering::Relaxed);
        fence(Ordering::Release);
        for (word, value) in self
            .words
            .iter()
            .zip(new.iter().chain(std::iter::repeat(&0)))
        {
            word.store(*value, Ordering::Relaxed);
        }
        self.sequence
            .store(sequence.wrapping_add(2), Ordering::Release);
    }

    pub(super) fn load(&self) -> [u64; N] {
        loop {
            let before = self.sequence.load(Ordering::Acquire);
            let words = std::array::from_fn(|i| self.words[i].load(Ordering::Relaxed));
            fence(Ordering::Acquire);
            if before.is_multiple_of(2) && self.sequence.load(Ordering::Relaxed) == before {
                return words;
            }
            std::hint::spin_loop();
        }
    }
}

/// A short text with one writer. A longer one is cut at a character boundary.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Text<const WORDS: usize = TEXT_WORDS>(Words<WORDS>);

impl<const WORDS: usize> Text<WORDS> {
    /// Replaces the text. Only the one writer may call this.
    pub fn set(&self, text: &str) {
        self.0.store(&pack(text, WORDS * 8));
    }

    /// The current text.
    #[must_use]
    pub fn get(&self) -> String {
        unpack(&self.0.load())
    }
}

fn pack(text: &str, bytes_max: usize) -> Vec<u64> {
    let mut end = text.len().min(bytes_max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.as_bytes()[..end]
        .chunks(8)
        .map(|c| {
            let mut word = [0; 8];
            word[..c.len()].copy_from_slice(c);
            u64::from_le_bytes(word)
        })
        .collect()
}

fn unpack(words: &[u64]) -> String {
    let bytes: Vec<u8> = words
        .iter()
        .flat_map(|w| w.to_le_bytes())
        .take_while(|b| *b != 0)
        .collect();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// A member as the statistics view shows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberRow {
    /// The member's number.
    pub id: MemberId,
    /// Whether it counts in majorities.
    pub voter: bool,
    /// Whether this member is connected to it. True for this member itself.
    pub connected: bool,
    /// Whether it applies no changesets.
    pub is_passive: bool,
    /// Whether it is silent, or gets nowhere in the total order, even if it is connected.
    pub is_adrift: bool,
    /// What it has last said that it is meant to be.
    pub role: MemberRole,
    /// The minor release of PostgreSQL that it has last announced; 0 if none.
    pub minor: u8,
    /// Last committed GID that it reported.
    pub last_committed: Gid,
    /// Last flushed GID that it reported.
    pub flushed: Gid,
    /// Address at which it listens.
    pub address: String,
}

impl MemberRow {
    /// Whether the member can answer a question that its helpers get.
    #[must_use]
    pub fn answers(&self) -> bool {
        self.connected && !self.is_passive && !self.is_adrift
    }

    /// Its role in the statistics view. A learner does not vote yet.
    #[must_use]
    pub fn role_name(&self) -> &'static str {
        match (self.role, self.voter) {
            (MemberRole::Witness, true) => "witness",
            (_, true) => "voter",
            (MemberRole::NonVoter, false) => "non_voter",
            (_, false) => "learner",
        }
    }
}

const ROW_WORDS: usize = 11;
const ADDRESS_BYTES: usize = (ROW_WORDS - 3) * 8;

/// The members of the group, for the statistics view.
#[repr(C)]
#[derive(Debug, Default)]
pub struct MemberTable(Words<{ MEMBERS_MAX * ROW_WORDS + 1 }>);

impl MemberTable {
    /// Replaces the rows. Only the one writer may call this.
    pub fn set(&self, rows: &[MemberRow]) {
        let rows = &rows[..rows.len().min(MEMBERS_MAX)];
        let mut words = vec![rows.len() as u64];
        for row in rows {
            words.push(
                u64::from(row.id.0)
                    | u64::from(row.voter) << 16
                    | u64::from(row.connected) << 17
                    | u64::from(row.is_passive) << 18
                    | u64::from(row.is_adrift) << 19
                    | (row.role as u64) << 24
                    | u64::from(row.minor) << 32,
            );
            words.push(row.last_committed.0);
            words.push(row.flushed.0);
            let mut address = pack(&row.address, ADDRESS_BYTES);
            address.resize(ADDRESS_BYTES / 8, 0);
            words.extend(address);
        }
        self.0.store(&words);
    }

    /// A number that changes with the rows.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.0.sequence.load(Ordering::Acquire)
    }

    /// The current rows.
    #[must_use]
    pub fn get(&self) -> Vec<MemberRow> {
        let words = self.0.load();
        let count = (words[0] as usize).min(MEMBERS_MAX);
        let (rows, _) = words[1..].as_chunks::<ROW_WORDS>();
        rows.iter()
            .take(count)
            .map(|w| MemberRow {
                id: MemberId(w[0] as u16),
                voter: w[0] & 1 << 16 != 0,
                connected: w[0] & 1 << 17 != 0,
                is_passive: w[0] & 1 << 18 != 0,
                is_adrift: w[0] & 1 << 19 != 0,
                role: MemberRole::from_u8((w[0] >> 24) as u8).unwrap_or_default(),
                minor: (w[0] >> 32) as u8,
                last_committed: Gid(w[1]),
                flushed: Gid(w[2]),
                address: unpack(&w[3..]),
            })
            .collect()
    }
}

/// An open large transaction, whose fragments are sent before its COMMIT.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenRow {
    /// Member on which it runs.
    pub member: MemberId,
    /// Its fragments that were ordered.
    pub fragments: u64,
    /// Bytes of these fragments.
    pub bytes: u64,
}

const OPEN_WORDS: usize = 3;

/// The open large transactions of all members, for the statistics view.
#[repr(C)]
#[derive(Debug, Default)]
pub struct OpenTable(Words<{ OPEN_TRANSACTIONS_MAX * OPEN_WORDS + 1 }>);

impl OpenTable {
    /// Replaces the rows. Only the one writer may call this.
    pub fn set(&self, rows: &[OpenRow]) {
        let rows = &rows[..rows.len().min(OPEN_TRANSACTIONS_MAX)];
        let mut words = vec![rows.len() as u64];
        for row in rows {
            words.extend([u64::from(row.member.0), row.fragments, row.bytes]);
        }
        self.0.store(&words);
    }

    /// The current rows.
    #[must_use]
    pub fn get(&self) -> Vec<OpenRow> {
        let words = self.0.load();
        let count = (words[0] as usize).min(OPEN_TRANSACTIONS_MAX);
        let (rows, _) = words[1..].as_chunks::<OPEN_WORDS>();
        rows.iter()
            .take(count)
            .map(|w| OpenRow {
                member: MemberId(w[0] as u16),
                fragments: w[1],
                bytes: w[2],
            })
            .collect()
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn open_transactions_are_read_back() {
        let table = OpenTable::default();
        assert_eq!(table.get(), []);
        let row = |i: usize| OpenRow {
            member: MemberId(i as u16),
            fragments: 7,
            bytes: u64::MAX - i as u64,
        };
        let rows: Vec<OpenRow> = (0..=OPEN_TRANSACTIONS_MAX).map(row).collect();
        table.set(&rows);
        assert_eq!(table.get(), rows[..OPEN_TRANSACTIONS_MAX]);
        table.set(&rows[..1]);
        assert_eq!(table.get(), rows[..1]);
    }

    #[test]
    fn what_is_set_is_read_back() {
        let text: Text = Text::default();
        assert_eq!(text.get(), "");
        text.set("group ä");
        assert_eq!(text.get(), "group ä");
        text.set(&"ä".repeat(200));
        assert_eq!(text.get(), "ä".repeat(128));
        text.set("x");
        assert_eq!(text.get(), "x");
        let table = MemberTable::default();
        let row = |i: u16| MemberRow {
            id: MemberId(i),
            voter: i.is_multiple_of(2),
            connected: i.is_multiple_of(3),
            is_passive: i.is_multiple_of(5),
            is_adrift: i.is_multiple_of(7),
            role: MemberRole::from_u8(i as u8 % 3).unwrap(),
            minor: i as u8,
            last_committed: Gid(i.into()),
            flushed: Gid(7),
            address: format!("127.0.0.1:{i}"),
        };
        let rows: Vec<MemberRow> = (1..=MEMBERS_MAX as u16).map(row).collect();
        table.set(&rows);
        assert_eq!(table.get(), rows);
        table.set(&rows[..1]);
        assert_eq!(table.get(), rows[..1]);
    }
}
