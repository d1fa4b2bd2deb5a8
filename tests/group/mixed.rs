//! All features at once, in two databases, under all faults. Three members have data, and one is a
//! witness. `MIXED_SECONDS` (60) is the least length. `SEED` fixes the choices, but not the timing.

mod client;
mod faults;

use crate::copies::empty_server;
use crate::processes::processes;
use client::{Ledger, Session, Told};
use local_group::network;
use local_group::server::wait_for;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant};
use support::rng::Rng;
use support::{Stop, TIMEOUT, TestGroup, await_state, group_with, options};

const DATABASES: [&str; 2] = ["app", "second"];

const TABLES: &str = "CREATE EXTENSION injection_points;
    CREATE TABLE account (id int4 PRIMARY KEY, balance int8 NOT NULL);
    INSERT INTO account SELECT generate_series(0, 9), 0;
    CREATE TABLE ledger (id bigserial PRIMARY KEY, deed int8 UNIQUE, payer int4, payee int4);
    CREATE TABLE counter AS SELECT 0::int8 AS n;
    CREATE TABLE job (id serial PRIMARY KEY);
    CREATE TABLE done (id int4 PRIMARY KEY);
    CREATE TABLE parent (id int4 PRIMARY KEY);
    CREATE TABLE child (parent int4 REFERENCES parent ON DELETE CASCADE);
    CREATE TABLE bulk (id int4 PRIMARY KEY, version int8, filler text);
    INSERT INTO bulk SELECT generate_series(1, 300), 0, repeat('x', 500);
    \\c postgres
    CREATE DATABASE second TEMPLATE app;";

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// Private memory of the coordinator of member 1, which no fault ends.
fn coordinator_kb(group: &TestGroup) -> String {
    let pid = processes(&group.servers[0], "replication coordinator")[0];
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    line.expect("Linux tells it").trim().to_owned()
}

/// Clients would take it for one of the faults.
fn assert_no_crash(group: &TestGroup) {
    for server in &group.servers {
        let log = std::fs::read_to_string(&server.log).expect("a log");
        let crash = ["TRAP: ", "PANIC: ", "by signal 6", "by signal 11"]
            .iter()
            .find_map(|words| log.find(words));
        assert_eq!(
            crash.and_then(|at| log[at..].lines().next()),
            None,
            "member {}",
            server.number
        );
    }
}

#[test]
fn all_features_keep_their_promises_under_all_faults() {
    let can_cut = network::enter_own().unwrap_or_else(|e| panic!("{e}"));
    if !can_cut {
        eprintln!("skipped: cuts, as only root can make a network namespace");
    }
    let (seed, length) = (
        number("SEED", 1),
        Duration::from_secs(number("MIXED_SECONDS", 60)),
    );
    let mut options = options(3);
    options.configuration += "wal_level = logical\nmax_prepared_transactions = 40\nreplication_check_interval = 5min\n\
        replication_log_keep_size = 64MB\nmax_wal_size = 128MB\n";
    let mut group = group_with("mixed", options, TABLES);
    group.unused = &[];
    let witness = empty_server(&mut group, "replication_member_role = witness\n");
    group.start_quietly(witness.number);
    await_state(&witness, "witness");
    group.execute(
        1,
        "SELECT pg_create_logical_replication_slot('changes', 'test_decoding', failover => true)",
    );

    let (group, ledgers, stop) = (&group, DATABASES.map(Ledger::new), &AtomicBool::new(false));
    let mut streamed = BTreeSet::new();
    std::thread::scope(|scope| {
        let _stop = Stop(stop);
        for (nth, ledger) in (0..6).zip(ledgers.iter().cycle()) {
            let mut session =
                Session::new(group, nth % 3 + 1, ledger, Rng::new(seed << 8 | nth as u64));
            scope.spawn(move || {
                let _stop = Stop(stop);
                while !stop.load(SeqCst) {
                    session.step();
                }
            });
        }
        scope.spawn(|| {
            for member in (1..=3).cycle().take_while(|_| !stop.load(SeqCst)) {
                client::consume(group, member, &mut streamed);
                std::thread::sleep(Duration::from_secs(1));
            }
        });
        let (begun, mut rng) = (Instant::now(), Rng::new(seed));
        let all: Vec<_> = faults::ALL
            .iter()
            .filter(|fault| can_cut || fault.0 != "cut")
            .collect();
        for (nth, (name, fault)) in all.iter().cycle().enumerate() {
            if nth >= all.len() && begun.elapsed() > length || stop.load(SeqCst) {
                break;
            }
            let goes_on = |members: &[usize]| {
                ledgers
                    .iter()
                    .for_each(|ledger| ledger.await_commits(members))
            };
            fault(group, &mut rng, &goes_on);
            goes_on(&[1, 2, 3]);
            assert_no_crash(group);
            println!(
                "{:>5} s: {name}; the coordinator has {}",
                begun.elapsed().as_secs(),
                coordinator_kb(group)
            );
        }
    });

    let deeds = ledgers.each_ref().map(|ledger| check(group, ledger));
    let has_all = || {
        client::consume(group, 1, &mut streamed);
        streamed.is_superset(&deeds[0]).then_some(())
    };
    wait_for(TIMEOUT, has_all).expect("the consumer gets every row");
    assert_eq!(streamed, deeds[0], "and no other one");
    group.assert_identical();
}

/// Compares a database with what its clients were told. Returns the deeds that it has.
fn check(group: &TestGroup, ledger: &Ledger) -> BTreeSet<i64> {
    let mut client = group.servers[0]
        .connect(ledger.database)
        .expect("a session");
    client::decide(&mut client).expect("the last decisions");
    let rows = client.query("SELECT deed FROM ledger", &[]).expect("rows");
    let deeds: BTreeSet<i64> = rows.iter().map(|row| row.get(0)).collect();
    for (deed, told) in ledger.told() {
        let is_true = told == Told::Unknown || deeds.contains(&deed) == (told == Told::Committed);
        assert!(
            is_true,
            "{}: the client of {deed} was told {told:?}",
            ledger.database
        );
    }
    let wrong = "SELECT 'balance' FROM account a WHERE balance <> (SELECT count(*) FILTER (WHERE payee = a.id) - count(*) FILTER (WHERE payer = a.id) FROM ledger)
        UNION SELECT 'counter' FROM counter WHERE n <> (SELECT count(*) FROM ledger WHERE payer IS NULL)
        UNION SELECT gid FROM pg_prepared_xacts WHERE database = current_database()";
    let wrong: Vec<String> = client
        .query(wrong, &[])
        .expect(wrong)
        .iter()
        .map(|row| row.get(0))
        .collect();
    assert!(wrong.is_empty(), "{}: {wrong:?}", ledger.database);
    println!("{}: {}", ledger.database, ledger.summary());
    deeds
}
