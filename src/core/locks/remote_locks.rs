//! Strong table locks of other members, as they keep out the weak locks of this one.
//!
//! Weak locks are only in PostgreSQL's lock manager, so reads and plain writes send no message. A
//! session that wants a strong lock therefore asks every other member for a *remote strong lock*,
//! which waits there for the weak locks that are held. The locks of autovacuum count as weak ones.
//!
//! Why no weak lock slips past a strong one: as with `FastPathStrongRelationLocks` in lock.c, each
//! side writes before it reads. A session announces its weak lock in shared memory, and then reads
//! the count of strong locks. The manager raises that count, and then reads the announcements and
//! PostgreSQL's lock manager. All these accesses are sequentially consistent, so at least one side
//! sees the other.

use super::frame::Ticket;
use super::home::Answers;
use super::key::{Key, Lock, Mode, Owner};
use super::lock_state::SharedLockState;
use super::request::{Answer, WaitPolicy};
use super::server::{Server, Transaction};
use super::survey::{Edge, LockWait, PREPARED_SLOT};
use crate::ids::{Gid, MemberId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Debug)]
enum State {
    /// A strong lock waits for weak ones, since this time.
    Raised(Duration),
    /// A session waits for these transactions, and keeps nobody out.
    Draining(Vec<Transaction>),
    /// A weak lock of this member waits for strong ones.
    Kept,
}

#[derive(Debug)]
struct Entry {
    wait: LockWait,
    state: State,
    /// It waits for no session. A weak lock ahead of it in the queue may still get in its way.
    is_tried: bool,
}

/// The raised remote strong locks before some place in the queue, each with the slots that it waits
/// for.
type RaisedBefore = BTreeMap<Key, Vec<(LockWait, BTreeSet<u32>)>>;

impl Entry {
    fn line_up(&self, server: &impl Server, ahead: &mut RaisedBefore) {
        if self.is_remote_lock() {
            let slots = server
                .weak_holders(self.wait.lock)
                .into_iter()
                .map(|t| server.leader(t.slot));
            ahead
                .entry(self.wait.lock.key)
                .or_default()
                .push((self.wait, slots.collect()));
        }
    }

    fn is_remote_lock(&self) -> bool {
        matches!(self.state, State::Raised(_))
    }
}

/// Remote strong locks, and the sessions that they keep out.
#[derive(Debug)]
pub(super) struct RemoteLocks {
    me: MemberId,
    /// The open questions, at most one of each session, in the order of arrival.
    entries: Vec<Entry>,
    /// The strong locks that are held. A session may have one for each table.
    held: BTreeMap<Key, Vec<(Owner, Mode)>>,
    is_due: bool,
}

impl RemoteLocks {
    pub fn new(me: MemberId) -> RemoteLocks {
        RemoteLocks {
            me,
            entries: Vec::new(),
            held: BTreeMap::new(),
            is_due: false,
        }
    }

    /// The transactions of this member whose weak locks are in the way of a strong one. They will
    /// tell when they release any.
    fn weak_holders(&self, server: &impl Server, owner: Owner, lock: Lock) -> Vec<Transaction> {
        let is_rival = |weak: Lock| weak.key == lock.key && weak.mode.conflicts(lock.mode);
        loop {
            // The announcement is replaced only after the lock manager knows the lock.
            let announced = (0..server.slots())
                .filter(|s| server.backend_state(*s).announced().is_some_and(is_rival));
            let mut holders: Vec<Transaction> =
                announced.map(|slot| server.transaction(slot)).collect();
            holders.extend(server.weak_holders(lock));
            holders.retain(|t| (self.me, t.slot) != (owner.member, owner.slot));
            holders.sort_unstable();
            holders.dedup();
            // One that was not watched may have released its lock just before.
            if holders
                .iter()
                .filter(|t| server.backend_state(t.slot).watch())
                .count()
                == 0
            {
                return holders;
            }
        }
    }

    fn is_held(&self, server: &impl Server, owner: Owner, lock: Lock) -> bool {
        !self.weak_holders(server, owner, lock).is_empty() || server.has_unpinned_holder(lock)
    }

    /// The sessions that keep a new request from its lock, whether that is weak or strong.
    pub fn rivals(&self, server: &impl Server, wait: LockWait, is_raised: bool) -> Vec<Owner> {
        if is_raised {
            let holders = self.weak_holders(server, wait.owner, wait.lock).into_iter();
            let member = self.me;
            return Vec::from_iter(holders.map(|Transaction { slot, .. }| Owner { member, slot }));
        }
        let same = (self.entries.iter()).filter(|e| e.wait.lock.key == wait.lock.key);
        let mut ahead = RaisedBefore::new();
        same.for_each(|other| other.line_up(server, &mut ahead));
        let strong = self.remote_locks_of(server, wait, &ahead);
        strong.map(|(owner, _)| owner).collect()
    }

    /// Handles a request for a strong lock.
    pub fn raise(
        &mut self,
        server: &impl Server,
        wait: LockWait,
        wait_policy: WaitPolicy,
        out: &mut Answers,
    ) {
        let LockWait { owner, lock, .. } = wait;
        let state = if wait_policy == (WaitPolicy::Drain {}) {
            let holders = self.weak_holders(server, owner, lock);
            for holder in &holders {
                server
                    .backend_state(holder.slot)
                    .set_awaited(holder.id, lock);
            }
            State::Draining(holders)
        } else {
            server.lock_state().raise_remote_lock(lock);
            State::Raised(server.now())
        };
        let entry = Entry {
            wait,
            state,
            is_tried: wait_policy == (WaitPolicy::Try {}),
        };
        if entry.is_tried && self.is_held(server, owner, lock) {
            server.lock_state().lower_remote_lock(lock, Gid::ZERO);
            return out.push(answer(&entry, Answer::Busy {}));
        }
        self.entries.push(entry);
        self.is_due = true;
    }

    /// Notes a strong lock that its owner got before this member had its fencing token.
    pub fn hold(&mut self, server: &impl Server, owner: Owner, lock: Lock) {
        server.lock_state().raise_remote_lock(lock);
        self.held
            .entry(lock.key)
            .or_default()
            .push((owner, lock.mode));
    }

    /// Grants a strong lock if nobody has or awaits a lock in its way. Returns whether it has.
    pub fn hold_if_free(&mut self, server: &impl Server, owner: Owner, lock: Lock) -> bool {
        if self.entries.iter().any(|e| e.wait.lock.key == lock.key) {
            return false;
        }
        self.hold(server, owner, lock);
        let is_free = !self.is_held(server, owner, lock) && !has_resigned(server);
        if !is_free {
            self.lower(server, lock.key, Gid::ZERO, |h| h == (owner, lock.mode));
        }
        is_free
    }

    /// Handles a session of this member that wants a weak lock.
    pub fn pass(
        &mut self,
        server: &impl Server,
        wait: LockWait,
        wait_policy: WaitPolicy,
        out: &mut Answers,
    ) {
        let entry = Entry {
            wait,
            state: State::Kept,
            is_tried: wait_policy == (WaitPolicy::Try {}),
        };
        if entry.is_tried && !self.rivals(server, wait, false).is_empty() {
            return out.push(answer(&entry, Answer::Busy {}));
        }
        self.entries.push(entry);
        self.is_due = true;
    }

    /// The remote strong locks that keep out a weak lock. As in `JoinWaitQueue`, a session goes
    /// before a remote strong lock that waits for it anyway.
    fn remote_locks_of(
        &self,
        server: &impl Server,
        wait: LockWait,
        ahead: &RaisedBefore,
    ) -> impl Iterator<Item = (Owner, Lock)> {
        let LockWait { owner, lock, .. } = wait;
        let leader = server.leader(owner.slot);
        let held = self.held.get(&lock.key).into_iter().flatten().copied();
        let raised = (ahead.get(&lock.key).into_iter().flatten())
            .filter(move |(_, awaited)| !awaited.contains(&leader))
            .map(|(remote_lock, _)| (remote_lock.owner, remote_lock.lock.mode));
        (held.chain(raised))
            .filter(move |(other, mode)| *other != owner && mode.conflicts(lock.mode))
            .map(move |(other, mode)| (other, Lock { mode, ..lock }))
    }

    /// The transactions that a strong lock waits for.
    fn awaited(&self, server: &impl Server, entry: &Entry) -> Vec<Transaction> {
        let State::Draining(first) = &entry.state else {
            return self.weak_holders(server, entry.wait.owner, entry.wait.lock);
        };
        // As in `WaitForLockers`, only the end of a transaction counts, and not that of its lock.
        let goes_on = |t: &Transaction| {
            server.backend_state(t.slot).watch();
            t.id != 0 && server.transaction(t.slot) == *t
        };
        first.iter().copied().filter(goes_on).collect()
    }

    /// The strong locks that still wait here, and conflict with this one.
    pub fn raised_against(&self, wanted: Lock) -> Vec<LockWait> {
        let is_rival = |e: &&Entry| {
            matches!(e.state, State::Raised(_))
                && e.wait.lock.key == wanted.as_remote_lock().key
                && e.wait.lock.mode.conflicts(wanted.mode)
        };
        self.entries
            .iter()
            .filter(is_rival)
            .map(|e| e.wait)
            .collect()
    }

    /// Withdraws the open question of a session, and releases these of its remote strong locks.
    pub fn release(&mut self, server: &impl Server, owner: Owner, locks: &[Lock], gid: Gid) {
        self.remove(server, gid, |entry| entry.wait.owner == owner);
        for lock in locks {
            self.lower(server, lock.key, gid, |holder| holder == (owner, lock.mode));
        }
    }

    /// Forgets a member whose fencing token has expired at `gid`.
    pub fn forget_member(&mut self, server: &impl Server, member: MemberId, gid: Gid) {
        self.remove(server, gid, |entry| entry.wait.owner.member == member);
        for key in Vec::from_iter(self.held.keys().copied()) {
            self.lower(server, key, gid, |(owner, _)| owner.member == member);
        }
    }

    fn lower(
        &mut self,
        server: &impl Server,
        key: Key,
        gid: Gid,
        ends: impl Fn((Owner, Mode)) -> bool,
    ) {
        let Some(holders) = self.held.get_mut(&key) else {
            return;
        };
        for (_, mode) in holders.extract_if(.., |holder| ends(*holder)) {
            server
                .lock_state()
                .lower_remote_lock(Lock { key, mode }, gid);
            self.is_due = true;
        }
        if holders.is_empty() {
            self.held.remove(&key);
        }
    }

    fn remove(&mut self, server: &impl Server, gid: Gid, ends: impl Fn(&Entry) -> bool) {
        for entry in self.entries.extract_if(.., |entry| ends(entry)) {
            if entry.is_remote_lock() {
                server.lock_state().lower_remote_lock(entry.wait.lock, gid);
                self.is_due = true;
            }
        }
    }

    /// Whether a session has a remote strong lock on an object.
    pub fn holds(&self, owner: Owner, key: Key) -> bool {
        self.held
            .get(&key)
            .is_some_and(|holders| holders.iter().any(|(other, _)| *other == owner))
    }

    /// Tells the server for how long transactions have been in the way of strong locks.
    pub fn urge(&self, server: &impl Server) {
        for entry in &self.entries {
            if let State::Raised(since) = entry.state {
                for holder in server.weak_holders(entry.wait.lock) {
                    server.urge(holder, server.now() - since);
                }
            }
        }
    }

    /// Has all waits looked at, because a session of this member has released something.
    pub fn recheck(&mut self) {
        self.is_due = true;
    }

    /// Answers those that need not wait any more. `last_gid` covers all commits of this member.
    pub fn serve(&mut self, server: &impl Server, last_gid: Gid, out: &mut Answers) {
        if !std::mem::take(&mut self.is_due) {
            return;
        }
        let (mut entries, mut ahead) = (std::mem::take(&mut self.entries), RaisedBefore::new());
        entries.retain(|entry| {
            let LockWait {
                owner,
                number,
                lock,
                ..
            } = entry.wait;
            let gid = match entry.state {
                State::Kept
                    if self
                        .remote_locks_of(server, entry.wait, &ahead)
                        .next()
                        .is_none() =>
                {
                    server.with_table(|table| {
                        if table.is_asking(owner.slot, number) {
                            server.backend_state(owner.slot).announce(lock);
                        }
                    });
                    server.lock_state().last_remote_lock(lock.key.id)
                }
                State::Raised(_) | State::Draining(_)
                    if self.awaited(server, entry).is_empty()
                        && !server.has_unpinned_holder(lock)
                        && !has_resigned(server) =>
                {
                    last_gid
                }
                // Its owner may have prefetched locks, with which it must not wait.
                State::Raised(_) if entry.is_tried && !has_resigned(server) => {
                    server.lock_state().lower_remote_lock(lock, Gid::ZERO);
                    out.push(answer(entry, Answer::Busy {}));
                    return false;
                }
                State::Kept if entry.is_tried => {
                    out.push(answer(entry, Answer::Busy {}));
                    return false;
                }
                _ => {
                    entry.line_up(server, &mut ahead);
                    return true;
                }
            };
            if entry.is_remote_lock() {
                self.held
                    .entry(lock.key)
                    .or_default()
                    .push((owner, lock.mode));
            }
            out.push(answer(entry, Answer::Granted { gid }));
            false
        });
        self.entries = entries;
    }

    /// Who waits for whom.
    pub fn edges(&self, server: &impl Server, out: &mut Vec<Edge>) {
        let mut ahead = RaisedBefore::new();
        for entry in &self.entries {
            let edge = |(blocker, held)| Edge {
                waiter: entry.wait.owner,
                wait: entry.wait.number,
                wanted: entry.wait.lock,
                blocker,
                held,
                is_queued: false,
            };
            let member = self.me;
            let weak = |t: Transaction| {
                (
                    Owner {
                        member,
                        slot: t.slot,
                    },
                    Lock::default(),
                )
            };
            match entry.state {
                State::Kept => {
                    out.extend(self.remote_locks_of(server, entry.wait, &ahead).map(edge))
                }
                _ => {
                    let (slot, mut awaited) = (PREPARED_SLOT, self.awaited(server, entry));
                    if server.has_unpinned_holder(entry.wait.lock) {
                        awaited.push(Transaction { slot, id: 0 });
                    }
                    out.extend(awaited.into_iter().map(weak).map(edge));
                }
            }
            entry.line_up(server, &mut ahead);
        }
    }

    /// The sessions that hold or await anything here.
    pub fn owners(&self) -> impl Iterator<Item = Owner> {
        let holders = self.held.values().flatten().map(|(owner, _)| *owner);
        holders.chain(self.entries.iter().map(|entry| entry.wait.owner))
    }

    /// Asserts that sessions see each strong lock that is held or raised, and no other.
    pub fn audit(&self, lock_state: &SharedLockState) {
        let held = (self.held.iter())
            .flat_map(|(&key, holders)| holders.iter().map(move |&(_, mode)| Lock { key, mode }));
        let raised = self.entries.iter().filter(|entry| entry.is_remote_lock());
        assert!(
            lock_state.counts_exactly(held.chain(raised.map(|entry| entry.wait.lock))),
            "remote strong locks are miscounted: {self:?}"
        );
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.held.is_empty()
    }
}

/// A session that gives up on its verdict resigns, and then releases its weak locks. Its changeset
/// may still pass. So strong locks wait for the end of the fencing token, whose GID covers that.
fn has_resigned(server: &impl Server) -> bool {
    let fencing_token = server.with_table(|table| table.fencing_token());
    server.lock_state().has_resigned(fencing_token)
}

fn answer(entry: &Entry, answer: Answer) -> (MemberId, Ticket, Answer) {
    let (slot, number) = (entry.wait.owner.slot, entry.wait.number);
    (entry.wait.owner.member, Ticket { slot, number }, answer)
}
