//! A statement asks for the locks and sequence values of many rows in one request.
//!
//! The executor runs as on one server, and the heap's hooks take every lock when it is needed. When
//! the first one would cost a round trip, the library *guesses* the further ones: it runs a private
//! copy of the plan below the ModifyTable or LockRows node, and asks for the locks of those rows.
//! The hooks then find them granted.
//!
//! The executor gets no row and no value from the copy. The copy has only what is known to be free
//! of effects (`src/pg/shim/shim_plain_plan.c`), and its errors go nowhere (`src/pg/guess.rs`). So
//! a wrong guess costs only time.

mod forecast;
mod node;
mod values;
mod window;

use super::group_xid;
use super::locks::locker::{LOCKER, run};
use super::locks::rows::{self, Policy};
use crate::capture::relation::Relation;
use crate::capture::row_locks::{self, Locks, Use};
use crate::pg::group_locks::HeapRow;
use crate::pg::guard::Result;
use crate::pg::plan_rows::{self, Caller, Node, Plan, Query};
use crate::pg::relation::{self, Handle, Tuple};
use crate::pg::{guc, guess, sequence as pg_sequence, shmem, sys, transaction};
use crate::process::membership;
use forecast::Forecast;
use node::NodeGuess;
use pgr_core::bounds;
use pgr_core::locks::ahead::Ahead;
use pgr_core::locks::key::Space;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::mem::ManuallyDrop;
use std::rc::Rc;

/// COPY first asks for this many values of a sequence. Each further request is larger than the last
/// by this factor, up to `PREFETCH_MAX`.
const COPY_VALUES: u32 = 16;

/// One row seldom calls more hooks. A statement that does may have more rows than expected.
const HOOKS_OF_ONE_ROW: u8 = 4;

/// A statement that may ask ahead.
struct Statement {
    query: Query,
    /// The subtransaction in which it runs.
    subtransaction: u32,
    /// What runs while the statement itself does.
    caller: Caller,
    /// The sequences of which its functions or triggers take values. It draws none of those.
    shared: RefCell<BTreeSet<u32>>,
    kind: RefCell<Kind>,
}

enum Kind {
    Query {
        plan: Plan,
        /// Found when the first lock or value is needed.
        nodes: Option<Vec<NodeGuess>>,
        /// The calls of hooks that have passed without nodes, for [`is_one_near_row`].
        passed: u8,
    },
    Copy {
        /// The OID of each sequence, and the number of values in the last request for it.
        drawn: Vec<(u32, u32)>,
    },
}

thread_local! {
    /// Outermost first. Borrowed only while no PostgreSQL code runs.
    static STATEMENTS: ManuallyDrop<RefCell<Vec<Rc<Statement>>>> =
        const { ManuallyDrop::new(RefCell::new(Vec::new())) };
}

fn with_all<T>(body: impl FnOnce(&mut Vec<Rc<Statement>>) -> T) -> T {
    STATEMENTS.with(|all| body(&mut all.borrow_mut()))
}

fn innermost() -> Option<Rc<Statement>> {
    with_all(|all| all.last().cloned())
}

fn remove(query: Query) -> Option<Rc<Statement>> {
    with_all(|all| {
        let statement = all.remove(all.iter().rposition(|s| s.query == query)?);
        plan_rows::set_looks_ahead(!all.is_empty());
        Some(statement)
    })
}

fn begin(query: Query, kind: Kind) -> Result<()> {
    // After an error, PostgreSQL frees the copies of the plan together with their query.
    extern "C" fn ended(query: Query) {
        remove(query);
    }
    let may_gain =
        !shmem::lock_state().serves_all() || group_xid::is_on() && group_xid::opens_with_value()?;
    if may_gain && rows::waits() && LOCKER.prefetches() {
        query.on_end(ended)?;
        let statement = Statement {
            query,
            subtransaction: transaction::current_subtransaction(),
            caller: plan_rows::caller(),
            shared: RefCell::default(),
            kind: RefCell::new(kind),
        };
        with_all(|all| all.push(Rc::new(statement)));
        plan_rows::set_looks_ahead(true);
    }
    Ok(())
}

/// Called before a query runs that changes or locks rows. It stops after `count` rows unless that
/// is 0.
pub fn query_runs(query: &sys::QueryDesc, count: u64) -> Result<()> {
    // A SELECT that fetches a limited number of rows, as for a cursor or the check of a foreign
    // key, would give back most of what it prefetched.
    let is_fetch = count != 0 && query.operation == sys::CMD_SELECT;
    if is_fetch || query.already_executed {
        return Ok(());
    }
    let plan = Plan::of(query);
    begin(
        plan.query(),
        Kind::Query {
            plan,
            nodes: None,
            passed: 0,
        },
    )
}

/// Called before COPY FROM reads its rows.
pub fn copy_runs(query: Query) -> Result<()> {
    begin(query, Kind::Copy { drawn: Vec::new() })
}

/// Called when a query or a COPY FROM needs no more locks.
pub fn query_done(query: Query) -> Result<()> {
    if let Some(statement) = remove(query)
        && let Kind::Query { nodes, .. } = &mut *statement.kind.borrow_mut()
    {
        nodes.iter_mut().flatten().try_for_each(NodeGuess::end)?;
    }
    run(LOCKER.done(query.asker()));
    Ok(())
}

/// Forgets the statements that have failed in a subtransaction. PostgreSQL releases what the copies
/// of their plans hold. But it frees the query of a cursor from an outer level only when the cursor
/// is closed, so the callback in `begin` would come too late.
pub fn subtransaction_aborted(ended: u32) {
    with_all(|all| {
        all.retain(|statement| statement.subtransaction < ended);
        plan_rows::set_looks_ahead(!all.is_empty());
    });
}

/// Whether a guess would only cost time, as for each statement of a batch or a loop.
fn is_one_near_row(plan: Plan) -> bool {
    let is_near = |table| LOCKER.count_one_row(Space(table, membership::number()));
    plan.table_of_one_row().is_some_and(is_near)
}

fn is_guessed(node: &Node) -> bool {
    match node.command {
        sys::CMD_DELETE => guc::guesses(sys::PGR_GUESS_DELETE),
        sys::CMD_MERGE => guc::guesses(sys::PGR_GUESS_MERGE),
        sys::CMD_INSERT => guc::guesses(sys::PGR_GUESS_INSERT),
        sys::CMD_SELECT if node.skips => guc::guesses(sys::PGR_GUESS_SKIP_LOCKED),
        sys::CMD_SELECT => guc::guesses(sys::PGR_GUESS_LOCK),
        _ => true,
    }
}

/// Runs `body` on the nodes of the innermost statement, if that is a query.
fn with_nodes<T: Default>(body: impl FnOnce(&mut [NodeGuess]) -> Result<T>) -> Result<T> {
    let Some(statement) = innermost() else {
        return Ok(T::default());
    };
    let Kind::Query {
        plan,
        nodes,
        passed,
    } = &mut *statement.kind.borrow_mut()
    else {
        return Ok(T::default());
    };
    let nodes = match nodes {
        Some(nodes) => nodes,
        None if *passed < HOOKS_OF_ONE_ROW && (*passed > 0 || is_one_near_row(*plan)) => {
            *passed += 1;
            return Ok(T::default());
        }
        None => {
            let found = plan.locking_nodes()?.into_iter().filter(is_guessed);
            nodes.insert(found.map(|node| NodeGuess::new(*plan, node)).collect())
        }
    };
    body(nodes)
}

/// What the heap is about to do with a row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Intent {
    Change,
    Lock,
    LockOrSkip,
    LockOrFail,
}

/// What prefetching has brought for the row that the heap is about to change or lock.
#[derive(Default)]
struct News {
    has_asked: bool,
    is_busy: bool,
}

/// Called before the heap works on a row that needs these locks. Lets the plan nodes prefetch that
/// may be working on the row.
fn before_row(
    rel: Handle,
    intent: Intent,
    locks: impl FnOnce(&Relation) -> Result<Locks>,
) -> Result<News> {
    with_nodes(|nodes| {
        let (mut news, oid) = (News::default(), relation::oid(rel));
        let may_use = |node: &NodeGuess| node.may_use(oid, intent != Intent::Change);
        if !nodes.iter().any(may_use) {
            return Ok(news);
        }
        let Some(relation) = forecast::guessable(rel)? else {
            return Ok(news);
        };
        let mut missing = locks(&relation)?;
        for node in nodes.iter_mut().filter(|node| may_use(node)) {
            let waits = matches!(intent, Intent::Change | Intent::Lock);
            if !(waits && node.guesses_under_loan() && LOCKER.is_any_borrowed(&missing)) {
                LOCKER.keep_missing(&mut missing);
            }
            let is_skipped =
                |node: &NodeGuess| intent == Intent::LockOrSkip && node.is_busy(&missing);
            let needed = if is_skipped(node) { &[] } else { &missing[..] };
            news.has_asked |= node.before_row(needed, waits)?;
            news.is_busy = is_skipped(node);
            if news.has_asked || news.is_busy {
                break;
            }
        }
        Ok(news)
    })
}

/// Called before the heap marks an existing row, or waits for its writers. Returns false if the row
/// is to be skipped.
pub fn before_old(rel: Handle, place: HeapRow, usage: Use, policy: Policy) -> Result<bool> {
    let intent = match (usage, policy) {
        (Use::Lock(_), Policy::Skip) => Intent::LockOrSkip,
        (Use::Lock(_), Policy::Fail) => Intent::LockOrFail,
        (Use::Lock(_), Policy::Wait) => Intent::Lock,
        _ => Intent::Change,
    };
    let locks = |relation: &Relation| row_locks::for_guess(rel, relation, place, usage);
    Ok(!before_row(rel, intent, locks)?.is_busy)
}

/// Called before the keys of a new row are locked. Returns whether the session has prefetched
/// locks, and further commits have become visible meanwhile.
pub fn before_new(rel: Handle, new: Tuple) -> Result<bool> {
    let locks = |relation: &Relation| row_locks::of_new_version(rel, relation, None, new);
    let seen = shmem::order().shown();
    Ok(before_row(rel, Intent::Change, locks)?.has_asked && shmem::order().shown() > seen)
}

/// Runs `body` on the innermost statement, if that is a COPY.
fn with_copy<T>(body: impl FnOnce(Query, &mut Vec<(u32, u32)>) -> T) -> Option<T> {
    let statement = innermost()?;
    match &mut *statement.kind.borrow_mut() {
        Kind::Copy { drawn } => Some(body(statement.query, drawn)),
        Kind::Query { .. } => None,
    }
}

/// Called before nextval.
pub fn before_nextval(rel: Handle) -> Result<()> {
    // Only this session uses storage that its transaction has made.
    if pg_sequence::is_new(rel) {
        return Ok(());
    }
    let oid = relation::oid(rel);
    LOCKER.give_back_if_set(values::space(oid));
    let Some(shared) = may_draw(oid) else {
        return Ok(());
    };
    if guc::guesses(sys::PGR_GUESS_SERIAL) {
        with_nodes(|nodes| {
            (nodes.iter_mut()).try_for_each(|node| node.before_value(oid, &shared))
        })?;
    }
    draw_for_copy(oid)
}

/// If the innermost statement may draw ahead for this call of nextval: the sequences for which it
/// may not.
///
/// A value that was drawn ahead may be lower than those that other sessions have committed since.
/// So it serves only the default for which it was drawn. Any other caller, such as a trigger that
/// gives a row its next version, ends the drawing of that sequence.
fn may_draw(oid: u32) -> Option<BTreeSet<u32>> {
    let (is_new, shared) = with_all(|all| {
        let own = all.last().filter(|last| last.caller == plan_rows::caller());
        let outer = all[..all.len() - usize::from(own.is_some())].iter();
        let is_new = outer.fold(false, |new, s| s.shared.borrow_mut().insert(oid) | new);
        (is_new, own.map(|own| own.shared.borrow().clone()))
    });
    if is_new && LOCKER.has_prefetched_value(values::space(oid)) {
        LOCKER.give_back();
    }
    shared.filter(|shared| !shared.contains(&oid))
}

/// COPY can't tell how many rows will come, so it asks for more and more values.
fn draw_for_copy(oid: u32) -> Result<()> {
    let space = values::space(oid);
    if with_copy(|_, _| ()).is_none()
        || !guc::guesses(sys::PGR_GUESS_COPY_SERIAL)
        || LOCKER.has_prefetched_value(space)
        || !LOCKER.is_away(space) && !group_xid::opens_with_value()?
        || LOCKER.has_borrowed_value(space)
    {
        return Ok(());
    }
    let next = with_copy(|query, drawn| {
        let before: u32 = drawn.extract_if(.., |d| d.0 == oid).map(|d| d.1).sum();
        let count = (before.max(1) * COPY_VALUES).min(bounds::PREFETCH_MAX.get() as u32);
        drawn.push((oid, count));
        (query, count)
    });
    if let Some((query, count)) = next {
        let wanted = [(oid, None)];
        values::ask(query.asker(), Ahead::default(), &wanted, count as usize)?;
    }
    Ok(())
}

/// Called when COPY has put rows into the heap, before they are captured.
pub fn before_copied_rows(rel: Handle, mut new: impl Iterator<Item = Tuple>) -> Result<()> {
    let Some(query) = with_copy(|query, _| query) else {
        return Ok(());
    };
    if !guc::guesses(sys::PGR_GUESS_COPY) || forecast::guessable(rel)?.is_none() {
        return Ok(());
    }
    let foreseen = guess::attempt(|| {
        let mut forecast = Forecast::new(query);
        new.try_for_each(|row| forecast.new_row(rel, row))?;
        forecast.finish()
    })?;
    let locks = foreseen.map_or_else(Vec::new, |f| [f.locks, f.later].concat());
    run(LOCKER.prefetch_locks(query.asker(), &locks)).map(drop)
}
