//! Requests about failover slots (`failover/README.md`).

pub mod copier;
pub mod keeper;

use crate::capture::message::FAILOVER_SLOTS;
use crate::pg::guard::Result;
use crate::pg::{backend, rebuild, shmem};
use crate::process::{channel, view};
use crate::worker::detached::{self, Sent};
use crate::worker::{barrier, errors, outcome};
use pgr_core::changeset::header::{FLAG_AWAITED, FLAG_SCHEMA};
use pgr_core::codec::Codec;
use pgr_core::failover::registry::Request;
use pgr_core::group_state::GroupState;
use pgr_core::ids::{Gid, MemberId};

fn post(requests: Vec<Request>) -> Result<Sent> {
    let flags = requests.iter().fold(0, |flags, request| match request {
        // Later transactions wait for it, so that helpers commit none of them together.
        Request::Announce { .. } => flags | FLAG_SCHEMA,
        Request::Create { .. } | Request::Drop { .. } => flags | FLAG_AWAITED,
        _ => flags,
    });
    channel::attach(false);
    detached::send_to_server(flags, FAILOVER_SLOTS, &requests.encoded(), &[])
}

/// Returns the GID of these requests once they are ordered.
pub fn send(requests: Vec<Request>) -> Result<Gid> {
    let sent = post(requests)?;
    let unknown = || outcome::unknown_statement("the request", "pg_replication_slots");
    let _held = backend::HeldInterrupts::new();
    sent.verdict()?.ok_or_else(unknown)
}

/// Sends these requests to the group, and returns their GID once this member has applied them.
pub fn make(requests: Vec<Request>) -> Result<Gid> {
    let gid = send(requests)?;
    if !barrier::await_visible(gid)? {
        return Err(errors::closed());
    }
    Ok(gid)
}

/// Whether another member can use a hold, or end it. One that catches up or is stalled can't.
#[must_use]
pub fn can_hold(member: MemberId) -> bool {
    let state = shmem::reports().health.of(member).state;
    member != shmem::group().me()
        && (view::members().iter()).any(|m| m.id == member && m.answers())
        && state.is_none_or(|state| state == GroupState::Online)
}

/// Connects the keeper or the copier.
fn connect(database: u32) -> Result<()> {
    rebuild::connect(database)?;
    for timeout in ["lock_timeout", "transaction_timeout"] {
        backend::fix_setting(timeout, "0")?;
    }
    // A transaction that waited for fresh reads would take the answers to the keeper's requests.
    backend::fix_setting("replication_consistency", "eventual")?;
    channel::attach(false);
    Ok(())
}
