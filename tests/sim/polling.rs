//! Bounds the time for which answers are held, in a group whose commits wait for no promise. So
//! only the held sessions can get promises made, and the lease of a silent member revoked.

use crate::world::{Happening, World};
use pgr_core::gcs::TICK_MS;
use pgr_core::limits::{EXPEL_TICKS, READ_LEASE, REVOKE_TICKS, outlasting};

/// By this millisecond, all members have their leases.
const SETTLED: u64 = 3000;
/// At this one, a follower begins to stand still.
const SILENT: u64 = 5000;
/// Ticks until the faults end. The silent member is expelled before.
pub const TICKS: u64 = SILENT / TICK_MS + EXPEL_TICKS as u64 + 10;
/// Milliseconds for which a promise may take, or a revocation before it is ordered.
const PROMISE_TIME: u64 = REVOKE_TICKS as u64 * TICK_MS;

impl World {
    /// Called once a tick, with the millisecond at which that was due.
    pub fn follow_polling(&mut self, time: u64) {
        let limits = &mut self.ctx.check.locks.hold_limits;
        let sites = 0..self.servers.len();
        if time == SETTLED {
            *limits = sites.map(|site| (site, PROMISE_TIME * 1000)).collect();
        } else if time == SILENT {
            let check = &self.ctx.check.locks;
            let mut followers = self.servers.iter().filter(|s| s.me() != check.leader);
            let silent = followers.find(|s| check.directory.has_lease(s.me()));
            let site = silent.expect("a follower has a lease").site;
            let limit = 3 * PROMISE_TIME * 1000 + outlasting(READ_LEASE).as_micros() as u64;
            let others = sites.filter(|other| *other != site);
            self.ctx.check.locks.hold_limits = others.map(|other| (other, limit)).collect();
            let until = TICKS * TICK_MS;
            self.paused.entry(site).or_default().until = until;
            self.ctx.at(until, Happening::GoOn { site });
        } else if time == (TICKS - 1) * TICK_MS {
            limits.clear();
        }
    }
}
