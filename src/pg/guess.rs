//! Work that one server would not do, and of which nobody must be able to tell that it has run.

use super::guard::{self, PgError, Result};
use super::relation::Handle;
use super::sys;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

thread_local! {
    static HAS_SUCCEEDED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `body` in a read-only subtransaction, which is rolled back. It sends no notices, and its
/// scans count neither in statistics nor as reads of a SERIALIZABLE transaction.
///
/// Returns `None` after an error, which the statement will raise by itself if it gets there. Only
/// what comes from outside is passed on: a cancel, or an abort for another transaction.
pub fn attempt<T>(body: impl FnOnce() -> Result<T>) -> Result<Option<T>> {
    // SAFETY: all bytes 0 are valid, and the shim replaces them.
    let outside = guard::call(unsafe { std::mem::zeroed() }, |out, e| unsafe {
        sys::pgr_shim_guess_begin(out, e)
    })?;
    let result = catch_unwind(AssertUnwindSafe(body));
    HAS_SUCCEEDED.set(matches!(result, Ok(Ok(_))));
    // SAFETY: the guess has begun with this.
    let ended = guard::call0(|e| unsafe { sys::pgr_shim_guess_end(&raw const outside, e) });
    HAS_SUCCEEDED.set(false);
    ended?;
    match result.unwrap_or_else(|panic| resume_unwind(panic)) {
        Ok(value) => Ok(Some(value)),
        Err(error) if is_interrupt(&error) => Err(error),
        Err(_) => Ok(None),
    }
}

/// Whether an error is of the class "operator intervention" or "transaction rollback".
fn is_interrupt(error: &PgError) -> bool {
    matches!(&error.sqlstate()[..2], "57" | "40")
}

/// Whether the process is within [`attempt`].
#[must_use]
pub fn is_running() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_is_guessing }
}

/// Whether the subtransaction that is being rolled back is that of a guess without an error.
#[must_use]
pub fn has_succeeded() -> bool {
    HAS_SUCCEEDED.get()
}

/// Whether the keys of an index are compared and hashed without any code of a user.
pub fn is_inert(index: Handle) -> Result<bool> {
    // SAFETY: an open index.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_is_inert_index(index.raw(), out, e)
    })
}
