//! A commit has one time on all members, and a restore gives the same rows from each.

use super::{number, on_each, run, text, whole};
use local_group::server::{StopMode, wait_closely, wait_for};
use postgres::Client;
use std::process::Command;
use support::archive::{self, await_archived, base_backup, restored_value};
use support::{TIMEOUT, TestGroup};

const ITEMS: &str = "CREATE TABLE items (id int4 PRIMARY KEY)";
const COUNT: &str = "SELECT count(*) FROM items";
/// A prepared transaction counts as a thousand rows.
const RESTORED: &str =
    "SELECT count(*) + 1000 * (SELECT count(*) FROM pg_prepared_xacts) FROM items";
const TIMES: &str = "SELECT array_agg(pg_xact_commit_timestamp(xmin) ORDER BY id) FROM items";
const DAY: u32 = 86_400;

/// Inserts each row by itself. Returns the GID of the last one, and a time after it.
fn insert(group: &TestGroup, member: usize, ids: std::ops::Range<i32>) -> (i64, String) {
    let mut client = group.client(member);
    for id in ids {
        run(&mut client, &format!("INSERT INTO items VALUES ({id})"));
    }
    let gid = number(&mut client, "current_setting('replication_last_gid')");
    (gid, text(&mut client, "clock_timestamp()"))
}

#[test]
fn a_restore_has_the_same_rows_from_a_member_that_was_away() {
    let configuration = format!("{}max_prepared_transactions = 2\n", archive::SETTINGS);
    let group = whole("times-restore", 3, &configuration, ITEMS);
    group.execute(1, "CREATE EXTENSION injection_points");
    let [present, away] = [1, 3].map(|member| group.member(member).expect("member"));
    base_backup(present, "present", &[]).expect("a backup");
    base_backup(away, "away", &[]).expect("a backup");
    away.stop(StopMode::Fast).expect("stop");
    let (gid, time) = insert(&group, 1, 0..40);
    insert(&group, 2, 40..79);
    group.execute(
        1,
        "BEGIN; INSERT INTO items VALUES (-1); PREPARE TRANSACTION 'p'",
    );
    let (_, undecided) = insert(&group, 2, 79..80);
    group.execute(1, "ROLLBACK PREPARED 'p'");
    group.start(3);
    assert_eq!(on_each(&group, COUNT), ["80"; 3]);

    // The member commits and aborts work of its own after the target, before it gets to a row.
    let point = "replication-apply";
    let mut own = super::watcher(&group, 3);
    let mut lagged = String::new();
    super::stop_at(&group, 3, point, || (_, lagged) = insert(&group, 1, 80..81));
    run(&mut own, "CREATE TEMP TABLE own ()");
    run(&mut own, "BEGIN; INSERT INTO own DEFAULT VALUES; ROLLBACK");
    super::go_on(&group, 3, point);
    insert(&group, 1, 81..82);
    assert_eq!(on_each(&group, COUNT), ["82"; 3]);
    for (server, backup) in [(present, "present"), (away, "away")] {
        await_archived(server);
        for (target, wanted) in [
            (format!("recovery_target_time = '{time}'"), 40),
            (format!("recovery_target_time = '{undecided}'"), 1080),
            (format!("recovery_target_time = '{lagged}'"), 81),
            (format!("recovery_target_gid = {gid}"), 40),
            (
                format!("recovery_target_gid = {gid}\nrecovery_target_inclusive = off"),
                39,
            ),
        ] {
            let settings = format!(
                "{target}\nrecovery_target_timeline = current\nrecovery_target_action = promote"
            );
            let found = restored_value(server, backup, &settings, "app", RESTORED);
            assert_eq!(found, wanted, "{backup}: {target}");
        }
    }
}

#[test]
fn a_restore_stops_at_a_local_commit_only_with_all_earlier_ones_of_the_group() {
    let group = whole("times-local", 3, archive::SETTINGS, ITEMS);
    group.execute(1, "CREATE EXTENSION injection_points");
    let server = group.member(3).expect("member");
    let mut creator = super::session(&group, 3, "SET replication_local_databases = own");
    run(&mut creator, "CREATE DATABASE own");
    let mut own = server.connect("own").expect("a login");
    base_backup(server, "backup", &[]).expect("a backup");
    let mut commit_own = || {
        let before = text(&mut own, "clock_timestamp()");
        run(&mut own, "SELECT pg_current_xact_id(), lo_create(0)");
        before
    };

    // The member is behind at the first two commits, but at the second only by a later row.
    let point = "replication-apply";
    super::stop_at(&group, 3, point, || drop(insert(&group, 1, 0..1)));
    let short = commit_own();
    super::go_on(&group, 3, point);
    assert_eq!(on_each(&group, COUNT), ["1"; 3]);
    let mut whole = String::new();
    super::stop_at(&group, 3, point, || {
        whole = text(&mut group.client(1), "clock_timestamp()");
        insert(&group, 1, 1..2);
    });
    commit_own();
    super::go_on(&group, 3, point);
    assert_eq!(on_each(&group, COUNT), ["2"; 3]);
    let current = commit_own();
    await_archived(server);

    let to = |time: &str| {
        format!(
            "recovery_target_time = '{time}'\nrecovery_target_timeline = current\nrecovery_target_action = promote"
        )
    };
    for (time, wanted) in [(&whole, 1), (&current, 2)] {
        assert_eq!(
            restored_value(server, "backup", &to(time), "app", COUNT),
            wanted
        );
    }
    let settings = format!("restore_command = 'cp ../archive/%f %p'\n{}", to(&short));
    let restored = archive::Restored::prepare(server, "backup", "recovery.signal", &settings);
    drop(restored.0.start(TIMEOUT));
    let refusal = || {
        restored
            .0
            .log_tail(30)
            .find("would end short of its target")
    };
    wait_for(TIMEOUT, refusal).unwrap_or_else(|| panic!("{}", restored.0.log_tail(30)));
    std::fs::remove_file(&restored.0.log).expect("its log");
}

#[test]
fn a_restore_refuses_a_target_among_transactions_that_were_committed_together() {
    let group = whole("times-together", 3, "wal_keep_size = 1GB\n", ITEMS);
    let server = group.member(3).expect("member");
    base_backup(server, "backup", &["--no-slot"]).expect("a backup");
    server.stop(StopMode::Fast).expect("stop");
    let (first, _) = insert(&group, 1, 0..1);
    let moments = Vec::from_iter((1..200).map(|id| insert(&group, 1, id..id + 1)));
    group.start(3);
    let versions = "SELECT count(DISTINCT xmin::text) || ' ' || md5(string_agg(xmin::text, '' ORDER BY id)) FROM items";
    let [one, _, three] = on_each(&group, versions);
    assert!(one.starts_with("200 ") && one == three, "{one}, {three}");
    let xid = text(&mut group.client(1), "pg_current_xact_id()");
    server.stop(StopMode::Fast).expect("stop");

    let wal = server.data.join("pg_wal");
    let files = std::fs::read_dir(&wal).expect("WAL").flatten();
    let names = files.filter_map(|file| file.file_name().into_string().ok());
    let own =
        Vec::from_iter(names.filter(|name| name.len() == 24 && !name.starts_with("00000001")));
    let logged = |name: &String| {
        let mut dump = Command::new(server.bin.join("pg_waldump"));
        let dump = dump
            .args(["-r", "Transaction"])
            .arg(wal.join(name))
            .output();
        String::from_utf8(dump.expect("pg_waldump").stdout).expect("text")
    };
    let logged = String::from_iter(own.iter().map(logged));
    assert!(logged.contains(&format!("gid {}", first + 199)), "{logged}");
    let has_record = |gid: i64| logged.contains(&format!("gid {gid}\n"));
    let inner = moments.iter().find(|(gid, _)| !has_record(*gid));
    let (gid, time) = inner.expect("a member that is behind commits transactions together");

    let together = "that this server committed together";
    for (target, words) in [
        (format!("gid = {gid}"), together),
        (format!("time = '{time}'"), together),
        (format!("xid = {xid}"), "cannot be a transaction ID of a"),
    ] {
        let settings = format!(
            "restore_command = 'cp {}/%f %p'\nrecovery_target_timeline = current\nhot_standby = off\nrecovery_target_{target}",
            wal.display()
        );
        let restored = archive::Restored::prepare(server, "backup", "recovery.signal", &settings);
        // With hot_standby off, it may count as started before it fails.
        drop(restored.0.start(TIMEOUT));
        let refusal = || restored.0.log_tail(30).find(words);
        wait_for(TIMEOUT, refusal).unwrap_or_else(|| panic!("{}", restored.0.log_tail(30)));
        std::fs::remove_file(&restored.0.log).expect("its log");
    }
}

/// Starts a member that is stopped, with a clock that is ahead. Returns its first session.
pub(super) fn start_ahead(group: &TestGroup, member: usize, seconds: u32) -> Client {
    let (server, library) = (
        group.member(member).expect("member"),
        group.dir.join("clock.so"),
    );
    let source = support::checkout().join("tests/group/one_server/clock.c");
    let mut compiler = Command::new("cc");
    compiler.arg(format!("-DAHEAD={seconds}"));
    compiler.args(["-shared", "-fPIC", "-Wall", "-Werror", "-o"]);
    assert!(
        compiler
            .args([&library, &source])
            .status()
            .expect("cc")
            .success()
    );
    let mut start = server.account.command("env", &server.data);
    start.arg(format!("LD_PRELOAD={}", library.display()));
    start
        .arg(server.bin.join("pg_ctl"))
        .args(["start", "-s", "-D"])
        .arg(&server.data);
    assert!(
        start
            .arg("-l")
            .arg(&server.log)
            .status()
            .expect("pg_ctl")
            .success()
    );
    let is_open = || server.connect("app").ok();
    wait_closely(TIMEOUT, is_open).expect("it opens")
}

#[test]
fn times_rise_with_the_order_although_a_clock_is_wrong() {
    let configuration =
        "track_commit_timestamp = on\nwal_level = logical\nmax_prepared_transactions = 2\n";
    let group = whole("times-clock", 3, configuration, ITEMS);
    let stop = |member| {
        group
            .member(member)
            .expect("member")
            .stop(StopMode::Fast)
            .expect("stop")
    };
    stop(2);
    run(&mut start_ahead(&group, 2, DAY), "CREATE TABLE first ()");

    let slot = "SELECT FROM pg_create_logical_replication_slot('s', 'test_decoding', true)";
    let mut decoders = [1, 3].map(|member| super::session(&group, member, slot));
    let (_, before) = insert(&group, 1, 0..1);
    let is_fast = format!("now() > '{before}'::timestamptz + '23h'");
    assert_eq!(on_each(&group, &is_fast), ["false", "true", "false"]);
    for (id, member) in (1..).zip([2, 1, 2, 3]) {
        insert(&group, member, id..id + 1);
    }
    group.execute(
        1,
        "BEGIN; INSERT INTO items VALUES (5); PREPARE TRANSACTION 'p'",
    );
    group.execute(2, "COMMIT PREPARED 'p'");
    let (_, after) = insert(&group, 3, 6..7);

    let [times, rest @ ..] = on_each(&group, TIMES);
    assert_eq!(rest, [times.as_str(); 2]);
    let rise = format!(
        "SELECT bool_and(time > earlier) AND max(time) < '{after}' FROM
         (SELECT time, lag(time) OVER (ORDER BY nth) AS earlier FROM unnest('{times}'::timestamptz[]) WITH ORDINALITY u(time, nth)) t"
    );
    assert_eq!(text(&mut group.client(1), &rise), "true", "{times}");
    let decoded = "SELECT array_agg(substring(data FROM 'at (.*)\\)')::timestamptz)
        FROM pg_logical_slot_get_changes('s', NULL, NULL, 'include-timestamp', 'on', 'skip-empty-xacts', 'on')
        WHERE data LIKE 'COMMIT%'";
    for decoder in &mut decoders {
        assert_eq!(text(decoder, decoded), times);
    }

    // Only member 1 can tell it what the clock of member 3 shows.
    stop(3);
    stop(2);
    let mut ahead = start_ahead(&group, 2, DAY);
    run(&mut ahead, "INSERT INTO items VALUES (7)");
    let target = "SELECT pg_replication_now() BETWEEN pg_xact_commit_timestamp(xmin) AND now() - interval '23h'
        AND (SELECT majority_time < now() - interval '23h' FROM pg_stat_get_replication_clock())
        FROM items WHERE id = 7";
    assert_eq!(text(&mut ahead, target), "true");
    let is_past = "SELECT pg_xact_commit_timestamp(xmin) < now() + '1min' FROM items WHERE id = 7";
    assert_eq!(text(&mut group.client(1), is_past), "true");
}

#[test]
fn the_status_names_commit_times_that_have_run_ahead() {
    let group = whole("times-ahead", 2, "", ITEMS);
    let second = &group.servers[1];
    second.stop(StopMode::Fast).expect("stop");
    run(
        &mut start_ahead(&group, 2, DAY),
        "INSERT INTO items VALUES (1)",
    );
    second.stop(StopMode::Fast).expect("stop");
    group.start(2);
    let is_covered = "pg_replication_now() > now() + '23h'";
    assert_eq!(text(&mut group.client(1), is_covered), "true");
    let (is_sound, said) = crate::pgr_command::pgr(&group, &["status", "-D", "."], &[]);
    assert!(
        !is_sound && said.contains("commit times are 23 h ahead"),
        "{said}"
    );
}

#[test]
fn a_restore_to_just_before_the_drop_of_a_database_has_it() {
    let group = whole("times-drop", 3, archive::SETTINGS, ITEMS);
    group.execute(1, "CREATE DATABASE shop");
    run(
        &mut super::connect(&group, 1, "shop"),
        "CREATE TABLE items AS SELECT 1",
    );
    let server = group.member(3).expect("member");
    let mut own = super::session(&group, 3, "SET replication_local_databases = own");
    run(&mut own, "CREATE DATABASE own");
    run(
        &mut super::connect(&group, 3, "own"),
        "CREATE TABLE items AS SELECT 1",
    );
    let (gid, _) = insert(&group, 3, 0..1);
    base_backup(server, "backup", &[]).expect("a backup");
    let time = text(&mut group.client(3), "pg_replication_now()");
    group.execute(1, "DROP DATABASE shop");
    insert(&group, 3, 1..2);
    let later = text(&mut own, "pg_replication_now()");
    run(&mut own, "DROP DATABASE own");
    insert(&group, 3, 2..3);
    await_archived(server);
    for (target, database) in [
        (format!("time = '{time}'"), "shop"),
        (format!("gid = {gid}"), "shop"),
        (format!("time = '{later}'"), "own"),
    ] {
        let settings = format!(
            "recovery_target_{target}\nrecovery_target_timeline = current\nrecovery_target_action = promote"
        );
        assert_eq!(
            restored_value(server, "backup", &settings, database, COUNT),
            1,
            "{target}"
        );
    }
}
