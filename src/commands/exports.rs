//! Exported snapshots that every member can import.
//!
//! No member can rebuild a past snapshot: helpers commit several GIDs under one id, and old rows
//! get pruned. So all take a new one at the GID of a message, while a helper keeps the order of
//! commits there. The exporter takes it on its member, and keepers do on the others
//! (`member/snapshot_keeper.rs`). An export that can't be shared still works on its own member.

use crate::capture::serializable;
use crate::member::{row_check, snapshot_keeper};
use crate::pg::guard::{PgError, Result};
use crate::pg::guc::Reads;
use crate::pg::heap::Snapshot;
use crate::pg::{backend, latch, locks, shmem, snapshots, sys, transaction};
use crate::process::starting::{self, StartStage};
use crate::process::wait::{RequiredState, Topic, Wait};
use crate::process::{channel, membership};
use crate::worker::{barrier, fresh, readers};
use pgr_core::ids::Gid;
use pgr_core::shmem::ProcSlot;
use pgr_core::shmem::exports::{Export, Message, Name};
use pgr_core::writeset::table_mode::ROW_EXCLUSIVE;
use std::cell::{Cell, RefCell};
use std::mem::ManuallyDrop;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

/// How long an exporter waits until its member has come to the message.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long it waits until the group knows that the export has ended.
const END_TIMEOUT: Duration = Duration::from_secs(1);

thread_local! {
    /// The places of the transaction's exports.
    static OWN: ManuallyDrop<RefCell<Vec<&'static Export>>> =
        const { ManuallyDrop::new(RefCell::new(Vec::new())) };
    /// GID at which all members have the one snapshot of the transaction, or 0.
    static SHARED: Cell<Gid> = const { Cell::new(Gid::ZERO) };
}

/// `pg_export_snapshot()`.
pub fn export() -> Result<String> {
    // PostgreSQL refuses an export there.
    let is_subtransaction = transaction::current_subtransaction() != 1;
    let gid = match SHARED.get() {
        Gid::ZERO if !is_subtransaction => share()?,
        gid => gid,
    };
    if transaction::has_one_snapshot() {
        SHARED.set(gid);
    }
    let file = snapshots::export(snapshots::active(), snapshots::source())?;
    Ok(name(&file, gid))
}

/// Gives all members the snapshot of the running query. Returns their GID, or 0 if it can't.
fn share() -> Result<Gid> {
    let is_unused = is_unused()?;
    if !is_unused && snapshots::shows_more(snapshots::take()?)? {
        return Ok(Gid::ZERO);
    }
    while let Some(taken) = take_everywhere()? {
        if !is_unused && snapshots::shows_more(taken.snapshot)? {
            end_last();
            break;
        }
        if !is_unused {
            return Ok(taken.gid);
        }
        if readers::snapshot_replaced(shown_by(taken.gid))? {
            snapshots::adopt(taken.snapshot)?;
            return Ok(taken.gid);
        }
        end_last();
    }
    Ok(Gid::ZERO)
}

/// The last GID in the snapshot that all members have taken for the export with this GID.
fn shown_by(export: Gid) -> Gid {
    Gid(export.0 - 1)
}

/// Whether nobody could tell if a newer snapshot took the place of the running query's.
fn is_unused() -> Result<bool> {
    if !snapshots::is_bare_query() {
        return Ok(false);
    }
    if !transaction::has_one_snapshot() && snapshots::only_exports() {
        return Ok(true);
    }
    // Whoever has read a table keeps a weak lock on it, unless a subtransaction was rolled back.
    let is_weak = |lock: &locks::RelationLock| lock.modes().any(|mode| mode <= ROW_EXCLUSIVE);
    let has_read = locks::of_relations()?.iter().any(is_weak);
    Ok(!has_read && !snapshots::is_fixed() && !transaction::has_xid())
}

/// Called when a new slot has exported its snapshot as `file`. Nothing was read from the slot yet,
/// so it can as well begin at a snapshot that all members have. Returns the name of that.
pub fn export_for_slot(file: &str) -> Result<String> {
    let Some(taken) = take_everywhere()? else {
        return Ok(name(file, Gid::ZERO));
    };
    snapshots::start_slot_at(taken.lsn)?;
    let file = snapshots::export(taken.snapshot, snapshots::source())?;
    Ok(name(&file, taken.gid))
}

fn has_group() -> bool {
    starting::stage() == StartStage::None && membership::is_member()
}

fn name(file: &str, gid: Gid) -> String {
    let member = shmem::group().me();
    match has_group() {
        true => Name { file, member, gid }.to_string(),
        false => file.to_owned(),
    }
}

/// This member's snapshot of all transactions before a GID.
struct Taken {
    gid: Gid,
    snapshot: Snapshot,
    /// Their commit records end here, and those of later ones follow.
    lsn: u64,
}

/// `None` if the group can't do that now.
fn take_everywhere() -> Result<Option<Taken>> {
    if !has_group() {
        return Ok(None);
    }
    channel::attach(false);
    let (exports, id) = (&shmem::chores().exports, snapshot_keeper::new_id());
    let Some(export) = exports.claim(id).map(|number| exports.at(number)) else {
        return Ok(None);
    };
    OWN.with(|own| own.borrow_mut().push(export));
    export.member.store(shmem::group().me().0.into(), SeqCst);
    export.set_holder(shmem::my_slot());
    let taken = take_in_order(export)?;
    if taken.is_none() {
        end_last();
    }
    Ok(taken)
}

fn take_in_order(export: &Export) -> Result<Option<Taken>> {
    let (id, source) = (export.id(), snapshots::source());
    let Ok(sent) = snapshot_keeper::send(Message::Begin { id, source }) else {
        return Ok(None);
    };
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_APPLY)
        .while_member(RequiredState::Applying)
        .at_most(TIMEOUT);
    let verdict = || match sent.ordered() {
        Ok(None) if shmem::group().is_online() && sent.is_same_incarnation() => None,
        verdict => Some(verdict.ok().flatten()),
    };
    let Some(gid) = wait.find(|| Ok(verdict()))?.flatten() else {
        return Ok(None);
    };
    let is_held = || export.question.asked().is_some_and(|asked| asked.0 == gid);
    wait.woken_by(Topic::Chores)
        .woken_at(gid)
        .until(|| Ok(is_held() || shmem::order().shown() >= gid))?;
    if !is_held() {
        return Ok(None);
    }
    let (snapshot, lsn) = (snapshots::take(), snapshots::end_of_records());
    let is_in_time = row_check::release(&export.question, gid);
    let snapshot = snapshot?;
    Ok(is_in_time.then_some(Taken { gid, snapshot, lsn }))
}

/// Ends the newest export of the transaction on all members. Returns false if there is none.
fn end_last() -> bool {
    let Some(export) = OWN.with(|own| own.borrow_mut().pop()) else {
        return false;
    };
    let id = export.id();
    export.free();
    // A helper may be waiting for the snapshot.
    if let Some(helper) = export.question.asked().and(export.question.helper()) {
        latch::wake(helper);
    }
    // An importer that comes after the end of the transaction must find the message in the order.
    if let Some(sent) = snapshot_keeper::say(Message::End { id }) {
        Wait::on(sys::WAIT_EVENT_REPLICATION_SNAPSHOT)
            .while_member(RequiredState::Online)
            .at_most(END_TIMEOUT)
            .until_quietly(|| !matches!(sent.ordered(), Ok(None)) || backend::is_terminated());
    }
    true
}

/// Called when the transaction ends, or the process does.
pub fn end() {
    while end_last() {}
    SHARED.set(Gid::ZERO);
    snapshots::set_fixed(false);
    snapshots::set_remote(false);
}

/// The process that has written a snapshot's file, whose name begins with its number.
fn exporter(file: &str) -> Option<&'static ProcSlot> {
    let number = usize::from_str_radix(file.split('-').next()?, 16).ok()?;
    shmem::shared().slots().get(number)
}

/// This server's file of the snapshot with a name. If there is no such file, PostgreSQL says so.
pub fn file(text: &str) -> Result<String> {
    let Some(Name { file, member, gid }) = Name::parse(text).filter(|_| has_group()) else {
        return Ok(text.to_owned());
    };
    if gid != Gid::ZERO {
        serializable::will_import(shown_by(gid));
    } else if let Some(exporter) = exporter(file) {
        serializable::will_import_from(exporter);
    }
    if member == shmem::group().me() {
        return Ok(file.to_owned());
    }
    if gid == Gid::ZERO {
        return Err(PgError::new(
            "0A000",
            format!("snapshot \"{text}\" can be imported only on member {member} of the replication group"),
        )
        .detail("Its transaction had used it before the export, or the group could not share it then.")
        .hint("Connect to that member, or call pg_export_snapshot() in the first query of its transaction."));
    }
    channel::attach(false);
    if shmem::order().shown() < gid || fresh::reads() != Reads::Eventual {
        barrier::catch_up()?;
    }
    let kept = || shmem::chores().exports.file(member, gid);
    Wait::on(sys::WAIT_EVENT_REPLICATION_SNAPSHOT)
        .woken_by(Topic::Chores)
        .until(|| Ok(kept().is_none_or(|file| !file.is_empty())))?;
    fresh::await_invalidations()?;
    transaction::accept_invalidations()?;
    snapshots::set_remote(true);
    kept().filter(|file| !file.is_empty()).ok_or_else(|| {
        PgError::new("42704", format!("snapshot \"{text}\" does not exist")).detail(format!(
            "Its transaction on member {member} of the replication group has ended, or this member has missed the export."
        ))
    })
}
