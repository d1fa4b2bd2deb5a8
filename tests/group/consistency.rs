//! `replication_consistency`: what a session sees of the others, and they of it.

use crate::held::{Held, await_waiting};
use crate::wire::Answer::Ready;
use crate::wire::{Session, complete};
use postgres::Client;
use postgres::error::SqlState;
use support::{TestGroup, group, group_of_optimists};

const TABLE: &str =
    "CREATE EXTENSION injection_points; CREATE TABLE t (id int4 PRIMARY KEY, v int4);";

const LAST_GID: &str = "replication_last_gid";

fn client(group: &TestGroup, number: usize, consistency: &str) -> Client {
    let mut client = group.watcher(number);
    let set = format!("SET replication_consistency = {consistency}");
    client.batch_execute(&set).expect(&set);
    client
}

fn rows(client: &mut Client) -> i64 {
    let row = client.query_one("SELECT count(*) FROM t", &[]);
    row.expect("count").get(0)
}

#[test]
fn statements_without_a_snapshot_wait_too() {
    let group = group("before-lock", 3, TABLE);
    // Member 2 is stopped at the first commit, so it has not begun with the second one.
    let after = |second: &str, setting: &str, transaction: &str| {
        let held = Held::commits(&group, 2);
        group.execute(1, "INSERT INTO t SELECT count(*), 0 FROM t");
        let mut writer = client(&group, 1, "eventual");
        writer.batch_execute(second).expect(second);
        let row = writer.query_one("SHOW replication_last_gid", &[]);
        let setting = setting.replace("{gid}", row.expect("the GID").get(0));
        let mut session = client(&group, 2, "eventual");
        session.batch_execute(&setting).expect("the setting");
        std::thread::scope(|scope| {
            let running = scope.spawn(|| session.batch_execute(transaction));
            await_waiting(&group, 2, "ReplicationConsistency");
            drop(held);
            running.join().expect("the session").expect(transaction);
        });
    };
    let before = "SET replication_consistency = before";
    after(
        "CREATE TABLE u (id int4 PRIMARY KEY)",
        before,
        "BEGIN; LOCK TABLE u; COMMIT",
    );
    after(
        "ALTER TABLE u ADD CONSTRAINT parent FOREIGN KEY (id) REFERENCES u DEFERRABLE",
        before,
        "BEGIN; SET CONSTRAINTS parent DEFERRED; COMMIT",
    );
    after("CREATE ROLE fresh", before, "SET ROLE fresh");
    for (id, setting) in [(1, before), (2, "SET replication_read_after = '{gid}'")] {
        after(
            &format!("INSERT INTO u VALUES ({id})"),
            setting,
            &format!("BEGIN; LOCK TABLE u IN SHARE MODE; INSERT INTO u VALUES (-{id}); COMMIT"),
        );
    }
    group.assert_identical();
}

#[test]
fn a_reader_waits_for_what_was_acknowledged_before_it_began() {
    let group = group("before", 3, TABLE);
    let held = Held::commits(&group, 2);
    group.execute(1, "INSERT INTO t VALUES (1, 1)");
    let mut eventual = client(&group, 2, "eventual");
    assert_eq!(rows(&mut eventual), 0, "member 2 does not show it yet");
    let mut before = client(&group, 2, "before");
    let reader = std::thread::spawn(move || {
        let seen = rows(&mut before);
        (before, seen)
    });
    await_waiting(&group, 2, "ReplicationConsistency");
    assert_eq!(rows(&mut eventual), 0);
    drop(held);
    let (mut before, seen) = reader.join().expect("the reader");
    assert_eq!(seen, 1);

    // A transaction asks once, when it takes its first snapshot.
    let mut transaction = before
        .build_transaction()
        .isolation_level(postgres::IsolationLevel::RepeatableRead)
        .start()
        .expect("begin");
    let count = |t: &mut postgres::Transaction<'_>| -> i64 {
        let row = t.query_one("SELECT count(*) FROM t", &[]);
        row.expect("count").get(0)
    };
    assert_eq!(count(&mut transaction), 1);
    group.execute(3, "INSERT INTO t VALUES (2, 1)");
    assert_eq!(count(&mut transaction), 1);
    drop(transaction);
    assert_eq!(rows(&mut before), 2);

    // A wait can be cancelled, and leaves nothing behind.
    let held = Held::commits(&group, 2);
    group.execute(1, "INSERT INTO t VALUES (3, 1)");
    let reader = std::thread::spawn(move || {
        let error = before.query_one("SELECT count(*) FROM t", &[]).err();
        (before, error.and_then(|e| e.code().cloned()))
    });
    let pid = await_waiting(&group, 2, "ReplicationConsistency");
    eventual
        .execute("SELECT pg_cancel_backend($1)", &[&pid])
        .expect("cancel");
    let (mut before, code) = reader.join().expect("the reader");
    assert_eq!(code, Some(postgres::error::SqlState::QUERY_CANCELED));
    drop(held);
    assert_eq!(rows(&mut before), 3);
}

#[test]
fn a_commit_waits_until_all_members_show_it() {
    let group = group("after", 3, TABLE);
    let insert = |mut after: Client, id: i32| {
        std::thread::spawn(move || {
            let done = after.execute("INSERT INTO t VALUES ($1, 1)", &[&id]);
            let code = done.map_err(|e| e.code().map(|code| code.code().to_owned()));
            (after, code)
        })
    };
    let mut here = client(&group, 1, "eventual");
    let held = Held::commits(&group, 2);
    let writer = insert(client(&group, 1, "after"), 1);
    await_waiting(&group, 1, "ReplicationConsistency");
    assert_eq!(rows(&mut here), 1, "it is committed");
    // It holds nothing that others need.
    here.execute("UPDATE t SET v = 2", &[]).expect("update");
    assert!(!writer.is_finished());
    drop(held);
    let (after, outcome) = writer.join().expect("the writer");
    assert_eq!(outcome, Ok(1));

    // A cancel ends the wait and not the transaction. The client is not told that all show it.
    let held = Held::commits(&group, 2);
    let writer = insert(after, 2);
    let pid = await_waiting(&group, 1, "ReplicationConsistency");
    group.execute(1, &format!("SELECT pg_cancel_backend({pid})"));
    let (mut after, outcome) = writer.join().expect("the writer");
    assert_eq!(outcome, Err(Some("PR003".into())));
    assert_eq!(rows(&mut after), 2);

    drop(held);

    // A termination ends the session and not the server, of which other sessions would know.
    let held = Held::commits(&group, 2);
    let writer =
        std::thread::spawn(move || after.execute("INSERT INTO t VALUES (3, 1)", &[]).err());
    let pid = await_waiting(&group, 1, "ReplicationConsistency");
    here.execute("SELECT pg_terminate_backend($1)", &[&pid])
        .expect("terminate");
    drop(writer.join().expect("the writer"));
    assert_eq!(rows(&mut here), 3);
    drop(held);
    group.assert_identical();
}

#[test]
fn with_either_a_session_elsewhere_sees_what_another_was_told() {
    let group = group("either", 3, TABLE);
    let (mut eventual, mut after): (Vec<_>, Vec<_>) = (1..=3)
        .map(|n| (client(&group, n, "eventual"), client(&group, n, "after")))
        .unzip();
    let mut before: Vec<_> = (1..=3).map(|n| client(&group, n, "before")).collect();
    for i in 0..60i32 {
        let (from, to) = (i as usize % 3, (i as usize + 1 + i as usize / 3 % 2) % 3);
        let (writers, readers) = if i % 2 == 0 {
            (&mut after, &mut eventual)
        } else {
            (&mut eventual, &mut before)
        };
        let done = writers[from].execute("INSERT INTO t VALUES ($1, 1)", &[&i]);
        done.expect("insert");
        let seen = rows(&mut readers[to]);
        assert_eq!(
            seen,
            i64::from(i) + 1,
            "member {} after {}",
            to + 1,
            from + 1
        );
    }
    group.assert_identical();
}

#[test]
fn a_session_reads_what_another_one_has_written() {
    let group = group(
        "consistency-after",
        3,
        "CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t VALUES (1, 0);",
    );
    let mut writer = Session::connect(&group, 1);
    assert_eq!(writer.parameters.get(LAST_GID), None);
    let mut readers = [2, 3].map(|number| group.client(number));
    for v in 1..=100 {
        let sql = format!("UPDATE t SET v = {v}");
        writer
            .query(&sql)
            .expect(&[complete("UPDATE 1"), Ready('I')]);
        let gid = &writer.parameters[LAST_GID];
        for reader in &mut readers {
            reader
                .batch_execute(&format!("SET replication_read_after = '{gid}'"))
                .expect("a GID");
            let row = reader.query_one("SELECT v FROM t", &[]).expect("a row");
            assert_eq!(row.get::<_, i32>(0), v);
        }
    }
    let [mut reader, _] = readers;
    let mut refused = |sql: &str| {
        let error = reader.batch_execute(sql).expect_err(sql);
        assert_eq!(
            error.code(),
            Some(&SqlState::INVALID_PARAMETER_VALUE),
            "{error:?}"
        );
    };
    refused("SET replication_read_after = 'yesterday'");
    refused("BEGIN; SET LOCAL replication_read_after = '1000000'; TABLE t");
    reader
        .batch_execute("ROLLBACK; TABLE t")
        .expect("any state");
}

#[test]
fn every_statement_sees_acknowledged_rows_and_functions() {
    let function = |n: i64| {
        format!(
            "CREATE OR REPLACE FUNCTION f() RETURNS int8 LANGUAGE plpgsql AS 'BEGIN RETURN {n}; END'"
        )
    };
    let group = group("before-each", 2, &format!("{TABLE} {}", function(0)));
    let (mut writer, mut version) = (group.client(1), 0);
    // A table's lock would make the session read invalidations, unless its transaction has the lock
    // already.
    for (begin, query) in [
        ("", "SELECT f()"),
        ("BEGIN", "SELECT least(f(), count(*)) FROM t"),
    ] {
        for setting in [
            "replication_consistency = auto",
            "replication_consistency = before",
            "replication_read_after = '{gid}'",
        ] {
            let mut reader = client(&group, 2, "eventual");
            reader
                .batch_execute(&format!("{begin}; {query}"))
                .expect(query);
            let prepared = reader.prepare(query).expect(query);
            for is_extended in [false, true] {
                version += 1;
                // The helper stops with its commit visible, and its invalidations not sent.
                let point = "transaction-end-process-inval";
                let held = Held::at(&group, 2, point);
                let change = format!("INSERT INTO t VALUES ({version}); {}", function(version));
                writer.batch_execute(&change).expect("a change");
                await_waiting(&group, 2, point);
                let gid = writer
                    .query_one("SHOW replication_last_gid", &[])
                    .expect("the GID");
                let set = format!("SET {}", setting.replace("{gid}", gid.get(0)));
                reader.batch_execute(&set).expect(setting);
                let seen: i64 = std::thread::scope(|scope| {
                    let reading = scope.spawn(|| {
                        if is_extended {
                            return reader.query_one(&prepared, &[]).expect(query).get(0);
                        }
                        match &reader.simple_query(query).expect(query)[1] {
                            postgres::SimpleQueryMessage::Row(row) => {
                                row.get(0).and_then(|v| v.parse().ok()).expect("a number")
                            }
                            other => panic!("{other:?}"),
                        }
                    });

                    await_waiting(&group, 2, "ReplicationConsistency");
                    if version == 1 {
                        let still = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'ReplicationConsistency' AND query_start < now() - interval '2s'";
                        group.await_own(&group.servers[1], still, 1);
                    }
                    drop(held);
                    reading.join().expect("the reader")
                });
                assert_eq!(seen, version, "{begin} {setting} {is_extended}");
            }
        }
    }
}

#[test]
fn a_later_statement_gives_way_to_what_it_waits_for() {
    let init = format!(
        "{TABLE} INSERT INTO t VALUES (1, 0); CREATE TABLE child (id int4 REFERENCES t INITIALLY DEFERRED)"
    );
    let group = group_of_optimists("before-blocks", 2, &init);
    for (i, last) in ["SELECT", "COMMIT"].into_iter().enumerate() {
        let mut session = client(&group, 2, "before");
        session
            .batch_execute("BEGIN; UPDATE t SET v = 1; INSERT INTO child VALUES (1)")
            .expect("a locked row");
        // Nothing is applied beside a schema change, so the conflict comes when the session waits
        // already.
        let held = Held::commits(&group, 2);
        group.execute(1, &format!("CREATE TABLE u{i} ()"));
        group.execute(1, "UPDATE t SET v = v + 2");
        let waiting = std::thread::spawn(move || session.batch_execute(last));
        await_waiting(&group, 2, "ReplicationConsistency");
        drop(held);
        let error = waiting.join().expect("the session").expect_err(last);
        assert_eq!(
            error.code(),
            Some(&SqlState::T_R_SERIALIZATION_FAILURE),
            "{error:?}"
        );
    }
    group.assert_identical();
}
