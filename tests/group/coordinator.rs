//! The end of a member's coordinator while sessions wait in COMMIT.

use crate::processes::{Stopped, process_of, processes, signal};
use local_group::Server;
use local_group::UpOptions;
use local_group::server::wait_for;
use nix::sys::signal::Signal;
use std::thread::JoinHandle;
use support::{Incident, TIMEOUT, TestGroup, group_with, options, watch};

/// A session that is in the middle of its COMMIT: what it hears, and what must be true then.
type Committing = (
    JoinHandle<(postgres::Client, Result<(), postgres::Error>)>,
    &'static str,
);

/// Member 1 of a group, where a helper waits for a lock of a session that is stopped. So no commit
/// behind it has its turn.
struct Halted {
    group: TestGroup,
    holder: Stopped,
    _client: postgres::Client,
}

impl Halted {
    fn new(name: &str, options: UpOptions) -> Halted {
        let table = "CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t VALUES (1, 0);";
        let group = group_with(name, options, table);
        let mut client = group.optimist(1);
        let row = client.query_one("SELECT pg_backend_pid()", &[]);
        let pid: i32 = row.expect("pid").get(0);
        client
            .batch_execute("BEGIN; SELECT * FROM t FOR UPDATE")
            .expect("lock");
        let holder = Stopped::new(process_of(pid));
        group.execute(2, "UPDATE t SET v = 1");
        let halted = Halted {
            group,
            holder,
            _client: client,
        };
        halted.await_true(
            "SELECT count(*) = 1 FROM pg_stat_activity WHERE backend_type = 'replication helper' AND wait_event_type = 'Lock'",
        );
        halted
    }

    fn server(&self) -> &Server {
        self.group.member(1).expect("member")
    }

    fn await_true(&self, sql: &str) {
        let is_true = || {
            let row = watch(self.server(), "postgres").ok()?.query_one(sql, &[]);
            Some(row.ok()?.get::<_, bool>(0))
        };
        wait_for(TIMEOUT, || is_true().filter(|is| *is)).expect(sql);
    }

    /// Sessions that do something of their own in a transaction, which is at its COMMIT.
    fn committing(&self) -> Vec<Committing> {
        let sessions = [
            (
                "INSERT INTO mine VALUES (1)",
                "SELECT count(*) = 1 FROM mine",
            ),
            (
                "SELECT set_config('my.tenant', '7', false)",
                "SELECT current_setting('my.tenant', true) IS NOT DISTINCT FROM '7'",
            ),
            ("SELECT pg_advisory_lock(8)", "SELECT pg_advisory_unlock(8)"),
            (
                "DECLARE c CURSOR WITH HOLD FOR SELECT 1",
                "SELECT count(*) = 1 FROM pg_cursors WHERE name = 'c'",
            ),
            (
                "LISTEN news",
                "SELECT count(*) = 1 FROM pg_listening_channels()",
            ),
        ];
        let begin = |(id, (act, kept))| {
            let mut client = self.group.watcher(1);
            client
                .batch_execute("CREATE TEMP TABLE mine (v int4)")
                .expect("temporary table");
            let sql = format!("BEGIN; {act}; INSERT INTO t VALUES ({id}, 0); COMMIT");
            let session = std::thread::spawn(move || {
                let outcome = client.batch_execute(&sql);
                (client, outcome)
            });
            (session, kept)
        };
        let sessions = (10..).zip(sessions).map(begin).collect();
        self.await_true(
            "SELECT count(*) = 5 FROM pg_stat_activity WHERE wait_event = 'ReplicationCommitTurn' AND backend_type = 'client backend'",
        );
        sessions
    }

    fn end_coordinator(&self) {
        self.group.declare(1, &[Incident::Restart]);
        let pid = processes(self.server(), "replication coordinator")[0];
        signal(&pid, Signal::SIGTERM);
        self.await_true(&format!(
            "SELECT count(*) = 0 FROM pg_stat_activity WHERE pid % (1 << 22) = {pid}"
        ));
    }
}

#[test]
fn a_session_keeps_its_own_state_when_its_coordinator_ends_during_commit() {
    keep_state(Halted::new("kept-state", options(3)));
}

/// The group gives the advisory locks of a lost coordinator to others, so their sessions end.
fn assert_ended(mut client: postgres::Client) {
    let is_ended = || client.batch_execute("SELECT").err();
    wait_for(TIMEOUT, is_ended).expect("the session ends");
}

fn keep_state(halted: Halted) {
    let sessions = halted.committing();
    halted.end_coordinator();
    let Halted { group, holder, .. } = halted;
    drop(holder);
    for (session, kept) in sessions {
        let (mut client, outcome) = session.join().expect("session");
        if kept.contains("advisory") {
            assert_ended(client);
            continue;
        }
        outcome.expect(kept);
        let is_kept: bool = client.query_one(kept, &[]).expect(kept).get(0);
        assert!(is_kept, "{kept}");
    }
    let server = group.member(1).expect("member");
    local_group::status::wait_online(server, TIMEOUT).unwrap_or_else(|e| panic!("{e}"));
    group.execute(1, "INSERT INTO t VALUES (3, 0)");
    for server in &group.servers {
        group.await_value(server, "SELECT count(*) FROM t", 7);
    }
    group.assert_identical();
}

#[test]
fn a_session_whose_member_fails_during_commit_is_told_what_it_lost() {
    let halted = Halted::new("lost-state", options(3));
    for sql in [
        "ALTER SYSTEM SET replication_rejoin_interval = 0",
        "SELECT pg_reload_conf()",
    ] {
        halted.group.watcher(1).batch_execute(sql).expect(sql);
    }
    let sessions = halted.committing();
    // The next coordinator does not find what the group has ordered, and does not join again.
    let log = halted.server().data.join("pg_group/log");
    std::fs::rename(&log, log.with_extension("away")).expect("rename");
    halted.group.declare(1, &[Incident::Failure]);
    halted.end_coordinator();
    for (session, kept) in sessions {
        let (mut client, outcome) = session.join().expect("session");
        if kept.contains("advisory") {
            assert_ended(client);
            continue;
        }
        // The rollback takes only these two away.
        let is_lost = kept.contains("mine") || kept.contains("my.tenant");
        let code = outcome.err().and_then(|e| e.code().cloned());
        let code = code.as_ref().map(postgres::error::SqlState::code);
        // This member will never show the commit.
        let wanted = if is_lost { "PR002" } else { "PR003" };
        assert_eq!(code, Some(wanted), "{kept}");
        let is_kept: bool = client.query_one(kept, &[]).expect(kept).get(0);
        assert_eq!(is_kept, !is_lost, "{kept}");
    }
    // The group has what they wrote.
    for number in [2, 3] {
        let server = halted.group.member(number).expect("member");
        halted
            .group
            .await_value(server, "SELECT count(*) FROM t", 6);
    }
}
