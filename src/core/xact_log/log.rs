//! The log of group ids. Only the process that has the commit turn changes entries. Any process may
//! read meanwhile, and one may truncate.

use super::entry::{self, BACK_MAX, Entry, State};
use super::id::Number;
use super::readers::{Readers, Step};
use crate::ids::{Gid, GroupId, MemberId};
use smallvec::SmallVec;
use std::ops::Range;

/// Where the parts begin among the words.
const HEAD: u64 = 0;
const FLOOR: u64 = 2;
const READERS: u64 = 1 << 59;
const ENTRIES: u64 = 1 << 60;
const NUMBERS: u64 = 1 << 61;
/// Entries that are read at once.
const CHUNK: u64 = 512;
/// Most GIDs that one commit may cover if it counts any. With more subtransactions, all snapshots
/// would have to look into `pg_subtrans`.
pub const TOGETHER_MAX: usize = 64;

/// A sparse array of words that survives crashes: what is written last may be lost, in its order.
pub trait Store {
    /// Why a read fails.
    type Error;
    /// Reads consecutive words. One that was not written is 0.
    fn read(&self, at: u64, words: &mut [u64]) -> Result<(), Self::Error>;
    /// Writes consecutive words. A reader gets an aligned pair as a whole.
    fn write(&self, at: u64, words: &[u64]);
    /// Lets these words become 0, sooner or later.
    fn forget(&self, words: Range<u64>) -> Result<(), Self::Error>;
}

/// A snapshot of this member.
pub trait View<E> {
    /// Whether the XID had ended when the snapshot was taken.
    fn has_ended(&self, xid: u32) -> bool;
    /// Whether it had committed then.
    fn has_committed(&self, xid: u32) -> Result<bool, E>;
}

/// A GID at its turn, and the XID that commits it.
#[derive(Clone, Copy, Debug)]
pub struct GidCommit {
    /// The group.
    pub group: GroupId,
    /// The GID.
    pub gid: Gid,
    /// The XID.
    pub xid: u32,
}

/// The log outlasts a group, and the next one begins with GID 1.
const fn mark(group: GroupId, gid: Gid) -> u32 {
    (group.0 ^ gid.0) as u32
}

/// The bounds of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Head {
    /// The last number, or 0.
    pub last: Number,
    /// All numbers below this one are closed.
    pub first_open: Number,
    /// The first number that is kept.
    pub floor: Number,
}

/// As `pg_snapshot`, in numbers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// All numbers below this one have ended.
    pub xmin: Number,
    /// None has from this one on.
    pub xmax: Number,
    /// Those between that have not, in ascending order.
    pub running: Vec<Number>,
}

/// The log in a store.
#[derive(Debug, Default)]
pub struct Log<S>(pub S);

const fn place(number: Number) -> u64 {
    ENTRIES + number * entry::WORDS as u64
}

fn back(number: Number, first_open: Number) -> u32 {
    number.saturating_sub(first_open).min(BACK_MAX.into()) as u32
}

fn has_ended<E>(state: State, view: &impl View<E>) -> Result<bool, E> {
    match state {
        State::Unknown => Ok(true),
        State::Open(_) | State::Prepared => Ok(false),
        State::Committed(xid) => view.has_committed(xid),
        State::Empty(xid) | State::Aborted(xid) => Ok(view.has_ended(xid)),
    }
}

impl<S: Store> Log<S> {
    /// Its bounds.
    pub fn head(&self) -> Result<Head, S::Error> {
        let mut words = [0; 3];
        self.0.read(HEAD, &mut words)?;
        let [last, first_open, floor] = words;
        Ok(Head {
            last,
            first_open: first_open.max(1),
            floor: floor.max(1),
        })
    }

    fn entry(&self, number: Number) -> Result<Entry, S::Error> {
        let mut words = [0; entry::WORDS];
        self.0.read(place(number), &mut words)?;
        Ok(Entry::from_words(words))
    }

    fn scan(
        &self,
        numbers: Range<Number>,
        mut visit: impl FnMut(Number, Entry) -> Result<(), S::Error>,
    ) -> Result<(), S::Error> {
        let mut words = Vec::new();
        for first in numbers.clone().step_by(CHUNK as usize) {
            words.resize(CHUNK.min(numbers.end - first) as usize * entry::WORDS, 0);
            self.0.read(place(first), &mut words)?;
            for (number, words) in (first..).zip(words.as_chunks().0) {
                visit(number, Entry::from_words(*words))?;
            }
        }
        Ok(())
    }

    /// The state of a number, whether or not its XID has ended yet.
    pub fn state(&self, number: Number) -> Result<State, S::Error> {
        let head = self.head()?;
        match (head.floor..=head.last).contains(&number) {
            true => Ok(self.entry(number)?.state),
            false => Ok(State::Unknown),
        }
    }

    /// The state of a number that has ended in a snapshot. `None` if it has not.
    pub fn outcome(
        &self,
        number: Number,
        view: &impl View<S::Error>,
    ) -> Result<Option<State>, S::Error> {
        let state = self.state(number)?;
        Ok(has_ended(state, view)?.then_some(state))
    }

    /// The open ones among these numbers, with their members.
    pub fn open_among(&self, numbers: Range<Number>) -> Result<Vec<(Number, MemberId)>, S::Error> {
        let mut open = Vec::new();
        self.scan(numbers, |number, entry| {
            if let State::Open(member) = entry.state {
                open.push((number, member));
            }
            Ok(())
        })?;
        Ok(open)
    }

    /// The number that was counted at a GID, if it is above `after`.
    pub fn counted_at(
        &self,
        group: GroupId,
        gid: Gid,
        after: Number,
    ) -> Result<Option<Number>, S::Error> {
        let mut found = None;
        self.scan(after + 1..self.head()?.last + 1, |number, entry| {
            if entry.mark == mark(group, gid) {
                found = Some(number);
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// The number of a GID that has had its turn before a crash.
    fn counted_before(
        &self,
        head: Head,
        group: GroupId,
        gid: Gid,
    ) -> Result<Option<Number>, S::Error> {
        if head.last == 0 {
            return Ok(None);
        }
        let last_gid = self.entry(head.last)?.mark ^ mark(group, Gid::ZERO);
        let ahead = u64::from(last_gid.wrapping_sub(gid.0 as u32));
        if ahead >= TOGETHER_MAX as u64 {
            return Ok(None);
        }
        self.counted_at(group, gid, head.last.saturating_sub(ahead + 1))
    }

    /// Counts the next number, or the same one if this GID has had its turn before a crash.
    pub fn count(&self, turn: GidCommit, state: State) -> Result<Number, S::Error> {
        self.count_all(turn, [turn.gid].into_iter(), state)
    }

    /// Counts a number for each of the transactions that `xid` commits together. Each is given by
    /// its GID and the full XID of its rows.
    pub fn count_together(
        &self,
        group: GroupId,
        xid: u32,
        all: &[(Gid, u64)],
    ) -> Result<(), S::Error> {
        let turn = GidCommit {
            group,
            gid: all[0].0,
            xid,
        };
        let gids = all.iter().map(|(gid, _)| *gid);
        let mut number = self.count_all(turn, gids, State::Committed(xid))?;
        for run in all.chunk_by(|a, b| a.1 + 1 == b.1) {
            let next = number + run.len() as u64;
            self.0
                .write(NUMBERS + run[0].1, &Vec::from_iter(number..next));
            number = next;
        }
        Ok(())
    }

    /// The number that this GID is going to get. All earlier GIDs must have had their turn.
    pub fn next_number(&self, group: GroupId, gid: Gid) -> Result<Number, S::Error> {
        self.number_after(self.head()?, group, gid)
    }

    fn number_after(&self, head: Head, group: GroupId, gid: Gid) -> Result<Number, S::Error> {
        let again = self.counted_before(head, group, gid)?;
        Ok(again.unwrap_or(head.last + 1))
    }

    /// Counts `gids`, of which that of the turn is the first. Returns its number.
    fn count_all(
        &self,
        turn: GidCommit,
        gids: impl Iterator<Item = Gid>,
        state: State,
    ) -> Result<Number, S::Error> {
        let head = self.head()?;
        let first = self.number_after(head, turn.group, turn.gid)?;
        // Entries only ever close, so it is enough if this catches up bit by bit.
        let from = head.first_open.max(head.floor).min(first);
        let mut first_open = first.min(from + CHUNK);
        if from < first_open && self.entry(from)?.state.is_undecided() {
            first_open = from;
        }
        self.scan((from + 1).min(first_open)..first_open, |number, entry| {
            if entry.state.is_undecided() {
                first_open = first_open.min(number);
            }
            Ok(())
        })?;
        let entries = (first..).zip(gids).flat_map(|(number, gid)| {
            let entry = Entry {
                opener: turn.xid,
                mark: mark(turn.group, gid),
                back: back(number, first_open),
                state,
            };
            entry.to_words()
        });
        let words: SmallVec<u64, { entry::WORDS }> = entries.collect();
        self.0.write(place(first), &words);
        let last = first + (words.len() / entry::WORDS) as u64 - 1;
        self.0.write(HEAD, &[last, first_open]);
        Ok(first)
    }

    /// Goes on from the log of another member, which has counted up to `last` and has these numbers
    /// open. All others are unknown here. `xid` must commit.
    pub fn adopt(&self, last: Number, open: &[(Number, MemberId)], xid: u32) {
        let floor = open.first().map_or(last + 1, |(number, _)| *number);
        let entry = |number: Number| {
            let found = open.binary_search_by_key(&number, |(number, _)| *number);
            let entry = Entry {
                opener: xid,
                mark: 0,
                back: back(number, floor),
                state: found.map_or(State::Unknown, |at| State::Open(open[at].1)),
            };
            entry.to_words()
        };
        for first in (floor.min(last)..=last).step_by(CHUNK as usize) {
            let numbers = first..=last.min(first + CHUNK - 1);
            self.0
                .write(place(first), &Vec::from_iter(numbers.flat_map(entry)));
        }
        self.0.write(HEAD, &[last, floor, floor]);
    }

    /// Gives a number its next state.
    pub fn set(&self, number: Number, state: State) -> Result<(), S::Error> {
        let entry = self.entry(number)?;
        if entry.state != State::Unknown {
            self.0
                .write(place(number), &Entry { state, ..entry }.to_words());
        }
        Ok(())
    }

    /// Gives a number its next state if its transaction is still open. Otherwise its changeset has
    /// come first.
    pub fn end(&self, number: Number, state: State) -> Result<(), S::Error> {
        match self.entry(number)?.state {
            State::Open(_) => self.set(number, state),
            _ => Ok(()),
        }
    }

    /// Notes that the rows of these full XIDs are those of a number.
    pub fn assign(&self, xids: &[u64], number: Number) {
        for run in xids.chunk_by(|a, b| a + 1 == *b) {
            self.0.write(NUMBERS + run[0], &vec![number; run.len()]);
        }
    }

    /// The number of a full XID, if it has one.
    pub fn number_of(&self, xid: u64) -> Result<Option<Number>, S::Error> {
        let mut word = [0];
        self.0.read(NUMBERS + xid, &mut word)?;
        Ok(Some(word[0]).filter(|number| *number != 0))
    }

    /// The readers of the database with this number.
    pub fn readers(&self, database: u32) -> Result<Readers, S::Error> {
        let mut word = [0];
        self.0.read(READERS + u64::from(database), &mut word)?;
        Ok(Readers::from_word(word[0]))
    }

    /// Carries out a step for them, at its turn.
    pub fn step_readers(&self, database: u32, step: Step, gid: Gid) -> Result<(), S::Error> {
        let readers = self.readers(database)?.after(step, gid, self.head()?.last);
        (self.0).write(READERS + u64::from(database), &[readers.to_word()]);
        Ok(())
    }

    /// A number whose opener `is_past` and whose successor's is not, or the one before the floor.
    fn boundary(
        &self,
        head: Head,
        is_past: impl Fn(u32) -> Result<bool, S::Error>,
    ) -> Result<Number, S::Error> {
        let (mut low, mut high) = (head.floor - 1, head.last);
        while low < high {
            let middle = high - (high - low) / 2;
            let entry = self.entry(middle)?;
            if entry.state == State::Unknown || is_past(entry.opener)? {
                low = middle;
            } else {
                high = middle - 1;
            }
        }
        Ok(low)
    }

    /// All numbers below the result were closed when this one was counted.
    fn first_open_at(&self, number: Number, head: Head) -> Result<Number, S::Error> {
        Ok(match self.entry(number)?.back {
            BACK_MAX => head.floor,
            back => head.floor.max(number - u64::from(back)),
        })
    }

    /// What a snapshot of this member shows of the group's transactions.
    pub fn snapshot(&self, view: &impl View<S::Error>) -> Result<Snapshot, S::Error> {
        let head = self.head()?;
        let last = self.boundary(head, |xid| view.has_committed(xid))?;
        let (xmax, mut running) = (last + 1, Vec::new());
        self.scan(self.first_open_at(last, head)?..xmax, |number, entry| {
            if !has_ended(entry.state, view)? {
                running.push(number);
            }
            Ok(())
        })?;
        Ok(Snapshot {
            xmin: running.first().copied().unwrap_or(xmax),
            xmax,
            running,
        })
    }

    /// Forgets what concerns only XIDs below `oldest`, which no row and no snapshot needs.
    pub fn truncate(&self, oldest: u64) -> Result<(), S::Error> {
        let head = self.head()?;
        let is_old = |xid: u32| xid.wrapping_sub(oldest as u32).cast_signed() < 0;
        let last_old = self.boundary(head, |xid| Ok(is_old(xid)))?;
        let mut floor = self.first_open_at(last_old, head)?;
        // Even the last entry goes, or its XIDs would lie in the future one day.
        while floor <= last_old && self.entry(floor)?.state.closer().is_some_and(is_old) {
            floor += 1;
        }
        if floor > head.floor {
            self.0.write(FLOOR, &[floor]);
        }
        self.0.forget(ENTRIES..place(floor))?;
        self.0.forget(NUMBERS..NUMBERS + oldest)
    }
}
