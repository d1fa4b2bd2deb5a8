//! What changesets say about group ids.

use super::id::Number;
use super::readers::Step;
use crate::changeset::decode::Changeset;
use crate::changeset::header::FLAG_GROUP_XID;
use crate::changeset::{Key, LockMode};
use crate::codec::variants;
use crate::ids::Gid;
use crate::writeset::hash::{KeyHash, What};
use std::ffi::CStr;

/// Prefix of the entry. No session can send one.
pub const PREFIX: &CStr = c"postgres_r transaction ids";

/// OID of `pg_replication_origin`. Its keys are the same in all databases, and no login reads it.
const KEY_RELATION: u32 = 6000;

/// What a changeset with [`FLAG_GROUP_XID`] does to the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// Its transaction gets the next number. That needs no entry.
    Count {},
    /// A transaction of its origin gets the next number, and goes on.
    Open {},
    /// Its transaction has opened this number.
    Own {
        /// The number.
        number: Number,
    },
    /// These transactions have ended without a changeset.
    End {
        /// Whether they have committed.
        commits: bool,
        /// Their numbers.
        numbers: Vec<Number>,
    },
    /// Like `Open`, for a transaction that asks for a value of a sequence next. Its home serves
    /// such transactions in the order of their numbers. The previous release lacks this.
    OpenToDraw {
        /// The number of the database.
        database: u32,
        /// The OID of the sequence.
        sequence: u32,
        /// The slot of the session.
        slot: u32,
    },
    /// The readers of a database change. The previous release lacks this.
    Readers {
        /// The number of the database.
        database: u32,
        /// The change.
        step: Step,
    },
}

variants!(Message {
    1 => Count {},
    2 => Open {},
    3 => Own { number },
    4 => End { commits, numbers },
    5 => OpenToDraw { database, sequence, slot },
    6 => Readers { database, step },
});

impl Message {
    /// The message of a changeset, if it has one.
    #[must_use]
    pub fn of(changeset: &Changeset<'_>) -> Option<Message> {
        if changeset.header().flags & FLAG_GROUP_XID == 0 {
            return None;
        }
        let found =
            (!changeset.outline().has_only_rows()).then(|| changeset.message::<Message>(PREFIX));
        Some(found.flatten().unwrap_or(Message::Count {}))
    }
}

/// The key by which only one changeset ends a number.
#[must_use]
pub const fn key(number: Number, now: Gid) -> Key {
    Key {
        hash: KeyHash::new(KEY_RELATION, What::Object)
            .add(number)
            .finish(),
        lock_gid: now,
        relation: KEY_RELATION,
        mode: LockMode::Update,
        flags: 0,
    }
}
