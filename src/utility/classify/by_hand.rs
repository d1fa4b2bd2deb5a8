//! INSERT, UPDATE, DELETE and MERGE on system catalogs. What they do is captured as a schema
//! change.

use super::nodes::{cells, node};
use crate::capture::scope::{self, Scope};
use crate::pg::guard::{PgError, Result, boundary, boundary_nofail};
use crate::pg::sys;
use crate::process::membership;
use pgr_core::ids::FIRST_NORMAL_OID;

/// Sets `ExecutorRun_hook`. Runs in the postmaster before any library can set it.
pub(super) fn install() {
    // SAFETY: the process has one thread, and the hook is not set yet.
    unsafe { sys::ExecutorRun_hook = Some(executor_run) };
}

/// PostgreSQL may raise an error while it runs the query. So no Rust value with a destructor may be
/// alive then.
unsafe extern "C" fn executor_run(
    query: *mut sys::QueryDesc,
    direction: sys::ScanDirection,
    count: u64,
) {
    super::explain::reset();
    let has_scope = membership::enabled() && boundary(|| begin(query));
    // SAFETY: all arguments are passed on unchanged.
    unsafe { sys::standard_ExecutorRun(query, direction, count) };
    if has_scope {
        boundary_nofail(scope::end);
    }
}

fn begin(query: *const sys::QueryDesc) -> Result<bool> {
    if scope::current() == Scope::Schema {
        return Ok(false);
    }
    // SAFETY: PostgreSQL passes a query that is ready to run.
    match changed(unsafe { &*(*query).plannedstmt }) {
        // Maintenance runs queries of users, in event triggers and in functions of indexes.
        Changed::NoCatalog if scope::current() == Scope::Local => {
            scope::begin(Scope::Open);
            return Ok(true);
        }
        Changed::NoCatalog => return Ok(false),
        Changed::Catalog => {}
        // Members have other files, so they could not follow.
        Changed::File => {
            return Err(PgError::new(
                "0A000",
                "cannot modify column \"relfilenode\" in a replicated database",
            )
            .hint("Use the statement that makes this change."));
        }
    }
    scope::check_schema_change()?;
    scope::begin(Scope::Schema);
    Ok(true)
}

/// What a query changes; the gravest is the greatest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Changed {
    NoCatalog,
    Catalog,
    /// It chooses the file of a relation.
    File,
}

fn changed(plan: &sys::PlannedStmt) -> Changed {
    let file = sys::Anum_pg_class_relfilenode as i32 - sys::FirstLowInvalidHeapAttributeNumber;
    // SAFETY: result relations are positions in the range table, and an entry of that has the
    // position of its permissions. Both count from 1. `bms_is_member` raises only for a negative
    // number.
    let of = |result: &sys::ListCell| unsafe {
        let nth = |list, position: usize| cells(list)[position - 1].ptr_value.cast();
        let entry = node::<sys::RangeTblEntry>(nth(plan.rtable, result.int_value as usize));
        if entry.relid >= FIRST_NORMAL_OID {
            return Changed::NoCatalog;
        }
        if entry.relid == sys::RelationRelationId && entry.perminfoindex != 0 {
            let columns =
                node::<sys::RTEPermissionInfo>(nth(plan.permInfos, entry.perminfoindex as usize));
            if sys::bms_is_member(file, columns.insertedCols)
                || sys::bms_is_member(file, columns.updatedCols)
            {
                return Changed::File;
            }
        }
        Changed::Catalog
    };
    cells(plan.resultRelations)
        .iter()
        .map(of)
        .max()
        .unwrap_or(Changed::NoCatalog)
}
