//! The locks that this member grants: those of other members, and the queues of all.

use super::frame::Ticket;
use super::key::{Key, Lock, Mode, Owner, Space};
use super::request::{Acquire, Answer, Patience};
use super::survey::Edge;
use super::table::Table;
use crate::ids::{Gid, MemberId};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The member of locks whose sessions may not know yet that they have lost them.
const NOBODY: MemberId = MemberId(0);
/// A waiter has edges to so many of those ahead of it. They have edges to the others.
const QUEUE_EDGES_MAX: usize = 8;

/// A request at its home.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiter {
    pub owner: Owner,
    pub number: u64,
    pub round: u32,
    pub request: Acquire,
}

impl Waiter {
    fn lock(&self, key: Key) -> Lock {
        let own = self.request.locks.iter().find(|lock| lock.key == key);
        let mode = own.map_or(Mode::Whole, |lock| lock.mode);
        Lock { key, mode }
    }
}

type Holders = SmallVec<[(Owner, Mode); 2]>;

/// Answers for sessions of any member.
pub(super) type Answers = Vec<(MemberId, Ticket, Answer)>;

#[derive(Debug)]
pub(super) struct Home {
    me: MemberId,
    /// Locks of other members. Those of this one are in the table.
    holders: HashMap<Key, Holders>,
    /// The same by owner, oldest first, each with its round.
    owned: BTreeMap<Owner, Vec<(Lock, u32)>>,
    /// A request waits in the queue of the first key that is not free, and holds none.
    queues: BTreeMap<Key, Vec<Waiter>>,
    /// Keys whose queues may move.
    due: BTreeSet<Key>,
    /// Last round of each session whose changeset has passed, with its GID.
    ended: BTreeMap<Owner, (u32, Gid)>,
}

impl Home {
    pub fn new(me: MemberId) -> Home {
        Home {
            me,
            holders: HashMap::new(),
            owned: BTreeMap::new(),
            queues: BTreeMap::new(),
            due: BTreeSet::new(),
            ended: BTreeMap::new(),
        }
    }

    fn holders(&self, table: &Table<'_>, key: Key) -> Holders {
        let mut all = self.holders.get(&key).cloned().unwrap_or_default();
        let member = self.me;
        all.extend((table.holders(key)).map(|(slot, mode)| (Owner { member, slot }, mode)));
        all
    }

    /// Visits the sessions that keep a request from one key, with their modes, and whether they are
    /// only among those `ahead` in its queue.
    fn blockers(
        &self,
        table: &Table<'_>,
        (waiter, lock): (&Waiter, Lock),
        ahead: &[Waiter],
        mut visit: impl FnMut(Owner, Mode, bool),
    ) {
        let holders = self.holders(table, lock.key);
        let is_tried = waiter.request.patience == Patience::Try {} && lock.mode != Mode::Whole;
        let mut would_wait = false;
        for (holder, mode) in holders.iter().filter(|(h, _)| *h != waiter.owner) {
            would_wait |= mode.conflicts(lock.mode);
            if mode.conflicts(lock.mode) && (holder.member != waiter.owner.member || is_tried) {
                visit(*holder, *mode, false);
            }
        }
        let own = || holders.iter().filter(|(h, _)| *h == waiter.owner);
        let mode_of = |other: &Waiter| other.lock(lock.key).mode;
        let counted = if lock.key.space.is_relation() {
            // As in the heap, a request passes the queue unless it would have to wait anyway. So
            // sessions of the holder's member don't overtake those of others.
            let passes = !would_wait
                || own().next().is_some()
                || lock.mode == Mode::Whole
                || waiter.request.patience == Patience::Claim {};
            if passes { 0 } else { ahead.len() }
        } else {
            // As in `JoinWaitQueue`, it goes before the first one that waits for its owner.
            let waits_for_it = |other| own().any(|(_, mode)| mode.conflicts(mode_of(other)));
            ahead.iter().position(waits_for_it).unwrap_or(ahead.len())
        };
        let rivals = ahead[..counted]
            .iter()
            .rev()
            .filter(|o| mode_of(o).conflicts(lock.mode));
        for other in rivals.take(QUEUE_EDGES_MAX) {
            visit(other.owner, mode_of(other), true);
        }
    }

    /// The first key that a request must wait for. In the queue of `queued`, only `ahead` count.
    fn obstacle(
        &self,
        table: &Table<'_>,
        waiter: &Waiter,
        queued: Option<(Key, &[Waiter])>,
    ) -> Option<Key> {
        let locks = &waiter.request.locks;
        let whole = Lock::new(locks.space(), 0, Mode::Whole);
        let whole = locks.space().is_relation().then_some(whole);
        let is_blocked = |lock: &Lock| {
            let ahead = match queued {
                Some((key, ahead)) if key == lock.key => ahead,
                _ => self.queues.get(&lock.key).map_or(&[][..], Vec::as_slice),
            };
            let mut is_blocked = false;
            self.blockers(table, (waiter, *lock), ahead, |_, _, _| is_blocked = true);
            is_blocked
        };
        (whole.into_iter().chain(locks.iter().copied()))
            .find(is_blocked)
            .map(|lock| lock.key)
    }

    /// Grants a request, refuses it, or queues it.
    pub fn acquire(&mut self, table: &mut Table<'_>, waiter: Waiter, out: &mut Answers) {
        let Some(key) = self.obstacle(table, &waiter, None) else {
            return self.grant(table, &waiter, out);
        };
        if waiter.request.patience == (Patience::Wait {}) {
            waiter
                .request
                .locks
                .iter()
                .for_each(|l| table.contest(*l, 1));
            self.queues.entry(key).or_default().push(waiter);
        } else {
            out.push(answer(&waiter, Answer::Busy {}));
        }
    }

    fn grant(&mut self, table: &mut Table<'_>, waiter: &Waiter, out: &mut Answers) {
        let Acquire { locks, keeps, .. } = waiter.request;
        for lock in locks.iter().filter(|_| keeps) {
            if waiter.owner.member != self.me {
                self.hold(table, waiter.owner, *lock, waiter.round);
            } else if table.is_asking(waiter.owner.slot, waiter.number) {
                table.record(waiter.owner.slot, *lock);
            }
        }
        let gid = table.last_gid(&locks);
        out.push(answer(waiter, Answer::Granted { gid }));
    }

    /// Notes a lock of another member, unless its transaction has ended meanwhile.
    pub fn hold(&mut self, table: &mut Table<'_>, owner: Owner, lock: Lock, round: u32) {
        match self.ended.get(&owner) {
            Some((ended, gid)) if has_ended((lock, round), *ended) => table.note_gid(lock, *gid),
            _ => {
                table.contest(lock, 1);
                self.holders
                    .entry(lock.key)
                    .or_default()
                    .push((owner, lock.mode));
                self.owned.entry(owner).or_default().push((lock, round));
            }
        }
    }

    fn unhold(&mut self, table: &mut Table<'_>, owner: Owner, lock: Lock, gid: Gid) {
        table.note_gid(lock, gid);
        table.contest(lock, -1);
        let holders = self.holders.get_mut(&lock.key).expect("an owned lock");
        let at = holders.iter().position(|h| *h == (owner, lock.mode));
        holders.remove(at.expect("an owned lock"));
        if holders.is_empty() {
            self.holders.remove(&lock.key);
        }
        if self.queues.contains_key(&lock.key) {
            self.due.insert(lock.key);
        }
    }

    /// Drops those locks of an owner that `ends` selects.
    fn drop_owned(
        &mut self,
        table: &mut Table<'_>,
        owner: Owner,
        gid: Gid,
        ends: impl Fn((Lock, u32)) -> bool,
    ) {
        let Some(mut owned) = self.owned.remove(&owner) else {
            return;
        };
        for (lock, _) in owned.extract_if(.., |held| ends(*held)) {
            self.unhold(table, owner, lock, gid);
        }
        if !owned.is_empty() {
            self.owned.insert(owner, owned);
        }
    }

    /// Releases a lock, if the owner has it here.
    pub fn release(&mut self, table: &mut Table<'_>, owner: Owner, lock: Lock, gid: Gid) {
        table.note_gid(lock, gid);
        let is_held = |holders: &Holders| holders.contains(&(owner, lock.mode));
        if !self.holders.get(&lock.key).is_some_and(is_held) {
            return;
        }
        let owned = self.owned.get_mut(&owner).expect("a holder");
        let at = owned.iter().rposition(|(held, _)| *held == lock);
        owned.remove(at.expect("a held lock"));
        if owned.is_empty() {
            self.owned.remove(&owner);
        }
        self.unhold(table, owner, lock, gid);
    }

    /// Releases the row locks of a transaction whose changeset has passed with `gid`.
    pub fn end_round(&mut self, table: &mut Table<'_>, owner: Owner, round: u32, gid: Gid) {
        self.drop_owned(table, owner, gid, |held| has_ended(held, round));
    }

    /// Notes that a round has ended, of which a report may still tell. Returns whether the session
    /// has locks here.
    pub fn note_end(&mut self, owner: Owner, round: u32, gid: Gid) -> bool {
        self.ended.insert(owner, (round, gid));
        self.owned.contains_key(&owner)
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

    /// Forgets a member whose tenure has ended at `gid`. Its advisory locks stay taken if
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
        let owners: Vec<Owner> = self
            .owned
            .keys()
            .copied()
            .filter(|o| o.member == member)
            .collect();
        for owner in owners {
            let locks = self.owned[&owner].iter().map(|(lock, _)| *lock);
            let kept: Vec<Lock> = locks
                .filter(|l| withholds && l.key.space.is_advisory())
                .collect();
            for lock in kept {
                self.hold(table, Owner::default(), lock, 0);
            }
            self.drop_owned(table, owner, gid, |_| true);
        }
    }

    /// Frees the advisory locks of members that were expelled.
    pub fn free_withheld(&mut self, table: &mut Table<'_>) {
        self.drop_owned(table, Owner::default(), Gid::ZERO, |_| true);
    }

    /// Forgets the spaces that have a new epoch.
    pub fn forget_spaces(&mut self, table: &mut Table<'_>, has_moved: impl Fn(Space) -> bool) {
        self.withdraw(table, |waiter| has_moved(waiter.request.locks.space()));
        let owners: Vec<Owner> = self
            .owned
            .keys()
            .copied()
            .filter(|o| o.member != NOBODY)
            .collect();
        for owner in owners {
            self.drop_owned(table, owner, Gid::ZERO, |(lock, _)| {
                has_moved(lock.key.space)
            });
        }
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
            let mut left = Vec::new();
            for waiter in self.queues.remove(&key).unwrap_or_default() {
                match self.obstacle(table, &waiter, Some((key, &left))) {
                    Some(obstacle) if obstacle == key => left.push(waiter),
                    Some(obstacle) => self.queues.entry(obstacle).or_default().push(waiter),
                    None => {
                        waiter
                            .request
                            .locks
                            .iter()
                            .for_each(|l| table.contest(*l, -1));
                        self.grant(table, &waiter, out);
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
            for (place, waiter) in queue.iter().enumerate() {
                let wanted = waiter.lock(*key);
                self.blockers(
                    table,
                    (waiter, wanted),
                    &queue[..place],
                    |blocker, mode, is_queued| {
                        out.push(Edge {
                            waiter: waiter.owner,
                            wait: waiter.number,
                            wanted,
                            blocker,
                            held: Lock { key: *key, mode },
                            is_queued,
                        });
                    },
                );
            }
        }
    }

    /// Whether it has no locks and no requests.
    pub fn is_empty(&self) -> bool {
        self.holders.is_empty() && self.owned.is_empty() && self.queues.is_empty()
    }
}

/// Whether a lock of some round has ended with round `ended`. Rounds wrap around.
fn has_ended((lock, round): (Lock, u32), ended: u32) -> bool {
    lock.key.space.is_relation() && ended.wrapping_sub(round) < 1 << 31
}

fn answer(waiter: &Waiter, answer: Answer) -> (MemberId, Ticket, Answer) {
    let (slot, number) = (waiter.owner.slot, waiter.number);
    (waiter.owner.member, Ticket { slot, number }, answer)
}
