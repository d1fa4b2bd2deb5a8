//! Copies the rows of all tables. Several processes take one table after the other.

use super::stream::{Stream, damaged};
use crate::pg::background::Background;
use crate::pg::guard::{self, PgError, Result, internal};
use crate::pg::heap::{self, Context, Slot};
use crate::pg::tuple::{TupleBuffer, check, has_varwidth};
use crate::pg::{copy, guc, query, rebuild, relation, shmem, sys, transaction, xact_log};
use crate::process::wait::{self, Topic, Wait};
use pgr_core::row::layout::{Attrs, Span};
use pgr_core::row::packed::Rows;
use pgr_core::shmem::table_sync::Incomplete;
use std::cell::Cell;
use std::ffi::c_int;
use std::mem::ManuallyDrop;

/// Rows that go to the heap together.
const BATCH_ROWS: usize = 256;

thread_local! {
    /// No table is left for this process.
    static DONE: Cell<bool> = const { Cell::new(false) };
}

extern "C" fn ended(_code: c_int, _argument: sys::Datum) {
    guard::boundary_nofail(|| {
        shmem::chores().copying.leave(DONE.get());
        wait::notify(Topic::Chores);
    });
}

/// Ends the copy, whatever happens to the session.
struct End;

impl Drop for End {
    fn drop(&mut self) {
        shmem::chores().copying.end();
    }
}

/// Has other processes copy all tables, as the snapshot shows them.
pub(super) fn copy_all(database: u32, snapshot: &str) -> Result<()> {
    let copying = &shmem::chores().copying;
    let wanted = guc::helpers();
    copying.begin(database, snapshot, wanted);
    let _end = End;
    let mut started = 0;
    for _ in 0..wanted {
        if Background::TableCopier.start(0)? {
            started += 1;
        } else {
            copying.leave(true);
        }
    }
    if started == 0 {
        let message = "there is no room for a process that copies tables";
        return Err(
            PgError::new("53000", message).hint("Consider a higher \"max_worker_processes\".")
        );
    }
    let is_complete = || {
        copying.is_complete().map_err(|Incomplete| {
            PgError::new("58000", "could not copy all tables").hint("See the log of this server.")
        })
    };
    Wait::on(sys::WAIT_EVENT_REPLICATION_COPY)
        .woken_by(Topic::Chores)
        .until(is_complete)
        .map(drop)
}

/// The table that follows another one in the order of OIDs.
fn next(last: u32) -> Result<Option<u32>> {
    let next = query::first(&format!(
        "SELECT min(oid) FROM pg_class WHERE oid > {last} AND relkind IN ('r', 'm')
         AND (oid >= 12000 OR oid = 'pg_largeobject'::regclass)"
    ))?;
    Ok(next.and_then(|oid| oid.parse().ok()))
}

/// Main function of a process.
pub fn main() -> Result<()> {
    let copying = &shmem::chores().copying;
    let Some((database, snapshot)) = copying.current() else {
        return Ok(());
    };
    transaction::before_exit(ended)?;
    rebuild::connect(database)?;
    // An error lies in this memory when it is reported.
    let memory = ManuallyDrop::new(Context::scratch(c"pgr copy")?);
    transaction::begin()?;
    let stream = Stream::open(&snapshot)?;
    transaction::commit()?;
    while copying.is_active() {
        let last = copying.last();
        transaction::begin()?;
        let next = next(last)?;
        if next.is_some_and(|table| copying.take(last, table)) {
            fill(&stream, next.unwrap_or_default(), &memory)?;
        }
        transaction::commit()?;
        if next.is_none() {
            DONE.set(true);
            break;
        }
    }
    Ok(())
}

/// Copies the rows of a table, and then builds its indexes. The rows of unlogged tables belong to
/// their server.
fn fill(stream: &Stream, table: u32, memory: &Context) -> Result<()> {
    let gone = || internal(format!("table {table} is not here any more"));
    let rel = relation::open(table, sys::AccessExclusiveLock as i32)?.ok_or_else(gone)?;
    let form = relation::form(rel);
    if form.reltoastrelid != 0 {
        // Its index takes entries while rows are inserted.
        copy::reindex(form.reltoastrelid)?;
    }
    if form.relpersistence as u8 == b'p' {
        let attrs: Attrs = relation::columns(rel).iter().map(|c| c.attr).collect();
        let slots: Result<Vec<Slot>> = (0..BATCH_ROWS).map(|_| heap::slot_new(rel)).collect();
        let mut batch = Batch {
            table: rel,
            attrs,
            slots: slots?,
            buffers: (0..BATCH_ROWS).map(|_| TupleBuffer::new()).collect(),
            spans: Vec::new(),
        };
        stream.each_with_xmins(table, xact_log::exists(), memory, |rows, xmins| {
            batch.insert(rows, xmins)
        })?;
        batch.slots.into_iter().try_for_each(heap::slot_drop)?;
    }
    relation::close(rel, 0)?;
    copy::reindex(table)
}

/// Rows on their way to the heap.
struct Batch {
    table: relation::Handle,
    attrs: Attrs,
    slots: Vec<Slot>,
    buffers: Vec<TupleBuffer>,
    spans: Vec<Span>,
}

impl Batch {
    /// With `xmins`, the rows are frozen, so that they show the same as on the provider.
    fn insert(&mut self, mut rows: Rows<'_>, mut xmins: &[u32]) -> Result<()> {
        let oid = relation::oid(self.table);
        loop {
            guard::check_interrupts()?;
            if !shmem::chores().copying.is_active() {
                return Err(PgError::new("57014", "the copy was ended"));
            }
            let mut n = 0;
            for row in rows.by_ref().take(BATCH_ROWS) {
                let row = row.map_err(|_| damaged())?;
                check(&self.attrs, &row, &mut self.spans)?;
                let varwidth = has_varwidth(&self.attrs, &self.spans);
                let tuple = self.buffers[n].form(oid, row.natts, row.bitmap, row.data, varwidth);
                heap::slot_store(self.slots[n], tuple)?;
                n += 1;
            }
            if n == 0 {
                return Ok(());
            }
            let cid = transaction::command_id()?;
            let mut slots = &mut self.slots[..n];
            if xmins.is_empty() {
                heap::insert_many(self.table, slots, cid)?;
            } else {
                for same in xmins
                    .split_off(..n)
                    .ok_or_else(damaged)?
                    .chunk_by(PartialEq::eq)
                {
                    let theirs = slots.split_off_mut(..same.len()).ok_or_else(damaged)?;
                    heap::insert_frozen(self.table, theirs, cid, same[0])?;
                }
            }
            (self.slots[..n].iter()).try_for_each(|slot| heap::slot_clear(*slot))?;
        }
    }
}
