//! Consumers that stream from a failover slot, and go on at another member.

use super::failover_slots::{APART, CREATE, LOGICAL, await_shown, shown, text};
use super::{crash, fails, number, run, session, whole};
use local_group::server::{Server, StopMode, wait_for};
use nix::sys::signal::Signal;
use postgres::Client;
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use support::stock::{Stock, stock};
use support::{Stop, TIMEOUT, TestGroup};

/// Rows without a key show a change that came twice.
const TABLES: &str = "CREATE TABLE events (id int8, text text); CREATE TABLE later (id int8);";
const PUBLISHED: &str = "CREATE PUBLICATION p FOR TABLE events";
const DIGEST: &str = "SELECT concat_ws(' ', count(*), sum(hashtext(e::text)), (SELECT count(*) FROM later)) FROM events e";
const SUBSCRIBER: &str = "wal_retrieve_retry_interval = 100ms\nwal_receiver_status_interval = 1\nmax_prepared_transactions = 20\n";

fn publisher(name: &str, members: usize, configuration: &str) -> TestGroup {
    let configuration = format!("{LOGICAL}{configuration}");
    let group = whole(
        name,
        members,
        &configuration,
        &format!("{TABLES} {PUBLISHED}"),
    );
    // An LSN of one member lies far ahead of the next one's.
    for member in 1..members {
        let switch = "SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()";
        (member..members).for_each(|_| group.execute(member, switch));
    }
    group
}

/// A connection string that tries all members in their order.
fn all_members(group: &TestGroup) -> String {
    let ports: Vec<String> = group.servers.iter().map(|s| s.port.to_string()).collect();
    let hosts = vec!["127.0.0.1"; ports.len()].join(",");
    let ports = ports.join(",");
    format!(
        "host={hosts} port={ports} user=postgres dbname=app connect_timeout=5 target_session_attrs=read-write"
    )
}

fn subscribe(group: &TestGroup, options: &str) -> (Stock, Client) {
    let subscriber = stock(group, SUBSCRIBER, TABLES);
    let (mut client, members) = (subscriber.connect(), all_members(group));
    run(
        &mut client,
        &format!("CREATE SUBSCRIPTION s CONNECTION '{members}' PUBLICATION p WITH ({options})"),
    );
    (subscriber, client)
}

fn await_text(client: &mut Client, sql: &str, wanted: &str) {
    let mut last = String::new();
    let is_there = || {
        last = text(client, sql);
        (last == wanted).then_some(())
    };
    assert!(
        wait_for(TIMEOUT, is_there).is_some(),
        "{sql}: {last}, not {wanted}"
    );
}

fn await_copied(client: &mut Client) {
    await_text(
        client,
        "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel",
        "true",
    );
}

fn await_equal(group: &TestGroup, client: &mut Client) {
    let member = group.running().next().expect("a member").number;
    await_text(client, DIGEST, &text(&mut group.client(member), DIGEST));
}

/// The member from which the consumer of slot `s` streams.
fn source(group: &TestGroup) -> usize {
    let streams =
        "SELECT count(*) FROM pg_stat_replication JOIN pg_replication_slots ON pid = active_pid
        WHERE slot_name = 's' AND state <> 'startup'";
    let has_it = |server: &&Server| number(&mut group.client(server.number), streams) == 1;
    wait_for(TIMEOUT, || {
        group.running().find(has_it).map(|server| server.number)
    })
    .expect("it streams")
}

/// Does `work` while each member commits transactions with different ids. It gets a function that
/// waits for more of them.
fn under_load(group: &TestGroup, statements: fn(u32) -> Vec<String>, work: impl FnOnce(&dyn Fn())) {
    let (stop, ids, commits) = (AtomicBool::new(false), AtomicU32::new(0), AtomicU32::new(0));
    // Writers stay only so far ahead of the work, so that consumers can catch up.
    let ahead = 150 * support::scale().min(2);
    let allowed = &AtomicU32::new(ahead);
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        for server in &group.servers {
            let (stop, ids, commits) = (&stop, &ids, &commits);
            let connect = move || match stop.load(SeqCst) {
                true => Some(None),
                false => server.connect("app").ok().map(Some),
            };
            scope.spawn(move || {
                while let Some(mut client) = wait_for(TIMEOUT, connect).flatten() {
                    let mut works = |sql: &String| client.batch_execute(sql).is_ok();
                    while !stop.load(SeqCst)
                        && statements(ids.fetch_add(1, SeqCst)).iter().all(&mut works)
                    {
                        commits.fetch_add(1, SeqCst);
                        wait_for(TIMEOUT, || {
                            (stop.load(SeqCst) || commits.load(SeqCst) < allowed.load(SeqCst))
                                .then_some(())
                        });
                    }
                }
            });
        }
        work(&|| {
            let wanted = commits.load(SeqCst) + 100;
            allowed.store(wanted + ahead, SeqCst);
            wait_for(TIMEOUT, || (commits.load(SeqCst) >= wanted).then_some(())).expect("commits");
        });
    });
}

/// Every twentieth is large enough to be sent before its commit, and some of these are rolled back.
fn rows(id: u32) -> String {
    let count = if id % 20 == 7 { 600 } else { 2 };
    format!(
        "INSERT INTO events SELECT {id}, repeat('x', 80) || n FROM generate_series(1, {count}) n;
        INSERT INTO later VALUES ({id})"
    )
}

fn plain(id: u32) -> Vec<String> {
    let end = if id % 60 == 7 { "ROLLBACK" } else { "COMMIT" };
    vec![format!("BEGIN; {}; {end}", rows(id))]
}

/// Takes the member away from which the consumer streams, in all ways, and brings it back.
fn fail_over(group: &TestGroup, more: &dyn Fn()) {
    for way in [None, Some(StopMode::Fast), None] {
        more();
        let member = source(group);
        match way {
            None => crash(group, member),
            Some(mode) => group
                .member(member)
                .expect("member")
                .stop(mode)
                .expect("stop"),
        }
        assert_ne!(source(group), member);
        more();
        group.start(member);
    }
}

#[test]
fn a_subscriber_gets_every_transaction_once_while_its_members_fail() {
    let group = publisher("cdc-subscriber", 3, "logical_decoding_work_mem = 64kB\n");
    let mut subscription = None;
    under_load(&group, plain, |more| {
        more();
        let (_, client) = subscription.insert(subscribe(&group, "failover = false"));
        await_copied(client);
        fail_over(&group, more);
        group.execute(2, "ALTER PUBLICATION p ADD TABLE later");
        run(client, "ALTER SUBSCRIPTION s REFRESH PUBLICATION");
        await_copied(client);
        more();
    });
    let (_subscriber, mut client) = subscription.expect("it was made");
    await_equal(&group, &mut client);
    group.execute(1, &rows(1_000_007));
    let streamed = "SELECT stream_txns > 0 FROM pg_stat_replication_slots WHERE slot_name = 's'";
    await_text(&mut group.client(source(&group)), streamed, "true");
    await_shown(&group, 1, "lag_transactions = 0");
    run(&mut client, "DROP SUBSCRIPTION s");
    for server in group.running() {
        group.await_value(server, "SELECT count(*) FROM pg_replication_slots", 0);
    }
    group.assert_identical();
}

/// What a tool does that moves a table, and then drops the old one.
#[test]
fn a_subscriber_reaches_the_current_lsn_of_any_member_only_with_all_rows() {
    let group = publisher("cdc-behind", 3, "");
    let (subscriber, mut client) = subscribe(&group, "copy_data = false");
    let reached = |lsn: &str| {
        format!(
            "SELECT coalesce(bool_or(latest_end_lsn >= '{lsn}'), false) FROM pg_stat_subscription"
        )
    };
    for (member, kind) in [(1, "lsn"), (2, "flush_lsn"), (3, "insert_lsn")] {
        let current = || {
            text(
                &mut group.client(member),
                &format!("pg_current_wal_{kind}()"),
            )
        };
        await_text(&mut client, &reached(&current()), "true");
        let mut holder = subscriber.connect();
        run(&mut holder, "BEGIN; LOCK events IN SHARE MODE");
        group.execute(member % 3 + 1, "INSERT INTO events VALUES (1)");
        let lsn = current();
        let waits = "SELECT count(*) FROM pg_locks WHERE NOT granted";
        await_text(&mut client, waits, "1");
        assert_eq!(text(&mut client, &reached(&lsn)), "false");
        let confirmed = format!("SELECT confirmed_flush_lsn >= '{lsn}' FROM pg_replication_slots");
        assert_eq!(text(&mut group.client(member), &confirmed), "false");

        run(&mut holder, "COMMIT");
        await_text(&mut client, &reached(&lsn), "true");
        let wanted = text(&mut group.client(member), DIGEST);
        assert_eq!(text(&mut client, DIGEST), wanted);
        await_text(&mut group.client(member), &confirmed, "true");
    }
}

#[test]
fn a_subscriber_gets_prepared_transactions_and_their_ends_from_different_members() {
    let group = publisher(
        "cdc-prepared",
        3,
        "max_prepared_transactions = 20\nlogical_decoding_work_mem = 64kB\n",
    );
    group.execute(1, "ALTER PUBLICATION p ADD TABLE later");
    let (_subscriber, mut client) = subscribe(&group, "failover = true, two_phase = true");
    await_text(
        &mut client,
        "SELECT subtwophasestate FROM pg_subscription",
        "e",
    );
    let prepared = "SELECT count(*) FROM pg_prepared_xacts";
    for (id, end) in [
        (1_000_000, "COMMIT"),
        (1_000_001, "ROLLBACK"),
        (1_000_007, "COMMIT"),
    ] {
        group.execute(3, &format!("BEGIN; {}; PREPARE TRANSACTION 'x'", rows(id)));
        await_text(&mut client, prepared, "1");
        let member = source(&group);
        crash(&group, member);
        let other = source(&group);
        group.execute(other, &format!("{end} PREPARED 'x'"));
        await_text(&mut client, prepared, "0");
        await_equal(&group, &mut client);
        group.start(member);
    }
    let in_two_phases = |id| {
        let end = if id % 3 == 0 { "ROLLBACK" } else { "COMMIT" };
        vec![
            format!("BEGIN; {}; PREPARE TRANSACTION '{id}'", rows(id)),
            format!("{end} PREPARED '{id}'"),
        ]
    };
    under_load(&group, in_two_phases, |more| fail_over(&group, more));
    let mut one = group.client(1);
    for name in text(
        &mut one,
        "SELECT string_agg(gid, ' ') FROM pg_prepared_xacts",
    )
    .split_whitespace()
    {
        run(&mut one, &format!("COMMIT PREPARED '{name}'"));
    }
    await_equal(&group, &mut client);
    await_text(&mut client, prepared, "0");
}

#[test]
fn a_subscription_turns_failover_on_later_and_copies_tables_whatever_its_option_says() {
    let group = publisher("cdc-later", 3, "replication_logical_slots = member\n");
    let mut subscription = None;
    under_load(&group, plain, |more| {
        let (_, client) = subscription.insert(subscribe(&group, "failover = false"));
        await_copied(client);
        let alter = |client: &mut Client, options: &str| {
            run(client, "ALTER SUBSCRIPTION s DISABLE");
            group.await_value(
                &group.servers[0],
                "SELECT count(*) FROM pg_stat_replication",
                0,
            );
            await_text(client, "SELECT count(pid) FROM pg_stat_subscription", "0");
            more();
            client.batch_execute(&format!("ALTER SUBSCRIPTION s SET ({options})"))
        };
        alter(client, "failover = true").expect("it is shared");
        assert_eq!(shown(&group, 2, "state"), "waiting");
        run(client, "ALTER SUBSCRIPTION s ENABLE");
        await_shown(&group, 2, "state = 'ready'");
        await_shown(&group, 3, "state = 'ready'");
        crash(&group, 1);
        assert_ne!(source(&group), 1);
        group.start(1);
        let refusal = alter(client, "failover = false").expect_err("there is no way back");
        assert!(
            format!("{refusal:?}").contains("cannot turn failover off"),
            "{refusal:?}"
        );

        run(
            client,
            "UPDATE pg_subscription SET subfailover = false; ALTER SUBSCRIPTION s ENABLE",
        );
        group.execute(2, "ALTER PUBLICATION p ADD TABLE later");
        run(client, "ALTER SUBSCRIPTION s REFRESH PUBLICATION");
        await_copied(client);
        more();
    });
    await_equal(&group, &mut subscription.expect("it was made").1);
}

/// `pg_recvlogical` on slot `s`.
struct Receiver(Child);

impl Drop for Receiver {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn receive(group: &TestGroup, member: usize, arguments: &[&str]) -> Result<String, String> {
    let server = group.member(member).expect("member");
    let url = server.url("app");
    let fixed = [
        "-d",
        &url,
        "-S",
        "s",
        "--start",
        "-n",
        "-f",
        "-",
        "-o",
        "skip-empty-xacts",
        "-o",
        "include-xids=0",
    ];
    let output = server.run("receiving", "pg_recvlogical", &[&fixed, arguments].concat());
    output.map_err(|error| error.to_string())
}

#[test]
fn pg_recvlogical_goes_on_at_any_member() {
    let group = publisher("cdc-positions", 3, "");
    let (server, mut client) = (group.member(1).expect("member"), group.client(2));
    let url = server.url("app");
    let create = ["-d", &url, "-S", "s", "--create-slot", "--enable-failover"];
    server
        .run("creating", "pg_recvlogical", &create)
        .expect("a slot");
    let mut insert = |id| {
        run(&mut client, &format!("INSERT INTO later VALUES ({id})"));
        shown(&group, 2, "current_position")
    };
    let wanted = |id| {
        Ok(format!(
            "BEGIN\ntable public.later: INSERT: id[bigint]:{id}\nCOMMIT\n"
        ))
    };
    let ends: Vec<String> = (0..8).map(&mut insert).collect();
    let refusal = receive(&group, 2, &["-E", "0/1000000"]).expect_err("no position");
    assert!(refusal.contains("is the LSN of one member"), "{refusal}");
    for (id, end) in ends[..5].iter().enumerate() {
        assert_eq!(receive(&group, id % 3 + 1, &["-E", end]), wanted(id));
    }
    assert_eq!(
        receive(&group, 3, &["-I", &ends[5], "-E", &ends[6]]),
        wanted(6)
    );
    for start in ["40000001/0", "FFFFFFFF/0"] {
        let refusal = receive(&group, 2, &["-I", start]).expect_err("no position");
        assert!(refusal.contains("is no position of"), "{refusal}");
    }
    assert_eq!(
        receive(&group, 2, &["-I", "0/1", "-E", &ends[7]]),
        wanted(7)
    );
    server
        .run(
            "dropping",
            "pg_recvlogical",
            &["-d", &url, "-S", "s", "--drop-slot"],
        )
        .expect("a slot");
    assert_eq!(shown(&group, 3, "count(*)"), "0");
}

/// What Debezium does with a slot that is there already.
#[test]
fn a_stream_from_a_members_lsn_completes_the_copy_that_has_read_it() {
    let group = publisher("cdc-copy", 3, "");
    group.execute(1, CREATE);
    let insert = |id: i32| group.execute(2, &format!("INSERT INTO later VALUES ({id})"));
    let stream = |member, start: &str| {
        let end = shown(&group, member, "current_position");
        let lines = receive(&group, member, &["-I", start, "-E", &end]).expect("a stream");
        let ids = lines.lines().filter_map(|line| line.split_once("]:"));
        Vec::from_iter(ids.map(|(_, id)| id.to_owned()))
    };
    insert(1);
    let begin = "BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY DEFERRABLE; TABLE later";
    let mut copy = session(&group, 1, begin);
    insert(2);
    let lsn = text(&mut copy, "pg_current_wal_lsn()");
    insert(3);
    assert_eq!(stream(3, &lsn), ["2", "3"]);

    // It lies far ahead in the WAL of the others, and nobody is left who knows it.
    insert(4);
    let lsn = text(&mut session(&group, 1, APART), "pg_current_wal_lsn()");
    crash(&group, 1);
    insert(5);
    assert_eq!(stream(3, &lsn), ["4", "5"]);
    let log = group.servers[2].log_tail(100);
    assert!(
        log.contains(&format!("knows what {lsn} stands for")),
        "{log}"
    );
}

#[test]
fn pg_recvlogical_has_a_slot_for_itself_and_misses_nothing_while_its_members_fail() {
    let group = publisher("cdc-receiver", 3, "");
    let mut two = session(&group, 2, CREATE);
    let (file, members) = (group.dir.join("changes"), all_members(&group));
    let mut command = group.servers[0].program("pg_recvlogical");
    command.args([
        "-d", &members, "-S", "s", "--start", "-F", "1", "-s", "1", "-f",
    ]);
    let _receiver = Receiver(
        command
            .arg(&file)
            .stderr(Stdio::null())
            .spawn()
            .expect("a program"),
    );
    assert_eq!(source(&group), 1);
    assert_eq!(shown(&group, 1, "active_member_id"), "1");
    fails(&mut two, "SELECT pg_drop_replication_slot('s')", "55006");
    fails(
        &mut group.client(1),
        "SELECT pg_drop_replication_slot('s')",
        "55006",
    );
    let refusal = receive(&group, 3, &[]).expect_err("it is in use");
    assert!(refusal.contains("is active on member 1"), "{refusal}");

    under_load(&group, plain, |more| fail_over(&group, more));
    // A member without a majority sends its consumer away.
    let member = source(&group);
    let others = || (1..=3).filter(|other| *other != member);
    others().for_each(|other| crash(&group, other));
    group.await_value(
        &group.servers[member - 1],
        "SELECT count(*) FROM pg_stat_replication",
        0,
    );
    others().for_each(|other| group.start_quietly(other));
    (1..=3).for_each(|member| group.await_online(member));

    source(&group);
    let mut one = session(&group, 1, "INSERT INTO later VALUES (-1)");
    let read = || {
        std::fs::read_to_string(&file)
            .ok()
            .filter(|text| text.contains(":-1\nCOMMIT"))
    };
    let received = wait_for(TIMEOUT, read).expect("the last row comes");
    // The part of a transaction that came before a failure comes again.
    let whole = received
        .split("BEGIN ")
        .filter(|transaction| transaction.contains("\nCOMMIT "));
    let id = |line: &str| {
        line.strip_prefix("table public.later: INSERT: id[bigint]:")?
            .parse()
            .ok()
    };
    let mut ids: Vec<i64> = whole
        .flat_map(|transaction| transaction.lines().filter_map(id))
        .collect();
    ids.sort_unstable();
    ids.dedup();
    let rows = one
        .query("SELECT id FROM later ORDER BY id", &[])
        .expect("rows");
    assert_eq!(ids, rows.iter().map(|row| row.get(0)).collect::<Vec<i64>>());
}

#[test]
fn a_member_that_stood_still_gives_its_stream_up() {
    let group = publisher("cdc-paused", 3, "");
    group.execute(1, CREATE);
    let stream = |member: usize| {
        let server = &group.servers[member - 1];
        let mut command = server.program("pg_recvlogical");
        command.args([
            "-d",
            &server.url("app"),
            "-S",
            "s",
            "--start",
            "-f",
            "/dev/null",
        ]);
        Receiver(command.stderr(Stdio::null()).spawn().expect("a program"))
    };
    let _first = stream(3);
    await_shown(&group, 2, "active_member_id = 3");
    let paused = &group.servers[2];
    paused.signal_all(Signal::SIGSTOP).expect("pause");
    await_shown(&group, 2, "active_member_id IS NULL");
    let _second = stream(2);
    await_shown(&group, 2, "active_member_id = 2");
    paused.signal_all(Signal::SIGCONT).expect("continue");
    let is_told = || {
        paused
            .log_tail(200)
            .contains("is active on member 2")
            .then_some(())
    };
    wait_for(TIMEOUT, is_told).expect("its stream ends");
    await_shown(&group, 3, "active_member_id = 2");
}
