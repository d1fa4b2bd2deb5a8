//! Fairness for sessions that lose several times in a row.
//!
//! With the group's locks, an optimistic session asks for its row locks only at COMMIT. If it keeps
//! losing, it takes them at once instead, and waits for them. Rows that a SERIALIZABLE transaction
//! has only read have no locks. So in a group whose late writers all fail, a session that keeps
//! failing on its reads locks the tables in its next attempts. With local locks, the member
//! reserves the relations of the conflicts (`reservation.rs`).

use super::fragments;
use super::locks::unasked;
use crate::capture::table_lock;
use crate::pg::guard::Result;
use crate::pg::{backend, guc, locks, names, shmem, sys, transaction};
use pgr_core::ids::FIRST_NORMAL_OID;
use pgr_core::limits::{
    LOSSES_BEFORE_LOCKS, LOSSES_BEFORE_RESERVATION, RESERVED_RELATIONS_MAX, UNASKED_LOCK_SECONDS,
};
use pgr_core::writeset::table_mode::SHARE_ROW_EXCLUSIVE;
use std::cell::Cell;
use std::time::{Duration, Instant};

/// History of the session's transactions.
#[derive(Clone, Copy, Default)]
struct Record {
    /// Number of lost transactions since the last successful one that made changes.
    losses: u32,
    /// Relations of these conflicts, latest first; 0 means none.
    relations: [u32; RESERVED_RELATIONS_MAX],
    /// Local id of the last transaction that lost.
    lost: u32,
    /// Local id of the current transaction, if it has asked to keep other members out of its
    /// relations, by a reservation or by strong locks; otherwise 0.
    asked: u32,
}

impl Record {
    fn add(&mut self, relation: u32) {
        add(&mut self.relations, relation);
    }
}

/// Adds a relation in front; 0 stands for none.
fn add(relations: &mut [u32], relation: u32) {
    if relation != 0 && !relations.contains(&relation) {
        relations.rotate_right(1);
        relations[0] = relation;
    }
}

/// The SERIALIZABLE transactions that have failed certification since the session's last commit.
/// Serialization failures that PostgreSQL itself detects don't count: a single server has them,
/// too, and table locks would only make them more expensive.
#[derive(Clone, Copy, Default)]
struct Outdated {
    count: u32,
    /// Tables of these conflicts, latest first; 0 means none.
    tables: [u32; RESERVED_RELATIONS_MAX],
    /// How many of the session's next transactions lock these tables.
    turns: u32,
    /// Local id of the last transaction that has locked the tables.
    locked: u32,
    /// How often the session has given up such locks.
    given_up: u32,
}

/// The time for which a session may sit on its locks doubles so often.
const DOUBLINGS_MAX: u32 = 3;

thread_local! {
    static RECORD: Cell<Record> = Cell::new(Record::default());
    static OUTDATED: Cell<Outdated> = Cell::new(Outdated::default());
}

/// Records that the current transaction has lost against another member's in this relation.
pub fn lost(relation: u32) {
    let mut record = RECORD.get();
    let id = transaction::local_id();
    if record.lost != id {
        record.lost = id;
        record.losses = record.losses.saturating_add(1);
    }
    record.add(relation);
    RECORD.set(record);
    publish();
}

/// Sets the flag that makes PostgreSQL call `consistency::before_snapshot`, if the next transaction
/// has to reserve or lock tables there.
fn publish() {
    backend::set_reserves(keeps_losing() || OUTDATED.get().turns > 0);
}

/// Records that the current transaction has failed certification in this relation.
pub fn outdated(relation: u32) {
    let is_of_reads = transaction::is_serializable() && relation >= FIRST_NORMAL_OID;
    let mode = shmem::lock_state().mode();
    if !is_of_reads || !mode.serializes_like_one_server() || mode.passes_late_writers() {
        return;
    }
    let mut outdated = OUTDATED.get();
    outdated.count = outdated.count.saturating_add(1);
    // A client may run other transactions between its attempts, and those use up turns. So each
    // further loss makes one more transaction take the locks.
    outdated.turns = outdated.count.saturating_sub(LOSSES_BEFORE_LOCKS - 1);
    add(&mut outdated.tables, relation);
    OUTDATED.set(outdated);
    publish();
}

/// Called before a transaction takes its first snapshot. If the session's SERIALIZABLE transactions
/// have failed certification several times in a row, locks the tables of those conflicts against
/// all writers.
pub fn lock_outdated() -> Result<()> {
    let (mut outdated, id) = (OUTDATED.get(), transaction::local_id());
    let may_write =
        transaction::is_serializable() && !transaction::is_read_only() && locks::may_hold();
    if outdated.turns == 0 || outdated.locked == id || !may_write || !shmem::lock_state().is_on() {
        return Ok(());
    }
    (outdated.turns, outdated.locked) = (outdated.turns - 1, id);
    OUTDATED.set(outdated);
    publish();
    // Lock in the order of OIDs, so that sessions which do this at the same time don't deadlock.
    outdated.tables.sort_unstable();
    let patience = UNASKED_LOCK_SECONDS << outdated.given_up.min(DOUBLINGS_MAX);
    let end = Instant::now() + Duration::from_secs(patience.into());
    for oid in outdated.tables.into_iter().filter(|oid| *oid != 0) {
        // As for LOCK TABLE: a role that may only read a table can't keep its writers out.
        let may_lock = sys::ACL_UPDATE | sys::ACL_DELETE | sys::ACL_TRUNCATE | sys::ACL_MAINTAIN;
        if names::has_privilege(oid, may_lock)? {
            // The writer in its way may be the same client's.
            let left = end.saturating_duration_since(Instant::now());
            if !locks::hold(oid, SHARE_ROW_EXCLUSIVE, left)? {
                return give_up();
            }
            unasked::note(oid, patience)?;
        }
    }
    Ok(())
}

/// Gives up the locks of [`lock_outdated`] if the session has been idle or waiting for long. The
/// session must have no open question to the lock manager.
pub fn give_up_if_due() -> Result<()> {
    if unasked::is_due() { give_up() } else { Ok(()) }
}

fn give_up() -> Result<()> {
    if unasked::release()? {
        // Others get some time. The next locks last longer, so a slow client gets through in the
        // end.
        OUTDATED.set(Outdated {
            given_up: OUTDATED.get().given_up + 1,
            ..Outdated::default()
        });
        publish();
    }
    Ok(())
}

/// Records that the current transaction failed because of another member's reservation. This
/// doesn't count as a loss, because the other session has lost more often.
pub fn refused() {
    let mut record = RECORD.get();
    record.lost = transaction::local_id();
    RECORD.set(record);
}

/// Called when the current transaction fails with 40001 for any reason. If the reason is not
/// recorded yet, a row has changed since the snapshot. It belongs to one of the tables that the
/// transaction has locked for changes.
pub fn overtaken() {
    let id = transaction::local_id();
    if id == 0 || RECORD.get().lost == id || !transaction::has_one_snapshot() {
        return;
    }
    table_lock::each_granted(lost);
}

/// Called before a statement takes strong locks on these relations. With the group's locks, it
/// first lets the other members finish the fragments of earlier statements. Otherwise the writers
/// that the strong locks keep out would wait for that work, too.
pub fn before_strong_locks(relations: &[u32]) -> Result<()> {
    let mut record = RECORD.get();
    if relations.is_empty()
        || !shmem::lock_state().is_on()
        || record.asked == transaction::local_id()
    {
        return Ok(());
    }
    record.asked = transaction::local_id();
    RECORD.set(record);
    fragments::settle()
}

/// Whether the session has lost several times in a row.
pub(super) fn keeps_losing() -> bool {
    RECORD.get().losses >= LOSSES_BEFORE_RESERVATION
}

/// Counts these relations as if the session had lost there several times in a row.
pub(super) fn expect_losses(relations: &[u32]) {
    let mut record = RECORD.get();
    relations.iter().for_each(|relation| record.add(*relation));
    record.losses = record.losses.max(LOSSES_BEFORE_RESERVATION);
    RECORD.set(record);
}

/// Whether the session has lost often enough to reserve relations, and its current transaction has
/// not done so yet.
pub(super) fn has_turn() -> bool {
    let record = RECORD.get();
    keeps_losing() && record.relations[0] != 0 && record.asked != transaction::local_id()
}

/// Records that the current transaction asks for a reservation. Returns the relations in which the
/// session has lost.
pub(super) fn take_turn() -> [u32; RESERVED_RELATIONS_MAX] {
    let (record, asked) = (RECORD.get(), transaction::local_id());
    RECORD.set(Record { asked, ..record });
    record.relations
}

/// Records that a transaction with changes commits.
pub fn won() {
    RECORD.set(Record::default());
    OUTDATED.take();
    publish();
}

/// Called at the end of a transaction.
pub fn ended() {
    unasked::forget();
    let mut record = RECORD.get();
    // The transaction that has kept the others out did not lose. So another loss is required before
    // the session may do that again.
    if record.asked != 0 && record.lost != record.asked {
        record.losses = record.losses.min(LOSSES_BEFORE_RESERVATION - 1);
        backend::set_reserves(OUTDATED.get().turns > 0);
    }
    record.asked = 0;
    RECORD.set(record);
}

/// Whether the transaction asks for its row locks only at COMMIT. A session that keeps losing takes
/// them at once, whatever its setting.
#[must_use]
pub fn is_optimistic() -> bool {
    guc::locks_rows_at_commit() && !keeps_losing()
}
