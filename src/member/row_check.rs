//! Finds members whose rows differ from those of the others.
//!
//! Every `replication_check_interval`, the member that leads asks all members for a digest of each
//! table, or of each piece of a large one. A question and its answers are changesets that helpers
//! apply on every member (`apply/row_check.rs`). Each member reads the rows as of the question's
//! GID, in a process of its own, which ends when no questions come and none are announced. Rows
//! that some member could not read are asked for again after the others. They never count as equal.
//! Every member stores the last question, so a new leader goes on from there.
//!
//! More often, the members compare what they have added to the hashes of their tables
//! (`shmem/row_hashes.rs`). This shows at once that a transaction has met other rows on some
//! member. All members then read the tables that may differ.
//!
//! A member that a majority contradicts takes no part any more, and says so again after a restart.
//! What a majority can't decide is only reported.

mod checker;
mod digest;
mod messages;
mod pages;
mod pass;
mod sql;
mod stored;

pub use checker::release;
pub use messages::{does_not_know, send, tell_changes};
pub use stored::{forget_database, note_progress, results};

use crate::pg::background::Background;
use crate::pg::guard::{self, Result};
use crate::pg::{backend, elog, guc, heap, latch, rebuild, shmem, sys, transaction};
use crate::process::wait::{LOOK_INTERVAL, RequiredState, Topic, Wait};
use crate::process::{channel, databases, membership};
use checker::{Checker, IDLE};
use messages::say;
use pass::{Pass, leads, numbers};
use pgr_core::coordinator::row_check::Content;
use pgr_core::datadir::comparisons::Progress;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::row::text;
use pgr_core::shmem::row_hashes::Sums;
use std::mem::ManuallyDrop;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use stored::{all_since, data_dir};

/// The hashes of changed rows are compared this many times as often as all rows are read, but not
/// more than once a second.
const CHANGES_PER_PASS: u32 = 1440;

/// What a process needs that reads a whole table with one snapshot. Its searches by key must take
/// the index, and its rows must come from the heap.
const SCAN_SETTINGS: [(&str, &str); 7] = [
    ("default_transaction_isolation", "repeatable read"),
    ("enable_indexonlyscan", "off"),
    ("enable_seqscan", "off"),
    ("lock_timeout", "0"),
    ("max_parallel_workers_per_gather", "0"),
    ("statement_timeout", "0"),
    ("transaction_timeout", "0"),
];

/// Starts the process on the member that leads, at each interval.
#[derive(Debug, Default)]
pub(super) struct Timer {
    /// The last time that all rows were to be read, as a `TimestampTz`. It outlasts the leader.
    rows: Option<i64>,
    /// Since the last time that changes were to be compared.
    changes: Option<Instant>,
}

impl Timer {
    pub(super) fn tick(&mut self) {
        let Some(interval) = guc::check_interval().filter(|_| leads()) else {
            *self = Timer::default();
            return;
        };
        let now = backend::now();
        let rows = self.rows.get_or_insert_with(|| all_since(now));
        let all = now.abs_diff(*rows) >= interval.as_micros() as u64;
        *rows = if all { now } else { *rows };
        let often = (interval / CHANGES_PER_PASS).max(Duration::from_secs(1));
        let is_due = self.changes.get_or_insert_with(Instant::now).elapsed() >= often;
        self.changes.take_if(|_| is_due);
        if all {
            shmem::order().row_hashes.want_all();
        }
        let hashes = &shmem::order().row_hashes;
        let has_work =
            || hashes.has_changes() || hashes.has_unread() || pass::unfinished().is_some();
        if all || is_due && has_work() {
            start_if_absent();
        }
    }
}

/// Starts the process of this server, unless it runs.
pub fn start_if_absent() {
    if shmem::chores().checks.process().is_some() || guc::check_interval().is_none() {
        return;
    }
    if let Err(error) = Background::RowChecker.start(0) {
        let message = format!("could not start the process that compares rows: {error}");
        elog::log(sys::WARNING, &message);
    }
}

extern "C" fn ended(_code: std::ffi::c_int, _argument: sys::Datum) {
    guard::boundary_nofail(|| shmem::chores().checks.leave(shmem::my_slot()));
}

/// Whether the tables of this process's database are the ones that are compared now.
#[must_use]
pub fn is_due_here() -> bool {
    shmem::chores().checks.database.load(Ordering::SeqCst) == membership::number()
}

/// Makes them the ones, and has the process of this server go there.
pub fn begin_here() {
    shmem::chores()
        .checks
        .database
        .store(membership::number(), Ordering::SeqCst);
    (shmem::chores().checks.is_announced).store(1, Ordering::SeqCst);
    if let Some(process) = shmem::chores().checks.process() {
        latch::wake(process);
    }
    start_if_absent();
}

/// Main function of the process.
pub fn main() -> Result<()> {
    // A member that is catching up lets nobody in.
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_HELPER_MAIN);
    if !wait
        .woken_by(Topic::Group)
        .while_member(RequiredState::InGroup)
        .until(|| Ok(shmem::group().is_open()))?
    {
        return Ok(());
    }
    let checks = &shmem::chores().checks;
    if leads() && checks.groups.load(Ordering::SeqCst) == 0
        || !databases::is_usable(checks.database.load(Ordering::SeqCst))
    {
        let unfinished = pass::unfinished().map(|(database, _)| database);
        let unfinished = unfinished.filter(|database| databases::is_usable(*database));
        let first = unfinished.or_else(|| numbers().min());
        (checks.database).store(first.unwrap_or_default(), Ordering::SeqCst);
    }
    rebuild::connect(databases::oid(checks.database.load(Ordering::SeqCst)))?;
    for (name, value) in text::SETTINGS.into_iter().chain(SCAN_SETTINGS) {
        backend::fix_setting(name, value)?;
    }
    channel::attach(false);
    transaction::before_exit(ended)?;
    if !shmem::chores().checks.enter(shmem::my_slot()) {
        return Ok(());
    }
    // An error that ends the process lies in this memory when it is reported.
    let memory = ManuallyDrop::new(heap::Context::scratch(c"pgr checker")?);
    let mut checker = Checker::new(&memory);
    let (mut pass, mut announced) = (None, Instant::now());
    if leads() {
        pass = Pass::begin()?;
        if pass.is_none() {
            // Its database is gone.
            if pass::unfinished().is_some() {
                say(Content::End)?;
            }
            return say(Content::AskChanges);
        }
    }
    while shmem::group().is_open() && guc::check_interval().is_some() {
        guc::reload_if_asked()?;
        memory.reset();
        if !is_due_here() {
            checks.leave(shmem::my_slot());
            start_if_absent();
            return Ok(());
        }
        if let Some((gid, _)) = shmem::chores().checks.question.asked() {
            let stored = Progress::read(data_dir()).filter(|progress| progress.gid == gid);
            let piece = stored.and_then(|progress| progress.asked);
            match piece {
                Some((_, piece)) => checker.read(gid, piece)?,
                None => {
                    release(&checks.question, gid);
                    does_not_know(gid)?;
                }
            }
        }
        if checks.is_announced.swap(0, Ordering::SeqCst) == 1 {
            announced = Instant::now();
        }
        let finding = checker.judge()?;
        let awaits_answers = checker.own.as_ref().is_some_and(|own| !own.is_judged);
        let goes_on = match &mut pass {
            Some(pass) => pass.go_on(&checker, finding)?,
            // A new leader needs a process that asks.
            None => (awaits_answers || checker.heard.max(announced).elapsed() <= IDLE) && !leads(),
        };
        if !goes_on {
            return Ok(());
        }
        // Helpers wake this process for a question or an answer.
        let next = pass.as_ref().and_then(Pass::pause);
        if is_due_here() && checks.question.asked().is_none() {
            wait.rest(next.unwrap_or(LOOK_INTERVAL).min(LOOK_INTERVAL))?;
        }
    }
    Ok(())
}

/// Compares what another member has added to its hashes with what this one has, if it leads.
/// `between` has the GIDs of the last two questions.
pub fn compare_changes(member: MemberId, between: (Gid, Gid), sums: &Sums) {
    let (gid, since) = between;
    if leads() && shmem::order().row_hashes.compare(gid, since, sums) {
        elog::log(
            sys::LOG,
            &format!(
                "transactions {since} to {gid} may have changed other rows on member {member} than on this one: reading the tables"
            ),
        );
        start_if_absent();
    }
}
