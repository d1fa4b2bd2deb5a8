//! The locks that this member grants: those of other members, and the queues of all.

use super::frame::Ticket;
use super::holdings::{Holdings, Name};
use super::key::{Key, Lock, Mode, Owner, Space};
use super::request::{Acquire, Answer, Locks, WaitPolicy};
use super::survey::Edge;
use super::table::Table;
use crate::bounds;
use crate::ids::{Gid, MemberId};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;

/// A request at its home.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiter {
    pub owner: Owner,
    pub number: u64,
    pub round: u32,
    pub request: Acquire,
    /// The request's place among all requests of this home, once it waits.
    arrival: u64,
}

impl Waiter {
    pub fn new(owner: Owner, number: u64, round: u32, request: Acquire) -> Waiter {
        Waiter {
            owner,
            number,
            round,
            request,
            arrival: u64::MAX,
        }
    }

    /// A request for one lock that is only looked at.
    pub fn for_lock(owner: Owner, lock: Lock, wait_policy: WaitPolicy) -> Waiter {
        let request = Acquire {
            locks: Locks::first_of(&[lock]),
            wait_policy,
            keeps: true,
        };
        Waiter::new(owner, 0, 0, request)
    }

    /// The locks that must be free. No row is, while another member has its whole relation.
    fn needs(&self) -> impl Iterator<Item = Lock> {
        let (locks, space) = (&self.request.locks, self.request.locks.space());
        let whole = (space.is_relation()).then(|| Lock::new(space, 0, Mode::Whole));
        whole.into_iter().chain(locks.iter().copied())
    }

    /// The request's place in a queue.
    fn place(&self, queue: &[Waiter]) -> usize {
        queue.partition_point(|other| other.arrival < self.arrival)
    }

    fn lock(&self, key: Key) -> Lock {
        let own = self.request.locks.iter().find(|lock| lock.key == key);
        let mode = own.map_or(Mode::Whole, |lock| lock.mode);
        Lock { key, mode }
    }
}

/// The holders of a key, in ascending order. Thousands may share one, and as many wait for it.
struct Holders(SmallVec<(Mode, Owner), 2>);

impl Holders {
    fn add(&mut self, holder: (Mode, Owner)) {
        self.0
            .insert(self.0.partition_point(|other| *other < holder), holder);
    }

    /// The holders of each mode that conflicts with `wanted`.
    fn against(&self, wanted: Mode) -> impl Iterator<Item = &[(Mode, Owner)]> {
        self.by_mode()
            .filter(move |same| same[0].0.conflicts(wanted))
    }

    fn by_mode(&self) -> impl Iterator<Item = &[(Mode, Owner)]> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let (mode, _) = *rest.first()?;
            rest.split_off(..rest.partition_point(|other| other.0 == mode))
        })
    }

    /// The holders that keep a request from the key.
    fn blockers(&self, waiter: &Waiter, lock: Lock) -> impl Iterator<Item = (Mode, Owner)> {
        let is_tried = waiter.request.wait_policy == WaitPolicy::Try {} && lock.mode != Mode::Whole;
        // A session of the same member whose mode conflicts with one that the owner has is still
        // waiting for it there, or has an equal row without a key.
        let own = match is_tried {
            true => self.modes_of(waiter.owner),
            false => SmallVec::new(),
        };
        let has_it = move |mode: Mode| is_tried && !own.iter().any(|own| own.conflicts(mode));
        let rivals = self.against(lock.mode).flatten().copied();
        rivals.filter(move |(mode, h)| {
            *h != waiter.owner && (h.member != waiter.owner.member || has_it(*mode))
        })
    }

    fn modes_of(&self, owner: Owner) -> SmallVec<Mode, 8> {
        let is_own = |same: &&[(Mode, Owner)]| same.binary_search(&(same[0].0, owner)).is_ok();
        let own = self.by_mode().filter(is_own);
        own.map(|same| same[0].0).collect()
    }

    /// The waiters `ahead` in the queue that keep a request from the key.
    fn rivals(
        &self,
        waiter: &Waiter,
        lock: Lock,
        ahead: &[Waiter],
    ) -> impl DoubleEndedIterator<Item = (Mode, Owner)> {
        let own = self.modes_of(waiter.owner);
        let mode_of = move |other: &Waiter| other.lock(lock.key).mode;
        let counted = if lock.key.space.is_relation() {
            // As in the heap, a request passes the queue unless it would have to wait anyway. So
            // sessions of the holder's member don't overtake those of others.
            let passes = !own.is_empty()
                || self.against(lock.mode).next().is_none()
                || lock.mode == Mode::Whole
                || waiter.request.wait_policy == WaitPolicy::Claim {};
            if passes { 0 } else { ahead.len() }
        } else if own.is_empty() {
            ahead.len()
        } else {
            // As in `JoinWaitQueue`, it goes before the first one that waits for its owner.
            let waits_for_it = |other| own.iter().any(|mode| mode.conflicts(mode_of(other)));
            ahead.iter().position(waits_for_it).unwrap_or(ahead.len())
        };
        let all = ahead[..counted]
            .iter()
            .map(move |other| (mode_of(other), other.owner));
        all.filter(move |(mode, _)| mode.conflicts(lock.mode))
    }

    fn keep_out(&self, waiter: &Waiter, lock: Lock, ahead: &[Waiter]) -> bool {
        self.blockers(waiter, lock).next().is_some()
            || self.rivals(waiter, lock, ahead).next().is_some()
    }
}

/// Answers for sessions of any member.
pub(super) type Answers = Vec<(MemberId, Ticket, Answer)>;

#[derive(Debug)]
pub(super) struct Home {
    me: MemberId,
    /// Locks of other members. Those of this one are in the table.
    pub holdings: Holdings,
    /// A request waits in the queue of the first key that is not free, and holds none. It goes
    /// before all later ones in each queue. Otherwise one that a search for deadlocks has sent to
    /// the end could come before it again and again.
    queues: BTreeMap<Key, Vec<Waiter>>,
    /// Number of requests that have had to wait.
    arrivals: u64,
    /// Keys whose queues may move.
    due: BTreeSet<Key>,
    /// Last round of each session whose changeset has passed, with its GID.
    ended: BTreeMap<Owner, (u32, Gid)>,
}

impl Home {
    pub fn new(me: MemberId) -> Home {
        Home {
            me,
            holdings: Holdings::default(),
            queues: BTreeMap::new(),
            arrivals: 0,
            due: BTreeSet::new(),
            ended: BTreeMap::new(),
        }
    }

    fn holders(&self, table: &Table<'_>, key: Key) -> Holders {
        let member = self.me;
        let own = table
            .holders(key)
            .map(|(slot, mode)| (Owner { member, slot }, mode));
        let mut all: SmallVec<_, _> = self
            .holdings
            .holders(key)
            .chain(own)
            .map(|(o, m)| (m, o))
            .collect();
        all.sort_unstable();
        Holders(all)
    }

    /// The first key that a request must wait for. `queued` has the key in whose queue it is, the
    /// holders of that key, and the requests ahead of it.
    fn obstacle(
        &self,
        table: &Table<'_>,
        waiter: &Waiter,
        queued: Option<(Key, &Holders, &[Waiter])>,
    ) -> Option<Key> {
        let is_blocked = |lock: &Lock| match queued {
            Some((key, holders, ahead)) if key == lock.key => {
                holders.keep_out(waiter, *lock, ahead)
            }
            _ => {
                let queue = self.queues.get(&lock.key).map_or(&[][..], Vec::as_slice);
                let ahead = &queue[..waiter.place(queue)];
                self.holders(table, lock.key).keep_out(waiter, *lock, ahead)
            }
        };
        waiter.needs().find(is_blocked).map(|lock| lock.key)
    }

    /// The sessions that keep a new request from these locks, as holders or as earlier waiters.
    pub fn rivals(&self, table: &Table<'_>, waiter: &Waiter) -> Vec<Owner> {
        let mut all = Vec::new();
        for lock in waiter.needs() {
            let holders = self.holders(table, lock.key);
            let queue = self.queues.get(&lock.key).map_or(&[][..], Vec::as_slice);
            let rivals =
                (holders.blockers(waiter, lock)).chain(holders.rivals(waiter, lock, queue));
            all.extend(rivals.map(|(_, owner)| owner));
        }
        all
    }

    /// Whether a new request would be granted at once.
    pub fn is_free(&self, table: &Table<'_>, waiter: &Waiter) -> bool {
        self.obstacle(table, waiter, None).is_none()
    }

    /// The ids of the keys of a relation that anybody awaits, or that a member other than
    /// `borrower` holds. A key may come several times.
    pub fn keys_in_use(
        &self,
        table: &Table<'_>,
        space: Space,
        borrower: MemberId,
    ) -> impl Iterator<Item = u64> {
        let is_rival = move |name: &Name| name.space == space && name.owner.member != borrower;
        let held = self.holdings.names(..).filter(is_rival);
        let awaited = self.waiters().flat_map(|w| w.request.locks.iter());
        (held.flat_map(|name| self.holdings.keys(name)))
            .chain(table.keys_in(space))
            .chain(
                awaited
                    .filter(move |l| l.key.space == space)
                    .map(|l| l.key.id),
            )
    }

    fn waiters(&self) -> impl Iterator<Item = &Waiter> {
        self.queues.values().flatten()
    }

    /// The locks that requests in the queues are for.
    pub fn waiting(&self) -> impl Iterator<Item = (Owner, Lock)> {
        (self.waiters()).flat_map(|w| w.request.locks.iter().map(|lock| (w.owner, *lock)))
    }

    /// The locks that other members hold here, and those that anybody awaits.
    pub fn in_use(&self) -> impl Iterator<Item = (Owner, Lock)> {
        self.holdings.all().chain(self.waiting())
    }

    /// Asserts that a lock can be granted: no other member holds its key in a conflicting mode.
    pub fn assert_excludes(&self, table: &Table<'_>, owner: Owner, lock: Lock) {
        let is_rival = |(mode, holder): &(Mode, Owner)| {
            holder.member != owner.member && mode.conflicts(lock.mode)
        };
        debug_assert_eq!(
            self.holders(table, lock.key).0.into_iter().find(is_rival),
            None,
            "{owner:?} gets {lock:?}"
        );
    }

    /// Whether a session waits for a lock here.
    pub fn is_queued(&self, owner: Owner) -> bool {
        self.waiters().any(|waiter| waiter.owner == owner)
    }

    /// Grants a request, refuses it, or queues it.
    pub fn acquire(&mut self, table: &mut Table<'_>, waiter: Waiter, out: &mut Answers) {
        let Some(key) = self.obstacle(table, &waiter, None) else {
            self.grant(table, &waiter, out);
            return;
        };
        if waiter.request.wait_policy == (WaitPolicy::Wait {}) {
            waiter
                .request
                .locks
                .iter()
                .for_each(|l| table.contest(*l, 1));
            self.arrivals += 1;
            let arrival = self.arrivals;
            self.enqueue(key, Waiter { arrival, ..waiter });
        } else {
            out.push(answer(&waiter, Answer::Busy {}));
        }
    }

    fn enqueue(&mut self, key: Key, waiter: Waiter) {
        let queue = self.queues.entry(key).or_default();
        queue.insert(waiter.place(queue), waiter);
    }

    /// Returns whether the session holds the locks from now on.
    fn grant(&mut self, table: &mut Table<'_>, waiter: &Waiter, out: &mut Answers) -> bool {
        let Acquire { locks, keeps, .. } = waiter.request;
        (locks.iter()).for_each(|lock| self.assert_excludes(table, waiter.owner, *lock));
        let is_remote = waiter.owner.member != self.me;
        let holds = keeps && (is_remote || table.is_asking(waiter.owner.slot, waiter.number));
        for lock in locks.iter().filter(|_| holds) {
            if is_remote {
                self.hold(table, waiter.owner, *lock, waiter.round);
            } else {
                table.record(waiter.owner.slot, *lock);
            }
        }
        let gid = table.last_gid(&locks);
        out.push(answer(waiter, Answer::Granted { gid }));
        holds
    }

    /// Notes a lock of another member, unless its transaction has ended meanwhile.
    pub fn hold(&mut self, table: &mut Table<'_>, owner: Owner, lock: Lock, round: u32) {
        debug_assert_ne!(owner.member, self.me, "own locks belong in the table");
        match self.ended.get(&owner) {
            Some((ended, gid)) if has_ended(lock.key.space, round, *ended) => {
                table.note_gid(lock, *gid)
            }
            _ => self.holdings.hold(table, owner, lock, round),
        }
    }

    /// Releases the batches in a range that `ends` selects.
    fn end(
        &mut self,
        table: &mut Table<'_>,
        range: impl RangeBounds<Name>,
        gid: Gid,
        ends: impl Fn(&Name) -> bool,
    ) {
        let names: SmallVec<Name, 8> = self.holdings.names(range).filter(ends).collect();
        let freed = |key| {
            self.due
                .extend(self.queues.contains_key(&key).then_some(key))
        };
        if !self.holdings.end(table, &names, gid, freed) {
            self.recheck();
        }
    }

    /// Releases a lock, if the owner has it here.
    pub fn release(&mut self, table: &mut Table<'_>, owner: Owner, lock: Lock, gid: Gid) {
        table.note_gid(lock, gid);
        if self.holdings.release(table, owner, lock) && self.queues.contains_key(&lock.key) {
            self.due.insert(lock.key);
        }
    }

    /// Releases the row locks of a transaction whose changeset has passed with `gid`.
    pub fn end_round(&mut self, table: &mut Table<'_>, owner: Owner, round: u32, gid: Gid) {
        self.end(table, Name::of(owner), gid, |name| {
            has_ended(name.space, name.round, round)
        });
    }

    /// Notes that a round has ended, of which a report may still tell. Returns whether the session
    /// has locks here.
    pub fn note_end(&mut self, owner: Owner, round: u32, gid: Gid) -> bool {
        self.ended.insert(owner, (round, gid));
        self.holdings.names(Name::of(owner)).next().is_some()
    }

    /// Drops the requests that `is_void` selects.
    pub fn withdraw(&mut self, table: &mut Table<'_>, is_void: impl Fn(&Waiter) -> bool) {
        self.queues.retain(|key, queue| {
            for waiter in queue.extract_if(.., |waiter| is_void(waiter)) {
                waiter
                    .request
                    .locks
                    .iter()
                    .for_each(|l| table.contest(*l, -1));
                self.due.insert(*key);
            }
            !queue.is_empty()
        });
    }

    /// Forgets a member whose fencing token has expired at `gid`. Its advisory locks stay taken if
    /// `withholds`, until [`Home::free_withheld`].
    pub fn forget_member(
        &mut self,
        table: &mut Table<'_>,
        member: MemberId,
        gid: Gid,
        withholds: bool,
    ) {
        self.withdraw(table, |waiter| waiter.owner.member == member);
        self.ended.retain(|owner, _| owner.member != member);
        let is_its = |name: &Name| name.owner.member == member;
        let is_kept = |name: &Name| withholds && is_its(name) && name.space.is_advisory();
        for name in Vec::from_iter(self.holdings.names(..).filter(is_kept)) {
            self.holdings.withhold(name);
        }
        self.end(table, .., gid, is_its);
    }

    /// Frees the advisory locks of members that were expelled.
    pub fn free_withheld(&mut self) {
        self.holdings.free_withheld();
        self.recheck();
    }

    /// Forgets the spaces that have a new epoch.
    pub fn forget_spaces(&mut self, table: &mut Table<'_>, has_moved: impl Fn(Space) -> bool) {
        self.withdraw(table, |waiter| has_moved(waiter.request.locks.space()));
        self.end(table, .., Gid::ZERO, |name| has_moved(name.space));
    }

    /// Has all queues looked at, because a session of this member has released something.
    pub fn recheck(&mut self) {
        self.due.extend(self.queues.keys());
    }

    /// Whether [`Home::serve`] has anything to do.
    pub fn has_work(&self) -> bool {
        !self.due.is_empty()
    }

    /// Grants what has become free.
    pub fn serve(&mut self, table: &mut Table<'_>, out: &mut Answers) {
        while let Some(key) = self.due.pop_first() {
            let (mut holders, mut left) = (self.holders(table, key), Vec::new());
            for waiter in self.queues.remove(&key).unwrap_or_default() {
                match self.obstacle(table, &waiter, Some((key, &holders, &left))) {
                    Some(obstacle) if obstacle == key => left.push(waiter),
                    Some(obstacle) => self.enqueue(obstacle, waiter),
                    None => {
                        waiter
                            .request
                            .locks
                            .iter()
                            .for_each(|l| table.contest(*l, -1));
                        if self.grant(table, &waiter, out) {
                            let same = waiter.request.locks.iter().filter(|lock| lock.key == key);
                            same.for_each(|lock| holders.add((lock.mode, waiter.owner)));
                        }
                    }
                }
            }
            if !left.is_empty() {
                self.queues.insert(key, left);
            }
        }
    }

    /// Who waits for whom.
    pub fn edges(&self, table: &Table<'_>, out: &mut Vec<Edge>) {
        for (key, queue) in &self.queues {
            let holders = self.holders(table, *key);
            for (place, waiter) in queue.iter().enumerate() {
                let wanted = waiter.lock(*key);
                let edge = |is_queued| {
                    move |(mode, blocker)| Edge {
                        waiter: waiter.owner,
                        wait: waiter.number,
                        wanted,
                        blocker,
                        held: Lock { key: *key, mode },
                        is_queued,
                    }
                };
                out.extend(holders.blockers(waiter, wanted).map(edge(false)));
                let rivals = holders.rivals(waiter, wanted, &queue[..place]);
                let nearest = rivals.rev().take(bounds::QUEUE_EDGES_MAX.cap(place));
                out.extend(nearest.map(edge(true)));
            }
        }
    }

    /// Whether it has no locks and no requests.
    pub fn is_empty(&self) -> bool {
        self.holdings.is_empty() && self.queues.is_empty()
    }
}

/// Whether a lock of some round has ended with round `ended`. Rounds wrap around.
fn has_ended(space: Space, round: u32, ended: u32) -> bool {
    space.is_relation() && ended.wrapping_sub(round) < 1 << 31
}

fn answer(waiter: &Waiter, answer: Answer) -> (MemberId, Ticket, Answer) {
    let (slot, number) = (waiter.owner.slot, waiter.number);
    (waiter.owner.member, Ticket { slot, number }, answer)
}
