//! A statement that fares otherwise in the group than on one server, and when it may.

use super::oracle::Turn;
use super::script::{Name, Script};
use super::stage::{Status, Statuses};
use super::waits::Wait;
use std::fmt;

const QUEUE: &str = "the queue of a table lock";
const NEW_INDEX: &str = "a GRANT and a new index";
const COLUMN_GRANT: &str = "a GRANT on a column";
/// What such a GRANT has in its text.
const COLUMN: &str = "(v) ON";
const DEADLOCK: &str = "40P01";

pub struct Difference<'a> {
    script: &'a Script,
    /// The last one shows the difference.
    turns: &'a [Turn],
    session: Name,
    expected: &'a Statuses,
    found: &'a Statuses,
}

impl<'a> Difference<'a> {
    /// Prefers the session of the last step, because the others' differences follow from its.
    pub fn find(script: &'a Script, turns: &'a [Turn], found: &'a Statuses) -> Option<Self> {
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

    /// Each reason is a row of the table in `docs/differences.md`.
    fn by_the_manual(&self) -> Option<&'static str> {
        let (expected, found) = (
            self.expected[&self.session].kind(),
            self.found[&self.session].kind(),
        );
        let waits_more = ["waits", DEADLOCK].contains(&found);
        let waits_less = ["waits", "55P03", DEADLOCK].contains(&expected) && found != "40001";
        let (own, others) = (self.transaction(self.session), self.others());
        let is = |words: &[&str]| mentions(&[self.statement()], words);
        let meet =
            |a: &[&str], b: &[&str]| is(a) && mentions(&others, b) || is(b) && mentions(&others, a);
        let all = [&own[..], &others].concat();
        let grants = &["GRANT", "REVOKE"][..];
        let uses_role = &["GRANT", "REVOKE", "OWNE", "ALTER", "CREATE", "DROP"][..];
        let schema_changes = &[uses_role, &["COMMENT", "TRUNCATE", "REFRESH"]].concat()[..];
        let maintenance = &["REINDEX", "CLUSTER"][..];
        let removals = ["DROP ROLE", "DROP TABLE", "DROP DATABASE", "RENAME TO"];
        let reasons = [
            (
                "two GRANTs",
                meet(grants, grants) && waits_more
                    || is(grants) && (expected, found) == ("XX000", "succeeds"),
            ),
            (
                "two changes of one database",
                meet(&["ALTER DATABASE"], &["DATABASE"])
                    && ["XX000", DEADLOCK].contains(&expected)
                    && found == "succeeds",
            ),
            (
                "DROP ROLE",
                waits_more && meet(&["DROP ROLE"], &["GRANT r"]),
            ),
            (
                NEW_INDEX,
                waits_more && meet(grants, &["INDEX ", "CLUSTER", "VACUUM FULL", "TRUNCATE"]),
            ),
            (
                COLUMN_GRANT,
                self.has_run(COLUMN)
                    && meet(
                        grants,
                        &[schema_changes, maintenance, &["VACUUM", "ANALYZE", "LOCK"]].concat(),
                    )
                    && (waits_more
                        || found == "55P03"
                        || (expected, found) == ("XX000", "succeeds")),
            ),
            (
                "a wait behind a session of the same member",
                expected != "waits"
                    && found != "40001"
                    && is(&[" FOR ", "advisory", "INTO child"])
                    && self.has_wait_within_member(),
            ),
            (
                "a schema change keeps its locks",
                waits_more
                    && mentions(&others, schema_changes)
                    && mentions(&others, &["ROLLBACK TO", "RENAME TO n"]),
            ),
            (
                "ALTER ROLE ... RENAME",
                waits_more && meet(&["RENAME TO r"], uses_role),
            ),
            (
                "a schema change names what is dropped or renamed",
                found == "40001" && mentions(&own, schema_changes) && mentions(&all, &removals),
            ),
            (
                "two COMMENTs on a database",
                found == "40001"
                    && [&own, &others]
                        .iter()
                        .all(|t| mentions(t, &["COMMENT ON DATABASE"])),
            ),
            (
                "exclusion constraints",
                (waits_more || (expected, found) == (DEADLOCK, "succeeds"))
                    && meet(&["booking"], &["booking"])
                    || found == "40001"
                        && [&own, &others].iter().all(|t| mentions(t, &["booking"]))
                        && (mentions(&all, schema_changes) || mentions(&all, maintenance)),
            ),
            (
                "a unique index on a type without a hash function",
                waits_more && self.has_run("money") && meet(&["coded"], &["coded"]),
            ),
            (
                "a duplicate in a deferrable key",
                self.script.to_string().contains("DEFERRABLE")
                    && [expected, found].contains(&"23505")
                    && (waits_less || waits_more || found == "55P03")
                    && mentions(&own, &["(id, u)", "SET u"]),
            ),
            (
                "an update that keeps a deferrable value",
                self.script.to_string().contains("UNIQUE DEFERRABLE")
                    && waits_less
                    && found == "succeeds"
                    && is(&["SET id"])
                    && mentions(&others, &["(id, u)", "SET u"]),
            ),
            (
                "a duplicate of a row that is being updated",
                waits_less && found == "23505" && mentions(&others, &["SET v"]),
            ),
            (
                "a composite type in an index",
                waits_more && meet(&["ALTER TYPE"], &["coded"]),
            ),
            (
                QUEUE,
                (waits_less || waits_more || found == "55P03") && has_queue(self.turns)
                    || found == "55P03"
                        && is(&["MODE NOWAIT"])
                        && !self.last().for_tables.is_empty(),
            ),
            (
                "the queue of an advisory lock",
                (waits_less || waits_more) && is(&["advisory"]) && self.had_advisory_queue(),
            ),
            (
                "PREPARE refuses a schema change",
                is(&["PREPARE TRANSACTION"])
                    && found == "0A000"
                    && (mentions(&own, schema_changes) || mentions(&own, maintenance)),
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
            let statement = self.transaction(**name).pop().unwrap_or_default();
            **status == Status::Waits && statement.contains("advisory")
        };
        before.is_some_and(|turn| turn.statuses.iter().filter(waits_for_one).count() > 1)
    }

    fn passes_prepared_reader(&self) -> bool {
        let has_locked_nothing = |turn: &Turn| {
            let status = turn.statuses.get(&turn.step.session);
            turn.step.sql().is_some_and(|sql| sql.contains(" FOR "))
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
        self.transaction(self.session).pop().unwrap_or_default()
    }

    /// The statements of a session's latest transaction.
    fn transaction(&self, session: Name) -> Vec<&str> {
        self.transactions(session).pop().unwrap_or_default()
    }

    /// The same of all other sessions, and those of transactions that were prepared.
    fn others(&self) -> Vec<&str> {
        let names = || self.script.sessions.keys().copied();
        let latest = names()
            .filter(|n| *n != self.session)
            .map(|n| self.transaction(n));
        let all = names().flat_map(|name| self.transactions(name));
        latest
            .chain(all.filter(|t| mentions(t, &["PREPARE TRANSACTION"])))
            .flatten()
            .collect()
    }

    fn transactions(&self, session: Name) -> Vec<Vec<&str>> {
        let is_end =
            |sql: &&str| ["COMMIT", "ROLLBACK"].contains(sql) || sql.starts_with("PREPARE");
        let own = self
            .turns
            .iter()
            .filter(|turn| turn.step.session == session);
        let mut all: Vec<Vec<&str>> = Vec::new();
        for sql in own.filter_map(|turn| turn.step.sql()) {
            match all.last_mut() {
                Some(open) if open[0].starts_with("BEGIN") && !open.iter().any(is_end) => {
                    open.push(sql)
                }
                _ => all.push(vec![sql]),
            }
        }
        all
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

fn mentions(statements: &[&str], words: &[&str]) -> bool {
    statements
        .iter()
        .any(|sql| words.iter().any(|word| sql.contains(word)))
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
