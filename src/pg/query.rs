//! The query that a session runs, its messages, and its answer. Also queries of this library's own.

use super::guard::{self, Result};
use super::sys;
use super::text::c_string;
use std::ffi::{CStr, CString, c_int};

pub use sys::PqMark as OutputMark;
pub use sys::StringInfoData as Message;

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

/// Whether a raw statement is a SELECT, INSERT, UPDATE, DELETE or MERGE. Their effects belong to
/// their transaction, and none of them can end it.
///
/// # Safety
/// `statement` must come from the parser, or be null.
pub unsafe fn is_plannable(statement: *const sys::RawStmt) -> bool {
    if statement.is_null() {
        return false;
    }
    // SAFETY: a RawStmt has a statement.
    let kind = unsafe { (*(*statement).stmt).type_ };
    matches!(
        kind,
        sys::T_SelectStmt
            | sys::T_InsertStmt
            | sys::T_UpdateStmt
            | sys::T_DeleteStmt
            | sys::T_MergeStmt
    )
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

/// Appends to a message.
pub fn append(to: &mut Message, bytes: &[u8]) -> Result<()> {
    // SAFETY: a live StringInfo, which grows in its own memory context.
    guard::call0(|e| unsafe {
        sys::pgr_shim_append(to, bytes.as_ptr().cast(), bytes.len() as c_int, e)
    })
}

/// The current position in the output to the client.
#[must_use]
pub fn mark() -> OutputMark {
    // SAFETY: reads the state of this process.
    unsafe { sys::pq_mark() }
}

/// Drops the output since `mark`. Returns false if a part of it has been sent already.
#[must_use]
pub fn take_back(mark: OutputMark) -> bool {
    // SAFETY: `mark` is a position in this process's output.
    unsafe { sys::pq_take_back(mark) }
}

/// Whether the error that is being handled has SQLSTATE 40001.
#[must_use]
pub fn is_serialization_failure() -> bool {
    // SAFETY: called only after an error was caught.
    unsafe { sys::pgr_shim_is_serialization_failure() }
}

/// Whether the main loop calls [`crate::worker::retry::begin_retry`] if the query fails.
pub fn set_may_retry(may: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_may_retry = may };
}

/// Whether the main loop reads kept messages again before any new one.
pub fn set_repeats(repeats: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_repeats = repeats };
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
