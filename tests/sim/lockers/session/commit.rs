//! How a transaction commits and ends. Each step of its end takes one of the simulation, so that
//! other sessions can meet it half ended.

use super::{Context, Returned, Session, Skipped, State};
use crate::lockers::changeset::{Changeset, Grain, RowUse};
use crate::lockers::process::{Message, Statement};
use crate::lockers::rivals::{Knowledge, Reveal};
use crate::scenario::Plant;
use pgr_core::certifier::pins::PinStep;
use pgr_core::ids::Gid;
use pgr_core::locks::key::Lock;
use pgr_core::locks::lock_state::End;
use pgr_core::locks::server::Server;
use pgr_core::session::locker::state;
use support::machine::Local;

/// What an ending transaction releases next.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Ending {
    Rows,
    Objects,
}

impl Session {
    pub(super) fn commit(&mut self, c: &mut Context<'_>) {
        let may_enclose = c.may_enclose || c.plant == Plant::IgnoresOldMembers;
        let encloses = may_enclose && c.rng.per_mille(800);
        match self.put_off.clone().filter(|locks| !locks.is_empty()) {
            Some(locks) => self.claim(c, locks, encloses),
            None => self.commit_with(c, Vec::new()),
        }
    }

    /// Asks for locks that were put off, as `src/worker/locks/commit.rs` does.
    fn claim(&mut self, c: &mut Context<'_>, mut locks: Vec<Lock>, encloses: bool) {
        locks.sort_unstable();
        locks.dedup();
        let statement = (Statement::default(), c.habits.cancelling);
        self.execute(c, statement, async move |locker| {
            let enclosed = match encloses {
                true => locker.enclose(&mut locks).await?,
                false => Vec::new(),
            };
            let busy = locker.ask_first(&locks).await?;
            Ok(Returned::Claimed(busy.is_none().then_some(enclosed)))
        });
    }

    /// Its changeset was skipped.
    fn go_on_after(&mut self, c: &mut Context<'_>, skipped: Skipped) {
        let enclosed = self
            .enclosing
            .take()
            .expect("it has enclosed locks")
            .enclosed;
        if skipped == Skipped::LeftOpen {
            self.locker.left_open();
            let statement = (Statement::default(), c.habits.cancelling);
            return self.execute(c, statement, async move |locker| {
                locker.goes_on().await;
                let busy = locker.ask_first(&enclosed).await?;
                Ok(Returned::Claimed(busy.is_none().then(Vec::new)))
            });
        }
        let has_rival =
            |lock: &Lock| (c.check.rivals).has_any((c.site, self.slot), *lock, self.known.0);
        assert!(
            c.habits.has_faults || enclosed.iter().any(has_rival),
            "{enclosed:?} are busy without a rival"
        );
        self.roll_back(c);
    }

    pub(super) fn commit_with(&mut self, c: &mut Context<'_>, enclosed: Vec<Lock>) {
        self.give_back(c);
        self.locker.end_loans();
        let put_off = self.put_off.clone().unwrap_or_default();
        self.is_awaited = !c.rng.per_mille(c.habits.hurrying);
        let claim = self.locker.claim(self.is_awaited, |_| put_off.is_empty());
        let mut claim = claim.expect("it has its locks");
        // A reader's changeset does not rely on its table locks.
        let mut locks = match claim.fencing_token {
            0 => Vec::new(),
            _ => self.local(c, |local| local.held.clone()),
        };
        claim.is_covered &= self.trespassed.is_none();
        if c.plant == Plant::NoFence {
            claim.fencing_token = 0;
        }
        let rows = locks.iter().copied().filter_map(RowUse::of);
        let (rows, xid) = (rows.chain(self.trespassed).collect(), c.rng.next_u64());
        locks.retain(|(lock, _)| !self.puts_off(*lock));
        let mut changeset = Changeset {
            claim: Some(claim),
            rows,
            locks,
            put_off,
            enclosed,
            grain: match c.rng.per_mille(c.habits.blurring) {
                true => c.rng.pick(&[Grain::Coarse, Grain::Twins]),
                false => Grain::Exact,
            },
            ..Changeset::empty(xid, None)
        };
        if !changeset.enclosed.is_empty() {
            let (asked, commits) = (c.now, None);
            (self.known.0, self.enclosing) =
                (Knowledge { asked, commits }, Some(changeset.clone()));
        } else if c.rng.per_mille(c.habits.preparing) {
            changeset.step = Some(PinStep::Prepare {
                name: xid.to_le_bytes().to_vec(),
                owner: Vec::new(),
                limit: 3,
                locks: Vec::new(),
            });
        } else if c.rng.per_mille(c.habits.holding) {
            changeset.step = Some(PinStep::Use {});
            self.held = Some(changeset.clone());
            changeset.step = Some(PinStep::Hold { xid });
        } else {
            changeset.changes_schema = c.rng.per_mille(c.habits.migrating);
        }
        self.send(c, changeset);
    }

    fn send(&mut self, c: &mut Context<'_>, changeset: Changeset) {
        if (c.check.reference).is_overwritten(&changeset.rows, c.machine.visible()) {
            return self.roll_back(c);
        }
        if !changeset.is_hold() && c.plant != Plant::EndsUnmarked {
            self.locker.begin_end(End::Ordered, true);
        }
        self.multicast(c, changeset);
        self.state = State::Multicast;
    }

    pub(super) fn multicast(&mut self, c: &mut Context<'_>, changeset: Changeset) {
        self.post(c);
        (self.number, self.verdict, self.skipped) = (self.number + 1, None, None);
        c.told.push(Message::Multicast(self.number, changeset));
    }

    /// The session does not learn its verdict.
    pub fn resign(&self) {
        self.locker.resign();
    }

    pub(super) fn step_to_end(&mut self, c: &mut Context<'_>, may_begin: bool) {
        let (lock_state, visible) = (&c.machine.lock_state, c.machine.visible());
        match self.state {
            State::Multicast => match self.verdict.take() {
                Some(Some(gid)) if self.held.is_some() => self.state = State::Held(gid),
                Some(Some(gid)) => {
                    (c.check.rivals).reveals((c.site, self.slot), Reveal::Commit(gid));
                    self.state = State::Committing(gid);
                }
                Some(None) => match self.skipped.take() {
                    Some(skipped) => self.go_on_after(c, skipped),
                    None => self.roll_back(c),
                },
                None => {}
            },
            State::Held(_)
                if c.habits.has_faults && may_begin && c.rng.per_mille(c.habits.resigning) =>
            {
                lock_state.resign(self.fencing_token)
            }
            State::Held(gid) if visible >= gid && c.rng.per_mille(25) => {
                let changeset = self.held.take().expect("its keys are pinned");
                self.send(c, changeset);
            }
            State::Committing(gid) if visible.next() == gid => c.commits = Some(gid),
            State::Committing(gid) if visible >= gid => {
                self.locker.0.committed.set(gid);
                self.end_in_heap(c, gid);
            }
            State::Ending(Ending::Rows, gid) => {
                self.locker.transaction_ended();
                self.state = State::Ending(Ending::Objects, gid);
            }
            State::Ending(Ending::Objects, gid) => {
                self.end_locally(c);
                c.check.ended = c.check.ended.max(gid);
                self.execute(c, (Statement::default(), 0), async move |locker| {
                    locker.unlocked_all(|_| false).await;
                    Ok(Returned::Ended(gid))
                });
            }
            State::Acknowledging(gid)
                if lock_state.acknowledged() >= gid || c.plant == Plant::EarlyAcknowledgement =>
            {
                c.check.learns(gid, "COMMIT");
                self.state = State::Ready;
            }
            _ => {}
        }
    }

    pub(super) fn roll_back(&mut self, c: &mut Context<'_>) {
        if c.plant != Plant::EndsUnmarked {
            self.locker.begin_end(End::Local, true);
        }
        if !self.gives_notice(c, false) {
            self.reveal_rollback(c);
        }
    }

    /// Begins the wait for a notice, if one is due. The session `exits` afterwards, or rolls back.
    fn gives_notice(&mut self, c: &mut Context<'_>, exits: bool) -> bool {
        let is_due = self.locker.owes_notice() && c.plant != Plant::GivesNoNotice;
        if is_due {
            c.check.count("notice");
            self.execute(c, (Statement::default(), 0), async move |locker| {
                locker.give_notice().await;
                Ok(Returned::Noticed { exits })
            });
        }
        is_due
    }

    pub(super) fn reveal_rollback(&mut self, c: &mut Context<'_>) {
        (c.check.rivals).reveals((c.site, self.slot), Reveal::Rollback(c.now));
        self.end_in_heap(c, Gid::ZERO);
    }

    fn end_in_heap(&mut self, c: &mut Context<'_>, gid: Gid) {
        self.local(c, |local| {
            local.held.retain(|(lock, _)| !lock.key.space.is_relation());
            local.awaited = None;
        });
        self.state = State::Ending(Ending::Rows, gid);
    }

    fn end_locally(&mut self, c: &mut Context<'_>) {
        self.local(c, |local| {
            *local = Local {
                transaction: local.transaction,
                ..Local::default()
            };
        });
        if let Some(Changeset { xid, .. }) = self.held.take() {
            self.multicast(c, Changeset::empty(xid, Some(PinStep::Release { xid })));
        }
        (self.fencing_token, self.number) = (0, self.number + 1);
    }

    pub(super) fn ended(&mut self, gid: Gid) {
        if gid != Gid::ZERO && self.is_awaited {
            self.state = State::Acknowledging(gid);
        }
    }

    /// Ends the session, also in the middle of a call. A new one takes its slot.
    pub fn terminate(&mut self, c: &mut Context<'_>) {
        if matches!(self.state, State::Multicast | State::Committing(_)) {
            self.locker.resign();
            c.told.push(Message::Abandon(self.number));
        }
        (self.call, self.state) = (None, State::Ready);
        self.locker.withdraw_question();
        self.locker.begin_end(End::Local, true);
        if !self.gives_notice(c, true) {
            self.exit(c);
        }
    }

    pub(super) fn exit(&mut self, c: &mut Context<'_>) {
        self.state = State::Ready;
        (c.check.rivals).reveals((c.site, self.slot), Reveal::Rollback(c.now));
        self.end_locally(c);
        if self.locker.leave() {
            self.locker.wake_manager();
        }
        self.locker.0.state.replace(state::State::NEW);
    }
}
