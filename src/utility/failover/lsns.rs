//! What a session gets as the current LSN, and what that stands for when it comes back.
//!
//! While the group has a failover slot it is a position, because it may be compared with what a
//! consumer has reached. Only a session that works with slots of its member gets an LSN, which does
//! not say which member's WAL it refers to. So a failover slot accepts that only if the consumer's
//! role has read exactly this LSN on some member, which has then noted the GID that it stood for.

use crate::pg::guard::{PgError, Result};
use crate::pg::{backend, decoding, group_locks, guc, shmem, slots, transaction};
use crate::process::{answers, databases, failover};
use crate::worker::locks::ask;
use crate::worker::{fresh, messages};
use pgr_core::codec::Codec;
use pgr_core::failover::position::{self, Lsn, Reading};
use pgr_core::failover::registry::Slot;
use pgr_core::failover::wal::WalPoint;
use pgr_core::ids::Gid;
use pgr_core::locks::survey::Scope;
use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;

thread_local! {
    /// The snapshot of the transaction shows at least this GID.
    static SEEN: Cell<Gid> = const { Cell::new(Gid::ZERO) };
}

fn role() -> u32 {
    group_locks::role_of(shmem::my_slot().0)
}

/// Called right before a transaction takes its first snapshot.
pub fn before_snapshot() {
    if transaction::has_one_snapshot() && !transaction::has_snapshot() {
        SEEN.set(shmem::order().shown());
    }
}

/// Flushes WAL up to the last replicated commit. Such commits don't wait for that flush themselves.
pub fn flush_commits() -> Result<()> {
    failover::is_member()
        .then(failover::flush)
        .transpose()
        .map(drop)
}

/// Called with the LSN that a session is about to get. Returns a value that lies after all commits
/// which the session can have seen. The given one may not, because replicated commits become
/// visible before their WAL is flushed.
pub fn reads(lsn: Lsn) -> Result<u64> {
    if !failover::is_member() {
        return Ok(lsn);
    }
    if failover::shared().is_empty() {
        // Flush only if the LSN is before the last commit record. The insert position never is, so
        // reading it costs no flush.
        let is_behind = lsn < shmem::server().logged_lsn.load(Relaxed);
        is_behind.then(flush_commits).transpose()?;
        return Ok(lsn.max(decoding::flushed()));
    }
    let passed = shmem::order().shown();
    failover::flush()?;
    let (lsn, reading) = (lsn.max(decoding::flushed()), reading(passed));
    let value = shown(lsn, reading);
    if value != position::after(passed) {
        failover::note_reading(role(), value, reading);
    }
    Ok(value)
}

/// Called with the LSN of a logical decoding message, and returns what the session gets. Consumers
/// emit one to mark a place in the stream. As on one server, that place is before the commit of the
/// message's own transaction.
#[must_use]
pub fn emitted(lsn: Lsn, is_transactional: bool) -> u64 {
    if !failover::is_member() || failover::shared().is_empty() {
        return lsn;
    }
    let ordered = messages::last().filter(|place| place.lsn == lsn);
    let reading = match ordered {
        Some(WalPoint { gid, .. }) => Reading {
            seen: gid,
            passed: gid,
        },
        None => reading(shmem::order().shown()),
    };
    // One that the group has not ordered follows the last GID, so only its LSN can name it.
    let value = match is_transactional || ordered.is_some() {
        true => shown(lsn, reading),
        false => lsn,
    };
    if value != position::after(reading.passed) {
        failover::note_message(role(), value, reading, is_transactional);
    }
    value
}

/// The value that stands for an LSN in this session.
fn shown(lsn: Lsn, reading: Reading) -> u64 {
    if guc::keeps_slots_on_member() || has_only_own_slots() {
        return lsn;
    }
    answers::meet_shown();
    let position = match fresh::refuses_rows() {
        // The group may be anywhere beyond what this member shows.
        true => position::UNREACHED,
        false => position::current(reading),
    };
    failover::with_places(|places| places.add(position, lsn));
    position
}

/// Whether the session's database has logical slots, and none of them is the group's.
fn has_only_own_slots() -> bool {
    let database = backend::database();
    let is_here = |slot: &Slot| databases::oid(slot.database) == database;
    !failover::all().iter().any(is_here) && slots::all().iter().any(|own| own.database == database)
}

/// The place in this server's WAL of an LSN, or of a position that a session has lately got here.
#[must_use]
pub fn own(value: u64) -> Option<Lsn> {
    match position::gid(value) {
        Some(_) if failover::is_member() => failover::with_places(|places| places.find(value)),
        Some(_) => None,
        None => Some(value),
    }
}

/// The same for a function about the files of WAL.
pub fn in_files(value: u64) -> Result<Lsn> {
    let unknown = || {
        PgError::new("22023", format!("{} is no LSN of this server", position::text(value)))
            .detail("It is a position of a replication group, which no session has lately read on this member.")
            .hint("Read the LSN with \"replication_logical_slots\" set to \"member\".")
    };
    own(value).ok_or_else(unknown)
}

/// The operands of a comparison or a difference of LSNs.
#[must_use]
pub fn operands(values: [u64; 2]) -> [u64; 2] {
    match failover::is_member() {
        true => failover::with_places(|places| places.relate(values)),
        false => values,
    }
}

fn reading(passed: Gid) -> Reading {
    let seen = match transaction::has_one_snapshot() {
        true => SEEN.get().min(passed),
        false => passed,
    };
    Reading { seen, passed }
}

/// Whether this role has read the LSN on this member, where it stood for this GID.
pub(super) fn is_own(lsn: Lsn, passed: Gid) -> bool {
    failover::reading(role(), lsn).is_some_and(|reading| reading.passed == passed)
}

/// Asks all members which GIDs an LSN stands for. If several know it, the earliest GIDs count, so
/// that the consumer misses nothing.
pub(super) fn meaning(lsn: Lsn) -> Result<Option<Reading>> {
    let role = role();
    let may_ask = shmem::lock_state().has_group();
    let findings = may_ask.then(|| ask::survey(Scope::Lsn { role, lsn }));
    let answers = findings.transpose()?.flatten().unwrap_or_default().details;
    let others = answers.iter().filter_map(|(_, own)| Reading::decoded(own));
    let all = others.chain(failover::reading(role, lsn));
    Ok(all.reduce(Reading::earliest))
}
