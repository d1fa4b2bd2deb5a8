//! Reservations of relations. Only a group with local locks has them, because they would fail
//! transactions that have the group's locks.
//!
//! A session that has lost several times in a row, or that changes a busy table, has its member
//! reserve the relations before the first snapshot of its transaction. From then on, no transaction
//! of another member can win there.
//!
//! A transaction calls this module at these points:
//!
//! 1. [`before_schema_change`] or [`expect`], if a statement is about to take strong locks.
//! 2. [`wants`] and [`ask`], before its first snapshot.
//! 3. [`before_multicast`] and [`changeset_flags`], at COMMIT.
//! 4. [`used`] when its changeset is ordered, and [`ended`] in any case.

use super::state;
use super::{barrier, fairness, fragments, retry};
use crate::pg::guard::Result;
use crate::pg::{rebuild, relation, shmem, transaction};
use crate::process::channel;
use pgr_core::changeset::header::FLAG_RESERVED;
use pgr_core::ids::Gid;
use pgr_core::limits::RESERVED_RELATIONS_MAX;
use pgr_core::shmem::clock;
use pgr_core::shmem::imsg::message::ToCoordinator;
use std::ffi::CStr;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A member is in step if it shows what was ordered within this time.
const IN_STEP: Duration = Duration::from_millis(100);
/// A member may never get in step. So a session goes on after it has waited this many times for
/// what was ordered.
const CATCH_UP_ROUNDS: u32 = 5;

/// A group is quiet if no other member has written for this long.
const QUIET: Duration = Duration::from_secs(1);
/// A schema change of a table with up to this many pages takes about as long as a round trip
/// between regions.
const SMALL_PAGES: u32 = 128;

fn is_held() -> bool {
    state::transaction(|t| t.has_reservation)
}

/// Called before a statement takes strong locks on these relations. Every change of another member
/// there would be a conflict, so this makes the transaction request a reservation. That is of no
/// use if the transaction keeps an older snapshot, and so can't see what is committed before the
/// reservation.
pub fn expect(relations: &[u32]) {
    let is_late = transaction::has_xid() && transaction::has_one_snapshot();
    if !(relations.is_empty() || is_late || is_held() || shmem::lock_state().is_on()) {
        fairness::expect_losses(relations);
    }
}

/// Called before a statement changes the schema of these tables. `text` is the client's query.
pub fn before_schema_change(tables: &[u32], top_level: bool, text: &CStr) -> Result<()> {
    if !(top_level && tries_without(tables, text)?) {
        expect(tables);
    }
    Ok(())
}

/// Whether a statement that changes these tables may try without a reservation, which saves a round
/// trip. It may if they are small, and no other member has written for a while. If it loses all the
/// same, it runs again with one.
fn tries_without(relations: &[u32], text: &CStr) -> Result<bool> {
    let quiet = clock::now_us().saturating_sub(shmem::applied().applied_at.load(Ordering::Relaxed));
    if relations.is_empty()
        || shmem::lock_state().is_on()
        || fairness::keeps_losing()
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

/// Whether the transaction that begins must request a reservation.
pub fn wants() -> bool {
    fairness::has_turn() && !transaction::is_read_only() && !shmem::lock_state().is_on()
}

/// Requests the reservation. Returns the GID up to which the transaction must see everything.
/// Without a group the result is `None`, and the transaction continues without a reservation.
pub fn ask() -> Result<Option<Gid>> {
    // Let the other members finish the fragments of earlier statements first. Otherwise the writers
    // that the reservation keeps out would wait for that work, too.
    fragments::settle()?;
    await_in_step()?;
    let relations = fairness::take_turn();
    state::transaction(|t| t.has_reservation = true);
    barrier::ask(|ticket| ToCoordinator::Reserve {
        ticket,
        relations,
        waits: true,
    })
}

/// Waits while this member lags. Once it has the reservation, the writers of all other members
/// would have to wait while it catches up.
fn await_in_step() -> Result<()> {
    // A read barrier costs a round trip, so skip it if the member does not lag. The lag dates from
    // the coordinator's last tick, and may miss what helpers have got since. So the GIDs are
    // compared, too.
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
/// until the verdict. Waits until all that was ordered before the reservation is visible.
pub fn before_multicast(relations: &[u32]) -> Result<()> {
    let mut wanted = [0; RESERVED_RELATIONS_MAX];
    if is_held() || relations.is_empty() || relations.len() > wanted.len() {
        return Ok(());
    }
    wanted[..relations.len()].copy_from_slice(relations);
    state::transaction(|t| t.has_reservation = true);
    let relations = wanted;
    // The transaction holds locks, so it does not wait.
    let answer = barrier::ask(|ticket| ToCoordinator::Reserve {
        ticket,
        relations,
        waits: false,
    })?;
    if let Some(gid) = answer {
        barrier::await_visible(gid)?;
    } else {
        // The member may have a reservation for another session, which this changeset must not end.
        used();
        let _ = channel::request(ToCoordinator::Release);
    }
    Ok(())
}

/// The flags by which the changeset of this transaction ends its reservation, if it may have one.
pub fn changeset_flags() -> u16 {
    if is_held() { FLAG_RESERVED } else { 0 }
}

/// Records that the changeset was ordered, which ends the reservation.
pub fn used() {
    state::transaction(|t| t.has_reservation = false);
}

/// Called at the end of a transaction.
pub fn ended() {
    if is_held() {
        // If the queue is full, other members end the reservation after a while.
        let _ = channel::request(ToCoordinator::Release);
    }
}
