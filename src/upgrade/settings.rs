//! What becomes of a value for a setting that is gone. One that is stored must not stop a server, a
//! login, a function or a restore. One that a client asks for now is refused.

use crate::pg::guard::Result;
use crate::pg::text::c_string;
use crate::pg::{backend, elog, guc, query, sys};
use pgr_core::past::settings;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ffi::CStr;

thread_local! {
    /// The settings of functions about which the session has been warned.
    static TOLD: RefCell<BTreeSet<&'static str>> = const { RefCell::new(BTreeSet::new()) };
}

/// The check hook of such a setting.
pub fn check(name: &str, value: &str, source: sys::GucSource) -> Result<bool> {
    let Some(setting) = settings::find(name).filter(|setting| !setting.honours(value)) else {
        return Ok(true);
    };
    let is_told = match source {
        // Each process reads the files.
        ..=sys::PGC_S_ARGV => backend::is_postmaster(),
        sys::PGC_S_GLOBAL..=sys::PGC_S_DATABASE_USER => backend::is_client(),
        sys::PGC_S_TEST if setting.is_in_dumps => true,
        sys::PGC_S_SESSION if !query::is_set_statement() => {
            backend::is_client() && TOLD.with_borrow_mut(|told| told.insert(setting.name))
        }
        _ => {
            guc::refuse(c"This setting has been removed.", Some(setting.hint));
            return Ok(false);
        }
    };
    if is_told {
        let message = c_string(&format!(
            "setting \"{name}\" has been removed, and its value is ignored"
        ))?;
        elog::warn(&message, c"Reset it where it is stored.", setting.hint)?;
    }
    Ok(true)
}

/// The value that this release behaves as.
#[must_use]
pub fn shown(name: &str) -> &'static CStr {
    settings::find(name)
        .and_then(|setting| setting.value)
        .unwrap_or_default()
}
