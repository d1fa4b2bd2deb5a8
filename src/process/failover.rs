//! The group's failover slots, and this member's copies of them.

use super::databases;
use super::wait::{self, Topic};
use crate::pg::decoding::{self, Reader};
use crate::pg::guard::{PgError, Result};
use crate::pg::slots::{self, LocalSlot};
use crate::pg::{latch, shmem};
use pgr_core::failover::mark::SlotMark;
use pgr_core::failover::position::{Lsn, Reading};
use pgr_core::failover::registry::{NO_TWO_PHASE, Slot};
use pgr_core::failover::wal::{WalPoint, WalSearch};
use pgr_core::ids::Gid;
use pgr_core::shmem::SlotNo;
use pgr_core::shmem::failover::FailoverSlots;
use pgr_core::shmem::places::Places;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

/// The slots in shared memory.
#[must_use]
pub fn shared() -> &'static FailoverSlots {
    &shmem::applied().failover
}

/// Whether this server is in a group. A standby of a member is not.
#[must_use]
pub fn is_member() -> bool {
    databases::has_group() && !decoding::is_in_recovery()
}

/// The slots of the group.
#[must_use]
pub fn all() -> Vec<Slot> {
    if !is_member() || shared().is_empty() {
        return Vec::new();
    }
    shmem::with_state_lock(|| shared().get())
}

/// The slot with this id, unless it is dropped.
#[must_use]
pub fn by_id(id: Gid) -> Option<Slot> {
    all().into_iter().find(|slot| slot.id == id)
}

/// The slot with this name.
#[must_use]
pub fn by_name(name: &[u8]) -> Option<Slot> {
    all().into_iter().find(|slot| slot.name == name)
}

/// Tells all processes of a new list.
pub fn publish(slots: &Vec<Slot>) {
    shmem::with_state_lock(|| shared().set(slots));
    wait::notify(Topic::Slots);
    wake_keeper();
}

/// Notes what the consumer of a slot has confirmed here.
pub fn confirm(id: Gid, gid: Gid) {
    shmem::with_state_lock(|| shared().confirm(id, gid));
}

/// The last GID that the consumer of a slot has confirmed, as far as this member knows.
#[must_use]
pub fn consumed(slot: &Slot) -> Gid {
    shmem::with_state_lock(|| shared().confirmed(slot.id)).max(slot.consumed)
}

/// The GID after which the stream of a slot goes on.
#[must_use]
pub fn confirmed(slot: &Slot) -> Gid {
    consumed(slot).max(slot.confirmed)
}

/// Notes that a role has read an LSN of this server.
pub fn note_reading(role: u32, lsn: Lsn, reading: Reading) {
    shmem::with_state_lock(|| shared().readings.add(role, lsn, reading));
}

/// Notes that a role has got the LSN of its message.
pub fn note_message(role: u32, lsn: Lsn, reading: Reading, is_transactional: bool) {
    let ring = &shmem::server().message_lsns[usize::from(is_transactional)];
    shmem::with_state_lock(|| ring.add(role, lsn, reading));
}

/// What an LSN stands for, if a role has lately read it here.
#[must_use]
pub fn reading(role: u32, lsn: Lsn) -> Option<Reading> {
    let [plain, transactional] = &shmem::server().message_lsns;
    let rings = [&shared().readings, plain, transactional];
    let found = shmem::with_state_lock(|| rings.map(|ring| ring.find(role, lsn)));
    found.into_iter().flatten().reduce(Reading::earliest)
}

/// Uses the places of the positions that sessions have got as the current LSN.
pub fn with_places<T>(work: impl FnOnce(&Places) -> T) -> T {
    shmem::with_state_lock(|| work(&shared().places))
}

/// Lets the keeper of the copies look at them.
pub fn wake_keeper() {
    if let keeper @ 1.. = shared().keeper.load(SeqCst) {
        latch::wake(SlotNo(keeper as u32));
    }
}

/// Whether a process only keeps or makes copies, and so is no consumer.
#[must_use]
pub fn is_internal(pid: i32) -> bool {
    let keeper = (shared().keeper.load(SeqCst) >> 32) as u32;
    [keeper, shared().copier.load(SeqCst)].contains(&pid.cast_unsigned())
}

/// Whether a consumer has acquired a slot, or a session creates it.
#[must_use]
pub fn is_used(local: &LocalSlot) -> bool {
    local.active_pid != 0 && !is_internal(local.active_pid)
}

/// The mark of a slot, if it is a copy of one of this server's group.
pub fn mark(local: &LocalSlot) -> Result<Option<SlotMark>> {
    if !local.failover || !is_member() {
        return Ok(None);
    }
    let mark = SlotMark::read(&local.folder()).map_err(|e| {
        let message = format!(
            "could not read the mark of replication slot \"{}\": {e}",
            local.title()
        );
        PgError::new("58030", message)
            .hint("Drop the slot on this member. It then gets a new copy from its group.")
    })?;
    Ok(mark.filter(|mark| mark.group == shmem::group().id()))
}

/// Marks the acquired slot.
pub fn set_mark(local: &LocalSlot, mark: SlotMark) -> Result<()> {
    mark.write(&local.folder()).map_err(|e| {
        let message = format!("could not mark replication slot \"{}\": {e}", local.title());
        PgError::new("58030", message)
    })
}

/// Flushes the commit records of all GIDs up to the one that is returned. The commits of a group
/// don't wait for WAL, and decoding reads only what is flushed.
pub fn flush() -> Result<Gid> {
    let logged = shmem::order().logged.passed();
    decoding::flush(shmem::server().logged_lsn.load(Relaxed))?;
    Ok(logged)
}

/// Tells readers of WAL the GID of the PREPARE, ROLLBACK PREPARED or message that follows. Called
/// at its turn.
pub fn label(xid: u32, gid: Gid) -> Result<()> {
    decoding::label(xid, shmem::group().id(), gid)
}

fn search(local: &LocalSlot, from: Lsn, mut search: WalSearch) -> Result<WalPoint> {
    let logged = flush()?;
    let (group, flushed) = (shmem::group().id(), decoding::flushed());
    if from < flushed {
        let mut reader = Reader::open(from)?;
        while let Some(record) = reader.read()? {
            let (record, end) = record.seen_by(group, local.database);
            if let Some(place) = search.read(record, end) {
                return Ok(place);
            }
            if end >= flushed {
                break;
            }
        }
    }
    Ok(search.at_end(logged))
}

/// The last GID before the output of the acquired slot.
pub fn first_gid(local: &LocalSlot) -> Result<Gid> {
    // A commit record may lie before that output, and not have passed its turn yet.
    let before = WalSearch::new(Gid::ZERO, Gid::ZERO, local.confirmed_lsn);
    Ok(search(local, local.restart_lsn, before)?.gid)
}

/// Where the output of the acquired slot starts; see [`WalSearch::new`]. That is never before its
/// own.
pub fn locate(
    local: &LocalSlot,
    consumed: Gid,
    confirmed: Gid,
    not_before: Lsn,
) -> Result<WalPoint> {
    let from = not_before.max(local.confirmed_lsn);
    search(local, from, WalSearch::new(consumed, confirmed, from))
}

/// Whether a copy differs from its slot in what it decodes at PREPARE.
#[must_use]
pub fn lags_in_two_phase(local: &LocalSlot, mark: SlotMark, slot: &Slot) -> bool {
    mark.two_phase != slot.two_phase || local.two_phase != (slot.two_phase != NO_TWO_PHASE)
}

/// Lets the acquired copy decode at PREPARE what its slot does. It must do that before it moves.
pub fn follow_two_phase(local: &LocalSlot, mark: SlotMark, slot: &Slot) -> Result<()> {
    if !lags_in_two_phase(local, mark, slot) {
        return Ok(());
    }
    let two_phase = slot.two_phase;
    slots::set_two_phase(match two_phase {
        NO_TWO_PHASE => None,
        // The copy has waited for all transactions that began before it.
        from if from < mark.since => Some(local.restart_lsn),
        from => Some(locate(local, from, from, 0)?.lsn),
    })?;
    set_mark(local, SlotMark { two_phase, ..mark })
}
