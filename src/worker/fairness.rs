//! Fairness for sessions that lose several times in a row, and for changes of busy tables. Before
//! the first snapshot of the next transaction, the member reserves the relations of the conflicts.
//! From then on, no transaction of another member can win there.
//!
//! A group that locks across members has no reservations, because they would fail transactions that
//! have their locks. There a session that keeps losing waits for its rows. What a SERIALIZABLE
//! transaction has only read has no such locks, so its next attempt locks the tables instead.

use super::{barrier, fragments, retry};
use crate::capture::table_lock;
use crate::pg::guard::Result;
use crate::pg::{backend, guc, names, rebuild, relation, shmem, sys, transaction};
use crate::process::channel;
use pgr_core::ids::{FIRST_NORMAL_OID, Gid};
use pgr_core::limits::{LOSSES_BEFORE_LOCKS, LOSSES_BEFORE_RESERVATION, RESERVED_RELATIONS_MAX};
use pgr_core::shmem::clock;
use pgr_core::shmem::imsg::message::ToCoordinator;
use pgr_core::writeset::table_mode::SHARE_ROW_EXCLUSIVE;
use std::cell::Cell;
use std::ffi::CStr;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A member is in step if it shows what was ordered within this time.
const IN_STEP: Duration = Duration::from_millis(100);
/// A member may never get in step. Its session gets through after it has waited so often for what
/// was ordered.
const CATCH_UP_ROUNDS: u32 = 5;

/// A group is quiet if no other member has written for this long.
const QUIET: Duration = Duration::from_secs(1);
/// A schema change of a table with so many pages is about as quick as a round trip between regions.
const SMALL_PAGES: u32 = 128;

/// History of the session's transactions.
#[derive(Clone, Copy, Default)]
struct Record {
    /// Number of lost transactions since the last successful one that made changes.
    losses: u32,
    /// Relations of these conflicts, latest first; 0 means none.
    relations: [u32; RESERVED_RELATIONS_MAX],
    /// Local id of the last transaction that lost.
    lost: u32,
    /// Local id of the transaction that has requested a reservation.
    asked: u32,
    /// Whether it may have a reservation that no changeset will end.
    holds: bool,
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
/// Conflicts that one server has, too, don't count: table locks would only make them dearer.
#[derive(Clone, Copy, Default)]
struct Outdated {
    count: u32,
    /// Tables of these conflicts, latest first; 0 means none.
    tables: [u32; RESERVED_RELATIONS_MAX],
    /// How many of the next transactions lock them.
    turns: u32,
    /// Local id of the last transaction that has.
    locked: u32,
}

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

/// Tells PostgreSQL whether the next transaction has anything to do before its snapshot.
fn publish() {
    backend::set_reserves(keeps_losing() || OUTDATED.get().turns > 0);
}

/// Records that the current transaction has failed certification in this relation.
pub fn outdated(relation: u32) {
    let is_of_reads = transaction::is_serializable() && relation >= FIRST_NORMAL_OID;
    if !is_of_reads || !shmem::lock_state().mode().serializes_like_one_server() {
        return;
    }
    let mut outdated = OUTDATED.get();
    outdated.count = outdated.count.saturating_add(1);
    // A client may run other transactions between its attempts. Each loss outlasts one more.
    outdated.turns = outdated.count.saturating_sub(LOSSES_BEFORE_LOCKS - 1);
    add(&mut outdated.tables, relation);
    OUTDATED.set(outdated);
    publish();
}

/// Called before a transaction takes its first snapshot. If the session's reads were outdated
/// several times in a row, keeps all writers out of these tables.
pub fn lock_outdated() -> Result<()> {
    let (mut outdated, id) = (OUTDATED.get(), transaction::local_id());
    let may_write = transaction::is_serializable() && !transaction::is_read_only();
    if outdated.turns == 0 || outdated.locked == id || !may_write || !shmem::lock_state().is_on() {
        return Ok(());
    }
    (outdated.turns, outdated.locked) = (outdated.turns - 1, id);
    OUTDATED.set(outdated);
    publish();
    // Sessions that do this at the same time must not wait for each other in a circle.
    outdated.tables.sort_unstable();
    for oid in outdated.tables.into_iter().filter(|oid| *oid != 0) {
        // As for LOCK TABLE: a role that may only read a table can't keep its writers out.
        let may_lock = sys::ACL_UPDATE | sys::ACL_DELETE | sys::ACL_TRUNCATE | sys::ACL_MAINTAIN;
        if names::has_privilege(oid, may_lock)?
            && let Some(table) = relation::open(oid, SHARE_ROW_EXCLUSIVE)?
        {
            relation::close(table, 0)?;
        }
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

/// Called before a statement takes strong locks on these relations. Every change of another member
/// there would be a conflict, so the transaction requests a reservation. It doesn't help if the
/// transaction can't see what is committed until then.
pub fn expect(relations: &[u32]) {
    let mut record = RECORD.get();
    let is_late = transaction::has_xid() && transaction::has_one_snapshot();
    if relations.is_empty() || is_late || record.holds || shmem::lock_state().is_on() {
        return;
    }
    for relation in relations {
        record.add(*relation);
    }
    record.losses = record.losses.max(LOSSES_BEFORE_RESERVATION);
    RECORD.set(record);
}

/// With the group's locks, called before a statement takes strong ones on these relations. Writers
/// must not wait for what other members have left to do of earlier statements.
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

/// Whether a statement that changes these tables may try without a reservation, which saves a round
/// trip. It may if they are small, and no other member has written for a while. If it loses all the
/// same, it runs again with one. `text` is the client's query.
pub fn tries_without(relations: &[u32], text: &CStr) -> Result<bool> {
    let quiet = clock::now_us().saturating_sub(shmem::applied().applied_at.load(Ordering::Relaxed));
    if relations.is_empty()
        || shmem::lock_state().is_on()
        || keeps_losing()
        || Duration::from_micros(quiet) < QUIET
        || shmem::reports().apply_queue.load(Ordering::Relaxed) > 0
    {
        return Ok(false);
    }
    for oid in relations {
        let Some(table) = relation::open_unlocked(*oid)? else {
            continue;
        };
        let is_small =
            relation::form(table).relkind as u8 == b'r' && rebuild::pages(table)? <= SMALL_PAGES;
        relation::close(table, 0)?;
        if !is_small {
            return Ok(false);
        }
    }
    Ok(retry::allow_once(text))
}

/// Whether the session has lost several times in a row.
fn keeps_losing() -> bool {
    RECORD.get().losses >= LOSSES_BEFORE_RESERVATION
}

/// Whether the transaction that begins must request a reservation.
pub fn wants() -> bool {
    let record = RECORD.get();
    record.losses >= LOSSES_BEFORE_RESERVATION
        && record.relations[0] != 0
        && record.asked != transaction::local_id()
        && !transaction::is_read_only()
        && !shmem::lock_state().is_on()
}

/// Requests the reservation. Returns the GID up to which the transaction must see everything.
/// Without a group the result is `None`, and the transaction continues without a reservation.
pub fn ask() -> Result<Option<Gid>> {
    // Writers must not wait for what other members have left to do of earlier statements.
    fragments::settle()?;
    await_in_step()?;
    let mut record = RECORD.get();
    record.asked = transaction::local_id();
    record.holds = true;
    RECORD.set(record);
    let relations = record.relations;
    barrier::ask(|ticket| ToCoordinator::Reserve {
        ticket,
        relations,
        waits: true,
    })
}

/// Waits while this member lags. With a reservation, the writers of all other members would wait
/// for that, too.
fn await_in_step() -> Result<()> {
    // The question would cost a round trip. The lag is that of the last tick, so it may miss what
    // helpers have got since.
    let shows_all =
        shmem::order().shown().0 >= shmem::reports().ordered_gid.load(Ordering::Relaxed);
    if shows_all && shmem::reports().health.of(shmem::group().me()).lag == Some(Duration::ZERO) {
        return Ok(());
    }
    for _ in 0..CATCH_UP_ROUNDS {
        let Some(gid) = barrier::ask(|ticket| ToCoordinator::ReadBarrier { ticket })? else {
            break;
        };
        let begun = Instant::now();
        if !barrier::await_visible(gid)? || begun.elapsed() < IN_STEP {
            break;
        }
    }
    Ok(())
}

/// Requests a reservation just before the multicast, if the changeset has keys for these whole
/// relations. Every change of another member in them would be a conflict, so they are reserved
/// until the verdict. Returns the GID that must be visible before the transaction takes its
/// snapshot GID, if there was an answer.
pub fn ask_for(relations: &[u32]) -> Result<Option<Gid>> {
    let mut record = RECORD.get();
    let mut wanted = [0; RESERVED_RELATIONS_MAX];
    if record.holds || relations.is_empty() || relations.len() > wanted.len() {
        return Ok(None);
    }
    wanted[..relations.len()].copy_from_slice(relations);
    record.holds = true;
    RECORD.set(record);
    let relations = wanted;
    // The transaction holds locks, so it does not wait.
    let answer = barrier::ask(|ticket| ToCoordinator::Reserve {
        ticket,
        relations,
        waits: false,
    })?;
    if answer.is_none() {
        // The member may have a reservation for another session, which this changeset must not end.
        used();
        let _ = channel::request(ToCoordinator::Release);
    }
    Ok(answer)
}

/// Whether this transaction may have a reservation, which its changeset must name.
pub fn holds() -> bool {
    RECORD.get().holds
}

/// Records that the changeset was ordered, which ends the reservation.
pub fn used() {
    let record = RECORD.get();
    RECORD.set(Record {
        holds: false,
        ..record
    });
}

/// Records that a transaction with changes commits.
pub fn won() {
    RECORD.set(Record::default());
    OUTDATED.take();
    publish();
}

/// Called at the end of a transaction.
pub fn ended() {
    let mut record = RECORD.get();
    if record.holds {
        // If the queue is full, other members end the reservation after a while.
        let _ = channel::request(ToCoordinator::Release);
    }
    record.holds = false;
    // The transaction with the reservation did not lose. So another loss is required before the
    // next reservation.
    if record.asked != 0 && record.lost != record.asked {
        record.losses = record.losses.min(LOSSES_BEFORE_RESERVATION - 1);
        backend::set_reserves(OUTDATED.get().turns > 0);
    }
    record.asked = 0;
    RECORD.set(record);
}

/// Whether the transaction asks for its rows only at COMMIT. A session that keeps losing waits.
#[must_use]
pub fn is_optimistic() -> bool {
    guc::locks_rows_at_commit() && !keeps_losing()
}
