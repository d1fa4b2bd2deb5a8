//! Builds indexes in the background, outside of the order of commits.
//!
//! A row that passed certification must be inserted, whatever an index makes of it. So an index
//! that fails is set aside on this member: no plan uses it, and it gets no entries until it is
//! rebuilt. So is a new index of a large table.
//!
//! The index of a CREATE INDEX CONCURRENTLY is built by all members at the same time. Each tells
//! the others when it has the index, or why not. Then the session that creates it makes it valid on
//! all.

use super::current;
use crate::capture::schema;
use crate::capture::scope::{self, Scope};
use crate::ids::Gid;
use crate::member::{index_builder, prepared};
use crate::pg::guard::{self, PgError, Result};
use crate::pg::rebuild::{self, Unfinished};
use crate::pg::{elog, guc, heap, latch, shmem, sys, transaction};
use crate::process::wait::{Topic, Wait};
use crate::process::{databases, membership};
use crate::shmem::answers::Subject;
use crate::shmem::databases::Chore;
use crate::utility::maintenance;
use std::collections::HashMap;
use std::ffi::CString;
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

/// Starts the process if there are indexes to build, or questions about them to answer.
pub(super) fn go_on() -> Result<()> {
    let mut next = rebuild::next_unfinished(0)?;
    while let Some((index, state)) = next {
        if state != Unfinished::Built || asked(index).is_some() {
            return index_builder::begin(membership::database());
        }
        next = rebuild::next_unfinished(index)?;
    }
    Ok(())
}

/// The GID at which another member has asked for an index, if this one has not answered.
fn asked(index: u32) -> Option<Gid> {
    shmem::shared()
        .answers()
        .asked(Subject::IndexWanted(membership::number(), index))
}

/// Likewise at server start. A crash can have come between a build and the answer about it. The
/// provider of a copy can have been in the middle of a build.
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
        None => index_builder::go_on(),
    }
}

extern "C" fn ended(_code: std::ffi::c_int, _argument: sys::Datum) {
    guard::boundary_nofail(index_builder::ended);
}

/// Indexes that could not be built: when each is tried again, and after which pause.
#[derive(Default)]
struct Failures(HashMap<u32, (Instant, Duration)>);

impl Failures {
    fn add(&mut self, index: u32) {
        let twice = |(_, pause): &(Instant, Duration)| (*pause * 2).min(PAUSE_MAX);
        let pause = self.0.get(&index).map_or(PAUSE, twice);
        self.0.insert(index, (Instant::now() + pause, pause));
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
    rebuild::connect(database)?;
    scope::replace(Scope::Local);
    let chores = &shmem::applied().databases;
    if chores.take(database, Chore::Copied) {
        rebuild::build_again()?;
        prepared::roll_back_copied()?;
    }
    // An error that ends the process lies in this memory when it is reported.
    let memory = ManuallyDrop::new(heap::Context::scratch(c"pgr rebuild")?);
    answer_again(&memory)?;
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
            return memory.within(go_on).and_then(|()| index_builder::go_on());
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
        // The answer is about the rows that this member has now.
        let (since, asked) = (shmem::order().shown(), asked(index));
        if state == Unfinished::Built && asked.is_none() {
            continue;
        }
        // The helper that applies the question goes on when it has committed.
        if asked.is_some_and(|gid| gid > since) {
            try_again(BUSY_PAUSE);
            continue;
        }
        if state == Unfinished::Built {
            answer(memory, index, since, None)?;
            continue;
        }
        let early = failures.wait(index);
        if asked.is_none() && !early.is_zero() {
            try_again(early);
            continue;
        }
        if memory.within(|| rebuild::is_table_busy(index))? {
            try_again(BUSY_PAUSE);
            continue;
        }
        let build = || {
            rebuild::drop_leftovers(index)?;
            rebuild_as_maintenance(index)
        };
        let built = memory.within(build);
        if let Err(error) = &built {
            failures.add(index);
            try_again(failures.wait(index));
            elog::log(
                sys::WARNING,
                &format!("index {index} could not be built, and will be tried again: {error}"),
            );
            // The transaction began in this memory context, and its end makes that the current one.
            memory.within(transaction::abort)?;
            if memory.within(|| rebuild::drop_leftovers(index)).is_err() {
                memory.within(transaction::abort)?;
            }
        }
        if state == Unfinished::New {
            answer(memory, index, since, built.err().as_ref())?;
        }
    }
    Ok(wait)
}

/// Tells all members which new indexes this one has. An earlier process can have ended before it
/// did.
fn answer_again(memory: &heap::Context) -> Result<()> {
    let mut last = 0;
    while let Some((index, state)) = memory.within(|| rebuild::next_unfinished(last))? {
        last = index;
        if state == Unfinished::Built {
            answer(memory, index, shmem::order().shown(), None)?;
        }
    }
    Ok(())
}

/// Tells all members whether this one has a new index. It had committed everything up to `since`
/// before it began.
fn answer(memory: &heap::Context, index: u32, since: Gid, error: Option<&PgError>) -> Result<()> {
    let message = error.map(|e| CString::new(e.message()).unwrap_or_default());
    let error =
        (error.zip(message.as_deref())).map(|(e, m)| (guard::pack_sqlstate(&e.sqlstate()), m));
    let member = shmem::group().me().0;
    loop {
        let told = memory.within(|| {
            transaction::begin()?;
            schema::index_answer(index, member, since, error)?;
            transaction::commit()
        });
        let Err(error) = told else {
            shmem::shared()
                .answers()
                .told(Subject::IndexWanted(membership::number(), index), since);
            return Ok(());
        };
        // The end of the transaction frees the error.
        elog::log(
            sys::DEBUG1,
            &format!("the answer about index {index} will be sent again: {error}"),
        );
        memory.within(transaction::abort)?;
        if has_stopped() {
            return Ok(());
        }
        Wait::on(sys::WAIT_EVENT_REPLICATION_HELPER_MAIN).rest(BUSY_PAUSE)?;
    }
}

/// Rebuilds an index. Like REINDEX, this may delay other changes for a limited time.
fn rebuild_as_maintenance(index: u32) -> Result<()> {
    maintenance::begin()?;
    let rebuilt = rebuild::rebuild(index);
    maintenance::end();
    rebuilt
}
