//! Runs a script on the group and on the reference, statement by statement, and compares them.

use super::differences::{self, Refusal};
use super::generator::CLEAN_UP;
use super::script::{Script, Step};
use super::servers::{DATABASE, Servers};
use super::{unlogged, watchdog};
use crate::away::{self, Writes};
use crate::members::past::Past;
use crate::members::session::{Outcome, Session, SqlError};
use crate::members::template::SEPARATOR;
use crate::members::{Checked, Fault, checks};
use crate::trips;
use std::collections::BTreeMap;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;

/// Rows are compared after this many steps, before a DROP removes the evidence.
const ROUND: usize = 20;
/// The phase of a run before its final checks.
const STEPS: &str = "steps";
/// The final check of the schema against that of the reference.
const REFERENCE_DUMP: &str = "dump of the reference";

/// A fault, and where the run met it.
pub struct Failure {
    pub fault: Fault,
    /// How many steps had begun.
    pub steps: usize,
    /// [`STEPS`], or the name of a final check.
    pub phase: &'static str,
}

impl Failure {
    /// What failures of one kind have in common: the first line, without numbers and generated
    /// names.
    pub fn kind(&self) -> String {
        let words = self.fault.lines().next().unwrap_or_default().split(' ');
        let words: Vec<&str> = words.filter(|w| !w.contains(char::is_numeric)).collect();
        words.join(" ")
    }
}

/// Statements by how they ended.
#[derive(Default)]
pub struct Counts {
    pub succeeded: usize,
    pub failed: usize,
    pub refused: BTreeMap<Refusal, usize>,
    /// Transactions that changed rows.
    pub writes: Writes,
}

impl Counts {
    /// A line of `refusals.txt`.
    pub fn refusals(&self) -> String {
        let each = self
            .refused
            .iter()
            .map(|((code, text), n)| format!("{n} of {code:*<5} ({text})"));
        match Vec::from_iter(each).join(", ") {
            line if line.is_empty() => "none".to_owned(),
            line => line,
        }
    }

    fn refuse(&mut self, refusal: Refusal) {
        *self.refused.entry(refusal).or_default() += 1;
    }
}

/// Runs a script from the first state of the servers. With `only`, the final checks of other phases
/// are left out.
pub fn run(
    group: &Servers,
    reference: &Servers,
    script: &Script,
    only: Option<&str>,
) -> Result<Counts, Failure> {
    group.reset();
    reference.reset();
    group.await_members();
    let (progress, watched) = mpsc::channel();
    let mut run = Run::new(group, reference);
    let result = std::thread::scope(|scope| {
        let watchdog = scope.spawn(move || watchdog::watch(group, &watched));
        let result = run.all(script, only, &progress);
        if result.is_err() {
            // A client sees a crash before the postmaster logs it. The postmaster reaps children
            // before it accepts connections.
            group
                .0
                .servers
                .iter()
                .for_each(|s| drop(s.connect("postgres")));
        }
        drop(progress);
        watchdog.join().expect("the watchdog").map_or(result, Err)
    });
    group.stop();
    let (steps, phase) = (run.steps, run.phase);
    result.map(|()| run.counts).map_err(|fault| Failure {
        fault,
        steps,
        phase,
    })
}

/// The sessions on one server.
struct Side {
    /// Runs the script's transactions.
    client: Session,
    /// Runs the test's own queries.
    observer: Session,
    /// As of the end of the last step.
    unlogged: unlogged::Tables,
}

impl Side {
    fn row_trips(&mut self) -> Checked<i64> {
        Ok(trips(&self.observer.rows(&away::row_trips("round_trips"))?))
    }
}

struct Run<'a> {
    group: &'a Servers,
    members: Vec<Side>,
    pasts: Vec<Past>,
    reference: Side,
    baselines: unlogged::Baselines,
    counts: Counts,
    /// Whether a statement of the current step has changed rows.
    has_written: bool,
    steps: usize,
    phase: &'static str,
    shows: bool,
}

impl<'a> Run<'a> {
    fn new(group: &'a Servers, reference: &Servers) -> Run<'a> {
        let side = |server| Side {
            client: Session::new(server, DATABASE),
            observer: Session::unobserved(server, DATABASE),
            unlogged: unlogged::Tables::new(),
        };
        Run {
            group,
            members: group.0.servers.iter().map(side).collect(),
            pasts: group
                .0
                .servers
                .iter()
                .map(|s| Past::new(s, DATABASE))
                .collect(),
            reference: side(reference.first()),
            baselines: unlogged::Baselines::default(),
            counts: Counts::default(),
            has_written: false,
            steps: 0,
            phase: STEPS,
            shows: std::env::var_os("SHOW").is_some(),
        }
    }

    fn all(&mut self, script: &Script, only: Option<&str>, progress: &Sender<()>) -> Checked {
        self.read_unlogged()?;
        for step in &script.0 {
            self.steps += 1;
            if step.is_past {
                self.past(step)?;
            } else {
                self.transaction(step)?;
            }
            if self.steps.is_multiple_of(ROUND) || self.steps == script.0.len() {
                self.compare_rows()?;
            }
            // The watchdog is gone only if it has found a fault, which then counts.
            let _ = progress.send(());
        }
        let is_wanted = |phase| only.is_none_or(|only| only == phase);
        if is_wanted(REFERENCE_DUMP) {
            self.phase = REFERENCE_DUMP;
            let expected = checks::dump(&self.reference.client.server, DATABASE)?;
            let own = checks::dump(self.group.first(), DATABASE)?;
            checks::same("schema", ("the reference", &expected), (1, &own))?;
        }
        for (phase, check) in checks::ALL
            .into_iter()
            .filter(|(phase, _)| is_wanted(phase))
        {
            self.phase = phase;
            check(&self.group.0)?;
            let _ = progress.send(());
        }
        Ok(())
    }

    /// Whether maintenance would make an index valid, which the reference does not repeat.
    /// Templates avoid such tables, but after a refusal the run differs from the one that made the
    /// script.
    fn revives_index(&mut self, line: &str) -> Checked<bool> {
        if !line.starts_with("VACUUM") && !line.starts_with("REINDEX") {
            return Ok(false);
        }
        let table = line.rsplit(' ').next().unwrap_or_default();
        let invalid = self.reference.observer.rows(&format!(
            "SELECT indexrelid FROM pg_index, to_regclass('{table}') t
             WHERE NOT indisvalid AND (indrelid = t OR indrelid IN (SELECT relid FROM pg_partition_tree(t)))"
        ))?;
        Ok(!invalid.is_empty())
    }

    fn past(&mut self, step: &Step) -> Checked {
        for line in &step.lines {
            if self.revives_index(line)? {
                continue;
            }
            if self.shows {
                crate::comment(&format!("past {}: {line}", step.member));
            }
            self.pasts[step.member - 1].run(line)?;
        }
        if step.mentions(&["\\crash", "\\restart"]) {
            let side = &mut self.members[step.member - 1];
            side.client.close();
            side.observer.close();
            self.group.await_members();
            // A crash empties unlogged tables.
            self.read_unlogged()?;
        }
        Ok(())
    }

    /// TRUNCATE would make these valid on the reference, and does not in a group
    /// (docs/own-state.md).
    fn drop_invalid_unlogged_indexes(&mut self, origin: usize) -> Checked {
        let invalid =
            "SELECT indexrelid::regclass FROM pg_index JOIN pg_class c ON c.oid = indexrelid
            WHERE NOT indisvalid AND relpersistence = 'u' AND NOT relispartition";
        for index in self.reference.observer.rows(invalid)? {
            let sql = format!("DROP INDEX IF EXISTS {index}; DELETE FROM harness.audit");
            self.members[origin].observer.rows(&sql)?;
            self.reference.observer.rows(&sql)?;
        }
        Ok(())
    }

    fn transaction(&mut self, step: &Step) -> Checked {
        let origin = step.member - 1;
        if step.lines.iter().any(|line| line.contains("TRUNCATE")) {
            self.drop_invalid_unlogged_indexes(origin)?;
        }
        let side = &mut self.members[origin];
        if unlogged::digests(&side.unlogged) != unlogged::digests(&self.reference.unlogged) {
            unlogged::copy(&mut side.observer, &mut self.reference.observer)?;
        }
        let trips_before = side.row_trips()?;
        self.has_written = false;
        for statement in step.lines.iter().flat_map(|line| line.split(SEPARATOR)) {
            self.statement(step.member, statement)?;
        }
        if self.has_written {
            let after = self.members[origin].row_trips()?;
            self.counts.writes.count(trips_before, after);
            let uses = self.members[origin]
                .observer
                .rows(support::away::LOAN_USES)?;
            self.counts.writes.has_borrowed |= uses != ["0"];
        }
        self.members[origin].client.rows(CLEAN_UP)?;
        self.reference.client.rows(CLEAN_UP)?;

        let before = self.read_unlogged()?;
        let after = std::mem::take(&mut self.members[origin].unlogged);
        let expected = unlogged::digests(&self.reference.unlogged);
        checks::same(
            "unlogged rows",
            ("the reference", &expected),
            (step.member, &unlogged::digests(&after)),
        )?;
        let mut others = Vec::new();
        for (n, side) in self
            .members
            .iter_mut()
            .enumerate()
            .filter(|(n, _)| *n != origin)
        {
            let (own, origin) = ([&before[n], &side.unlogged], [&before[origin], &after]);
            self.baselines
                .check_kept(step, own, origin, &mut side.observer)?;
            others.push(&side.unlogged);
        }
        self.baselines.update(step, &others);
        self.members[origin].unlogged = after;
        Ok(())
    }

    fn refusal(&mut self, member: usize, sql: &str, error: &SqlError) -> Checked<Option<Refusal>> {
        const CHILDREN: &str = "SELECT oid FROM pg_class JOIN pg_inherits ON inhrelid = oid
            WHERE relpersistence = 't' AND relname LIKE 'past_%'";
        let observer = &mut self.members[member - 1].observer;
        Ok(
            match (
                differences::refusal(sql, error),
                differences::about_children(error),
            ) {
                (None, Some(refusal)) if !observer.rows(CHILDREN)?.is_empty() => Some(refusal),
                (refusal, _) => refusal,
            },
        )
    }

    fn statement(&mut self, member: usize, statement: &str) -> Checked {
        let own = self.members[member - 1].client.run(statement);
        if self.shows {
            crate::comment(&format!("on {member}: {statement}\n    {}", describe(&own)));
        }
        if let Some(name) = own.as_ref().err().and_then(differences::unbuilt_index) {
            let find = format!(
                "SELECT oid::regclass FROM pg_class WHERE relname = '{name}' AND relpersistence = 'u'"
            );
            let observer = &mut self.members[member - 1].observer;
            if let Some(index) = observer.rows(&find)?.first() {
                self.counts.refuse(differences::UNBUILT_INDEX);
                // The group keeps an invalid index, which the reference can't be made to have.
                // Event triggers have committed their rows with the first part of the statement.
                let sql = format!("DROP INDEX IF EXISTS {index}; DELETE FROM harness.audit");
                observer.rows(&sql)?;
                return self.reference.observer.rows(&sql).map(drop);
            }
        }
        if let Err(error) = &own
            && let Some(refusal) = self.refusal(member, statement, error)?
        {
            self.counts.refuse(refusal);
            // The reference's transaction must end up in the same state.
            let ends = statement == "COMMIT" || statement.starts_with("PREPARE TRANSACTION");
            let _ = self
                .reference
                .client
                .run(if ends { "ROLLBACK" } else { "SELECT 1 / 0" });
            return Ok(());
        }
        let expected = self.reference.client.run(statement);
        if !differences::agree(statement, &own, &expected) {
            let [own, expected] = [&own, &expected].map(describe);
            let [a, b] = [&own, &expected].map(|text| text.lines().next().unwrap_or_default());
            return Err(format!(
                "{a} instead of {b}\n{statement}\nmember {member}: {own}\nthe reference: {expected}"
            ));
        }
        self.has_written |= away::is_write(statement) && own.as_ref().is_ok_and(|o| o.count > 0);
        self.counts.succeeded += usize::from(own.is_ok());
        self.counts.failed += usize::from(own.is_err());
        Ok(())
    }

    /// Waits until all members have applied everything, and reads their unlogged tables. Returns
    /// what they had before.
    fn read_unlogged(&mut self) -> Checked<Vec<unlogged::Tables>> {
        self.reference.unlogged = unlogged::read(&mut self.reference.observer)?;
        let read = |side: &mut Side| {
            // A snapshot waits for the group. A helper also holds its locks for a moment after its
            // commit.
            let busy = "SELECT FROM pg_stat_get_replication_group() WHERE apply_queue > 0";
            while !side.observer.rows(busy)?.is_empty() {
                std::thread::sleep(Duration::from_millis(1));
            }
            Ok(std::mem::replace(
                &mut side.unlogged,
                unlogged::read(&mut side.observer)?,
            ))
        };
        self.members.iter_mut().map(read).collect()
    }

    fn compare_rows(&mut self) -> Checked {
        let sql = "SELECT harness.replicated()";
        let expected = self.reference.observer.rows(sql)?;
        for (n, side) in self.members.iter_mut().enumerate() {
            checks::same(
                "rows",
                ("the reference", &expected),
                (n + 1, &side.observer.rows(sql)?),
            )?;
        }
        self.pasts.iter_mut().try_for_each(Past::read_temporary)
    }
}

fn describe(outcome: &Outcome) -> String {
    match outcome {
        Ok(output) => format!("{} rows\n{:.300}", output.count, output.rows.join(" "))
            .trim_end()
            .to_owned(),
        Err(error) => error.to_string(),
    }
}
