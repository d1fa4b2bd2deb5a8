//! Every member imports a snapshot that one of them has exported.

#[path = "../../core_isolation/balancer.rs"]
mod balancer;

use super::failover_slots::LOGICAL;
use super::{TABLE, code, crash, fails, number, run, session, shop, text, three, watcher, whole};
use balancer::Balancer;
use local_group::server::wait_for;
use pgr_core::limits::EXPORTS_MAX;
use postgres::{Client, Error};
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use support::{Stop, TIMEOUT, TestGroup, await_state};

const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ";
const SUM: &str = "SELECT sum(v) FROM t";
const KEEPERS: &str =
    "SELECT count(*) FROM pg_stat_get_activity(NULL) WHERE backend_type ~ 'snapshot keeper'";
/// ANALYZE is a commit that the test does not expect.
const QUIET: &str = "autovacuum = off\nreplication_check_interval = 0\n";

fn export(client: &mut Client) -> String {
    text(client, "SELECT pg_export_snapshot()")
}

fn import(group: &TestGroup, member: usize, name: &str) -> Result<Client, Error> {
    let mut client = group.client(member);
    client.batch_execute(&format!("{BEGIN}; SET TRANSACTION SNAPSHOT '{name}'"))?;
    Ok(client)
}

/// What a query returns under a snapshot, on each member.
fn under(group: &TestGroup, name: &str, sql: &str) -> [i64; 3] {
    [1, 2, 3].map(|member| number(&mut import(group, member, name).expect(name), sql))
}

fn await_no_keepers(group: &TestGroup) {
    for server in group.running() {
        group.await_own(server, KEEPERS, 0);
    }
}

/// Does `work` while each member commits statements with different numbers. It gets a function that
/// waits for more of them.
fn under_writes(group: &TestGroup, statement: fn(i64) -> String, work: impl FnOnce(&dyn Fn())) {
    let (stop, count) = (AtomicBool::new(false), AtomicI64::new(0));
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        for member in 1..=3 {
            let (mut client, stop, count) = (group.client(member), &stop, &count);
            scope.spawn(move || {
                while !stop.load(SeqCst) {
                    run(&mut client, &statement(count.fetch_add(1, SeqCst)));
                }
            });
        }
        work(&|| {
            let wanted = count.load(SeqCst) + 20;
            wait_for(TIMEOUT, || (count.load(SeqCst) > wanted).then_some(())).expect("writes");
        });
    });
}

#[test]
fn all_members_show_what_the_exporter_sees_until_its_transaction_ends() {
    let group = three("snapshots", TABLE);
    let mut exporter = session(&group, 1, BEGIN);
    // It has a snapshot from here on, but has read nothing.
    run(&mut exporter, "SELECT 1");
    group.execute(2, "UPDATE t SET v = 1");
    let name = export(&mut exporter);
    group.execute(3, "UPDATE t SET v = 2");
    group.execute(3, "VACUUM t");
    assert_eq!(number(&mut exporter, SUM), 10);
    assert_eq!(under(&group, &name, SUM), [10; 3]);
    assert_eq!(under(&group, &export(&mut exporter), SUM), [10; 3]);

    let mut importer = import(&group, 2, &name).expect("an import");
    run(&mut exporter, "COMMIT");
    await_no_keepers(&group);
    assert_eq!(number(&mut importer, SUM), 10);
    for member in 1..=3 {
        assert_eq!(code(&import(&group, member, &name)), "42704");
    }

    for member in [2, 3].repeat(5) {
        let mut importer = session(&group, member, BEGIN);
        run(&mut exporter, BEGIN);
        let sql = format!("SET TRANSACTION SNAPSHOT '{}'", export(&mut exporter));
        run(&mut exporter, "COMMIT");
        fails(&mut importer, &sql, "42704");
    }

    // Each statement of READ COMMITTED has its own.
    run(&mut exporter, "BEGIN; UPDATE t SET v = 9 WHERE id = 1");
    let first = export(&mut exporter);
    group.execute(2, "UPDATE t SET v = 3 WHERE id = 2");
    let second = export(&mut exporter);
    assert_eq!(under(&group, &first, SUM), [20; 3]);
    assert_eq!(under(&group, &second, SUM), [21; 3]);
    let serializable = |name| {
        format!("BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY; SET TRANSACTION SNAPSHOT '{name}'")
    };
    fails(&mut group.client(2), &serializable(first), "0A000");
    run(
        &mut exporter,
        "ROLLBACK; BEGIN ISOLATION LEVEL SERIALIZABLE",
    );
    session(&group, 2, &serializable(export(&mut exporter)));
    drop(exporter);
    await_no_keepers(&group);
    group.assert_identical();
}

#[test]
fn a_snapshot_that_was_used_is_never_replaced() {
    let group = whole("snapshots-used", 3, QUIET, TABLE);
    let mut origin = session(&group, 1, BEGIN);
    let imported = format!("SET TRANSACTION SNAPSHOT '{}'", export(&mut origin));
    for used in [
        &imported,
        SUM,
        "SAVEPOINT s; TABLE t; ROLLBACK TO s; RELEASE s",
        "SELECT pg_current_snapshot()",
        "DECLARE c CURSOR FOR SELECT 1",
    ] {
        let before = number(&mut group.client(1), SUM);
        let mut exporter = session(&group, 1, &format!("{BEGIN}; {used}"));
        group.execute(2, "UPDATE t SET v = v + 1");
        // Member 1 shows that, too.
        assert_eq!(number(&mut group.client(1), SUM), before + 10);
        let name = export(&mut exporter);
        assert_eq!(number(&mut exporter, SUM), before, "{used}");
        let mut neighbour = import(&group, 1, &name).expect(used);
        assert_eq!(number(&mut neighbour, SUM), before, "{used}");
        assert_eq!(code(&import(&group, 2, &name)), "0A000", "{used}");
    }

    // It is shared if nothing was committed since. The group may commit something of its own.
    let is_shared = || {
        let mut exporter = session(&group, 1, &format!("{BEGIN}; {SUM}"));
        let name = export(&mut exporter);
        Some(number(&mut import(&group, 2, &name).ok()?, SUM))
    };
    assert_eq!(wait_for(TIMEOUT, is_shared), Some(50));
}

#[test]
fn exports_beyond_the_limit_stay_on_their_member_and_a_crash_ends_all() {
    let group = three("snapshots-many", TABLE);
    let mut exporter = session(&group, 1, "BEGIN");
    let names: Vec<String> = (0..=EXPORTS_MAX).map(|_| export(&mut exporter)).collect();
    assert_eq!(under(&group, &names[EXPORTS_MAX - 1], SUM), [0; 3]);
    import(&group, 1, &names[EXPORTS_MAX]).expect("on its own member");
    assert_eq!(code(&import(&group, 2, &names[EXPORTS_MAX])), "0A000");
    let second = group.member(2).expect("member");
    group.await_own(second, KEEPERS, EXPORTS_MAX as i64);

    crash(&group, 1);
    group.start(1);
    await_no_keepers(&group);
    assert_eq!(code(&import(&group, 2, &names[0])), "42704");
}

#[test]
fn keepers_follow_the_database_and_a_member_without_a_majority_still_exports() {
    let (group, [mut first, mut second, third]) = shop("snapshots-shop", "", TABLE);
    run(&mut first, BEGIN);
    let name = export(&mut first);
    run(&mut second, "UPDATE t SET v = 1");
    run(
        &mut second,
        &format!("{BEGIN}; SET TRANSACTION SNAPSHOT '{name}'"),
    );
    assert_eq!(number(&mut second, SUM), 0);
    // That is another database.
    assert_eq!(code(&import(&group, 2, &name)), "0A000");
    drop((second, third));
    group.execute(3, "DROP DATABASE shop WITH (FORCE)");
    await_no_keepers(&group);
    group.assert_identical();

    crash(&group, 2);
    crash(&group, 3);
    await_state(group.member(1).expect("member"), "no_quorum");
    let [mut exporter, mut importer] = [1, 1].map(|member| watcher(&group, member));
    run(&mut exporter, BEGIN);
    let name = export(&mut exporter);
    run(
        &mut importer,
        &format!("{BEGIN}; SET TRANSACTION SNAPSHOT '{name}'"),
    );
}

#[test]
fn a_parallel_dump_through_a_balancer_is_consistent_under_writes() {
    support::share_group();
    const TABLES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
    let create = TABLES.map(|table| format!("CREATE TABLE {table} (id int8);"));
    let group = three("snapshots-dump", &create.concat());
    let balancer = Balancer::start(group.servers.iter().map(|s| s.port).collect());
    let server = group.member(1).expect("member");
    let url = format!("{} port={}", server.url("app"), balancer.port);
    let insert = |id| {
        TABLES
            .map(|table| format!("INSERT INTO {table} VALUES ({id});"))
            .concat()
    };
    under_writes(&group, insert, |await_more| {
        for first in 0..3 {
            await_more();
            balancer.begin_at(first);
            let dump = format!("dump{first}");
            let tool = |name, arguments: &[&str]| {
                (server.run(name, name, arguments)).unwrap_or_else(|e| panic!("{e}"))
            };
            tool("pg_dump", &["-j4", "-Fd", "-f", &dump, &url]);
            let rows = TABLES.map(|table| {
                let script = tool("pg_restore", &["-a", "-t", table, "-f", "-", &dump]);
                let mut ids: Vec<i64> = script.lines().filter_map(|id| id.parse().ok()).collect();
                ids.sort_unstable();
                ids
            });
            assert!(!rows[0].is_empty() && rows.iter().all(|ids| *ids == rows[0]));
        }
    });
    await_no_keepers(&group);
    group.assert_identical();
}

#[test]
fn a_new_slot_streams_exactly_what_its_snapshot_lacks_on_any_member() {
    let group = whole("snapshots-slot", 3, LOGICAL, "CREATE TABLE e (id int8)");
    let server = group.member(1).expect("member");
    let url = format!(
        "{} replication=database options=-creplication_logical_slots=member",
        server.url("app")
    );
    let mut copies = Vec::new();
    let insert = |id| format!("INSERT INTO e VALUES ({id})");
    under_writes(&group, insert, |await_more| {
        for (slot, failover, reader) in [("own", false, 1), ("shared", true, 3)] {
            await_more();
            let mut psql = server.program("psql");
            psql.args(["-XAt", "-v", "ON_ERROR_STOP=1", &url]);
            let piped = psql.stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut psql = piped.spawn().expect("psql");
            let create = format!(
                "CREATE_REPLICATION_SLOT {slot} LOGICAL test_decoding (FAILOVER {failover});\n"
            );
            let input = psql.stdin.as_mut().expect("a pipe");
            input.write_all(create.as_bytes()).expect("a command");
            let output = BufReader::new(psql.stdout.as_mut().expect("a pipe"));
            let row = output.lines().next().expect("a row").expect("text");
            let name = row.split('|').nth(2).expect("a snapshot");
            await_more();
            let ids = [1, 2, 3].map(|member| {
                let mut importer = import(&group, member, name).expect(name);
                text(&mut importer, "SELECT array_agg(id ORDER BY id) FROM e")
            });
            assert!(ids.iter().all(|other| *other == ids[0]));
            copies.push((slot, reader, ids[0].clone()));
            assert!(psql.wait().expect("its end").success());
        }
    });
    for (slot, reader, copied) in copies {
        let mut client = session(&group, reader, "SELECT count(*) FROM e");
        // A slot returns only what is flushed.
        run(&mut client, "CHECKPOINT");
        let both = format!(
            "SELECT array_agg(id ORDER BY id) FROM (SELECT unnest('{copied}'::int8[]) UNION ALL
                SELECT split_part(data, ']:', 2)::int8 FROM pg_logical_slot_peek_changes('{slot}', NULL, NULL)
                WHERE data ~ 'INSERT') both_parts(id)"
        );
        let all = text(&mut client, "SELECT array_agg(id ORDER BY id) FROM e");
        assert!(text(&mut client, &both) == all, "slot {slot}");
    }
    await_no_keepers(&group);
}

#[test]
fn an_export_changes_no_running_statement_and_hides_no_deadlock() {
    let total = "CREATE FUNCTION total() RETURNS int8 STABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM t); END'";
    let group = super::three("snapshots-statement", &format!("{} {total}", super::TABLE));
    let mut gate = super::session(&group, 1, "SELECT pg_advisory_lock(1)");
    let sql = "SELECT set_config('test.before', total()::text, false), pg_advisory_xact_lock(1), pg_export_snapshot(),
        set_config('test.after', total()::text, false)";
    let waiting = super::Waiting::begin(&group, group.client(2), sql);
    super::run(&mut gate, "INSERT INTO t VALUES (11)");
    drop(gate);
    let counts = "current_setting('test.before') || ' ' || current_setting('test.after')";
    assert_eq!(
        super::text(&mut waiting.ends_with("00000"), counts),
        "10 10"
    );

    // The build waits for the keeper on its member, which stands for the exporter.
    let export = "BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL deadlock_timeout = '10ms'";
    let mut exporter = super::session(&group, 3, export);
    super::run(&mut exporter, "SELECT pg_export_snapshot()");
    let builder = super::session(&group, 2, "SET deadlock_timeout = '1h'");
    let build = super::Waiting::begin(&group, builder, "CREATE INDEX CONCURRENTLY ON t (v)");
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE query ~ '^CREATE' AND wait_event = 'virtualxid'";
    super::await_any(&mut group.client(2), waits);
    super::fails(&mut exporter, "ANALYZE t", "40P01");
    build.ends_with("00000");
}

#[test]
fn an_export_beside_a_cursor_warns_of_nothing() {
    let group = super::three("snapshots-cursor", "");
    let sql = "BEGIN ISOLATION LEVEL REPEATABLE READ; DECLARE c CURSOR FOR SELECT 1; SELECT pg_export_snapshot(); COMMIT";
    group.execute(2, sql);
    let log = group.member(2).expect("member").log_tail(100);
    assert!(!log.contains("WARNING"), "{log}");
}
