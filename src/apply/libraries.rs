//! Answers whether this member has a library of functions.

use crate::changeset::schema::SchemaStep;
use crate::ids::Oid;
use crate::pg::guard::{self, Result};
use crate::pg::{library, shmem};
use crate::worker::detached;
use std::ffi::CStr;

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
        member: shmem::group().me().0,
        since: shmem::order().shown(),
        sqlstate,
        message,
    };
    detached::answer(answer);
    Ok(())
}
