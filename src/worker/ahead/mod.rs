//! A statement asks for the locks and sequence values of many rows in one request.
//!
//! Away from the home, ModifyTable and LockRows get their rows from a buffer. Nothing runs twice:
//! the heap's hooks take every lock as they do without it, and find it granted. So a wrong guess
//! costs only time.

mod buffer;
mod forecast;
mod order;
mod values;

use super::locks::session::{self, Asker};
use super::locks::{early, ride, rows};
use super::sequence;
use crate::locks::ahead::{Ahead, EARLY_MAX};
use crate::locks::key::Space;
use crate::locks::ride::RIDING_MAX;
use crate::pg::guard::Result;
use crate::pg::plan_rows::{self, Node, NodeFacts, Query};
use crate::pg::relation::{self, Handle, Tuple};
use crate::pg::{shmem, sys};
use crate::process::membership;
use buffer::Buffer;
use forecast::Forecast;
use std::cell::RefCell;
use std::mem::ManuallyDrop;
use std::rc::Rc;

/// Rows that are computed ahead of their turn can differ from those of one server.
const BUFFERS_ROWS: bool = false;

/// COPY asks for so many values of a sequence, and then for so many times as many as it has taken.
const COPY_VALUES: u32 = 16;

/// A node for which the planner expects more rows asks for their locks.
const RIDING_ROWS_MAX: f64 = (RIDING_MAX / 4) as f64;

/// A statement that may ask ahead.
struct Statement {
    query: Query,
    kind: Kind,
}

enum Kind {
    Query {
        /// Most rows that it returns in this run.
        count: Option<usize>,
        /// What LIMIT takes of its nodes.
        bounds: Vec<(Node, usize)>,
        /// The nodes that have run, each with its buffer if it has one.
        nodes: Vec<(Node, Option<Rc<RefCell<Buffer>>>)>,
    },
    Copy {
        /// The values that it has asked for, by sequence.
        drawn: Vec<(u32, u32)>,
    },
}

thread_local! {
    /// Outermost first. Borrowed only while no PostgreSQL code runs.
    static STATEMENTS: ManuallyDrop<RefCell<Vec<Statement>>> =
        const { ManuallyDrop::new(RefCell::new(Vec::new())) };
}

fn with_all<T>(body: impl FnOnce(&mut Vec<Statement>) -> T) -> T {
    STATEMENTS.with(|all| body(&mut all.borrow_mut()))
}

fn with<T>(query: Query, body: impl FnOnce(&mut Kind) -> Option<T>) -> Option<T> {
    with_all(|all| body(&mut all.iter_mut().rfind(|s| s.query == query)?.kind))
}

fn begin(query: Query, kind: Kind) -> Result<()> {
    extern "C" fn ended(query: Query) {
        with_all(|all| {
            all.retain(|statement| statement.query != query);
            plan_rows::set_looks_ahead(!all.is_empty());
        });
    }
    if !shmem::board().serves_all() && rows::waits() && early::is_on() {
        query.on_end(ended)?;
        with_all(|all| all.push(Statement { query, kind }));
        plan_rows::set_looks_ahead(true);
    }
    Ok(())
}

/// Called before a query runs that changes or locks rows. It stops after `count` rows unless that
/// is 0.
pub fn query_runs(query: &sys::QueryDesc, count: u64) -> Result<()> {
    // A cursor, or the check of a foreign key, would give back most of what it gets.
    let is_fetch = count != 0 && query.operation == sys::CMD_SELECT;
    if !BUFFERS_ROWS || is_fetch || query.already_executed {
        return Ok(());
    }
    let kind = Kind::Query {
        count: (count != 0).then_some(count as usize),
        bounds: Vec::new(),
        nodes: Vec::new(),
    };
    begin(Query::of(query), kind)
}

/// Called before COPY FROM reads its rows.
pub fn copy_runs(query: Query) -> Result<()> {
    begin(query, Kind::Copy { drawn: Vec::new() })
}

/// Called when either needs no more locks.
pub fn query_done(query: Query) {
    early::done(Asker::Query(query));
}

/// Called when a LIMIT is going to take so many rows of a LockRows node. `None` if it can't tell.
pub fn bound(node: Node, rows: Option<usize>) {
    with(node.query(), |kind| {
        if let Kind::Query { bounds, .. } = kind {
            bounds.retain(|(other, _)| *other != node);
            bounds.extend(rows.map(|rows| (node, rows)));
        }
        Some(())
    });
}

/// The buffer of a node, if it has run.
fn buffer_of(node: Node) -> Option<Option<Rc<RefCell<Buffer>>>> {
    with(node.query(), |kind| match kind {
        Kind::Query { nodes, .. } => Some(nodes.iter().find(|n| n.0 == node)?.1.clone()),
        Kind::Copy { .. } => None,
    })
}

/// Called when a LockRows node begins again.
pub fn rescan(node: Node) {
    if let Some(buffer) = buffer_of(node).flatten() {
        buffer.borrow_mut().rescan();
    }
}

/// The next row for a node, which is null at the end. `None` if the node has no buffer.
pub fn next_row(node: Node) -> Result<Option<*mut sys::TupleTableSlot>> {
    let limits = with(node.query(), |kind| match kind {
        Kind::Query { count, bounds, .. } => {
            Some((*count, bounds.iter().find(|b| b.0 == node).map(|b| b.1)))
        }
        Kind::Copy { .. } => None,
    });
    let Some((count, bound)) = limits else {
        return Ok(None);
    };
    let buffer = match buffer_of(node) {
        Some(known) => known,
        None => {
            let facts = node.facts()?;
            if rides(&facts)? {
                return Ok(None);
            }
            let new = Buffer::new(node, &facts, bound.is_some())?.map(|b| Rc::new(RefCell::new(b)));
            with(node.query(), |kind| {
                if let Kind::Query { nodes, .. } = kind {
                    nodes.push((node, new.clone()));
                }
                Some(())
            });
            new
        }
    };
    // No node runs within itself.
    let next = buffer.map(|buffer| buffer.borrow_mut().next(bound.or(count)));
    next.transpose()
}

/// Whether the next row of a node needs no buffer, because its locks travel with the changeset.
fn rides(facts: &NodeFacts) -> Result<bool> {
    if facts.has_tables && (facts.skips || facts.rows > RIDING_ROWS_MAX) {
        rows::settle()?;
    }
    Ok(ride::carries(Space(facts.table, membership::number())))
}

/// Runs `body` on the innermost statement, if that is a COPY.
fn with_copy<T>(body: impl FnOnce(Query, &mut Vec<(u32, u32)>) -> T) -> Option<T> {
    with_all(|all| match all.last_mut()? {
        Statement {
            query,
            kind: Kind::Copy { drawn },
        } => Some(body(*query, drawn)),
        _ => None,
    })
}

/// Called before nextval. COPY can't tell how many rows will come, so it asks for more and more.
pub fn before_nextval(rel: Handle) -> Result<()> {
    let oid = relation::oid(rel);
    let space = values::space(oid);
    if with_copy(|_, _| ()).is_none() || early::has_value(space) || !session::is_away(space) {
        return Ok(());
    }
    let next = with_copy(|query, drawn| {
        let before: u32 = drawn.extract_if(.., |d| d.0 == oid).map(|d| d.1).sum();
        let count = (before.max(1) * COPY_VALUES).min(EARLY_MAX as u32);
        drawn.push((oid, count));
        (query, count)
    });
    // PostgreSQL has checked the privileges.
    if let Some((query, count)) = next
        && sequence::may_draw_ahead(oid, true)?
    {
        let wanted = [(oid, None)];
        values::ask(
            Asker::Query(query),
            Ahead::default(),
            &wanted,
            count as usize,
        )?;
    }
    Ok(())
}

/// Called when COPY has put rows into the heap, before they are captured.
pub fn before_copied_rows(rel: Handle, new: impl Iterator<Item = Tuple>) -> Result<()> {
    let Some(query) = with_copy(|query, _| query) else {
        return Ok(());
    };
    let mut forecast = Forecast::new(query);
    for row in new {
        forecast.new_row(rel, row)?;
    }
    let (mut locks, later) = forecast.finish()?;
    locks.extend(later);
    early::ask_for_locks(Asker::Query(query), &locks).map(drop)
}
