//! A resource owner that outlives transactions.

use super::guard::{self, Result};
use super::sys;

/// A resource owner for relations and tuple descriptors that stay open over transactions. It must
/// never own locks or buffer pins, because these end with a transaction.
pub struct Owner(sys::ResourceOwner);

impl Owner {
    /// Creates an owner that owns nothing yet.
    pub fn new() -> Result<Owner> {
        Ok(Owner(make()?))
    }

    /// Runs `f`. This owner then owns everything that `f` opens.
    pub fn within<T>(&self, f: impl FnOnce() -> T) -> T {
        // SAFETY: only the main thread of this process uses the variable. Every call in `f` is
        // guarded, so no longjmp skips the second assignment.
        unsafe {
            let old = sys::CurrentResourceOwner;
            sys::CurrentResourceOwner = self.0;
            let result = f();
            sys::CurrentResourceOwner = old;
            result
        }
    }

    /// Releases everything that it owns. This may happen in the middle of a transaction, which then
    /// inherits its locks.
    pub fn free(self) -> Result<()> {
        // SAFETY: `self` is the only reference to it.
        guard::call0(|e| unsafe { sys::pgr_shim_owner_free(self.0, e) })
    }
}

fn make() -> Result<sys::ResourceOwner> {
    let mut out = std::ptr::null_mut();
    // SAFETY: a plain constructor.
    guard::call0(|e| unsafe { sys::pgr_shim_owner_new(&raw mut out, e) })?;
    Ok(out)
}
