//! Applies requests about failover slots, and stores the group's list of them.
//!
//! The list is in a shared catalog, so WAL, base backups and recovery have it at the same GID as
//! the data. A row holds the encoded slot in hexadecimal.

use super::visible;
use crate::pg::guard::{Result, internal};
use crate::pg::text::c_string;
use crate::pg::{latch, shmem, slots, transaction};
use crate::process::{databases, failover};
use pgr_core::changeset::header::Header;
use pgr_core::codec::Codec;
use pgr_core::failover::registry::{self, Request, Slot};
use pgr_core::ids::Gid;
use std::collections::HashMap;
use std::ffi::{CStr, CString};
use std::sync::atomic::Ordering::SeqCst;

fn tag() -> u32 {
    shmem::applied().databases.tag.load(SeqCst)
}

fn value(slot: &Slot) -> Result<CString> {
    c_string(hex::encode(slot.encoded()).as_bytes())
}

fn slot(value: &CStr) -> Option<Slot> {
    Slot::decoded(&hex::decode(value.to_bytes()).ok()?)
}

fn stored() -> Result<Vec<Slot>> {
    let values = slots::stored(tag())?;
    let all: Option<_> = values.iter().map(|value| slot(value)).collect();
    all.ok_or_else(|| internal("the row of a failover slot is damaged"))
}

/// Reads the list when the member starts. Called in a transaction, before any changeset is applied.
pub(super) fn load() -> Result<()> {
    failover::publish(&stored()?);
    // Otherwise there may be a copy of a slot that was dropped.
    if slots::all().iter().all(|local| !local.failover) {
        let shared = failover::shared();
        shared.settled.store(shared.version(), SeqCst);
    }
    Ok(())
}

/// Changes the list, at the turn of the current transaction. An attempt that has failed may have
/// published its result, so this begins from the catalog.
fn change(change: impl FnOnce(&mut Vec<Slot>)) -> Result<()> {
    let before = stored()?;
    let mut after = before.clone();
    change(&mut after);
    if after.is_empty() && before.is_empty() && failover::shared().is_empty() {
        return Ok(());
    }
    let mut gone: HashMap<Gid, &Slot> = before.iter().map(|slot| (slot.id, slot)).collect();
    for slot in &after {
        let name = c_string(&slot.name)?;
        match gone.remove(&slot.id) {
            Some(old) if old == slot => {}
            Some(_) => slots::update_stored(tag(), &name, &value(slot)?)?,
            None => slots::insert_stored(tag(), &name, &value(slot)?)?,
        }
    }
    for slot in gone.values() {
        slots::delete_stored(tag(), &c_string(&slot.name)?)?;
    }
    latch::stop_point(c"replication-slots-stored");
    failover::publish(&after);
    Ok(())
}

/// Handles the requests in the changeset with this header and GID.
pub(super) fn handle(content: &[u8], header: &Header, gid: Gid) -> Result<()> {
    let mut requests = Vec::<Request>::decoded(content)
        .ok_or_else(|| internal("a request about a failover slot is damaged"))?;
    visible::wait_for(Gid(gid.0 - 1), || Ok(()))?;
    transaction::accept_invalidations()?;
    transaction::xid()?;
    requests.retain(|request| match *request {
        Request::Announce { database, .. } => databases::is_replicated(databases::oid(database)),
        _ => true,
    });
    change(|slots| registry::apply(slots, &requests, header.origin, gid))
}

/// Forgets the slots of the database with this number, which is dropped.
pub(super) fn forget_database(database: u32) -> Result<()> {
    change(|slots| slots.retain(|slot| slot.database != database))
}
