//! `pgr log`: finds a group log, and holds it against the data beside it.

use local_group::{LocalGroupError, Result};
use pgr_core::coordinator::message::{self, Message};
use pgr_core::datadir::group_file::{self, State};
use pgr_core::gcs::egcs::inspect::inspect;
use std::fmt::Display;
use std::path::Path;

/// Checks the log in a data directory, in its `pg_group`, or in the folder itself.
pub fn check(dir: &Path, print: bool) -> Result<()> {
    let step = format!("checking {}", dir.display());
    let failed = |why: &dyn Display| LocalGroupError::new(&step, why);
    let dir = dir.canonicalize().map_err(|e| failed(&e))?;
    let within = Path::new(group_file::DIR).join("log");
    let log = if dir.join("PG_VERSION").exists() {
        dir.join(&within)
    } else if dir.ends_with(group_file::DIR) {
        dir.join("log")
    } else {
        dir
    };
    if !log.exists() {
        return Err(failed(
            &"it has no group log: the server is no member of a group",
        ));
    }
    let data = log.ancestors().nth(2).filter(|_| log.ends_with(&within));
    let state = data.map(State::read).transpose();
    let state = state.map_err(|e| failed(&format!("{}: {e}", group_file::NAME)))?;
    let tail = inspect(&log, print, &mut std::io::stdout().lock()).map_err(|e| failed(&e))?;
    let bound = tail.gid_bound(|payload| {
        matches!(message::parse(payload), Ok(Message::Changeset(..)) | Err(_))
    });
    match state.flatten().map(|state| state.gid) {
        Some(gid) if gid > bound => Err(failed(&format!(
            "the data is at GID {gid}, and the log ends at GID {bound} or before: its newest segment is missing, or a new copy has not caught up yet"
        ))),
        _ => Ok(()),
    }
}
