//! Software that relies on transaction ids.

use crate::Deployment;
use crate::haproxy::HaProxy;
use local_group::server::wait_for;
use postgres::{Client, NoTls};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use support::{Stop, TIMEOUT, TestGroup, group};

/// A session on the next member.
fn connect(balancer: &HaProxy) -> Result<Client, postgres::Error> {
    let port = balancer.port;
    let url = format!("host=127.0.0.1 port={port} user=postgres dbname=app");
    Client::connect(&url, NoTls)
}

/// Kills one member after the other. What `progress` counts must grow before and after each.
fn kill_each(group: &TestGroup, balancer: &HaProxy, progress: &str) {
    let count = || -> Option<i64> {
        let row = connect(balancer).ok()?.query_one(progress, &[]).ok()?;
        Some(row.get(0))
    };
    let grows = || {
        let before = wait_for(TIMEOUT, count).expect(progress);
        wait_for(TIMEOUT, || count().filter(|now| *now >= before + 20)).expect("progress");
    };
    for server in &group.servers {
        grows();
        server.kill().expect("kill");
        grows();
        group.start(server.number);
    }
}

/// Adds events in overlapping transactions, so that they commit in another order than their ids.
fn publish(balancer: &HaProxy) -> Result<(), postgres::Error> {
    let add = "INSERT INTO outbox DEFAULT VALUES";
    let [mut slow, mut quick] = [connect(balancer)?, connect(balancer)?];
    for end in ["COMMIT", "ROLLBACK", "COMMIT"] {
        slow.batch_execute(&format!("BEGIN; {add}"))?;
        quick.batch_execute(add)?;
        slow.batch_execute(end)?;
    }
    Ok(())
}

/// The reader of Emmett and others: it takes the events of transactions that have ended, in the
/// order of their ids, and never looks back.
const CONSUME: &str = "INSERT INTO consumed SELECT * FROM outbox
    WHERE tx > coalesce((SELECT max(tx) FROM consumed), '0') AND tx < pg_snapshot_xmin(pg_current_snapshot())
    ON CONFLICT DO NOTHING";

#[test]
fn an_outbox_reader_misses_nothing_while_members_are_killed() {
    if !HaProxy::is_installed() {
        return eprintln!("skipped: HAProxy is not installed");
    }
    let tables = "CREATE TABLE outbox (id serial, tx xid8 DEFAULT pg_current_xact_id());
        CREATE TABLE consumed (id int4 PRIMARY KEY, tx xid8)";
    let group = &group("outbox", 3, tables);
    let (balancer, stop) = (&HaProxy::before(group), &AtomicBool::new(false));
    let consume = || connect(balancer)?.batch_execute(CONSUME);
    let repeat = |work: &dyn Fn() -> Result<(), postgres::Error>| {
        while !stop.load(SeqCst) {
            wait_for(TIMEOUT, || work().ok()).expect("a majority");
        }
    };
    std::thread::scope(|scope| {
        let _stop = Stop(stop);
        scope.spawn(|| repeat(&|| publish(balancer)));
        scope.spawn(|| repeat(&|| publish(balancer)));
        scope.spawn(|| repeat(&consume));
        kill_each(group, balancer, "SELECT count(*) FROM consumed");
    });
    let mut client = group.client(1);
    let mut number = |sql: &str| client.query_one(sql, &[]).expect(sql).get::<_, i64>(0);
    let left = "SELECT count(*) FROM outbox WHERE tx > (SELECT max(tx) FROM consumed)";
    wait_for(TIMEOUT, || consume().ok().filter(|()| number(left) == 0)).expect("the last event");
    let missed = "SELECT count(*) FROM (TABLE outbox EXCEPT TABLE consumed)";
    assert_eq!(number(missed), 0);
    group.assert_identical();
}

#[test]
fn sqlalchemy_loses_no_update_with_xmin_as_version_while_members_are_killed() {
    let Some(site) = Deployment::of("sqlalchemy", "sqlalchemy_versions.py") else {
        return;
    };
    let tables = "CREATE TABLE stop (); CREATE TABLE account (id int4 PRIMARY KEY, balance int8);
        INSERT INTO account VALUES (1, 0)";
    site.group.execute(2, tables);
    assert_eq!(site.run("alone", 1).trim(), "30 0 0");
    let balance = "SELECT balance - 30 FROM account";
    let printed = std::thread::scope(|scope| {
        let race = scope.spawn(|| site.run("race", 1));
        let kills = scope.spawn(|| kill_each(&site.group, &site.balancer, balance));
        let killed = kills.join();
        let stop = || connect(&site.balancer)?.batch_execute("INSERT INTO stop DEFAULT VALUES");
        wait_for(TIMEOUT, || stop().ok()).expect("a majority");
        killed.and(race.join()).expect("no panic")
    });
    let counts = Vec::from_iter(printed.split_whitespace().flat_map(str::parse::<i64>));
    let [saved, unknown, stale] = counts[..] else {
        panic!("{printed}");
    };
    assert!(stale > 0, "the threads have met");
    let balance = site.number(balance);
    assert!(
        (saved..=saved + unknown).contains(&balance),
        "{balance} of {printed}"
    );
    site.group.assert_identical();
}
