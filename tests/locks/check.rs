//! What must hold. The checker sees what sessions hold and are told, and nothing of the managers.

use crate::changeset::Changeset;
use crate::reference::Reference;
use pgr_core::ids::Gid;
use pgr_core::locks::key::{Lock, Space};
use std::collections::{BTreeMap, BTreeSet};

/// How often each kind of thing has happened.
pub type Counts = BTreeMap<&'static str, u64>;

#[derive(Default)]
pub struct Check {
    pub counts: Counts,
    pub members: usize,
    /// On how many members each job was done.
    pub jobs: BTreeMap<u64, usize>,
    pub failure: Option<String>,
    pub reference: Reference,
    /// Last GID that was committed under each lock.
    committed: BTreeMap<Lock, Gid>,
    /// Highest GID whose client was told of its commit.
    pub acknowledged: Gid,
    values: BTreeMap<Space, BTreeSet<i64>>,
}

impl Check {
    pub fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    pub fn require(&mut self, holds: bool, why: impl FnOnce() -> String) {
        if !holds && self.failure.is_none() {
            self.failure = Some(why());
        }
    }

    /// The last GID that the next holder of a lock must see.
    pub fn last_rival(&self, lock: Lock) -> Gid {
        let is_rival =
            |(other, _): &(&Lock, &Gid)| other.key == lock.key && other.mode.conflicts(lock.mode);
        self.committed
            .iter()
            .filter(is_rival)
            .map(|(_, gid)| *gid)
            .max()
            .unwrap_or_default()
    }

    /// A transaction is about to be certified. It has taken each lock when its member showed that
    /// GID.
    pub fn ordered(&mut self, locks: &[(Lock, Gid)]) {
        for (lock, seen) in locks
            .iter()
            .filter(|(lock, _)| lock.key.space.is_relation())
        {
            let last = self.last_rival(*lock);
            self.require(last <= *seen, || {
                format!("lost update: {lock:?} is held since {seen}, before {last}")
            });
        }
    }

    /// A changeset passes, and these locks end with it.
    pub fn passed(&mut self, gid: Gid, changeset: &Changeset, locks: &[(Lock, Gid)]) {
        let wrong = self.reference.passed(gid, changeset);
        self.failure = self.failure.take().or(wrong);
        self.committed
            .extend(locks.iter().map(|(lock, _)| (*lock, gid)));
        self.count("commit");
    }

    /// The highest value of a sequence that a session has got.
    pub fn highest(&self, space: Space) -> i64 {
        self.values
            .get(&space)
            .and_then(|all| all.last().copied())
            .unwrap_or(0)
    }

    /// A session gets a value. `before` was the highest when it asked.
    pub fn value(&mut self, space: Space, value: i64, before: i64) {
        let is_new = self.values.entry(space).or_default().insert(value);
        self.require(is_new && value > before, || {
            format!("{space:?} goes back to {value}, after {before}")
        });
        self.count("value");
    }
}
