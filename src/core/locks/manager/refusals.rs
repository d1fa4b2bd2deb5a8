//! Only the holder's member may say that a lock is busy.
//!
//! A transaction releases its locks in its heap, at each home and on each member, one after the
//! other. Whoever has seen one of these steps may ask for another of its locks, and must get that.
//! So a request with a [`Doubt`] is refused only after a question to the member of a holder:
//!
//! - A session marks its transaction as ending before anything reveals the end. Its member answers
//!   when the transactions that were so marked have sent their releases. These go ahead of the
//!   answer on the same link.
//! - A lock that is still held after the answer was therefore held, by a running transaction, at
//!   some time since the session could last learn anything.
//! - An ending transaction waits for no session, so this wait is in no deadlock.
//! - A remote strong lock needs no question, because its rivals are sessions of the same member.
//!   While it waits for them, it keeps out the readers of the other members. So its session soon
//!   lets go of it, and asks again.
//! - No member knows whether the locks that its changesets enclose are granted. A request waits for
//!   their delivery.
//! - What a silent member holds, and what is withheld after an expulsion, is busy without an
//!   answer.
//!
//! A job queue skips rows all the time. So an answer for SKIP LOCKED *stands*, and serves all later
//! such requests, until its member gives *notice*:
//!
//! - A commit with a changeset needs none. Its rows are free at a home that has delivered it.
//! - A transaction that ends otherwise is marked as ending, and then waits until all members with a
//!   standing answer have its notice. Only then does it reveal its end.
//! - Either it sees that a member has asked, or that member's answer awaits it. An answer does not
//!   stand if a notice has crossed its question.

use super::Manager;
use crate::ids::{Gid, MemberId};
use crate::limits::{NOWAIT_SILENCE_TICKS, SKIP_SILENCE_TICKS};
use crate::locks::frame::{Message, Ticket};
use crate::locks::key::Owner;
use crate::locks::lock_state::{End, Progress};
use crate::locks::request::{Answer, Doubt};
use crate::locks::server::Server;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::SeqCst;

/// The last doubt of a session, on a member that may refuse it a lock.
#[derive(Debug)]
struct Inquiry {
    /// The number of its request.
    number: u64,
    doubt: Doubt,
    /// The members that were asked, with the GIDs of their answers.
    asked: BTreeMap<MemberId, Option<Gid>>,
}

/// An answer that this member owes.
#[derive(Debug)]
struct Owed {
    to: MemberId,
    asker: Owner,
    doubt: Doubt,
    /// The slots that have not sent their releases yet, each with its transaction if that is
    /// awaited.
    awaited: Vec<(u32, Option<Progress>)>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// The last doubts of this member's sessions, with the numbers of their questions.
    own: BTreeMap<u32, (u64, Doubt)>,
    inquiries: BTreeMap<Owner, Inquiry>,
    owed: Vec<Owed>,
    /// The members whose answers stand here.
    standing: BTreeSet<MemberId>,
    /// The questions whose answers will stand: to whom, for whom, and for which doubt.
    to_stand: BTreeSet<(MemberId, Owner, u64)>,
    /// The members at which an answer of this one may stand.
    relying: BTreeSet<MemberId>,
    /// The notices of sessions, each with the members that have not answered.
    notices: Vec<(Ticket, BTreeSet<MemberId>)>,
}

impl State {
    pub fn is_idle(&self) -> bool {
        self.owed.is_empty() && self.notices.is_empty()
    }

    fn forget_standing(&mut self, member: MemberId) {
        self.standing.remove(&member);
        self.to_stand.retain(|(to, ..)| *to != member);
    }

    pub fn forget_member(&mut self, member: MemberId) {
        self.forget_standing(member);
        self.relying.remove(&member);
        for (_, awaited) in &mut self.notices {
            awaited.remove(&member);
        }
        self.owed.retain(|owed| owed.to != member);
        self.inquiries.retain(|asker, _| asker.member != member);
        // It is asked again under its next fencing token.
        for inquiry in self.inquiries.values_mut() {
            inquiry.asked.remove(&member);
        }
    }
}

/// The member of the session that asks.
impl<S: Server> Manager<S> {
    pub(super) fn note_doubt(&mut self, ticket: Ticket, doubt: Doubt) {
        (self.refusals.own).insert(ticket.slot, (ticket.number, doubt));
    }

    /// Called before a request is sent.
    pub(super) fn send_doubt(&mut self, to: MemberId, ticket: Ticket) {
        if let Some(&(number, doubt)) = self.refusals.own.get(&ticket.slot)
            && number == ticket.number
        {
            self.send(to, Message::Doubt { ticket, doubt });
        }
    }
}

/// The member that may refuse.
impl<S: Server> Manager<S> {
    pub(super) fn doubted(&mut self, member: MemberId, ticket: Ticket, doubt: Doubt) {
        let Ticket { slot, number } = ticket;
        let asker = Owner { member, slot };
        let last = self.refusals.inquiries.remove(&asker);
        let same = last.filter(|last| last.doubt.since == doubt.since);
        let asked = same.map(|last| last.asked).unwrap_or_default();
        let inquiry = Inquiry {
            number,
            doubt,
            asked,
        };
        self.refusals.inquiries.insert(asker, inquiry);
    }

    pub(super) fn is_doubted(&self, asker: Owner, number: u64) -> bool {
        (self.refusals.inquiries.get(&asker)).is_some_and(|inquiry| inquiry.number == number)
    }

    /// Whether a session has seen commits whose rows are still locked here.
    pub(super) fn is_behind(&self, asker: Owner) -> bool {
        let inquiry = self.refusals.inquiries.get(&asker);
        inquiry.is_some_and(|inquiry| self.last_gid < inquiry.doubt.seen)
    }

    /// Whether a request that these sessions keep out can be answered: there are none, or one is
    /// confirmed. Asks their members, unless that is done.
    pub(super) fn may_answer(&mut self, asker: Owner, rivals: &[Owner]) -> bool {
        self.inquire(asker, rivals);
        rivals.is_empty()
            || !self.is_behind(asker) && rivals.iter().any(|r| self.is_confirmed(asker, *r))
    }

    /// Like [`Manager::may_answer`], for the holders of several locks.
    pub(super) fn are_all_confirmed(&mut self, asker: Owner, holders: &[Owner]) -> bool {
        self.inquire(asker, holders);
        holders.iter().all(|h| self.is_confirmed(asker, *h))
    }

    fn inquire(&mut self, asker: Owner, rivals: &[Owner]) {
        for &Owner { member, .. } in rivals {
            let inquiry = self.refusals.inquiries.get_mut(&asker);
            let Some(inquiry) = inquiry.filter(|i| !i.asked.contains_key(&member)) else {
                continue;
            };
            let doubt = inquiry.doubt;
            if !doubt.awaits_commits && self.refusals.standing.contains(&member) {
                inquiry.asked.insert(member, Some(Gid::ZERO));
                continue;
            }
            inquiry.asked.insert(member, None);
            if !doubt.awaits_commits && member != self.me {
                self.refusals.to_stand.insert((member, asker, doubt.since));
            }
            // An answer for SKIP LOCKED must also serve for rows that the statement meets later.
            let named = (rivals.iter()).filter(|r| doubt.awaits_commits && r.member == member);
            let slots = named.map(|rival| rival.slot).collect();
            let message = Message::Confirm {
                asker,
                doubt,
                slots,
            };
            self.send(member, message);
        }
    }

    fn is_confirmed(&self, asker: Owner, holder: Owner) -> bool {
        let member = holder.member;
        let Some(Inquiry { doubt, asked, .. }) = self.refusals.inquiries.get(&asker) else {
            return true;
        };
        let patience = match doubt.awaits_commits {
            true => NOWAIT_SILENCE_TICKS,
            false => SKIP_SILENCE_TICKS,
        };
        let is_silent = || (self.links.get(&member)).is_none_or(|link| link.silence >= patience);
        let answer = asked.get(&member).copied().flatten();
        answer.is_some_and(|gid| gid <= self.last_gid) && !self.enclosed.has(holder)
            || member != self.me && is_silent()
    }

    pub(super) fn was_confirmed(&mut self, from: MemberId, asker: Owner, since: u64, gid: Gid) {
        if self.refusals.to_stand.contains(&(from, asker, since)) {
            self.refusals.forget_standing(from);
            self.refusals.standing.insert(from);
        }
        let inquiry = self.refusals.inquiries.get_mut(&asker);
        if let Some(inquiry) = inquiry.filter(|inquiry| inquiry.doubt.since == since) {
            inquiry.asked.insert(from, Some(gid));
        }
    }

    pub(super) fn noticed(&mut self, from: MemberId, ticket: Ticket) {
        self.refusals.forget_standing(from);
        self.send(from, Message::Noted { ticket });
    }
}

/// The member of a holder.
impl<S: Server> Manager<S> {
    pub(super) fn asked_to_confirm(
        &mut self,
        to: MemberId,
        asker: Owner,
        doubt: Doubt,
        mut slots: Vec<u32>,
    ) {
        if !doubt.awaits_commits && to != self.me {
            self.refusals.relying.insert(to);
            self.server.lock_state().owes_notice.store(true, SeqCst);
        }
        let pending = self.pending.keys().copied();
        let mut asking = Vec::from_iter(pending.filter(|slot| *slot < self.server.slots()));
        if slots.is_empty() {
            slots = self.server.with_table(|table| table.row_lockers());
            slots.append(&mut asking);
        }
        slots.retain(|slot| *slot < self.server.slots());
        let is_awaited = |p: &Progress| doubt.awaits_commits || p.end() == Some(End::Local);
        let progress = |slot| {
            let progress = (self.server.backend_state(slot)).progress_for(doubt.is_advisory);
            progress.filter(is_awaited)
        };
        // A request that its session has given up may still be granted, and then be in the way.
        asking.extend(self.server.with_table(|t| self.prefetch.abandoned(t)));
        let awaited = (slots.into_iter().map(|slot| (slot, progress(slot))))
            .chain(asking.into_iter().map(|slot| (slot, None)));
        let owed = Owed {
            to,
            asker,
            doubt,
            awaited: awaited.collect(),
        };
        // The asker has given up its earlier doubts.
        let is_outdated = |o: &Owed| (o.to, o.asker) == (to, asker) && o.doubt.since < doubt.since;
        self.refusals.owed.retain(|earlier| !is_outdated(earlier));
        self.refusals.owed.push(owed);
    }

    fn is_still_ending(&self, slot: u32, progress: Progress) -> bool {
        let session = self.server.backend_state(slot);
        // One that was not watched may have finished just before.
        session.is_still_ending(progress) && (!session.watch() || session.is_still_ending(progress))
    }

    pub(super) fn give_notice(&mut self, ticket: Ticket) {
        // No answer to a question that the session has given up may follow.
        self.flush(Ticket {
            number: 0,
            ..ticket
        });
        let relying = self.refusals.relying.clone();
        for member in &relying {
            self.send(*member, Message::Notice { ticket });
        }
        self.refusals.notices.push((ticket, relying));
    }

    /// The member's later questions come behind this answer.
    pub(super) fn noted(&mut self, from: MemberId, ticket: Ticket) {
        self.refusals.relying.remove(&from);
        let notices = self.refusals.notices.iter_mut();
        for (_, awaited) in notices.filter(|(of, _)| *of == ticket) {
            awaited.remove(&from);
        }
    }

    /// Called when the fencing token has ended, and with it all that others knew of this member.
    pub(super) fn end_notices(&mut self) {
        self.server.lock_state().owes_notice.store(false, SeqCst);
        for (ticket, _) in std::mem::take(&mut self.refusals.notices) {
            self.answer(ticket, Answer::Lost {});
        }
    }

    fn answer_notices(&mut self) {
        let lock_state = self.server.lock_state();
        if self.refusals.relying.is_empty() && lock_state.owes_notice() {
            lock_state.owes_notice.store(false, SeqCst);
        }
        let noted = (self.refusals.notices).extract_if(.., |(_, awaited)| awaited.is_empty());
        for (ticket, _) in Vec::from_iter(noted) {
            self.answer(ticket, Answer::Granted { gid: Gid::ZERO });
        }
    }

    /// Sends the answers that are due.
    pub(super) fn confirm(&mut self) {
        self.answer_notices();
        for mut owed in std::mem::take(&mut self.refusals.owed) {
            for (slot, progress) in &mut owed.awaited {
                progress.take_if(|progress| !self.is_still_ending(*slot, *progress));
            }
            self.server.with_table(|table| {
                let abandoned = self.prefetch.abandoned(table);
                owed.awaited.retain(|(slot, progress)| {
                    progress.is_some()
                        || table.is_releasing(*slot)
                        || abandoned.contains(slot)
                        || (self.pending.get(slot)).is_some_and(|p| p.is_abandoned(table, *slot))
                });
            });
            if !owed.awaited.is_empty() {
                self.refusals.owed.push(owed);
                continue;
            }
            let Owed {
                to, asker, doubt, ..
            } = owed;
            let gid = match doubt.awaits_commits {
                true => self.last_gid,
                false => Gid::ZERO,
            };
            let since = doubt.since;
            self.send(to, Message::Confirmed { asker, since, gid });
        }
    }
}
