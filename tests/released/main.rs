//! Data that earlier releases stored opens, is whole, and goes on as a group. See `README.md`.

mod column_versions;
mod composites;
mod counters;
mod key_upgrade;
mod modes;
mod planned_upgrade;
mod relabelled;
mod upgrade;

use local_group::group::{query_one, reachable_programs};
use local_group::server::{StopMode, wait_for};
use local_group::{Account, LocalGroup, Server, network};
use postgres::error::SqlState;
use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use support::archive;
use support::archive::{await_archived, base_backup, restored_value, timeline};
use support::{TIMEOUT, TestGroup};

fn folder() -> PathBuf {
    support::checkout().join("tests/released")
}

fn read(name: &str) -> String {
    std::fs::read_to_string(folder().join(name)).unwrap_or_else(|e| panic!("{name}: {e}"))
}

/// A release whose group is stored here.
struct Release {
    name: &'static str,
    /// Folders of its archive above those of the members.
    depth: u8,
    /// Whether its group has all databases, and its members have timelines of their own.
    is_whole_server: bool,
    /// Whether it has the database `ids`, with group ids.
    has_group_ids: bool,
    /// Schema changes of its objects. One of them creates the table `later`.
    changes: &'static [&'static str],
}

const RELEASE_0_1_0: Release = Release {
    name: "0.1.0",
    depth: 0,
    is_whole_server: false,
    has_group_ids: false,
    changes: &[
        "CREATE TABLE later (id int8 PRIMARY KEY, m mood)",
        "ALTER TABLE plain ADD n int4 DEFAULT 7, ALTER price TYPE numeric(12, 3), DROP body",
        "ALTER TYPE mood ADD VALUE 'odd'",
        "CREATE INDEX CONCURRENTLY ON child (pid)",
        "CREATE OR REPLACE VIEW totals AS SELECT pid, count(*) FROM child GROUP BY 1 ORDER BY 1",
        "ALTER TABLE plain DROP CONSTRAINT plain_pkey, ADD PRIMARY KEY (id)",
        "DROP TABLE booked; REINDEX TABLE part; VACUUM FULL keyless",
        "INSERT INTO plain (id, name, n, m) VALUES (1000, 'later', 8, 'odd')",
    ],
};

const RELEASE_0_2_0: Release = Release {
    name: "0.2.0",
    depth: 1,
    is_whole_server: false,
    has_group_ids: false,
    changes: &[
        "CREATE TABLE later (id int8 PRIMARY KEY, m mood)",
        "ALTER TABLE orders ADD n int4 DEFAULT 8, ALTER late TYPE int8, DROP h",
        "ALTER TYPE mood ADD VALUE 'odd'",
        "CREATE INDEX CONCURRENTLY ON busy (v)",
        "REFRESH MATERIALIZED VIEW mv; ALTER TABLE p DETACH PARTITION p1",
        "ALTER TABLE cache ADD v text; REVOKE SELECT ON orders FROM clerk",
        "DROP EXTENSION hstore; REINDEX TABLE orders; VACUUM FULL last",
        "INSERT INTO orders (m, note) VALUES ('odd', 'later')",
    ],
};

const RELEASE_0_3_0: Release = Release {
    name: "0.3.0",
    depth: 1,
    is_whole_server: true,
    has_group_ids: false,
    changes: &[
        "CREATE TABLE later (id int8 PRIMARY KEY)",
        "ALTER TABLE pending ADD n int4 DEFAULT 8; CREATE INDEX CONCURRENTLY ON ack (m)",
        "ALTER DATABASE second RENAME TO renamed; INSERT INTO ack (m) VALUES (3)",
    ],
};

const RELEASE_0_4_0: Release = Release {
    name: "0.4.0",
    has_group_ids: true,
    ..RELEASE_0_3_0
};

const RELEASE_0_5_0: Release = Release {
    name: "0.5.0",
    ..RELEASE_0_4_0
};

const RELEASE_0_6_0: Release = Release {
    name: "0.6.0",
    ..RELEASE_0_5_0
};

#[test]
fn what_0_1_0_stored_opens_and_goes_on() {
    let release = &RELEASE_0_1_0;
    let group = open(release, &support::bin_dir());
    // The indexes had other OIDs on each member. The transaction that creates the views mends that,
    // and readers of those tables give way to it.
    creates_later_views(&group);
    has_all_rows(&group, release);
    group.assert_identical();
    refuses_index_oids(&group);
    // Now they are the same everywhere.
    loses_a_view(&group);
    creates_later_views(&group);
    goes_on(group, release);
}

#[test]
fn what_0_2_0_stored_opens_and_goes_on() {
    let release = &RELEASE_0_2_0;
    let group = open(release, &support::bin_dir());
    has_all_rows(&group, release);
    keeps_own_database(&group);
    creates_later_views(&group);
    group.assert_identical();
    goes_on(group, release);
}

#[test]
fn what_0_3_0_stored_opens_and_goes_on() {
    whole_server_opens_and_goes_on(&RELEASE_0_3_0);
}

#[test]
fn what_0_4_0_stored_opens_and_goes_on() {
    whole_server_opens_and_goes_on(&RELEASE_0_4_0);
}

#[test]
fn what_0_5_0_stored_opens_and_goes_on() {
    whole_server_opens_and_goes_on(&RELEASE_0_5_0);
}

#[test]
fn what_0_6_0_stored_opens_and_goes_on() {
    whole_server_opens_and_goes_on(&RELEASE_0_6_0);
}

#[test]
fn what_each_release_stored_opens_with_one_member_lost() {
    let releases = [
        RELEASE_0_1_0,
        RELEASE_0_2_0,
        RELEASE_0_3_0,
        RELEASE_0_4_0,
        RELEASE_0_5_0,
        RELEASE_0_6_0,
    ];
    for (release, members) in releases.iter().zip([[2, 3], [1, 3], [1, 2]].iter().cycle()) {
        let group = started(
            unpack(release.name, release.depth, &support::bin_dir()),
            members,
        );
        has_all_rows(&group, release);
        behaves_as_one_server(&group, members[0], members[1]);
    }
}

#[test]
fn an_upgrade_goes_on_after_a_crash_at_each_step() {
    let release = &RELEASE_0_1_0;
    let group = unpack(release.name, release.depth, &support::bin_dir());
    let crash = || {
        group
            .running()
            .for_each(|server| server.kill().expect("kill"))
    };
    // Without a partner, a member names the cause and changes nothing.
    group.start_quietly(1);
    await_step(&group.servers[0], "stop all members");
    crash();
    for is_done in [
        "SELECT count(*) FROM pg_stat_get_replication_group() WHERE state = 'online'",
        "SELECT count(*) FROM pg_class WHERE relname = 'pg_stat_replication_leases'",
        MARKS,
    ] {
        (1..=3).for_each(|number| group.start_quietly(number));
        let sees = |server| query_one::<i64>(server, "app", is_done).is_ok_and(|n| n > 0);
        wait_for(TIMEOUT, || group.servers.iter().any(sees).then_some(())).expect(is_done);
        crash();
    }
    let group = started(group, &[1, 2, 3]);
    has_all_rows(&group, release);
    has_the_defaults(&group);
    group.assert_identical();
}

#[test]
fn a_member_that_had_joined_names_the_step_too() {
    let release = &RELEASE_0_5_0;
    let group = unpack(release.name, release.depth, &support::bin_dir());
    group.start_quietly(2);
    await_step(&group.servers[1], "stop all members");
}

/// Counts the marks by which a group replicates new databases.
const MARKS: &str = "SELECT count(*) FROM pg_shdepend WHERE deptype = 'w'";

/// Waits until a member refuses clients, and names a step of the upgrade that has these words.
fn await_step(server: &Server, words: &str) {
    let failure = "SELECT coalesce(failure, '') FROM pg_stat_get_replication_group()";
    let says = || query_one::<String>(server, "postgres", failure).ok();
    wait_for(TIMEOUT, || says().filter(|said| said.contains(words))).expect(words);
    let refusal = postgres::Client::connect(&server.url("app"), postgres::NoTls);
    let refusal = refusal.err().expect("it is closed");
    assert_eq!(refusal.code(), Some(&SqlState::CANNOT_CONNECT_NOW));
    assert!(format!("{refusal:?}").contains(words), "{refusal:?}");
}

/// Two members share locks, process ids and transaction ids, and reads are fresh.
fn behaves_as_one_server(group: &TestGroup, one: usize, other: usize) {
    let [mut first, mut second] = [one, other].map(|number| group.client(number));
    let text = |client: &mut postgres::Client, sql: &str| -> String {
        let row = client.query_one(&format!("SELECT ({sql})::text"), &[]);
        row.unwrap_or_else(|e| panic!("{sql}: {e:?}")).get(0)
    };
    // The schema can't change until the indexes of the first release are settled.
    let create = || first.batch_execute("CREATE TABLE as_one (n int4)").ok();
    wait_for(TIMEOUT, create).expect("a schema change");
    let id = "INSERT INTO as_one VALUES (1) RETURNING pg_current_xact_id()::xid::text";
    let id: String = first.query_one(id, &[]).expect(id).get(0);
    assert_eq!(text(&mut second, "SELECT xmin FROM as_one"), id);
    let lock = "pg_try_advisory_lock(4711)";
    assert_eq!(
        [text(&mut first, lock), text(&mut second, lock)],
        ["true", "false"]
    );
    let pid = text(&mut first, "pg_backend_pid()");
    let listed = format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {pid}");
    assert_eq!(text(&mut second, &listed), "1");
    text(&mut first, "pg_advisory_unlock(4711)");
    first.batch_execute("DROP TABLE as_one").expect("drop");
}

/// A group whose members are all there has what a new one has, without any statement.
fn has_the_defaults(group: &TestGroup) {
    behaves_as_one_server(group, 1, 3);
    group.await_value(&group.servers[1], MARKS, 1);
    group.execute(2, "CREATE DATABASE everywhere");
    group.servers[2].connect("everywhere").expect("all have it");
    group.execute(1, "DROP DATABASE everywhere WITH (FORCE)");
}

fn whole_server_opens_and_goes_on(release: &Release) {
    let group = open(release, &support::bin_dir());
    has_all_rows(&group, release);
    keeps_own_database(&group);
    finishes_what_was_open(&group);
    if release.has_group_ids {
        keeps_group_ids(&group);
    }
    group.assert_identical();
    goes_on(group, release);
}

fn keeps_own_database(group: &TestGroup) {
    let has_own = group.member(2).expect("member");
    let mine: String = query_one(has_own, "own", "SELECT mine::text FROM mine").expect("its row");
    assert_eq!(mine, "(42)");
}

/// The prepared transaction commits, and the failover slot gives its row and all before it.
fn finishes_what_was_open(group: &TestGroup) {
    group.execute(3, "COMMIT PREPARED 'open'");
    let changes = "SELECT count(*) FROM pg_logical_slot_peek_changes('cdc', NULL, NULL) WHERE data ~ '^table public.(ack|pending): INSERT'";
    for server in &group.servers {
        let count = |database, sql| {
            query_one::<i64>(server, database, sql).unwrap_or_else(|e| panic!("{e}"))
        };
        assert_eq!(count("app", "SELECT sum(id) FROM pending"), 1);
        assert_eq!(count("second", "SELECT count(*) FROM t"), 1000);
        assert_eq!(count("app", changes), 601);
    }
}

/// On all members, a row's `xmin` is the id that its transaction has stored in it. Later
/// transactions get higher ids.
fn keeps_group_ids(group: &TestGroup) {
    let count =
        |server, sql| query_one::<i64>(server, "ids", sql).unwrap_or_else(|e| panic!("{e}"));
    let matching =
        "SELECT count(*) FROM outbox WHERE xmin = x::xid AND pg_xact_status(x) = 'committed'";
    let insert = "WITH new AS (INSERT INTO outbox (id, x) SELECT max(id) + 1, pg_current_xact_id() FROM outbox RETURNING x)
        SELECT count(*) FROM new, outbox old WHERE old.x < new.x";
    for (rows, writer) in (2..).zip(&group.servers) {
        for reader in &group.servers {
            assert_eq!(count(reader, matching), rows, "member {}", reader.number);
        }
        assert_eq!(count(writer, insert), rows, "member {}", writer.number);
    }
}

/// What a stored group can do once it has opened.
fn goes_on(mut group: TestGroup, release: &Release) {
    has_the_defaults(&group);
    has_all_interfaces(&group);
    changes_its_schema(&group, release);
    group.assert_identical();
    dumps_without_its_views(&group);
    if !release.is_whole_server {
        takes_a_timeline_and_keeps_its_backups(&group);
    }

    // One member leaves, and another one joins.
    group.execute(2, "ALTER DATABASE app STOP REPLICATION");
    let left = group.member(2).expect("member");
    left.stop(StopMode::Fast).unwrap_or_else(|e| panic!("{e}"));
    group.join(&mut |_| {}).unwrap_or_else(|e| panic!("{e}"));
    group.execute(
        4,
        "INSERT INTO later SELECT g FROM generate_series(1, 10) g",
    );
    group.assert_identical();
}

/// Unpacks a stored group, and starts it with these programs.
fn open(release: &Release, bin: &Path) -> TestGroup {
    started(unpack(release.name, release.depth, bin), &[1, 2, 3])
}

fn started(group: TestGroup, members: &[usize]) -> TestGroup {
    for number in members {
        group.start_quietly(*number);
    }
    for number in members {
        group.await_online(*number);
    }
    group
}

/// `depth` counts the folders of the archive above those of the members.
fn unpack(name: &str, depth: u8, bin: &Path) -> TestGroup {
    static OPENED: AtomicU32 = AtomicU32::new(0);
    // A group keeps the addresses of its members, which others may use on this machine.
    network::enter_own().unwrap_or_else(|e| panic!("{e}"));
    let nth = OPENED.fetch_add(1, Ordering::Relaxed);
    let dir = std::env::temp_dir().join(format!("pgr-released-{}-{nth}", std::process::id()));
    std::fs::create_dir(&dir).expect("a new folder");
    let account = Account::for_dir(&dir).unwrap_or_else(|e| panic!("{e}"));
    account.own(&dir).unwrap_or_else(|e| panic!("{e}"));
    let archive = folder().join(format!("{name}.tar.xz"));
    let archive = std::fs::File::open(archive).expect("stored");
    let mut unpack = account.command("tar", &dir);
    unpack.args(["xJf", "-", &format!("--strip-components={depth}")]);
    let unpacked = unpack.stdin(archive).status();
    assert!(unpacked.expect("tar").success());
    let bin = reachable_programs(bin, &dir, &account).unwrap_or_else(|e| panic!("{e}"));
    for file in [
        "cluster.conf",
        "m1/postgresql.conf",
        "m2/postgresql.conf",
        "m3/postgresql.conf",
    ] {
        let file = dir.join(file);
        let text = std::fs::read_to_string(&file).expect("a stored file");
        let text = text.replace("@DIR@", &dir.display().to_string());
        std::fs::write(&file, text.replace("@BIN@", &bin.display().to_string())).expect("write");
    }
    let group = LocalGroup::open(&dir).unwrap_or_else(|e| panic!("{e}"));
    // Only root has got a network of its own. Else another run of this test may have the addresses.
    let is_free = |s| TcpListener::bind(group.group_address(s)).is_ok();
    wait_for(TIMEOUT, || group.servers.iter().all(is_free).then_some(())).expect("free addresses");
    TestGroup::of(Some(group))
}

/// Compares the results of `NAME.rows` on all members that run.
fn has_all_rows(group: &TestGroup, release: &Release) {
    let wanted = read(&format!("{}.rows", release.name));
    for server in group.running() {
        for line in wanted.lines() {
            let (result, query) = line.split_once(' ').expect("a result and a query");
            let found: String = query_one(server, "app", &format!("SELECT ({query})::text"))
                .unwrap_or_else(|e| panic!("{e}"));
            assert_eq!(found, result, "member {}: {query}", server.number);
        }
    }
}

/// The group creates the views that its first release did not have.
fn creates_later_views(group: &TestGroup) {
    let oid = "SELECT coalesce(to_regclass('pg_stat_replication_indexes_aside')::oid::int8, 0) > 0";
    for server in &group.servers {
        group.await_value(server, &format!("SELECT ({oid})::int4::int8"), 1);
        let rows = "SELECT count(*) FROM pg_stat_replication_indexes_aside";
        group.await_value(server, rows, 0);
        let leaders = "SELECT count(*) FROM pg_stat_replication_health WHERE is_leader";
        group.await_value(server, leaders, 1);
        let waits = "SELECT count(*) FROM pg_stat_replication_lock_waits";
        group.await_value(server, waits, 0);
        let ask = || {
            server
                .execute(
                    "postgres",
                    "asking",
                    "SELECT pg_stat_get_replication_health()",
                )
                .ok()
        };
        wait_for(TIMEOUT, ask).expect("the function in postgres");
    }
}

/// The group lacks a view when its members start again.
fn loses_a_view(group: &TestGroup) {
    group.execute(
        1,
        "SET allow_system_table_mods = on; DROP VIEW pg_catalog.pg_stat_replication_indexes_aside",
    );
    for server in &group.servers {
        server
            .stop(StopMode::Fast)
            .unwrap_or_else(|e| panic!("{e}"));
        group.start(server.number);
    }
}

/// Only the group itself can tell members to change the OIDs of indexes.
fn refuses_index_oids(group: &TestGroup) {
    let forged = "SELECT pg_logical_emit_message(true, 'postgres_r index oids', '1 2 aa')";
    let error = group.client(1).batch_execute(forged).expect_err(forged);
    assert_eq!(error.code(), Some(&SqlState::RESERVED_NAME));
}

/// The settings that have gone since the last release, with a step in `CHANGELOG.md`.
const RETIRED: [&str; 8] = [
    "setting replication_early_xids bool user",
    "setting replication_enable_proxy_commit bool sighup",
    "setting replication_group_xids bool superuser",
    "setting replication_insecure_network bool postmaster",
    "setting replication_locks enum sighup",
    "setting replication_provider string sighup",
    "setting replication_retry integer user",
    "setting replication_secret_in_backups bool superuser",
];

/// What a program could rely on is still there.
fn has_all_interfaces(group: &TestGroup) {
    let server = group.member(1).expect("member");
    let said = Command::new(folder().join("interfaces"))
        .args([server.bin.as_os_str(), server.port.to_string().as_ref()])
        .output()
        .expect("bash");
    assert!(
        said.status.success(),
        "{}",
        String::from_utf8_lossy(&said.stderr)
    );
    let said = String::from_utf8(said.stdout).expect("UTF-8");
    let present: BTreeSet<&str> = said.lines().collect();
    let stored = read("0.6.0.interfaces");
    // A setting that needed a restart may count after a reload, too.
    let at_reload = |line: &str| {
        let setting = line.strip_suffix(" postmaster");
        setting.is_some_and(|setting| present.contains(&*format!("{setting} sighup")))
    };
    let is_lost =
        |line: &&str| !present.contains(line) && !at_reload(line) && !RETIRED.contains(line);
    let lost: Vec<&str> = stored.lines().filter(is_lost).collect();
    assert!(lost.is_empty(), "no longer there: {lost:#?}");
    for view in ["group", "members", "conflicts", "open_transactions"] {
        group.execute(1, &format!("SELECT * FROM pg_stat_replication_{view}"));
    }
}

/// Schema changes of stored objects, each on another member than the one before.
fn changes_its_schema(group: &TestGroup, release: &Release) {
    for (number, sql) in release.changes.iter().enumerate() {
        let mut client = group.client_with(number % 3 + 1, "replication_consistency", "before");
        for statement in sql.split("; ") {
            let done = client.batch_execute(statement);
            done.unwrap_or_else(|e| panic!("{statement}: {e:?}"));
        }
    }
}

/// A dump restores into a new database.
fn dumps_without_its_views(group: &TestGroup) {
    let server = group.member(3).expect("member");
    let recorded = "SELECT count(*) FROM pg_class c WHERE relnamespace = 'pg_catalog'::regnamespace
        AND relkind = 'v' AND relacl IS NOT NULL AND oid NOT IN (SELECT objoid FROM pg_init_privs)";
    group.await_value(server, recorded, 0);
    group.execute(3, "CREATE DATABASE restored");
    let run = |program, arguments: &[&str]| {
        let done = server.run(program, program, arguments);
        done.unwrap_or_else(|e| panic!("{e}"))
    };
    run("pg_dump", &["-Fc", "-f", "dump", &server.url("app")]);
    run("pg_restore", &["-1", "-d", &server.url("restored"), "dump"]);
}

/// Members of earlier releases share a timeline. A backup from before the step leads up to it, and
/// beyond it.
fn takes_a_timeline_and_keeps_its_backups(group: &TestGroup) {
    let server = group.member(3).expect("member");
    let restart = || {
        server.stop(StopMode::Fast).expect("stop");
        group.start(3);
    };
    server.configure(archive::SETTINGS).expect("configure");
    restart();
    let own = "SET replication_unlogged_tables = local; CREATE UNLOGGED TABLE own AS SELECT 1; CREATE TABLE steps (n int PRIMARY KEY)";
    group.execute(3, own);
    base_backup(server, "old", &[]).expect("a backup");
    group.execute(3, "INSERT INTO steps VALUES (1)");
    let shared = timeline(group.member(1).expect("member"));
    assert_eq!(timeline(server), shared);

    std::fs::write(server.data.join("pg_group/new_timeline"), "").expect("write");
    restart();
    let own = timeline(server);
    assert!(own > shared + 1000, "{own}");
    group.await_value(server, "SELECT count(*) FROM own", 1);
    group.execute(3, "INSERT INTO steps VALUES (2)");
    restart();
    assert_eq!(timeline(server), own);
    await_archived(server);

    let steps = "SELECT count(*) FROM steps";
    assert_eq!(restored_value(server, "old", "", "app", steps), 1);
    let beyond = format!("recovery_target_timeline = {own}");
    assert_eq!(restored_value(server, "old", &beyond, "app", steps), 2);
}
