//! Finds members whose rows differ from those of the others.
//!
//! Every `replication_check_interval`, the member that leads asks all members for a digest of each
//! table, one after the other. A question and its answers are changesets that helpers apply on
//! every member (`apply/row_check.rs`). Each member reads the table as of the question's GID, in a
//! process of its own, which ends when no questions come and none are announced. A table that some
//! member could not read is asked for again after the others. It never counts as equal.
//!
//! More often, the members compare what they have added to the hashes of their tables
//! (`shmem/row_hashes.rs`). This shows at once that a transaction has met other rows on some
//! member. All members then read the tables that may differ.
//!
//! A member that a majority contradicts takes no part any more, and says so again after a restart.
//! What a majority can't decide is only reported.

use crate::capture::message::CHECKS;
use crate::pg::background::Background;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::sequence::with_ranges;
use crate::pg::{elog, guc, heap, latch, locks, query, rebuild, shmem, sys, transaction};
use crate::process::wait::{LOOK_INTERVAL, RequiredState, Topic, Wait};
use crate::process::{channel, databases, membership};
use crate::worker::detached::{self, Sent};
use crate::worker::errors;
use pgr_core::changeset::header::FLAG_SCHEMA;
use pgr_core::coordinator::row_check::{Content, DAMAGED, Finding, UNKNOWN, judge};
use pgr_core::datadir::diverged;
use pgr_core::group_state::MemberRole;
use pgr_core::ids::{Gid, MemberId, Oid};
use pgr_core::mode::Release;
use pgr_core::row::text::{self, Columns};
use pgr_core::shmem::answers::Subject;
use pgr_core::shmem::imsg::message::ToCoordinator;
use pgr_core::shmem::members::MemberRow;
use pgr_core::shmem::ranges::Ranges;
use pgr_core::shmem::row_check::Question;
use pgr_core::shmem::row_hashes::{GROUPS, Sums};
use std::collections::VecDeque;
use std::mem::ManuallyDrop;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long the other members have to start their processes.
const START_PAUSE: Duration = Duration::from_secs(1);
/// After so much time without a question or its announcement, a process ends.
const IDLE: Duration = Duration::from_secs(60);
/// After so much time, the member that leads announces again that questions follow.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(20);
/// How often a pass asks for a table that members can't compare.
const ROUNDS: u32 = 3;
/// After a table, its reader rests for this many times as long. So comparisons take 3 % of a
/// processor.
const REST: u32 = 33;
/// The hashes of changed rows are compared this many times as often as all rows are read, but not
/// more than once a second.
const CHANGES_PER_PASS: u32 = 1440;
/// How long a member is waited for, beside ten times as long as this one needed.
const TIMEOUT: Duration = Duration::from_secs(30);

/// What a process needs that reads a whole table with one snapshot.
const SCAN_SETTINGS: [(&str, &str); 5] = [
    ("default_transaction_isolation", "repeatable read"),
    ("lock_timeout", "0"),
    ("max_parallel_workers_per_gather", "0"),
    ("statement_timeout", "0"),
    ("transaction_timeout", "0"),
];

fn leads() -> bool {
    shmem::reports().runs_subscriptions.load(Ordering::SeqCst) == 1
}

/// Starts the process on the member that leads, at each interval.
#[derive(Debug, Default)]
pub(super) struct Timer {
    /// Since the last time that all rows were to be read.
    rows: Option<Instant>,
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
        let is_due = |since: &mut Option<Instant>, interval| {
            let is_due = since.get_or_insert_with(Instant::now).elapsed() >= interval;
            since.take_if(|_| is_due).is_some()
        };
        let often = (interval / CHANGES_PER_PASS).max(Duration::from_secs(1));
        let all = is_due(&mut self.rows, interval);
        if all {
            shmem::order().row_hashes.want_all();
        }
        let hashes = &shmem::order().row_hashes;
        let has_work = || hashes.has_changes() || hashes.has_unread();
        if all || is_due(&mut self.changes, often) && has_work() {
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
        checks
            .database
            .store(numbers().min().unwrap_or_default(), Ordering::SeqCst);
    }
    rebuild::connect(databases::oid(checks.database.load(Ordering::SeqCst)))?;
    for (name, value) in text::SETTINGS.into_iter().chain(SCAN_SETTINGS) {
        crate::pg::backend::fix_setting(name, value)?;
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
    };
    let (mut pass, mut announced) = (None, Instant::now());
    if leads() {
        pass = Pass::begin()?;
        if pass.is_none() {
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
            checker.read(gid, Oid(relation))?;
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
        let next = pass
            .as_ref()
            .filter(|pass| pass.asked.is_none())
            .map(|pass| pass.next.saturating_duration_since(Instant::now()));
        if is_due_here() && checks.question.asked().is_none() {
            wait.rest(next.unwrap_or(LOOK_INTERVAL).min(LOOK_INTERVAL))?;
        }
    }
    Ok(())
}

/// A table that this member has read.
struct Own {
    gid: Gid,
    /// Name of the table, for messages.
    name: String,
    digest: u64,
    /// How long it took.
    took: Duration,
    since: Instant,
    is_judged: bool,
}

struct Checker<'m> {
    memory: &'m heap::Context,
    /// The last table.
    own: Option<Own>,
    /// When the last question came.
    heard: Instant,
}

/// A table's digest, and its name.
type Read = (String, u64);

impl Checker<'_> {
    /// Answers a question, if the helper still waits for the snapshot.
    fn read(&mut self, gid: Gid, relation: Oid) -> Result<()> {
        let since = Instant::now();
        self.heard = since;
        let (name, digest) = match self.memory.within(|| digest(gid, relation)) {
            Ok(read) => read,
            Err(error) => {
                let code = error.sqlstate();
                let name = format!("with OID {relation}");
                let text = format!("could not read table {name} to compare its rows: {error}");
                // The end of the transaction frees the error.
                let is_damaged = matches!(code.as_str(), "XX001" | "XX002" | "58P01");
                let level = if is_damaged { sys::WARNING } else { sys::LOG };
                elog::log(level, &text);
                self.memory.within(transaction::abort)?;
                (name, if is_damaged { DAMAGED } else { UNKNOWN })
            }
        };
        self.heard = Instant::now();
        self.own = Some(Own {
            gid,
            name,
            digest,
            took: since.elapsed(),
            since: self.heard,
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
        let finding = judge(own.digest, &digests, &voters);
        let (name, gid) = (&own.name, own.gid);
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
        Ok(Some(finding))
    }
}

/// Ends this server's part in the group, for its rows are wrong.
fn give_up(own: &Own) -> Result<()> {
    let (name, gid) = (&own.name, own.gid);
    let what = if own.digest == DAMAGED {
        "can't be read"
    } else {
        "differ from those of the other members"
    };
    let reason = format!(
        "the rows of table {name} {what}, as of GID {gid}: it needs a new copy of the data"
    );
    diverged::write(Path::new(shmem::DATA_DIR), &reason).map_err(|e| {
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
    if let Err(error) = send(content) {
        let text = content.encode();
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

/// Reads a table as of this GID. The order of commits stands still until the question is closed.
fn digest(gid: Gid, relation: Oid) -> Result<Read> {
    transaction::begin()?;
    // A rewrite that is committed later would hide the rows.
    let is_free = locks::take_if_free(relation.0, sys::AccessShareLock as i32)?;
    let in_time = release(&shmem::chores().checks.question, gid);
    if !is_free || !in_time {
        transaction::commit()?;
        return Ok((format!("with OID {relation}"), UNKNOWN));
    }
    let unreadable = || guard::internal(format!("table {relation} has no digest"));
    let name = query::first(&format!(
        "SELECT format('%I.%I', n.nspname, c.relname) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
         WHERE c.oid = {relation}"
    ))?
    .ok_or_else(unreadable)?;
    let mut query = |sql: &str| query::first(sql).map(Option::unwrap_or_default);
    let Columns { list, has_oids } = text::columns(relation.0, &mut query)?;
    // Earlier releases print such values by name, so their digests would contradict this one.
    if has_oids && !shmem::group().all_run(Release::V0_3) {
        transaction::commit()?;
        return Ok((name, UNKNOWN));
    }
    let sql = format!(
        "SELECT hashtextextended(concat_ws(' ', count(*), sum(hashtextextended(ROW({list})::text COLLATE \"C\", 0))) COLLATE \"C\", 0)
         FROM ONLY {name} t"
    );
    let digest = query::first_of(&sql, Some(relation.0))?;
    let digest: i64 = digest.and_then(|d| d.parse().ok()).ok_or_else(unreadable)?;
    transaction::commit()?;
    // The other two values have a meaning.
    Ok((name, digest.cast_unsigned().clamp(1, DAMAGED - 1)))
}

/// The questions of the member that leads.
struct Pass {
    /// Groups of the tables to read, one bit for each.
    groups: u32,
    /// The last table.
    last: u32,
    /// When the group was asked for it, until the answers are judged.
    asked: Option<Instant>,
    next: Instant,
    /// When the other members were last told that questions follow.
    announced: Instant,
    /// The first round asks for all tables, and each later one for those that were left unknown.
    round: u32,
    /// The tables that a later round has still to ask for.
    again: VecDeque<u32>,
    /// The tables that this round could not compare.
    unknown: VecDeque<u32>,
    equal: usize,
    others: usize,
}

impl Pass {
    /// Returns `None` if there is no table to read.
    fn begin() -> Result<Option<Pass>> {
        let groups = match shmem::chores().checks.groups.swap(0, Ordering::SeqCst) {
            0 => shmem::order().row_hashes.take_unread(),
            of_last_database => of_last_database,
        };
        if groups == 0 {
            return Ok(None);
        }
        say(Content::Begin)?;
        Ok(Some(Pass {
            groups,
            last: 0,
            asked: None,
            next: Instant::now() + START_PAUSE,
            announced: Instant::now(),
            round: 1,
            again: VecDeque::new(),
            unknown: VecDeque::new(),
            equal: 0,
            others: 0,
        }))
    }

    /// Keeps the processes of other members alive, and gives those that have ended time to start.
    fn announce(&mut self) -> Result<()> {
        self.announced = Instant::now();
        self.next = self.next.max(self.announced + START_PAUSE);
        say(Content::Begin)
    }

    /// The next table of this round.
    fn next_table(&mut self) -> Result<Option<u32>> {
        let first = |condition: String| -> Result<Option<u32>> {
            transaction::begin()?;
            let first = query::first(&format!(
                "SELECT min(oid) FROM pg_class WHERE {condition} AND (oid >= 16384 OR oid = 'pg_largeobject'::regclass)
                 AND relkind IN ('r', 'm') AND relpersistence = 'p' AND relispopulated
                 AND {} >> (oid::int8 % {GROUPS})::int4 & 1 = 1",
                self.groups
            ))?;
            transaction::commit()?;
            Ok(first.and_then(|oid| oid.parse().ok()))
        };
        if self.round == 1 {
            return first(format!("oid > {}", self.last));
        }
        // A table may have been dropped meanwhile.
        while let Some(table) = self.again.pop_front() {
            if first(format!("oid = {table}"))?.is_some() {
                return Ok(Some(table));
            }
        }
        Ok(None)
    }

    /// Asks for the next table when it is time. Returns false if there is none.
    fn go_on(&mut self, checker: &Checker<'_>, finding: Option<Finding>) -> Result<bool> {
        // A question may get lost with the majority.
        let is_lost = |asked: &mut Instant| checker.heard < *asked && asked.elapsed() > IDLE;
        if let Some(finding) = finding {
            self.asked = None;
            match finding {
                Finding::Equal => self.equal += 1,
                Finding::Open | Finding::Unknown => self.unknown.push_back(self.last),
                Finding::Wrong | Finding::Others(_) | Finding::Undecided => self.others += 1,
            }
            let took = checker.own.as_ref().map_or(Duration::ZERO, |own| own.took);
            self.next = self.next.max(Instant::now() + took * REST);
        } else if self.asked.take_if(is_lost).is_some() {
            self.unknown.push_back(self.last);
        }
        if self.announced.elapsed() > ANNOUNCE_INTERVAL {
            self.announce()?;
        }
        if self.asked.is_some() || Instant::now() < self.next {
            return Ok(leads());
        }
        let Some(next) = checker.memory.within(|| self.next_table())? else {
            let unknown = self.unknown.len();
            if unknown > 0 && self.round < ROUNDS {
                let text =
                    format!("members could not compare {unknown} of their tables, and try again");
                elog::log(sys::LOG, &text);
                self.round += 1;
                self.again = std::mem::take(&mut self.unknown);
                return self.announce().map(|()| leads());
            }
            let (equal, others) = (self.equal, self.others + unknown);
            elog::log(
                sys::LOG,
                &format!(
                    "members have compared their tables: {equal} are equal, {others} differ or could not be compared"
                ),
            );
            let later = numbers().filter(|number| *number > membership::number());
            return Ok(later
                .min()
                .inspect(|next| {
                    shmem::chores()
                        .checks
                        .groups
                        .store(self.groups, Ordering::SeqCst);
                    shmem::chores()
                        .checks
                        .database
                        .store(*next, Ordering::SeqCst);
                })
                .is_some());
        };
        (self.last, self.asked) = (next, Some(Instant::now()));
        say(Content::Ask {
            relation: Oid(next),
        })?;
        Ok(leads())
    }
}
