//! Functions of libraries, which every member must have.
//!
//! Before a statement ends that creates such functions, all members are asked whether they have the
//! file. It would be too late after COMMIT: there the functions would exist, and fail.

use super::index_builds::others;
use crate::capture::relation::FIRST_NORMAL_OID;
use crate::capture::schema;
use crate::changeset::header::FLAG_SCHEMA;
use crate::changeset::schema::SchemaStep;
use crate::ids::{Gid, Oid};
use crate::pg::guard::{PgError, Result};
use crate::pg::sequence::with_ranges;
use crate::pg::{elog, latch, shmem, sys};
use crate::shmem::index_builds::BuildError;
use crate::shmem::ranges::Ranges;
use crate::worker::detached;
use std::cell::RefCell;
use std::collections::HashSet;
use std::ffi::{CStr, CString};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How often the answers are looked at.
const RECHECK_INTERVAL: Duration = Duration::from_millis(10);
/// A member that applies nothing for this long is not waited for.
const PATIENCE: Duration = Duration::from_secs(10);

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

/// Number for the task of finding a library. Members whose numbers are close never choose the same.
pub(super) fn task(ticket: u64) -> Oid {
    const OF_MEMBER: u32 = 256;
    let member = shmem::group().member.load(Ordering::Relaxed);
    let shares = FIRST_NORMAL_OID / OF_MEMBER - 1;
    Oid((member % shares + 1) * OF_MEMBER + ticket as u32 % OF_MEMBER)
}

fn ask(name: &CStr) -> Result<()> {
    if others().is_empty() {
        return Ok(());
    }
    let ticket = with_ranges(Ranges::ticket);
    let task = task(ticket);
    let sent = detached::send(FLAG_SCHEMA, ticket, |builder, _| {
        builder.schema(SchemaStep::FindLibrary { task, name })
    })?;
    let begun = Instant::now();
    loop {
        let answers = shmem::applied().index_builds.answers(task, Gid::ZERO);
        if let Some(error) = &answers.error {
            return Err(missing(name, error));
        }
        let asked = others().into_iter().filter(|m| m.answers());
        let Some(silent) = asked.map(|m| m.id).find(|id| !answers.built.contains(id)) else {
            return Ok(());
        };
        if begun.elapsed() > PATIENCE {
            let name = name.to_string_lossy();
            let warning = format!(
                "member {silent} of the replication group has not said whether it has library \"{name}\""
            );
            elog::log(sys::WARNING, &warning);
            return Ok(());
        }
        sent.ordered()?;
        latch::sleep_interruptible(
            Some(RECHECK_INTERVAL),
            sys::WAIT_EVENT_REPLICATION_CONSISTENCY,
        )?;
    }
}

fn missing(name: &CStr, error: &BuildError) -> PgError {
    let (name, member) = (name.to_string_lossy(), error.member);
    PgError::new(
        "58P01",
        format!("member {member} of the replication group lacks library \"{name}\""),
    )
    .detail(format!("It says: {}.", error.message))
    .hint("Install the same packages on all members, then try again.")
}
