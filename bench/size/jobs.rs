//! What happens to the group beside its load. Each job returns what it has found.

use crate::data::Size;
use crate::load::{BLOCK_ROWS, Load};
use crate::{PATIENCE, THIRD, must};
use local_group::group::query_one;
use local_group::server::{StopMode, wait_for};
use local_group::{LocalGroup, Server, status};
use std::time::{Duration, Instant};

/// The member that runs the jobs. The group has begun on another one.
const ORIGIN: usize = 2;

pub struct Jobs<'a> {
    pub group: &'a LocalGroup,
    pub size: Size,
    pub load: &'a Load,
    /// The planned time of the whole run.
    pub lifetime: Duration,
}

impl Jobs<'_> {
    fn member(&self, number: usize) -> &Server {
        must(self.group.member(number))
    }

    fn execute(&self, sql: &str) {
        must(self.member(ORIGIN).execute(&self.group.database, sql, sql));
    }

    fn client_program(&self, name: &str, arguments: &[&str]) {
        let server = self.member(ORIGIN);
        let port = server.port.to_string();
        let place = ["-h", "127.0.0.1", "-p", &port, "-U", "postgres"];
        must(server.run(name, name, &[&place, arguments].concat()));
    }

    fn dump_folder(&self) -> String {
        self.group.dir.join("dump").display().to_string()
    }

    /// The function of the index sleeps, so that the build takes as long as one of a table that is
    /// a hundred times larger: 12 of 45 minutes.
    pub fn index(&self) -> String {
        let naps = self.lifetime.as_secs() * 12 / 45;
        let every = (self.size.history_rows() / naps).max(1);
        self.execute(&format!(
            "CREATE FUNCTION slowly(id int4) RETURNS int4 IMMUTABLE
                RETURN CASE WHEN id % {every} <> 0 THEN id WHEN pg_sleep(1) IS NOT NULL THEN id END"
        ));
        let before = self.load.commits();
        self.execute("CREATE INDEX ON history_1 (slowly(id))");
        let rows = (self.load.commits() - before) * (BLOCK_ROWS + 1);
        // The later jobs need not wait for that function again.
        self.execute("CREATE OR REPLACE FUNCTION slowly(id int4) RETURNS int4 IMMUTABLE RETURN id");
        format!("{:.1} million rows changed meanwhile", rows as f64 / 1e6)
    }

    pub fn rewrite(&self) -> String {
        self.execute("ALTER TABLE history_2 ALTER kind TYPE int8");
        format!("{} rows", self.size.history_rows())
    }

    pub fn dump(&self) -> String {
        let (folder, database) = (self.dump_folder(), &self.group.database);
        self.client_program("pg_dump", &["-Fd", "-Zlz4", "-f", &folder, database]);
        "the whole database".into()
    }

    /// Two loads overlap, into a new database.
    pub fn restore(&self) -> String {
        let folder = self.dump_folder();
        self.execute("CREATE DATABASE restored");
        let tables = ["-t", "history_3", "-t", "history_4"];
        let how = ["--jobs=2", "--exit-on-error", "-d", "restored", &folder];
        self.client_program("pg_restore", &[&tables[..], &how].concat());
        must(std::fs::remove_dir_all(folder));
        let count = "SELECT count(*) FROM (TABLE history_3 UNION ALL TABLE history_4)";
        let rows: i64 = must(query_one(self.member(THIRD), "restored", count));
        assert_eq!(rows.cast_unsigned(), 2 * self.size.history_rows());
        self.execute("DROP DATABASE restored");
        format!("{rows} rows")
    }

    pub fn all_tables(&self) -> String {
        let tables = self.size.tables;
        self.execute(&format!(
            "DO $$ BEGIN FOR n IN 1..{tables} LOOP
                EXECUTE format('INSERT INTO tenant_%s (amount) VALUES (0)', n);
            END LOOP; END $$"
        ));
        format!("one transaction in {tables} tables")
    }

    /// Bytes of the changesets that the members with clients have sent.
    fn written(&self) -> u64 {
        let of = |number| must(status::group_state(self.member(number))).changeset_bytes;
        (1..THIRD).map(of).sum()
    }

    /// Starts the third member, and waits until it lacks less than a second of the load.
    fn start_third(&self) -> Duration {
        let (third, begun) = (self.member(THIRD), Instant::now());
        must(third.start(PATIENCE));
        let is_level = || {
            let own = status::group_state(third).ok()?;
            let ahead = status::group_state(self.member(ORIGIN)).ok()?;
            let lag = ahead.last_committed_gid - own.last_committed_gid;
            (own.state == "online" && lag < self.load.rate.cast_signed()).then_some(())
        };
        wait_for(PATIENCE, is_level).expect("the member catches up");
        begun.elapsed()
    }

    /// For 10 of 45 minutes.
    pub fn absence(&self) -> String {
        must(self.group.wait_in_step(PATIENCE));
        must(self.member(THIRD).stop(StopMode::Fast));
        let (before, away) = (self.written(), self.lifetime * 10 / 45);
        std::thread::sleep(away);
        let missed = (self.written() - before) >> 20;
        let took = self.start_third();
        // It also applies what is written while it catches up.
        let speed = (away + took).div_duration_f64(took);
        format!("missed {missed} MB; caught up in {took:.0?}, {speed:.1} times as fast as written")
    }

    pub fn wipe(&self) -> String {
        let third = self.member(THIRD);
        must(third.stop(StopMode::Fast));
        let settings = must(std::fs::read_to_string(third.data.join("postgresql.conf")));
        must(std::fs::remove_dir_all(&third.data));
        must(third.initdb());
        must(third.configure(&settings));
        format!("level after {:.0?}", self.start_third())
    }
}
