//! What one client has learnt of a commit, all later statements see.
//!
//! In each round, the coordinator of member 3 stands still while member 1 commits. So member 3 has
//! a lease, and does not know of a commit that member 2 shows.

use super::{await_any, code, number, run, session, text, watcher, whole};
use local_group::server::wait_for;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use postgres::{Client, Error};
use std::fs;
use std::mem::DropGuard;
use std::process::Command;
use std::thread::{self, JoinHandle};
use support::{TIMEOUT, TestGroup, bin_dir};

/// Each writer raises `round`.
const INIT: &str = "CREATE TABLE round (n int4 PRIMARY KEY); INSERT INTO round VALUES (0);
    CREATE TABLE t (id int4 PRIMARY KEY); INSERT INTO t VALUES (0), (1000)";
const ROUND: &str = "SELECT n FROM round";

fn group(name: &str, configuration: &str) -> TestGroup {
    let configuration = format!("replication_read_lease = on\n{configuration}");
    let group = whole(name, 3, &configuration, INIT);
    group.allow_lost_locks();
    group.keep_locks_on(1);
    group
}

/// A coordinator that stands still until this is dropped.
struct Pause(Pid);

impl Pause {
    fn of(coordinator: Pid) -> Pause {
        kill(coordinator, Signal::SIGSTOP).expect("a coordinator");
        Pause(coordinator)
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        let _ = kill(self.0, Signal::SIGCONT);
    }
}

fn coordinator(watcher: &mut Client) -> Pid {
    let own = "SELECT pid FROM pg_stat_activity WHERE backend_type LIKE '%coordinator'";
    run(watcher, "SET replication_pids = member");
    Pid::from_raw(number(watcher, own) as i32)
}

/// A commit that member 2 shows, and that member 3 has not promised.
struct Round {
    number: i64,
    xid: String,
    writer: JoinHandle<Result<(), Error>>,
    /// Sessions on member 3.
    reader: Client,
    watcher: Client,
    pause: Pause,
}

impl Round {
    fn begin(group: &TestGroup, writes: &str) -> Round {
        Round::begin_on(group, 1, writes)
    }

    fn begin_on(group: &TestGroup, origin: usize, writes: &str) -> Round {
        let leases = "SELECT (count(*) = 3)::int4 FROM pg_stat_replication_leases WHERE has_lease";
        for member in [1, 2, 3] {
            group.await_online(member);
            await_any(&mut watcher(group, member), leases);
        }
        group.await_locks_on(1);
        let mut writer = session(
            group,
            origin,
            &format!("BEGIN; UPDATE round SET n = n + 1; {writes}"),
        );
        let (number, xid) = (
            number(&mut writer, ROUND),
            text(&mut writer, "pg_current_xact_id()"),
        );
        let (mut shows, mut watcher) = (watcher(group, 2), watcher(group, 3));
        let reader = session(group, 3, ROUND);
        let pause = Pause::of(coordinator(&mut watcher));
        let writer = thread::spawn(move || writer.batch_execute("COMMIT"));
        await_any(
            &mut shows,
            &format!("SELECT (n = {number})::int4 FROM round"),
        );
        Round {
            number,
            xid,
            writer,
            reader,
            watcher,
            pause,
        }
    }

    fn assert_seen(self, way: &str) {
        let committed = self.number;
        assert_eq!(self.end(|reader| number(reader, ROUND)), committed, "{way}");
    }

    /// Returns what `read` finds on member 3, which goes on only if that has to wait.
    fn end(mut self, read: impl FnOnce(&mut Client) -> i64 + Send) -> i64 {
        let waits = "SELECT count(*) FROM pg_stat_activity
            WHERE backend_type = 'client backend' AND wait_event ^@ 'Replication'";
        let seen = thread::scope(|scope| {
            let reading = scope.spawn(|| read(&mut self.reader));
            let mut is_due = || reading.is_finished() || number(&mut self.watcher, waits) > 0;
            wait_for(TIMEOUT, || is_due().then_some(())).expect("it ends, or waits");
            drop(self.pause);
            reading.join().expect("a reader")
        });
        self.writer.join().expect("a writer").expect("COMMIT");
        seen
    }
}

#[test]
fn whatever_tells_of_a_commit_waits_until_all_members_see_it() {
    let group = group("answers", "track_commit_timestamp = on\n");
    let in_savepoint = "SAVEPOINT s; INSERT INTO t VALUES (2); RELEASE s";
    let in_parallel = "SET debug_parallel_query = on; SELECT FROM t WHERE id = 3";
    for (writes, learns, outcome) in [
        (
            "INSERT INTO t VALUES (1)",
            "SELECT FROM t WHERE id = 1",
            "00000",
        ),
        (in_savepoint, "SELECT FROM t WHERE id = 2", "00000"),
        ("INSERT INTO t VALUES (3)", in_parallel, "00000"),
        (
            "INSERT INTO t VALUES (4)",
            "INSERT INTO t VALUES (4) ON CONFLICT DO NOTHING",
            "00000",
        ),
        (
            "INSERT INTO t VALUES (5)",
            "INSERT INTO t VALUES (5)",
            "23505",
        ),
        (
            "DELETE FROM t WHERE id = 1",
            "SELECT FROM t WHERE id = 1",
            "00000",
        ),
        (
            "SELECT pg_advisory_xact_lock(1)",
            "SELECT pg_advisory_xact_lock(1)",
            "00000",
        ),
        ("", "SELECT pg_xact_status('$xid')", "00000"),
        ("", "SELECT pg_last_committed_xact()", "00000"),
        ("", "TABLE pg_prepared_xacts", "00000"),
    ] {
        let mut learner = session(&group, 2, "TABLE t");
        let round = Round::begin(&group, writes);
        let learnt = learner.batch_execute(&learns.replace("$xid", &round.xid));
        assert_eq!(code(&learnt), outcome, "{learns}");
        round.assert_seen(learns);
    }
    group.assert_identical();
}

#[test]
fn a_lock_that_a_session_of_the_same_member_has_had_tells_of_its_commit() {
    let group = group("answers-own-holder", "");
    let row = "SELECT FROM t WHERE id = 0 FOR UPDATE";
    for (holds, learns) in [
        (row, row),
        (row, "UPDATE t SET id = 0 WHERE id = 0"),
        ("LOCK t IN EXCLUSIVE MODE", "LOCK t IN EXCLUSIVE MODE"),
        ("LOCK t", "SELECT FROM t"),
        ("LOCK t IN ROW SHARE MODE", "LOCK t IN EXCLUSIVE MODE"),
    ] {
        let mut learner = session(&group, 2, "TABLE t");
        let round = Round::begin_on(&group, 2, holds);
        run(&mut learner, &format!("BEGIN; {learns}"));
        round.assert_seen(learns);
        run(&mut learner, "ROLLBACK");
    }
}

#[test]
fn what_a_login_has_read_holds_the_first_statement() {
    let group = group("answers-login", "");
    for (size, learns) in [
        (5, "SHOW work_mem"),
        (6, "SELECT current_setting('work_mem')"),
    ] {
        let change = format!("ALTER ROLE postgres SET work_mem = '{size}MB'");
        let round = Round::begin(&group, &change);
        session(&group, 2, learns);
        round.assert_seen(learns);
    }
}

#[test]
fn a_deleted_row_stays_for_its_readers_to_meet() {
    let group = group(
        "answers-horizon",
        "enable_seqscan = off\nenable_bitmapscan = off\n",
    );
    let (mut learner, mut cleaner) = (session(&group, 2, "TABLE t"), watcher(&group, 2));
    let round = Round::begin(&group, "DELETE FROM t WHERE id = 0");
    // A scan kills the index entries of rows that are behind the horizon.
    for client in [&mut cleaner, &mut learner] {
        assert_eq!(number(client, "SELECT count(*) FROM t WHERE id = 0"), 0);
    }
    round.assert_seen("a row that is gone");
}

#[test]
fn commands_for_other_servers_wait_too() {
    let group = group("answers-servers", "");
    let (url, port) = (group.servers[2].url("app"), group.servers[2].port);
    let connect = format!(
        "CREATE EXTENSION dblink; CREATE EXTENSION postgres_fdw;
        CREATE SERVER third FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{port}', dbname 'app');
        CREATE USER MAPPING FOR postgres SERVER third;
        CREATE FOREIGN TABLE remote (n int4) SERVER third OPTIONS (table_name 'round');
        COMMIT; SELECT dblink_connect('{url}'); TABLE remote"
    );
    let mut learner = session(&group, 2, &connect);
    for asks in [
        &format!("SELECT seen FROM round, dblink('{ROUND} -- ' || n) AS t (seen int4)"),
        "SELECT (SELECT n FROM remote WHERE n > -round.n) FROM round",
    ] {
        let round = Round::begin(&group, "");
        let committed = round.number;
        assert_eq!(
            round.end(|_| number(&mut learner, asks)),
            committed,
            "{asks}"
        );
    }
}

#[test]
fn streams_wait_too() {
    let group = group("answers-streams", "wal_level = logical\n");
    let create = "SELECT pg_create_logical_replication_slot('s', 'test_decoding')";
    let mut learner = session(&group, 2, create);
    let updates = "SELECT count(*) FROM pg_logical_slot_peek_changes('own', NULL, NULL) WHERE data ~ 'UPDATE'";
    run(
        &mut learner,
        &create.replace("'s', 'test_decoding'", "'own', 'test_decoding', true"),
    );

    let (server, output) = (&group.servers[1], group.dir.join("stream"));
    let mut consumer = Command::new(bin_dir().join("pg_recvlogical"));
    consumer.args(["-d", &server.url("app"), "-S", "s", "--start", "-n", "-f"]);
    let consumer = consumer.arg(&output).spawn().expect("pg_recvlogical");
    let _consumer = DropGuard::new(consumer, |mut consumer| {
        let _ = consumer.kill().and_then(|()| consumer.wait());
    });
    await_any(
        &mut learner,
        "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'",
    );
    let round = Round::begin(&group, "");
    let has_update = || fs::read_to_string(&output).is_ok_and(|text| text.contains("UPDATE"));
    wait_for(TIMEOUT, || has_update().then_some(())).expect("the change");
    round.assert_seen("a WAL sender");

    let round = Round::begin(&group, "");
    await_any(&mut learner, &format!("({updates}) - 1"));
    round.assert_seen("a function");
}

#[test]
fn reads_of_other_rows_wait_for_nobody() {
    let group = group("answers-quiet", "");
    // On a slow machine, the lease may end first.
    let is_ahead = || {
        let mut learner = session(&group, 2, "TABLE t");
        let round = Round::begin(&group, "UPDATE t SET id = id + 1 WHERE id >= 1000");
        run(
            &mut learner,
            "SET enable_seqscan = off; SELECT FROM t WHERE id = 0",
        );
        let committed = round.number;
        (round.end(|reader| number(reader, ROUND)) < committed).then_some(())
    };
    wait_for(TIMEOUT, is_ahead).expect("an answer before the promise of member 3");
}

#[test]
fn what_can_not_be_confirmed_is_dropped_with_its_connection() {
    let group = group("answers-lost", "");
    // On a slow machine, the lease of member 3 may be revoked first.
    let is_dropped = || {
        let [mut learner, mut admin] = [(); 2].map(|()| session(&group, 2, "TABLE t"));
        let mut listener = session(&group, 2, "LISTEN other");
        let leader = coordinator(&mut watcher(&group, 1));
        let round = Round::begin(&group, "NOTIFY one");
        let pause = Pause::of(leader);
        let outcome = code(&learner.batch_execute(ROUND)).to_owned();
        assert_eq!(code(&admin.batch_execute("SELECT 1 / 0")), "22012");
        run(
            &mut admin,
            "SELECT FROM pg_class, pg_stat_replication_group",
        );
        let eventual = "BEGIN; SET LOCAL replication_consistency = eventual; TABLE round; COMMIT";
        run(&mut admin, eventual);
        run(&mut listener, "SELECT 1");
        drop((pause, round.pause));
        let committed = round.writer.join().expect("a writer");
        assert!(
            ["00000", "PR003"].contains(&code(&committed)),
            "{committed:?}"
        );
        (outcome == "lost").then_some(())
    };
    wait_for(TIMEOUT, is_dropped).expect("a connection that ends");
}
