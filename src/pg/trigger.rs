//! Triggers that a helper fires.

use super::guard::{self, PgError, Result};
use super::relation::{Handle, Tuple};
use super::{guc, sys};
use std::ffi::{CStr, c_int};
use std::ptr;

/// Whether a trigger fires before or after its event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum When {
    /// The trigger fires before the event.
    Before,
    /// The trigger fires after the event.
    After,
}

/// The event for which triggers fire.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// A row is inserted.
    Insert(Tuple),
    /// A row is updated.
    Update {
        /// The old version.
        old: Tuple,
        /// The new version.
        new: Tuple,
        /// Marks the columns that differ.
        changed: &'a [bool],
    },
    /// A row is deleted.
    Delete(Tuple),
    /// The table is truncated.
    Truncate,
}

impl Event<'_> {
    fn bits(self, when: When) -> u32 {
        let (operation, level) = match self {
            Event::Insert(_) => (sys::TRIGGER_EVENT_INSERT, sys::TRIGGER_EVENT_ROW),
            Event::Update { .. } => (sys::TRIGGER_EVENT_UPDATE, sys::TRIGGER_EVENT_ROW),
            Event::Delete(_) => (sys::TRIGGER_EVENT_DELETE, sys::TRIGGER_EVENT_ROW),
            Event::Truncate => (sys::TRIGGER_EVENT_TRUNCATE, 0),
        };
        let when = match when {
            When::Before => sys::TRIGGER_EVENT_BEFORE,
            When::After => sys::TRIGGER_EVENT_AFTER,
        };
        operation | level | when
    }
}

/// Whether an open relation has row triggers that fire where changes are applied. With `truncate`,
/// looks for TRUNCATE triggers instead.
#[must_use]
pub fn is_fired(rel: Handle, truncate: bool) -> bool {
    // SAFETY: an open relation; nothing is allocated.
    unsafe { sys::pgr_shim_has_triggers(rel.raw(), truncate) }
}

/// The triggers of an open relation, as defined now. They are freed at the end of the transaction
/// at the latest.
pub struct Triggers(*mut sys::PgrTriggers);

impl Triggers {
    /// Must be called in a transaction, at its top level.
    pub fn open(rel: Handle) -> Result<Triggers> {
        // SAFETY: an open relation, which stays open.
        let triggers = guard::call(ptr::null_mut(), |out, e| unsafe {
            sys::pgr_shim_triggers_open(rel.raw(), out, e)
        })?;
        Ok(Triggers(triggers))
    }

    /// Must be called in the same transaction.
    pub fn close(self) -> Result<()> {
        // SAFETY: made by open(), used no more.
        guard::call0(|e| unsafe { sys::pgr_shim_triggers_close(self.0, e) })
    }

    /// The numbers of the triggers that fire, in their order. `replay` says that the transaction
    /// has already run on this server.
    pub fn fired(
        &self,
        event: Event<'_>,
        when: When,
        replay: bool,
    ) -> impl Iterator<Item = i32> + use<> {
        let (triggers, event) = (self.0, event.bits(when));
        // SAFETY: live triggers.
        let count = unsafe { sys::pgr_shim_triggers_count(triggers) };
        // SAFETY: live triggers, and `n` is below their number.
        (0..count)
            .filter(move |n| unsafe { sys::pgr_shim_trigger_is_for(triggers, *n, event, replay) })
    }

    /// OID and name of a trigger.
    #[must_use]
    pub fn name(&self, n: i32) -> (u32, String) {
        // SAFETY: live triggers, and `n` is a number from `fired`.
        let (oid, name) = unsafe {
            (
                sys::pgr_shim_trigger_oid(self.0, n),
                CStr::from_ptr(sys::pgr_shim_trigger_name(self.0, n)),
            )
        };
        (oid, name.to_string_lossy().into_owned())
    }

    /// Fires a trigger, in a subtransaction and as the table's owner. It may take as long as
    /// `replication_trigger_timeout`. If it fails, returns its error; these triggers must then be
    /// opened again.
    pub fn fire(&self, n: i32, event: Event<'_>, when: When) -> Result<Option<PgError>> {
        let bits = event.bits(when);
        let limit = guc::trigger_timeout().map_or(0, |t| t.as_millis() as c_int);
        let (old, new, changed) = match event {
            Event::Insert(new) => (ptr::null_mut(), new.0, ptr::null()),
            Event::Update { old, new, changed } => (old.0, new.0, changed.as_ptr()),
            Event::Delete(old) => (old.0, ptr::null_mut(), ptr::null()),
            Event::Truncate => (ptr::null_mut(), ptr::null_mut(), ptr::null()),
        };
        // SAFETY: tuples of the relation, and a flag for each of its columns, alive during the
        // call.
        let failure = guard::call(ptr::null_mut(), |out, e| unsafe {
            sys::pgr_shim_trigger_fire(self.0, n, bits, old, new, changed, limit, out, e)
        })?;
        // SAFETY: null, or a copy in the current memory context.
        Ok((!failure.is_null()).then(|| unsafe { PgError::caught(failure) }))
    }
}

/// Copies a row into the current memory context.
pub fn copy(tuple: Tuple) -> Result<Tuple> {
    let mut out = Tuple(ptr::null_mut());
    // SAFETY: a live tuple.
    guard::call0(|e| unsafe { sys::pgr_shim_copy_tuple(tuple.0, &raw mut out.0, e) })?;
    Ok(out)
}

/// Whether this trigger also fires if a helper applies the transaction in its session's place.
/// `outer` says so of the trigger in which it is called.
///
/// # Safety
/// `data` must be what PostgreSQL is about to call the trigger with.
#[must_use]
pub unsafe fn is_redone(data: *const sys::TriggerData, outer: bool) -> bool {
    // SAFETY: the caller guarantees `data`; nothing is allocated.
    unsafe { sys::pgr_shim_is_redone(data, outer) }
}
