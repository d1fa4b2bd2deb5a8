//! Keeps the former process of a singleton (`process/singleton.rs`) from committing.
//!
//! The former process's member may not know yet that another member runs the worker. So the
//! successor first writes a key, and every changeset of the worker or of its followers locks that
//! key. A changeset whose snapshot GID is below the successor's then fails certification. One with
//! a later snapshot GID is never sent, because its member has learned of the change before it
//! applied that GID. For a follower on another member, a message beside the successor's key brings
//! that news.

use super::{barrier, detached, errors};
use crate::capture::message::TAKEOVER;
use crate::capture::transaction::{self as captured, Pending};
use crate::pg::guard::Result;
use crate::pg::sequence::with_ranges;
use crate::pg::{replorigin, sys};
use crate::process::singleton::{self, Singleton};
use crate::process::{channel, databases};
use pgr_core::changeset::{Key, LockMode};
use pgr_core::ids::Gid;
use pgr_core::shmem::ranges::Ranges;
use pgr_core::writeset::hash::{KeyHash, What};
use pgr_core::writeset::key::{KEY_BLIND, KEY_LOCK_ONLY};

/// No login reads this catalog, and no lock of the group guards its keys.
const KEY_RELATION: u32 = replorigin::CATALOG;

fn key(Singleton { database, name }: Singleton, mode: LockMode, flags: u8) -> Key {
    // The group's first database may have another OID on each member.
    let hash = KeyHash::new(KEY_RELATION, What::Row).add(databases::number(database).into());
    Key {
        hash: hash.add(name.into()).finish(),
        lock_gid: captured::now(),
        relation: KEY_RELATION,
        mode,
        flags,
    }
}

/// Returns the GID of the takeover, when this member shows all that the former process will ever
/// commit.
pub fn take_over(singleton: Singleton) -> Result<Gid> {
    channel::attach(false);
    let ticket = with_ranges(Ranges::ticket);
    let sent = detached::send(0, ticket, |builder, _| {
        builder.key(key(singleton, LockMode::Update, KEY_BLIND))?;
        builder.message(TAKEOVER, &[])
    })?;
    let gid = sent.await_order(sys::WAIT_EVENT_REPLICATION_LEAD)?;
    let gid = gid.ok_or_else(errors::closed)?;
    match barrier::await_visible(gid)? {
        true => Ok(gid),
        false => Err(errors::closed()),
    }
}

/// Adds that lock to the changeset of a singleton or of its follower.
pub fn add_to(pending: &mut Pending) -> Result<()> {
    match singleton::own() {
        Some(singleton) => pending.add_keys([key(singleton, LockMode::KeyShare, KEY_LOCK_ONLY)]),
        None => Ok(()),
    }
}
