//! PREPARE TRANSACTION, and commits that include foreign servers.

use super::commit::pgr_replayed;
use crate::apply;
use crate::pg::guard::{boundary, boundary_nofail};
use crate::pg::relation::{self, Handle};
use crate::pg::{backend, sys};
use crate::utility::{self, classify};
use crate::worker::foreign;
use crate::worker::two_phase::{self, PrepareAction};
use std::ffi::{CStr, c_char, c_void};

/// See postgres_r.h.
#[unsafe(no_mangle)]
pub static mut pgr_prepares: bool = false;
/// See postgres_r.h.
#[unsafe(no_mangle)]
pub static mut pgr_writes_foreign: bool = false;

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_pre_prepare(name: *const c_char, entry: *mut *mut c_void) -> bool {
    // SAFETY: PostgreSQL passes a C string.
    let name = unsafe { CStr::from_ptr(name) };
    let turn = boundary(|| match backend::is_helper() {
        true => apply::two_phase::reserve(name).map(PrepareAction::Now),
        false => two_phase::pre_prepare(name),
    });
    // SAFETY: PostgreSQL passes a place for the entry; the other is a variable of this process.
    unsafe {
        if let PrepareAction::Now(reserved) = turn {
            *entry = reserved.0;
        }
        pgr_replayed = matches!(turn, PrepareAction::Replaced);
        !pgr_replayed
    }
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_prepared() {
    boundary_nofail(two_phase::prepared);
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_foreign_write(rel: sys::Relation) {
    // SAFETY: PostgreSQL passes an open relation.
    let rel = unsafe { Handle::from_raw(rel) };
    if !classify::is_explained_only() {
        boundary(|| foreign::before_write(&relation::name(rel)));
    }
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_before_foreign_commit() {
    boundary(|| utility::before_commit().and_then(|()| foreign::hold()));
}
