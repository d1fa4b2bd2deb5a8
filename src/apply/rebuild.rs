//! Builds indexes in the background, outside of the order of commits.
//!
//! A row that passed certification must be inserted, whatever an index makes of it. So an index
//! that fails is set aside on this member: no plan uses it, and it gets no entries until it is
//! rebuilt. So is a new index of a large table.
//!
//! The process also does the maintenance that was postponed.

use super::{current, maintenance_worker, postponed};
use crate::member::{index_builder, prepared};
use crate::pg::guard::{self, PgError, Result};
use crate::pg::rebuild::{self, Unfinished};
use crate::pg::{elog, guc, heap, latch, shmem, sys, transaction};
use crate::process::wait::{Topic, Wait};
use crate::process::{databases, membership};
use pgr_core::ids::Gid;
use pgr_core::locks::job::Work;
use pgr_core::shmem::databases::Chore;
use pgr_core::shmem::part::ProcessKind;
use std::collections::HashMap;
use std::mem::ManuallyDrop;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Pause before a table that was busy is looked at again.
const BUSY_PAUSE: Duration = Duration::from_millis(500);
/// Pause before a failed build is tried again. It doubles each time, up to `PAUSE_MAX`.
const PAUSE: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// Sets aside an index that failed for transaction `gid`, and commits the current transaction.
/// Returns false if the index holds the identity of rows, which can't be found without it.
pub(super) fn set_aside(index: u32, gid: Gid, why: &str) -> Result<bool> {
    let name = rebuild::set_aside(index)?;
    // This commit has no place in the group's order.
    current::set(None);
    transaction::commit()?;
    let Some(name) = name else { return Ok(false) };
    elog::log(
        sys::WARNING,
        &format!(
            "index {name} can't take an entry of transaction {gid}, and is not used until it is rebuilt: {why}"
        ),
    );
    index_builder::begin(membership::database())?;
    Ok(true)
}

/// Starts the process if there are indexes to build.
pub(super) fn go_on() -> Result<()> {
    let mut next = rebuild::next_unfinished(0)?;
    while let Some((index, state)) = next {
        if state == Unfinished::Aside {
            return index_builder::begin(membership::database());
        }
        next = rebuild::next_unfinished(index)?;
    }
    Ok(())
}

fn go_on_with_postponed() -> Result<()> {
    match postponed::list()?.is_empty() {
        true => index_builder::go_on(),
        false => index_builder::begin(membership::database()),
    }
}

/// Resumes the work on unfinished indexes at server start. The provider of a copy can have been in
/// the middle of a build.
pub(super) fn go_on_after_start(is_copy: bool) -> Result<()> {
    if is_copy {
        rebuild::build_again()?;
    }
    for database in databases::all()
        .into_iter()
        .filter(|oid| *oid != membership::database())
    {
        if is_copy {
            shmem::applied().databases.want(database, Chore::Copied);
        }
        shmem::applied().databases.want(database, Chore::Indexes);
    }
    match rebuild::next_unfinished(0)? {
        Some(_) => index_builder::begin(membership::database()),
        None => go_on_with_postponed(),
    }
}

extern "C" fn ended(_code: std::ffi::c_int, _argument: sys::Datum) {
    guard::boundary_nofail(index_builder::ended);
}

/// Indexes and tables whose work has failed: when each is tried again, and after which pause.
#[derive(Default)]
struct Failures(HashMap<u32, (Instant, Duration)>);

impl Failures {
    /// Returns the time until the next attempt.
    fn note(&mut self, index: u32, what: &str, error: &PgError) -> Duration {
        if gives_way(error) {
            return BUSY_PAUSE;
        }
        elog::log(
            sys::WARNING,
            &format!("{what}, and will be tried again: {error}"),
        );
        let twice = |(_, pause): &(Instant, Duration)| (*pause * 2).min(PAUSE_MAX);
        let pause = self.0.get(&index).map_or(PAUSE, twice);
        self.0.insert(index, (Instant::now() + pause, pause));
        pause
    }

    /// Time until an index is tried again.
    fn wait(&self, index: u32) -> Duration {
        let next = self.0.get(&index).map(|(next, _)| *next);
        next.map_or(Duration::ZERO, |next| {
            next.saturating_duration_since(Instant::now())
        })
    }

    /// Called when something has changed, which may be the cause.
    fn hurry(&mut self) {
        let soon = Instant::now() + PAUSE;
        for (next, pause) in self.0.values_mut() {
            (*next, *pause) = ((*next).min(soon), PAUSE);
        }
    }
}

/// Main function of that process. It ends when all indexes are built.
pub fn main() -> Result<()> {
    index_builder::begun();
    transaction::before_exit(ended)?;
    // A member that is catching up lets nobody in.
    Wait::on(sys::WAIT_EVENT_REPLICATION_HELPER_MAIN)
        .woken_by(Topic::Group)
        .until(|| Ok(shmem::group().is_open() || has_stopped()))?;
    if has_stopped() {
        index_builder::leave();
        return Ok(());
    }
    let Some(database) = index_builder::next_database() else {
        index_builder::leave();
        return index_builder::go_on();
    };
    maintenance_worker::enter(database, ProcessKind::Builder)?;
    let chores = &shmem::applied().databases;
    if chores.take(database, Chore::Copied) {
        rebuild::build_again()?;
        prepared::roll_back_copied()?;
    }
    // An error that ends the process lies in this memory when it is reported.
    let memory = ManuallyDrop::new(heap::Context::scratch(c"pgr rebuild")?);
    let mut failures = Failures::default();
    loop {
        guc::reload_if_asked()?;
        memory.reset();
        if has_stopped() {
            index_builder::leave();
            return Ok(());
        }
        let Some(wait) = build_all(&memory, &mut failures)? else {
            chores.take(database, Chore::Indexes);
            index_builder::leave();
            latch::stop_point(c"replication-indexes-built");
            // This may have been asked for after the last look.
            return memory.within(go_on).and_then(|()| go_on_with_postponed());
        };
        let begun = Instant::now();
        if chores
            .wanting(Chore::Indexes)
            .any(|other| other != database)
        {
            // The coordinator starts the next process, after a pause.
            return Ok(());
        }
        Wait::on(sys::WAIT_EVENT_REPLICATION_HELPER_MAIN).rest(wait)?;
        if begun.elapsed() < wait {
            failures.hurry();
        }
    }
}

/// Whether the database is no longer replicated.
fn has_stopped() -> bool {
    shmem::group().database.load(Ordering::SeqCst) == 0
}

/// Tries to build all indexes that are not finished here. Returns the time until there is more to
/// do, unless all are built.
fn build_all(memory: &heap::Context, failures: &mut Failures) -> Result<Option<Duration>> {
    let (mut wait, mut last) = (None, 0);
    let mut try_again = |after: Duration| wait = Some(wait.unwrap_or(after).min(after));
    while let Some((index, state)) = memory.within(|| rebuild::next_unfinished(last))? {
        last = index;
        if state != Unfinished::Aside {
            continue;
        }
        let early = failures.wait(index);
        if !early.is_zero() {
            try_again(early);
            continue;
        }
        if memory.within(|| rebuild::is_table_busy(index))? {
            try_again(BUSY_PAUSE);
            continue;
        }
        let built =
            memory.within(|| maintenance_worker::perform(Work::Rebuild { table: 0, index }));
        if let Err(error) = &built {
            try_again(failures.note(index, &format!("index {index} could not be built"), error));
            // The transaction began in this memory context, and its end makes that the current one.
            memory.within(transaction::abort)?;
            if !gives_way(error)
                && memory
                    .within(|| maintenance_worker::perform(Work::Tidy { table: 0, index }))
                    .is_err()
            {
                memory.within(transaction::abort)?;
            }
        }
    }
    for work in postponed::list()? {
        let table = work.table();
        let early = failures.wait(table);
        memory.reset();
        if !early.is_zero() {
            try_again(early);
        } else if let Err(error) =
            memory.within(|| postponed::work_off(work, maintenance_worker::perform))
        {
            try_again(failures.note(
                table,
                &format!("maintenance of table {table} has failed"),
                &error,
            ));
            memory.within(transaction::abort)?;
        }
    }
    Ok(wait)
}

/// Whether the process was cancelled, as it is by all who need its table.
fn gives_way(error: &PgError) -> bool {
    error.sqlstate() == "57014"
}
