//! What a transaction sends into the order, and the keys that capture would make of it.

use crate::scenario::Plant;
use pgr_core::certifier::pins::{self, PinStep};
use pgr_core::changeset::encode::Builder;
use pgr_core::changeset::header::{
    FLAG_DETACHED, FLAG_GROUP_XID, FLAG_PINS, FLAG_RISING_TIME, FLAG_SCHEMA, FLAG_STRICT,
    FLAG_TABLES_COVERED,
};
use pgr_core::changeset::{Key, LockMode};
use pgr_core::codec::Codec;
use pgr_core::ids::Gid;
use pgr_core::locks::directory::Claim;
use pgr_core::locks::key::{Lock, Mode};
use pgr_core::writeset::hash::{KeyHash, What};
use pgr_core::writeset::key::{KEY_LOCK_ONLY, KEY_WRITES_ONLY};
use pgr_core::writeset::table_mode::{self, Coarse, ROW_LOCKER, WRITER};
use pgr_core::xact_log::message::{self, Message as AboutIds};
use std::collections::BTreeMap;

/// The OIDs of these tables are above those of the other sessions' tables.
const FIRST_TABLE: u32 = 20_000;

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
        let row = (FIRST_TABLE + key.space.0 + key.space.1, key.id);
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
    pub xid: u64,
    pub claim: Option<Claim>,
    pub step: Option<PinStep>,
    pub changes_schema: bool,
    /// How many further values of the sequence it asks for.
    pub values: u64,
    /// What it says about the id of its transaction.
    pub about_ids: Option<AboutIds>,
    /// The locks that it has from the group.
    pub locks: Vec<(Lock, Gid)>,
    /// The row locks that it has put off until COMMIT.
    pub put_off: Vec<Lock>,
    /// Those of them that travel with it.
    pub enclosed: Vec<Lock>,
    pub rows: Vec<RowUse>,
    pub grain: Grain,
}

impl Changeset {
    /// One without rows and locks.
    pub fn empty(xid: u64, step: Option<PinStep>) -> Changeset {
        Changeset {
            xid,
            claim: None,
            step,
            changes_schema: false,
            values: 0,
            about_ids: None,
            locks: Vec::new(),
            put_off: Vec::new(),
            enclosed: Vec::new(),
            rows: Vec::new(),
            grain: Grain::Exact,
        }
    }

    /// The flags of its header. A plant gives some changesets the rules of release 0.3.0.
    pub fn flags(&self, plant: Plant) -> u16 {
        let is_lax = match plant {
            Plant::TrustsPrepared => matches!(self.step, Some(PinStep::Decide { .. })),
            Plant::TrustsExpelled => {
                self.step == Some(PinStep::Use {}) && self.grain != Grain::Twins
            }
            Plant::TrustsTwins => self.step.is_none(),
            _ => false,
        };
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        flag(!is_lax, FLAG_STRICT)
            | flag(self.claim.is_none() || self.is_hold(), FLAG_DETACHED)
            | flag(self.about_ids.is_some(), FLAG_GROUP_XID)
            | flag(self.step.is_some(), FLAG_PINS)
            | flag(self.changes_schema, FLAG_SCHEMA | FLAG_TABLES_COVERED)
            | FLAG_RISING_TIME
    }

    /// A builder with its entries.
    pub fn entries(&self) -> Builder<Vec<u8>> {
        let mut builder = Builder::new(Vec::new(), Vec::new());
        if let Some(step) = &self.step {
            builder
                .message(pins::PREFIX, &step.encoded())
                .expect("a Vec is never full");
        }
        if let Some(about_ids) = &self.about_ids {
            builder
                .message(message::PREFIX, &about_ids.encoded())
                .expect("a Vec is never full");
        }
        builder
    }

    /// Whether its transaction goes on, and keeps its locks.
    pub fn is_hold(&self) -> bool {
        matches!(self.step, Some(PinStep::Hold { .. }))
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
