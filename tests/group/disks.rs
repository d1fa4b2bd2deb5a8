//! A member whose disk is full or stands still says so, ends its commits, and goes on afterwards.

use crate::health::Health;
use local_group::server::{StopMode, wait_for};
use postgres::error::SqlState;
use std::process::Command;
use support::{Incident, TIMEOUT, TestGroup, await_state, group, group_with, incidents, options};

const TABLES: &str = "CREATE TABLE t (id int4 PRIMARY KEY)";

/// A file system of its own under the data directory of member 1, which leads.
struct Disk<'a>(&'a TestGroup);

impl<'a> Disk<'a> {
    fn run(&self, script: &str) -> bool {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", script])
            .env("DATA", &self.0.servers[0].data);
        shell
            .current_dir(&self.0.dir)
            .output()
            .is_ok_and(|output| output.status.success())
    }

    fn mount(group: &'a TestGroup) -> Option<Disk<'a>> {
        let disk = Disk(group);
        if !disk.run(
            "mkdir disk; truncate -s 300M image; mkfs.ext4 -q -m 0 image; mount -o loop image disk",
        ) {
            eprintln!("skipped: no loop device");
            return None;
        }
        group.servers[0].stop(StopMode::Fast).expect("stop");
        assert!(disk.run(r#"cp -a "$DATA" disk/data; mount --bind disk/data "$DATA""#));
        group.start(1);
        group.execute(1, "ALTER DATABASE app SET LEADER NUMBER 1");
        Some(disk)
    }
}

impl Drop for Disk<'_> {
    fn drop(&mut self) {
        self.run("mountpoint -q disk; fsfreeze -u disk");
        let _ = self.0.servers[0].kill();
        self.run(r#"mountpoint -q disk; umount -l "$DATA" || true; umount -l disk"#);
    }
}

fn assert_is_survived(group: &TestGroup, fault: &str, repair: &str) {
    let Some(disk) = Disk::mount(group) else {
        return;
    };
    let health = Health::of(group, 1);
    let mut client = group.client_with(1, "replication_commit_timeout", "'200ms'");
    // The next row then needs no new page.
    client
        .batch_execute("INSERT INTO t VALUES (1)")
        .expect("insert");
    assert_eq!(health.get("/writable").0, 200);
    assert!(disk.run(fault));

    let failure = await_state(&group.servers[0], "stalled").failure;
    assert!(failure.expect("a reason").contains("disk"));
    assert_eq!(
        (health.get("/writable").0, health.get("/readable").0),
        (503, 200)
    );
    let setting = group.client(1).query_one("SHOW transaction_read_only", &[]);
    assert_eq!(setting.expect("show").get::<_, &str>(0), "on");
    let error = client
        .batch_execute("INSERT INTO t VALUES (2)")
        .expect_err("no disk");
    assert_eq!(
        error.code(),
        Some(&SqlState::READ_ONLY_SQL_TRANSACTION),
        "{error:?}"
    );
    let detail = error.as_db_error().and_then(|e| e.detail());
    assert!(
        detail.is_some_and(|text| text.contains("disk")),
        "{error:?}"
    );
    let has_stepped_down =
        "SELECT count(*) FROM pg_stat_replication_health WHERE member_id <> 1 AND is_leader";
    group.await_value(&group.servers[1], has_stepped_down, 1);
    group.execute(2, "INSERT INTO t VALUES (3)");

    assert!(disk.run(repair));
    await_state(&group.servers[0], "online");
    client
        .batch_execute("INSERT INTO t VALUES (4)")
        .expect("insert");
    for server in &group.servers {
        group.await_value(server, "SELECT sum(id) FROM t", 1 + 3 + 4);
    }
}

#[test]
fn a_full_disk() {
    assert_is_survived(
        &group("full-disk", 3, TABLES),
        "cat /dev/zero >disk/fill || sync -f disk",
        "rm disk/fill",
    );
}

#[test]
fn a_disk_that_stands_still() {
    let group = group("frozen-disk", 3, TABLES);
    assert_is_survived(&group, "fsfreeze -f disk", "fsfreeze -u disk");
}

#[test]
fn fresh_statements_do_not_wait_for_a_disk_that_stands_still() {
    let group = group_with("frozen-disk-locks", options(3), TABLES);
    assert_is_survived(&group, "fsfreeze -f disk", "fsfreeze -u disk");
}

#[test]
fn the_consumer_of_a_failover_slot_leaves_a_member_whose_disk_stands_still() {
    let mut options = options(3);
    options.configuration += "wal_level = logical\n";
    let group = group_with("disk-slot", options, TABLES);
    let Some(disk) = Disk::mount(&group) else {
        return;
    };
    let online = "SELECT count(*) FROM pg_stat_replication_health WHERE state = 'online'";
    group.await_value(&group.servers[1], online, 3);
    group.execute(
        2,
        "SELECT pg_create_logical_replication_slot('s', 'test_decoding', failover => true)",
    );
    let mut command = group.servers[0].program("pg_recvlogical");
    command.args([
        "-d",
        &group.servers[0].url("app"),
        "-S",
        "s",
        "--start",
        "-n",
        "-f",
        "/dev/null",
    ]);
    let mut consumer = command.spawn().expect("a program");
    let held = "SELECT count(active_member_id) FROM pg_stat_replication_failover_slots";
    group.await_value(&group.servers[1], held, 1);
    assert!(disk.run("fsfreeze -f disk"));
    group.await_value(&group.servers[1], held, 0);
    let consumes =
        "SELECT (count(*) >= 0)::int4::int8 FROM pg_logical_slot_get_changes('s', NULL, NULL)";
    group.await_value(&group.servers[1], consumes, 1);
    assert!(disk.run("fsfreeze -u disk"));
    consumer
        .kill()
        .and_then(|()| consumer.wait())
        .expect("it ends");
}

#[test]
fn a_copy_that_does_not_fit_says_so_at_its_start() {
    let mut options = options(3);
    options.configuration += "replication_log_keep_size = 64MB\nreplication_compression = off\n";
    options.configuration += "allow_in_place_tablespaces = on\n";
    let tables = "CREATE TABLE t (v text); ALTER TABLE t ALTER v SET STORAGE external";
    let group = group_with("no-room-for-copy", options, tables);
    let Some(disk) = Disk::mount(&group) else {
        return;
    };
    // The room of another disk does not help.
    assert!(disk.run(r#"mkdir roomy; chown --reference="$DATA" roomy"#));
    let first = &group.servers[0];
    let location = group.dir.join("roomy");
    for member in &group.servers {
        let sql = match member.number {
            1 => format!("CREATE TABLESPACE roomy LOCATION '{}'", location.display()),
            _ => "CREATE TABLESPACE roomy LOCATION ''".to_owned(),
        };
        group.execute(member.number, &sql);
    }
    first.stop(StopMode::Fast).expect("stop");
    let mut client = group.client(2);
    let megabyte = "INSERT INTO t SELECT repeat('x', 1 << 17) FROM generate_series(1, 8)";
    for _ in 0..120 {
        client.batch_execute(megabyte).expect("rows");
    }
    let is_short = "SELECT count(*) FROM pg_stat_replication_log WHERE log_bytes < 100 << 20";
    for other in &group.servers[1..] {
        group.await_own(other, is_short, 1);
    }
    assert!(disk.run("fallocate -l $(($(df -m --output=avail disk | tail -1) - 100))M disk/fill"));
    group.declare(1, &[Incident::Failure, Incident::Resync]);
    group.start_quietly(1);
    let has_reason = || incidents::read(&first.log).find("MB are free beside the old data");
    wait_for(TIMEOUT, has_reason).unwrap_or_else(|| panic!("{}", first.log_tail(40)));
    first.stop(StopMode::Fast).expect("stop");
}
