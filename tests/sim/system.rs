//! A group communication system that is as bad as a real one, or worse. It makes nothing durable
//! and knows no majority: each part of a partition goes on delivering, and a merge reconciles
//! nothing.

use crate::server::lane;
use crate::world::{Happening, World};
use bytes::Bytes;
use pgr_core::gcs::streams::Node;
use pgr_core::transport::carrier::Arrival;
use std::collections::BTreeMap;

/// What else is wrong with a system while faults happen.
#[derive(Clone, Copy, Debug)]
pub struct Flaws {
    /// Milliseconds by which a view may be late. Later views and messages overtake it.
    view_delay_max: u64,
    /// Only the messages of one sender are in order.
    fifo_only: bool,
    /// A client that stands still loses its connection with the daemon.
    ejects: bool,
    /// Messages before which delivery stands still for up to two seconds, per mille.
    stalls: u64,
    /// Messages that come a second time, or from another part of a partition, much later; per
    /// mille.
    repeats: u64,
}

const ORDERLY: Flaws = Flaws {
    view_delay_max: 0,
    fifo_only: false,
    ejects: false,
    stalls: 0,
    repeats: 0,
};
const COROSYNC: Flaws = Flaws {
    view_delay_max: 4000,
    ..ORDERLY
};
const SPREAD: Flaws = Flaws {
    ejects: true,
    ..ORDERLY
};
const ENSEMBLE: Flaws = Flaws {
    stalls: 2,
    ..ORDERLY
};
const APPIA: Flaws = Flaws {
    fifo_only: true,
    view_delay_max: 500,
    ..ORDERLY
};
const WORST: Flaws = Flaws {
    view_delay_max: 4000,
    fifo_only: true,
    ejects: true,
    stalls: 1,
    repeats: 10,
};
pub const SYSTEMS: [Flaws; 5] = [COROSYNC, SPREAD, ENSEMBLE, APPIA, WORST];

/// What the system knows of a client.
#[derive(Default)]
pub struct Client {
    /// Tells it from earlier clients of its server.
    pub number: u64,
    /// The clients of its last view.
    view: BTreeMap<usize, u64>,
    /// When the last of its views arrives, if some may be out of order.
    in_disorder_until: Option<u64>,
    lanes: BTreeMap<(bool, u32), u64>,
}

impl World {
    fn flaws(&self) -> Flaws {
        self.ctx
            .scenario
            .system
            .filter(|_| !self.ctx.healed)
            .unwrap_or(ORDERLY)
    }

    pub fn multicast(&mut self, from: usize, message: &Bytes) {
        let (flaws, ctx) = (self.flaws(), &mut self.ctx);
        let loss = if ctx.healed {
            0
        } else {
            ctx.scenario.loss / 10
        };
        for (&site, tunnel) in &mut self.tunnels {
            let client = tunnel.client.number;
            let arrives = || Happening::Arrival {
                site,
                client,
                arrival: Arrival::Message(from as Node, message.clone()),
            };
            if ctx.rng.per_mille(flaws.repeats) {
                let delay = ctx.rng.between(0, 3000);
                ctx.later(delay, arrives());
            }
            if self.blocked.contains(&(from, site)) || ctx.rng.per_mille(loss) {
                continue;
            }
            let longest = if ctx.rng.per_mille(flaws.stalls) {
                2000
            } else {
                ctx.scenario.net_delay_max
            };
            let order = (
                flaws.fifo_only,
                if flaws.fifo_only { from as u32 } else { 0 },
            );
            let at = lane(
                &mut tunnel.client.lanes,
                order,
                ctx.now + ctx.rng.between(0, longest),
            );
            ctx.at(at, arrives());
        }
    }

    /// Tells each client who is in its part now, if that has changed.
    pub fn install_views(&mut self) {
        let flaws = self.flaws();
        if flaws.ejects {
            for site in self.paused.keys().copied().collect::<Vec<_>>() {
                self.lose_daemon(site);
            }
        }
        let clients: BTreeMap<usize, u64> = self
            .tunnels
            .iter()
            .map(|(site, t)| (*site, t.client.number))
            .collect();
        let ctx = &mut self.ctx;
        for (&site, tunnel) in &mut self.tunnels {
            let client = &mut tunnel.client;
            let mut view = clients.clone();
            view.retain(|other, _| !self.blocked.contains(&(*other, site)));
            // In the end, a system tells the truth.
            let corrects = client
                .in_disorder_until
                .take_if(|until| *until < ctx.now)
                .is_some();
            if view == client.view && !corrects {
                continue;
            }
            let gone = client
                .view
                .iter()
                .filter(|(other, number)| view.get(other) != Some(number));
            let arrival = Arrival::Servers(
                view.keys().map(|s| *s as Node).collect(),
                gone.map(|(s, _)| *s as Node).collect(),
            );
            let mut at = ctx.now;
            if !corrects && !client.view.is_empty() {
                at += ctx.rng.between(0, flaws.view_delay_max);
                client.in_disorder_until = client.in_disorder_until.max(Some(at));
            }
            client.view = view;
            ctx.at(
                at,
                Happening::Arrival {
                    site,
                    client: client.number,
                    arrival,
                },
            );
        }
    }
}
