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

mod digest;
mod pass;

use crate::capture::message::CHECKS;
use crate::pg::background::Background;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::sequence::with_ranges;
use crate::pg::{backend, elog, guc, heap, latch, locks, query, rebuild, shmem, sys, transaction};
use crate::process::wait::{LOOK_INTERVAL, RequiredState, Topic, Wait};
use crate::process::{channel, databases, membership};
use crate::worker::detached::{self, Sent};
use crate::worker::errors;
use digest::Read;
use pass::Pass;
use pgr_core::changeset::header::FLAG_SCHEMA;
use pgr_core::coordinator::row_check::{Content, DAMAGED, Finding, Piece, UNKNOWN, judge};
use pgr_core::datadir::comparisons::{Compared, Progress, Results};
use pgr_core::datadir::diverged;
use pgr_core::group_state::MemberRole;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::mode::Release;
use pgr_core::row::text;
use pgr_core::shmem::answers::Subject;
use pgr_core::shmem::imsg::message::ToCoordinator;
use pgr_core::shmem::members::MemberRow;
use pgr_core::shmem::ranges::Ranges;
use pgr_core::shmem::row_check::Question;
use pgr_core::shmem::row_hashes::{ALL_GROUPS, Sums};
use std::collections::BTreeSet;
use std::mem::ManuallyDrop;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// After so much time without a question or its announcement, a process ends.
const IDLE: Duration = Duration::from_secs(60);
/// The hashes of changed rows are compared this many times as often as all rows are read, but not
/// more than once a second.
const CHANGES_PER_PASS: u32 = 1440;
/// How long a member is waited for, beside ten times as long as this one needed.
const TIMEOUT: Duration = Duration::from_secs(30);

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

fn leads() -> bool {
    shmem::reports().runs_subscriptions.load(Ordering::SeqCst) == 1
}

fn data_dir() -> &'static Path {
    Path::new(shmem::DATA_DIR)
}

/// Stores a question of this database, or the end of its pass. Returns whether that has worked.
pub fn note_progress(gid: Gid, piece: Option<Piece>) -> bool {
    let before = Progress::read(data_dir());
    let begins_all = |before: &Progress| {
        before.asked.is_none() && piece.as_ref().is_some_and(|p| p.groups == ALL_GROUPS)
    };
    let all_since = before.filter(|before| !begins_all(before));
    let progress = Progress {
        all_since: all_since.map_or_else(backend::now, |before| before.all_since),
        gid,
        asked: piece.map(|piece| (membership::number(), piece)),
    };
    is_stored(progress.write(data_dir()))
}

fn is_stored(result: std::io::Result<()>) -> bool {
    if let Err(error) = &result {
        let message = format!("could not store how far rows are compared: {error}");
        elog::log(sys::LOG, &message);
    }
    result.is_ok()
}

/// The results for the tables of this process's database.
#[must_use]
pub fn results() -> Results {
    Results::of(data_dir(), membership::number())
}

/// Forgets the results of the database with this number, which is dropped.
pub fn forget_database(number: u32) {
    is_stored(Results::of(data_dir(), number).forget());
}

/// Keeps the file of the results short.
fn prune_results() -> Result<()> {
    transaction::begin()?;
    let list = "SELECT string_agg(oid::text, ' ') FROM pg_class WHERE relkind IN ('r', 'm')";
    let list = query::first(list)?.unwrap_or_default();
    transaction::commit()?;
    let tables: BTreeSet<u32> = list.split(' ').filter_map(|oid| oid.parse().ok()).collect();
    is_stored(results().prune(|table| tables.contains(&table)));
    Ok(())
}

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
        let can_ask = || leads() && shmem::group().all_run(Release::V0_2);
        let Some(interval) = guc::check_interval().filter(|_| can_ask()) else {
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

/// When the last pass over all tables began. The time before the first one counts from `now`.
fn all_since(now: i64) -> i64 {
    let progress = Progress::read(data_dir()).unwrap_or_else(|| {
        let first = Progress {
            all_since: now,
            ..Progress::default()
        };
        is_stored(first.write(data_dir()));
        first
    });
    progress.all_since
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

/// Databases are compared in the order of these.
fn numbers() -> impl Iterator<Item = u32> {
    databases::all().into_iter().map(databases::number)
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
    let mut checker = Checker {
        memory: &memory,
        own: None,
        heard: Instant::now(),
        has_pruned: false,
    };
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
        if let Some((gid, relation)) = shmem::chores().checks.question.asked() {
            let stored = Progress::read(data_dir()).filter(|progress| progress.gid == gid);
            let piece = stored.and_then(|progress| progress.asked);
            // Earlier releases ask for whole tables, and that is not stored.
            let is_whole = !shmem::group().all_run(Release::V0_6);
            match piece {
                Some((_, piece)) => checker.read(gid, piece)?,
                None if is_whole => checker.read(gid, Piece::whole(0, relation))?,
                None => {
                    checks.question.close(gid);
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

/// A piece that this member has read.
struct Own {
    gid: Gid,
    piece: Piece,
    read: Read,
    /// How long it took.
    took: Duration,
    since: Instant,
    /// The members that have answered with the same digest.
    equal: Vec<MemberId>,
    is_judged: bool,
}

struct Checker<'m> {
    memory: &'m heap::Context,
    /// The last piece.
    own: Option<Own>,
    /// When the last question came.
    heard: Instant,
    has_pruned: bool,
}

impl Checker<'_> {
    /// Answers a question, if the helper still waits for the snapshot.
    fn read(&mut self, gid: Gid, piece: Piece) -> Result<()> {
        let since = Instant::now();
        self.heard = since;
        let read = match self.memory.within(|| read_as_of(gid, &piece)) {
            Ok(read) => read,
            Err(error) => {
                let code = error.sqlstate();
                let relation = piece.relation;
                let text = format!(
                    "could not read table with OID {relation} to compare its rows: {error}"
                );
                // The end of the transaction frees the error.
                let is_damaged = matches!(code.as_str(), "XX001" | "XX002" | "58P01");
                let level = if is_damaged { sys::WARNING } else { sys::LOG };
                elog::log(level, &text);
                self.memory.within(transaction::abort)?;
                Read::without_rows(&piece, if is_damaged { DAMAGED } else { UNKNOWN })
            }
        };
        self.heard = Instant::now();
        let digest = read.digest;
        self.own = Some(Own {
            gid,
            piece,
            read,
            took: since.elapsed(),
            since: self.heard,
            equal: Vec::new(),
            is_judged: false,
        });
        say(Content::Answer { gid, digest })
    }

    /// Judges the answers to the last question. `None` if there is none, or if it is judged
    /// already.
    fn judge(&mut self) -> Result<Option<Finding>> {
        let Some(own) = self.own.as_mut().filter(|own| !own.is_judged) else {
            return Ok(None);
        };
        let members = shmem::reports().members.get();
        let voters = members
            .iter()
            .filter(|m: &&MemberRow| m.voter && m.role != MemberRole::Witness);
        let voters: Vec<(MemberId, bool)> = voters.map(|m| (m.id, m.answers())).collect();
        let answers = shmem::shared().answers().about(Subject::Question(own.gid));
        let digests: Vec<_> = answers
            .map(|answer| (answer.member, answer.value[0]))
            .collect();
        let finding = judge(own.read.digest, &digests, &voters);
        let (name, gid) = (&own.read.name, own.gid);
        match &finding {
            Finding::Open if own.since.elapsed() < TIMEOUT + own.took * 10 => return Ok(None),
            Finding::Open | Finding::Equal | Finding::Unknown => {}
            Finding::Wrong => give_up(own)?,
            Finding::Others(members) => {
                let members: Vec<String> = members.iter().map(ToString::to_string).collect();
                let members = members.join(", ");
                elog::log(
                    sys::WARNING,
                    &format!(
                        "the rows of table {name} differ on member {members}, as of GID {gid}"
                    ),
                );
            }
            Finding::Undecided => elog::log(
                sys::WARNING,
                &format!(
                    "members have different rows in table {name}, as of GID {gid}, and no majority agrees"
                ),
            ),
        }
        own.is_judged = true;
        let equal = digests
            .iter()
            .filter(|(_, digest)| *digest == own.read.digest);
        own.equal = equal.map(|(member, _)| *member).collect();
        let has_read_all = own.read.last_key.is_none()
            && own.read.digest != UNKNOWN
            && own.piece.follows_on(shmem::group().me());
        let is_equal = match finding {
            Finding::Equal if has_read_all => true,
            Finding::Equal | Finding::Open | Finding::Unknown => return Ok(Some(finding)),
            Finding::Wrong | Finding::Others(_) | Finding::Undecided => false,
        };
        let time = backend::now();
        is_stored(results().add(own.piece.relation, Compared { time, is_equal }));
        if !std::mem::replace(&mut self.has_pruned, true) {
            self.memory.within(prune_results)?;
        }
        Ok(Some(finding))
    }
}

/// Ends this server's part in the group, for its rows are wrong.
fn give_up(own: &Own) -> Result<()> {
    let (name, gid) = (&own.read.name, own.gid);
    let what = if own.read.digest == DAMAGED {
        "can't be read"
    } else {
        "differ from those of the other members"
    };
    let reason = format!(
        "the rows of table {name} {what}, as of GID {gid}: it needs a new copy of the data"
    );
    diverged::write(data_dir(), &reason).map_err(|e| {
        PgError::new(
            "58030",
            format!("could not write why this server leaves its group: {e}"),
        )
    })?;
    channel::request(ToCoordinator::Diverged).map_err(|_| errors::busy())
}

/// Answers a question for which this server has no process.
pub fn does_not_know(gid: Gid) -> Result<()> {
    let digest = UNKNOWN;
    say(Content::Answer { gid, digest })
}

/// Tells the group what this member has added to the hashes of its tables.
pub fn tell_changes(gid: Gid, since: Gid, sums: Sums) -> Result<()> {
    say(Content::Changes { gid, since, sums })
}

/// Compares that with what this member has added, if it leads. `between` has the GIDs of the last
/// two questions.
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

/// Sends a message to all members, this one included. They handle it in the order of commits.
pub fn send(content: Content) -> Result<Sent> {
    // These are about earlier messages.
    while channel::receive().is_some() {}
    let (ticket, text) = (with_ranges(Ranges::ticket), content.encode());
    detached::send(FLAG_SCHEMA, ticket, |builder, _| {
        builder.message(CHECKS, text.as_bytes())
    })
}

/// Sends all members a message that they can do without. A failure is only logged.
fn say(content: Content) -> Result<()> {
    let text = content.encode();
    if let Err(error) = send(content) {
        let message = format!("could not tell the group \"{text}\": {error}");
        elog::log(sys::DEBUG1, &message);
    }
    Ok(())
}

/// Lets the helper go on that waits for a snapshot. Returns false if it did not wait any more.
pub fn release(question: &Question, gid: Gid) -> bool {
    let in_time = question.close(gid);
    if let Some(helper) = question.helper() {
        latch::wake(helper);
    }
    in_time
}

/// Reads a piece as of this GID. The order of commits stands still until the question is closed.
fn read_as_of(gid: Gid, piece: &Piece) -> Result<Read> {
    transaction::begin()?;
    // A rewrite that is committed later would hide the rows.
    let is_free = locks::take_if_free(piece.relation, sys::AccessShareLock as i32)?;
    let in_time = release(&shmem::chores().checks.question, gid);
    let read = match is_free && in_time {
        true => digest::read(piece)?,
        false => Read::without_rows(piece, UNKNOWN),
    };
    transaction::commit()?;
    Ok(read)
}
