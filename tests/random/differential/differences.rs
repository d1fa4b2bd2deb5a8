//! All ways in which a member may answer a statement otherwise than one server does.

use crate::members::session::{Outcome, SqlError};

/// A reason for which a member may fail alone: an SQLSTATE or its beginning, and a text.
pub type Refusal = (&'static str, &'static str);

/// A permanent table can't have a column of a temporary type.
const TEMPORARY: Refusal = ("0A000", "depend on a temporary object");
/// The name of what [`unbuilt_index`] finds.
pub const UNBUILT_INDEX: Refusal = ("55000", "could not build index");
/// Errors about the children of a table, which don't name them. They count only while the member's
/// past has one.
const ABOUT_CHILDREN: [Refusal; 2] = [("", "child tables"), ("", "inheritance parent")];

/// Errors that only a member may raise: the SQLSTATE or its beginning, and a part of the message or
/// the detail.
const REFUSALS: &[Refusal] = &[
    // docs/differences.md
    ("0A000", "cannot PREPARE a transaction that has"),
    // SERIALIZABLE writes, and schema changes that can't be right for the rows of other members.
    ("0A000", "unlogged"),
    // Member 3 has another OID for this role, so no row may hold it (docs/rare-differences.md).
    ("0A000", "kept_b"),
    // What START REPLICATION refuses.
    ("0A000", "access method"),
    ("0A000", "transition table"),
    // Tablespaces belong to each server.
    ("42704", "tablespace \"warm\" does not exist"),
    // The member's own past is in the way, as it would be on one server.
    ("2BP01", "past_"),
    ("0A000", "past_"),
    ("22023", "past_"),
    ("42", "past_"),
    ("0A000", "of other sessions"),
    ("0A000", "REINDEX CONCURRENTLY has left it behind"),
    ("0A000", "DROP INDEX CONCURRENTLY has nearly dropped it"),
    ("23", "_ccnew"),
    ("23", "_ccold"),
];

fn find(refusals: &[Refusal], error: &SqlError) -> Option<Refusal> {
    let fits = |(code, text): &Refusal| error.code.starts_with(code) && error.text.contains(text);
    refusals.iter().copied().find(fits)
}

/// Which of those the error is. The reference then does not run the statement.
pub fn refusal(statement: &str, error: &SqlError) -> Option<Refusal> {
    match find(&[TEMPORARY], error) {
        None => find(REFUSALS, error),
        found => {
            found.filter(|_| statement.starts_with("ALTER TABLE") && statement.contains("pg_temp."))
        }
    }
}

/// Which of [`ABOUT_CHILDREN`] the error is.
pub fn about_children(error: &SqlError) -> Option<Refusal> {
    find(&ABOUT_CHILDREN, error)
}

/// The unique index that another member could not build from its rows. That is right only for an
/// unlogged table.
pub fn unbuilt_index(error: &SqlError) -> Option<&str> {
    let name = error
        .text
        .split_once("could not build index \"")?
        .1
        .split('"')
        .next();
    name.filter(|_| error.code == "55000" && error.text.contains("(23505)"))
}

/// Whether a member and the reference gave the same answer.
pub fn agree(statement: &str, member: &Outcome, reference: &Outcome) -> bool {
    // Which of several bad rows a statement meets first depends on their physical order.
    let is_bad_row = |e: &SqlError| ["22", "23"].contains(&&e.code[..2]);
    match (member, reference) {
        // Plans depend on statistics, which each member has for itself.
        (Ok(a), Ok(b)) => a == b || statement.starts_with("EXPLAIN"),
        (Err(a), Err(b)) => !a.is_fatal && (a.code == b.code || is_bad_row(a) && is_bad_row(b)),
        _ => false,
    }
}
