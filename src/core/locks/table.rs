//! The locks that this member's sessions have from the group, in memory that they share with their
//! manager. One lock of the server protects all of it.
//!
//! Sessions of one member don't conflict here, because PostgreSQL lets them wait for each other. So
//! on its home a session just records a key, unless another member has or wants one in its bucket.
//! A session also just records the keys of a table that its member has borrowed (`loan.rs`).

mod audit;
mod loans;

use super::job_slots::JobSlots;
use super::key::{Key, Lock, Mode, Space};
use super::last_commits::LastCommits;
use super::loan::Loans;
use super::request::KEYS_MAX;
use super::stock::Stocks;
use crate::ids::Gid;
use crate::limits::LOCK_HOMES_MAX;

const BUCKETS: usize = 16 << 10;
const SPACE_BUCKETS: usize = 1024;
/// Index of no record.
const NONE: u32 = 0;

/// A lock that a session holds, or has released.
#[derive(Clone, Copy, Default, Debug)]
#[repr(C)]
pub struct Record {
    id: u64,
    space: Space,
    slot: u32,
    /// Next record with the same hash.
    chained: u32,
    /// Neighbours in the list of the session. Free records are linked by `older`.
    older: u32,
    newer: u32,
    mode: Mode,
    /// Whether the session has not used it yet (`ahead.rs`).
    is_prefetched: bool,
    /// Whether it was taken under a loan, and its home does not know of it yet.
    is_unreported: bool,
    /// Whether it travels with a changeset (`manager/enclosed.rs`). It is not granted, so only the
    /// commits of this member heed it.
    is_enclosed: bool,
    /// Whether another session has committed with the key meanwhile, in a conflicting mode.
    is_shared: bool,
}

impl Record {
    fn lock(&self) -> Lock {
        Lock::new(self.space, self.id, self.mode)
    }

    fn is_row(&self) -> bool {
        self.space.is_relation() && !self.is_prefetched
    }
}

/// The records of a session.
#[derive(Clone, Copy, Default, Debug)]
#[repr(C)]
pub struct Lists {
    /// Newest of its row locks, and their number.
    rows: u32,
    row_count: u32,
    /// The number of those that their homes don't know of yet.
    unreported: u32,
    /// The spaces of its row locks and prefetched locks, and perhaps others: a bit for each hash.
    spaces: u64,
    /// Newest of its other locks.
    objects: u32,
    /// Newest of its prefetched locks, of any kind.
    prefetch: u32,
    /// Ticks since it has got or used one of them.
    prefetched_idle: u32,
    /// Newest of the locks whose homes must be told that they are released, and the GID under them.
    released: u32,
    released_gid: Gid,
    /// Counts its transactions that had row locks.
    round: u32,
    /// The relations that were counted as used by that transaction, a bit for each hash.
    counted: u64,
    /// Whether that transaction has passed [`Table::begin_commit`].
    commits: bool,
    /// Number of the question whose answer it waits for; 0 for none.
    asking: u64,
}

#[derive(Clone, Copy, Default, Debug)]
#[repr(C)]
struct Bucket {
    /// Locks that other members hold, and requests that wait.
    contested: u32,
    /// Highest GID under a released lock, for each [`strength`].
    last: [Gid; 3],
}

/// The GIDs of the spaces with one hash.
#[derive(Clone, Copy, Default, Debug)]
#[repr(C)]
struct SpaceGids {
    /// No grant names a lower one.
    floor: Gid,
    /// The highest one under a released lock.
    last: Gid,
}

const fn bit_of(space: Space) -> u64 {
    1 << Key::whole(space).bucket(64)
}

/// A mode conflicts with no other one whose strength adds up with its own to less than 2.
const fn strength(mode: Mode) -> usize {
    match mode {
        Mode::KeyShare => 0,
        Mode::RowShared | Mode::NoKeyUpdate | Mode::NoKeyWrite => 1,
        _ => 2,
    }
}

/// The part of the table that has a fixed size. All bytes 0 are its initial state.
#[derive(Debug)]
#[repr(C)]
pub struct Head {
    /// The fencing token that all locks belong to.
    fencing_token: u64,
    free: u32,
    used: u32,
    /// Records above this index were never used.
    touched: u32,
    /// Locks of other members in [`Mode::Whole`].
    wholes: u32,
    /// Whether advisory locks may still be in use whose keys this member doesn't know.
    withholds_advisory: bool,
    /// No grant names a lower GID.
    floor: Gid,
    /// Epoch of the default home if this member serves it, else 0.
    default: u64,
    /// The relations with a home of their own, sorted. Each has the epoch of that home if this
    /// member serves it, else 0.
    homes: [(Space, u64); LOCK_HOMES_MAX],
    home_count: usize,
    /// For each of these, and for the default home: whether it is another member that leads.
    at_leader: [bool; LOCK_HOMES_MAX + 1],
    /// Transactions of this member since the manager has looked, by space.
    uses: [u32; SPACE_BUCKETS],
    buckets: [Bucket; BUCKETS],
    space_gids: [SpaceGids; SPACE_BUCKETS],
    loans: Loans,
    /// Jobs of maintenance workers.
    pub job_slots: JobSlots,
    /// See [`Table::note_committed`].
    pub last_commits: LastCommits,
}

impl Default for Head {
    fn default() -> Head {
        Head {
            fencing_token: 0,
            free: NONE,
            used: 0,
            touched: 0,
            wholes: 0,
            withholds_advisory: false,
            floor: Gid::ZERO,
            default: 0,
            homes: [(Space::DEFAULT, 0); LOCK_HOMES_MAX],
            home_count: 0,
            at_leader: [false; LOCK_HOMES_MAX + 1],
            uses: [0; SPACE_BUCKETS],
            buckets: [Bucket::default(); BUCKETS],
            space_gids: [SpaceGids::default(); SPACE_BUCKETS],
            loans: Loans::default(),
            job_slots: JobSlots::default(),
            last_commits: LastCommits::default(),
        }
    }
}

/// What a session must do after it has released locks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum Released {
    /// Nothing.
    #[default]
    Quietly,
    /// Wake the manager, because somebody may wait.
    Awaited,
    /// Have the manager tell other members, and wait for that.
    Elsewhere,
}

/// The table, while its lock is held.
#[derive(Debug)]
pub struct Table<'a> {
    /// The part of a fixed size.
    pub head: &'a mut Head,
    /// One for each process slot.
    pub lists: &'a mut [Lists],
    /// First record for each hash. The length is a power of two.
    pub chains: &'a mut [u32],
    /// The first one is not used.
    pub records: &'a mut [Record],
    /// The words of the filters of borrowed tables.
    pub filters: &'a mut [u64],
    /// Values of sequences.
    pub stocks: Stocks<'a>,
}

impl Table<'_> {
    /// The fencing token that all locks belong to; 0 for none.
    #[must_use]
    pub fn fencing_token(&self) -> u64 {
        self.head.fencing_token
    }

    /// Epoch in which this member serves a space; 0 if it does not.
    fn served(&self, space: Space) -> u64 {
        let homes = &self.head.homes[..self.head.home_count];
        match homes.binary_search_by_key(&space, |home| home.0) {
            Ok(at) => homes[at].1,
            Err(_) if space.is(Space::REMOTE_LOCKS) => 0,
            Err(_) => self.head.default,
        }
    }

    /// The place of a relation's home in [`Head::at_leader`].
    fn place_of_home(&self, space: Space) -> usize {
        let homes = &self.head.homes[..self.head.home_count];
        (homes.binary_search_by_key(&space, |home| home.0)).unwrap_or(LOCK_HOMES_MAX)
    }

    /// Whether the home of a relation is another member that leads. It is only a hint.
    #[must_use]
    pub fn is_at_leader(&self, space: Space) -> bool {
        self.head.at_leader[self.place_of_home(space)]
    }

    fn chain(&self, key: Key) -> impl Iterator<Item = (u32, &Record)> {
        let some = |at: u32| (at != NONE).then_some(at);
        let first = some(self.chains[key.bucket(self.chains.len())]);
        std::iter::successors(first, move |at| some(self.records[*at as usize].chained))
            .map(|at| (at, &self.records[at as usize]))
            .filter(move |(_, record)| record.lock().key == key)
    }

    /// Slots of the sessions that hold a key, with their modes.
    pub fn holders(&self, key: Key) -> impl Iterator<Item = (u32, Mode)> {
        (self.chain(key).filter(|(_, r)| !r.is_enclosed)).map(|(_, r)| (r.slot, r.mode))
    }

    /// Whether this member is the home of a space.
    #[must_use]
    pub fn serves(&self, space: Space) -> bool {
        self.served(space) != 0
    }

    /// Whether a session uses this lock, or one that covers it.
    #[must_use]
    pub fn holds(&self, slot: u32, lock: Lock) -> bool {
        self.modes(slot, lock.key)
            .any(|mode| mode.covers(lock.mode))
    }

    /// The same for a row that the session has not made. The lock of a new key does not cover that,
    /// because it keeps out no mere locker.
    #[must_use]
    pub fn holds_old(&self, slot: u32, lock: Lock) -> bool {
        (self.modes(slot, lock.key)).any(|mode| mode != Mode::Insert && mode.covers(lock.mode))
    }

    /// The modes in which a session uses a key.
    fn modes(&self, slot: u32, key: Key) -> impl Iterator<Item = Mode> {
        let used = (self.chain(key)).filter(|(_, r)| !r.is_prefetched && !r.is_enclosed);
        used.filter(move |(_, r)| r.slot == slot)
            .map(|(_, r)| r.mode)
    }

    /// The prefetched lock of a session that can stand for this one. It is no stronger for other
    /// lockers. Nor does an unused key of a new row cover anything.
    fn find_prefetched(&self, slot: u32, Lock { key, mode }: Lock) -> Option<u32> {
        let fits = |held: Mode| {
            held == mode
                || matches!(
                    (held, mode),
                    (Mode::NoKeyWrite, Mode::NoKeyUpdate)
                        | (Mode::NoKeyUpdate, Mode::NoKeyWrite)
                        | (Mode::Write, Mode::Update)
                )
        };
        let is_it = |(_, r): &(u32, &Record)| r.slot == slot && r.is_prefetched && fits(r.mode);
        // A writer that took the lock of a mere locker would let inserts of its key pass.
        let best = self
            .chain(key)
            .filter(is_it)
            .min_by_key(|(_, r)| r.mode != mode);
        best.map(|(at, _)| at)
    }

    /// Whether a session has prefetched this lock.
    #[must_use]
    pub fn has_prefetched(&self, slot: u32, lock: Lock) -> bool {
        self.find_prefetched(slot, lock).is_some()
    }

    /// Makes a prefetched lock the newest one that the session uses. Returns false if it has none.
    pub fn adopt(&mut self, slot: u32, lock: Lock) -> bool {
        let Some(at) = self.find_prefetched(slot, lock) else {
            return false;
        };
        let record = self.unlink(at);
        self.free(at);
        match record.is_unreported {
            true => self.link_unreported(slot, record.lock(), false),
            false => self.record(slot, record.lock()),
        }
        self.lists[slot as usize].prefetched_idle = 0;
        true
    }

    /// Reverses [`Table::adopt`], if this is the newest row lock of the session. Returns whether it
    /// was.
    pub fn set_aside(&mut self, slot: u32, lock: Lock) -> bool {
        let at = self.lists[slot as usize].rows;
        if at == NONE || self.records[at as usize].lock() != lock {
            return false;
        }
        let record = self.unlink(at);
        self.free(at);
        match record.is_unreported {
            true => self.link_unreported(slot, lock, true),
            false => _ = self.link(slot, lock, true),
        }
        self.lists[slot as usize].prefetched_idle = 0;
        true
    }

    /// The prefetched locks of a session.
    pub fn prefetched_locks(&self, slot: u32) -> impl Iterator<Item = Lock> {
        self.listed(self.lists[slot as usize].prefetch)
            .map(Record::lock)
    }

    /// Releases them.
    pub fn release_prefetched(&mut self, slot: u32, gid: Gid) -> Released {
        let mut released = Released::Quietly;
        while let at @ 1.. = self.lists[slot as usize].prefetch {
            released = released.max(self.release_at(at, gid));
        }
        released
    }

    /// How many prefetched locks a session may get without coming nearer to [`Table::overflows`]
    /// than half the way.
    #[must_use]
    pub fn prefetch_room(&self, slot: u32) -> usize {
        self.room().saturating_sub(self.kept_room(slot)) / 2
    }

    fn kept_room(&self, slot: u32) -> usize {
        (self.row_count(slot) as usize).max(self.records.len() / 8)
    }

    /// Records that sessions may still ask for. Each may have one request under way.
    #[must_use]
    pub fn room(&self) -> usize {
        let reserved = 1 + self.lists.len() * KEYS_MAX;
        self.records
            .len()
            .saturating_sub(reserved + self.head.used as usize)
    }

    /// Whether a transaction must stop to record its row locks: it has half of the room that it
    /// found, or the last eighth is reached, which is for other locks.
    #[must_use]
    pub fn overflows(&self, slot: u32) -> bool {
        self.room() <= self.kept_room(slot)
    }

    /// Number of a session's row locks.
    #[must_use]
    pub fn row_count(&self, slot: u32) -> u32 {
        self.lists[slot as usize].row_count
    }

    /// The round of a session's last transaction with row locks.
    #[must_use]
    pub fn round(&self, slot: u32) -> u32 {
        self.lists[slot as usize].round
    }

    /// Begins another transaction with row locks. Returns its round.
    pub fn next_round(&mut self, slot: u32) -> u32 {
        let lists = &mut self.lists[slot as usize];
        (lists.round, lists.commits) = (lists.round.wrapping_add(1), false);
        lists.counted = 0;
        lists.round
    }

    /// Records a row lock that is about to travel with its changeset.
    pub fn enclose(&mut self, slot: u32, lock: Lock) {
        self.link(slot, lock, false).is_enclosed = true;
    }

    /// Lets a session commit, unless another one commits that has one of its rows in a conflicting
    /// mode. Only two rows that share a key can be held so. Returns the GID that it must see first.
    pub fn begin_commit(&mut self, slot: u32) -> Option<Gid> {
        let mut gid = Gid::ZERO;
        for lock in self
            .listed(self.lists[slot as usize].rows)
            .map(Record::lock)
        {
            let is_rival = |(_, r): (u32, &Record)| {
                r.slot != slot && self.lists[r.slot as usize].commits && r.mode.conflicts(lock.mode)
            };
            if self.chain(lock.key).any(is_rival) {
                return None;
            }
            gid = gid.max(self.last_gid(&[lock]));
        }
        self.lists[slot as usize].commits = true;
        Some(gid)
    }

    /// The keys of a session's rows with which another one has committed since it has them.
    pub fn shared_keys(&self, slot: u32) -> impl Iterator<Item = Key> {
        let rows = self.listed(self.lists[slot as usize].rows);
        rows.filter(|r| r.is_shared).map(|r| r.lock().key)
    }

    /// Notes that a session has committed a key, if another one has its lock.
    pub fn note_committed(&mut self, slot: u32, key: Key, gid: Gid) {
        if self.holders(key).any(|(holder, _)| holder != slot) {
            self.head.last_commits.note(key, gid);
        }
    }

    /// Takes back [`Table::begin_commit`], so that others may commit first.
    pub fn suspend_commit(&mut self, slot: u32) {
        self.lists[slot as usize].commits = false;
    }

    /// The records of a list, from the newest one.
    fn listed(&self, newest: u32) -> impl Iterator<Item = &Record> {
        let some = |at: u32| (at != NONE).then(|| &self.records[at as usize]);
        std::iter::successors(some(newest), move |record| some(record.older))
    }

    /// Says which question a session waits for; 0 for none. It gets no lock for any other one.
    pub fn set_asking(&mut self, slot: u32, number: u64) {
        self.lists[slot as usize].asking = number;
    }

    /// Takes locks of one space without a word to the manager, if that is possible. They are
    /// recorded if `keeps`. Returns the GID that the session must see.
    pub fn take(&mut self, slot: u32, locks: &[Lock], keeps: bool) -> Option<Gid> {
        let space = locks.first()?.key.space;
        let is_contested = |lock: &Lock| self.bucket(lock.key).contested != 0;
        if self.served(space) == 0 {
            return self.take_borrowed(slot, locks, keeps);
        }
        if space.is_relation() && (self.head.wholes != 0 || self.is_lent(space))
            || space.is_advisory() && self.head.withholds_advisory
            || locks.iter().any(is_contested)
        {
            return None;
        }
        let (counted, bit) = (&mut self.lists[slot as usize].counted, bit_of(space));
        if std::mem::replace(counted, *counted | bit) & bit == 0 {
            self.count_use(space);
        }
        if keeps {
            locks.iter().for_each(|lock| self.record(slot, *lock));
        }
        Some(self.last_gid(locks))
    }

    /// Takes the next value of a sequence without a word to the manager, if that is possible.
    pub fn next_value(&mut self, space: Space) -> Option<i64> {
        let value = match self.served(space) {
            0 => return self.borrowed_values(space)?.take(),
            _ if self.is_lent(space) => return None,
            epoch => self.stocks.next(space, epoch)?,
        };
        self.count_use(space);
        Some(value)
    }

    /// Releases the newest row locks of a session, until `kept` are left. All that was done under
    /// them is visible with `gid`.
    pub fn release_rows(&mut self, slot: u32, kept: u32, gid: Gid) -> Released {
        let mut released = Released::Quietly;
        while self.row_count(slot) > kept {
            released = released.max(self.release_at(self.lists[slot as usize].rows, gid));
        }
        released
    }

    /// Releases a lock that is not that of a row, if the session has it.
    pub fn release(&mut self, slot: u32, lock: Lock, gid: Gid) -> Released {
        let is_it = |(_, r): &(u32, &Record)| (r.slot, r.mode) == (slot, lock.mode);
        let found = self.chain(lock.key).find(is_it).map(|(at, _)| at);
        found.map_or(Released::Quietly, |at| self.release_at(at, gid))
    }

    fn release_at(&mut self, at: u32, gid: Gid) -> Released {
        let record = self.unlink(at);
        let lock = record.lock();
        // The next holder may be of this member, under a loan.
        self.note_gid(lock, gid);
        if self.served(record.space) == 0 && !record.is_unreported && !record.is_enclosed {
            let lists = &mut self.lists[record.slot as usize];
            self.records[at as usize].older = std::mem::replace(&mut lists.released, at);
            lists.released_gid = gid;
            return Released::Elsewhere;
        }
        self.free(at);
        if lock.mode == Mode::Whole || self.bucket(lock.key).contested != 0 {
            Released::Awaited
        } else {
            Released::Quietly
        }
    }

    fn count_use(&mut self, space: Space) {
        let uses = &mut self.head.uses[Key::whole(space).bucket(SPACE_BUCKETS)];
        *uses = uses.saturating_add(1);
    }

    fn bucket(&self, key: Key) -> &Bucket {
        &self.head.buckets[key.bucket(BUCKETS)]
    }

    fn list(&mut self, record: &Record) -> &mut u32 {
        let lists = &mut self.lists[record.slot as usize];
        if record.is_prefetched {
            &mut lists.prefetch
        } else if record.space.is_relation() {
            &mut lists.rows
        } else {
            &mut lists.objects
        }
    }

    fn unlink(&mut self, at: u32) -> Record {
        let record = self.records[at as usize];
        let first = &mut self.chains[record.lock().key.bucket(self.chains.len())];
        if *first == at {
            *first = record.chained;
        } else {
            let mut before = *first as usize;
            while self.records[before].chained != at {
                before = self.records[before].chained as usize;
            }
            self.records[before].chained = record.chained;
        }
        self.records[record.older as usize].newer = record.newer;
        match record.newer {
            NONE => *self.list(&record) = record.older,
            newer => self.records[newer as usize].older = record.older,
        }
        let lists = &mut self.lists[record.slot as usize];
        lists.row_count -= u32::from(record.is_row());
        lists.unreported -= u32::from(record.is_unreported);
        self.head.loans.unreported -= usize::from(record.is_unreported);
        record
    }

    fn free(&mut self, at: u32) {
        self.records[at as usize].older = std::mem::replace(&mut self.head.free, at);
        self.head.used -= 1;
    }
}

/// What only the manager does.
impl Table<'_> {
    /// Records a lock that a session has got. It had [`Table::room`] when it asked.
    pub(super) fn record(&mut self, slot: u32, lock: Lock) {
        self.link(slot, lock, false);
    }

    /// Records a prefetched lock, if there is room for it.
    pub(super) fn record_prefetched(&mut self, slot: u32, lock: Lock) -> bool {
        let has_room = !self.overflows(slot);
        if has_room {
            self.link(slot, lock, true);
            self.lists[slot as usize].prefetched_idle = 0;
        }
        has_room
    }

    /// Counts a tick for the sessions that have prefetched locks.
    pub(super) fn age_prefetched(&mut self) {
        for lists in self.lists.iter_mut().filter(|lists| lists.prefetch != NONE) {
            lists.prefetched_idle = lists.prefetched_idle.saturating_add(1);
        }
    }

    /// The sessions that have neither got nor used a prefetched lock for so many ticks, and have
    /// some.
    pub(super) fn idle_with_prefetched(&self, ticks: u32) -> Vec<u32> {
        let is_idle = |lists: &Lists| lists.prefetch != NONE && lists.prefetched_idle >= ticks;
        let slots = (0..).zip(self.lists.iter());
        Vec::from_iter(slots.filter_map(|(slot, lists)| is_idle(lists).then_some(slot)))
    }

    fn link(&mut self, slot: u32, lock: Lock, is_prefetched: bool) -> &mut Record {
        debug_assert!(!lock.mode.is_weak(), "{lock:?} is known to the group");
        debug_assert!(self.fencing_token() != 0, "{lock:?} has no fencing token");
        let lists = &mut self.lists[slot as usize];
        if (lists.rows, lists.prefetch) == (NONE, NONE) {
            lists.spaces = 0;
        }
        lists.spaces |= bit_of(lock.key.space);
        let at = match self.head.free {
            NONE => self.head.touched + 1,
            free => free,
        };
        if at > self.head.touched {
            self.head.touched = at;
        } else {
            self.head.free = self.records[at as usize].older;
        }
        self.head.used += 1;
        let mut record = Record {
            id: lock.key.id,
            space: lock.key.space,
            slot,
            chained: std::mem::replace(&mut self.chains[lock.key.bucket(self.chains.len())], at),
            older: NONE,
            newer: NONE,
            mode: lock.mode,
            is_prefetched,
            is_unreported: false,
            is_enclosed: false,
            is_shared: false,
        };
        record.older = std::mem::replace(self.list(&record), at);
        self.records[record.older as usize].newer = at;
        self.records[at as usize] = record;
        self.lists[slot as usize].row_count += u32::from(record.is_row());
        &mut self.records[at as usize]
    }

    /// The GID that the next holder of these locks must see.
    #[must_use]
    pub fn last_gid(&self, locks: &[Lock]) -> Gid {
        let rivals = |lock: &Lock| &self.bucket(lock.key).last[2 - strength(lock.mode)..];
        let floors = locks.iter().map(|l| &self.space_gids(l.key.space).floor);
        (locks.iter().flat_map(rivals).chain(floors)).fold(self.head.floor, |a, b| a.max(*b))
    }

    /// The same for the row locks that a session has taken after its first `kept` ones.
    #[must_use]
    pub fn last_gid_after(&self, slot: u32, kept: u32) -> Gid {
        let count = self.row_count(slot).saturating_sub(kept) as usize;
        let newest = self.listed(self.lists[slot as usize].rows).take(count);
        let gids = newest.map(|record| self.last_gid(&[record.lock()]));
        gids.max().unwrap_or_default()
    }

    /// The GID that the next holder of any lock in a space must see.
    pub(super) fn last_gid_in(&self, space: Space) -> Gid {
        let gids = self.space_gids(space);
        self.head.floor.max(gids.floor).max(gids.last)
    }

    fn space_gids(&self, space: Space) -> &SpaceGids {
        &self.head.space_gids[Key::whole(space).bucket(SPACE_BUCKETS)]
    }

    fn space_gids_mut(&mut self, space: Space) -> &mut SpaceGids {
        &mut self.head.space_gids[Key::whole(space).bucket(SPACE_BUCKETS)]
    }

    /// Notes that what was done under a released lock is visible with `gid`.
    pub(super) fn note_gid(&mut self, lock: Lock, gid: Gid) {
        let last = match lock.mode {
            Mode::Whole => &mut self.head.floor,
            mode => &mut self.head.buckets[lock.key.bucket(BUCKETS)].last[strength(mode)],
        };
        *last = gid.max(*last);
        let gids = self.space_gids_mut(lock.key.space);
        gids.last = gid.max(gids.last);
        debug_assert!(
            self.rivals_see(lock, gid),
            "a rival of {lock:?} may miss {gid}"
        );
    }

    /// Lets no grant in a space name a lower GID than this.
    pub(super) fn raise_floor_in(&mut self, space: Space, gid: Gid) {
        let gids = self.space_gids_mut(space);
        gids.floor = gid.max(gids.floor);
    }

    /// Lets no grant name a lower GID than this.
    pub(super) fn raise_floor(&mut self, gid: Gid) {
        self.head.floor = self.head.floor.max(gid);
    }

    /// Counts a request, or a lock of another member. `change` is 1 or -1.
    pub(super) fn contest(&mut self, lock: Lock, change: i32) {
        let count = match lock.mode {
            Mode::Whole => &mut self.head.wholes,
            _ => &mut self.head.buckets[lock.key.bucket(BUCKETS)].contested,
        };
        *count = count.strict_add_signed(change);
    }

    /// Drops the row locks of a transaction that has passed with `gid`. Every home does so when it
    /// delivers the changeset. Returns whether anybody may wait for one here.
    pub(super) fn end_round(&mut self, slot: u32, round: u32, gid: Gid) -> bool {
        let mut is_awaited = false;
        while self.round(slot) == round && self.row_count(slot) > 0 {
            let at = self.lists[slot as usize].rows;
            let lock = self.unlink(at).lock();
            self.free(at);
            self.note_gid(lock, gid);
            let is_sharer = |(_, r): &(u32, &Record)| r.slot != slot && r.mode.conflicts(lock.mode);
            let sharers = self.chain(lock.key).filter(is_sharer).map(|(at, _)| at);
            for at in Vec::from_iter(sharers) {
                self.records[at as usize].is_shared = true;
            }
            is_awaited |= lock.mode == Mode::Whole || self.bucket(lock.key).contested != 0;
        }
        is_awaited
    }

    pub(super) fn is_asking(&self, slot: u32, number: u64) -> bool {
        self.lists[slot as usize].asking == number
    }

    /// Takes out the locks whose release other members must be told of.
    pub(super) fn take_released(&mut self, slot: u32) -> (Vec<Lock>, Gid) {
        let lists = &mut self.lists[slot as usize];
        let (mut at, gid) = (std::mem::take(&mut lists.released), lists.released_gid);
        let mut locks = Vec::new();
        while at != NONE {
            let record = self.records[at as usize];
            locks.push(record.lock());
            self.free(std::mem::replace(&mut at, record.older));
        }
        (locks, gid)
    }

    /// Slots that have something for [`Table::take_released`].
    pub(super) fn releasing(&self) -> Vec<u32> {
        let slots = (0..).zip(self.lists.iter());
        (slots.filter_map(|(slot, lists)| (lists.released != NONE).then_some(slot))).collect()
    }

    /// Whether a slot is one of [`Table::releasing`].
    pub(super) fn is_releasing(&self, slot: u32) -> bool {
        self.lists[slot as usize].released != NONE
    }

    /// Slots that may have locks of rows, as far as their homes know.
    pub(super) fn row_lockers(&self) -> Vec<u32> {
        let has_any = |l: &Lists| [l.rows, l.prefetch, l.released] != [NONE; 3];
        let slots = (0..).zip(self.lists.iter());
        (slots.filter_map(|(slot, lists)| has_any(lists).then_some(slot))).collect()
    }

    /// All granted locks with their slots; those of rows only if `with_rows`.
    pub(super) fn all(&self, with_rows: bool) -> impl Iterator<Item = (u32, Lock)> {
        let firsts = (self.lists.iter())
            .flat_map(move |l| [l.objects, l.prefetch, if with_rows { l.rows } else { NONE }]);
        firsts
            .flat_map(|first| self.listed(first))
            .filter(|record| !record.is_enclosed)
            .filter(move |record| with_rows || !record.space.is_relation())
            .map(|record| (record.slot, record.lock()))
    }

    /// Says what this member serves: the epoch of each shard, or 0. Spaces are sorted.
    pub(super) fn serve(&mut self, shards: impl Iterator<Item = (Space, u64)>) {
        (self.head.default, self.head.home_count) = (0, 0);
        self.head.at_leader.fill(false);
        for (space, epoch) in shards {
            if space == Space::DEFAULT {
                self.head.default = epoch;
            } else {
                self.head.homes[self.head.home_count] = (space, epoch);
                self.head.home_count += 1;
            }
        }
    }

    /// Called after [`Table::serve`], for a shard whose home is another member that leads.
    pub(super) fn set_at_leader(&mut self, shard: Space) {
        self.head.at_leader[self.place_of_home(shard)] = true;
    }

    pub(super) fn withhold_advisory(&mut self, withholds: bool) {
        self.head.withholds_advisory = withholds;
    }

    /// Transactions of this member that have used these spaces since the last call.
    pub(super) fn take_uses(&mut self, spaces: impl Iterator<Item = Space>) -> Vec<u32> {
        let of = |space| self.head.uses[Key::whole(space).bucket(SPACE_BUCKETS)];
        let uses = spaces.map(of).collect();
        self.head.uses.fill(0);
        uses
    }

    /// Forgets all locks, because the member has another fencing token.
    pub(super) fn clear(&mut self, fencing_token: u64) {
        self.head.fencing_token = fencing_token;
        self.serve(std::iter::empty());
        let head = &mut *self.head;
        if head.touched != 0 {
            self.chains.fill(NONE);
        }
        (head.free, head.used, head.touched, head.wholes) = (NONE, 0, 0, 0);
        head.floor = Gid::ZERO;
        head.buckets.fill(Bucket::default());
        head.space_gids.fill(SpaceGids::default());
        head.last_commits = LastCommits::default();
        head.loans.clear();
        self.stocks.hand_over(|_| true);
        for lists in self.lists.iter_mut() {
            *lists = Lists {
                round: lists.round,
                ..Lists::default()
            };
        }
    }
}
