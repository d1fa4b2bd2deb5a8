//! Questions of this member's sessions, until they have their answers.

use super::{Manager, Output};
use crate::ids::{Gid, MemberId};
use crate::locks::frame::{Message, Ticket};
use crate::locks::key::{Lock, Mode, Owner, Space};
use crate::locks::request::{Answer, Question, WaitPolicy};
use crate::locks::server::Server;
use crate::locks::table::Table;
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// A release whose home has not been asked for an answer counts as known there after so many ticks.
/// No session waits longer for such an answer.
const UNCONFIRMED_TICKS: u32 = 10;

/// An open question.
#[derive(Debug)]
pub(super) struct Pending {
    pub number: u64,
    pub question: Question,
    /// The members that have not answered.
    awaited: SmallVec<MemberId, 4>,
    /// Highest GID in the answers of the others.
    gid: Gid,
}

impl Pending {
    /// The locks that it is for.
    pub fn locks(&self) -> &[Lock] {
        match &self.question {
            Question::Acquire { request, .. } => &request.locks,
            Question::RemoteLock { lock, .. } | Question::Pass { lock, .. } => {
                std::slice::from_ref(lock)
            }
            _ => &[],
        }
    }

    /// Whether it is for locks, and the session in this slot has given up on it.
    pub fn is_abandoned(&self, table: &Table<'_>, slot: u32) -> bool {
        !self.locks().is_empty() && !table.is_asking(slot, self.number)
    }

    /// The locks that the session has if it is granted.
    fn kept(&self) -> &[Lock] {
        match self.question {
            Question::Acquire { request, .. } if request.keeps => self.locks(),
            Question::RemoteLock { wait_policy, .. } if wait_policy != (WaitPolicy::Drain {}) => {
                self.locks()
            }
            _ => &[],
        }
    }
}

impl<S: Server> Manager<S> {
    /// Handles a question of a session. Number 0 gets no answer.
    pub fn question(&mut self, ticket: Ticket, question: Question) {
        match question {
            Question::Spread { gid } => self.spread(ticket, gid),
            _ if self.since() == 0 => self.answer(ticket, Answer::Lost {}),
            Question::Doubt { doubt } => self.note_doubt(ticket, doubt),
            Question::Notice {} => self.give_notice(ticket),
            Question::Signal {
                member,
                pid,
                terminates,
            } => self.send(member, Message::Signal { pid, terminates }),
            Question::Delegate { job } => {
                let (slot, after) = (ticket.slot, self.last_gid);
                self.send_to_others(&Message::Delegate { slot, job, after });
            }
            Question::PutBack { values, version } => {
                // Only the home that has handed them out knows whether it has shown them.
                let home = self.directory.home(values.sequence);
                if version >= home.epoch {
                    self.send(home.member, Message::PutBack { values });
                }
            }
            Question::Borrow { space, is_sequence } => {
                self.want_loan(ticket.slot, space, is_sequence)
            }
            Question::Return {} => self.end_loan_requests(ticket.slot),
            // The loan has come since the session looked for a value.
            Question::Next { space, .. } if self.may_take_value(space) => {
                self.answer(ticket, Answer::Again {})
            }
            Question::Survey { scope, needs_all } => self.survey_for(ticket, scope, needs_all),
            Question::Search {} => {
                self.send(self.directory.default.member, Message::Search { ticket })
            }
            Question::Flush {} => {
                let awaited = self.flush(ticket);
                self.home.recheck();
                self.remote_locks.recheck();
                self.maintenance_workers.is_due = true;
                self.open(ticket, question, awaited);
            }
            _ => {
                // Nobody waits for the answers to this, so it has no number.
                self.flush(Ticket {
                    number: 0,
                    ..ticket
                });
                let rival = match question {
                    Question::Acquire { request, .. }
                        if request.locks.space().is(Space::OBJECTS)
                            && request.wait_policy == (WaitPolicy::Wait {}) =>
                    {
                        self.overtake(ticket.slot, request.locks[0])
                    }
                    _ => None,
                };
                if let Some(Owner { member, .. }) = rival {
                    self.answer(ticket, Answer::Deadlock { member, pid: 0 });
                } else {
                    let asked = self.ask(ticket, question);
                    self.open(ticket, question, asked);
                }
            }
        }
        self.settle();
    }

    fn open(&mut self, ticket: Ticket, question: Question, awaited: SmallVec<MemberId, 4>) {
        let (number, gid) = (ticket.number, Gid::ZERO);
        if number != 0 {
            self.pending.insert(
                ticket.slot,
                Pending {
                    number,
                    question,
                    awaited,
                    gid,
                },
            );
            self.finish_if_complete(ticket.slot);
        }
    }

    pub(super) fn answer(&mut self, ticket: Ticket, answer: Answer) {
        if ticket.number != 0 {
            self.out.push(Output::Answer(ticket, answer));
        }
    }

    /// The members that must know of a lock.
    pub(super) fn homes(&self, lock: Lock) -> SmallVec<MemberId, 4> {
        if !lock.key.space.is(Space::REMOTE_LOCKS) {
            return [self.directory.home(lock.key.space).member]
                .into_iter()
                .collect();
        }
        let own = lock.key.keeps_out_own_member().then_some(self.me);
        self.links.keys().copied().chain(own).collect()
    }

    fn send_to_others(&mut self, message: &Message) -> SmallVec<MemberId, 4> {
        let members: SmallVec<MemberId, 4> = self.links.keys().copied().collect();
        members
            .iter()
            .for_each(|member| self.send(*member, message.clone()));
        members
    }

    /// Sends a question on. Returns the members that must answer.
    fn ask(&mut self, ticket: Ticket, question: Question) -> SmallVec<MemberId, 4> {
        let (space, fetches, message) = match question {
            Question::Acquire { request, fetches } => {
                let round = self.server.with_table(|table| table.round(ticket.slot));
                (
                    request.locks.space(),
                    fetches,
                    Message::Acquire {
                        ticket,
                        round,
                        request,
                    },
                )
            }
            Question::Next {
                space,
                after,
                fetches,
            } => (
                space,
                fetches,
                Message::Next {
                    ticket,
                    space,
                    after,
                },
            ),
            Question::RemoteLock { lock, wait_policy } => {
                let members = self.homes(lock);
                let message = self.remote_lock_message(ticket, lock, wait_policy);
                for member in &members {
                    self.send_doubt(*member, ticket);
                    self.send(*member, message.clone());
                }
                return members;
            }
            Question::Pass { lock, wait_policy } => {
                self.send_doubt(self.me, ticket);
                self.send(self.me, self.remote_lock_message(ticket, lock, wait_policy));
                return [self.me].into_iter().collect();
            }
            Question::Peek { space, last } => (
                space,
                false,
                Message::Peek {
                    ticket,
                    space,
                    after: self.server.visible(),
                    last,
                },
            ),
            Question::Collect {} => return self.send_to_others(&Message::Collect { ticket }),
            _ => unreachable!("not a question for a home"),
        };
        let is_sequence = !matches!(question, Question::Acquire { .. });
        self.make_way_for(is_sequence.then_some(space).into_iter());
        let home = self.directory.home(space).member;
        self.send_doubt(home, ticket);
        self.send(home, message);
        if space.is_relation() {
            self.send_loan_requests(ticket.slot);
        }
        if fetches {
            self.fetch(space);
        }
        [home].into_iter().collect()
    }

    /// Withdraws the open question of a session, and tells other members what it has released.
    /// Returns these members.
    pub(super) fn flush(&mut self, ticket: Ticket) -> SmallVec<MemberId, 4> {
        let mut told: BTreeMap<MemberId, Vec<Lock>> = BTreeMap::new();
        let (mut locks, gid) = self
            .server
            .with_table(|table| table.take_released(ticket.slot));
        if let Some(pending) = self.pending.remove(&ticket.slot) {
            told.extend(pending.awaited.iter().map(|member| (*member, Vec::new())));
            // Its grant may be under way.
            locks.extend(pending.kept());
        }
        let (awaited, remote_locks) = self.withdraw_ahead(ticket.slot);
        told.extend(awaited.into_iter().map(|member| (member, Vec::new())));
        locks.extend(remote_locks);
        self.tell_released(ticket, told, locks, gid)
    }

    /// Sends a release to the homes of these locks, and to the members that are in `told` already.
    /// Returns them all.
    pub(super) fn tell_released(
        &mut self,
        ticket: Ticket,
        mut told: BTreeMap<MemberId, Vec<Lock>>,
        locks: Vec<Lock>,
        gid: Gid,
    ) -> SmallVec<MemberId, 4> {
        for lock in locks {
            for member in self.homes(lock) {
                told.entry(member).or_default().push(lock);
            }
        }
        if ticket.number == 0 {
            let others = told.keys().filter(|member| **member != self.me);
            (self.unconfirmed).extend(others.map(|member| ((ticket.slot, *member), 0)));
        } else {
            // A tick, or an earlier question, may have sent what the session wants to wait for.
            // The answer to an empty release comes behind that.
            let own = (ticket.slot, MemberId(0))..(ticket.slot + 1, MemberId(0));
            for ((_, member), _) in self.unconfirmed.extract_if(own, |_, _| true) {
                if self.links.contains_key(&member) {
                    told.entry(member).or_default();
                }
            }
        }
        let members = told.keys().copied().collect();
        for (member, locks) in told {
            self.send(member, Message::Release { ticket, locks, gid });
        }
        members
    }

    pub(super) fn age_unconfirmed(&mut self) {
        self.unconfirmed.retain(|_, ticks| {
            *ticks += 1;
            *ticks <= UNCONFIRMED_TICKS
        });
    }

    /// Does for sessions what they could not ask for, because their queue was full.
    pub(super) fn flush_all(&mut self) {
        let slots = self.server.with_table(|table| {
            let mut slots = table.releasing();
            slots.retain(|slot| !self.pending.contains_key(slot) && !self.prefetch.is_open(*slot));
            slots.extend(self.prefetch.abandoned(table));
            let is_void = |(slot, p): &(&u32, &Pending)| p.is_abandoned(table, **slot);
            slots.extend(self.pending.iter().filter(is_void).map(|(slot, _)| *slot));
            slots
        });
        for slot in slots {
            self.flush(Ticket { slot, number: 0 });
        }
    }

    /// Handles an answer that was made for this version of the directory.
    pub(super) fn answered(
        &mut self,
        from: MemberId,
        version: u64,
        ticket: Ticket,
        answer: Answer,
    ) {
        let is_it = |pending: &&mut Pending| pending.number == ticket.number;
        let Some(pending) = self.pending.get_mut(&ticket.slot).filter(is_it) else {
            // The session may wait in PostgreSQL's lock manager.
            if matches!(answer, Answer::Deadlock { .. }) && ticket.slot < self.server.slots() {
                self.answer(ticket, answer);
            }
            return;
        };
        match (pending.question, answer) {
            (
                Question::Acquire { .. } | Question::RemoteLock { .. } | Question::Pass { .. },
                Answer::Deadlock { .. } | Answer::Again {},
            ) => {
                // The session withdraws the question.
                self.answer(ticket, answer);
            }
            // The new home was asked again, and knows nothing of this.
            (Question::Acquire { request, .. }, _)
                if version < self.directory.home(request.locks.space()).epoch => {}
            (_, Answer::Granted { gid }) => {
                pending.awaited.retain(|member| *member != from);
                pending.gid = pending.gid.max(gid);
                self.finish_if_complete(ticket.slot);
            }
            // Other members may have raised the remote strong lock, or be at work.
            (Question::RemoteLock { .. } | Question::Collect {}, _) => {
                // No grant may follow, as when the refusing member is gone next. The session would
                // not know of that lock.
                let Ticket { slot, number } = ticket;
                (self.server)
                    .with_table(|t| t.is_asking(slot, number).then(|| t.set_asking(slot, 0)));
                self.answer(ticket, answer);
            }
            _ => {
                self.pending.remove(&ticket.slot);
                self.answer(ticket, answer);
            }
        }
    }

    fn finish_if_complete(&mut self, slot: u32) {
        let pending = &self.pending[&slot];
        // A home records the locks of its own sessions as it grants them.
        let is_recorded = |lock: &Lock| {
            !lock.key.space.is(Space::REMOTE_LOCKS)
                && self.directory.home(lock.key.space).member == self.me
        };
        let record = |table: &mut Table<'_>| {
            let is_asking = table.is_asking(slot, pending.number);
            (pending.kept().iter().filter(|_| is_asking)).for_each(|l| table.record(slot, *l));
            is_asking
        };
        // If the session has given up, it withdraws the question, and that releases the locks.
        if !pending.awaited.is_empty()
            || !(pending.kept().iter().all(is_recorded) || self.server.with_table(record))
        {
            return;
        }
        let pending = self.pending.remove(&slot).expect("it was just there");
        let Pending { number, gid, .. } = pending;
        self.answer(Ticket { slot, number }, Answer::Granted { gid });
    }

    /// Sends the open questions again whose spaces have new homes.
    pub(super) fn ask_again(&mut self, has_moved: impl Fn(Space) -> bool) {
        for slot in self.pending.keys().copied().collect::<Vec<_>>() {
            // Asking may return loans, and that withdraws abandoned questions.
            let Some(&Pending {
                number, question, ..
            }) = self.pending.get(&slot)
            else {
                continue;
            };
            if matches!(question, Question::Acquire { request, .. } if has_moved(request.locks.space()))
            {
                let asked = self.ask(Ticket { slot, number }, question);
                self.open(Ticket { slot, number }, question, asked);
            }
        }
    }

    /// Asks a member with a new fencing token for the remote strong locks that are being raised.
    pub(super) fn ask_for_remote_locks(&mut self, member: MemberId) {
        let mut asked = Vec::new();
        for (slot, pending) in &mut self.pending {
            if let Question::RemoteLock { lock, wait_policy } = pending.question {
                let ticket = Ticket {
                    slot: *slot,
                    number: pending.number,
                };
                pending.awaited.push(member);
                asked.push((ticket, lock, wait_policy));
            }
        }
        for (ticket, lock, wait_policy) in asked {
            self.send_doubt(member, ticket);
            self.send(member, self.remote_lock_message(ticket, lock, wait_policy));
        }
    }

    fn remote_lock_message(&self, ticket: Ticket, lock: Lock, wait_policy: WaitPolicy) -> Message {
        // Only a strong lock can be overtaken, so a weak one needs no look into the lock manager.
        let weak = if lock.mode.is_weak() {
            Mode::KeyShare
        } else {
            self.weak_mode(ticket.slot, lock)
        };
        Message::RemoteLock {
            ticket,
            lock,
            weak,
            wait_policy,
        }
    }

    /// Stops to wait for a member whose fencing token has expired.
    pub(super) fn forget_asked(&mut self, member: MemberId) {
        let awaits_it = |(_, p): &(&u32, &Pending)| p.awaited.contains(&member);
        let asked = self.pending.iter().filter(awaits_it);
        let asked: Vec<_> = asked
            .map(|(slot, p)| (*slot, p.number, p.question))
            .collect();
        for (slot, number, question) in asked {
            let answer = match question {
                // It goes to the new home.
                Question::Acquire { .. } => continue,
                Question::Next { .. } | Question::Peek { .. } => Answer::Again {},
                _ => Answer::Granted { gid: self.last_gid },
            };
            self.answered(
                member,
                self.directory.version,
                Ticket { slot, number },
                answer,
            );
        }
    }

    /// Tells all sessions that wait that the fencing token is lost.
    pub(super) fn refuse_all(&mut self) {
        for (slot, Pending { number, .. }) in std::mem::take(&mut self.pending) {
            self.answer(Ticket { slot, number }, Answer::Lost {});
        }
    }

    /// The weak lock that a session has on the object of this lock. Without one, a mode of rows.
    pub(super) fn weak_mode(&self, slot: u32, Lock { key, .. }: Lock) -> Mode {
        let has = |(_, remote_lock): &(Mode, Mode)| {
            let holders = self.server.weak_holders(
                Lock {
                    key,
                    mode: *remote_lock,
                }
                .as_remote_lock(),
            );
            holders.iter().any(|holder| holder.slot == slot)
        };
        let weakest_remote_locks = [
            (Mode::RowExclusive, Mode::Share),
            (Mode::RowShare, Mode::Exclusive),
            (Mode::AccessShare, Mode::AccessExclusive),
        ];
        let is_object = key.space.is(Space::OBJECTS) || key.space.is(Space::REMOTE_LOCKS);
        let found = weakest_remote_locks
            .into_iter()
            .filter(|_| is_object)
            .find(has);
        found.map_or(Mode::KeyShare, |(weak, _)| weak)
    }

    /// As in `JoinWaitQueue`, a session goes before the strong locks that wait for its weak one.
    /// Returns the owner of one that it would have to wait for in turn.
    fn overtake(&mut self, slot: u32, wanted: Lock) -> Option<Owner> {
        let raised = self.remote_locks.raised_against(wanted);
        if raised.is_empty() {
            return None;
        }
        let own = self.weak_mode(slot, wanted);
        for remote_lock in raised
            .into_iter()
            .filter(|remote_lock| remote_lock.lock.mode.conflicts(own))
        {
            if remote_lock.weak.conflicts(wanted.mode) {
                return Some(remote_lock.owner);
            }
            let (slot, number) = (remote_lock.owner.slot, remote_lock.number);
            let (ticket, answer) = (Ticket { slot, number }, Answer::Again {});
            self.send(remote_lock.owner.member, Message::Answer { ticket, answer });
        }
        None
    }

    pub(super) fn owner(&self, slot: u32) -> Owner {
        let member = self.me;
        Owner { member, slot }
    }
}
