//! Delays that drift and burst, members that are far away, and who leads and has leases meanwhile.

use crate::server::Running;
use crate::world::World;
use pgr_core::gcs::Gcs;
use pgr_core::ids::MemberId;
use pgr_core::shmem::leases::NoLease;
use std::ops::Range;
use support::rng::{Rng, mix};

/// Milliseconds of one way to a site that is far.
const FAR_DELAY: u64 = 30;
/// When sites are far in a seed of minutes.
pub const FAR_TIME: Range<u64> = 15_000..80_000;
/// Each site's delay drifts between nothing and so many milliseconds, up and down in this time.
const DRIFT: u64 = 2;
const DRIFT_TIME: Range<u64> = 20_000..60_000;
/// A site's links have one burst of the first length, somewhere in each span of the second. It adds
/// up to so many milliseconds.
const BURST_TIME: u64 = 1500;
const BURST_SPAN: u64 = 20_000;
const BURST_MAX: u64 = 80;

/// What adds to the delay of a frame.
#[derive(Clone, Debug, Default)]
pub struct Weather {
    far_sites: Vec<usize>,
    /// What drift and bursts follow from, if there are any.
    seed: Option<u64>,
}

impl Weather {
    /// These sites are far from the beginning.
    pub fn steady(far_sites: Vec<usize>) -> Weather {
        let seed = None;
        Weather { far_sites, seed }
    }

    /// All links drift and burst, and these sites are far during [`FAR_TIME`].
    pub fn changing(rng: &mut Rng, far_sites: Vec<usize>) -> Weather {
        let seed = Some(rng.next_u64());
        Weather { far_sites, seed }
    }

    pub fn delay(&self, from: usize, to: usize, now: u64) -> u64 {
        let is_far = [from, to].iter().any(|site| self.far_sites.contains(site))
            && (self.seed.is_none() || FAR_TIME.contains(&now));
        let of_site = |seed, site: usize| {
            let draw = |what| mix(&[seed, site as u64, what]);
            let time = DRIFT_TIME.start + draw(0) % (DRIFT_TIME.end - DRIFT_TIME.start);
            let drift =
                ((now + draw(1) % time) % time * 2).abs_diff(time) * (DRIFT + 1) / (time + 1);
            let burst = draw(2 + now / BURST_SPAN);
            let start = burst % (BURST_SPAN - BURST_TIME);
            let bursts = (start..start + BURST_TIME).contains(&(now % BURST_SPAN));
            drift + u64::from(bursts) * (burst >> 32) % BURST_MAX
        };
        let changing = self
            .seed
            .map(|seed| of_site(seed, from) + of_site(seed, to));
        u64::from(is_far) * FAR_DELAY + changing.unwrap_or(0)
    }
}

/// Which sites lead and lack a lease, from some time on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Roles {
    pub since: u64,
    pub members: usize,
    pub leader: usize,
    /// A burst may get a lease revoked.
    pub without_lease: Vec<usize>,
    /// Those that want none, because they find themselves late.
    pub late: Vec<usize>,
}

impl World {
    /// Adds the present roles, if they are new and anybody leads.
    pub fn note_roles(&self, all: &mut Vec<Roles>) {
        let those = |holds: &dyn Fn(&Running, MemberId) -> bool| {
            let sites = self.servers.iter();
            let those = sites.filter(|s| s.running.as_ref().is_some_and(|r| holds(r, s.me())));
            Vec::from_iter(those.map(|server| server.site))
        };
        let Some(&leader) = those(&|running, _| running.node.leads()).first() else {
            return;
        };
        let is_late = |running: &Running, me| {
            let mut rows = running.machine.reports.leases.get().into_iter();
            rows.any(|row| row.id == me && row.lacks == Some(NoLease::Late))
        };
        let roles = Roles {
            since: all.last().map_or(0, |last| last.since),
            members: self.servers.len(),
            leader,
            without_lease: those(&|_, me| !self.ctx.check.locks.directory.has_lease(me)),
            late: those(&is_late),
        };
        if all.last() != Some(&roles) {
            let since = self.ctx.now;
            all.push(Roles { since, ..roles });
        }
    }
}
