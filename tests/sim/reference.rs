//! Certification as its rules say it, slow and on its own: everything that ever passed is kept, and
//! every changeset is held against all of it.

use pgr_core::changeset::Key;
use pgr_core::changeset::decode::Changeset;
use pgr_core::ids::Gid;
use pgr_core::writeset::key::{KEY_CHECK_FROM_LOCK, KEY_LOCK_ONLY, KEY_READ, KEY_WRITES_ONLY};
use std::collections::HashMap;

#[derive(Default)]
pub struct Reference {
    /// By hash: who passed with such a key.
    passed: HashMap<u64, Vec<(Gid, Key)>>,
    /// The highest report of any member: no floor that follows from reports lies above it.
    horizon: Gid,
    /// The index is so small that the floor also rises by itself.
    is_tight: bool,
}

impl Reference {
    /// `keys_max`: as the members have it.
    pub fn new(keys_max: usize) -> Reference {
        Reference {
            is_tight: keys_max < 10_000,
            ..Reference::default()
        }
    }

    /// A member has reported what its windows reach down to.
    pub fn reported(&mut self, horizon: Gid) {
        self.horizon = self.horizon.max(horizon);
    }

    /// Holds a verdict against the rules: `gid` is that of the changeset if it passed.
    pub fn judge(&mut self, changeset: &[u8], gid: Option<Gid>) {
        let changeset = Changeset::parse(changeset).expect("a changeset");
        let snapshot = changeset.header().snapshot_gid;
        let conflict = changeset.keys().find_map(|key| {
            let theirs = self.passed.get(&key.hash)?;
            let (gid, _) = theirs.iter().find(|t| collide(&key, snapshot, t))?;
            Some((key, *gid))
        });
        let Some(gid) = gid else {
            let lowest = changeset.keys().map(|k| k.lock_gid).min();
            let forgotten = lowest.is_some_and(|lock_gid| lock_gid.min(snapshot) < self.horizon);
            assert!(
                conflict.is_some() || forgotten || self.is_tight,
                "the reference passes a changeset that failed"
            );
            return;
        };
        assert_eq!(conflict, None, "the reference fails GID {gid}");
        let keys = changeset.keys().filter(|k| k.flags & KEY_READ == 0);
        for key in keys {
            self.passed.entry(key.hash).or_default().push((gid, key));
        }
    }
}

/// Whether a key of a changeset with this snapshot GID and one that passed before can't both pass.
fn collide(mine: &Key, snapshot: Gid, (gid, theirs): &(Gid, Key)) -> bool {
    let is_lock = theirs.flags & KEY_LOCK_ONLY != 0;
    let minds_locks = mine.flags & (KEY_READ | KEY_WRITES_ONLY) == 0;
    let from_lock = is_lock || mine.flags & (KEY_READ | KEY_CHECK_FROM_LOCK) != 0;
    let window = if from_lock {
        mine.lock_gid.min(snapshot)
    } else {
        snapshot
    };
    mine.mode.conflicts(theirs.mode) && (minds_locks || !is_lock) && *gid > window
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Outgoing, encode};
    use pgr_core::changeset::LockMode::{self, KeyShare, NoKeyUpdate, Share, Update};
    use pgr_core::changeset::encode::Builder;
    use pgr_core::changeset::fragment::FragmentsOf;
    use pgr_core::ids::{Incarnation, MemberId};

    /// A changeset of this member with one key.
    fn of_key(origin: u16, key: Key) -> Vec<u8> {
        let outgoing = Outgoing {
            origin: MemberId(origin),
            incarnation: Incarnation(1),
            snapshot: Gid(0),
            flags: 0,
            isolation: 1,
            xid: 1,
            keys: &[key],
            of: FragmentsOf {
                worker: 0,
                ticket: 0,
            },
        };
        encode(Builder::new(Vec::new(), Vec::new()), &outgoing)
    }

    /// What is judged, in this order: the key of a changeset with snapshot GID and `lock_gid` 0,
    /// whether it passed.
    fn judge(verdicts: &[(LockMode, u8, bool)]) {
        let mut reference = Reference::new(100_000);
        let mut last = 0;
        for &(mode, flags, passed) in verdicts {
            let key = Key {
                hash: 1,
                lock_gid: Gid(0),
                relation: 1,
                mode,
                flags,
            };
            last += u64::from(passed);
            reference.judge(&of_key(1, key), passed.then_some(Gid(last)));
        }
    }

    #[test]
    fn right_verdicts_are_right() {
        judge(&[
            (KeyShare, KEY_LOCK_ONLY, true),
            (NoKeyUpdate, 0, true),
            (Share, KEY_READ, false),
            (KeyShare, KEY_READ, true),
            (Update, KEY_LOCK_ONLY, false),
        ]);
    }

    #[test]
    #[should_panic(expected = "the reference fails GID 2")]
    fn a_lost_update_is_seen() {
        judge(&[(NoKeyUpdate, 0, true), (NoKeyUpdate, 0, true)]);
    }

    #[test]
    #[should_panic(expected = "the reference fails GID 2")]
    fn a_forgotten_lock_is_seen() {
        judge(&[(KeyShare, KEY_LOCK_ONLY, true), (Update, 0, true)]);
    }

    #[test]
    #[should_panic(expected = "the reference passes")]
    fn a_conflict_that_is_none_is_seen() {
        judge(&[(KeyShare, KEY_LOCK_ONLY, true), (NoKeyUpdate, 0, false)]);
    }
}
