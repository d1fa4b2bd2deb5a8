//! Running queries, and the rows that their ModifyTable and LockRows nodes get.

use super::guard::{self, Result};
use super::relation::{Handle, Tuple};
use super::{list, sys};
use smallvec::SmallVec;
use std::ffi::{CStr, c_int, c_void};
use std::ptr::null_mut;

/// Most tables of one FOR UPDATE whose rows are looked at.
const TARGETS_MAX: usize = 8;

/// The state of a query or a COPY. It is valid until the function of [`Query::on_end`] is called.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(transparent)]
pub struct Query(*mut sys::EState);

/// A call of a volatile function.
#[derive(Debug)]
pub struct Call {
    /// Its name in C; empty in other languages.
    pub symbol: String,
    /// The sequence that is its constant argument, or 0.
    pub sequence: u32,
}

/// The name in C of a volatile function that is written in that language. A function of another one
/// is set up together with the handler of its language.
pub fn volatile_symbol(function: u32) -> Result<Option<String>> {
    // SAFETY: in a transaction; the result is null or a C string.
    let symbol = unsafe {
        let text = guard::call(std::ptr::null(), |out, e| {
            sys::pgr_shim_volatile_symbol(function, out, e)
        })?;
        super::text::optional(text)
    };
    let symbol = symbol.filter(|symbol| !symbol.is_empty());
    Ok(symbol.map(|symbol| symbol.to_string_lossy().into_owned()))
}

/// What a plan does besides reading tables.
#[derive(Debug)]
pub struct PlanFacts {
    /// Its calls of volatile functions.
    pub calls: Vec<Call>,
    /// Whether a node may take only some rows of its child.
    pub may_stop: bool,
}

impl Query {
    /// The state of a query that is ready to run.
    #[must_use]
    pub fn of(query: &sys::QueryDesc) -> Query {
        Query(query.estate)
    }

    /// Has a function called with the query when that is freed, also after an error.
    pub fn on_end(self, function: extern "C" fn(Query)) -> Result<()> {
        type Callback = unsafe extern "C" fn(*mut c_void);
        // SAFETY: `Query` is a pointer, and the shim passes this one.
        let function = unsafe { std::mem::transmute::<extern "C" fn(Query), Callback>(function) };
        // SAFETY: a live query.
        guard::call0(|e| unsafe { sys::pgr_shim_on_query_end(self.0, Some(function), e) })
    }

    /// The command by which its rows are changed.
    #[must_use]
    pub fn command(self) -> u32 {
        // SAFETY: a live query.
        unsafe { (*self.0).es_output_cid }
    }

    /// `None` if the plan has a node whose work is not known. The query must have a plan.
    pub fn facts(self) -> Result<Option<PlanFacts>> {
        // SAFETY: a live query. All bytes 0 are no facts.
        let facts = guard::call(unsafe { std::mem::zeroed() }, |out, e| unsafe {
            sys::pgr_shim_plan_facts((*self.0).es_plannedstmt, out, e)
        })?;
        let call = |call: sys::PgrCall| Call {
            // SAFETY: the shim has ended it with a NUL.
            symbol: unsafe { CStr::from_ptr(call.symbol.as_ptr()) }
                .to_string_lossy()
                .into_owned(),
            sequence: call.sequence,
        };
        // SAFETY: a new list of palloc'd calls.
        let calls = unsafe { list::into_vec(facts.calls) };
        Ok((!facts.is_opaque).then(|| PlanFacts {
            calls: calls.into_iter().map(call).collect(),
            may_stop: facts.may_stop,
        }))
    }
}

/// A ModifyTable or LockRows node of a live query.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(transparent)]
pub struct Node(*mut sys::PlanState);

/// What such a node does.
pub type NodeFacts = sys::PgrNodeFacts;
/// A column of an INSERT that is just the next value of a sequence.
pub type Serial = sys::PgrSerial;
/// A row that a node will lock, insert, update or delete.
pub type Target = sys::PgrTarget;

impl NodeFacts {
    /// Its serial columns.
    #[must_use]
    pub fn serials(&self) -> &[Serial] {
        &self.serials[..self.nserials as usize]
    }
}

impl Target {
    /// The table, which the query keeps open.
    #[must_use]
    pub fn table(&self) -> Handle {
        // SAFETY: targets are used only while their query runs.
        unsafe { Handle::from_raw(self.rel) }
    }

    /// Whether the row is changed, and the table has triggers, such as those of foreign keys.
    #[must_use]
    pub fn has_triggers(&self) -> bool {
        // SAFETY: as above.
        self.command != sys::CMD_SELECT && !unsafe { (*self.rel).trigdesc }.is_null()
    }
}

impl Node {
    /// Its query.
    #[must_use]
    pub fn query(self) -> Query {
        // SAFETY: a live node.
        Query(unsafe { (*self.0).state })
    }

    /// What it does.
    pub fn facts(self) -> Result<NodeFacts> {
        // SAFETY: a live node. All bytes 0 are no facts.
        guard::call(unsafe { std::mem::zeroed() }, |out, e| unsafe {
            sys::pgr_shim_node_facts(self.0, out, e)
        })
    }

    /// Prepares for copies of its rows. The `open` columns are null in these, so from now on the
    /// node must get all its rows by [`Rows::hand_out`].
    pub fn rows(self, open: &[Serial]) -> Result<Rows> {
        // SAFETY: a live node, and columns of its facts.
        guard::call(null_mut(), |out, e| unsafe {
            sys::pgr_shim_rows_ahead(self.0, open.as_ptr(), open.len() as c_int, out, e)
        })
        .map(Rows)
    }
}

/// Copies of a node's rows, in the memory of its query.
#[derive(Clone, Copy, Debug)]
pub struct Rows(*mut sys::PgrRows);

impl Rows {
    /// Runs the node's child for another row.
    pub fn read(self) -> Result<Option<Tuple>> {
        // SAFETY: rows of a live node.
        let row = guard::call(null_mut(), |out, e| unsafe {
            sys::pgr_shim_rows_read(self.0, out, e)
        })?;
        Ok((!row.is_null()).then_some(Tuple(row)))
    }

    /// Frees all copies.
    pub fn reset(self) {
        // SAFETY: rows of a live node; freeing doesn't raise.
        unsafe { sys::pgr_shim_rows_reset(self.0) }
    }

    /// A copy as the child would have returned it. Its open columns are computed now.
    pub fn hand_out(self, row: Tuple) -> Result<*mut sys::TupleTableSlot> {
        // SAFETY: a copy that `read` has made.
        guard::call(null_mut(), |out, e| unsafe {
            sys::pgr_shim_rows_hand_out(self.0, row.0, out, e)
        })
    }

    /// What the node will do with a copy.
    pub fn targets(self, row: Tuple) -> Result<SmallVec<[Target; 1]>> {
        // SAFETY: all bytes 0 are a valid target, which the shim replaces.
        let mut all: [Target; TARGETS_MAX] = unsafe { std::mem::zeroed() };
        // SAFETY: a copy that `read` has made, and an array of this size.
        let count = guard::call(0, |out, e| unsafe {
            let room = TARGETS_MAX as c_int;
            sys::pgr_shim_rows_targets(self.0, row.0, all.as_mut_ptr(), room, out, e)
        })?;
        Ok(SmallVec::from_slice(&all[..count as usize]))
    }

    /// The row that the last target of an UPDATE gets in place of `old`, or that of an INSERT with
    /// these values in its first open columns. It is valid until [`Rows::targets`] is called again.
    pub fn new_version(self, target: &Target, old: Option<Tuple>, values: &[i64]) -> Result<Tuple> {
        let (old, count) = (old.map_or(null_mut(), |old| old.0), values.len() as c_int);
        // SAFETY: a row of the target's table or null, and no more values than open columns.
        guard::call(null_mut(), |out, e| unsafe {
            sys::pgr_shim_rows_new_version(self.0, target, old, values.as_ptr(), count, out, e)
        })
        .map(Tuple)
    }
}

/// Whether a statement of the client runs. None does while its transaction commits.
#[must_use]
pub fn has_statement() -> bool {
    // SAFETY: a variable of this process.
    !unsafe { sys::ActivePortal }.is_null()
}

/// `work_mem`, in bytes.
#[must_use]
pub fn work_memory() -> usize {
    // SAFETY: a setting, which only this process's main thread writes.
    unsafe { sys::work_mem as usize * 1024 }
}

/// Whether the library is told what the nodes of queries do.
pub fn set_looks_ahead(looks: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_looks_ahead = looks };
}

/// Adds round trips to those that EXPLAIN knows of.
pub fn add_trips(count: u64, microseconds: u64) {
    // SAFETY: a variable of this process.
    unsafe {
        sys::pgr_trips.count += count;
        sys::pgr_trips.microseconds += microseconds;
    }
}
