//! What a transaction sends into the order, and the keys that capture would make of it.

use pgr_core::certifier::pins::Step;
use pgr_core::changeset::{Key, LockMode};
use pgr_core::ids::Gid;
use pgr_core::locks::directory::Claim;
use pgr_core::locks::key::{Lock, Mode};
use pgr_core::writeset::hash::{KeyHash, What};
use pgr_core::writeset::key::{KEY_LOCK_ONLY, KEY_WRITES_ONLY};
use pgr_core::writeset::table_mode::{self, Coarse, ROW_LOCKER, WRITER};
use std::collections::BTreeMap;

/// A transaction has locked or written a row, when its member showed GID `since`.
#[derive(Clone, Copy, Debug)]
pub struct RowUse {
    /// Relation and row.
    pub row: (u32, u64),
    pub mode: LockMode,
    pub writes: bool,
    pub since: Gid,
}

impl RowUse {
    /// `None` unless the lock is that of a row which exists.
    pub fn of((Lock { key, mode }, since): (Lock, Gid)) -> Option<RowUse> {
        let (mode, writes) = match mode {
            Mode::NoKeyWrite => (LockMode::NoKeyUpdate, true),
            Mode::Write => (LockMode::Update, true),
            mode => (*LockMode::ALL.get(mode as usize)?, false),
        };
        let row = (key.space.0 + key.space.1, key.id);
        Some(RowUse {
            row,
            mode,
            writes,
            since,
        })
    }
}

/// How the rows of a transaction become keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Grain {
    Exact,
    /// As in a table without a key.
    Twins,
    /// As in a large transaction.
    Coarse,
}

#[derive(Clone, Debug)]
pub struct Changeset {
    /// The slot of its session, and the number by which that knows it. A decision has none.
    pub session: Option<(u32, u64)>,
    pub xid: u64,
    pub claim: Option<Claim>,
    pub step: Option<Step>,
    pub snapshot: Gid,
    /// The locks that it has from the group.
    pub locks: Vec<(Lock, Gid)>,
    pub rows: Vec<RowUse>,
    pub grain: Grain,
}

impl Changeset {
    /// COMMIT PREPARED or ROLLBACK PREPARED.
    pub fn decision(xid: u64, commits: bool, snapshot: Gid) -> Changeset {
        let name = xid.to_le_bytes().to_vec();
        Changeset {
            session: None,
            xid,
            claim: None,
            step: Some(Step::Decide { name, commits }),
            snapshot,
            locks: Vec::new(),
            rows: Vec::new(),
            grain: Grain::Exact,
        }
    }

    /// Whether its transaction goes on, and keeps its locks.
    pub fn is_hold(&self) -> bool {
        matches!(self.step, Some(Step::Hold { .. }))
    }

    pub fn keys(&self) -> Vec<Key> {
        let (mut keys, mut coarse) = (Vec::new(), BTreeMap::<u32, Coarse>::new());
        for used in &self.rows {
            let ((relation, id), lock_gid) = (used.row, used.since);
            let (what, mode, flags) = if used.writes { WRITER } else { ROW_LOCKER };
            let hash = KeyHash::new(relation, what).finish();
            let intent = Key {
                hash,
                lock_gid,
                relation,
                mode,
                flags,
            };
            let key = Key {
                hash: KeyHash::new(relation, What::Row).add(id).finish(),
                mode: used.mode,
                flags: flags & KEY_LOCK_ONLY,
                ..intent
            };
            keys.push(intent);
            match self.grain {
                Grain::Exact => keys.push(key),
                Grain::Twins => keys.push(Key {
                    flags: key.flags | KEY_WRITES_ONLY,
                    ..key
                }),
                Grain::Coarse => coarse.entry(relation).or_default().add(&key),
            }
        }
        for (relation, replaced) in &coarse {
            keys.extend(table_mode::coarse(*relation, replaced));
        }
        keys
    }
}
