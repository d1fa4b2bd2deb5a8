//! This member as a home: it serves the requests of all members for locks and for values of
//! sequences.
//!
//! Why a home that moves grants no lock twice: each member records the locks of its own sessions,
//! and the directory gives a new home a new epoch. When a member delivers that change, it reports
//! its locks to the new home, and ignores all further answers of the old one. The new home grants
//! nothing until every member with a fencing token has reported. So it knows every lock that a
//! session relies on.

use super::Manager;
use crate::ids::{Gid, MemberId};
use crate::limits::NOWAIT_HOLD_TIME;
use crate::limits::READ_LEASE;
use crate::locks::frame::{Message, Ticket};
use crate::locks::home::{Answers, Waiter};
use crate::locks::key::{Held, Key, Lock, Owner, Space};
use crate::locks::link::Slice;
use crate::locks::request::{Answer, WaitPolicy};
use crate::locks::server::Server;
use crate::locks::stock::Cursor;
use crate::locks::survey::LockWait;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Spaces that this member is the home of, in one epoch.
#[derive(Debug)]
pub(super) struct Shard {
    /// The members that have not yet told what they hold. Nothing is granted until they have.
    pub unreported: BTreeSet<MemberId>,
    /// All that was done under locks of earlier homes is visible with this GID.
    pub gid: Gid,
}

/// A request for a value of a sequence.
#[derive(Clone, Copy, Debug)]
struct Next {
    from: MemberId,
    ticket: Ticket,
    space: Space,
    after: Gid,
    /// If the value is only looked at: the last one that the stock must have.
    peeks: Option<i64>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub shards: BTreeMap<Space, Shard>,
    /// Requests for spaces that are not served yet, for keys that are lent, and those whose refusal
    /// is not confirmed yet.
    deferred: Vec<Waiter>,
    /// Requests about remote strong locks that don't wait, until they are free or confirmed busy.
    /// Each has the time of its arrival.
    tried: Vec<(LockWait, Duration)>,
    nexts: Vec<Next>,
    /// What earlier homes have told of sequences that nobody has used here yet.
    pub cursors: BTreeMap<Space, Cursor>,
    /// Whether a member has reported or gone since the shards were published.
    has_news: bool,
}

impl State {
    pub fn is_ready(&self, shard: Space) -> bool {
        self.shards
            .get(&shard)
            .is_some_and(|r| r.unreported.is_empty())
    }

    pub fn awaits_apply(&self) -> bool {
        !self.nexts.is_empty()
    }

    /// Whether a request of a session has not been looked at yet.
    pub fn defers(&self, owner: Owner) -> bool {
        self.deferred.iter().any(|waiter| waiter.owner == owner)
            || (self.nexts.iter()).any(|n| (n.from, n.ticket.slot) == (owner.member, owner.slot))
    }

    /// What such requests are for, each with the member that asks.
    pub fn deferred_keys(&self) -> impl Iterator<Item = (MemberId, Key)> {
        let locks = (self.deferred.iter())
            .flat_map(|w| w.request.locks.iter().map(|l| (w.owner.member, l.key)));
        locks.chain(self.nexts.iter().map(|n| (n.from, Key::whole(n.space))))
    }

    pub fn forget_member(&mut self, member: MemberId, gid: Gid) {
        for shard in self.shards.values_mut() {
            shard.unreported.remove(&member);
            shard.gid = shard.gid.max(gid);
        }
        self.deferred.retain(|waiter| waiter.owner.member != member);
        self.tried.retain(|(wait, _)| wait.owner.member != member);
        self.nexts.retain(|next| next.from != member);
        self.has_news = true;
    }
}

impl<S: Server> Manager<S> {
    /// Whether a message of this version is for this member as the home of a space.
    pub(super) fn is_current(&self, space: Space, version: u64) -> bool {
        let home = self.directory.home(space);
        home.member == self.me && version >= home.epoch
    }

    pub(super) fn is_served(&self, space: Space) -> bool {
        self.granting.is_ready(self.directory.shard(space))
            && !(space.is_advisory() && self.server.now() < self.fencing_token.unknown_until)
    }

    /// Handles a message for a home.
    pub(super) fn serve(
        &mut self,
        from: MemberId,
        Slice {
            version,
            message,
            is_last,
        }: Slice,
    ) {
        let owner = |ticket: Ticket| Owner {
            member: from,
            slot: ticket.slot,
        };
        let mut answers = Answers::new();
        match message {
            Message::Acquire {
                ticket,
                round,
                request,
            } if self.is_current(request.locks.space(), version) => {
                self.homes
                    .count_use(request.locks.space(), owner(ticket), Some(round));
                let (owner, number) = (owner(ticket), ticket.number);
                self.granting
                    .deferred
                    .push(Waiter::new(owner, number, round, request));
            }
            Message::RemoteLock {
                ticket,
                lock,
                weak,
                wait_policy,
            } => {
                let (owner, number) = (owner(ticket), ticket.number);
                let wait = LockWait {
                    owner,
                    number,
                    lock,
                    weak,
                };
                if self.is_doubted(owner, number) {
                    self.granting.tried.push((wait, self.server.now()));
                } else {
                    self.lock_remotely(wait, wait_policy, &mut answers);
                }
            }
            Message::Next {
                ticket,
                space,
                after,
            } if self.is_current(space, version) => {
                self.homes.count_use(space, owner(ticket), None);
                self.granting.nexts.push(Next {
                    from,
                    ticket,
                    space,
                    after,
                    peeks: None,
                });
            }
            Message::Peek {
                ticket,
                space,
                after,
                last,
            } if self.is_current(space, version) => {
                self.granting.nexts.push(Next {
                    from,
                    ticket,
                    space,
                    after,
                    peeks: Some(last),
                });
            }
            Message::Ahead {
                ticket,
                round,
                request,
            } => self.asked_ahead((from, version), ticket, round, request),
            Message::Withdraw { ticket } => self.withdrawn(owner(ticket), ticket.number, version),
            Message::PutBack { values } => self.unused.push(values),
            Message::Delegate { slot, job, after } => {
                self.delegated(Owner { member: from, slot }, job, after)
            }
            Message::Collect { ticket } => {
                let waits = self.collect(owner(ticket), ticket.number);
                answers.extend((!waits).then_some((
                    from,
                    ticket,
                    Answer::Granted { gid: Gid::ZERO },
                )));
            }
            Message::Next { ticket, .. } | Message::Peek { ticket, .. } => {
                answers.push((from, ticket, Answer::Again {}))
            }
            Message::Release { ticket, locks, gid } => {
                self.release(owner(ticket), version, &locks, gid);
                if ticket.number != 0 && is_last {
                    answers.push((from, ticket, Answer::Granted { gid: Gid::ZERO }));
                }
            }
            Message::Report {
                shard: Space::REMOTE_LOCKS,
                held,
                ..
            } => self.reported_remote_locks(from, &held, is_last),
            Message::Report {
                shard,
                gid,
                held,
                cursors,
            } if self.is_current(shard, version) => {
                self.reported((from, version), (shard, is_last), gid, &held, &cursors);
            }
            // Its sender tells the new home.
            _ => {}
        }
        self.send_answers(answers);
    }

    /// Whether a request is for a remote strong lock, and not for a way past such locks.
    fn raises(&self, LockWait { owner, lock, .. }: LockWait) -> bool {
        !lock.mode.is_weak() && (owner.member != self.me || lock.key.keeps_out_own_member())
    }

    fn lock_remotely(&mut self, wait: LockWait, wait_policy: WaitPolicy, answers: &mut Answers) {
        if self.raises(wait) {
            (self.remote_locks).raise(&self.server, wait, wait_policy, answers);
        } else if wait.owner.member == self.me {
            (self.remote_locks).pass(&self.server, wait, wait_policy, answers);
        }
    }

    /// Answers the requests in [`State::tried`] that are free by now, or surely not.
    fn serve_tried(&mut self, answers: &mut Answers) {
        for (wait, since) in std::mem::take(&mut self.granting.tried) {
            let raises = self.raises(wait);
            let rivals = self.remote_locks.rivals(&self.server, wait, raises);
            let is_clear = match raises {
                true => rivals.is_empty() || self.has_running_rival(wait, rivals),
                false => self.may_answer(wait.owner, &rivals),
            };
            if is_clear {
                self.lock_remotely(wait, WaitPolicy::Try {}, answers);
            } else if raises && self.server.now() - since >= NOWAIT_HOLD_TIME {
                let (slot, number) = (wait.owner.slot, wait.number);
                answers.push((wait.owner.member, Ticket { slot, number }, Answer::Again {}));
            } else {
                self.granting.tried.push((wait, since));
            }
        }
    }

    /// Whether one of these holders of weak locks is in a transaction that is not ending.
    fn has_running_rival(&self, wait: LockWait, mut rivals: Vec<Owner>) -> bool {
        rivals.retain(|rival| (self.server.backend_state(rival.slot).progress().end()).is_none());
        // One may have finished its end in between.
        let again = self.remote_locks.rivals(&self.server, wait, true);
        again.iter().any(|rival| rivals.contains(rival))
    }

    pub(super) fn release(&mut self, owner: Owner, version: u64, locks: &[Lock], gid: Gid) {
        self.prefetch.released(owner);
        let granting = &mut self.granting;
        granting.tried.retain(|(wait, _)| wait.owner != owner);
        granting.deferred.retain(|waiter| waiter.owner != owner);
        (granting.nexts).retain(|next| (next.from, next.ticket.slot) != (owner.member, owner.slot));
        self.remote_locks.release(&self.server, owner, locks, gid);
        self.maintenance_workers.released(owner);
        let is_here = |l: &&Lock| {
            !l.key.space.is(Space::REMOTE_LOCKS) && self.is_current(l.key.space, version)
        };
        let locks: Vec<Lock> = locks.iter().filter(is_here).copied().collect();
        self.server.with_table(|table| {
            self.home.withdraw(table, |waiter| waiter.owner == owner);
            for lock in locks {
                self.home.release(table, owner, lock, gid);
            }
        });
    }

    fn reported_remote_locks(&mut self, member: MemberId, held: &[Held], is_last: bool) {
        if !self.fencing_token.unreported.contains(&member) {
            return;
        }
        for &Held { slot, lock, .. } in held {
            self.remote_locks
                .hold(&self.server, Owner { member, slot }, lock);
        }
        if is_last {
            self.fencing_token.unreported.remove(&member);
            self.open_if_reported();
        }
    }

    fn reported(
        &mut self,
        (from, version): (MemberId, u64),
        (name, is_last): (Space, bool),
        gid: Gid,
        held: &[Held],
        cursors: &[Cursor],
    ) {
        let Some(shard) = self.granting.shards.get_mut(&name) else {
            return;
        };
        if !shard.unreported.contains(&from) {
            return;
        }
        if is_last {
            shard.unreported.remove(&from);
        }
        shard.gid = shard.gid.max(gid);
        self.granting.has_news = true;
        // A relation may have got a home of its own since.
        let is_its = |space| {
            self.directory.shard(space) == name && version >= self.directory.home(space).epoch
        };
        let cursors = cursors.iter().filter(|cursor| is_its(cursor.space));
        self.granting.cursors.extend(cursors.map(|c| (c.space, *c)));
        self.server.with_table(|table| {
            table.raise_floor(gid);
            for Held { slot, round, lock } in held.iter().filter(|h| is_its(h.lock.key.space)) {
                let owner = Owner {
                    member: from,
                    slot: *slot,
                };
                self.home.hold(table, owner, *lock, *round);
            }
        });
    }

    /// Tells sessions which spaces they can use without a word, and which the leader has.
    pub(super) fn publish_shards(&mut self) {
        let served = |(shard, home): (Space, crate::locks::directory::Home)| {
            (
                shard,
                if self.granting.is_ready(shard) {
                    home.epoch
                } else {
                    0
                },
            )
        };
        let leader = self.around.leader.filter(|leader| *leader != self.me);
        let at_leader = (self.directory.shards()).filter(|(_, home)| Some(home.member) == leader);
        self.server.with_table(|table| {
            table.serve(self.directory.shards().map(served));
            at_leader.for_each(|(shard, _)| table.set_at_leader(shard));
        });
    }

    /// Forgets the spaces that have a new epoch. Returns how far their sequences are used.
    pub(super) fn forget_spaces(
        &mut self,
        has_moved: impl Fn(Space) -> bool + Copy,
    ) -> Vec<Cursor> {
        let granting = &mut self.granting;
        granting
            .deferred
            .retain(|waiter| !has_moved(waiter.request.locks.space()));
        let nexts = granting.nexts.extract_if(.., |next| has_moved(next.space));
        let answers = nexts
            .map(|next| (next.from, next.ticket, Answer::Again {}))
            .collect();
        let unused = granting
            .cursors
            .extract_if(.., |space, _| has_moved(*space));
        let mut cursors: Vec<Cursor> = unused.map(|(_, cursor)| cursor).collect();
        self.server.with_table(|table| {
            self.home.forget_spaces(table, has_moved);
            cursors.extend(table.stocks.hand_over(has_moved));
        });
        self.send_answers(answers);
        cursors
    }

    /// Grants all that can be granted now.
    pub(super) fn grant(&mut self) {
        let mut answers = Answers::new();
        let has_news = std::mem::take(&mut self.granting.has_news);
        let mut deferred = std::mem::take(&mut self.granting.deferred);
        let due = deferred.extract_if(.., |Waiter { owner, request, .. }| {
            let is_lent = |lock: &Lock| self.lending.in_way(owner.member, lock.key).is_some();
            self.is_served(request.locks.space()) && !request.locks.iter().any(is_lent)
        });
        // Each grant may change who is in the way of a doubted request, so these come last.
        let (doubted, served): (SmallVec<Waiter, 2>, _) =
            due.partition(|waiter| self.is_doubted(waiter.owner, waiter.number));
        debug_assert!(
            (served.iter().chain(&doubted)).all(|w| self.is_home_of(w.request.locks.space())),
            "a request is not at its home: {served:?}, {doubted:?}"
        );
        if !served.is_empty() || self.home.has_work() {
            self.server.with_table(|table| {
                self.home.serve(table, &mut answers);
                for waiter in served {
                    self.home.acquire(table, waiter, &mut answers);
                }
            });
        }
        for waiter in doubted {
            let rivals = (self.server).with_table(|table| self.home.rivals(table, &waiter));
            match self.may_answer(waiter.owner, &rivals) {
                true => (self.server).with_table(|t| self.home.acquire(t, waiter, &mut answers)),
                false => deferred.push(waiter),
            }
        }
        self.granting.deferred = deferred;
        if has_news {
            self.publish_shards();
        }
        self.serve_tried(&mut answers);
        self.remote_locks
            .serve(&self.server, self.last_gid, &mut answers);
        self.serve_jobs(&mut answers);
        self.put_back_unused();
        let mut nexts = std::mem::take(&mut self.granting.nexts);
        nexts.retain(|next| {
            let answer = self.next_value(*next);
            answers.extend(answer.map(|answer| (next.from, next.ticket, answer)));
            answer.is_none()
        });
        self.granting.nexts = nexts;
        self.send_answers(answers);
        self.grant_prefetch();
        self.answer_surveys();
        self.confirm();
        self.lend();
    }

    /// The answer to a request for a value, unless it must wait.
    fn next_value(
        &mut self,
        Next {
            from,
            ticket,
            space,
            after,
            peeks,
        }: Next,
    ) -> Option<Answer> {
        // The request has crossed the loan, which the session will find.
        if self.lending.borrower(space) == Some(from) {
            return Some(Answer::Again {});
        }
        // A view looks at all sequences, and there may be more than stocks.
        if peeks.is_some() && self.server.visible() >= after && !self.has_stock(space) {
            return Some(Answer::Busy {});
        }
        let owner = Owner {
            member: from,
            slot: ticket.slot,
        };
        let epoch = self.open_stock(space, after)?;
        if self.draw_order.is_behind(space, owner) {
            return None;
        }
        let value = self.server.with_table(|table| match peeks {
            Some(last) => table.stocks.peek(space, last),
            None => table.stocks.next(space, epoch),
        });
        if value.is_some() {
            self.draw_order.leave(space, owner);
        }
        Some(value.map_or(Answer::Busy {}, |value| Answer::Value { value }))
    }

    /// The epoch in which this home hands out the values of a sequence. `None` while it can't, or
    /// does not show GID `after`.
    pub(super) fn open_stock(&mut self, space: Space, after: Gid) -> Option<u64> {
        let (now, visible) = (self.server.now(), self.server.visible());
        let shard = self.granting.shards.get(&self.directory.shard(space))?;
        if !shard.unreported.is_empty()
            || self.lending.borrower(space).is_some()
            || visible < after
            || !self.server.lock_state().is_confirmed(now, READ_LEASE)
        {
            return None;
        }
        let epoch = self.directory.home(space).epoch;
        self.server.with_table(|table| {
            let stocks = &mut table.stocks;
            if !stocks.is_known(space, epoch) {
                if visible < shard.gid || now < self.fencing_token.values_until {
                    return None;
                }
                stocks.take_over(space, epoch, self.granting.cursors.remove(&space), visible);
            }
            Some(epoch)
        })
    }
}
