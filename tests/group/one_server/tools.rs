//! Tools that watch a server, or stream from it, see in a group what they see on one.

use super::{
    TABLE, Waiting, await_any, connect, fails, log_in, number, on_each, run, session, text, three,
    whole,
};
use local_group::server::{StopMode, wait_for};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::process::{Command, Stdio};
use support::{TIMEOUT, bin_dir};

#[test]
fn sessions_of_other_members_are_watched_and_ended_as_local_ones() {
    let group = three("tools-sessions", TABLE);
    group.execute(1, "CREATE ROLE ci LOGIN CREATEDB");
    let as_ci = |member, database: &str| {
        log_in(&group, member, &format!("user=ci dbname={database}")).expect("a session")
    };
    let mut owner = as_ci(1, "app");
    run(&mut owner, "CREATE DATABASE scratch");
    let mut user = as_ci(2, "scratch");
    run(&mut user, "CREATE TABLE t AS SELECT 1");
    run(&mut user, "VACUUM t");
    let teardown =
        "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE datname = 'scratch'";
    assert_eq!(number(&mut owner, teardown), 1);
    run(&mut owner, "DROP DATABASE scratch");

    let mut holder = session(&group, 1, "BEGIN; LOCK t");
    let mut waiter = group.client(2);
    let [held, waits] = [&mut holder, &mut waiter].map(|c| number(c, "pg_backend_pid()"));
    let waiting = Waiting::begin(&group, waiter, "TABLE t");
    let is_blocked = |pid, by| format!("pg_isolation_test_session_is_blocked({pid}, '{{{by}}}')");
    assert_eq!(on_each(&group, &is_blocked(waits, held)), ["true"; 3]);
    assert_eq!(on_each(&group, &is_blocked(held, waits)), ["false"; 3]);
    run(&mut holder, "COMMIT");
    let _waiter = waiting.ends_with("00000");

    let process = Pid::from_raw((waits % (1 << 22)) as i32);
    kill(process, Signal::SIGSTOP).expect("a pause");
    let mut other = group.client(3);
    let has_ended = text(&mut other, &format!("pg_terminate_backend({waits}, 300)"));
    kill(process, Signal::SIGCONT).expect("its end");
    assert_eq!(has_ended, "false");
    let terminate = format!("pg_terminate_backend({held}, 100000)");
    assert_eq!(text(&mut other, &terminate), "true");
    let left = format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {held}");
    assert_eq!(number(&mut other, &left), 0);
}

#[test]
fn a_stream_gets_commits_without_the_wal_writer_and_is_seen_everywhere() {
    let group = whole("tools-streams", 3, "wal_level = logical\n", TABLE);
    let server = group.member(1).expect("member");
    let mut client = group.client(1);
    run(
        &mut client,
        "SELECT pg_create_logical_replication_slot('s', 'test_decoding')",
    );
    let output = group.dir.join("stream");
    let mut consumer = Command::new(bin_dir().join("pg_recvlogical"));
    consumer
        .args(["-d", &server.url("app"), "-S", "s", "--start", "-n", "-f"])
        .arg(&output);
    let mut consumer = consumer
        .stderr(Stdio::null())
        .spawn()
        .expect("pg_recvlogical");
    await_any(
        &mut client,
        "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'",
    );
    let pid = text(&mut client, "SELECT pid FROM pg_stat_replication");
    let shown =
        "SELECT active || ' ' || active_pid FROM pg_replication_slots WHERE inactive_since IS NULL";
    assert_eq!(
        on_each(&group, shown),
        [0; 3].map(|_| format!("true {pid}"))
    );

    let writer = "SELECT pid % 4194304 FROM pg_stat_activity WHERE backend_type = 'walwriter'";
    let writer = Pid::from_raw(number(&mut client, writer) as i32);
    // It must not be stopped while it holds a lock.
    let is_idle = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'WalWriterMain'";
    let is_paused = || {
        kill(writer, Signal::SIGCONT)
            .and_then(|()| kill(writer, Signal::SIGSTOP))
            .expect("a pause");
        (number(&mut client, is_idle) == 1).then_some(())
    };
    wait_for(TIMEOUT, is_paused).expect("the WAL writer rests");
    let arrives = |member, id| {
        group.execute(member, &format!("INSERT INTO t VALUES ({id})"));
        let has_it = || {
            std::fs::read_to_string(&output)
                .ok()?
                .find(&format!(":{id} "))
        };
        wait_for(TIMEOUT, has_it).is_some()
    };
    let have_arrived = arrives(1, 77) && arrives(2, 78);
    kill(writer, Signal::SIGCONT).expect("its end");
    assert!(have_arrived);

    let terminate = "SELECT pg_terminate_backend(active_pid, 100000) FROM pg_replication_slots";
    assert_eq!(text(&mut group.client(3), terminate), "true");
    assert!(!consumer.wait().expect("its end").success());
    assert_eq!(
        on_each(&group, "SELECT active FROM pg_replication_slots"),
        ["false"; 3]
    );
}

#[test]
fn replication_origins_come_and_go_on_all_members() {
    let group = three("tools-origins", TABLE);
    let origins = "SELECT count(*) FROM pg_replication_origin";
    let set_up = "SELECT pg_replication_origin_session_setup('o')";
    for member in [1, 2] {
        group.execute(3, "SELECT pg_replication_origin_create('o')");
        let mut client = session(&group, member, set_up);
        run(&mut client, "UPDATE t SET v = v + 1");
        run(&mut client, "SELECT pg_replication_origin_session_reset()");
        run(&mut client, "SELECT pg_replication_origin_drop('o')");
        assert_eq!(on_each(&group, origins), ["0"; 3]);
    }
    group.execute(1, "SELECT pg_replication_origin_create('o')");
    fails(
        &mut group.client(2),
        "SELECT pg_replication_origin_create('o')",
        "23505",
    );
    let _user = session(&group, 3, set_up);
    group.execute(1, "SELECT pg_replication_origin_drop('o')");
    assert_eq!(
        on_each(&group, origins),
        ["0", "0", "1"],
        "no helper waits for a session"
    );
}

#[test]
fn a_worker_that_starts_only_once_waits_for_its_database() {
    let init = "CREATE EXTENSION pg_buffercache;
        CREATE TABLE cold WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 5000)";
    let group = whole(
        "tools-prewarm",
        3,
        "shared_preload_libraries = 'pg_prewarm'\n",
        init,
    );
    let cached = "SELECT count(*) FROM pg_buffercache WHERE relfilenode = pg_relation_filenode('cold') AND relforknumber = 0";
    let before = number(&mut session(&group, 2, "TABLE cold"), cached);
    assert!(before > 20);
    group
        .member(2)
        .expect("member")
        .stop(StopMode::Fast)
        .expect("stop");
    group.start(2);
    await_any(
        &mut connect(&group, 2, "app"),
        &format!("({cached}) / {before}"),
    );
}

#[test]
fn a_brin_summary_that_fits_only_on_its_origin_is_set_aside_and_reported_elsewhere() {
    let init = "CREATE TABLE wide (id int4 PRIMARY KEY, v text); CREATE INDEX summary ON wide USING brin (v)";
    let group = whole("tools-brin", 3, "", init);
    // The aborted row stays in the summary, which so needs the long value only once.
    let insert = "BEGIN; INSERT INTO wide VALUES (1, 'a'); ROLLBACK;
        INSERT INTO wide SELECT 2, string_agg(md5(g::text), '') FROM generate_series(1, 200) g";
    let stock = support::stock::stock(&group, "", init);
    run(&mut stock.connect(), insert);
    super::fails(&mut stock.connect(), "REINDEX INDEX summary", "54000");

    group.execute(3, insert);
    let rows = "SELECT count(*) FROM wide WHERE v > 'b'";
    assert_eq!(on_each(&group, rows), ["1"; 3]);
    let aside = "SELECT count(*) FROM pg_stat_replication_indexes_aside";
    assert_eq!(on_each(&group, aside), ["1", "1", "0"]);
}
