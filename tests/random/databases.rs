//! Statements about databases, and prepared transactions in them, on a group that replicates the
//! whole server. A server without replication says what is right.

use crate::away::{self, Writes};
use crate::members::session::{Outcome, Output, Session};
use crate::members::{Checked, checks};
use crate::{COMMAND, HOME, Tap, number, show, trips};
use local_group::Server;
use support::rng::Rng;
use support::stock::stock;
use support::{TestGroup, group_with, options};

const SEEDS: u64 = 1;
const STEPS: u64 = 200;
const ROOM: &str = "max_prepared_transactions = 3\n";
const NAMES: [&str; 4] = ["d1", "d2", "d3", "d4"];
const LOCK_NOT_AVAILABLE: &str = "55P03";

const TABLES: &str = "CREATE TABLE t (id int4 PRIMARY KEY, v int4, u int4 UNIQUE);
    CREATE TABLE child (id int4 REFERENCES t ON DELETE CASCADE, note text);
    INSERT INTO t SELECT id, 0 FROM generate_series(1, 5) id";

/// `{a}` and `{b}` are databases, `{n}` and `{m}` are small numbers.
const ABOUT_DATABASES: &[&str] = &[
    "CREATE DATABASE {a}",
    "CREATE DATABASE {a} TEMPLATE {b}",
    "CREATE DATABASE {a} TEMPLATE {b} STRATEGY file_copy CONNECTION LIMIT 3{n}",
    "DROP DATABASE {a}",
    "DROP DATABASE IF EXISTS {a} (FORCE)",
    "ALTER DATABASE {a} RENAME TO {b}",
    "ALTER DATABASE {a} SET work_mem = '{n}MB'",
    "COMMENT ON DATABASE {a} IS '{n}'",
];
const ABOUT_SCHEMAS: &[&str] = &[
    "ALTER TABLE t ADD c{n} int4 DEFAULT {m}",
    "ALTER TABLE t DROP c{n}",
    "ALTER TABLE t ALTER v TYPE int8",
    "CREATE INDEX i{n} ON t (v)",
    "DROP INDEX i{n}",
    "TRUNCATE child",
    "CREATE TABLE s{n} AS SELECT id, v FROM t",
    "DROP TABLE s{n}",
];
const ABOUT_ROWS: &[&str] = &[
    "INSERT INTO t (id, v) VALUES ({n}, {m})",
    "INSERT INTO t (id, v) VALUES ({n}, 0) ON CONFLICT (id) DO UPDATE SET v = t.v + {m} RETURNING v",
    "UPDATE t SET v = v + {m} WHERE id = {n} RETURNING v",
    "UPDATE t SET u = {m} WHERE id = {n}",
    "DELETE FROM t WHERE id = {n} RETURNING v",
    "INSERT INTO child VALUES ({n}, '{m}')",
    "SELECT v FROM t WHERE id = {n} FOR UPDATE",
];

const DATABASES: &str =
    "SELECT datname FROM pg_database WHERE datallowconn AND datname !~ '^(app|postgres)$'";
const PREPARED: &str = "SELECT database, gid FROM pg_prepared_xacts";
const ROWS: &str = "SELECT 't', t FROM t; SELECT 'child', child FROM child";

pub fn test(tap: &mut Tap) {
    for seed in crate::seeds(SEEDS) {
        let name = format!("databases, seed {seed}");
        match run(seed) {
            Ok(writes) => {
                tap.pass(&name);
                if away::is_on() {
                    tap.away(&name, writes);
                }
            }
            Err(fault) => tap.fail(
                &name,
                &format!("{fault}\nSEED={seed} SHOW=1 {COMMAND} databases"),
            ),
        }
    }
}

fn run(seed: u64) -> Checked<Writes> {
    let mut options = options(2);
    options.configuration += ROOM;
    let mut group = group_with("random-databases", options, "");
    rank(&group)?;
    let reference = stock(&group, ROOM, "");
    for server in [&group.servers[0], &reference.0] {
        Session::new(server, "template1").rows(TABLES)?;
    }
    let mut run = Run {
        rng: Rng::new(seed),
        reference: Session::new(&reference.0, "postgres"),
        killed: None,
        writes: Writes::default(),
    };
    let steps = number("STEPS").unwrap_or(STEPS);
    for step in 0..steps {
        if step == steps / 3 {
            group.join(&mut |_| {}).map_err(|e| e.to_string())?;
            rank(&group)?;
        } else if step > steps / 3 && run.rng.per_mille(40) {
            run.come_or_go(&group);
        }
        run.step(&group)?;
    }
    if run.killed.is_some() {
        run.come_or_go(&group);
    }
    run.compare(&group)?;
    Ok(run.writes)
}

/// Keeps the lead and all locks on the first member that runs.
fn rank(group: &TestGroup) -> Checked {
    if !away::is_on() {
        return Ok(());
    }
    group.keep_locks_on(HOME);
    for server in &group.servers {
        let priority = group.servers.len() - server.number;
        let line = format!("replication_leader_priority = {priority}\n");
        server.configure(&line).map_err(|e| e.to_string())?;
        Session::new(server, "postgres").rows("SELECT pg_reload_conf()")?;
    }
    Ok(())
}

struct Run {
    rng: Rng,
    reference: Session,
    /// The member that was killed, until it is back.
    killed: Option<usize>,
    writes: Writes,
}

impl Run {
    fn come_or_go(&mut self, group: &TestGroup) {
        if let Some(member) = self.killed.take() {
            group.start(member);
        } else {
            let server = self.rng.pick(&self.running(group));
            server.kill().expect("killed");
            self.killed = Some(server.number);
        }
        show(&format!("killed: {:?}", self.killed));
        if away::is_on() {
            group.await_locks_on(self.running(group)[0].number);
        }
    }

    fn running<'a>(&self, group: &'a TestGroup) -> Vec<&'a Server> {
        let runs = |server: &&Server| Some(server.number) != self.killed;
        group.servers.iter().filter(runs).collect()
    }

    /// A member for a statement.
    fn member<'a>(&mut self, group: &'a TestGroup) -> &'a Server {
        let homes = usize::from(away::is_on());
        self.rng.pick(&self.running(group)[homes..])
    }

    fn draw(&mut self, templates: &[&str]) -> String {
        let mut sql = self.rng.pick(templates).to_owned();
        for name in ["{a}", "{b}"] {
            sql = sql.replace(name, self.rng.pick(&NAMES));
        }
        for name in ["{n}", "{m}"] {
            sql = sql.replace(name, &self.rng.between(1, 6).to_string());
        }
        sql
    }

    fn step(&mut self, group: &TestGroup) -> Checked {
        let prepared = self.reference.rows(PREPARED)?;
        let prepared: Vec<_> = prepared
            .iter()
            .filter_map(|row| row.split_once('|'))
            .collect();
        let databases = self.reference.rows(DATABASES)?;
        let names: Vec<_> = (NAMES
            .into_iter()
            .filter(|name| databases.iter().any(|d| d == name)))
        .collect();
        let kind = if names.is_empty() {
            0
        } else {
            self.rng.below(10)
        };
        let (database, sql) = match kind {
            0..=2 => {
                let sql = self.draw(ABOUT_DATABASES);
                // PostgreSQL takes five seconds to say that a database is in use.
                if prepared.iter().any(|(used, _)| sql.contains(used)) && !self.rng.per_mille(20) {
                    return Ok(());
                }
                ("postgres", sql)
            }
            3 => (self.rng.pick(&names), self.draw(ABOUT_SCHEMAS)),
            4 | 5 => {
                let (first, second) = (self.draw(ABOUT_ROWS), self.draw(ABOUT_ROWS));
                let prepare = self.draw(&["PREPARE TRANSACTION 'x{n}'"]);
                let sql = format!("BEGIN; {first}; {second}; {prepare}");
                (self.rng.pick(&names), sql)
            }
            6 if !prepared.is_empty() => {
                let (own, name) = self.rng.pick(&prepared);
                let other = self.rng.pick(&names);
                let end = self.rng.pick(&["COMMIT", "COMMIT", "ROLLBACK"]);
                (
                    self.rng.pick(&[own, own, other]),
                    format!("{end} PREPARED '{name}'"),
                )
            }
            _ => (self.rng.pick(&names), self.draw(ABOUT_ROWS)),
        };
        self.on_both(group, database, &sql)
    }

    /// A statement that waits for a prepared transaction on one server must do so on any member.
    fn on_both(&mut self, group: &TestGroup, database: &str, sql: &str) -> Checked {
        let run = |session: &mut Session, lock_timeout: &str| -> Outcome {
            session.run(&format!("SET lock_timeout = '{lock_timeout}'"))?;
            session.run(sql)
        };
        let code = |outcome: Outcome| outcome.map_err(|error| error.code);
        let expected = code(run(
            &mut Session::new(&self.reference.server, database),
            "200ms",
        ));
        let waits = expected
            .as_ref()
            .is_err_and(|code| code == LOCK_NOT_AVAILABLE);
        let member = self.member(group);
        let mut session = Session::new(member, database);
        let outcome = run(&mut session, if waits { "200ms" } else { "60s" });
        // An UPDATE or DELETE that finds no row needs no lock.
        let has_rows = |output: &Output| output.count > 0 || sql.contains("INSERT");
        if sql.split("; ").any(away::is_write) && outcome.as_ref().is_ok_and(has_rows) {
            let rows = session.rows(&away::row_trips("session_round_trips"))?;
            self.writes.count(0, trips(&rows));
        }
        let told = format!("on {} in {database}: {sql}\n{outcome:?}", member.number);
        show(&told);
        if code(outcome) == expected {
            Ok(())
        } else {
            Err(format!("{told}\ninstead of {expected:?}"))
        }
    }

    fn compare(&mut self, group: &TestGroup) -> Checked {
        let state = |server: &Server| -> Checked<Vec<String>> {
            let mut session = Session::new(server, "postgres");
            let mut state = session.rows(PREPARED)?;
            for database in session.rows(DATABASES)? {
                let rows = Session::new(server, &database).rows(ROWS)?;
                let own = [rows, checks::dump(server, &database)?].concat();
                state.extend(own.iter().map(|line| format!("{database} {line}")));
            }
            Ok(state)
        };
        let expected = state(&self.reference.server)?;
        for server in &group.servers {
            checks::same(
                "state",
                ("the reference", &expected),
                (server.number, &state(server)?),
            )?;
        }
        checks::identical(group)?;
        checks::healthy(group)
    }
}
