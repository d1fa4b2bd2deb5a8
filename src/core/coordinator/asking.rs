//! Carries the questions about late writers through the total order (`certifier/README.md`).
//!
//! A late changeset opens a question, and each member with a fencing token answers by a message.
//! When all have agreed, the origin sends the changeset again. Its worker only waits longer.

use super::event::{Effect, Notice, Outcome};
use super::in_flight::{Auxiliary, OwnWorker, WorkerTicket};
use super::message;
use super::step::Coordinator;
use crate::certifier::ruling::Accepted;
use crate::group_state::GroupState;
use crate::ids::{Gid, MemberId};
use crate::limits::QUESTION_TICKS;
use crate::locks::directory::Claim;
use crate::writeset::footprint::Footprint;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// A changeset of this member that waits for the answers.
#[derive(Debug)]
struct Late {
    ticket: WorkerTicket,
    claim: Claim,
    changeset: Bytes,
}

/// This member's part in the open questions.
#[derive(Debug, Default)]
pub struct Asking {
    own: BTreeMap<u64, Late>,
    /// For each question, the ticks since it was opened, or since this member last refused it.
    ages: BTreeMap<u64, u32>,
    /// The late foreign commits that readers know of, by the GIDs of their pins.
    foreign: BTreeSet<Gid>,
}

impl Asking {
    /// Whether a worker waits for answers.
    pub fn has_own(&self) -> bool {
        !self.own.is_empty()
    }
}

impl Coordinator {
    /// Follows a change of the fencing tokens, or of the rules.
    pub(super) fn follow_roster(&mut self, out: &mut Vec<Effect>) {
        if let Some(closed) = self.replicated.follow_roster() {
            for question in closed {
                self.fail_question(question, 0, out);
            }
            self.show_roster(out);
        }
    }

    fn is_asked(&self) -> bool {
        let own = self
            .replicated
            .directory
            .fencing_tokens
            .get(&self.config.me);
        self.replicated.questions.roster().is_some()
            && own.is_some_and(|token| token.incarnation == self.config.incarnation)
    }

    fn show_roster(&self, out: &mut Vec<Effect>) {
        out.push(Effect::Notice(Notice::Roster {
            is_on: self.replicated.questions.roster().is_some(),
            is_asked: self.is_asked(),
            last_gid: self.replicated.last_gid(),
        }));
    }

    fn show_question(&self, question: u64, out: &mut Vec<Effect>) {
        let open = &self.replicated.questions.open()[&question];
        out.push(Effect::Notice(Notice::Opened {
            question,
            footprint: open.footprint.clone(),
            is_asked: self.is_asked() && open.awaited.contains(&self.config.me),
        }));
    }

    /// Tells of the questions in a checkpoint that has replaced the state.
    pub(super) fn show_questions(&mut self, out: &mut Vec<Effect>) {
        if !self.replicated.questions.is_unused() {
            out.push(Effect::Notice(Notice::Restored(self.replicated.last_gid())));
            for question in self.replicated.questions.open().keys() {
                self.show_question(*question, out);
            }
            self.asking.foreign.clear();
            self.follow_foreign(out);
            self.show_roster(out);
        }
    }

    /// Tells readers of the foreign commits that have become late, or have ended. To them each is a
    /// question, which closes as if its writer had passed.
    pub(super) fn follow_foreign(&mut self, out: &mut Vec<Effect>) {
        let (pins, known) = (&self.replicated.pins, &mut self.asking.foreign);
        // No position of the order is that high.
        let question = |gid: Gid| !gid.0;
        for ended in known.extract_if(.., |gid| pins.late().all(|(late, _)| late != *gid)) {
            let closed = Notice::Closed(question(ended), Some(self.replicated.last_gid()));
            out.push(Effect::Notice(closed));
        }
        for (late, snapshot) in pins.late().filter(|(late, _)| known.insert(*late)) {
            out.push(Effect::Notice(Notice::Opened {
                question: question(late),
                footprint: Footprint {
                    snapshot,
                    read: Vec::new(),
                    written: pins.written_by(late),
                },
                is_asked: false,
            }));
        }
    }

    /// Handles a changeset that has opened a question. `own` is its worker, if that is here.
    pub(super) fn opened(
        &mut self,
        question: u64,
        (claim, changeset): (Claim, Bytes),
        own: Option<OwnWorker>,
        out: &mut Vec<Effect>,
    ) {
        self.show_question(question, out);
        let Some(OwnWorker { ticket, abandoned }) = own else {
            return;
        };
        let late = Late {
            ticket,
            claim,
            changeset,
        };
        self.asking.own.insert(question, late);
        out.push(Effect::Late(ticket));
        if abandoned {
            self.withdraw_late(ticket, out);
        }
    }

    /// Sends this member's answer. `objection` is the relation by which the writer fails.
    pub(super) fn answer(&mut self, question: u64, objection: Option<u32>, out: &mut Vec<Effect>) {
        if self.state == GroupState::Online {
            let payload = message::answer(self.sender(), question, objection);
            (self.in_flight).hold_ahead(Auxiliary::Control, payload.into());
            self.offer_held(out);
        }
    }

    /// Handles a delivered answer.
    pub(super) fn answered(
        &mut self,
        (question, objection): (u64, Option<u32>),
        member: MemberId,
        out: &mut Vec<Effect>,
    ) {
        let questions = &mut self.replicated.questions;
        if let Some(relation) = objection {
            if questions.close(question).is_some() {
                self.fail_question(question, relation, out);
            }
        } else if questions.agree(question, member)
            && let Some(late) = self.asking.own.remove(&question)
        {
            let payload = message::again(self.sender(), late.claim, question, late.changeset);
            self.in_flight.hold(late.ticket, payload);
        }
    }

    /// Tells of the questions that a commit has closed, and of what it has used.
    pub(super) fn overtaken(&mut self, accepted: &mut Accepted, out: &mut Vec<Effect>) {
        for (&question, &relation) in &accepted.overtaken {
            self.fail_question(question, relation, out);
        }
        let used = accepted.used.take();
        if used.as_ref().is_none_or(|used| !used.is_empty()) {
            out.push(Effect::Notice(Notice::Used(accepted.gid, used)));
        }
    }

    fn fail_question(&mut self, question: u64, relation: u32, out: &mut Vec<Effect>) {
        out.push(Effect::Notice(Notice::Closed(question, None)));
        if let Some(late) = self.asking.own.remove(&question) {
            self.counts.certification_failures += 1;
            self.verdict(Some(late.ticket), Outcome::Dependent { relation }, out);
        }
    }

    /// Gives up the changeset of a worker, if it waits for answers.
    pub(super) fn withdraw_late(&mut self, ticket: WorkerTicket, out: &mut Vec<Effect>) {
        let mut own = self.asking.own.iter();
        if let Some((&question, _)) = own.find(|(_, late)| late.ticket == ticket) {
            self.asking.own.remove(&question);
            self.verdict(Some(ticket), Outcome::Withdrawn, out);
            self.answer(question, Some(0), out);
        }
    }

    /// Refuses all changesets that wait for answers. None of them is sent again.
    pub(super) fn refuse_late(&mut self, out: &mut Vec<Effect>) {
        for late in std::mem::take(&mut self.asking.own).into_values() {
            self.verdict(Some(late.ticket), Outcome::NotPrimary, out);
        }
    }

    /// Ends the questions that stay open, because an answer or the changeset was never sent.
    pub(super) fn age_questions(&mut self, out: &mut Vec<Effect>) {
        let before = std::mem::take(&mut self.asking.ages);
        for question in Vec::from_iter(self.replicated.questions.open().keys().copied()) {
            let age = before.get(&question).map_or(1, |age| age + 1);
            if age < QUESTION_TICKS {
                self.asking.ages.insert(question, age);
            } else {
                self.answer(question, Some(0), out);
            }
        }
    }
}
