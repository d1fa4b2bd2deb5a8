//! Strong locks of other members, as they keep out the weak locks of this one.
//!
//! Weak locks are only in PostgreSQL's lock manager, so reads and plain writes send no message. A
//! strong lock raises a bar on every other member, and waits there for the weak locks that are
//! held.

use super::frame::Ticket;
use super::home::Answers;
use super::key::{Lock, Mode, Owner};
use super::manager::{Server, Transaction};
use super::request::{Answer, Patience};
use super::survey::{Edge, Wait};
use crate::ids::{Gid, MemberId};

#[derive(Debug)]
enum State {
    /// A strong lock waits for weak ones.
    Raised,
    /// A strong lock is held.
    Held,
    /// A session waits for these transactions, and keeps nobody out.
    Draining(Vec<Transaction>),
    /// A weak lock of this member waits for strong ones.
    Kept,
}

#[derive(Debug)]
struct Entry {
    wait: Wait,
    state: State,
}

impl Entry {
    fn is_bar(&self) -> bool {
        matches!(self.state, State::Raised | State::Held)
    }
}

/// Bars, and the sessions that they keep out, in the order of arrival.
#[derive(Debug)]
pub(super) struct Bars {
    me: MemberId,
    entries: Vec<Entry>,
    is_due: bool,
}

impl Bars {
    pub fn new(me: MemberId) -> Bars {
        Bars {
            me,
            entries: Vec::new(),
            is_due: false,
        }
    }

    /// The transactions of this member whose weak locks are in the way of a strong one. They will
    /// tell when they release any.
    fn weak_holders(&self, server: &impl Server, owner: Owner, lock: Lock) -> Vec<Transaction> {
        let is_rival = |weak: Lock| weak.key == lock.key && weak.mode.conflicts(lock.mode);
        loop {
            // The announcement is replaced only after the lock manager knows the lock.
            let announced =
                (0..server.slots()).filter(|s| server.seat(*s).announced().is_some_and(is_rival));
            let mut holders: Vec<Transaction> =
                announced.map(|slot| server.transaction(slot)).collect();
            holders.extend(server.weak_holders(lock));
            holders.retain(|t| (self.me, t.slot) != (owner.member, owner.slot));
            holders.sort_unstable();
            holders.dedup();
            // One that was not watched may have released its lock just before.
            if holders
                .iter()
                .filter(|t| server.seat(t.slot).watch())
                .count()
                == 0
            {
                return holders;
            }
        }
    }

    /// Handles a request for a strong lock.
    pub fn raise(
        &mut self,
        server: &impl Server,
        wait: Wait,
        patience: Patience,
        out: &mut Answers,
    ) {
        let Wait { owner, lock, .. } = wait;
        let state = if patience == (Patience::Drain {}) {
            State::Draining(self.weak_holders(server, owner, lock))
        } else {
            server.board().raise_bar(lock.key.id);
            State::Raised
        };
        let entry = Entry { wait, state };
        if patience == (Patience::Try {}) && !self.weak_holders(server, owner, lock).is_empty() {
            server.board().lower_bar(lock.key.id, Gid::ZERO);
            return out.push(answer(&entry, Answer::Busy {}));
        }
        self.entries.push(entry);
        self.is_due = true;
    }

    /// Notes a strong lock that its owner got before this member had its tenure.
    pub fn hold(&mut self, server: &impl Server, owner: Owner, lock: Lock) {
        server.board().raise_bar(lock.key.id);
        let (number, weak, state) = (0, Mode::KeyShare, State::Held);
        let wait = Wait {
            owner,
            number,
            lock,
            weak,
        };
        self.entries.push(Entry { wait, state });
    }

    /// Handles a session of this member that wants a weak lock.
    pub fn pass(
        &mut self,
        server: &impl Server,
        wait: Wait,
        patience: Patience,
        out: &mut Answers,
    ) {
        let state = State::Kept;
        self.entries.push(Entry { wait, state });
        self.is_due = true;
        if patience == (Patience::Try {})
            && !self.bars_of(server, self.entries.len() - 1).is_empty()
        {
            out.extend(
                self.entries
                    .pop()
                    .map(|entry| answer(&entry, Answer::Busy {})),
            );
        }
    }

    /// The bars that keep out the weak lock at this place. As in `JoinWaitQueue`, a session goes
    /// before a bar that waits for it anyway.
    fn bars_of(&self, server: &impl Server, place: usize) -> Vec<&Entry> {
        let Wait { owner, lock, .. } = self.entries[place].wait;
        let keeps_out = |(at, bar): &(usize, &Entry)| {
            let waits_for_it = || {
                server
                    .weak_holders(bar.wait.lock)
                    .iter()
                    .any(|t| t.slot == owner.slot)
            };
            bar.is_bar()
                && bar.wait.owner != owner
                && bar.wait.lock.key == lock.key
                && bar.wait.lock.mode.conflicts(lock.mode)
                && (matches!(bar.state, State::Held) || *at < place && !waits_for_it())
        };
        (self.entries.iter().enumerate())
            .filter(keeps_out)
            .map(|(_, bar)| bar)
            .collect()
    }

    /// The transactions that the strong lock at this place waits for.
    fn awaited(&self, server: &impl Server, place: usize) -> Vec<Transaction> {
        let entry = &self.entries[place];
        let mut holders = self.weak_holders(server, entry.wait.owner, entry.wait.lock);
        if let State::Draining(first) = &entry.state {
            holders.retain(|holder| first.contains(holder));
        }
        holders
    }

    /// The strong locks that still wait here, and conflict with this one.
    pub fn raised_against(&self, wanted: Lock) -> Vec<Wait> {
        let is_rival = |e: &&Entry| {
            matches!(e.state, State::Raised)
                && e.wait.lock.key.id == wanted.key.id
                && e.wait.lock.mode.conflicts(wanted.mode)
        };
        self.entries
            .iter()
            .filter(is_rival)
            .map(|e| e.wait)
            .collect()
    }

    /// Withdraws the open question of a session, and releases these of its bars.
    pub fn release(&mut self, server: &impl Server, owner: Owner, locks: &[Lock], gid: Gid) {
        let ends = |e: &Entry| !matches!(e.state, State::Held) || locks.contains(&e.wait.lock);
        self.remove(server, gid, |e| e.wait.owner == owner && ends(e));
    }

    /// Forgets a member whose tenure has ended at `gid`.
    pub fn forget_member(&mut self, server: &impl Server, member: MemberId, gid: Gid) {
        self.remove(server, gid, |entry| entry.wait.owner.member == member);
    }

    fn remove(&mut self, server: &impl Server, gid: Gid, ends: impl Fn(&Entry) -> bool) {
        for entry in self.entries.extract_if(.., |entry| ends(entry)) {
            if entry.is_bar() {
                server.board().lower_bar(entry.wait.lock.key.id, gid);
                self.is_due = true;
            }
        }
    }

    /// Has all waits looked at, because a session of this member has released something.
    pub fn recheck(&mut self) {
        self.is_due = true;
    }

    /// Answers those that need not wait any more. `last_gid` covers all commits of this member.
    pub fn serve(&mut self, server: &impl Server, last_gid: Gid, out: &mut Answers) {
        let mut place = 0;
        while self.is_due && place < self.entries.len() {
            let entry = &self.entries[place];
            match entry.state {
                State::Kept if self.bars_of(server, place).is_empty() => {
                    let Lock { key, mode } = entry.wait.lock;
                    server.with_table(|table| {
                        if table.is_asking(entry.wait.owner.slot, entry.wait.number) {
                            server
                                .seat(entry.wait.owner.slot)
                                .announce(Lock { key, mode });
                        }
                    });
                    let gid = server.board().last_bar(key.id);
                    out.push(answer(&self.entries.remove(place), Answer::Granted { gid }));
                    continue;
                }
                State::Raised | State::Draining(_) if self.awaited(server, place).is_empty() => {
                    out.push(answer(entry, Answer::Granted { gid: last_gid }));
                    if !entry.is_bar() {
                        self.entries.remove(place);
                        continue;
                    }
                    self.entries[place].state = State::Held;
                }
                _ => {}
            }
            place += 1;
        }
        self.is_due = false;
    }

    /// Who waits for whom.
    pub fn edges(&self, server: &impl Server, out: &mut Vec<Edge>) {
        for (place, entry) in self.entries.iter().enumerate() {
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
                State::Held => {}
                State::Kept => out.extend(
                    self.bars_of(server, place)
                        .iter()
                        .map(|b| edge((b.wait.owner, b.wait.lock))),
                ),
                _ => out.extend(self.awaited(server, place).into_iter().map(weak).map(edge)),
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

fn answer(entry: &Entry, answer: Answer) -> (MemberId, Ticket, Answer) {
    let (slot, number) = (entry.wait.owner.slot, entry.wait.number);
    (entry.wait.owner.member, Ticket { slot, number }, answer)
}
