//! The production supervisor and forwarder of cancel requests, beside a server's engine.

use crate::server::{Running, Server};
use crate::world::{Context, World};
use pgr_core::coordinator::cancel::{Forwarder, PATIENCE};
use pgr_core::coordinator::supervisor::{Duty, Situation, Supervisor};
use pgr_core::coordinator::vitals::Vitals;
use pgr_core::gcs::side::Side;
use pgr_core::gcs::{Gcs, Input};
use pgr_core::group_state::{GroupState, MemberRole};
use pgr_core::ids::MemberId;
use pgr_core::shmem::cancels::{Cancels, Request};
use pgr_core::shmem::control::Reports;
use std::collections::BTreeSet;
use std::time::Duration;

pub struct Supervision {
    pub supervisor: Supervisor,
    pub reports: Reports,
    forwarder: Forwarder,
    cancels: Cancels,
    connected: BTreeSet<MemberId>,
    remembered: Vec<MemberId>,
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
    fn priority(&self) -> u16 {
        self.site as u16 % 3
    }

    pub fn new_supervision(&self, ctx: &Context) -> Option<Box<Supervision>> {
        let now = Duration::from_millis(ctx.now);
        ctx.supervises.then(|| {
            Box::new(Supervision {
                supervisor: Supervisor::new(self.me(), MemberRole::Voter, self.address(), now),
                reports: Reports::default(),
                forwarder: Forwarder::default(),
                cancels: Cancels::default(),
                connected: BTreeSet::new(),
                remembered: Vec::new(),
                cancel: None,
            })
        })
    }

    /// Looks at an input. Returns false if that is not the engine's.
    pub fn supervise(&mut self, ctx: &mut Context, input: &Input) -> bool {
        let (me, priority, now) = (self.me(), self.priority(), Duration::from_millis(ctx.now));
        let Some(Running {
            node,
            core,
            supervision: Some(own),
            ..
        }) = &mut self.running
        else {
            return true;
        };
        let (mut frames, mut side) = (Vec::new(), None);
        match input {
            Input::PeerUp(peer) => {
                own.connected.insert(*peer);
                own.supervisor.reached(&own.reports);
            }
            Input::PeerDown(peer) => drop(own.connected.remove(peer)),
            Input::Frame { from, bytes } => {
                side = Side::of(bytes);
                match side {
                    Some(Side::Vitals) => own.supervisor.monitor.frame(*from, bytes.clone(), now),
                    Some(_) => ctx.cancelled.extend(
                        own.forwarder
                            .frame(*from, bytes)
                            .map(|request| (me, request.pid)),
                    ),
                    None => return true,
                }
            }
            Input::Tick => {
                let stats = &core.stats();
                let vitals = Vitals {
                    state: stats.state,
                    priority,
                    committed: self.db.committed,
                    ..Vitals::default()
                };
                let situation = Situation {
                    now,
                    stats,
                    connected: &|id| own.connected.contains(&id),
                    vitals,
                    flushed: self.db.flushed,
                    log_waits: None,
                    lag_bound: Some(Duration::from_secs(1)),
                    join_timeout: None,
                    idle_log_bytes: None,
                    may_lag: true,
                    drain: None,
                };
                own.supervisor.led_by(node.leadership());
                for duty in own.supervisor.tick(&situation, &own.reports) {
                    match duty {
                        Duty::Send(to, frame) => frames.push((to, frame)),
                        Duty::Remember(others) => {
                            own.remembered = others.iter().map(|m| m.id).collect()
                        }
                        Duty::Lagging(_) => {}
                        Duty::Warn(_) => assert!(own.connected.is_empty(), "{me} was reached"),
                        duty => panic!("{me} has no reason for {duty:?}"),
                    }
                }
                if node.leads() {
                    node.hand_over(&own.supervisor.successors(false, now));
                }
                if own.cancel.is_none() && ctx.rng.per_mille(50) {
                    own.post_cancel(ctx.rng.next() as i32, now);
                }
            }
            _ => return true,
        }
        let others = own.supervisor.peers().map(|m| m.id);
        own.forwarder
            .drain(&own.cancels, others, || now, &mut frames);
        ctx.sends
            .extend(frames.into_iter().map(|(to, frame)| (self.site, to, frame)));
        own.check_cancel(ctx, now);
        side.is_none()
    }
}

impl Supervision {
    fn post_cancel(&mut self, pid: i32, since: Duration) {
        let ticket = self
            .cancels
            .post(&Request {
                pid,
                key: vec![7; 4],
            })
            .expect("room");
        let peers = self.supervisor.peers().map(|m| m.id).collect();
        self.cancel = Some(Cancel {
            ticket,
            pid,
            since,
            peers,
        });
    }

    /// A client goes on just when all have served its request, or its time is over.
    fn check_cancel(&mut self, ctx: &Context, now: Duration) {
        let Some(cancel) = &self.cancel else { return };
        let is_late = now >= cancel.since + PATIENCE;
        if self.cancels.is_open(cancel.ticket) {
            return assert!(!is_late, "a cancel request stays open");
        }
        let has_served = |peer: &MemberId| ctx.cancelled.contains(&(*peer, cancel.pid));
        assert!(
            is_late || cancel.peers.iter().all(has_served),
            "a cancel request may hit the next query"
        );
        self.cancel = None;
    }
}

impl World {
    /// Every member shows all as online, remembers them, names a leader of the highest priority,
    /// and no longer slows its commits.
    pub fn reports_agree(&self) -> bool {
        let members = || self.servers.iter().filter(|s| !s.left);
        let best = members().map(Server::priority).max();
        members().all(|server| {
            let Some(own) = server.running.as_ref().and_then(|r| r.supervision.as_ref()) else {
                return true;
            };
            let row = |other: &Server| own.reports.health.of(other.me());
            let is_known =
                |other: &Server| other.site == server.site || own.remembered.contains(&other.me());
            members().all(|other| is_known(other) && row(other).state == Some(GroupState::Online))
                && members().any(|other| row(other).is_leader && Some(other.priority()) == best)
                && !own.reports.pacer.is_on()
        })
    }
}
