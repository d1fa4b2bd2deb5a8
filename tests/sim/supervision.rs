//! What a server tells its replica at a tick, and the cancel requests of its clients.

use crate::server::{Running, Server};
use crate::world::{Context, World};
use pgr_core::coordinator::cancel::TIMEOUT;
use pgr_core::group_state::GroupState;
use pgr_core::health::vitals::Vitals;
use pgr_core::ids::MemberId;
use pgr_core::locks::server::Server as _;
use pgr_core::replica::{Condition, Tick};
use pgr_core::shmem::cancels::Request;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use support::machine::SLOTS;

#[derive(Default)]
pub struct Supervision {
    pub connected: BTreeSet<MemberId>,
    /// The other members, as the server has stored them.
    pub remembered: Vec<MemberId>,
    cancel: Option<Cancel>,
}

/// A request whose client waits.
struct Cancel {
    ticket: u64,
    pid: i32,
    since: Duration,
    peers: Vec<MemberId>,
}

impl Server {
    fn priority(&self, ctx: &Context) -> u16 {
        u16::from(ctx.scenario.has_priorities) * (self.site as u16 % 3)
    }

    /// The tick of the replica, and the timers of sessions.
    pub fn supervise(&mut self, ctx: &mut Context, unreachable: &[MemberId]) {
        let Some(running) = &self.running else { return };
        let (stats, connected) = (
            &running.replica.core().stats(),
            running.supervision.connected.clone(),
        );
        let shown = GroupState::from_u32(running.machine.reports.online_as.load(Relaxed));
        let shown = shown.filter(|shown| stats.state == GroupState::Online && shown.yields());
        let declining = ctx.scenario.locking.as_ref().and_then(|h| h.declining);
        let declines = declining == Some(self.site) && !ctx.healed;
        let condition = Condition {
            vitals: Vitals {
                state: shown.unwrap_or(stats.state),
                priority: self.priority(ctx),
                committed: self.db.committed,
                ..Vitals::default()
            },
            flushed: self.db.flushed,
            lag_bound: Some(Duration::from_secs(1)),
            wants_lease: declines.then_some(false),
            drains: ctx.now < self.drains_until && !ctx.healed,
            ..Condition::default()
        };
        self.level = self.level.max(stats.level);
        let tick = Tick {
            stats,
            connected: &|id| connected.contains(&id),
            unreachable,
            has_lost_packets: false,
            // Only groups with the current mode have such members here, and those wait for all.
            meets_previous_release: false,
            condition,
        };
        self.drive(ctx, |replica, node, out| replica.tick(tick, node, out));
        for slot in 0..SLOTS {
            self.with_locker(ctx, slot, |session, c| session.watch(c));
        }
        if let Some(running) = &mut self.running
            && running.supervision.cancel.is_none()
            && ctx.scenario.has_priorities
            && ctx.rng.per_mille(50)
        {
            let members = stats.members.iter().map(|m| m.info.id);
            running.post_cancel(
                ctx.rng.next_u64() as i32,
                members.filter(|id| connected.contains(id)).collect(),
            );
        }
    }
}

impl Running {
    fn post_cancel(&mut self, pid: i32, peers: Vec<MemberId>) {
        let request = Request {
            pid,
            key: vec![7; 4],
        };
        let (ticket, since) = (
            self.machine.cancels.post(&request).expect("room"),
            self.machine.now(),
        );
        self.supervision.cancel = Some(Cancel {
            ticket,
            pid,
            since,
            peers,
        });
    }

    /// A client goes on just when all have served its request, or its time is over.
    pub fn check_cancel(&mut self, ctx: &Context) {
        let Some(cancel) = &self.supervision.cancel else {
            return;
        };
        let is_late = self.machine.now() >= cancel.since + TIMEOUT;
        if self.machine.cancels.is_open(cancel.ticket) {
            let is_over = self.machine.now() > cancel.since + TIMEOUT;
            return assert!(!is_over, "a cancel request stays open");
        }
        let has_served = |peer: &MemberId| ctx.cancelled.contains(&(*peer, cancel.pid));
        assert!(
            is_late || cancel.peers.iter().all(has_served),
            "a cancel request may hit the next query"
        );
        self.supervision.cancel = None;
    }
}

impl World {
    /// Every member shows all as online, remembers them, names a leader of the highest priority,
    /// and no longer slows its commits.
    pub fn reports_agree(&self) -> bool {
        let members = || self.servers.iter().filter(|s| !s.left);
        let best = members().map(|server| server.priority(&self.ctx)).max();
        members().all(|server| {
            let Some(Running {
                machine,
                supervision,
                ..
            }) = &server.running
            else {
                return true;
            };
            let row = |other: &Server| machine.reports.health.of(other.me());
            let is_known = |other: &Server| {
                other.site == server.site || supervision.remembered.contains(&other.me())
            };
            let is_best = |other: &Server| Some(other.priority(&self.ctx)) == best;
            members().all(|other| is_known(other) && row(other).state == Some(GroupState::Online))
                && members().any(|other| row(other).is_leader && is_best(other))
                && !machine.reports.pacer.is_on()
        })
    }
}
