//! Members that can't apply a changeset go on voting, and take a new copy by themselves.

use crate::manual::{MORE_DATABASES, assert_replicates, psql, recipe};
use local_group::group::query_one;
use local_group::server::{StopMode, wait_for};
use local_group::{Server, status};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use support::{Incident, Stop, TIMEOUT, TestGroup, filled_first, group, group_with, incidents};

/// A helper that applies a row of `poison` meets an error at the injection point that the row
/// names. So the fault outlives restarts, and spares the origin's session. An error at the commit
/// turn is a crash.
const TABLES: &str = "CREATE EXTENSION injection_points;
    CREATE TABLE t (id int8 PRIMARY KEY, v text);
    CREATE TABLE poison (point text);
    CREATE FUNCTION poisons() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM public.injection_points_set_local(), public.injection_points_attach(NEW.point, 'error');
        RETURN NULL;
    END $$;
    CREATE TRIGGER poisons AFTER INSERT ON poison FOR EACH ROW
        WHEN (current_setting('session_replication_role') = 'replica') EXECUTE FUNCTION poisons();
    ALTER TABLE poison ENABLE ALWAYS TRIGGER poisons;";
const CRASH: &str = "INSERT INTO poison VALUES ('replication-commit-turn')";
const FAIL: &str = "SELECT injection_points_attach('replication-apply', 'error')";
const REPLACED: &str = "the data was replaced";

fn log(server: &Server) -> String {
    std::fs::read_to_string(&server.log).expect("a log")
}

fn admin(server: &Server, sql: &str) {
    server
        .execute("postgres", sql, sql)
        .unwrap_or_else(|e| panic!("{e}"));
}

fn set(server: &Server, setting: &str) {
    admin(server, &format!("ALTER SYSTEM {setting}"));
    admin(server, "SELECT pg_reload_conf()");
}

fn await_failure(server: &Server, words: &str) -> status::GroupState {
    incidents::declare(server, &[Incident::Failure]);
    let found = wait_for(TIMEOUT, || {
        let state = status::group_state(server).ok()?;
        (state.state == "failed" && state.failure.as_ref()?.contains(words)).then_some(state)
    });
    found.unwrap_or_else(|| panic!("member {} does not say: {words}", server.number))
}

fn await_copies(group: &TestGroup, server: &Server, copies: usize) {
    let has_them = || (log(server).matches(REPLACED).count() == copies).then_some(());
    wait_for(TIMEOUT, has_them).expect("a new copy");
    group.await_resync(server, server.number as i32);
}

/// Runs `fault` while these members insert rows, and checks that all members end with those that
/// were acknowledged. Returns how many inserts have failed on member 1.
fn under_load(group: &TestGroup, writers: &[usize], fault: impl FnOnce()) -> usize {
    static NEXT: AtomicI64 = AtomicI64::new(1000);
    let stop = AtomicBool::new(false);
    let write = |number: usize| {
        let (mut client, mut outcomes) = (group.client(number), Vec::new());
        while !stop.load(Relaxed) && !client.is_closed() {
            let id = NEXT.fetch_add(1, Relaxed);
            let sql = format!("INSERT INTO t VALUES ({id}, pg_sleep(0.01))");
            outcomes.push((number, id, client.batch_execute(&sql).is_ok()));
        }
        outcomes
    };
    let outcomes: Vec<_> = std::thread::scope(|scope| {
        let stops = Stop(&stop);
        let writers: Vec<_> = writers.iter().map(|n| scope.spawn(|| write(*n))).collect();
        let runs = format!(
            "SELECT count(*) FROM (SELECT FROM t WHERE id > {} LIMIT 50) s",
            NEXT.load(Relaxed)
        );
        group.await_value(&group.servers[0], &runs, 50);
        fault();
        drop(stops);
        writers
            .into_iter()
            .flat_map(|w| w.join().expect("a writer"))
            .collect()
    });
    group.assert_identical();
    let acknowledged: Vec<i64> = outcomes.iter().filter(|o| o.2).map(|o| o.1).collect();
    let found = group
        .client(3)
        .execute("SELECT FROM t WHERE id = ANY ($1)", &[&acknowledged]);
    assert_eq!(found.expect("rows"), acknowledged.len() as u64);
    outcomes.iter().filter(|o| o.0 == 1 && !o.2).count()
}

#[test]
fn all_members_but_the_origin_fail_or_crash_under_load_and_come_back() {
    let group = group("healing", 3, TABLES);
    let others = &group.servers[1..];
    for server in &group.servers {
        let no_replication = "local all all trust\nhost all all 127.0.0.1/32 trust\n";
        std::fs::write(server.data.join("pg_hba.conf"), no_replication).expect("write");
        admin(server, "SELECT pg_reload_conf()");
    }
    // Member 3 lacks the tablespace.
    for server in &group.servers[..2] {
        let location = server.data.with_extension("disk").display().to_string();
        admin(
            server,
            &format!("COPY (SELECT WHERE false) TO PROGRAM 'mkdir {location}'"),
        );
        admin(
            server,
            &format!("CREATE TABLESPACE disk LOCATION '{location}'"),
        );
    }
    group.execute(
        1,
        "CREATE TABLE far TABLESPACE disk AS SELECT generate_series(1, 1000) id",
    );
    admin(
        &others[0],
        "SELECT pg_create_physical_replication_slot('standby')",
    );

    let refused = under_load(&group, &[1, 1, 2, 3], || {
        others.iter().for_each(|s| group.execute(s.number, FAIL));
        others.iter().for_each(|s| await_copies(&group, s, 1));
    });
    assert_eq!(refused, 0, "the origin keeps its majority");
    // Lines begin with their time.
    let line = |s, words| {
        log(s)
            .lines()
            .rfind(|l| l.contains(words))
            .expect(words)
            .to_owned()
    };
    let mut turns = [0, 1].map(|i| ["taking a new copy", REPLACED].map(|w| line(&others[i], w)));
    turns.sort();
    assert!(turns.as_flattened().is_sorted(), "one at a time: {turns:?}");
    assert!(log(&others[0]).contains("slot \"standby\" is lost"));

    under_load(&group, &[1, 1, 2, 3], || {
        others
            .iter()
            .for_each(|s| group.declare(s.number, &[Incident::Crash]));
        group.execute(1, CRASH);
        others.iter().for_each(|s| await_copies(&group, s, 2));
    });
    for (server, place) in others.iter().zip(["m2.disk", "m3.tablespaces/1"]) {
        assert_eq!(log(server).matches("was terminated by signal").count(), 3);
        assert!(line(server, "could not apply").contains("crashed 3 times"));
        let sql = "SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'disk'";
        let location: String = query_one(server, "app", sql).expect(sql);
        assert!(location.ends_with(place), "{location}");
        group.execute(server.number, "INSERT INTO far VALUES (0)");
    }
    group.assert_identical();
}

#[test]
fn a_failed_member_keeps_more_than_its_size_of_what_only_one_server_has() {
    let mut options = support::options(3);
    options.configuration += "replication_compression = off\n";
    let plain = format!("{TABLES} ALTER TABLE t ALTER v SET STORAGE EXTERNAL");
    let group = group_with("failed-keeps", options, &plain);
    let third = &group.servers[2];
    set(third, "SET replication_resync = off");
    set(third, "SET replication_log_keep_size = '64MB'");
    group.declare(3, &[Incident::Failure, Incident::Resync]);
    group.execute(3, FAIL);
    group.execute(1, "INSERT INTO t VALUES (0)");
    await_failure(third, "replication_resync");
    group.servers[1].kill().expect("kill");
    for round in 0..25 {
        let rows = "repeat('x', 200000) FROM generate_series(1, 40) i";
        group.execute(1, &format!("INSERT INTO t SELECT {round} * 40 + i, {rows}"));
        group.execute(1, "CHECKPOINT");
    }
    group.servers[0].kill().expect("kill");
    group.start(2);
    group.await_value(&group.servers[1], "SELECT count(*) FROM t", 1001);
}

#[test]
fn members_that_keep_their_data_vote_and_hold_nobody_back() {
    let group = group_with("witnesses", filled_first(3), TABLES);
    let [first, second, third] = &group.servers[..] else {
        unreachable!()
    };
    group.local_database(2);
    set(third, "SET replication_resync = off");
    for number in [2, 3] {
        group.declare(number, &[Incident::Crash, Incident::Resync]);
    }
    group.execute(1, CRASH);
    await_failure(second, "other databases");
    await_failure(third, "replication_resync");
    let closed = second.connect("app").err().expect("closed").to_string();
    assert!(closed.contains("not open"), "{closed}");

    // This returns when both have told the group that they only vote.
    group.await_online(1);
    let mut awaiting = group.client_with(1, "replication_consistency", "after");
    awaiting
        .batch_execute("INSERT INTO t VALUES (0); DELETE FROM t WHERE id = 0")
        .expect("a write");

    // After its restart, member 2 alone gives member 1 its majority.
    third.stop(StopMode::Fast).expect("stop");
    second.stop(StopMode::Fast).expect("stop");
    group.start_quietly(2);
    await_failure(second, "crashed 3 times");
    group.await_online(1);
    let mut client = group.client_with(1, "replication_consistency", "after");
    for sql in [
        "INSERT INTO t SELECT -i, repeat('x', 1000) FROM generate_series(1, 20000) i",
        "CREATE INDEX CONCURRENTLY ON t (length(v))",
    ] {
        client.batch_execute(sql).expect(sql);
    }
    admin(second, "DROP DATABASE own");
    await_failure(second, "majority without it");

    // A database is created while the copy is under way.
    group.execute(
        1,
        "SELECT injection_points_attach('replication-copy-send', 'wait')",
    );
    group.start_quietly(3);
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'replication-copy-send'";
    group.await_value(first, waits, 1);
    await_failure(second, " of about ");
    group.local_database(2);
    group.execute(1, "SELECT injection_points_detach(p), injection_points_wakeup(p) FROM text('replication-copy-send') p");
    await_failure(second, "other databases");

    // The server of member 3 would not come back by itself. Its first copy fails.
    group.execute(
        1,
        "SELECT injection_points_attach('replication-copy-send', 'error')",
    );
    set(third, "SET restart_after_crash = off");
    set(third, "SET replication_rejoin_interval = 0");
    set(third, "RESET replication_resync");
    await_failure(third, "replication_rejoin_interval");
    set(third, "SET replication_rejoin_interval = 1");
    await_failure(third, "could not take a new copy: error triggered");
    group.execute(1, "SELECT injection_points_detach('replication-copy-send')");
    await_failure(third, "waits for a restart");
    third.stop(StopMode::Fast).expect("stop");
    group.start(3);

    // Member 2 leaves with what only it has.
    admin(second, "ALTER DATABASE app STOP REPLICATION");
    second.connect("own").expect("its own database");
    assert!(!log(second).contains(REPLACED));
    assert_eq!(log(second).matches("was terminated by signal").count(), 3);
}

#[test]
fn a_failed_member_ends_its_sessions_hands_the_lead_over_and_tries_again() {
    let group = group("witness-leads", 2, TABLES);
    let [first, second] = &group.servers[..] else {
        unreachable!()
    };
    admin(first, "CREATE EXTENSION injection_points");
    group.local_database(1);
    let mut reader = group.client(1);
    group.execute(1, FAIL);
    let mut writer = group.client_with(2, "replication_consistency", "after");
    writer
        .batch_execute("INSERT INTO t VALUES (1)")
        .expect("a commit");
    reader
        .batch_execute("TABLE t")
        .expect_err("it would miss the row");
    await_failure(first, "such as \"own\"");
    set(first, "SET replication_rejoin_interval = 0");
    group.execute(
        2,
        "CREATE SUBSCRIPTION s CONNECTION 'host=/nonexistent' PUBLICATION p WITH (connect = off)",
    );
    group.execute(2, "ALTER SUBSCRIPTION s ENABLE");
    let runs = || {
        log(second)
            .contains("subscription \"s\" has started")
            .then_some(())
    };
    wait_for(TIMEOUT, runs).expect("member 2 runs the subscription");

    admin(first, "SELECT injection_points_detach('replication-apply')");
    set(first, "RESET replication_rejoin_interval");
    group.await_value(first, "SELECT count(*) FROM t", 1);
    assert!(!log(first).contains(REPLACED));

    // A group of two resyncs, too.
    admin(first, "DROP DATABASE own");
    group.declare(1, &[Incident::Crash]);
    group.execute(2, CRASH);
    await_copies(&group, first, 1);
    group.assert_identical();
}

#[test]
fn if_no_member_has_the_transaction_one_goes_on_without_it() {
    let mut group = group("nobody-has-it", 3, &format!("{TABLES}{MORE_DATABASES}"));
    group.execute(1, "INSERT INTO t VALUES (1)");
    // The origin crashes after the group has ordered the transaction, and before its WAL has it.
    let crashes = "SELECT injection_points_set_local(), injection_points_attach('replication-commit-turn', 'error')";
    let sql = format!("{crashes}; INSERT INTO t VALUES (2); {CRASH}");
    group.declare_for_all(&[Incident::Crash]);
    group.client(1).batch_execute(&sql).expect_err("a crash");
    for server in &group.servers {
        let state = await_failure(server, "no member that it could copy");
        assert_eq!(state.last_ordered_gid - state.last_committed_gid, 1);
    }

    for server in &group.servers[1..] {
        server.stop(StopMode::Fast).expect("stop");
    }
    psql(
        &group.servers[0],
        "postgres",
        &recipe("outage: No member has the transaction"),
    );
    let new = group.join(&mut |_| {}).expect("a new member");
    // The GIDs of the new group have nothing to do with the crashes.
    for id in [10, 20, 30] {
        group.execute(new.number, &format!("INSERT INTO t VALUES ({id})"));
    }
    group.await_value(&group.servers[0], "SELECT sum(id)::int8 FROM t", 61);
    assert_replicates(&new, &group.servers[0]);
}
