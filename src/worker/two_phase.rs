//! A session's side of two-phase commit.
//!
//! PREPARE TRANSACTION is certified like a commit, and pins its keys (`certifier/pins.rs`). At its
//! turn every member prepares the transaction, and a helper then passes the turn. COMMIT PREPARED
//! and ROLLBACK PREPARED are detached changesets, so any member can send them.

use super::state;
use super::{
    barrier, commit, detached, fresh, group_xid, last_commit, locks, outcome, outgoing, readers,
};
use crate::capture::{prepare, role_names, row_hashes, serializable, transaction as captured};
use crate::pg::guard::{self, PgError, Result};
use crate::pg::two_phase::{self, NAME_BYTES_MAX, Prepared, Reserved};
use crate::pg::{backend, elog, replorigin, shmem, sys, transaction};
use crate::process::{channel, failover, membership, refused, xact_log};
use pgr_core::certifier::pins::PinStep;
use pgr_core::changeset::header::{FLAG_LOCKS_LISTED, FLAG_PINS};
use pgr_core::changeset::{Key, LockMode};
use pgr_core::writeset::hash::{Digest, KeyHash, What};
use pgr_core::writeset::key::KEY_BLIND;
use std::ffi::CStr;
use std::sync::atomic::Ordering;

/// How PREPARE TRANSACTION goes on.
#[derive(Clone, Copy)]
pub enum PrepareAction {
    /// As on one server.
    Alone,
    /// With this entry, because its turn has come.
    Now(Reserved),
    /// The session rolls the transaction back, and a helper prepares it.
    Replaced,
}

/// The key by which members apply the changesets about one identifier in their order.
fn key(name: &CStr) -> Key {
    let name = Digest::new().bytes(name.to_bytes()).finish();
    Key {
        hash: KeyHash::new(0, What::Object).add(name).finish(),
        lock_gid: captured::now(),
        relation: 0,
        mode: LockMode::Update,
        flags: KEY_BLIND,
    }
}

/// The last step of PREPARE TRANSACTION that may fail.
pub fn pre_prepare(name: &CStr) -> Result<PrepareAction> {
    // PostgreSQL raises these errors next.
    if name.count_bytes() > NAME_BYTES_MAX || two_phase::limit() == 0 {
        return Ok(PrepareAction::Alone);
    }
    guard::check_interrupts()?;
    readers::before_commit()?;
    let advisory = locks::advisory_of_transaction();
    if !outgoing::has_group()?
        || !membership::is_member()
        || replorigin::current()?.is_some()
        || serializable::check_snapshot().is_err()
    {
        if !advisory.is_empty() {
            return Err(refused::prepare_alone("taken an advisory lock"));
        }
        return prepare::check_alone().map(|()| PrepareAction::Alone);
    }
    two_phase::check()?;
    let in_use = || {
        PgError::new(
            "42710",
            format!(
                "transaction identifier \"{}\" is already in use",
                name.to_string_lossy()
            ),
        )
    };
    // The group doesn't know the transactions of this server's own databases.
    if two_phase::find(name).is_some_and(|found| found.database != backend::database()) {
        return Err(in_use());
    }
    let user = two_phase::user();
    let listed = [prepare::list_locks()?, advisory, locks::turns::locks()].concat();
    // Its id must stay open after its turn.
    group_xid::is_on().then(group_xid::number).transpose()?;
    let owner = role_names::hold(user)?;
    owner
        .iter()
        .try_for_each(|owner| captured::add_key(owner.key))?;
    let others = shmem::reports()
        .others_max_prepared
        .load(Ordering::Relaxed)
        .checked_sub(1);
    let step = PinStep::Prepare {
        name: name.to_bytes().to_vec(),
        owner: owner.map_or_else(Vec::new, |owner| owner.name.into_bytes()),
        limit: two_phase::limit().min(others.unwrap_or(u32::MAX)),
        locks: listed.clone(),
    };
    captured::add_key(key(name))?;
    captured::add_step(&step)?;
    let pending = captured::take().expect("the step is an entry");
    let certified = commit::certify(pending, FLAG_PINS | FLAG_LOCKS_LISTED, None);
    let certified = certified.map_err(|error| {
        if error.sqlstate() == "42710" {
            in_use()
        } else {
            error
        }
    })?;
    if !certified.wait_turn(true) {
        return Ok(PrepareAction::Replaced);
    }
    match prepare::keep_only(&listed, certified.gid)
        .and_then(|()| failover::label(transaction::xid()? as u32, certified.gid))
        .and_then(|()| xact_log::before_prepare(group_xid::message()))
        .and_then(|()| two_phase::reserve(name, certified.sent.at, user))
    {
        Ok(entry) => {
            row_hashes::publish();
            state::completion(|c| c.preparing = Some(certified.gid));
            two_phase::set_prepares(true);
            Ok(PrepareAction::Now(entry))
        }
        Err(error) => {
            elog::log(
                sys::LOG_SERVER_ONLY,
                &format!("a helper prepares this transaction: {error}"),
            );
            certified.give_up();
            Ok(PrepareAction::Replaced)
        }
    }
}

/// Lets a helper prepare the transaction, if this session has failed to do so at its turn.
pub fn hand_over() {
    two_phase::set_prepares(false);
    if state::completion(|c| c.preparing.take()).is_some() {
        channel::abandon();
    }
}

/// Called when the transaction is prepared here. A helper then passes its turn.
pub fn prepared() {
    two_phase::set_prepares(false);
    let Some(gid) = state::completion(|c| c.preparing.take()) else {
        return;
    };
    channel::leave_to_helper();
    // Sessions of other members meet the locks of their own member from this GID on.
    locks::objects::unlocked_all();
    shmem::sessions()
        .counters
        .commits
        .fetch_add(1, Ordering::Relaxed);
    barrier::await_own_commit(gid);
    backend::forget_cancel();
}

/// COMMIT PREPARED or ROLLBACK PREPARED. Returns false if the transaction is this server's alone,
/// and is left to PostgreSQL.
pub fn finish(name: &CStr, commits: bool, is_superuser: bool) -> Result<bool> {
    if !membership::is_member() {
        return Ok(false);
    }
    channel::attach(false);
    let step = PinStep::Decide {
        name: name.to_bytes().to_vec(),
        commits,
    };
    loop {
        barrier::catch_up()?;
        let found = check_decision(name, is_superuser)?;
        // If it has just been finished, it no longer looks like one of the group.
        if !two_phase::is_of_group(found)? && two_phase::find(name) == Some(found) {
            return Ok(false);
        }
        let _held = backend::HeldInterrupts::new();
        match detached::send_step(0, &step, &[key(name)], None)?.verdict() {
            Ok(Some(gid)) => {
                last_commit::passed(gid);
                if !barrier::await_own_commit(gid) {
                    return Err(outcome::unconfirmed());
                }
                fresh::spread(gid);
                backend::forget_cancel();
                return Ok(true);
            }
            Ok(None) => {
                return Err(outcome::unknown_statement(
                    "the decision",
                    "pg_prepared_xacts",
                ));
            }
            // Another session has decided first.
            Err(error) if ["42704", "40001"].contains(&&*error.sqlstate()) => {}
            Err(error) => return Err(error),
        }
    }
}

/// The checks and errors of `LockGXact`.
fn check_decision(name: &CStr, is_superuser: bool) -> Result<Prepared> {
    let Some(found) = two_phase::find(name) else {
        let name = name.to_string_lossy();
        return Err(PgError::new(
            "42704",
            format!("prepared transaction with identifier \"{name}\" does not exist"),
        ));
    };
    if found.owner != two_phase::user() && !is_superuser {
        return Err(
            PgError::new("42501", "permission denied to finish prepared transaction")
                .hint("Must be superuser or the user that prepared the transaction."),
        );
    }
    if found.database != backend::database() {
        return Err(
            PgError::new("0A000", "prepared transaction belongs to another database")
                .hint("Connect to the database where the transaction was prepared to finish it."),
        );
    }
    Ok(found)
}
