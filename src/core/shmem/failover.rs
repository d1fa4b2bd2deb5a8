//! The group's list of failover slots, and what consumers have confirmed on this member. The
//! catalogs have the truth about the list (`apply/failover.rs`).
//!
//! Only the counters and the processes may be used without a lock of the server.

use super::places::Places;
use super::readings::Readings;
use super::sync::Ordering::SeqCst;
use super::sync::{Array, AtomicU32, AtomicU64};
use crate::codec::Codec;
use crate::failover::registry::Slot;
use crate::ids::Gid;
use crate::limits::FAILOVER_SLOTS_MAX;

/// Room for an encoded slot with the longest names.
const SLOT_WORDS: usize = 25;

/// The last GID that a consumer has confirmed for the slot with an id.
#[repr(C)]
#[derive(Debug, Default)]
struct Confirmation {
    /// 0 while the entry is free.
    id: AtomicU64,
    gid: AtomicU64,
}

/// The failover slots.
#[repr(C)]
#[derive(Debug, Default)]
pub struct FailoverSlots {
    /// The process that keeps the copies, as its PID above its slot number; 0 if there is none.
    pub keeper: AtomicU64,
    /// PID of the process that makes a copy; 0 if there is none.
    pub copier: AtomicU32,
    /// The last `version` for which the keeper has found nothing to do.
    pub settled: AtomicU64,
    /// The LSNs that consumers may give to the slots.
    pub readings: Readings,
    /// The positions that sessions have got in place of LSNs.
    pub places: Places,
    /// Counts the changes of the list.
    version: AtomicU64,
    count: AtomicU32,
    bytes: AtomicU32,
    encoded: Array<AtomicU64, { FAILOVER_SLOTS_MAX * SLOT_WORDS }>,
    confirmations: Array<Confirmation, FAILOVER_SLOTS_MAX>,
}

impl FailoverSlots {
    /// Changes with the list.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version.load(SeqCst)
    }

    /// Whether the group has no failover slot.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count.load(SeqCst) == 0
    }

    /// The list.
    #[must_use]
    pub fn get(&self) -> Vec<Slot> {
        let words = self.encoded.iter().map(|word| word.load(SeqCst));
        let bytes = words.flat_map(u64::to_le_bytes);
        let bytes: Vec<u8> = bytes.take(self.bytes.load(SeqCst) as usize).collect();
        Codec::decoded(&bytes).unwrap_or_default()
    }

    /// Replaces the list.
    pub fn set(&self, slots: &Vec<Slot>) {
        let bytes = slots.encoded();
        assert!(bytes.len() <= self.encoded.len() * 8, "the list has room");
        for (word, chunk) in self.encoded.iter().zip(bytes.chunks(8)) {
            let mut padded = [0; 8];
            padded[..chunk.len()].copy_from_slice(chunk);
            word.store(u64::from_le_bytes(padded), SeqCst);
        }
        self.bytes.store(bytes.len() as u32, SeqCst);
        self.count.store(slots.len() as u32, SeqCst);
        let known = slots.iter().map(|slot| self.confirmed(slot.id));
        let known: Vec<Gid> = known.collect();
        for (nth, entry) in self.confirmations.iter().enumerate() {
            (entry.id).store(slots.get(nth).map_or(0, |slot| slot.id.0), SeqCst);
            (entry.gid).store(known.get(nth).map_or(0, |gid| gid.0), SeqCst);
        }
        self.version.fetch_add(1, SeqCst);
    }

    fn confirmation(&self, id: Gid) -> Option<&AtomicU64> {
        let used = self.confirmations.iter();
        let mut used = used.take_while(|entry| entry.id.load(SeqCst) != 0);
        Some(&used.find(|entry| entry.id.load(SeqCst) == id.0)?.gid)
    }

    /// Notes what the consumer of a slot has confirmed, unless the slot is gone.
    pub fn confirm(&self, id: Gid, gid: Gid) {
        (self.confirmation(id)).map(|known| known.fetch_max(gid.0, SeqCst));
    }

    /// The highest GID of [`FailoverSlots::confirm`].
    #[must_use]
    pub fn confirmed(&self, id: Gid) -> Gid {
        Gid(self.confirmation(id).map_or(0, |known| known.load(SeqCst)))
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    fn slot(id: u64) -> Slot {
        Slot {
            id: Gid(id),
            name: vec![b'n'; 63],
            plugin: vec![b'p'; 63],
            ..Slot::default()
        }
    }

    #[test]
    fn the_longest_list_fits_and_confirmations_follow_their_slots() {
        let shared = FailoverSlots::default();
        assert_eq!(shared.get(), []);
        let mut slots: Vec<Slot> = (1..=FAILOVER_SLOTS_MAX as u64).map(slot).collect();
        shared.set(&slots);
        assert_eq!(shared.get(), slots);
        shared.confirm(Gid(1), Gid(700));
        shared.confirm(Gid(2), Gid(800));
        shared.confirm(Gid(2), Gid(750));
        slots.remove(0);
        slots.push(slot(900));
        shared.set(&slots);
        shared.confirm(Gid(1), Gid(999));
        let confirmed = [1, 2, 3, 900].map(|id| shared.confirmed(Gid(id)).0);
        assert_eq!(confirmed, [0, 800, 0, 0]);
    }
}
