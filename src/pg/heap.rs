//! Rows as capture and apply use them: values, slots, and operations of the heap.

use super::guard::{self, Result, internal};
use super::relation::{Handle, HashProc, Tuple};
use super::{sys, tuple};
use pgr_core::changeset::entry::TruncateOptions;
use pgr_core::writeset::hash::{Hashing, VALUE_SEED};
use smallvec::SmallVec;
use std::ffi::{CStr, c_int};

/// A tuple table slot. It is valid until it is dropped, or until its memory context is deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(transparent)]
pub struct Slot(pub(super) *mut sys::TupleTableSlot);

impl Slot {
    /// Wraps a slot of PostgreSQL.
    ///
    /// # Safety
    /// The slot must live as long as this value is used.
    #[must_use]
    pub unsafe fn from_raw(slot: *mut sys::TupleTableSlot) -> Slot {
        Slot(slot)
    }
}

/// The snapshot of a transaction. It is valid until the transaction ends or takes another snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(transparent)]
pub struct Snapshot(pub(super) sys::Snapshot);

/* ---------------- memory ---------------- */

/// A memory context of this library. Dropping it frees everything in it.
pub struct Context(sys::MemoryContext);

impl Context {
    /// Creates a context under CacheMemoryContext, which lives as long as the process.
    pub fn under_cache(name: &'static CStr) -> Result<Context> {
        Self::new(true, name)
    }

    /// Creates a context under TopMemoryContext, for working memory that is reset after each use.
    pub fn scratch(name: &'static CStr) -> Result<Context> {
        Self::new(false, name)
    }

    fn new(under_cache: bool, name: &'static CStr) -> Result<Context> {
        let mut out = std::ptr::null_mut();
        // SAFETY: `name` is static, as MemoryContextCreate requires.
        guard::call0(|e| unsafe {
            sys::pgr_shim_context_new(under_cache, name.as_ptr(), &raw mut out, e)
        })?;
        Ok(Context(out))
    }

    /// Runs `f` with this context as CurrentMemoryContext.
    pub fn within<T>(&self, f: impl FnOnce() -> T) -> T {
        // SAFETY: only the main thread of this process uses the variable. No longjmp leaves `f`,
        // because every call in it is guarded.
        unsafe {
            let old = sys::CurrentMemoryContext;
            sys::CurrentMemoryContext = self.0;
            let result = f();
            sys::CurrentMemoryContext = old;
            result
        }
    }

    /// Frees everything in the context.
    pub fn reset(&self) {
        // SAFETY: a live context; freeing doesn't raise.
        unsafe { sys::MemoryContextReset(self.0) }
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: a live context that nobody else deletes; freeing doesn't raise.
        unsafe { sys::MemoryContextDelete(self.0) }
    }
}

/// Called when a transaction has ended, and so has no row locks.
pub fn forget_row_locks() {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_locks_later_versions = false };
}

/* ---------------- values ---------------- */

/// Hash of a value, by the extended hash function of its type.
pub fn hash(
    function: HashProc,
    collation: u32,
    value: sys::Datum,
    hashing: Hashing,
) -> Result<u64> {
    let mut out = 0;
    // SAFETY: the function lives in the type cache; `value` is of its type.
    let call = |e| unsafe {
        sys::pgr_shim_hash(function.0, collation, value, VALUE_SEED, &raw mut out, e)
    };
    with_hashing(hashing, || guard::call0(call))?;
    Ok(out)
}

/// The exact hash of an integer of any size.
#[must_use]
pub fn hash_integer(value: i64) -> u64 {
    // SAFETY: plain integers; the function raises no error.
    let call = || unsafe { sys::pgr_shim_hash_integer(value, VALUE_SEED) };
    with_hashing(Hashing::Exact, call)
}

fn with_hashing<T>(hashing: Hashing, hash: impl FnOnce() -> T) -> T {
    // SAFETY: a variable of this process, which has one thread.
    let set = |seed| unsafe { (&raw mut sys::pgr_key_seed).replace(seed) };
    let outer = set(match hashing {
        Hashing::Exact => VALUE_SEED,
        Hashing::Stock => 0,
    });
    let result = hash();
    set(outer);
    result
}

/// Fetches a value that is stored out of line. Returns its bytes, still compressed if they were, in
/// the current memory context.
pub fn detoast<'a>(pointer: &[u8]) -> Result<&'a [u8]> {
    let mut out = std::ptr::null_mut();
    // SAFETY: `pointer` is a whole varlena; detoasting doesn't write to it.
    guard::call0(|e| unsafe {
        sys::pgr_shim_detoast(pointer.as_ptr().cast_mut().cast(), &raw mut out, e)
    })?;
    // SAFETY: a varlena in line with a four-byte header; the length comes from it.
    unsafe {
        let head = std::slice::from_raw_parts(out.cast::<u8>(), 4);
        let len = pgr_core::row::layout::varlena_len(head).unwrap_or(4);
        Ok(std::slice::from_raw_parts(out.cast::<u8>(), len))
    }
}

/// The content of a value without its header, however it is stored. It lies in the current memory
/// context.
pub fn flat(value: &[u8]) -> Result<&[u8]> {
    let mut out = std::ptr::null_mut();
    // SAFETY: `value` is a whole varlena; detoasting doesn't write to it.
    guard::call0(|e| unsafe {
        sys::pgr_shim_flat(value.as_ptr().cast_mut().cast(), &raw mut out, e)
    })?;
    // SAFETY: a varlena with a four-byte header, neither compressed nor out of line. The header has
    // its length.
    unsafe {
        let head = std::slice::from_raw_parts(out.cast::<u8>(), 4);
        let len = pgr_core::row::layout::varlena_len(head).unwrap_or(4);
        Ok(std::slice::from_raw_parts(out.cast::<u8>().add(4), len - 4))
    }
}

/// The row with all `natts` columns that its table has now. It is a copy if the row is older than
/// the newest column.
pub fn expand(tuple: Tuple, rel: Handle, natts: usize) -> Result<Tuple> {
    if tuple::row(tuple).natts >= natts {
        return Ok(tuple);
    }
    let mut out = Tuple(std::ptr::null_mut());
    // SAFETY: a tuple of this relation.
    guard::call0(|e| unsafe { sys::pgr_shim_expand_tuple(tuple.0, rel.raw(), &raw mut out.0, e) })?;
    Ok(out)
}

/// The row of a slot as a heap tuple, which belongs to the slot.
pub fn slot_tuple(slot: Slot) -> Result<Tuple> {
    let mut out = Tuple(std::ptr::null_mut());
    // SAFETY: a live slot.
    guard::call0(|e| unsafe { sys::pgr_shim_slot_tuple(slot.0, &raw mut out.0, e) })?;
    Ok(out)
}

/* ---------------- slots ---------------- */

/// Creates a slot for heap tuples in memory.
pub fn slot_new(rel: Handle) -> Result<Slot> {
    let mut out = Slot(std::ptr::null_mut());
    // SAFETY: an open relation.
    guard::call0(|e| unsafe { sys::pgr_shim_slot_new(rel.raw(), &raw mut out.0, e) })?;
    Ok(out)
}

/// Creates a slot for tuples in buffers.
pub fn slot_new_buffered(rel: Handle) -> Result<Slot> {
    let mut out = Slot(std::ptr::null_mut());
    // SAFETY: an open relation.
    guard::call0(|e| unsafe { sys::pgr_shim_slot_new_buffered(rel.raw(), &raw mut out.0, e) })?;
    Ok(out)
}

/// Frees a slot.
pub fn slot_drop(slot: Slot) -> Result<()> {
    // SAFETY: made by `slot_new`, and not used after this.
    guard::call0(|e| unsafe { sys::pgr_shim_slot_drop(slot.0, e) })
}

/// Makes a slot point to a tuple. The caller keeps the tuple.
pub fn slot_store(slot: Slot, tuple: Tuple) -> Result<()> {
    // SAFETY: the tuple outlives the slot's use of it.
    guard::call0(|e| unsafe { sys::pgr_shim_slot_store(slot.0, tuple.0, e) })
}

/// Empties a slot.
pub fn slot_clear(slot: Slot) -> Result<()> {
    // SAFETY: a live slot.
    guard::call0(|e| unsafe { sys::pgr_shim_slot_clear(slot.0, e) })
}

/// Position of a slot's row in the heap.
#[must_use]
pub fn slot_tid(slot: Slot) -> sys::ItemPointerData {
    // SAFETY: a live slot.
    unsafe { (*slot.0).tts_tid }
}

/// The page of a position.
#[must_use]
pub fn block_of(tid: sys::ItemPointerData) -> u32 {
    u32::from(tid.ip_blkid.bi_hi) << 16 | u32::from(tid.ip_blkid.bi_lo)
}

/* ---------------- the heap ---------------- */

/// Inserts a row. Its position is then in `t_self`.
pub fn insert(rel: Handle, tuple: Tuple, cid: u32) -> Result<()> {
    // SAFETY: a tuple of this relation in writable memory.
    guard::call0(|e| unsafe { sys::pgr_shim_heap_insert(rel.raw(), tuple.0, cid, e) })
}

/// Whether a rollback would remove the file of a relation.
pub fn has_new_file(rel: Handle) -> Result<bool> {
    // SAFETY: an open relation.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_has_new_file(rel.raw(), out, e)
    })
}

/// Like [`insert_many`], for rows that every snapshot sees, and that show this `xmin`. No rollback
/// removes them from a file that stays.
pub fn insert_frozen(rel: Handle, slots: &mut [Slot], cid: u32, xmin: u32) -> Result<()> {
    let (first, count) = (slots.as_mut_ptr().cast(), slots.len() as c_int);
    // SAFETY: the slots are alive, and their number is right.
    guard::call0(|e| unsafe { sys::pgr_shim_insert_frozen(rel.raw(), first, count, cid, xmin, e) })
}

/// Inserts many rows. Their positions are then in the slots.
pub fn insert_many(rel: Handle, slots: &mut [Slot], cid: u32) -> Result<()> {
    // SAFETY: the slots are alive, and their number is right.
    guard::call0(|e| unsafe {
        sys::pgr_shim_heap_multi_insert(
            rel.raw(),
            slots.as_mut_ptr().cast(),
            slots.len() as c_int,
            cid,
            e,
        )
    })
}

/// Result of an update or delete.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The row was changed.
    Done,
    /// Another transaction has changed or deleted the row, and has committed.
    Moved,
    /// This transaction has changed or deleted the row after its snapshot.
    Own,
}

/// The indexes in which an update needs new entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Indexes {
    /// None, because it was a HOT update.
    None,
    /// All indexes.
    All,
    /// Only indexes that summarize blocks, such as BRIN.
    Summarizing,
}

fn outcome(result: sys::TM_Result) -> Result<Outcome> {
    match result {
        sys::TM_Ok => Ok(Outcome::Done),
        sys::TM_Updated | sys::TM_Deleted => Ok(Outcome::Moved),
        sys::TM_SelfModified => Ok(Outcome::Own),
        other => Err(internal(format!("row can't be changed: TM_Result {other}"))),
    }
}

fn needed(indexes: sys::TU_UpdateIndexes) -> Indexes {
    match indexes {
        sys::TU_All => Indexes::All,
        sys::TU_Summarizing => Indexes::Summarizing,
        _ => Indexes::None,
    }
}

/// A value for each of the rows that are written together. Those of small transactions need no
/// allocation.
pub type PerRow<T> = SmallVec<T, 4>;

/// Result of updating many rows.
pub struct Updated {
    /// For each updated row, in order, the indexes that need a new entry.
    pub indexes: PerRow<Indexes>,
    /// `Done` if all rows were updated; otherwise the reason why the next one was not.
    pub outcome: Outcome,
}

/// Replaces the rows at `old` by `new`, in order. Waits for transactions that have them locked.
/// `is_exclusive` says which of them take the lock of a changed key in any case. Allocates in the
/// current memory context.
pub fn update_many(
    rel: Handle,
    old: &mut [sys::ItemPointerData],
    new: &[Tuple],
    is_exclusive: impl Fn(usize) -> bool,
    cid: u32,
) -> Result<Updated> {
    assert_eq!(old.len(), new.len());
    let mut updated = Updated {
        indexes: PerRow::new(),
        outcome: Outcome::Done,
    };
    for (row, (tid, tuple)) in old.iter_mut().zip(new).enumerate() {
        let (exclusive, mut indexes) = (is_exclusive(row), sys::TU_None);
        // SAFETY: a tuple of this relation in writable memory.
        updated.outcome = outcome(guard::call(sys::TM_Ok, |result, e| unsafe {
            let indexes = &raw mut indexes;
            sys::pgr_shim_heap_update(rel.raw(), tid, tuple.0, cid, exclusive, indexes, result, e)
        })?)?;
        if updated.outcome != Outcome::Done {
            break;
        }
        updated.indexes.push(needed(indexes));
    }
    Ok(updated)
}

/// Deletes the row at `tid`. Waits for transactions that have it locked. `leaves` says that the row
/// moves to another partition; transactions that wait for the row learn this.
pub fn delete(
    rel: Handle,
    mut tid: sys::ItemPointerData,
    cid: u32,
    leaves: bool,
) -> Result<Outcome> {
    let mut result = sys::TM_Ok;
    // SAFETY: an open relation.
    guard::call0(|e| unsafe {
        sys::pgr_shim_heap_delete(rel.raw(), &raw mut tid, cid, leaves, &raw mut result, e)
    })?;
    outcome(result)
}

/// Copies a row and replaces some columns. The copy lies in the current memory context.
pub fn modify(
    tuple: Tuple,
    rel: Handle,
    values: &mut [sys::Datum],
    nulls: &mut [bool],
    replace: &mut [bool],
) -> Result<Tuple> {
    let mut out = Tuple(std::ptr::null_mut());
    // SAFETY: the caller's slices have an element for each column.
    guard::call0(|e| unsafe {
        sys::pgr_shim_modify_tuple(
            tuple.0,
            rel.raw(),
            values.as_mut_ptr(),
            nulls.as_mut_ptr(),
            replace.as_mut_ptr(),
            &raw mut out.0,
            e,
        )
    })?;
    Ok(out)
}

/// Truncates relations together, under ACCESS EXCLUSIVE locks. This process may not have them open.
pub fn truncate(relations: &[u32], options: TruncateOptions) -> Result<()> {
    let (first, n) = (relations.as_ptr(), relations.len() as c_int);
    // SAFETY: the slice has this many OIDs.
    guard::call0(|e| unsafe {
        sys::pgr_shim_truncate(first, n, options.cascade, options.restart_identity, e)
    })
}

/// Fetches the row at `tid` into a buffered slot, whether it is committed or not. Returns false if
/// there is none.
pub fn fetch(rel: Handle, mut tid: sys::ItemPointerData, slot: Slot) -> Result<bool> {
    let mut found = false;
    // SAFETY: an open relation and a live slot.
    guard::call0(|e| unsafe {
        sys::pgr_shim_fetch(rel.raw(), &raw mut tid, slot.0, &raw mut found, e)
    })?;
    Ok(found)
}

/* ---------------- a table's owner ---------------- */

/// Runs `f` as the owner of `rel`, in a restricted security context with a fixed search_path. This
/// is because `f` may call functions that the owner wrote. After an error, the end of the
/// transaction restores the user.
pub fn as_owner<T>(rel: Handle, f: impl FnOnce() -> Result<T>) -> Result<T> {
    let mut saved = sys::PgrUser::default();
    // SAFETY: an open relation.
    guard::call0(|e| unsafe { sys::pgr_shim_become_owner(rel.raw(), &raw mut saved, e) })?;
    let result = f()?;
    // SAFETY: `saved` was filled in just before.
    guard::call0(|e| unsafe { sys::pgr_shim_become_self(&raw const saved, e) })?;
    Ok(result)
}
