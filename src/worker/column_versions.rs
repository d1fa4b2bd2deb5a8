//! Gives columns their versions ([`pgr_core::column_version`]).

use super::errors::closed;
use super::{barrier, trips};
use crate::capture::scope::{self, Scope};
use crate::pg::guard::Result;
use crate::pg::{backend, shmem};
use crate::process::starting::{self, StartStage};
use crate::process::{databases, membership};
use pgr_core::column_version::{self, Range};
use pgr_core::shmem::trips::Purpose;
use std::cell::RefCell;
use std::mem::ManuallyDrop;
use std::time::Instant;

thread_local! {
    static RANGE: ManuallyDrop<RefCell<Range>> = ManuallyDrop::default();
}

/// A relation whose columns get a version.
#[derive(Clone, Copy, Debug)]
pub struct Relation {
    /// Its OID.
    pub oid: u32,
    /// Whether no other server will see it.
    pub is_own: bool,
    /// Whether this transaction has created it.
    pub is_new: bool,
    /// The highest version that its columns have.
    pub highest: u64,
}

/// Whether columns get versions on this server.
#[must_use]
pub fn are_given() -> bool {
    shmem::try_shared().is_none() || !databases::has_group() || shmem::group().has_column_versions()
}

/// Called before a statement that may change columns.
pub fn statement_begins() {
    RANGE.with(|range| range.borrow_mut().statement_begins());
}

/// The next version for a relation, on a server that is at this position in its WAL.
pub fn next(relation: Relation, position: u64) -> Result<u64> {
    if relation.is_own || !come_from_group() {
        return Ok(column_version::local(position, relation.highest));
    }
    loop {
        let take = |range: &mut Range| range.take(relation.oid, relation.is_new, relation.highest);
        if let Some(version) = RANGE.with(|range| take(&mut range.borrow_mut())) {
            return Ok(version);
        }
        let since = Instant::now();
        let first = barrier::column_versions(relation.highest)?.ok_or_else(closed)?;
        trips::note(Purpose::Columns, 1, since);
        RANGE.with(|range| range.replace(Range::new(first)));
    }
}

/// Whether other members get this process's changes of catalogs. A group that is being formed can't
/// answer yet, and has no other member.
fn come_from_group() -> bool {
    shmem::try_shared().is_some()
        && membership::enabled()
        && shmem::group().has_column_versions()
        && starting::stage() != StartStage::Forming
        && !backend::is_helper()
        && scope::current() != Scope::Local
}
