//! Tells a session whether another member has committed anything meanwhile.

use super::sync::{Array, AtomicU64, Ordering::SeqCst};
use crate::ids::{Gid, MemberId};

/// Members share a place if their numbers are equal modulo this.
const PLACES: usize = 251;

/// The highest GID of each member that helpers have begun to apply. Detached changesets have no
/// rows, and don't count.
#[repr(C)]
#[derive(Debug, Default)]
pub struct LastChangesets(Array<AtomicU64, PLACES>);

impl LastChangesets {
    /// Called before a helper commits a changeset.
    pub fn note(&self, origin: MemberId, gid: Gid) {
        self.0[origin.0 as usize % PLACES].fetch_max(gid.0, SeqCst);
    }

    /// No changeset of this member with a higher GID has become visible since the server started.
    pub fn of(&self, member: MemberId) -> Gid {
        Gid(self.0[member.0 as usize % PLACES].load(SeqCst))
    }

    /// The highest such GID in the places that none of these members has.
    pub fn of_all_but(&self, members: &[MemberId]) -> Gid {
        let is_other = |place: &usize| members.iter().all(|m| m.0 as usize % PLACES != *place);
        let gids = (0..PLACES)
            .filter(is_other)
            .map(|place| self.0[place].load(SeqCst));
        Gid(gids.max().unwrap_or_default())
    }

    /// Forgets all GIDs, because those of another group begin anew.
    pub fn reset(&self) {
        self.0.iter().for_each(|place| place.store(0, SeqCst));
    }
}
