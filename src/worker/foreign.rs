//! Transactions that write to foreign tables.
//!
//! A foreign data wrapper commits on its server just before the commit here, and nobody can take
//! that back. So the group certifies the keys first, and pins them (`certifier/pins.rs`). If they
//! lose, both sides roll back. If the foreign server fails, both do, too. Otherwise the changeset
//! follows, and can't lose any more.

use super::locks::commit::LastLocks;
use super::locks::locker::LOCKER;
use super::locks::{self, ask};
use super::state;
use super::{detached, errors, fragments, group_xid, outgoing, readers};
use crate::capture::transaction::{self as captured, Extent};
use crate::capture::{prepare, serializable, trigger};
use crate::pg::guard::{self, Result};
use crate::pg::{backend, shmem, transaction, two_phase};
use crate::process::channel::{self, set_phase, slot};
use crate::process::{left, singleton};
use pgr_core::certifier::pins::PinStep;
use pgr_core::changeset::header::FLAG_MAY_BE_LATE;
use pgr_core::locks::directory::Claim;
use pgr_core::session::phase::Phase;
use std::sync::atomic::Ordering;

/// Called before a foreign table is changed.
pub fn before_write(name: &str) -> Result<()> {
    if backend::is_helper() {
        return Err(trigger::refused(&format!(
            "change foreign table \"{name}\""
        )));
    }
    left::check_writes()?;
    two_phase::set_writes_foreign(true);
    Ok(())
}

/// Called before the foreign servers commit. Afterwards the transaction loses against no other.
pub fn hold() -> Result<()> {
    readers::before_commit()?;
    singleton::check()?;
    // Its id could still be ended after the foreign servers have committed.
    group_xid::need_changeset()?;
    if captured::extent() != Extent::Changes {
        return LOCKER
            .check()
            .and_then(|()| serializable::check_uncaptured());
    }
    if !outgoing::has_group()? {
        set_phase(Phase::Open);
        return serializable::check_alone();
    }
    serializable::check_grouped()?;
    fragments::settle()?;
    let (mut keys, coarse) = captured::keys();
    keys.extend(group_xid::opened().map(group_xid::key));
    let relations = captured::relations();
    let LastLocks { claim, shared, .. } =
        locks::commit::before_multicast(&relations, &coarse, || keys.clone(), false)?;
    (keys.iter_mut()).for_each(|key| *key = shared.certified(*key));
    keys.extend(locks::deferrable_keys());
    keys.extend(locks::turns::last_keys());
    // Helpers may need the locks that have no keys.
    prepare::give_back(&relations)?;
    let xid = transaction::xid()?;
    state::transaction(|t| t.pinning = Some(xid));
    let may_be_late = serializable::may_be_late() && !shmem::group().may_have_previous_release();
    let flags = if may_be_late { FLAG_MAY_BE_LATE } else { 0 };
    let gid = detached::send_step(flags, &PinStep::Hold { xid }, &keys, claim)?.verdict()?;
    ask::await_grant(gid.ok_or_else(errors::closed)?)?;
    // This member has learned by now of a successor that has taken over before that GID.
    singleton::check()?;
    group_xid::check()?;
    guard::check_interrupts()?;
    slot()
        .stays_ticket
        .store(channel::ticket(), Ordering::Relaxed);
    state::transaction(|t| t.pinned = Some(claim));
    Ok(())
}

/// The claim of a transaction whose keys are pinned.
pub fn held() -> Option<Option<Claim>> {
    state::transaction(|t| t.pinned)
}

/// Records that its changeset has passed, which ends the pins.
pub fn used() {
    state::transaction(|t| t.pinning = None);
}

/// Called at the end of a transaction. Pins that this can't release end after a while.
pub fn ended() {
    two_phase::set_writes_foreign(false);
    if let Some(xid) = state::transaction(|t| t.pinning) {
        let _ = detached::send_step(0, &PinStep::Release { xid }, &[], None);
    }
}
