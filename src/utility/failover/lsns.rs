//! LSNs of members, which consumers read and then give to a failover slot.
//!
//! An LSN does not say which member's WAL it refers to. So it is accepted only if the consumer's
//! role has read exactly this LSN on some member, which has then noted the GID that it stood for.

use crate::pg::guard::Result;
use crate::pg::{decoding, group_locks, shmem, transaction};
use crate::process::failover;
use crate::worker::locks::ask;
use pgr_core::codec::Codec;
use pgr_core::failover::position::{Lsn, Reading};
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

/// Called with the LSN that a session is about to get. Returns an LSN that lies after all commits
/// which the session can have seen. The given one may not, because replicated commits become
/// visible before their WAL is flushed.
pub fn reads(lsn: Lsn) -> Result<Lsn> {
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
    let lsn = lsn.max(decoding::flushed());
    failover::note_reading(role(), lsn, reading(passed));
    Ok(lsn)
}

/// Called with the LSN of a logical decoding message. Consumers emit one to mark a place in the
/// stream. As on one server, that place is before the commit of the message's own transaction.
pub fn emitted(lsn: Lsn, is_transactional: bool) {
    if failover::is_member() && !failover::shared().is_empty() {
        let reading = reading(shmem::order().shown());
        failover::note_message(role(), lsn, reading, is_transactional);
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
