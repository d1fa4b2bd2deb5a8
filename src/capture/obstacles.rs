//! Refuses to create what START REPLICATION refuses.
//!
//! Only the rows that a transaction writes are examined. So what the database has had before does
//! not block other changes, and can be dropped.

use crate::pg::catalog::{self, Row};
use crate::pg::guard::{PgError, Result};
use crate::pg::schema::Object;
use crate::pg::{relation, sys};

/// Why tables must be heaps.
pub const ACCESS_METHOD: &str = "Changes are captured in tables under the access method \"heap\".";
/// Why an unlogged table must not refer to a permanent one.
pub const FOREIGN_KEY: &str =
    "What other members change would not be checked against rows that are here only.";
/// Why a permanent table must not have unlogged children.
pub const CHILD: &str = "Unlogged tables are not replicated.";
/// Why row triggers that fire in helpers must not have transition tables.
pub const TRANSITION_TABLE: &str =
    "Where a change is applied there is no statement whose rows such tables could hold.";

fn refuse(what: &str, reason: &str, hint: &str) -> Result<()> {
    let message = format!("cannot {what} in a replicated database");
    Err(PgError::new("0A000", message).detail(reason).hint(hint))
}

/// Checks a new row of a catalog, or the new version of `old`.
pub(super) fn check_row(old: Option<&Row>, new: &Row) -> Result<()> {
    match new.catalog() {
        sys::RelationRelationId => check_table(old, new),
        sys::InheritsRelationId if old.is_none() => check_inheritance(new, persistence),
        sys::ConstraintRelationId if old.is_none() => check_foreign_key(new),
        sys::TriggerRelationId if lacks_transition(new) && !old.is_some_and(lacks_transition) => {
            let name = new.name();
            refuse(
                &format!("fire row trigger \"{name}\" with transition tables on other members"),
                TRANSITION_TABLE,
                "Enable the trigger without ALWAYS or REPLICA.",
            )
        }
        _ => Ok(()),
    }
}

/// `relpersistence` of a table; 0 for an index.
fn persistence(oid: u32) -> Result<u8> {
    Ok(match relation::persistence_and_kind(oid)? {
        (_, b'i' | b'I') => 0,
        (persistence, _) => persistence,
    })
}

fn check_table(old: Option<&Row>, new: &Row) -> Result<()> {
    let storage = |row: &Row| {
        let method = row.number(sys::Anum_pg_class_relam);
        (row.letter(sys::Anum_pg_class_relpersistence), method)
    };
    let is_table = matches!(new.letter(sys::Anum_pg_class_relkind), b'r' | b'm' | b'p');
    // A rewrite gives the old storage to its transient table, and drops that.
    let is_transient = new.is_set(sys::Anum_pg_class_relrewrite);
    if !is_table || old.is_some_and(|old| is_transient || storage(old) == storage(new)) {
        return Ok(());
    }
    let ((now, oid), class) = (storage(new), sys::AccessMethodRelationId);
    if now == b'p'
        && let Some(method) = catalog::row(Object { class, oid })?
        && method.number(sys::Anum_pg_am_amhandler) != sys::F_HEAP_TABLEAM_HANDLER
    {
        let what = format!("use access method \"{}\"", method.name());
        return refuse(&what, ACCESS_METHOD, "Use the access method \"heap\".");
    }
    if old.is_none() {
        return Ok(());
    }
    let table = new.number(sys::Anum_pg_class_oid);
    for index in [sys::InheritsRelidSeqnoIndexId, sys::InheritsParentIndexId] {
        for row in catalog::rows(sys::InheritsRelationId, index, &[table])? {
            check_inheritance(&row, |oid| {
                if oid == table {
                    Ok(now)
                } else {
                    persistence(oid)
                }
            })?;
        }
    }
    Ok(())
}

fn check_inheritance(row: &Row, persistence: impl Fn(u32) -> Result<u8>) -> Result<()> {
    let child = row.number(sys::Anum_pg_inherits_inhrelid);
    let parent = row.number(sys::Anum_pg_inherits_inhparent);
    if (persistence(child)?, persistence(parent)?) != (b'u', b'p') {
        return Ok(());
    }
    let name = relation::name_of(parent).unwrap_or_default();
    let what = format!("give permanent table \"{name}\" an unlogged partition or child");
    refuse(&what, CHILD, "Make both tables permanent.")
}

/// Checks the foreign keys of a table that has become logged or unlogged. This waits for COMMIT,
/// because PostgreSQL lets two related tables change only in an order that passes through the
/// refused state.
pub fn check_foreign_keys(table: u32) -> Result<()> {
    catalog::foreign_keys(table)?
        .iter()
        .try_for_each(check_foreign_key)
}

fn check_foreign_key(row: &Row) -> Result<()> {
    let from = row.number(sys::Anum_pg_constraint_conrelid);
    let to = row.number(sys::Anum_pg_constraint_confrelid);
    if to == 0 || (persistence(from)?, persistence(to)?) != (b'u', b'p') {
        return Ok(());
    }
    let [from, to] = [from, to].map(|oid| relation::name_of(oid).unwrap_or_default());
    refuse(
        &format!("let unlogged table \"{from}\" refer to permanent table \"{to}\""),
        FOREIGN_KEY,
        "Leave out the foreign key, or make both tables permanent or both unlogged, in one transaction.",
    )
}

/// Whether helpers would fire this trigger, and could not give it its transition tables.
fn lacks_transition(trigger: &Row) -> bool {
    matches!(trigger.letter(sys::Anum_pg_trigger_tgenabled), b'A' | b'R')
        && trigger.number(sys::Anum_pg_trigger_tgtype) & sys::TRIGGER_TYPE_ROW != 0
        && (trigger.is_set(sys::Anum_pg_trigger_tgoldtable)
            || trigger.is_set(sys::Anum_pg_trigger_tgnewtable))
}
