//! Ends the pins of a foreign commit that last too long, because their member may be gone. Several
//! members may ask for that; the first message in the order ends the pins.

use crate::certifier::pins::Pins;
use crate::ids::Gid;
use crate::limits::FOREIGN_COMMIT_TICKS;
use std::collections::BTreeMap;

/// Decides when this member asks for the end of pins.
#[derive(Debug, Default)]
pub struct PinExpiry {
    /// For each foreign commit, the ticks since this member first saw its pins, or last asked for
    /// their end.
    ages: BTreeMap<Gid, u32>,
    /// The token of the last offer to the engine, and the commit that it names.
    offered: Option<(u64, Gid)>,
}

impl PinExpiry {
    /// Counts a tick. A member that is not online begins to count anew.
    pub fn tick(&mut self, pins: &Pins, is_online: bool) {
        let before = std::mem::take(&mut self.ages);
        if is_online {
            for gid in pins.foreign_commits() {
                let age = before.get(&gid).map_or(1, |age| age + 1);
                self.ages.insert(gid, age);
            }
        }
    }

    /// A commit whose pins should end. It stays due until the engine has accepted the message.
    pub fn due(&self) -> Option<Gid> {
        let mut ages = self.ages.iter();
        ages.find_map(|(gid, age)| (*age >= FOREIGN_COMMIT_TICKS).then_some(*gid))
    }

    /// Records that the message for this commit is on offer with this token.
    pub fn offered(&mut self, token: u64, gid: Gid) {
        self.offered = Some((token, gid));
    }

    /// Records that the engine has accepted an offer.
    pub fn sent(&mut self, token: u64) {
        if let Some((_, gid)) = self.offered.take_if(|(offered, _)| *offered == token) {
            self.ages.remove(&gid);
        }
    }
}
