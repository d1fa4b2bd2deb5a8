//! Groups on other engines, and `ALTER DATABASE ... SET REPLICATION GCS`.

use crate::load::pgbench;
use local_group::group::query_one;
use local_group::server::wait_for;
use local_group::{Server, network};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use support::daemons::Daemons;
use support::daemons::corosync::Corosync;
use support::{Stop, TIMEOUT, TestGroup, group, group_with, options, scale};

pub const TABLE: &str = "CREATE TABLE t (member int4, n int8)";

/// Has a client of each member write while `work` runs. No write may fail or get lost. Returns the
/// longest one.
pub fn while_writing(group: &TestGroup, work: impl FnOnce()) -> Duration {
    while_writing_with(group, Duration::ZERO, work)
}

/// A change of the engine waits for timers, so only the long tests write at full speed meanwhile.
fn pause() -> Duration {
    Duration::from_millis(if scale() > 1 { 0 } else { 10 })
}

fn while_writing_with(group: &TestGroup, pause: Duration, work: impl FnOnce()) -> Duration {
    let stop = AtomicBool::new(false);
    let write = |member: usize| {
        let (mut client, mut rows, mut longest) = (group.client(member), 0, Duration::ZERO);
        while !stop.load(Ordering::Relaxed) {
            let begun = Instant::now();
            client
                .batch_execute(&format!("INSERT INTO t VALUES ({member}, {rows})"))
                .expect("insert");
            (rows, longest) = (rows + 1, longest.max(begun.elapsed()));
            thread::sleep(pause);
        }
        for server in group.running() {
            group.await_value(
                server,
                &format!("SELECT count(*) FROM t WHERE member = {member}"),
                rows,
            );
        }
        longest
    };
    thread::scope(|scope| {
        let stop = Stop(&stop);
        let writers: Vec<_> = group
            .running()
            .map(|s| scope.spawn(|| write(s.number)))
            .collect();
        work();
        drop(stop);
        writers
            .into_iter()
            .map(|w| w.join().expect("a writer"))
            .max()
            .expect("members")
    })
}

fn swap(group: &TestGroup, value: impl Fn(&Server) -> String) {
    group.execute(1, &group.set_gcs(value));
}

fn await_addresses(group: &TestGroup, prefix: &str) {
    let sql = format!(
        "SELECT count(*) FROM pg_stat_replication_members WHERE connected AND starts_with(address, '{prefix}')"
    );
    for server in &group.servers {
        group.await_value(server, &sql, group.servers.len() as i64);
    }
}

fn await_failure(group: &TestGroup, member: usize, wanted: Option<&str>) {
    let is_shown = || match (group.state(member).failure, wanted) {
        (Some(shown), Some(wanted)) => shown.contains(wanted),
        (shown, wanted) => shown.is_none() && wanted.is_none(),
    };
    let shown = wait_for(TIMEOUT, || is_shown().then_some(()));
    assert!(shown.is_some(), "{:?}", group.state(member));
}

fn await_no_tcp(group: &TestGroup) {
    for server in &group.servers {
        let closed = wait_for(TIMEOUT, || {
            TcpStream::connect(group.group_address(server)).err()
        });
        closed.expect("the former address is given up");
    }
}

fn crash_all(group: &TestGroup) {
    let running: Vec<&Server> = group.running().collect();
    running.iter().for_each(|s| s.kill().expect("kill"));
    running.iter().for_each(|s| group.start_quietly(s.number));
    running.iter().for_each(|s| group.await_online(s.number));
}

#[test]
fn ten_times_to_corosync_and_back_under_pgbench() {
    if !Corosync::is_available() {
        return;
    }
    network::enter_own().expect("a network");
    let mut options = options(3);
    options.pgbench_scale = Some(1);
    let group = group_with("corosync", options, TABLE);
    let _corosync = Corosync::beside(&group);
    let swaps = || {
        for round in 0..10 {
            group.execute(
                round % 3 + 1,
                "ALTER DATABASE app SET REPLICATION GCS 'corosync:group=app'",
            );
            await_addresses(&group, "corosync:");
            swap(&group, |s| group.tcp_gcs(s));
            await_addresses(&group, "127.");
        }
    };
    let arguments: &[&str] = if scale() > 1 {
        &["-N"]
    } else {
        &["-N", "-R", "30"]
    };
    let longest = while_writing_with(&group, pause(), || {
        thread::scope(|scope| {
            let swaps = scope.spawn(swaps);
            while !swaps.is_finished() {
                pgbench(&group, &[1, 2, 3], 3, arguments);
            }
        });
    });
    println!("the longest commit took {longest:.0?}");
    group.assert_identical();
}

/// With the real daemons where they are named.
#[test]
fn a_group_goes_from_engine_to_engine_and_outlives_their_daemons() {
    network::enter_own().expect("a network");
    let group = group("engines", 3, TABLE);
    group.allow_lost_locks();
    let mut former = None;
    for engine in ["spread", "ensemble", "appia"] {
        let mut daemons = Daemons::real(engine, 3).unwrap_or_else(|| Daemons::fake(engine, 3));
        let longest = while_writing_with(&group, pause(), || {
            for name in ["one", "other"] {
                swap(&group, |s| daemons.gcs(s.number, name));
                await_addresses(&group, engine);
            }
        });
        println!("{engine}: the longest commit took {longest:.0?}");
        drop(former.take());
        await_no_tcp(&group);
        daemons.kill(3);
        await_failure(&group, 3, Some("could not connect with"));
        // Member 3 may have been the leader.
        let large =
            "INSERT INTO t SELECT 0, (random() * 1e18)::int8 FROM generate_series(1, 20000)";
        wait_for(TIMEOUT, || group.client(1).batch_execute(large).ok()).expect("the others go on");
        daemons.start(3);
        await_failure(&group, 3, None);
        (1..=3).for_each(|member| group.await_online(member));
        await_addresses(&group, engine);
        assert!(group.assert_identical() > 20_000);
        group.execute(
            3,
            "SET replication_consistency = before_and_after; TRUNCATE t",
        );
        former = Some(daemons);
    }
    crash_all(&group);
    let shown: String = query_one(&group.servers[1], "app", "SHOW replication_gcs").expect("show");
    assert!(shown.starts_with("appia:node=2;group=other"), "{shown}");
    group.assert_identical();
}

#[test]
fn a_member_that_was_away_follows_and_copies_join_on_either_engine() {
    let mut group = group("away", 2, TABLE);
    let (spread, mut ensemble) = (Daemons::fake("spread", 3), Daemons::fake("ensemble", 3));
    swap(&group, |s| spread.gcs(s.number, "app"));
    let copy = group.prepare_join(&mut |_| {}).expect("a copy");
    let secret = group.dir.join("secret");
    let line = format!(
        "replication_gcs = '{};secret={}'\n",
        spread.gcs(3, "app"),
        secret.display()
    );
    copy.configure(&line).expect("configure");
    group.start(3);
    copy.kill().expect("kill");
    let connected = "SELECT count(*) FROM pg_stat_replication_members WHERE connected";
    group.await_value(&group.servers[0], connected, 2);
    swap(&group, |s| group.tcp_gcs(s));
    swap(&group, |s| ensemble.gcs(s.number, "app"));
    crash_all(&group);
    group.execute(2, "INSERT INTO t VALUES (2, 1)");
    ensemble.kill(3);
    group.start(3);
    await_failure(&group, 3, Some("could not follow the group"));
    group.execute(3, "INSERT INTO t VALUES (3, 1)");
    ensemble.start(3);
    await_addresses(&group, "ensemble");
    drop(spread);
    await_no_tcp(&group);
    await_addresses(&group, "ensemble");
    swap(&group, |s| group.tcp_gcs(s));
    group.join(&mut |_| {}).expect("a fourth member");
    assert_eq!(group.assert_identical(), 2);
}

#[test]
fn members_that_all_crash_in_the_middle_complete_the_swap() {
    let group = group(
        "midway",
        2,
        &format!("{TABLE}; CREATE EXTENSION injection_points"),
    );
    let daemons = Daemons::fake("spread", 2);
    for member in 1..=2 {
        group.execute(
            member,
            "SELECT injection_points_attach('replication-swap-configured', 'notice')",
        );
    }
    let (mut client, statement) = (
        group.client(1),
        group.set_gcs(|s| daemons.gcs(s.number, "app")),
    );
    let session = thread::spawn(move || client.batch_execute(&statement));
    (1..=2).for_each(|member| await_failure(&group, member, Some("could not follow")));
    crash_all(&group);
    drop(session.join().expect("a session"));
    await_addresses(&group, "spread");
    await_no_tcp(&group);
    group.execute(2, "INSERT INTO t VALUES (2, 1)");
    assert_eq!(group.assert_identical(), 1);
}

#[test]
fn nothing_changes_if_a_member_can_not_and_the_statement_says_why() {
    let group = group("unswapped", 2, &format!("{TABLE}; CREATE ROLE plain"));
    let (mut daemons, apart) = (Daemons::fake("spread", 2), Daemons::fake("spread", 2));
    let refused = |before: &str, sql: &str, code: &str, why: &str| {
        let mut client = group.client(1);
        client.batch_execute(before).expect(before);
        let error = client.batch_execute(sql).expect_err(sql);
        let error = error.as_db_error().expect("an answer");
        assert!(
            error.code().code() == code && error.message().contains(why),
            "{error:?}"
        );
    };
    let right = group.set_gcs(|s| daemons.gcs(s.number, "app"));
    refused("SET ROLE plain", &right, "42501", "permission denied");
    refused("BEGIN", &right, "25001", "transaction block");
    refused(
        "",
        &right.replacen("\"app\"", "template0", 1),
        "55000",
        "not replicated",
    );
    refused(
        "",
        &group.set_gcs(|_| "galera:".into()),
        "22023",
        "no engine",
    );
    let split = group.set_gcs(|s| [&daemons, &apart][s.number - 1].gcs(s.number, "split"));
    refused("SET statement_timeout = '1s'", &split, "57014", "timeout");
    refused("", &split, "58000", "could not reach member");
    daemons.kill(2);
    refused(
        "",
        &right,
        "58000",
        "member 2: could not connect with Spread's daemon",
    );
    daemons.start(2);
    group.servers[1]
        .configure("allow_alter_system = off\n")
        .expect("configure");
    crash_all(&group);
    await_addresses(&group, "127.");
    refused(
        "",
        &right,
        "58000",
        "member 2: \"allow_alter_system\" is off",
    );
    group.execute(2, "INSERT INTO t VALUES (2, 1)");
    assert_eq!(group.assert_identical(), 1);
}
