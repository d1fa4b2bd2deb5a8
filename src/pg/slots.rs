//! PostgreSQL's replication slots, the processes that keep them, and the rows in which a group
//! stores its failover slots.

use super::background::Background;
use super::guard::{self, Result};
use super::{list, shmem, sys};
use pgr_core::failover::position::Lsn;
use pgr_core::ids::Gid;
use std::ffi::{CStr, CString, c_char};
use std::path::{Path, PathBuf};
use std::ptr;

/// A slot of this server.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "those of PostgreSQL")]
pub struct LocalSlot {
    /// Its name.
    pub name: CString,
    /// Name of its output plugin.
    pub plugin: CString,
    /// Its database; 0 if it is physical.
    pub database: u32,
    /// The process that has acquired it, or 0.
    pub active_pid: i32,
    /// Whether it is being created.
    pub is_ephemeral: bool,
    /// Whether it has lost WAL or rows that it needs.
    pub is_invalid: bool,
    /// Its `failover`.
    pub failover: bool,
    /// Its `two_phase`.
    pub two_phase: bool,
    /// Where its decoding begins.
    pub restart_lsn: Lsn,
    /// Where its output begins.
    pub confirmed_lsn: Lsn,
}

impl LocalSlot {
    fn of(describe: impl FnOnce(*mut sys::PgrSlot) -> bool) -> Option<LocalSlot> {
        // SAFETY: the struct has only integers.
        let mut raw: sys::PgrSlot = unsafe { std::mem::zeroed() };
        // SAFETY: PostgreSQL's names end with a NUL.
        let text = |name: &[c_char]| unsafe { CStr::from_ptr(name.as_ptr()) }.to_owned();
        describe(&raw mut raw).then(|| LocalSlot {
            name: text(&raw.name),
            plugin: text(&raw.plugin),
            database: raw.database,
            active_pid: raw.active_pid,
            is_ephemeral: raw.is_ephemeral,
            is_invalid: raw.is_invalid,
            failover: raw.failover,
            two_phase: raw.two_phase,
            restart_lsn: raw.restart_lsn,
            confirmed_lsn: raw.confirmed_lsn,
        })
    }

    /// Its name, for messages.
    #[must_use]
    pub fn title(&self) -> String {
        self.name.to_string_lossy().into_owned()
    }

    /// Its folder. PostgreSQL allows only letters, digits and underscores in the name.
    #[must_use]
    pub fn folder(&self) -> PathBuf {
        (Path::new(shmem::DATA_DIR).join("pg_replslot")).join(self.title())
    }
}

/// All slots of this server.
#[must_use]
pub fn all() -> Vec<LocalSlot> {
    // SAFETY: indexes below the size of the array; raises nothing.
    unsafe {
        (0..sys::pgr_shim_slots_max())
            .filter_map(|index| LocalSlot::of(|out| sys::pgr_shim_slot(index, out)))
            .collect()
    }
}

/// The slot with this name.
#[must_use]
pub fn find(name: &[u8]) -> Option<LocalSlot> {
    all().into_iter().find(|slot| slot.name.as_bytes() == name)
}

/// The slot that this process has acquired.
///
/// # Panics
/// If it has none.
#[must_use]
pub fn acquired() -> LocalSlot {
    // SAFETY: writes to the struct; raises nothing.
    LocalSlot::of(|out| unsafe { sys::pgr_shim_acquired_slot(out) }).expect("a slot is acquired")
}

/// Creates and acquires a failover slot in this database, which waits for open transactions. It
/// lasts only if [`persist`] follows.
pub fn create(name: &CStr, plugin: &CStr) -> Result<()> {
    // SAFETY: C strings; in a transaction without an XID.
    guard::call0(|e| unsafe { sys::pgr_shim_create_slot(name.as_ptr(), plugin.as_ptr(), e) })
}

/// Makes the slot of [`create`] last.
pub fn persist() -> Result<()> {
    // SAFETY: this process has acquired it.
    guard::call0(|e| unsafe { sys::pgr_shim_persist_slot(e) })
}

/// Acquires a slot, even an invalid one. Fails if another process has it.
pub fn acquire(name: &CStr) -> Result<()> {
    // SAFETY: a C string; this process has no slot.
    guard::call0(|e| unsafe { sys::pgr_shim_acquire_slot(name.as_ptr(), e) })
}

/// Releases the acquired slot, if there is one.
pub fn release() -> Result<()> {
    // SAFETY: no lightweight lock is held.
    guard::call0(|e| unsafe { sys::pgr_shim_release_slot(e) })
}

/// Drops the acquired slot.
pub fn drop_acquired() -> Result<()> {
    // SAFETY: this process has acquired one.
    guard::call0(|e| unsafe { sys::pgr_shim_drop_acquired_slot(e) })
}

/// Moves the acquired slot forward to the end of a flushed record.
pub fn advance(lsn: Lsn) -> Result<()> {
    // SAFETY: this process has acquired a valid logical slot.
    guard::call0(|e| unsafe { sys::pgr_shim_advance_slot(lsn, e) })
}

/// Lets the acquired slot decode transactions at PREPARE from an LSN on, or none.
pub fn set_two_phase(from: Option<Lsn>) -> Result<()> {
    // SAFETY: this process has acquired a logical slot.
    guard::call0(|e| unsafe { sys::pgr_shim_set_slot_two_phase(from.unwrap_or(0), e) })
}

/// The values of the rows of the group with this tag. Called in a transaction.
pub fn stored(tag: u32) -> Result<Vec<CString>> {
    // SAFETY: the answer is a list of palloc'd C strings with `length` cells, or null.
    unsafe {
        let list = guard::call(ptr::null_mut(), |out, e| {
            sys::pgr_shim_stored_slots(tag, out, e)
        })?;
        Ok(list::texts(list))
    }
}

/// Adds a row, in the current transaction.
pub fn insert_stored(tag: u32, name: &CStr, value: &CStr) -> Result<()> {
    // SAFETY: C strings; in a transaction.
    guard::call0(|e| unsafe {
        sys::pgr_shim_insert_stored_slot(tag, name.as_ptr(), value.as_ptr(), e)
    })
}

/// Overwrites the value of a row by one of the same length. No rollback undoes that.
pub fn update_stored(tag: u32, name: &CStr, value: &CStr) -> Result<()> {
    // SAFETY: C strings; in a transaction.
    guard::call0(|e| unsafe {
        sys::pgr_shim_update_stored_slot(tag, name.as_ptr(), value.as_ptr(), e)
    })
}

/// Deletes a row, in the current transaction.
pub fn delete_stored(tag: u32, name: &CStr) -> Result<()> {
    // SAFETY: a C string; in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_delete_stored_slot(tag, name.as_ptr(), e) })
}

/// Starts the process that copies a slot, and returns whether it could. Must be called outside of
/// transactions.
pub fn start_copier(database: u32, slot: Gid) -> Result<bool> {
    // SAFETY: the keeper may register workers.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_start_slot_copier(
            Background::SlotCopier.title().as_ptr(),
            Background::SlotCopier.number(),
            database,
            slot.0,
            out,
            e,
        )
    })
}

/// Whether the last process of [`start_copier`] has not ended.
#[must_use]
pub fn copier_runs() -> bool {
    // SAFETY: reads the postmaster's state of a worker.
    unsafe { sys::pgr_shim_slot_copier_runs() }
}

/// Tells that process to end.
pub fn stop_copier() {
    // SAFETY: raises nothing.
    unsafe { sys::pgr_shim_stop_slot_copier() }
}

/// In that process, the slot that it is to copy.
#[must_use]
pub fn copied_slot() -> Gid {
    // SAFETY: called in a background worker.
    Gid(unsafe { sys::pgr_shim_copied_slot() })
}
