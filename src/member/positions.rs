//! Positions of this member: last committed GID, last flushed GID, and the horizon of its open
//! transactions.

use crate::pg::{decoding, shmem};
use pgr_core::coordinator::Event;
use pgr_core::ids::Gid;
use pgr_core::shmem::horizon;
use std::sync::atomic::Ordering;

/// Positions for the coordinator's core.
#[derive(Debug)]
pub struct Positions {
    /// The commit records of all GIDs up to this one are in flushed WAL.
    flushed: Gid,
    /// A later GID, and the WAL position that must be flushed for it.
    flushing: Option<(Gid, u64)>,
    /// The horizon at the last tick, so that not every turn of the loop must check all processes.
    /// An older value remains valid, because the horizon never falls.
    horizon: Gid,
    /// The positions in the last report to the core.
    told: Now,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Now {
    committed: Gid,
    flushed: Gid,
    horizon: Gid,
}

impl Positions {
    /// Creates the positions of a member that has all GIDs up to `recovered` in flushed WAL.
    #[must_use]
    pub fn new(recovered: Gid) -> Positions {
        let told = Now {
            committed: recovered,
            flushed: Gid::ZERO,
            horizon: recovered,
        };
        Positions {
            flushed: recovered,
            flushing: None,
            horizon: recovered,
            told,
        }
    }

    /// Updates the horizon from the open transactions.
    pub fn tick(&mut self) {
        self.horizon = horizon::of_member(shmem::order(), shmem::shared().slots().iter());
    }

    /// Last GID whose commit record, like those of all lower GIDs, is in flushed WAL.
    #[must_use]
    pub fn flushed(&self) -> Gid {
        self.flushed
    }

    /// Whether the positions have changed since the last report.
    pub fn have_moved(&mut self) -> bool {
        self.now() != self.told
    }

    /// Reports the current positions to the core.
    pub fn report(&mut self) -> Event {
        let now = self.now();
        self.told = now;
        Event::Progress {
            last_committed: now.committed,
            flushed: now.flushed,
            horizon: now.horizon,
        }
    }

    fn now(&mut self) -> Now {
        let wal = decoding::flushed();
        if let Some((gid, _)) = self.flushing.filter(|(_, lsn)| *lsn <= wal) {
            self.flushed = gid;
            self.flushing = None;
        }
        if self.flushing.is_none() {
            // The GID must be read first. The WAL position, which is read later, then covers it.
            let gid = shmem::order().logged.passed();
            let lsn = shmem::server().logged_lsn.load(Ordering::Relaxed);
            if gid > self.flushed {
                self.flushing = Some((gid, lsn));
            }
        }
        Now {
            committed: shmem::order().shown(),
            flushed: self.flushed,
            horizon: self.horizon,
        }
    }
}
