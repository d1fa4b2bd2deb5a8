//! What a client learns of commits, and how its session holds that back, as
//! `src/process/answers.rs` does. The checker says what an answer tells, and the session only what
//! it has met.

use super::{Context, Session, State};
use crate::lockers::process::Reply;
use crate::scenario::Plant;
use pgr_core::ids::Gid;
use pgr_core::locks::key::Lock;
use pgr_core::locks::request::Question;
use pgr_core::locks::server::Server;
use pgr_core::locks::survey::Scope;
use pgr_core::session::locker::backend::Backend;

/// Steps of a thousand in which a held session is woken, and asks for the promises again.
const WAKING: u64 = 100;

/// An answer that waits for promises.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Held {
    /// The last commit that the session has met.
    met: Gid,
    /// The last commit of which the client learns.
    tells: Gid,
    since: u64,
    /// How the client learns of it, for counts and failures.
    by: &'static str,
}

/// A question about the locks of all members.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Survey {
    number: u64,
    fencing_token: u64,
    /// The version of its member's directory when it asked.
    version: u64,
    /// The last commit whose writer had ended by then.
    ended: Gid,
}

impl Session {
    /// A statement reads a row, and may hold its answer if `may_wait`. Otherwise the client learns
    /// only what needs no wait. Returns whether the answer is held.
    pub(super) fn read(&mut self, c: &mut Context<'_>, may_wait: bool) -> bool {
        let (lock_state, visible) = (&c.machine.lock_state, c.machine.visible());
        if !lock_state.has_group() {
            return false;
        }
        if lock_state.is_promised(visible, visible) {
            c.check.learns(visible, "row");
        }
        if !may_wait || !c.rng.per_mille(c.habits.reading) {
            return false;
        }
        // Nothing tells which rows were recent when the server stopped.
        let is_old = visible == self.shown_at_start || c.rng.per_mille(c.habits.reading_old);
        let (met, tells, by) = match is_old {
            true => (lock_state.inherited(), self.shown_at_start, "held old row"),
            false => (visible, visible, "held row"),
        };
        let met = match (is_old, c.plant) {
            (true, Plant::ForgetsInherited) | (false, Plant::AnswersAtOnce) => Gid::ZERO,
            _ => met,
        };
        self.answer(c, met, tells, by)
    }

    /// A statement may end when it has got a lock. That tells that the earlier holders have ended.
    pub(super) fn tell_of_grant(&mut self, c: &mut Context<'_>, lock: Lock, has_waited: bool) {
        if !c.rng.per_mille(c.habits.telling) {
            return;
        }
        let tells = c.check.last_rival(lock).min(c.machine.visible());
        // Locks exclude members. So a grant does not cover a holder of this one that has ended
        // since.
        let follows_own =
            c.check.origin(tells) == Some(c.member) && c.plant != Plant::OwnHolderIsNotMet;
        let met = match has_waited || follows_own || lock.key.space.is_advisory() {
            true => c.machine.visible(),
            false if c.plant == Plant::GrantIsNotMet => Gid::ZERO,
            false => self.locker.0.granted.get(),
        };
        self.answer(c, met, tells, "held grant");
    }

    /// Looks for open writers, as `survey_all` of `src/worker/locks/ask.rs` does.
    pub(super) fn survey(&mut self, c: &mut Context<'_>) {
        let (number, lock_state) = (self.locker.0.next_number(), &c.machine.lock_state);
        let (scope, needs_all) = (Scope::Locks {}, c.plant != Plant::SurveyGivesUp);
        (self.locker.0).send(number, Question::Survey { scope, needs_all });
        self.surveyed = c.check.tokens();
        self.state = State::Surveying(Survey {
            number,
            fencing_token: lock_state.fencing_token(),
            version: lock_state.version(),
            ended: c.check.ended,
        });
    }

    pub(super) fn await_findings(&mut self, c: &mut Context<'_>, survey: Survey) {
        // Without a majority, the views promise nothing.
        if !c.is_online || c.machine.lock_state.fencing_token() != survey.fencing_token {
            return self.state = State::Ready;
        }
        let Some(reply) = self.locker.0.reply(survey.number) else {
            return;
        };
        self.state = State::Ready;
        let Reply::Findings(findings) = reply else {
            return;
        };
        let mut tells = survey.ended;
        for (member, fencing_token) in std::mem::take(&mut self.surveyed) {
            let has_answered = findings.pids.iter().any(|(of, _)| of.member == member);
            if !has_answered && fencing_token <= survey.version {
                assert!(
                    c.check.directory.fencing_token(member) != fencing_token,
                    "a survey leaves out member {member}, which may still commit"
                );
                tells = tells.max(c.check.last_commit(member, fencing_token));
                c.check.count("survey without an expelled member");
            }
        }
        let delivered = findings.gids.iter().copied().max().unwrap_or_default();
        let met = match c.plant {
            Plant::SurveyIsNotMet => c.machine.visible(),
            _ => c.machine.visible().max(delivered),
        };
        self.answer(c, met, tells, "held survey");
    }

    /// Returns whether the answer is held.
    fn answer(&mut self, c: &mut Context<'_>, met: Gid, tells: Gid, by: &'static str) -> bool {
        let since = c.now;
        let held = Held {
            met,
            tells,
            since,
            by,
        };
        self.state = State::Holding(held);
        self.hold(c, held);
        self.state != State::Ready
    }

    pub(super) fn hold(&mut self, c: &mut Context<'_>, held: Held) {
        let (lock_state, gid) = (&c.machine.lock_state, held.met);
        let has_lease = c.check.directory.has_lease(c.member);
        let is_promised = match c.plant {
            Plant::HoldsOnlyWithLease if !has_lease => true,
            Plant::PromisesNothingItself => lock_state.acknowledged() >= gid,
            _ => lock_state.is_promised(gid, c.machine.visible()),
        };
        if !c.is_granting || !lock_state.has_group() {
            c.check.count("dropped answer");
            self.state = State::Ready;
        } else if is_promised {
            if c.now > held.since {
                c.check.count(held.by);
                if !has_lease {
                    c.check.count("held without a lease");
                }
            }
            c.check.learns(held.tells, held.by);
            self.state = State::Ready;
        } else {
            c.check.holds_answer(c.site, c.now - held.since);
            let is_woken = c.now == held.since || c.rng.per_mille(WAKING);
            if is_woken && c.plant != Plant::HoldsUnnoticed {
                self.locker.0.hint(Question::Spread { gid });
            }
        }
    }
}
