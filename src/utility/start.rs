//! Statements that decide which databases a group replicates.

use super::databases::replicate_new;
use crate::commands::{add_database, local_objects, start_stop};
use crate::pg::guard::{PgError, Result};
use crate::pg::shmem;
use crate::pg::text::c_string;
use crate::process::databases;
use crate::process::founding::Founding;
use crate::worker::errors;
use std::ffi::CStr;

/// ALTER SYSTEM START REPLICATION IN GROUP `group` [USING `gcs`].
pub fn server(group: &CStr, gcs: Option<&CStr>) -> Result<()> {
    start_stop::privileged("start")?;
    let _founding = founding()?;
    add_database::add_all(group, gcs)?;
    finish()
}

/// ALTER DATABASE `name` START REPLICATION IN GROUP `group` [USING `gcs`]. The other databases that
/// exist stay local.
pub fn database(name: &CStr, group: &CStr, gcs: Option<&CStr>, top_level: bool) -> Result<()> {
    start_stop::privileged("start")?;
    let _founding = founding()?;
    if !start_stop::start(name, group, gcs, top_level)? {
        add_database::add_current()?;
    }
    finish()
}

/// ALTER SYSTEM UPDATE REPLICATION: lets the group replicate all databases that it can.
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
    add_database::add_all(&c_string(shmem::group().group_name.get().as_bytes())?, None)?;
    finish()
}

fn founding() -> Result<Option<Founding>> {
    let may_add =
        shmem::try_shared().is_some() && (!databases::has_group() || start_stop::is_alone());
    may_add.then(Founding::begin).transpose()
}

fn finish() -> Result<()> {
    replicate_new()?;
    local_objects::warn()
}
