//! A session sends the locks of its rows with its changeset, as `src/worker/locks/ride.rs` does.

use super::{Context, Session};
use crate::changeset::{Changeset, Grain, RowUse};
use postgres_r::ids::Gid;
use postgres_r::locks::directory::Claim;
use postgres_r::locks::ride::Stamp;
use postgres_r::locks::server::Server;

impl Session {
    /// Uses the rows of its plan at once, wherever their home is, and commits.
    pub(super) fn ride(&mut self, c: &mut Context<'_>) {
        let visible = c.machine.visible();
        let plan = std::mem::take(&mut self.plan).into_iter();
        let mut locks = Vec::from_iter(plan.filter(|lock| RowUse::of((*lock, visible)).is_some()));
        locks.retain(|lock| lock.key.space.is_relation());
        locks.sort_unstable();
        // A rider waits for nobody.
        let is_taken = |lock| !c.machine.rivals(self.slot, lock).is_empty();
        if locks.is_empty() || locks.iter().copied().any(is_taken) {
            return self.end(c, Gid::ZERO);
        }
        let locks = Vec::from_iter(locks.into_iter().map(|lock| (lock, visible)));
        self.local(c, |local| (local.held, local.rides) = (locks.clone(), true));
        let changeset = Changeset {
            session: None,
            xid: c.rng.next(),
            claim: Some(Claim {
                tenure: self.tenure,
                slot: self.slot as u32,
                round: self.round,
                is_covered: true,
                has_waited: false,
                is_awaited: true,
            }),
            step: None,
            snapshot: Gid::ZERO,
            rows: locks.iter().copied().filter_map(RowUse::of).collect(),
            locks,
            grain: Grain::Exact,
            stamp: Some(Stamp::Missing {}),
        };
        self.send(c, changeset);
    }
}
