//! Phases of a worker's transaction between its first change and its end.

use crate::shmem::layout::phase;

/// The phases, in the order in which a transaction passes through them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// The transaction was not multicast. If it blocks a certified transaction, it must abort.
    Open,
    /// It commits without a group, because the group is not formed yet or no longer exists.
    Local,
    /// It was sent to the coordinator. The verdict will decide about it.
    Multicast,
    /// It has passed certification. It commits at its GID, here or, after `Replaced`, in a helper.
    Certified,
    /// Its commit turn has come. From now on nothing may fail.
    Committing,
    /// It has passed certification, but a helper commits it in place of the worker.
    Replaced,
}

impl Phase {
    /// The value for other processes ([`crate::shmem::ProcSlot::phase`]).
    #[must_use]
    pub const fn shared(self) -> u32 {
        match self {
            Phase::Open => phase::OPEN,
            Phase::Local => phase::LOCAL,
            Phase::Multicast => phase::SENT,
            Phase::Certified | Phase::Committing => phase::CERTIFIED,
            Phase::Replaced => phase::REPLACED,
        }
    }

    /// Whether a transaction may change from this phase to `next`.
    #[must_use]
    pub const fn allows(self, next: Phase) -> bool {
        use Phase::{Certified, Committing, Local, Multicast, Open, Replaced};
        matches!(
            (self, next),
            // The end of a transaction, by commit or abort, begins the next one.
            (_, Open)
                // A helper has its GID from the beginning.
                | (Open, Local | Multicast | Certified)
                | (Multicast, Certified)
                | (Certified, Committing | Replaced)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [Phase; 6] = [
        Phase::Open,
        Phase::Local,
        Phase::Multicast,
        Phase::Certified,
        Phase::Committing,
        Phase::Replaced,
    ];

    #[test]
    fn nothing_leaves_the_commit_turn_but_the_end() {
        for next in ALL {
            assert_eq!(Phase::Committing.allows(next), next == Phase::Open);
            assert_eq!(Phase::Replaced.allows(next), next == Phase::Open);
            assert_eq!(Phase::Local.allows(next), next == Phase::Open);
        }
    }

    #[test]
    fn a_transaction_is_a_possible_victim_only_before_its_multicast() {
        for p in ALL {
            assert_eq!(p.shared() == phase::OPEN, p == Phase::Open);
        }
    }

    #[test]
    fn there_is_no_way_back_but_by_the_end() {
        for (i, from) in ALL.iter().enumerate() {
            for to in ALL[..=i].iter().filter(|to| **to != Phase::Open) {
                assert!(!from.allows(*to), "{from:?} to {to:?}");
            }
        }
    }
}
