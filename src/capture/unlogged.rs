//! What the transaction knows of the rows that other members have in unlogged tables.
//! `utility/unlogged.rs` has the rules.

use crate::pg::catalog::Row;
use crate::pg::guard::{PgError, Result};
use crate::pg::unlogged::Digest;
use crate::pg::{sys, transaction};
use pgr_core::changeset::{Key, LockMode};
use pgr_core::ids::{Gid, MemberId};
use pgr_core::writeset::hash::{KeyHash, What};
use std::cell::RefCell;
use std::mem::ManuallyDrop;

/// How the transaction came to know the rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RowsSource {
    /// The members have answered.
    Answers,
    /// The transaction is filling this new heap, whose rows it sends.
    Sending(u32),
    /// The transaction has rewritten the table.
    Rewrite {
        /// Whether it has become logged or unlogged by that.
        changes_persistence: bool,
    },
}

/// The rows that other members have in a table when they have applied the changeset so far.
#[derive(Clone, Debug)]
pub struct Remote {
    /// OID of the table.
    pub table: u32,
    /// The members that have any rows.
    pub rows: Vec<(MemberId, Digest)>,
    /// How this is known.
    pub source: RowsSource,
}

thread_local! {
    /// Oldest first, each with its subtransaction.
    static KNOWN: ManuallyDrop<RefCell<Vec<(u32, Remote)>>> =
        const { ManuallyDrop::new(RefCell::new(Vec::new())) };
}

/// Records what is known from now on.
pub fn record(table: u32, rows: Vec<(MemberId, Digest)>, source: RowsSource) {
    let remote = Remote {
        table,
        rows,
        source,
    };
    let current = transaction::current_subtransaction();
    KNOWN.with(|known| known.borrow_mut().push((current, remote)));
}

/// The latest record about a table.
#[must_use]
pub fn latest(table: u32) -> Option<Remote> {
    KNOWN.with(|known| {
        let known = known.borrow();
        let found = known.iter().rfind(|(_, remote)| remote.table == table);
        found.map(|(_, remote)| remote.clone())
    })
}

/// Takes all records, oldest first.
pub fn take() -> impl Iterator<Item = Remote> {
    KNOWN
        .with(|known| known.take())
        .into_iter()
        .map(|(_, remote)| remote)
}

/// Forgets the records of a subtransaction and of its children; 0 stands for all.
pub fn forget(subtransaction: u32) {
    KNOWN.with(|known| known.borrow_mut().retain(|(id, _)| *id < subtransaction));
}

/// Whether the rows are sent that a rewrite of `table` puts into this new heap.
#[must_use]
pub fn is_sent(table: u32, heap: u32) -> bool {
    latest(table).is_some_and(|remote| remote.source == RowsSource::Sending(heap))
}

/// The key by which a schema change conflicts with another member's write to an unlogged table.
#[must_use]
pub fn key(table: u32, lock_gid: Gid, flags: u8) -> Key {
    Key {
        // No row of an unlogged table has a key, so this one is free.
        hash: KeyHash::new(table, What::Row).finish(),
        lock_gid,
        relation: table,
        mode: LockMode::Update,
        flags,
    }
}

/// Refuses a change of `pg_class` that would replace the unlogged rows of other members, or make
/// them replicated ones, unless ALTER TABLE has dealt with these rows.
pub(super) fn check_row(old: &Row, new: &Row, keeps_rows: bool) -> Result<()> {
    let [was, is] = [old, new].map(|row| row.letter(sys::Anum_pg_class_relpersistence) == b'u');
    let is_table = new.letter(sys::Anum_pg_class_relkind) == b'r'
        && !new.is_set(sys::Anum_pg_class_relrewrite);
    let is_rewritten = || {
        let known = latest(new.number(sys::Anum_pg_class_oid));
        known.is_some_and(|remote| matches!(remote.source, RowsSource::Rewrite { .. }))
    };
    if !is_table || was == is && (!is || keeps_rows) || !keeps_rows && is_rewritten() {
        return Ok(());
    }
    let name = new.name();
    Err(PgError::new(
        "0A000",
        format!("cannot replace the storage of unlogged table \"{name}\" in a replicated database"),
    )
    .detail("Each member has its own rows in an unlogged table.")
    .hint("Use ALTER TABLE, VACUUM FULL or CLUSTER."))
}
