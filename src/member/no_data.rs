//! `pg_group.no_data`: this server has joined as a witness, and its database is empty.
//!
//! The file decides, not the setting. So no change of the configuration opens the empty database.

use crate::pg::guard::{PgError, Result};
use crate::pg::{guc, shmem};
use crate::process::{databases, starting};
use pgr_core::datadir::group_file::replace;
use pgr_core::datadir::missing::found;
use pgr_core::group_state::MemberRole;
use std::fs;
use std::path::Path;

const NAME: &str = "pg_group.no_data";

/// Makes or removes the file. Called before `pg_group.state` is written, which makes a removal
/// durable.
pub fn set(has_no_data: bool) -> Result<()> {
    let data_dir = Path::new(shmem::DATA_DIR);
    let done = match has_no_data {
        true => replace(data_dir, NAME, &[]),
        false => found(fs::remove_file(data_dir.join(NAME))).map(drop),
    };
    done.map_err(|e| PgError::new("58030", format!("could not change file \"{NAME}\": {e}")))
}

/// What this member is.
pub fn role() -> std::result::Result<MemberRole, String> {
    let exists = Path::new(shmem::DATA_DIR).join(NAME).try_exists();
    match (exists, guc::member_role()) {
        (Err(e), _) => Err(format!("could not look for file \"{NAME}\": {e}")),
        (Ok(true), _) if databases::has_group() => Ok(MemberRole::Witness),
        (Ok(false), MemberRole::Witness) if databases::has_group() || starting::database() != 0 => Err(
            "\"replication_member_role\" is witness, but this server has the data: set it back, and add a witness by \"pgr witness\"".into(),
        ),
        (Ok(_), role) => Ok(role),
    }
}
