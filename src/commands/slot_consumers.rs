//! Lets `pg_replication_slots` show the consumer of a failover slot on every member.

use super::lock_waits::survey;
use crate::pg::guard::Result;
use crate::pg::shmem;
use crate::process::{failover, pids};
use pgr_core::failover::registry::Slot;
use pgr_core::ids::MemberId;
use pgr_core::locks::survey::Scope;
use std::cell::RefCell;
use std::collections::BTreeMap;

thread_local! {
    /// The group PIDs of the consumers on other members, by the names of their slots.
    static REMOTE: RefCell<BTreeMap<Vec<u8>, i32>> = const { RefCell::new(BTreeMap::new()) };
}

/// Called before the slots are listed. Takes a round trip only if another member holds one.
pub fn find() -> Result<()> {
    REMOTE.take();
    let mut slots = failover::all();
    slots.retain(|slot| ![MemberId(0), shmem::group().me()].contains(&slot.hold.member));
    if slots.is_empty() {
        return Ok(());
    }
    let findings = survey(Scope::Consumers {})?.unwrap_or_default();
    let consumers = findings.details.iter().filter_map(|(owner, name)| {
        let is_held = |slot: &Slot| slot.name == *name && slot.hold.member == owner.member;
        let pid = findings.pid(*owner).filter(|_| slots.iter().any(is_held))?;
        Some((name.clone(), pids::of_group(owner.member, pid)))
    });
    REMOTE.set(consumers.collect());
    Ok(())
}

/// The PID that is shown for a slot which this process of this server has acquired; 0 for none.
#[must_use]
pub fn shown(name: &[u8], pid: i32) -> i32 {
    if pid != 0 && !failover::is_internal(pid) {
        return pid;
    }
    REMOTE.with_borrow(|remote| remote.get(name).copied().unwrap_or(0))
}
