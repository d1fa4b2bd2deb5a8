//! The query that a session runs, and queries of this library's own.

use super::guard::{self, Result};
use super::sys;
use super::text::c_string;
use std::ffi::{CStr, CString};

/// Runs a statement that changes the system's own objects, in the current transaction.
pub fn system(sql: &CStr) -> Result<()> {
    // SAFETY: a C string.
    guard::call0(|e| unsafe { sys::pgr_shim_system_sql(sql.as_ptr(), e) })
}

/// Runs several statements that change the system's own objects. If one of them fails, none has an
/// effect, and the transaction can go on.
pub fn system_apart(sql: &str) -> Result<()> {
    let sql = c_string(sql)?;
    // SAFETY: a C string.
    guard::call0(|e| unsafe { sys::pgr_shim_system_sql_apart(sql.as_ptr(), e) })
}

/// The first column of a query's first row, as text. `None` if there is no row, or if it is null.
pub fn first(sql: &str) -> Result<Option<String>> {
    let text = first_bytes(sql.as_bytes(), None)?;
    Ok(text.map(|text| text.to_string_lossy().into_owned()))
}

/// Like [`first`], with the query and its answer in the encoding of the database. If the query
/// reads a user's `table`, the planner evaluates the constant parts of its indexes and statistics,
/// and does that with the rights of its owner.
pub fn first_bytes(sql: &[u8], table: Option<u32>) -> Result<Option<CString>> {
    let sql = c_string(sql)?;
    let text = guard::call(std::ptr::null(), |out, e| {
        // SAFETY: a C string and a place for the answer.
        unsafe {
            match table {
                Some(table) => sys::pgr_shim_sql_first_of_table(sql.as_ptr(), table, out, e),
                None => sys::pgr_shim_sql_first(sql.as_ptr(), out, e),
            }
        }
    })?;
    // SAFETY: null, or a C string in the current memory context.
    Ok((!text.is_null()).then(|| unsafe { CStr::from_ptr(text) }.to_owned()))
}

/// Whether the session is in a transaction block.
#[must_use]
pub fn in_block() -> bool {
    // SAFETY: reads the state of this process.
    unsafe { sys::pgr_shim_in_block() }
}

/// Whether the statement can be a transaction of its own. Then it is one.
#[must_use]
pub fn commits_alone(top_level: bool) -> bool {
    // SAFETY: reads and sets the state of this process.
    unsafe { sys::pgr_shim_commits_alone(top_level) }
}

/// Whether the client's statement is SET.
#[must_use]
pub fn is_set_statement() -> bool {
    // SAFETY: a variable of this process, which is null or points to a portal that runs.
    unsafe { sys::ActivePortal.as_ref() }.is_some_and(|portal| portal.commandTag == sys::CMDTAG_SET)
}

/// Whether the client's current statement has waited for the group already.
#[must_use]
pub fn has_waited() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_statement_waited }
}

/// Records that it has. The main loop resets this for the next statement.
pub fn set_waited(waited: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_statement_waited = waited };
}

/// Whether the current query is that of a foreign key's trigger.
#[must_use]
pub fn checks_foreign_key() -> bool {
    // SAFETY: reads the state of this process.
    unsafe { sys::pgr_shim_checks_foreign_key() }
}
