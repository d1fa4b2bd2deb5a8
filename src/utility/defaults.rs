//! Statements that change what a group replicates, and how.

use super::databases::make;
use crate::capture::transaction as captured;
use crate::commands::{add_database, local_objects, set_locks, start_stop};
use crate::member::databases::Change;
use crate::pg::guard::{PgError, Result};
use crate::pg::text::c_string;
use crate::pg::{elog, shmem};
use crate::process::databases;
use crate::process::founding::Founding;
use crate::worker::errors;
use pgr_core::mode::Release;
use std::ffi::CStr;

/// ALTER SYSTEM START REPLICATION IN GROUP `group` [USING `gcs`].
pub fn start_server(group: &CStr, gcs: Option<&CStr>) -> Result<()> {
    start_stop::privileged("start")?;
    let may_add = shmem::try_shared().is_some()
        && (!databases::has_group() || start_stop::is_alone() && !databases::is_whole_server());
    let _founding = may_add.then(Founding::begin).transpose()?;
    replicate_all(group, gcs)
}

fn replicate_all(group: &CStr, gcs: Option<&CStr>) -> Result<()> {
    add_database::add_all(group, gcs)?;
    if !shmem::group().all_run(Release::V0_3) {
        return Err(not_yet("replicate new databases"));
    }
    if !databases::is_whole_server() {
        captured::announce()?;
        make(&Change::AddFuture {}, captured::now())?;
    }
    local_objects::warn()
}

/// ALTER SYSTEM UPDATE REPLICATION: gives the group all that a new one has. Each step can be
/// repeated. A new default that changes behaviour gets its step here.
pub fn update() -> Result<()> {
    start_stop::privileged("update")?;
    if !databases::has_group() {
        return Err(
            PgError::new("55000", "this server is no member of a replication group")
                .hint("ALTER SYSTEM START REPLICATION begins one."),
        );
    }
    if !shmem::group().is_open() {
        return Err(errors::closed());
    }
    if !shmem::group().all_run(Release::V0_5) {
        return Err(not_yet("update the replication group"));
    }
    replicate_all(&c_string(shmem::group().group_name.get().as_bytes())?, None)?;
    set_locks::switch(true)?;
    let had_group_xids = shmem::lock_state().mode().has_group_xids();
    set_locks::update()?;
    if had_group_xids {
        return Ok(());
    }
    elog::warn(
        c"transaction IDs are now the same on all members of the replication group",
        c"New IDs are higher than all that were stored before. A stored ID stays that of its member, and a row keeps another xmin on each member until it is updated.",
        c"Readers of stored IDs skip the rows of transactions that were open during this statement. To keep the IDs of members in a database, turn \"replication_group_xids\" off there.",
    )
}

fn not_yet(what: &str) -> PgError {
    PgError::new("0A000", format!("cannot {what} yet"))
        .hint("Try again when all members run this release.")
}
