//! Answers whether this member has a library of functions.

use crate::changeset::schema::SchemaStep;
use crate::ids::Oid;
use crate::pg::guard::{self, Result};
use crate::pg::library;
use crate::process::channel::control;
use crate::worker::detached;
use std::ffi::CStr;
use std::sync::atomic::Ordering;

/// Tells all members whether this one has the library.
pub(super) fn answer(task: Oid, name: &CStr) -> Result<()> {
    let has_it = library::exists(name)?;
    let (sqlstate, message) = if has_it {
        (0, c"")
    } else {
        (guard::pack_sqlstate("58P01"), c"there is no such file")
    };
    let answer = SchemaStep::Answer {
        task,
        member: control().member.load(Ordering::Relaxed) as u16,
        since: control().visible.passed(),
        sqlstate,
        message,
    };
    detached::answer(answer);
    Ok(())
}
