//! The model of unlogged tables, in which each member has its own rows.
//!
//! The reference takes a member's rows before it runs a transaction of that member, so results stay comparable. The rows
//! of the other members must survive the transaction, and fit all constraints afterwards.

use super::script::{Step, WRITES};
use crate::members::Checked;
use crate::members::session::Session;
use std::collections::BTreeMap;

/// An unlogged table on one server.
pub struct Table {
    name: String,
    count: u64,
    /// A digest of all rows.
    digest: String,
    /// Digests of single columns, by name and type.
    columns: BTreeMap<String, String>,
}

/// The unlogged tables of a server, by OID.
pub type Tables = BTreeMap<String, Table>;

/// Reads the tables. Fails if a row violates a constraint.
pub fn read(session: &mut Session) -> Checked<Tables> {
    let table = |row: &String| {
        let mut fields = row.split('|').map(str::to_owned);
        let mut next = || fields.next().expect("a column of harness.unlogged");
        let (oid, name, count, digest) = (next(), next(), next().parse().expect("a count"), next());
        let columns = std::iter::from_fn(|| fields.next().zip(fields.next())).collect();
        (
            oid,
            Table {
                name,
                count,
                digest,
                columns,
            },
        )
    };
    Ok(session
        .rows("SELECT harness.unlogged()")?
        .iter()
        .map(table)
        .collect())
}

/// What is equal on servers with the same rows.
pub fn digests(tables: &Tables) -> Vec<String> {
    let line = |t: &Table| format!("{}: {} rows, {}", t.name, t.count, t.digest);
    let mut lines: Vec<String> = tables.values().map(line).collect();
    lines.sort();
    lines
}

/// Gives the reference the rows of a member.
pub fn copy(member: &mut Session, reference: &mut Session) -> Checked {
    let rows = member.rows("SELECT quote_literal(harness.export_unlogged())")?;
    reference
        .rows(&format!("SELECT harness.import_unlogged({})", rows[0]))
        .map(drop)
}

/// Checks what a step of another member did to a member's rows. The pairs are the tables before and after the step.
pub fn check_kept(
    step: &Step,
    own: [&Tables; 2],
    origin: [&Tables; 2],
    session: &mut Session,
) -> Checked {
    let number = session.server.number;
    let fault =
        |what: &str, table: &Table| Err(format!("{what}\n{} on member {number}", table.name));
    for (oid, old) in own[0] {
        let Some(new) = own[1].get(oid) else {
            let had_other_rows =
                old.count > 0 && origin[0].get(oid).is_some_and(|o| o.digest != old.digest);
            let exists = format!("SELECT FROM pg_class WHERE oid = {oid}");
            if had_other_rows && !step.mentions(WRITES) && !session.rows(&exists)?.is_empty() {
                return fault("SET LOGGED discarded the rows of another member", old);
            }
            continue;
        };
        // The table was replicated for a part of the step.
        if step.mentions(&["SET LOGGED"]) && step.mentions(WRITES) {
            continue;
        }
        let is_changed = |(column, digest): (&String, &String)| {
            let name = column.split(' ').next().unwrap_or_default();
            new.columns.get(column).is_some_and(|d| d != digest)
                && !step.mentions(&[&format!("{name} TYPE")])
        };
        if new.count != old.count || old.columns.iter().any(is_changed) {
            return fault("a step of another member changed unlogged rows", new);
        }
    }
    if !step.mentions(WRITES) && !step.mentions(&["CREATE UNLOGGED"]) {
        for (oid, new) in own[1].iter().filter(|(oid, _)| !own[0].contains_key(*oid)) {
            if origin[1].get(oid).is_none_or(|o| o.digest != new.digest) {
                return fault("SET UNLOGGED did not keep the rows", new);
            }
        }
    }
    Ok(())
}
