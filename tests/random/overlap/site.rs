//! Where a script runs: the group or the reference, with the test's own connections.

use super::script::{Place, Script};
use super::waits::{self, Waits};
use crate::background::{Answer, Session};
use crate::members::Checked;
use crate::{away, trips};
use local_group::Server;
use local_group::server::wait_for;
use std::collections::BTreeMap;
use support::{self, TIMEOUT};

pub const MEMBERS: usize = 3;
pub const DATABASES: [&str; 2] = ["app", "postgres"];

const DROP_SHARED: &str = r"SELECT 'DROP DATABASE ' || datname FROM pg_database
    WHERE datname ~ '^d\d'; SELECT 'DROP ROLE ' || rolname FROM pg_roles WHERE rolname ~ '^r\d'";
const END_SESSIONS: &str =
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'script'";
/// Without it, the catalogs slow a long run down.
const VACUUM: &str = "VACUUM pg_class, pg_attribute, pg_type, pg_depend, pg_constraint, pg_index";

struct Node {
    server: Server,
    /// Answers even if the member stands still.
    watcher: Session,
    /// One for each database.
    janitors: BTreeMap<&'static str, Session>,
}

pub struct Site(Vec<Node>);

impl Site {
    pub fn new(servers: &[Server]) -> Checked<Site> {
        let node = |server: &Server| {
            let watcher = support::watch(server, DATABASES[0]).map_err(|e| format!("{e:?}"))?;
            let watcher = Session::new(watcher)?;
            rows(&watcher, &format!("PREPARE waits AS {}", waits::QUERY))?;
            let janitors = DATABASES.map(|name| Ok((name, connect(server, name)?)));
            let janitors = janitors.into_iter().collect::<Checked<_>>()?;
            Ok(Node {
                server: server.clone(),
                watcher,
                janitors,
            })
        };
        let site = Site(servers.iter().map(node).collect::<Checked<_>>()?);
        for database in DATABASES {
            site.run(1, database, include_str!("harness.sql"))?;
        }
        Ok(site)
    }

    /// The reference stands for all members.
    fn node(&self, member: usize) -> &Node {
        &self.0[(member - 1) % self.0.len()]
    }

    fn run(&self, member: usize, database: &str, sql: &str) -> Checked<Vec<String>> {
        rows(&self.node(member).janitors[database], sql)
    }

    /// A session that [`Site::end_sessions`] ends.
    pub fn connect(&self, place: &Place) -> Checked<Session> {
        let session = connect(&self.node(place.member).server, &place.database)?;
        rows(&session, "SET application_name = script")?;
        Ok(session)
    }

    pub fn waits(&self) -> Checked<Waits> {
        self.0
            .iter()
            .for_each(|node| node.watcher.send("EXECUTE waits"));
        let each = self
            .0
            .iter()
            .map(|node| awaited(&node.watcher, waits::QUERY));
        Ok(Waits::parse(&each.collect::<Checked<Vec<_>>>()?.concat()))
    }

    /// The round trips for rows that the sessions of a member have taken.
    pub fn row_trips(&self, member: usize) -> Checked<i64> {
        let sql = away::row_trips("round_trips");
        Ok(trips(&rows(&self.node(member).watcher, &sql)?))
    }

    pub fn cancel(&self, member: usize, pid: i32) -> Checked {
        rows(
            &self.node(member).watcher,
            &format!("SELECT pg_cancel_backend({pid})"),
        )
        .map(drop)
    }

    /// The database and the name of the first prepared transaction.
    pub fn prepared(&self) -> Checked<Option<(String, String)>> {
        let all = self.run(
            1,
            DATABASES[0],
            "SELECT database, gid FROM pg_prepared_xacts",
        )?;
        let first = all.iter().min().and_then(|row| row.split_once('|'));
        Ok(first.map(|(database, name)| (database.to_owned(), name.to_owned())))
    }

    /// Commits that one. Returns false if there is none.
    pub fn decide(&self, member: usize) -> Checked<bool> {
        let Some((database, name)) = self.prepared()? else {
            return Ok(false);
        };
        self.run(member, &database, &format!("COMMIT PREPARED '{name}'"))?;
        Ok(true)
    }

    pub fn has_prepared_reader(&self) -> Checked<bool> {
        let sql = "SELECT relation FROM pg_locks LEFT JOIN pg_index ON indexrelid = relation
            WHERE pid IS NULL AND locktype = 'relation' GROUP BY relation
            HAVING every(mode = 'AccessShareLock' OR mode = 'RowShareLock' AND indrelid IS NOT NULL)";
        Ok(!self.run(1, DATABASES[0], sql)?.is_empty())
    }

    pub fn set_up(&self, script: &Script) -> Checked {
        for database in script.databases() {
            for sql in &script.setup {
                self.run(1, database, sql)?;
            }
        }
        Ok(())
    }

    /// Leaves no transaction of a script open or prepared.
    pub fn end_sessions(&self) -> Checked {
        let ended = wait_for(TIMEOUT, || {
            let each = self.0.iter().map(|node| rows(&node.watcher, END_SESSIONS));
            match each.collect::<Checked<Vec<_>>>() {
                Ok(left) => left.concat().is_empty().then_some(Ok(())),
                Err(fault) => Some(Err(fault)),
            }
        });
        ended.ok_or("a session can't be ended")??;
        while self.decide(1)? {}
        Ok(())
    }

    pub fn state(&self, member: usize, script: &Script) -> Checked<Vec<String>> {
        let sql = "SELECT replace(line, ', ', ',') || ' in ' || current_database()
            FROM harness.state() line ORDER BY 1";
        let each = script
            .databases()
            .into_iter()
            .map(|name| self.run(member, name, sql));
        Ok(each.collect::<Checked<Vec<_>>>()?.concat())
    }

    /// Removes the objects of a script.
    pub fn clean(&self, script: &Script) -> Checked {
        let sql = "DROP SCHEMA public CASCADE; CREATE SCHEMA public;
            GRANT ALL ON SCHEMA public TO PUBLIC";
        for database in script.databases() {
            self.run(1, database, sql)?;
        }
        for sql in self.run(1, DATABASES[0], DROP_SHARED)? {
            self.run(1, DATABASES[0], &sql)?;
        }
        Ok(())
    }

    pub fn vacuum(&self) -> Checked {
        let mut janitors = self.0.iter().flat_map(|node| node.janitors.values());
        janitors.try_for_each(|janitor| rows(janitor, VACUUM).map(drop))
    }
}

fn connect(server: &Server, database: &str) -> Checked<Session> {
    Session::new(server.connect(database).map_err(|e| e.to_string())?)
}

fn rows(session: &Session, sql: &str) -> Checked<Vec<String>> {
    session.send(sql);
    awaited(session, sql)
}

fn awaited(session: &Session, sql: &str) -> Checked<Vec<String>> {
    match session.answer(TIMEOUT) {
        Some(Answer::Done) => Ok(Vec::new()),
        Some(Answer::Rows(rows)) => Ok(rows.split_terminator(", ").map(str::to_owned).collect()),
        Some(Answer::Failed(code, text)) => Err(format!("{code} {text}\n{sql}")),
        None => Err(format!("a statement of the test does not end\n{sql}")),
    }
}
