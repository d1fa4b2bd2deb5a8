//! START REPLICATION: what it waits for, what it refuses, and that it leaves nothing behind when it
//! fails.

use crate::pgr_command::pgr;
use local_group::group::query_one;
use local_group::server::wait_for;
use pgr_core::gcs::egcs::tls::Trust;
use pgr_core::runtime::join::Guest;
use pgr_core::runtime::secret;
use postgres::error::SqlState;
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::JoinHandle;
use support::{Stop, TIMEOUT, TestGroup, filled_first, group_with, options, scale};

const START: &str = "ALTER SYSTEM START REPLICATION IN GROUP app";

const LOCAL_UNLOGGED: &str = "replication_unlogged_tables = local\n";

/// A server that could start replication, and whose database holds what `init` makes.
fn ordinary(name: &str, init: &str) -> TestGroup {
    configured(name, "", init)
}

fn configured(name: &str, configuration: &str, init: &str) -> TestGroup {
    let mut options = options(1);
    options.configuration.push_str(LOCAL_UNLOGGED);
    options.configuration.push_str(configuration);
    let group = group_with(name, options, init);
    group.execute(1, "ALTER DATABASE app STOP REPLICATION");
    group
}

/// Refused in a replicated database only.
const REFUSED: &str = "UPDATE pg_largeobject SET pageno = 1";

fn is_formed(group: &TestGroup) -> bool {
    let sql = "SELECT FROM pg_stat_get_replication_group()";
    !group.client(1).query(sql, &[]).expect("state").is_empty()
}

/// Nothing is captured or refused.
fn assert_ordinary(group: &TestGroup) {
    assert!(!is_formed(group));
    group.execute(1, &format!("BEGIN; {REFUSED}; ROLLBACK"));
}

fn begin(group: &TestGroup, sql: &str) -> postgres::Client {
    let mut client = group.client(1);
    client
        .batch_execute(&format!("BEGIN; {sql}"))
        .unwrap_or_else(|e| panic!("{sql}: {e:?}"));
    client
}

fn refuses(group: &TestGroup, sql: &str) {
    let error = group.client(1).batch_execute(sql).expect_err(sql);
    assert_eq!(
        error.code(),
        Some(&SqlState::FEATURE_NOT_SUPPORTED),
        "{sql}: {error:?}"
    );
}

/// A statement in a session of its own.
struct Running {
    pid: i32,
    end: JoinHandle<Result<(), postgres::Error>>,
}

impl Running {
    /// Returns when it waits for a lock of this kind.
    fn until_it_waits(group: &TestGroup, sql: &'static str, lock: &str) -> Running {
        let mut client = group.client(1);
        let pid = client
            .query_one("SELECT pg_backend_pid()", &[])
            .expect("pid")
            .get(0);
        let end = std::thread::spawn(move || client.batch_execute(sql));
        let waits = format!(
            "SELECT count(*) FROM pg_stat_activity WHERE pid = {pid} AND wait_event_type = 'Lock' AND wait_event = '{lock}'"
        );
        group.await_value(group.member(1).expect("member"), &waits, 1);
        Running { pid, end }
    }

    fn end(self) -> Result<(), postgres::Error> {
        self.end.join().expect("its thread")
    }
}

#[test]
fn start_waits_for_all_that_it_does_not_capture() {
    let mut group = ordinary(
        "start",
        "CREATE TABLE t (id int4 PRIMARY KEY); CREATE TABLE w (id int4 PRIMARY KEY); CREATE SEQUENCE s;",
    );
    let mut idle = group.client(1);
    let mut writer = begin(&group, "INSERT INTO w VALUES (1)");
    // The ALTER TABLE has been let through, and gets its XID later.
    let mut reader = begin(&group, "SELECT FROM t");
    let alter = Running::until_it_waits(&group, "ALTER TABLE t ADD COLUMN late int4", "relation");
    let start = Running::until_it_waits(&group, START, "virtualxid");
    assert!(!is_formed(&group), "uncaptured writers are at work");

    // What begins now is captured, and commits without a group, or with one once it is there.
    idle.batch_execute(REFUSED)
        .expect_err("a captured transaction");
    idle.batch_execute("INSERT INTO w VALUES (2)")
        .expect("an ordinary commit");
    refuses(&group, REFUSED);
    group.execute(1, "SELECT nextval('s')");
    let mut late = begin(&group, "INSERT INTO w VALUES (3)");

    writer
        .batch_execute("INSERT INTO w VALUES (4); COMMIT")
        .expect("an ordinary commit");
    assert!(!is_formed(&group), "the ALTER TABLE still waits");
    reader.batch_execute("COMMIT").expect("commit");
    alter.end().expect("ALTER TABLE began before START");
    start.end().expect("START");
    // START has added `postgres`, `template1` and all future databases.
    assert_eq!(group.state(1).last_committed_gid, 3);
    late.batch_execute("COMMIT").expect("a replicated commit");
    assert_eq!(group.state(1).last_committed_gid, 4);
    group.join(&mut |_| {}).unwrap_or_else(|e| panic!("{e}"));
    group.execute(2, "INSERT INTO t (id, late) VALUES (1, 1)");
    assert_eq!(group.assert_identical(), 5);
}

#[test]
fn the_first_member_is_not_online_and_gives_no_copy_until_it_has_added_all_databases() {
    let group = ordinary("founding", "");
    let server = &group.servers[0];
    let mut writer = server.connect("postgres").expect("a session");
    writer
        .batch_execute("BEGIN; CREATE TABLE late ()")
        .expect("a table");
    let (mut starter, state) = (group.client(1), || group.state(1).state);
    let start = std::thread::spawn(move || starter.batch_execute(START));
    let waits = "SELECT count(*) FROM pg_stat_get_replication_group(), pg_locks WHERE locktype = 'virtualxid' AND NOT granted";
    group.await_own(server, waits, 1);

    let secrets = secret::load(&group.dir.join("secret")).expect("the secret");
    let trust = Trust::of_secrets(secrets).expect("a certificate");
    let ask = || {
        let mut guest = Guest::visit(&trust, &group.group_address(server)).expect("a member");
        guest
            .describe(&mut |_| true)
            .map_or_else(|why| why.to_string(), |group| group.name)
    };
    assert_eq!(
        [state(), ask()],
        ["joining", "it still adds its databases to the group"]
    );
    writer.batch_execute("COMMIT").expect("commit");
    start.join().expect("the session").expect(START);
    assert_eq!([state(), ask()], ["online", "app"]);
}

#[test]
fn a_group_is_formed_under_load() {
    let mut group = configured(
        "storm",
        "replication_consistency = before_and_after\n",
        "CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t SELECT i, 0 FROM generate_series(1, 100) i;",
    );
    let mut total = 0;
    for round in 0..3 * scale() {
        if round > 0 {
            group.execute(1, "ALTER DATABASE app STOP REPLICATION");
        }
        let stop = AtomicBool::new(false);
        let written = AtomicU32::new(0);
        std::thread::scope(|scope| {
            let guard = Stop(&stop);
            for writer in 0..4 {
                let (group, stop, written) = (&group, &stop, &written);
                scope.spawn(move || {
                    let mut client = group.client(1);
                    let update = format!("UPDATE t SET v = v + 1 WHERE id % 4 = {writer}");
                    while !stop.load(Ordering::Relaxed) {
                        client.batch_execute(&update).expect("no commit fails");
                        written.fetch_add(1, Ordering::Relaxed);
                    }
                });
            }
            let more = |than: u32| {
                wait_for(TIMEOUT, || {
                    (written.load(Ordering::Relaxed) > than).then_some(())
                })
                .expect("writers go on");
            };
            more(20);
            group.execute(1, START);
            more(written.load(Ordering::Relaxed) + 20);
            drop(guard);
        });
        total += written.load(Ordering::Relaxed);
        let updates = "SELECT sum(v) / 25 FROM t";
        let member = group.member(1).expect("member");
        group.await_value(member, updates, total.into());
    }
    group.join(&mut |_| {}).unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(group.assert_identical(), 100);
}

#[test]
fn a_start_that_ends_early_leaves_nothing_behind() {
    let mut group = ordinary("cancel", "CREATE TABLE t (id int4 PRIMARY KEY, v int4);");
    for end in ["pg_cancel_backend", "pg_terminate_backend"] {
        let mut writer = begin(&group, "INSERT INTO t VALUES (1)");
        let start = Running::until_it_waits(&group, START, "virtualxid");
        let mut captured = begin(&group, "INSERT INTO t VALUES (2)");
        refuses(&group, REFUSED);
        let pid = start.pid;
        let sql = format!("SELECT {end}({pid})");
        group.execute(1, &sql);
        start.end().expect_err(end);
        let gone =
            format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {pid} AND state = 'active'");
        group.await_value(group.member(1).expect("member"), &gone, 0);
        assert_ordinary(&group);
        for (client, table) in [(&mut writer, "one"), (&mut captured, "two")] {
            client.batch_execute("COMMIT").expect("an ordinary commit");
            client
                .batch_execute(&format!(
                    "CREATE TABLE {table} (a int4); DROP TABLE {table}"
                ))
                .expect("DDL in a session that was captured for a while");
        }
        group.execute(1, "DELETE FROM t");
    }

    // What a transaction makes that began before is seen, however late it commits.
    let mut maker = begin(&group, "CREATE UNLOGGED TABLE u (id int4 REFERENCES t)");
    let start = Running::until_it_waits(&group, START, "virtualxid");
    maker.batch_execute("COMMIT").expect("an ordinary commit");
    let error = start
        .end()
        .expect_err("an unlogged table refers to another");
    assert_eq!(
        error.code(),
        Some(&SqlState::FEATURE_NOT_SUPPORTED),
        "{error:?}"
    );
    assert_ordinary(&group);
    group.execute(1, "DROP TABLE u");

    // The coordinator can't form the group.
    let member = group.member(1).expect("member");
    let busy = TcpListener::bind(group.group_address(member)).expect("the port of the group");
    let error = group.client(1).batch_execute(START).expect_err("no port");
    assert_eq!(error.code(), Some(&SqlState::SYSTEM_ERROR), "{error:?}");
    assert_ordinary(&group);
    drop(busy);

    group.execute(1, START);
    group.execute(1, "INSERT INTO t VALUES (3, 3)");
    group.join(&mut |_| {}).unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(group.assert_identical(), 1);
}

#[test]
fn start_refuses_what_would_not_be_replicated() {
    let group = configured(
        "unfit",
        "max_prepared_transactions = 5\n",
        "CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t VALUES (1, 1), (2, 1);",
    );
    let unfit = SqlState::FEATURE_NOT_SUPPORTED;
    let not_now = SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;
    for (make, unmake, code) in [
        (
            "CREATE SUBSCRIPTION s CONNECTION 'dbname=nowhere' PUBLICATION p WITH (connect = false, slot_name = NONE);
             UPDATE pg_subscription SET subtwophasestate = 'e'",
            "DROP SUBSCRIPTION s",
            &unfit,
        ),
        (
            "CREATE UNLOGGED TABLE u (id int4 REFERENCES t)",
            "DROP TABLE u",
            &unfit,
        ),
        (
            "CREATE TABLE p (id int4) PARTITION BY LIST (id); CREATE UNLOGGED TABLE u PARTITION OF p DEFAULT",
            "DROP TABLE p",
            &unfit,
        ),
        (
            "CREATE UNLOGGED TABLE u () INHERITS (t)",
            "DROP TABLE u",
            &unfit,
        ),
        (
            "CREATE TRIGGER a AFTER UPDATE ON t REFERENCING NEW TABLE AS n FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
             ALTER TABLE t ENABLE REPLICA TRIGGER a",
            "DROP TRIGGER a ON t",
            &unfit,
        ),
        (
            "BEGIN; UPDATE t SET v = v WHERE id = 1; PREPARE TRANSACTION 'x'",
            "ROLLBACK PREPARED 'x'",
            &not_now,
        ),
    ] {
        group.execute(1, make);
        assert_refused(&group, make, code);
        group.execute(1, unmake);
    }
    let concurrently = "CREATE UNIQUE INDEX CONCURRENTLY i ON t (v)";
    let unique = group.client(1).batch_execute(concurrently);
    unique.expect_err("v is not unique");
    assert_refused(&group, concurrently, &not_now);
    group.execute(
        1,
        "DROP INDEX i; CREATE UNLOGGED TABLE u AS SELECT 1 AS v FROM t",
    );
    let concurrently = "CREATE UNIQUE INDEX CONCURRENTLY i ON u (v)";
    let unique = group.client(1).batch_execute(concurrently);
    unique.expect_err("v is not unique");
    assert_refused(&group, concurrently, &not_now);
    group.execute(1, "DROP TABLE u");
    // By the extended protocol, too.
    group.client(1).execute(START, &[]).expect("START");
    assert!(is_formed(&group));
}

#[test]
fn start_makes_unlogged_relations_logged_also_in_a_closed_database() {
    const UNLOGGED: &str = "CREATE UNLOGGED SEQUENCE ticket;
        CREATE UNLOGGED TABLE child (id serial PRIMARY KEY, up int4 REFERENCES child, p int4);
        CREATE UNLOGGED TABLE parent (id int4 PRIMARY KEY); INSERT INTO child DEFAULT VALUES;
        ALTER TABLE child ADD FOREIGN KEY (p) REFERENCES parent";
    let mut group = configured("start-unlogged", "replication_unlogged_tables = auto\n", "");
    group.execute(1, "CREATE DATABASE archive");
    for database in ["app", "archive"] {
        (group.servers[0].execute(database, "filling", UNLOGGED)).expect("unlogged relations");
    }
    group.execute(1, "ALTER DATABASE archive ALLOW_CONNECTIONS false");
    let circle = "ALTER TABLE parent ADD CONSTRAINT circle FOREIGN KEY (id) REFERENCES child";
    group.execute(1, circle);
    assert_refused(&group, circle, &SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
    group.execute(1, "ALTER TABLE parent DROP CONSTRAINT circle");
    let publication = "CREATE PUBLICATION everything FOR ALL TABLES";
    group.execute(1, publication);
    assert_refused(
        &group,
        publication,
        &SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
    );
    group.execute(1, "DROP PUBLICATION everything");
    let parent = "CREATE TABLE whole (v int4) PARTITION BY LIST (v);
        CREATE UNLOGGED TABLE part PARTITION OF whole DEFAULT; CREATE PUBLICATION one FOR TABLE whole";
    group.execute(1, parent);
    assert_refused(&group, parent, &SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
    group.execute(1, "DROP PUBLICATION one; DROP TABLE whole");
    group.execute(1, START);
    group.join(&mut |_| {}).unwrap_or_else(|e| panic!("{e}"));
    group.execute(2, "ALTER DATABASE archive ALLOW_CONNECTIONS true");
    for database in ["app", "archive"] {
        let next = "INSERT INTO child DEFAULT VALUES RETURNING concat(id, nextval('ticket'))";
        let next = |server| local_group::group::query_one::<String>(server, database, next);
        let taken = group
            .servers
            .iter()
            .map(|server| next(server).expect("a row"));
        assert_eq!(Vec::from_iter(taken), ["21", "32"]);
    }
    assert_eq!(group.assert_identical(), 6);
}

#[test]
fn start_waits_for_prepared_transactions_or_names_them() {
    let mut group = configured(
        "start-prepared",
        "max_prepared_transactions = 5\n",
        "CREATE TABLE t (id int4 PRIMARY KEY); SET replication_unlogged_tables = local; CREATE UNLOGGED TABLE u (id int4 PRIMARY KEY);",
    );
    for (row, gid) in [(1, "x"), (2, "it''s")] {
        let sql = format!("BEGIN; INSERT INTO t VALUES ({row}); PREPARE TRANSACTION '{gid}'");
        group.execute(1, &sql);
    }
    let error = group.client(1).batch_execute(START).expect_err("prepared");
    let db = error.as_db_error().expect("an answer");
    assert_eq!(*db.code(), SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
    let detail = db.detail().expect("a detail");
    assert!(detail.ends_with("There are 'it''s', 'x'."), "{detail}");
    let hint = db.hint().expect("a hint");
    assert!(hint.contains("ROLLBACK PREPARED"), "{hint}");
    assert_ordinary(&group);
    group.execute(1, "COMMIT PREPARED 'x'");
    group.execute(1, "ROLLBACK PREPARED 'it''s'");

    // One that has begun before is prepared while START waits for it.
    let mut writer = begin(&group, "INSERT INTO t VALUES (10)");
    let start = Running::until_it_waits(&group, START, "virtualxid");
    // Of those that begin now it is known what they change.
    let mut captured = begin(&group, "INSERT INTO u VALUES (1)");
    captured
        .batch_execute("PREPARE TRANSACTION 'captured'")
        .expect("nothing that will be replicated");
    refuses(
        &group,
        "BEGIN; INSERT INTO t VALUES (11); PREPARE TRANSACTION 'y'",
    );
    writer
        .batch_execute("PREPARE TRANSACTION 'x'")
        .expect("it is not captured");
    let waits = format!(
        "SELECT count(*) FROM pg_stat_activity WHERE pid = {} AND wait_event = 'transactionid'",
        start.pid
    );
    group.await_value(group.member(1).expect("member"), &waits, 1);
    assert!(!is_formed(&group), "a prepared transaction is not captured");
    group.execute(1, "COMMIT PREPARED 'x'");
    start.end().expect("START");
    group.execute(1, "INSERT INTO t VALUES (12)");
    group.join(&mut |_| {}).unwrap_or_else(|e| panic!("{e}"));
    // 1, 10 and 12.
    assert_eq!(group.assert_identical(), 3);
    // Only member 1 has prepared that one, so the copy has rolled it back.
    group.await_value(
        group.member(2).expect("member"),
        "SELECT count(*) FROM pg_prepared_xacts",
        0,
    );
    group.execute(1, "COMMIT PREPARED 'captured'");
    group.execute(2, "TRUNCATE t");
    assert_eq!(group.assert_identical(), 0);
}

fn assert_refused(group: &TestGroup, made: &str, code: &SqlState) {
    let error = group.client(1).batch_execute(START).expect_err(made);
    let db = error
        .as_db_error()
        .unwrap_or_else(|| panic!("{made}: {error:?}"));
    assert_eq!(db.code(), code, "{made}: {db:?}");
    assert!(
        db.detail().is_some() && db.hint().is_some(),
        "{made}: {db:?}"
    );
    assert_ordinary(group);
}

/// Data of stock PostgreSQL 18 has neither the views nor the functions behind them.
#[test]
fn data_of_stock_postgresql_can_be_replicated() {
    let functions =
        "SELECT proname::text COLLATE \"C\", (proargtypes, prorettype, proallargtypes, proargnames,
        proretset, provolatile, proparallel, proisstrict, prosecdef, prosrc)::text FROM pg_proc";
    // A release of PostgreSQL leaves these OIDs to patches.
    let patched = "oid BETWEEN 8000 AND 9999";
    let lacks = format!(
        "CREATE TABLE built_in AS {functions} WHERE {patched};
        SET allow_system_table_mods = on; DELETE FROM pg_proc WHERE {patched};
        CREATE TABLE old (id int4 PRIMARY KEY); INSERT INTO old VALUES (1);"
    );
    let group = group_with("stock-data", filled_first(2), &lacks);
    let missing =
        format!("SELECT string_agg(proname, ' ') FROM (TABLE built_in EXCEPT {functions}) f");
    for server in group.running() {
        let missing: String = query_one(server, "app", &missing).expect("a list");
        assert_eq!(missing, "postgres_r_test_guard");
        let members = "SELECT count(*) FROM pg_stat_replication_members";
        group.await_value(server, members, 2);
        for view in ["group", "conflicts", "open_transactions"] {
            let sql = format!("SELECT count(*) >= 0 FROM pg_stat_replication_{view}");
            assert!(query_one::<bool>(server, "app", &sql).expect(view));
        }
    }
    group.execute(2, "INSERT INTO old VALUES (2)");
    group.assert_identical();

    let app = crate::pgr_command::all_servers(&group, "app");
    let says = |is_sound: bool, text: &str| {
        let (succeeded, status) = pgr(&group, &["status", &app], &[]);
        assert!(succeeded == is_sound && status.contains(text), "{status}");
    };
    says(true, env!("CARGO_PKG_VERSION"));
    // As in a group that an earlier release has begun on such data.
    let rename = |from: &str, to: &str| {
        group.execute(
            1,
            &format!("ALTER FUNCTION pg_catalog.{from} RENAME TO {to}"),
        );
    };
    rename("postgres_r_version", "hidden_version");
    says(true, "unknown");
    rename("pg_stat_get_replication_log", "postgres_r_version");
    says(false, "member 1 can't be checked: 42883");
}

#[test]
fn status_names_what_is_local_until_it_is_declared_and_what_it_cannot_enter() {
    let group = configured("start-declared", "replication_unlogged_tables = auto\n", "");
    group.execute(1, "CREATE DATABASE earlier");
    group.execute(1, "ALTER DATABASE app START REPLICATION IN GROUP app");
    let first = &group.servers[0];
    let local = || {
        let (is_sound, text) = pgr(&group, &["status", &first.url("app")], &[]);
        assert!(is_sound, "{text}");
        let lines = text
            .lines()
            .filter_map(|line| line.strip_prefix("not replicated: "));
        Vec::from_iter(
            lines
                .filter_map(|line| line.split(';').next())
                .map(String::from),
        )
    };
    assert_eq!(local(), [""; 0]);
    group.execute(1, "CREATE DATABASE later");
    group.execute(1, "CREATE UNLOGGED TABLE shared ()");
    assert_eq!(local(), [""; 0]);
    group.execute(1, "ALTER DATABASE earlier RESET pgr.local");
    group.execute(
        1,
        "SET replication_unlogged_tables = local; CREATE UNLOGGED TABLE cache ()",
    );
    let unlogged = "unlogged table public.cache in database app";
    assert_eq!(local(), [unlogged, "database \"earlier\""]);
    group.execute(1, "ALTER DATABASE earlier SET pgr.local = on");
    group.execute(
        1,
        "ALTER DATABASE app SET replication_unlogged_tables = local",
    );
    assert_eq!(local(), [""; 0]);

    group.execute(1, START);
    group.execute(
        1,
        "ALTER DATABASE later SET session_preload_libraries = missing",
    );
    let (is_sound, text) = pgr(&group, &["status", &first.url("app")], &[]);
    let problem = "database \"later\" of member 1 can't be checked";
    assert!(!is_sound && text.contains(problem), "{text}");
    group.execute(1, "ALTER DATABASE later RESET ALL");
}
