//! A statement that fares otherwise in the group than on one server, and when it may.

use super::oracle::{DEADLOCK, Turn};
use super::script::{Name, Script};
use super::stage::{Stage, Status, Statuses};
use super::transactions::{self, Transaction};
use super::waits::Wait;
use crate::away;
use std::fmt;

const QUEUE: &str = "the queue of a table lock";
const NEW_INDEX: &str = "a GRANT and a new index";
const COLUMN_GRANT: &str = "a GRANT on a column";
/// What such a GRANT has in its text.
const COLUMN: &str = "(v) ON";
const SERIALIZATION: &str = "40001";

/// How the statements of a kind begin.
type Commands = &'static [&'static str];

const GRANTS: Commands = &["GRANT ", "REVOKE "];
const DEFINITIONS: Commands = &[
    "CREATE ",
    "ALTER ",
    "DROP ",
    "REASSIGN ",
    "GRANT ",
    "REVOKE ",
];
const OTHER_SCHEMA_CHANGES: Commands = &["COMMENT ", "TRUNCATE ", "REFRESH "];
const REBUILDS: Commands = &["REINDEX ", "CLUSTER "];
const BUILDS: Commands = &[
    "CREATE INDEX ",
    "CREATE UNIQUE INDEX ",
    "REINDEX ",
    "CLUSTER ",
    "VACUUM FULL ",
    "TRUNCATE ",
];
const RENAME_TABLE: &str = "ALTER TABLE n1 RENAME ";
const RENAME_ROLE: &str = "ALTER ROLE r1 RENAME ";
const DATABASE_CHANGES: Commands = &[
    "ALTER DATABASE ",
    "DROP DATABASE ",
    "COMMENT ON DATABASE ",
    "GRANT CREATE ON DATABASE ",
    "REVOKE TEMP ON DATABASE ",
];
/// Writes of the table with an exclusion constraint.
const BOOKINGS: Commands = &[
    "INSERT INTO booking ",
    "UPDATE booking ",
    "DELETE FROM booking ",
];
/// Writes of the table whose key has a composite type.
const CODED: Commands = &["INSERT INTO coded ", "UPDATE coded "];
/// Writes of the unique column that may be deferrable.
const UNIQUE_VALUES: Commands = &["INSERT INTO t (id, u) ", "UPDATE t SET u "];
const ADVISORY: Commands = &["SELECT pg_advisory_", "SELECT pg_try_advisory_"];
/// SELECT with a locking clause.
const ROW_LOCKS: Commands = &["SELECT v FROM t WHERE ", "SELECT id FROM t ORDER BY "];

pub struct Difference<'a> {
    script: &'a Script,
    /// The last one shows the difference.
    turns: &'a [Turn],
    session: Name,
    expected: &'a Statuses,
    found: &'a Statuses,
    transactions: Vec<Transaction<'a>>,
    /// The sessions for which it waits in the group.
    blockers: Vec<Name>,
}

impl<'a> Difference<'a> {
    /// Prefers the session of the last step, because the others' differences follow from its.
    pub fn find(
        script: &'a Script,
        turns: &'a [Turn],
        found: &'a Statuses,
        stage: &Stage,
    ) -> Option<Self> {
        let Turn {
            step,
            statuses: expected,
            ..
        } = turns.last()?;
        let differing = expected.keys().filter(|name| expected[name] != found[name]);
        // Nobody has waited for the end of a statement beside one that is stuck.
        let rank = |name: &&Name| (found[name] == Status::Hangs, **name != step.session);
        let session = *differing.min_by_key(rank)?;
        Some(Difference {
            script,
            turns,
            session,
            expected,
            found,
            transactions: transactions::of(turns),
            blockers: stage.blockers(session),
        })
    }

    pub fn excuse(&self) -> Option<&'static str> {
        if matches!(
            self.found[&self.session],
            Status::Deadlocked | Status::Hangs
        ) {
            return None;
        }
        self.by_chance().or_else(|| self.by_the_manual())
    }

    /// What one server does not always do in the same way.
    fn by_chance(&self) -> Option<&'static str> {
        let has_victim = |all: &Statuses| all.values().any(|status| status.kind() == DEADLOCK);
        if has_victim(self.expected) && has_victim(self.found) {
            return Some("another victim of a deadlock");
        }
        // A regclass constant takes no lock, so it may come from a cache that is out of date.
        let is_stale = self.expected[&self.session]
            .to_string()
            .contains("could not open relation");
        let has_waited = self.last().step.session != self.session;
        if is_stale && !has_waited {
            return Some("an old cache on one server");
        }
        let race = self.turns.iter().rposition(|turn| turn.is_race)?;
        // A race that seemed to end alike may have left other rows, but no other locks of tables.
        let is_calm = |turn: &Turn| {
            turn.statuses
                .values()
                .all(|status| *status != Status::Waits)
        };
        let is_over = self.turns[race..self.turns.len() - 1].iter().any(is_calm);
        let waits_for_table = self.last().for_tables.contains(&self.session)
            && self.expected[&self.session] == Status::Waits;
        (!is_over || !waits_for_table).then_some("a race on one server")
    }

    /// Each reason is a case in `docs/rare-differences.md`.
    fn by_the_manual(&self) -> Option<&'static str> {
        let (expected, found) = (
            self.expected[&self.session].kind(),
            self.found[&self.session].kind(),
        );
        let waits_more = ["waits", DEADLOCK].contains(&found);
        let waits_less = ["waits", "55P03", DEADLOCK].contains(&expected) && found != SERIALIZATION;
        let (own, rivals) = (&self.own().statements[..], &self.rivals()[..]);
        let is = |commands: &[&str]| has_any(&[self.statement()], commands);
        let meet =
            |a: &[&str], b: &[&str]| is(a) && has_any(rivals, b) || is(b) && has_any(rivals, a);
        let schema_changes = &[DEFINITIONS, OTHER_SCHEMA_CHANGES].concat()[..];
        let changes = &[schema_changes, REBUILDS].concat()[..];
        let has_setup = |word| self.script.setup.iter().any(|sql| sql.contains(word));
        let reasons = [
            (
                "two GRANTs",
                meet(GRANTS, GRANTS) && waits_more
                    || is(GRANTS) && (expected, found) == ("XX000", "succeeds"),
            ),
            (
                "two changes of one database",
                meet(&["ALTER DATABASE "], DATABASE_CHANGES)
                    && ["XX000", DEADLOCK].contains(&expected)
                    && found == "succeeds",
            ),
            (
                "DROP ROLE",
                waits_more && meet(&["DROP ROLE "], &["GRANT r"]),
            ),
            (NEW_INDEX, waits_more && meet(GRANTS, BUILDS)),
            (
                COLUMN_GRANT,
                self.has_run(COLUMN)
                    && meet(
                        GRANTS,
                        &[changes, &["VACUUM ", "ANALYZE ", "LOCK "]].concat(),
                    )
                    && (waits_more
                        || found == "55P03"
                        || (expected, found) == ("XX000", "succeeds")),
            ),
            (
                "a wait behind a session of the same member",
                expected != "waits"
                    && found != SERIALIZATION
                    && is(&[ROW_LOCKS, ADVISORY, &["INSERT INTO child "]].concat())
                    && self.has_wait_within_member(),
            ),
            (
                "a schema change keeps its locks",
                waits_more && has_any(rivals, schema_changes) && self.has_run(RENAME_TABLE),
            ),
            (
                "ALTER ROLE ... RENAME",
                waits_more && meet(&[RENAME_ROLE], DEFINITIONS),
            ),
            (
                "exclusion constraints",
                (waits_more || (expected, found) == (DEADLOCK, "succeeds"))
                    && meet(BOOKINGS, BOOKINGS),
            ),
            (
                "a unique index on a type without a hash function",
                waits_more && self.has_run("money") && meet(CODED, CODED),
            ),
            (
                "a duplicate in a deferrable key",
                has_setup("UNIQUE DEFERRABLE")
                    && [expected, found].contains(&"23505")
                    && (waits_less || waits_more || found == "55P03")
                    && has_any(own, UNIQUE_VALUES),
            ),
            (
                "an update that keeps a deferrable value",
                has_setup("UNIQUE DEFERRABLE")
                    && waits_less
                    && found == "succeeds"
                    && is(&["UPDATE t SET id "])
                    && has_any(rivals, UNIQUE_VALUES),
            ),
            (
                "a duplicate of a row that is being updated",
                waits_less
                    && found == "23505"
                    && rivals
                        .iter()
                        .any(|sql| away::is_write(sql) && sql.contains(" SET v ")),
            ),
            (
                "a composite type in an index",
                waits_more && meet(&["ALTER TYPE code "], CODED),
            ),
            (
                QUEUE,
                (waits_less || waits_more || found == "55P03") && has_queue(self.turns)
                    || found == "55P03"
                        && is(&["LOCK "])
                        && self.statement().ends_with(" NOWAIT")
                        && !self.last().for_tables.is_empty(),
            ),
            (
                "the queue of an advisory lock",
                (waits_less || waits_more) && is(ADVISORY) && self.had_advisory_queue(),
            ),
            (
                "PREPARE refuses a schema change",
                is(&["PREPARE TRANSACTION "])
                    && self.found[&self.session]
                        .to_string()
                        .starts_with("fails with 0A000 (cannot PREPARE a transaction that has")
                    && has_any(own, changes),
            ),
            (
                "PREPARE keeps no lock of a reader",
                waits_less && self.passes_prepared_reader(),
            ),
        ];
        reasons
            .into_iter()
            .find_map(|(reason, holds)| holds.then_some(reason))
    }

    /// Whether another session waits, and shares its member with one that does not.
    fn has_wait_within_member(&self) -> bool {
        let member = |name: &Name| self.script.sessions[name].member;
        let waits = |name: &Name| self.expected.get(name) == Some(&Status::Waits);
        let names = || self.script.sessions.keys();
        let has_neighbour = |one| names().any(|n| !waits(n) && member(n) == member(one));
        names().any(|name| *name != self.session && waits(name) && has_neighbour(name))
    }

    /// Whether several sessions have waited for advisory locks before the last step.
    fn had_advisory_queue(&self) -> bool {
        let before = self.turns.iter().rev().nth(1);
        let waits_for_one = |(name, status): &(&Name, &Status)| {
            **status == Status::Waits && has_any(&[self.statement_of(**name)], ADVISORY)
        };
        before.is_some_and(|turn| turn.statuses.iter().filter(waits_for_one).count() > 1)
    }

    fn passes_prepared_reader(&self) -> bool {
        let has_locked_nothing = |turn: &Turn| {
            let status = turn.statuses.get(&turn.step.session);
            turn.step
                .sql()
                .is_some_and(|sql| has_any(&[sql], ROW_LOCKS))
                && status.is_some_and(|status| status.to_string() == "returns []")
        };
        self.last().for_tables.contains(&self.session)
            && (self.last().has_prepared_reader
                || self.has_run("PREPARE TRANSACTION") && self.turns.iter().any(has_locked_nothing))
    }

    fn has_run(&self, word: &str) -> bool {
        let mut all = self.turns.iter().filter_map(|turn| turn.step.sql());
        all.any(|sql| sql.contains(word))
    }

    fn last(&self) -> &Turn {
        self.turns.last().expect("it shows the difference")
    }

    fn statement(&self) -> &str {
        self.statement_of(self.session)
    }

    fn statement_of(&self, session: Name) -> &str {
        let statements = &self.latest(session).statements;
        statements.last().expect("a transaction has a statement")
    }

    fn latest(&self, session: Name) -> &Transaction<'a> {
        let latest = self.transactions.iter().rfind(|t| t.session == session);
        latest.expect("a session with a status has run a statement")
    }

    fn own(&self) -> &Transaction<'a> {
        self.latest(self.session)
    }

    /// The statements of the other transactions that can have caused the difference. A wait comes
    /// from those that the group names, a 40001 from any concurrent one, and all else from one that
    /// was open at the last step. Prepared ones always count.
    fn rivals(&self) -> Vec<&str> {
        let (own, now) = (self.own(), self.turns.len() - 1);
        let is_rival = |t: &&Transaction| match self.found[&self.session].kind() {
            _ if t.first == own.first => false,
            "waits" => t.is_prepared() || t.lasts_until(now) && self.blockers.contains(&t.session),
            SERIALIZATION => t.lasts_until(own.first),
            _ => t.lasts_until(now),
        };
        let rivals = self.transactions.iter().filter(is_rival);
        rivals.flat_map(|t| t.statements.clone()).collect()
    }
}

/// The row of the manual by which a session waits for something else than on one server. What
/// follows may then differ, too.
pub fn waits_elsewhere(turns: &[Turn], session: Name, wait: &Wait) -> Option<&'static str> {
    let has = |turn: &Turn, word| turn.step.sql().is_some_and(|sql| sql.contains(word));
    let turn = turns.last()?;
    let builds = turn.step.session == session && has(turn, "CONCURRENTLY");
    let for_table = turn.for_tables.contains(&session);
    match &*wait.event {
        "relation" if builds && !for_table => {
            let has_grant = turns.iter().any(|turn| has(turn, COLUMN));
            has_grant.then_some(COLUMN_GRANT)
        }
        "tuple" | "transactionid" if builds => Some(NEW_INDEX),
        "tuple" | "transactionid" if for_table && turn.for_tables.len() > 1 => Some(QUEUE),
        _ => None,
    }
}

/// Whether one of the statements is such a command. A step may have several, separated by `;`.
fn has_any(statements: &[&str], commands: &[&str]) -> bool {
    let mut each = statements.iter().flat_map(|sql| sql.split("; "));
    each.any(|sql| commands.iter().any(|command| sql.starts_with(command)))
}

impl fmt::Display for Difference<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, sql) = (self.session, self.statement());
        let (expected, found) = (&self.expected[&name], &self.found[&name]);
        let words = sql
            .split(|c: char| !c.is_alphabetic() && c != '_')
            .filter(|w| !w.is_empty());
        let words = Vec::from_iter(words.take(3)).join(" ");
        match (found.kind(), expected.kind()) {
            (found, expected) if found == expected => writeln!(f, "{words}: other rows")?,
            (found, expected) => writeln!(f, "{words}: {found}, not {expected}")?,
        }
        write!(
            f,
            "{name}: {sql}\nin the group it {found}\non one server it {expected}"
        )
    }
}

/// Whether two sessions wait for tables on one server, after the last step or before it.
fn has_queue(turns: &[Turn]) -> bool {
    turns
        .iter()
        .rev()
        .take(2)
        .any(|turn| turn.for_tables.len() > 1)
}
