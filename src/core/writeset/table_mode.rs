//! Translates table locks to keys.
//!
//! A writer has one intent key of the relation, in a weak mode, so that a change of a row costs
//! little. The mode is the weakest if the writer also names its new index entries.
//!
//! A lock that excludes writers has the same key in a strong mode. This key is checked only against
//! writers. Conflicts between locks use a second key. Row locks have it in a weak mode, SHARE in a
//! mode that does not conflict with itself, and the others in modes that do.
//!
//! A transaction that has only locked a table in ROW EXCLUSIVE mode is no writer: it must not meet
//! keys that stand for all rows. It has a third key, and so has each lock that excludes writers.

use super::hash::{KeyHash, What};
use super::key::LockMode::{KeyShare, NoKeyUpdate, Share, Update};
use super::key::{KEY_CHECK_FROM_LOCK, KEY_LOCK_ONLY, KEY_RELATION, KEY_WRITES_ONLY};
use super::key::{Key, LockMode};
use super::range::ENTRY;
use crate::ids::Gid;

/// Replacement for the keys of a relation that had too many.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Coarse {
    /// Lowest `lock_gid` of the written keys.
    pub written: Option<Gid>,
    /// Lowest `since` of the keys that were only locked.
    pub locked: Option<Gid>,
    /// Lowest `lock_gid` of the keys with [`KEY_CHECK_FROM_LOCK`].
    pub from_lock: Option<Gid>,
}

impl Coarse {
    /// Adds a key that is replaced.
    pub fn add(&mut self, key: &Key) {
        let lower = |lock_gid: &mut Option<Gid>| {
            *lock_gid = Some(lock_gid.map_or(key.lock_gid, |s| s.min(key.lock_gid)));
        };
        if key.flags & KEY_LOCK_ONLY != 0 {
            lower(&mut self.locked);
        } else {
            lower(&mut self.written);
        }
        if key.flags & KEY_CHECK_FROM_LOCK != 0 {
            lower(&mut self.from_lock);
        }
    }
}

/// PostgreSQL's number of the ACCESS SHARE mode (storage/lockdefs.h).
pub const ACCESS_SHARE: i32 = 1;
/// PostgreSQL's number of the ROW SHARE mode.
pub const ROW_SHARE: i32 = 2;
/// PostgreSQL's number of the ROW EXCLUSIVE mode.
pub const ROW_EXCLUSIVE: i32 = 3;
/// PostgreSQL's number of the SHARE UPDATE EXCLUSIVE mode.
pub const SHARE_UPDATE_EXCLUSIVE: i32 = 4;
/// PostgreSQL's number of the SHARE mode.
pub const SHARE: i32 = 5;
/// PostgreSQL's number of the SHARE ROW EXCLUSIVE mode.
pub const SHARE_ROW_EXCLUSIVE: i32 = 6;
/// PostgreSQL's number of the EXCLUSIVE mode.
pub const EXCLUSIVE: i32 = 7;
/// PostgreSQL's number of the ACCESS EXCLUSIVE mode.
pub const ACCESS_EXCLUSIVE: i32 = 8;

/// A key of a relation: its kind, its lock mode and its flags.
pub type TableKey = (What, LockMode, u8);

/// Key of a transaction that writes rows.
pub const WRITER: TableKey = (What::Relation, KeyShare, KEY_RELATION);
/// Key of a transaction that writes rows and does not name the new index entries.
pub const COMER: TableKey = (What::Relation, ENTRY, KEY_RELATION);
/// Key of a transaction that names new index entries, but not their ranges.
pub const UNRANGED: TableKey = (What::Unranged, ENTRY, KEY_RELATION);
/// Key of a transaction that names new index entries, but neither their paths nor those of GIN.
/// Stored logs may lack it, so nobody searches in that detail beside their writers.
pub const UNNAMED: TableKey = (What::Unnamed, ENTRY, KEY_RELATION);
/// Key of a transaction that locks rows.
pub const ROW_LOCKER: TableKey = (What::Locks, KeyShare, LOCK);
/// Key of a schema change that has ACCESS SHARE.
pub const REFERRER: TableKey = (What::Definition, KeyShare, LOCK);
/// Key of a lock in ROW EXCLUSIVE mode.
pub const INTENT: TableKey = (What::Intent, KeyShare, KEY_RELATION);

const LOCK: u8 = KEY_RELATION | KEY_LOCK_ONLY;
/// Apply meets the lock only on the locked relation. With ONLY on a partitioned table, that is not
/// the relation of the rows. So the key is checked from the time of the lock.
const NO_WRITER: TableKey = (
    What::Relation,
    Update,
    LOCK | KEY_WRITES_ONLY | KEY_CHECK_FROM_LOCK,
);
const NO_INTENT: TableKey = (What::Intent, NO_WRITER.1, NO_WRITER.2);

/// The keys of a table lock. ACCESS SHARE has none, because a reader uses its snapshot on any
/// member.
#[must_use]
pub const fn keys(mode: i32) -> &'static [TableKey] {
    match mode {
        ROW_SHARE => &[ROW_LOCKER],
        ROW_EXCLUSIVE => &[INTENT],
        SHARE_UPDATE_EXCLUSIVE => &[(What::Locks, NoKeyUpdate, LOCK)],
        SHARE => &[(What::Locks, Share, LOCK), NO_WRITER, NO_INTENT],
        SHARE_ROW_EXCLUSIVE => &[(What::Locks, NoKeyUpdate, LOCK), NO_WRITER, NO_INTENT],
        EXCLUSIVE => &[(What::Locks, Update, LOCK), NO_WRITER, NO_INTENT],
        ACCESS_EXCLUSIVE => &[
            (What::Locks, Update, LOCK),
            NO_WRITER,
            NO_INTENT,
            (What::Definition, Update, LOCK),
        ],
        _ => &[],
    }
}

/// The keys that replace all keys of rows and index entries of a relation. Every transaction that
/// writes, locks or reads rows of the relation has one of the relation's keys. So no conflict is
/// missed. The windows are those of the replaced keys, with the lowest `lock_gid`.
#[must_use]
pub fn coarse(relation: u32, what: &Coarse) -> Vec<Key> {
    let key = |what, lock_gid, flags| Key {
        hash: KeyHash::new(relation, what).finish(),
        lock_gid,
        relation,
        mode: Update,
        flags: KEY_RELATION | flags,
    };
    let mut keys = Vec::new();
    for (lock_gid, flags) in [
        (what.written, 0),
        (what.locked, KEY_LOCK_ONLY),
        (what.from_lock, KEY_CHECK_FROM_LOCK),
    ] {
        if let Some(lock_gid) = lock_gid {
            keys.push(key(What::Relation, lock_gid, flags));
            keys.push(key(What::Locks, lock_gid, flags));
        }
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certifier::{Certifier, Config, Verdict};
    use crate::ids::{Gid, MemberId};
    use crate::writeset::key::KEY_READ;

    /// LockConflicts of storage/lmgr/lock.c, without ACCESS SHARE.
    const CONFLICTS: [(i32, &[i32]); 7] = [
        (ROW_SHARE, &[7, 8]),
        (ROW_EXCLUSIVE, &[5, 6, 7, 8]),
        (SHARE_UPDATE_EXCLUSIVE, &[4, 5, 6, 7, 8]),
        (SHARE, &[3, 4, 6, 7, 8]),
        (SHARE_ROW_EXCLUSIVE, &[3, 4, 5, 6, 7, 8]),
        (EXCLUSIVE, &[2, 3, 4, 5, 6, 7, 8]),
        (ACCESS_EXCLUSIVE, &[2, 3, 4, 5, 6, 7, 8]),
    ];

    #[test]
    fn who_names_no_entries_is_a_writer_to_locks() {
        for (mode, _) in CONFLICTS {
            for (first, second) in [(WRITER, COMER), (COMER, WRITER), (COMER, COMER)] {
                assert!(!first.1.conflicts(second.1));
            }
            let strong = keys(mode).iter().filter(|k| k.0 == What::Relation);
            for lock in strong {
                assert_eq!(lock.1.conflicts(COMER.1), lock.1.conflicts(WRITER.1));
            }
        }
    }

    fn writeset(mode: i32, lock_gid: u64) -> impl Iterator<Item = Key> {
        of_table(keys(mode), lock_gid)
    }

    fn of_table(keys: &[TableKey], lock_gid: u64) -> impl Iterator<Item = Key> {
        keys.iter().map(move |&(what, mode, flags)| Key {
            hash: KeyHash::new(16384, what).finish(),
            lock_gid: Gid(lock_gid),
            relation: 16384,
            mode,
            flags,
        })
    }

    /// Certifies a lock of one member, and then a lock of another member that was taken at
    /// `lock_gid`.
    fn second(first: i32, mode: i32, lock_gid: u64) -> Verdict {
        let mut certifier = Certifier::new(Config { keys_max: 100 });
        let verdict = certifier.certify(MemberId(1), Gid(0), writeset(first, 0));
        std::assert_matches!(verdict, Verdict::Pass { .. });
        certifier.certify(MemberId(2), Gid(lock_gid), writeset(mode, lock_gid))
    }

    #[test]
    fn locks_exclude_each_other_across_members_as_they_do_on_one() {
        for (mode, conflicting) in CONFLICTS {
            for (first, _) in CONFLICTS {
                let excluded = matches!(second(first, mode, 0), Verdict::Conflict { .. });
                assert_eq!(
                    excluded,
                    conflicting.contains(&first),
                    "{mode} after {first}"
                );
            }
        }
    }

    #[test]
    fn a_writer_meets_the_same_locks_as_a_mere_lock_of_its_mode() {
        let writer = Vec::from_iter(of_table(&[WRITER], 0));
        for (mode, conflicting) in CONFLICTS {
            let lock = Vec::from_iter(writeset(mode, 0));
            let conflicts = conflicting.contains(&ROW_EXCLUSIVE);
            assert_eq!(excluded(&writer, &lock), conflicts, "{mode}");
            assert_eq!(excluded(&lock, &writer), conflicts, "{mode}");
        }
    }

    #[test]
    fn only_access_exclusive_keeps_out_a_referrer() {
        for (mode, _) in CONFLICTS {
            let meets = |key: &TableKey| key.0 == REFERRER.0 && key.1.conflicts(REFERRER.1);
            assert_eq!(keys(mode).iter().any(meets), mode == ACCESS_EXCLUSIVE);
        }
    }

    #[test]
    fn a_lock_taken_after_the_other_was_given_back_is_no_conflict() {
        for (mode, _) in CONFLICTS {
            for (first, _) in CONFLICTS {
                std::assert_matches!(second(first, mode, 1), Verdict::Pass { .. });
            }
        }
    }

    /// Keys of the relation that other transactions have besides keys of rows: a writer, a
    /// transaction that locks rows, and a SERIALIZABLE reader of single rows.
    fn others(lock_gid: u64) -> [Vec<Key>; 3] {
        let read = Key {
            hash: KeyHash::new(16384, What::Relation).finish(),
            lock_gid: Gid(lock_gid),
            relation: 16384,
            mode: KeyShare,
            flags: KEY_RELATION | KEY_READ,
        };
        [
            of_table(&[WRITER], lock_gid).collect(),
            writeset(ROW_SHARE, lock_gid).collect(),
            vec![read],
        ]
    }

    /// Whether the second of two concurrent transactions on different members fails.
    fn excluded(first: &[Key], second: &[Key]) -> bool {
        let mut certifier = Certifier::new(Config { keys_max: 100 });
        let verdict = certifier.certify(MemberId(1), Gid(0), first.iter().copied());
        std::assert_matches!(verdict, Verdict::Pass { .. });
        let verdict = certifier.certify(MemberId(2), Gid(0), second.iter().copied());
        matches!(verdict, Verdict::Conflict { .. })
    }

    #[test]
    fn keys_that_stand_for_rows_meet_all_who_use_rows() {
        let written = Coarse {
            written: Some(Gid(0)),
            ..Coarse::default()
        };
        let locked = Coarse {
            locked: Some(Gid(0)),
            ..Coarse::default()
        };
        let (written, locked) = (coarse(16384, &written), coarse(16384, &locked));
        let [writer, locker, reader] = others(0);
        for other in [&writer, &locker] {
            assert!(excluded(&written, other) && excluded(other, &written));
            assert!(excluded(&locked, other) && excluded(other, &locked));
        }
        let intent = Vec::from_iter(writeset(ROW_EXCLUSIVE, 0));
        assert!(!excluded(&written, &intent) && !excluded(&intent, &written));
        assert!(excluded(&written, &reader));
        assert!(!excluded(&locked, &reader) && !excluded(&reader, &written));
        assert!(excluded(&written, &locked) && excluded(&locked, &written));
    }
}
