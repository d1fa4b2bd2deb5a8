//! The model of unlogged tables, in which each member has its own rows.
//!
//! The reference takes a member's rows before it runs a transaction of that member, so results stay
//! comparable. The rows of the other members must survive the transaction, and fit all constraints
//! afterwards. A rewrite may give them the origin's rows instead, if these include theirs, or if
//! they have written nothing since all members got the same rows.

use super::script::{Step, WRITES};
use crate::members::Checked;
use crate::members::session::Session;
use std::collections::BTreeMap;

/// An unlogged table on one server.
pub struct Table {
    name: String,
    /// Column `id` of all rows, in order.
    ids: Vec<String>,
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
        let (oid, name, ids, digest) = (next(), next(), next(), next());
        let columns = std::iter::from_fn(|| fields.next().zip(fields.next())).collect();
        (
            oid,
            Table {
                name,
                ids: ids.split_whitespace().map(str::to_owned).collect(),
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
    let line = |t: &Table| format!("{}: {} rows, {}", t.name, t.ids.len(), t.digest);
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

/// For each table, the ids of the rows that a schema change last gave to all members.
#[derive(Default)]
pub struct Baselines(BTreeMap<String, Vec<String>>);

impl Baselines {
    /// Takes note of the tables in which a step has left the same rows on all members but its
    /// origin.
    pub fn update(&mut self, step: &Step, others: &[&Tables]) {
        for (oid, table) in others[0].iter().filter(|_| step.mentions(&["ALTER"])) {
            if !table.ids.is_empty()
                && others
                    .iter()
                    .all(|o| o.get(oid).is_some_and(|t| t.digest == table.digest))
            {
                self.0.insert(oid.clone(), table.ids.clone());
            }
        }
    }

    /// Checks what a step of another member did to a member's rows. The pairs are the tables before
    /// and after the step.
    pub fn check_kept(
        &self,
        step: &Step,
        own: [&Tables; 2],
        origin: [&Tables; 2],
        session: &mut Session,
    ) -> Checked {
        let number = session.server.number;
        let fault =
            |what: &str, table: &Table| Err(format!("{what}\n{} on member {number}", table.name));
        // If the step writes, the rows that the origin had at the time of a rewrite are not known.
        let writes = step.mentions(WRITES);
        let is_as_origin =
            |oid, new: &Table| writes || origin[1].get(oid).is_some_and(|o| o.digest == new.digest);
        for (oid, old) in own[0] {
            let theirs = origin[0].get(oid).map_or(&[][..], |o| &o.ids);
            let is_baseline = self.0.get(oid) == Some(&old.ids) && (writes || !theirs.is_empty());
            let is_replaceable = is_baseline || includes(theirs, &old.ids);
            let Some(new) = own[1].get(oid) else {
                let exists = format!("SELECT FROM pg_class WHERE oid = {oid}");
                if !is_replaceable && !writes && !session.rows(&exists)?.is_empty() {
                    return fault("SET LOGGED discarded the rows of another member", old);
                }
                continue;
            };
            let is_same = |(column, digest)| new.columns.get(column).is_none_or(|d| d == digest);
            let is_kept = new.ids == old.ids && old.columns.iter().all(is_same);
            let is_replaced = step.mentions(&["ALTER"])
                && is_as_origin(oid, new)
                && (is_replaceable || includes(&new.ids, &old.ids));
            if !is_kept && !is_replaced {
                return fault("a step of another member changed unlogged rows", new);
            }
        }
        for (oid, new) in own[1].iter().filter(|(oid, _)| !own[0].contains_key(*oid)) {
            if !step.mentions(&["CREATE UNLOGGED"]) && !is_as_origin(oid, new) {
                return fault("SET UNLOGGED did not keep the rows", new);
            }
        }
        Ok(())
    }
}

/// Both lists are in the same order.
fn includes(all: &[String], part: &[String]) -> bool {
    let mut all = all.iter();
    part.iter().all(|id| all.any(|other| other == id))
}
