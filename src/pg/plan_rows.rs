//! Running queries, and the rows that their ModifyTable and LockRows nodes are going to get.

use super::guard::{self, Result};
use super::relation::{Handle, Tuple};
use super::{list, sys};
use pgr_core::session::locker::state::Asker;
use smallvec::SmallVec;
use std::ffi::{CString, c_int, c_void};
use std::ptr::null_mut;

/// Most tables of one FOR UPDATE whose rows are looked at.
const TARGETS_MAX: usize = 8;

/// The state of a query or a COPY. It is valid until the function of [`Query::on_end`] is called.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(transparent)]
pub struct Query(*mut sys::EState);

impl Query {
    /// Its name when it prefetches.
    #[must_use]
    pub fn asker(self) -> Asker {
        Asker::Query(self.0.addr())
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
}

/// The plan of a query, from the start of its run until the query is done.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    root: *mut sys::PlanState,
    owner: sys::ResourceOwner,
}

impl Plan {
    /// That of a query which is about to run.
    #[must_use]
    pub fn of(query: &sys::QueryDesc) -> Plan {
        Plan {
            root: query.planstate,
            // SAFETY: a variable of this process.
            owner: unsafe { sys::CurrentResourceOwner },
        }
    }

    /// Its query.
    #[must_use]
    pub fn query(self) -> Query {
        // SAFETY: a live node.
        Query(unsafe { (*self.root).state })
    }

    /// The volatile functions that it calls. `None` if one is not written in C, or if the work of a
    /// node is not known.
    pub fn volatile_calls(self) -> Result<Option<Calls>> {
        // SAFETY: a live query. All bytes 0 are no calls.
        let calls = guard::call(unsafe { std::mem::zeroed() }, |out, e| unsafe {
            sys::pgr_shim_volatile_calls((*self.query().0).es_plannedstmt, out, e)
        })?;
        // SAFETY: a list of C strings, and one of OIDs.
        Ok((!calls.is_opaque).then(|| unsafe {
            Calls {
                symbols: list::texts(calls.symbols),
                sequences: Vec::from_iter(list::cells(calls.sequences).iter().map(|c| c.oid_value)),
            }
        }))
    }

    /// The table of a plan that is expected to change one row, and has no other node that locks.
    #[must_use]
    pub fn table_of_one_row(self) -> Option<u32> {
        // SAFETY: a live node.
        Some(unsafe { sys::pgr_shim_table_of_one_row(self.root) }).filter(|oid| *oid != 0)
    }

    /// The nodes whose locks are worth a guess. A node comes after those that give it rows.
    pub fn locking_nodes(self) -> Result<Vec<Node>> {
        // SAFETY: a live node.
        let found = guard::call(null_mut(), |out, e| unsafe {
            sys::pgr_shim_locking_nodes(self.root, out, e)
        })?;
        // SAFETY: a new list of palloc'd nodes.
        Ok(unsafe { list::into_vec(found) })
    }
}

/// The volatile functions that a [`Plan`] calls.
#[derive(Debug)]
pub struct Calls {
    /// Their names in C.
    pub symbols: Vec<CString>,
    /// The sequence of each nextval; 0 if it is computed.
    sequences: Vec<u32>,
}

impl Calls {
    /// Whether only one place in the plan can take values of a sequence.
    #[must_use]
    pub fn has_one_of(&self, sequence: u32) -> bool {
        let may_be = |named: &&u32| [0, sequence].contains(named);
        self.sequences.iter().filter(may_be).count() == 1
    }
}

/// Tells a statement from the functions and triggers that it calls.
pub type Caller = sys::PgrCaller;

/// What runs now.
#[must_use]
pub fn caller() -> Caller {
    // SAFETY: reads the state of this process.
    unsafe { sys::pgr_shim_caller() }
}

/// A ModifyTable or LockRows node of a [`Plan`].
pub type Node = sys::PgrNode;
/// A column of an INSERT that is just the next value of a sequence.
pub type Serial = sys::PgrSerial;
/// A row that a node will lock, insert, update or delete.
pub type TargetRow = sys::PgrTarget;

impl Node {
    /// Its serial columns.
    #[must_use]
    pub fn serials(&self) -> &[Serial] {
        &self.serials[..self.nserials as usize]
    }

    /// The tables whose rows it changes or locks.
    pub fn tables(&self) -> impl Iterator<Item = u32> {
        // SAFETY: a list of OIDs, in the memory of the query.
        unsafe { list::cells(self.tables).iter().map(|cell| cell.oid_value) }
    }

    /// Whether an UPDATE or DELETE runs functions or triggers of users between two of its rows.
    pub fn runs_user_code(&self) -> Result<bool> {
        // SAFETY: a live ModifyTable node; the shim only reads it.
        guard::call(false, |out, e| unsafe {
            sys::pgr_shim_runs_user_code(self, out, e)
        })
    }

    /// How many more rows its LIMIT takes, if it has one.
    #[must_use]
    pub fn rows_needed(&self) -> Option<usize> {
        // SAFETY: a live node; the shim only reads it.
        usize::try_from(unsafe { sys::pgr_shim_rows_needed(self) }).ok()
    }
}

impl TargetRow {
    /// The table, which the query keeps open.
    #[must_use]
    pub fn table(&self) -> Handle {
        // SAFETY: targets are used only while their query runs.
        unsafe { Handle::from_raw(self.rel) }
    }
}

/// A private copy of the plan below a node, and the rows that it has yielded.
#[derive(Debug)]
pub struct Rows(*mut sys::PgrRows);

impl Rows {
    /// Prepares for the copy. [`Rows::end`] must follow, unless the query fails.
    pub fn new(plan: Plan, node: &Node) -> Result<Rows> {
        // SAFETY: a node of this plan.
        guard::call(null_mut(), |out, e| unsafe {
            sys::pgr_shim_rows_new(node, plan.owner, out, e)
        })
        .map(Rows)
    }

    /// Makes the copy, within a guess. Returns false if the plan is not plain.
    pub fn start(&self, node: &Node) -> Result<bool> {
        // SAFETY: the node of these rows.
        guard::call(false, |out, e| unsafe {
            sys::pgr_shim_rows_start(self.0, node, out, e)
        })
    }

    /// Runs the copy, within a guess, until it has yielded `count` more rows or `room` bytes. Also
    /// returns whether it has come to its end; it must not run again then.
    ///
    /// A long search for more than the `needed` rows counts as its end, or fails.
    pub fn read(&self, count: usize, needed: usize, room: usize) -> Result<(Vec<Tuple>, bool)> {
        let (mut rows, mut is_drained) = (Vec::with_capacity(count), false);
        // SAFETY: a copy that was started, and room for so many rows.
        let found = guard::call(0, |found, e| unsafe {
            let (out, count) = (rows.as_mut_ptr(), count as c_int);
            let (needed, is_drained) = (needed as c_int, &raw mut is_drained);
            sys::pgr_shim_rows_read(self.0, out, count, needed, room, is_drained, found, e)
        })?;
        // SAFETY: the shim has written so many.
        unsafe { rows.set_len(found as usize) };
        Ok((rows.into_iter().map(Tuple).collect(), is_drained))
    }

    /// Frees a row that [`Rows::read`] has returned. It must not be used again.
    pub fn free(&self, row: Tuple) {
        // SAFETY: it was allocated in one piece.
        unsafe { sys::pfree(row.0.cast()) }
    }

    /// Frees the copy and all its rows, outside of a guess.
    pub fn end(self) -> Result<()> {
        // SAFETY: rows of a live query, which nobody can use afterwards.
        guard::call0(|e| unsafe { sys::pgr_shim_rows_end(self.0, e) })
    }

    /// What the node will do with a row.
    pub fn targets(&self, row: Tuple) -> Result<SmallVec<TargetRow, 1>> {
        // SAFETY: all bytes 0 are a valid target, which the shim replaces.
        let mut all: [TargetRow; TARGETS_MAX] = unsafe { std::mem::zeroed() };
        // SAFETY: a row that `read` has made, and an array of this size.
        let count = guard::call(0, |out, e| unsafe {
            let room = TARGETS_MAX as c_int;
            sys::pgr_shim_rows_targets(self.0, row.0, all.as_mut_ptr(), room, out, e)
        })?;
        Ok(SmallVec::from(&all[..count as usize]))
    }

    /// The row that the last target of an UPDATE gets in place of `old`, or that of an INSERT with
    /// these values in the first of these serial columns. It is valid until [`Rows::targets`] is
    /// called again.
    pub fn new_version(
        &self,
        target: &TargetRow,
        old: Option<Tuple>,
        (open, values): (&[Serial], &[i64]),
    ) -> Result<Tuple> {
        let old = old.map_or(null_mut(), |old| old.0);
        let count = values.len().min(open.len()) as c_int;
        let (open, values) = (open.as_ptr(), values.as_ptr());
        // SAFETY: a row of the target's table or null, and so many columns and values.
        guard::call(null_mut(), |out, e| unsafe {
            sys::pgr_shim_rows_new_version(self.0, target, old, open, values, count, out, e)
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
