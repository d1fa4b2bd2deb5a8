//! Functions of libraries, which every member must have.
//!
//! Before a statement ends that creates such functions, all members are asked whether they have the
//! file. It would be too late after COMMIT: there the functions would exist, and fail.

use crate::capture::schema;
use crate::pg::guard::{PgError, Result};
use crate::process::view::others;
use crate::worker::detached;
use crate::worker::inquiry::{self, Silence};
use pgr_core::changeset::schema::SchemaStep;
use pgr_core::shmem::answers::Answer;
use std::cell::RefCell;
use std::collections::HashSet;
use std::ffi::{CStr, CString};

thread_local! {
    /// Libraries that all members had when this session asked.
    static KNOWN: RefCell<HashSet<CString>> = RefCell::default();
}

/// Called at the end of a statement that changes the schema. Fails if a member lacks a library of
/// the functions that it created.
pub fn check() -> Result<()> {
    for name in schema::take_libraries() {
        if !KNOWN.with_borrow(|known| known.contains(&name)) {
            ask(&name)?;
            KNOWN.with_borrow_mut(|known| known.insert(name));
        }
    }
    Ok(())
}

/// Fails if another member that is online lacks this library.
pub(super) fn ask(name: &CStr) -> Result<()> {
    if others().is_empty() {
        return Ok(());
    }
    let sent = detached::send_schema(SchemaStep::FindLibrary {
        task: inquiry::TASK,
        name,
    })?;
    let whether = format!("it has library \"{}\"", name.to_string_lossy());
    let poll = inquiry::ask(&sent, Silence::Consents(inquiry::LOOKUP_TIMEOUT, &whether))?;
    poll.objection()
        .map_or(Ok(()), |error| Err(missing(name, error)))
}

fn missing(name: &CStr, error: &Answer) -> PgError {
    let (name, member) = (name.to_string_lossy(), error.member);
    PgError::new(
        "58P01",
        format!("member {member} of the replication group lacks library \"{name}\""),
    )
    .detail(format!("It says: {}.", error.message))
    .hint("Install the same packages on all members, then try again.")
}
