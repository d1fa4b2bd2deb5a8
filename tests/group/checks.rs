//! Members compare their rows, and one that differs takes no part any more.

use crate::pgr_command::{all_servers, pgr};
use local_group::Server;
use local_group::server::{StopMode, wait_for};
use local_group::status;
use support::{COMPARES_CHANGES, Incident, TIMEOUT, TestGroup, group_with, options};

const TABLES: &str = "CREATE TYPE colour AS ENUM ('red', 'blue');
    CREATE TABLE t (id int4 PRIMARY KEY, v text);
    CREATE TABLE \"Odd name\" (\"a b\" timestamptz, c money, d bytea, e interval, f float8, g colour, h regclass,
        i float8 GENERATED ALWAYS AS (1 / (f - 0.1)) VIRTUAL, j regrole, k aclitem[]);
    CREATE TABLE none ();
    CREATE MATERIALIZED VIEW seen AS SELECT * FROM t WITH NO DATA;
    INSERT INTO t SELECT i, 'planted ' || i FROM generate_series(1, 1000) i;
    INSERT INTO \"Odd name\" VALUES (now(), 1.5, '\\x00ff', '1 day 2 hours', 0.1, 'blue', 't');
    INSERT INTO none DEFAULT VALUES;";

/// Keeps a member with other rows in its failure.
const NO_COPIES: &str = "replication_resync = off\n";

fn checked_group(name: &str) -> TestGroup {
    configured("replication_check_interval = 1s\n", name)
}

fn configured(setting: &str, name: &str) -> TestGroup {
    let mut options = options(3);
    options.configuration.push_str(setting);
    group_with(name, options, TABLES)
}

fn log(server: &Server) -> String {
    std::fs::read_to_string(&server.log).expect("a log")
}

#[test]
fn names_in_another_encoding_are_compared() {
    let group = checked_group("checks-encodings");
    for encoding in ["LATIN1", "SQL_ASCII"] {
        let name = encoding.to_lowercase();
        let create =
            format!("CREATE DATABASE {name} TEMPLATE template0 ENCODING {encoding} LOCALE 'C'");
        group.execute(1, &create);
        // In these encodings, the byte is a letter.
        let tables = r#"DO $$ BEGIN EXECUTE format('CREATE TYPE %1$I AS (%1$I regclass);
            CREATE TABLE %2$I (%1$I int4 PRIMARY KEY, %2$I %1$I); INSERT INTO %2$I VALUES (1, ROW(1259))',
            E'gr\xf6\xdfe', E'b\xfccher,%2C'); END $$"#;
        (group.servers[0].execute(&name, "filling", tables)).expect("tables");
        let equal = "SELECT count(*) FROM pg_stat_replication_comparisons
            WHERE schemaname = 'public' AND was_equal";
        let is_compared = || {
            let count = local_group::group::query_one::<i64>(&group.servers[0], &name, equal);
            (count.ok()? == 1).then_some(())
        };
        wait_for(TIMEOUT, is_compared).expect(encoding);
    }
}

#[test]
fn all_tables_are_compared_while_they_are_written() {
    let group = checked_group("checks-equal");
    // A member's own settings change how values look.
    group.execute(
        2,
        "ALTER DATABASE app SET datestyle = 'German'; ALTER DATABASE app SET timezone = 'Asia/Tokyo'",
    );
    let mut round = 0;
    let compared = wait_for(TIMEOUT, || {
        round += 1;
        for number in 1..=3 {
            let sql = format!(
                "INSERT INTO t VALUES ({}, 'new')",
                1000 + 3 * round + number
            );
            group.execute(number, &sql);
        }
        let logs = group.running().map(log);
        let done = logs
            .filter(|log| log.contains("tables: 4 are equal"))
            .count();
        (done > 0).then_some(())
    });
    compared.expect("one member asks the others");
    let all: String = group.running().map(log).collect();
    assert!(all.contains("tables: 4 are equal, 0 differ"), "{all}");
    assert!(!all.contains("have different rows"), "{all}");
}

/// Changes a bit of a row in the file of a table on the last member, behind the server's back.
fn plant_bit_flip(group: &TestGroup) {
    let last = group.servers.last().expect("member");
    let file = "SELECT pg_relation_filepath('t')";
    let file: String = local_group::group::query_one(last, "app", file).expect("path");
    last.stop(StopMode::Fast).expect("stop");
    let data = last.data.display().to_string();
    last.run("planting", "pg_checksums", &["--disable", "-D", &data])
        .expect("pg_checksums");
    let path = last.data.join(file);
    let mut bytes = std::fs::read(&path).expect("a table's file");
    let planted = b"planted 500";
    let at = bytes.windows(planted.len()).position(|w| w == planted);
    bytes[at.expect("the row")] ^= 1;
    std::fs::write(&path, bytes).expect("write");
    last.start(TIMEOUT).expect("start");
}

#[test]
fn a_member_with_other_rows_leaves_until_it_has_a_new_copy() {
    let group = checked_group("checks-differ");
    group.servers[2].configure(NO_COPIES).expect("configure");
    group.declare(3, &[Incident::Failure]);
    plant_bit_flip(&group);
    let third = group.member(3).expect("member");
    let has_failed = || {
        let state = status::group_state(third).ok()?;
        (state.state == "failed").then_some(state)
    };
    wait_for(TIMEOUT, has_failed).expect("it is found");
    let failure = "the rows of table public.t differ from those of the other members";
    assert!(log(third).contains(failure), "{}", log(third));
    third.stop(StopMode::Immediate).expect("stop");
    third.start(TIMEOUT).expect("start");
    wait_for(TIMEOUT, has_failed).expect("a restart does not help");
    let copy = group.dir.join("copy").display().to_string();
    let refused = third.run(
        "copying it",
        "pg_basebackup",
        &["-D", &copy, "-d", &third.url("app")],
    );
    let refused = refused.expect_err("nobody copies wrong data").to_string();
    assert!(refused.contains("its data may be wrong"), "{refused}");
    group.execute(1, "INSERT INTO t VALUES (0, 'goes on')");
    for number in [1, 2] {
        let server = group.member(number).expect("member");
        assert!(!log(server).contains(failure));
    }
}

#[test]
fn status_reports_a_difference_that_no_majority_can_settle() {
    let mut options = options(2);
    options.configuration += "replication_check_interval = 1s\n";
    let group = group_with("checks-of-two", options, TABLES);
    let status = || pgr(&group, &["status", &all_servers(&group, "app")], &[]);
    let (is_sound, text) = status();
    assert!(is_sound, "{text}");
    plant_bit_flip(&group);
    let problem = "different rows in table public.t of database app";
    let found = wait_for(TIMEOUT, || {
        Some(status()).filter(|said| said.1.contains(problem))
    });
    assert!(!found.expect("it is found").0);

    group.execute(1, "TRUNCATE t");
    wait_for(TIMEOUT, || status().0.then_some(())).expect("the next comparison ends that");
}

#[test]
fn a_change_of_another_row_is_found_before_all_rows_are_read() {
    let group = configured(COMPARES_CHANGES, "checks-changes");
    group.servers[2].configure(NO_COPIES).expect("configure");
    group.declare(3, &[Incident::Failure]);
    plant_bit_flip(&group);
    let third = group.member(3).expect("member");
    let mut id = 500;
    let found = wait_for(TIMEOUT, || {
        let next = if id == 500 { 5000 } else { 500 };
        group.execute(2, &format!("UPDATE t SET id = {next} WHERE id = {id}"));
        id = next;
        let state = status::group_state(third).ok()?;
        (state.state == "failed").then_some(())
    });
    found.expect("it is found");
    let failure = "the rows of table public.t differ from those of the other members";
    assert!(log(third).contains(failure), "{}", log(third));
    let logs: String = group.running().map(log).collect();
    assert!(
        logs.contains("may have changed other rows on member"),
        "{logs}"
    );
    assert!(
        !logs.contains("tables: 4 are equal"),
        "all tables were read"
    );
}

#[test]
fn a_member_with_other_rows_takes_a_new_copy_by_itself() {
    let group = checked_group("checks-copy");
    group.allow_lost_locks();
    // Not all of its values can be read.
    group.execute(1, "DROP TABLE \"Odd name\"");
    let third = group.member(3).expect("member");
    third
        .configure("work_mem = '5MB'\n")
        .expect("a setting of its own");
    // Another database would be lost.
    group.local_database(3);
    plant_bit_flip(&group);
    let waits = "other databases, such as \"own\", which would be lost";
    wait_for(TIMEOUT, || log(third).contains(waits).then_some(())).expect("it waits");
    third
        .execute("postgres", "a database", "DROP DATABASE own")
        .expect("drop");

    group.await_resync(third, 4);
    group.execute(3, "INSERT INTO t VALUES (0, 'back')");
    group.assert_identical();
    let kept: String = group
        .client(3)
        .query_one("SHOW work_mem", &[])
        .expect("show")
        .get(0);
    assert_eq!(kept, "5MB");
    assert!(!third.data.join("pg_group/adopted").exists());
}
