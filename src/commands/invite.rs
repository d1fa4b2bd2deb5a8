//! The SQL function that invites a server to the group.

use super::stat::{Rows, null, some};
use crate::member::{backup, site};
use crate::pg::guard::{PgError, Result};
use crate::pg::{backend, shmem, sys};
use crate::process::databases;
use std::path::Path;

/// `pg_replication_copy_start`. Stored catalogs fix its columns, so two of them stay empty.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn invite(call: sys::FunctionCallInfo) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let mut rows = unsafe { Rows::begin(call) }?;
    if !backend::is_superuser() {
        let message = "permission denied to invite a server to the replication group";
        return Err(PgError::new("42501", message).detail("Only a superuser may do that."));
    }
    if !databases::has_group() {
        return Err(PgError::new(
            "55000",
            "this server is no member of a replication group",
        ));
    }
    let secret = site::secret_file().map_err(|why| PgError::new("55000", why))?;
    rows.add(&[
        some(shmem::group().group_name.get()),
        some(shmem::group().id().0.cast_signed()),
        some(shmem::group().level()),
        some(shmem::order().shown()),
        some(String::new()),
        some(String::new()),
        some(backup::invite(Path::new(&secret))?),
    ])?;
    Ok(null())
}
