//! Connects the sessions of `lockers` with their server, and checks who holds what.

use crate::database::Owner;
use crate::lockers::FIRST_WORKER;
use crate::lockers::changeset::Changeset;
use crate::lockers::process::Message;
use crate::lockers::session::{self, SEQUENCE, Session, Skipped};
use crate::model::{self, Outgoing};
use crate::server::{Running, Server};
use crate::world::{Context, World};
use pgr_core::certifier::pins::{PinStep, Refusal};
use pgr_core::changeset::fragment::FragmentsOf;
use pgr_core::coordinator::message;
use pgr_core::coordinator::{Event, Outcome};
use pgr_core::group_state::GroupState;
use pgr_core::ids::{Gid, Incarnation};
use pgr_core::locks::key::Lock;
use pgr_core::locks::server::Server as _;
use pgr_core::release;
use pgr_core::replica;
use support::machine::SLOTS;

/// Milliseconds between two steps of these sessions.
pub const STEP_MS: u64 = 5;

impl Server {
    /// Lets one of them act. Returns the lock that it has got.
    pub fn with_locker(
        &mut self,
        ctx: &mut Context,
        slot: usize,
        act: impl FnOnce(&mut Session, &mut session::Context<'_>),
    ) -> Option<Lock> {
        use GroupState::{Joining, Online, Recovering};
        let is_granting = matches!(self.state(), Online | Recovering | Joining);
        let (member, is_online) = (self.me(), self.state() == Online);
        let running = self.running.as_mut()?;
        let mut context = session::Context {
            now: ctx.clock.get(),
            site: self.site,
            member,
            machine: &running.machine,
            habits: ctx.scenario.locking.as_ref()?,
            plant: ctx.scenario.plant,
            is_granting,
            is_online,
            may_enclose: !release::may_have_previous(self.level),
            rng: &mut ctx.rng,
            check: &mut ctx.check.locks,
            told: Vec::new(),
            taken: None,
            commits: None,
        };
        let session = &mut running.lockers.sessions[slot];
        act(session, &mut context);
        session.post(&mut context);
        let session::Context {
            told,
            taken,
            commits,
            ..
        } = context;
        let worker = FIRST_WORKER + slot as u32;
        if let Some(gid) = commits {
            self.commit(ctx, (gid, gid), &[], Owner::Session(worker));
        }
        for message in told {
            match message {
                Message::Question(ticket, question) => {
                    ctx.trace(|| format!("{} locker {ticket:?} asks {question:?}", self.me()));
                    self.step(ctx, replica::Event::Question(ticket, question))
                }
                Message::Ahead(ticket, request, fetches) => {
                    ctx.trace(|| format!("{} locker {ticket:?} asks {request:?}", self.me()));
                    self.step(ctx, replica::Event::Ahead(ticket, request, fetches));
                }
                Message::Multicast(ticket, changeset) => {
                    self.send_changeset(ctx, slot, ticket, changeset)
                }
                Message::Abandon(ticket) => {
                    self.tell_progress(ctx);
                    self.step(ctx, Event::Abandon { worker, ticket });
                }
            }
        }
        taken
    }

    fn send_changeset(
        &mut self,
        ctx: &mut Context,
        slot: usize,
        ticket: u64,
        changeset: Changeset,
    ) {
        if self.running.is_none() {
            return;
        }
        let (origin, incarnation) = (self.me(), Incarnation(self.incarnation));
        let (worker, plant) = (FIRST_WORKER + slot as u32, ctx.scenario.plant);
        let outgoing = Outgoing {
            origin,
            incarnation,
            snapshot: self.db.committed,
            flags: changeset.flags(plant),
            isolation: 1,
            xid: changeset.xid,
            keys: &changeset.keys(),
            of: FragmentsOf { worker, ticket },
        };
        let (bytes, claim) = (
            model::encode(changeset.entries(), &outgoing),
            changeset.claim,
        );
        ctx.trace(|| format!("{origin} locker {slot} multicasts {changeset:?}"));
        let encloses = !changeset.enclosed.is_empty();
        let prefix = encloses.then(|| message::enclosure(changeset.enclosed.clone()));
        ctx.check.locks.sent(
            bytes.clone(),
            (origin, incarnation, slot, ticket),
            changeset,
        );
        let changeset = [prefix.unwrap_or_default(), bytes].concat().into();
        self.tell_progress(ctx);
        self.step(
            ctx,
            Event::Multicast {
                worker,
                ticket,
                changeset,
                claim,
                encloses,
            },
        );
    }

    /// What the server does for these sessions beside their steps.
    fn administer(&mut self, ctx: &mut Context) {
        let Some(running) = &mut self.running else {
            return;
        };
        let Running {
            lockers, machine, ..
        } = running;
        lockers
            .maintenance_workers
            .step(machine, &mut ctx.rng, &mut ctx.check.locks);
        if !ctx.check.locks.prepared.is_empty() && !ctx.clients_done && ctx.rng.per_mille(20) {
            let xid = ctx.rng.pick(&ctx.check.locks.prepared);
            let (name, commits) = (xid.to_le_bytes().to_vec(), ctx.rng.per_mille(800));
            lockers.decisions += 1;
            let (ticket, decision) = (lockers.decisions, PinStep::Decide { name, commits });
            self.send_changeset(ctx, SLOTS, ticket, Changeset::empty(xid, Some(decision)));
        }
    }

    /// The stock of the sequence grows where the changesets that have drawn values commit.
    pub fn restock(&self, ctx: &Context, (first, last): (Gid, Gid)) {
        let Some(running) = &self.running else { return };
        for (gid, range) in ctx.check.locks.ranges.range(first..=last) {
            (running.machine).with_table(|table| table.stocks.extend(SEQUENCE, *gid, *range));
        }
    }
}

impl Running {
    /// Passes a verdict to the session in a slot, if that still waits for it.
    pub fn tell_locker(&mut self, ctx: &mut Context, slot: usize, ticket: u64, outcome: Outcome) {
        let Some(session) = self
            .lockers
            .sessions
            .get_mut(slot)
            .filter(|s| s.number == ticket)
        else {
            return;
        };
        let what = match outcome {
            Outcome::Pass { gid, .. } | Outcome::BarrierReached { gid } => {
                return session.verdict = Some(Some(gid));
            }
            Outcome::Unknown => {
                session.resign();
                "unknown"
            }
            Outcome::Locked { .. } => {
                session.skipped = Some(Skipped::Refused);
                "locked"
            }
            Outcome::AskFirst => {
                session.skipped = Some(Skipped::LeftOpen);
                "asks first"
            }
            Outcome::Fenced => "fenced",
            Outcome::Refused(Refusal::Pinned(_)) => "pinned",
            Outcome::Conflict { .. } => "conflict",
            Outcome::Refused(_) | Outcome::BelowFloor | Outcome::NotPrimary => "refused",
            other => panic!("{other:?} for a session with the group's locks"),
        };
        ctx.check.locks.count(what);
        session.verdict = Some(None);
    }

    /// Whether nothing is held or awaited here, and the member can read under its lease.
    pub fn locks_rest(&self) -> bool {
        self.lockers.sessions.iter().all(Session::is_idle)
            && self.lockers.maintenance_workers.are_gone()
            && self.replica.locks().is_idle()
            && self
                .machine
                .lock_state
                .fresh_from(self.machine.now())
                .is_some()
    }
}

impl World {
    /// Lets most of these sessions of a server take a step, and ends the turn of its replica.
    pub fn lockers_turn(&mut self, site: usize) {
        for slot in 0..SLOTS {
            let (server, ctx) = (&mut self.servers[site], &mut self.ctx);
            let is_open = matches!(server.state(), GroupState::Online | GroupState::NoQuorum);
            let may_begin = is_open && !ctx.healed && !server.is_stopping();
            let learnt = ctx.check.locks.learnt;
            if ctx.rng.per_mille(700)
                && let Some(lock) = server.with_locker(ctx, slot, |s, c| s.step(c, may_begin))
            {
                self.check_holder(site, slot, lock);
            }
            if self.ctx.check.locks.learnt > learnt {
                self.read_everywhere();
            }
        }
        let (server, ctx) = (&mut self.servers[site], &mut self.ctx);
        server.administer(ctx);
        server.settle(ctx);
    }

    /// A client that has just learnt of a commit may read on all members at once. Not all do,
    /// because a member without readers promises in another way.
    fn read_everywhere(&mut self) {
        if (self.ctx.scenario.locking.as_ref()).is_some_and(|habits| habits.pursues) {
            for running in self.servers.iter().filter_map(|s| s.running.as_ref()) {
                self.ctx.check.locks.leased_read(&running.machine);
            }
        }
    }

    /// Whether a session could still commit under its locks.
    fn has_fencing_token(&self, server: &Server, session: &Session) -> bool {
        self.ctx.check.locks.directory.fencing_token(server.me()) == session.fencing_token
    }

    /// A session that has got a lock sees what was committed under it, and has no rival elsewhere.
    fn check_holder(&self, site: usize, slot: usize, lock: Lock) {
        let (server, check) = (&self.servers[site], &self.ctx.check.locks);
        let Some(running) = &server.running else {
            return;
        };
        let is_advisory = lock.key.space.is_advisory();
        if self.has_fencing_token(server, &running.lockers.sessions[slot]) {
            let last = check.last_rival(lock);
            assert!(
                server.db.committed >= last,
                "the holder of {lock:?} does not see {last}"
            );
        } else if !is_advisory {
            return;
        }
        for other in self.servers.iter().filter(|other| other.site != site) {
            let Some(Running {
                machine, lockers, ..
            }) = &other.running
            else {
                continue;
            };
            for rival in machine.rivals(SLOTS, lock) {
                let session = &lockers.sessions[rival];
                if session.puts_off(lock) {
                    continue;
                }
                let sender = (
                    other.me(),
                    Incarnation(other.incarnation),
                    rival,
                    session.number,
                );
                let has_passed = check.passed.contains(&sender) && lock.key.space.is_relation();
                // A session that stands still finds its timer due before it does anything.
                let runs = !self.paused.contains_key(&other.site) && !other.is_stopping();
                let (counts, kind) = match is_advisory {
                    true => (
                        runs || machine
                            .lock_state
                            .keeps_advisory(session.fencing_token, machine.now()),
                        "an advisory lock",
                    ),
                    false => (
                        self.has_fencing_token(other, session) && !has_passed,
                        "a lock",
                    ),
                };
                assert!(
                    !counts,
                    "members {} and {} both hold {kind}: {lock:?}; the other has {:?} in {session:?}",
                    server.me(),
                    other.me(),
                    machine.locals.borrow()[rival].held
                );
            }
        }
    }
}
