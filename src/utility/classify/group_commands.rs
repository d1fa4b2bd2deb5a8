//! Recognizes the statements of Postgres-R, which the grammar makes options of ALTER DATABASE.

use super::nodes::{node, nodes};
use crate::pg::sys;
use pgr_core::moving::swap::plan::Value;
use std::ffi::CStr;

/// An ALTER DATABASE, unless it is START REPLICATION.
pub(super) fn altered_database<'a>(
    statement: *mut sys::Node,
) -> Option<&'a sys::AlterDatabaseStmt> {
    // SAFETY: a node begins with its tag; the casts are to what the tags say.
    unsafe {
        if (*statement).type_ != sys::T_AlterDatabaseStmt {
            return None;
        }
        let alter = node::<sys::AlterDatabaseStmt>(statement);
        let option = node::<sys::DefElem>(nodes(alter.options).next()?);
        option.defnamespace.is_null().then_some(alter)
    }
}

/// Whether an option of ALTER DATABASE is this word, followed by the other one.
fn reads(option: *mut sys::Node, first: &CStr, second: &CStr) -> bool {
    // SAFETY: an option has a name. A node begins with its tag; the cast is to what the tag says.
    unsafe {
        let option = node::<sys::DefElem>(option);
        let value = option.arg;
        CStr::from_ptr(option.defname) == first
            && !value.is_null()
            && (*value).type_ == sys::T_String
            && CStr::from_ptr(node::<sys::String>(value).sval) == second
    }
}

/// Returns the database of an ALTER DATABASE with these two words, such as ALLOW WRITES. PostgreSQL
/// parses them as an option with a value.
pub(super) fn is_option<'a>(
    statement: *mut sys::Node,
    first: &CStr,
    second: &CStr,
) -> Option<&'a CStr> {
    let alter = altered_database(statement)?;
    let option = nodes(alter.options).next()?;
    // SAFETY: the statement names a database.
    reads(option, first, second).then(|| unsafe { CStr::from_ptr(alter.dbname) })
}

/// Returns the database and the values of ALTER DATABASE ... SET REPLICATION GCS. The grammar makes
/// options of them: each value, and behind it its member if it has one.
pub(super) fn sets_gcs<'a>(statement: *mut sys::Node) -> Option<(&'a CStr, Vec<Value>)> {
    let database = is_option(statement, c"replication", c"gcs")?;
    let mut values: Vec<Value> = Vec::new();
    for option in nodes(altered_database(statement)?.options).skip(1) {
        // SAFETY: see `reads`.
        unsafe {
            let arg = node::<sys::DefElem>(option).arg;
            match arg.as_ref()?.type_ {
                sys::T_String => {
                    let value = CStr::from_ptr(node::<sys::String>(arg).sval);
                    values.push((value.to_string_lossy().into_owned(), None));
                }
                sys::T_Integer => values.last_mut()?.1 = Some(node::<sys::Integer>(arg).ival),
                _ => return None,
            }
        }
    }
    Some((database, values))
}

/// Returns the database and the number of ALTER DATABASE ... REMOVE MEMBER NUMBER n or SET LEADER
/// NUMBER n, which are parsed as two options.
pub(super) fn names_member<'a>(
    statement: *mut sys::Node,
    verb: &CStr,
    noun: &CStr,
) -> Option<(&'a CStr, i32)> {
    let alter = altered_database(statement)?;
    let mut options = nodes(alter.options);
    if !reads(options.next()?, verb, noun) {
        return None;
    }
    // SAFETY: see `reads`; the statement names a database.
    unsafe {
        let option = node::<sys::DefElem>(options.next()?);
        let is_number = CStr::from_ptr(option.defname) == c"number"
            && !option.arg.is_null()
            && (*option.arg).type_ == sys::T_Integer
            && options.next().is_none();
        let number = || node::<sys::Integer>(option.arg).ival;
        is_number.then(|| (CStr::from_ptr(alter.dbname), number()))
    }
}
