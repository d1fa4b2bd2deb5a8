//! The quickest majority sets the pace, and a heartbeat is no progress.

use super::trips::trips;
use super::{TABLE, await_any, number, run, session, text, three, watcher};
use crate::health::Health;
use crate::pgr_command::{contains, pgr};
use local_group::server::wait_for;
use support::disk::MemberOnDisk;
use support::links::{Links, Trouble};
use support::{TIMEOUT, TestGroup, await_state};

const LEADER: &str = "SELECT max(member_id) FROM pg_stat_replication_health WHERE is_leader";
const LEASES: &str = "SELECT string_agg(coalesce(reason, 'yes'), ' ' ORDER BY member_id)
    FROM pg_stat_replication_leases";
const LARGE: &str = "INSERT INTO note SELECT md5(g::text) FROM generate_series(1, 500) g";
const NOTE: &str = "CREATE TABLE note (body text)";

fn set(group: &TestGroup, member: usize, name: &str, value: &str) {
    group.execute(member, &format!("ALTER SYSTEM SET {name} = {value}"));
    group.execute(member, "SELECT pg_reload_conf()");
}

/// Two members write in turns until a query has the wanted result. Now and then the remaining
/// member must see what they have written.
fn write_until(group: &TestGroup, writers: [usize; 2], query: &str, wanted: &str) {
    let mut clients = writers.map(|member| group.client(member));
    let mut reader = group.client(6 - writers[0] - writers[1]);
    let found = wait_for(TIMEOUT, || {
        let mut sum = 0;
        for at in [0, 1].repeat(5) {
            run(
                &mut clients[at],
                &format!("UPDATE t SET v = v + 1 WHERE id = {at} + 1"),
            );
            sum = number(&mut clients[at], "SELECT sum(v) FROM t");
        }
        assert_eq!(number(&mut reader, "SELECT sum(v) FROM t"), sum);
        (text(&mut clients[0], query) == wanted).then_some(())
    });
    found.unwrap_or_else(|| panic!("{query} is {}, not {wanted}", text(&mut clients[0], query)));
}

#[test]
fn a_distant_member_gives_its_lease_back_unless_a_setting_pins_it() {
    let Some(links) = Links::lay() else { return };
    let group = three("pace-lease", TABLE);
    let mut locker = session(&group, 3, "SELECT pg_advisory_lock(1)");
    write_until(&group, [1, 2], LEASES, "yes yes yes");
    links.trouble(Trouble::Far, 3);
    write_until(&group, [1, 2], LEASES, "yes yes late");

    let delay = "SELECT count(*) FROM pg_stat_replication_leases
        WHERE member_id = 3 AND delay_seconds > 0.03 AND promise_seconds >= delay_seconds AND late_fraction > 0.5";
    write_until(&group, [1, 2], delay, "1");
    let url = crate::pgr_command::all_servers(&group, "app");
    let (is_sound, status) = pgr(&group, &["status", &url], &[]);
    assert!(is_sound && status.contains("no:late"), "{status}");
    assert!(
        status.contains("member 3 has no read lease, because"),
        "{status}"
    );
    let part = r#"{"members": [{"member_id": 3, "has_lease": false, "lease_reason": "late"}]}"#;
    assert!(contains(
        &group,
        &pgr(&group, &["status", "--json", &url], &[]).1,
        part
    ));
    let metrics = Health::of(&group, 1).get("/metrics").1;
    let is_it = |line: &str| line.starts_with("postgres_r_member_no_lease{member_id=\"3\"");
    assert!(
        metrics
            .lines()
            .any(|line| is_it(line) && line.contains("late")),
        "{metrics}"
    );

    set(&group, 3, "replication_read_lease", "on");
    write_until(&group, [1, 2], LEASES, "yes yes yes");
    write_until(&group, [1, 2], delay, "1");
    let status = pgr(&group, &["status", &url], &[]).1;
    assert!(status.contains("commits wait for member 3"), "{status}");
    set(&group, 3, "replication_read_lease", "auto");
    write_until(&group, [1, 2], LEASES, "yes yes late");
    links.heal();
    write_until(&group, [1, 2], LEASES, "yes yes yes");
    assert_eq!(number(&mut locker, "pg_advisory_unlock(1)::int4"), 1);
    group.assert_identical();
}

#[test]
fn a_member_with_a_slow_disk_has_no_lease_until_that_is_quick_again() {
    let group = three("pace-disk", TABLE);
    let Some(members) = MemberOnDisk::restart_all(&group.servers) else {
        return;
    };
    let third = &members[2];
    write_until(&group, [1, 2], LEASES, "yes yes yes");
    third.slow_down();
    write_until(&group, [1, 2], LEASES, "yes yes late");
    third.heal();
    write_until(&group, [1, 2], LEASES, "yes yes yes");
    group.assert_identical();
}

#[test]
fn one_member_keeps_its_lease_although_all_have_turned_theirs_off() {
    let group = three("pace-off", TABLE);
    for member in [1, 2, 3] {
        set(&group, member, "replication_read_lease", "off");
    }
    write_until(
        &group,
        [2, 3],
        "SELECT count(*) FROM pg_stat_replication_leases WHERE reason = 'setting'",
        "2",
    );
    write_until(
        &group,
        [1, 2],
        "SELECT count(*) FROM pg_stat_replication_leases WHERE has_lease",
        "1",
    );
}

#[test]
fn a_batch_on_a_member_without_a_lease_asks_once_unless_it_waits() {
    let Some(links) = Links::lay() else { return };
    let group = three("pace-batch", TABLE);
    group.keep_locks_on(1);
    set(&group, 3, "replication_read_lease", "off");
    write_until(&group, [1, 2], LEASES, "yes yes setting");
    links.trouble(Trouble::Far, 3);
    let mut reader = session(&group, 3, "TABLE t");
    // Each question takes 120 ms.
    let batch = format!(
        "{} SELECT clock_timestamp() - now() < '12 s'",
        "SELECT FROM t;".repeat(200)
    );
    let mut last_value = |sql: &str| {
        let messages = reader.simple_query(sql).expect(sql);
        let mut rows = messages.iter().rev().filter_map(|message| match message {
            postgres::SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
            _ => None,
        });
        rows.next().expect("a row")
    };
    assert_eq!(last_value(&batch), "t");
    for round in 1..=3 {
        let mut writer = session(&group, 1, "SELECT pg_advisory_lock(1)");
        let waits = "SELECT count(*) FROM pg_stat_replication_lock_waits";
        let found = std::thread::scope(|scope| {
            scope.spawn(|| {
                await_any(&mut writer, waits);
                run(&mut writer, &format!("UPDATE t SET v = {round}"));
                run(&mut writer, "SELECT pg_advisory_unlock(1)");
            });
            last_value("TABLE t; SELECT pg_advisory_xact_lock(1); SELECT max(v) FROM t")
        });
        assert_eq!(found, round.to_string());
    }
}

#[test]
fn the_lead_leaves_a_distant_member_unless_it_was_chosen() {
    let Some(links) = Links::lay() else { return };
    let group = three("pace-lead", TABLE);
    group.execute(1, "ALTER DATABASE app SET LEADER NUMBER 1");
    links.trouble(Trouble::Far, 1);
    write_until(&group, [2, 3], LEASES, "late yes yes");
    assert_eq!(number(&mut group.client(2), LEADER), 1);
    for (member, priority) in [(2, "1"), (1, "2")] {
        set(&group, member, "replication_leader_priority", priority);
        write_until(&group, [2, 3], LEADER, &member.to_string());
    }
    for member in [2, 1] {
        set(&group, member, "replication_leader_priority", "0");
    }
    write_until(&group, [2, 3], &format!("({LEADER}) > 1"), "true");
    group.assert_identical();
}

#[test]
fn the_home_of_a_table_goes_to_neighbours_that_share_it() {
    let Some(links) = Links::lay() else { return };
    let group = three("pace-home", TABLE);
    group.execute(1, "ALTER DATABASE app SET LEADER NUMBER 1");
    links.trouble(Trouble::Far, 1);
    let mut clients = [2, 3].map(|member| group.client(member));
    let mut asks = |at: usize| {
        let before = trips(&mut clients[at]);
        run(
            &mut clients[at],
            &format!("BEGIN; UPDATE t SET v = 1 WHERE id = {at} + 1; ROLLBACK"),
        );
        trips(&mut clients[at]) > before
    };
    let mut busy = [2, 3].map(|member| (member, [(); 3].map(|()| group.client(member))));
    let is_over = std::sync::atomic::AtomicBool::new(false);
    let moved = std::thread::scope(|scope| {
        let all = busy.iter_mut().flat_map(|(_, clients)| clients);
        for (id, client) in (3..).zip(all) {
            let is_over = &is_over;
            scope.spawn(move || {
                while !is_over.load(std::sync::atomic::Ordering::Relaxed) {
                    run(client, &format!("UPDATE t SET v = v + 1 WHERE id = {id}"));
                }
            });
        }
        let moved = wait_for(TIMEOUT, || (!asks(0) || !asks(1)).then_some(()));
        is_over.store(true, std::sync::atomic::Ordering::Relaxed);
        moved
    });
    moved.expect("one of the two needs no round trip for a row");
}

/// Member 1 leads, and the network of the `bad` one has a trouble on some `ways`. Schema changes
/// and maintenance on a sound member must end, and a transaction there must keep its locks.
fn goes_on_without(name: &str, bad: usize, trouble: Trouble, ways: fn(usize, usize) -> bool) {
    let Some(links) = Links::lay() else { return };
    let group = three(name, &[TABLE, NOTE].concat());
    group.allow_lost_locks();
    group.execute(1, "ALTER DATABASE app SET LEADER NUMBER 1");
    group.execute(2, "CREATE TABLE kept AS SELECT 1 id");
    let mut holder = session(&group, 2, "BEGIN; UPDATE kept SET id = 2");
    let mut client = session(&group, 2, "SET statement_timeout = '60s'");
    links.trouble_ways(trouble, ways);
    for sql in [
        LARGE,
        "ALTER TABLE t ADD name text",
        "ANALYZE t",
        "CREATE INDEX CONCURRENTLY ON note (body)",
        "VACUUM t",
    ] {
        run(&mut client, sql);
    }
    run(&mut holder, "COMMIT");
    let is_away = format!(
        "SELECT count(*) FROM pg_stat_replication_leases WHERE member_id = {bad} AND NOT has_lease"
    );
    await_any(&mut watcher(&group, 2), &is_away);
    await_state(&group.servers[bad - 1], "no_quorum");
    await_any(&mut watcher(&group, bad), &is_away);
    links.heal();
    group.await_online(bad);
    group.assert_identical();
}

#[test]
fn a_member_whose_network_drops_large_packets_blocks_no_migration() {
    goes_on_without("pace-narrow", 3, Trouble::Narrow, |from, to| {
        from == 3 || to == 3
    });
}

#[test]
fn nor_does_a_leader_that_cannot_send_them() {
    goes_on_without("pace-narrow-out", 1, Trouble::Narrow, |from, _| from == 1);
}

#[test]
fn nor_does_a_leader_that_cannot_receive_them() {
    goes_on_without("pace-narrow-in", 1, Trouble::Narrow, |_, to| to == 1);
}

#[test]
fn nor_does_a_member_that_is_cut_off_from_the_leader_alone() {
    goes_on_without("pace-cut", 3, Trouble::Cut, |from, to| {
        from + to == 4 && from != to
    });
}

#[test]
fn two_followers_with_a_narrow_way_between_them_keep_their_locks() {
    let Some(links) = Links::lay() else { return };
    let group = three(
        "pace-followers",
        "CREATE TABLE t (id int4 PRIMARY KEY); CREATE TABLE kept (id int4)",
    );
    set(&group, 1, "replication_leader_priority", "1");
    // It becomes the home of the table.
    let mut home = group.client(3);
    let mut next = 0;
    wait_for(TIMEOUT, || {
        (0..20).for_each(|n| run(&mut home, &format!("INSERT INTO t VALUES ({next} - {n})")));
        next -= 20;
        let before = trips(&mut home);
        run(&mut home, "BEGIN; INSERT INTO t VALUES (1); ROLLBACK");
        (trips(&mut home) == before).then_some(())
    })
    .expect("the home moves");
    let mut holders = [2, 3].map(|n| session(&group, n, "BEGIN; INSERT INTO kept VALUES (1)"));
    links.trouble_ways(Trouble::Narrow, |from, to| (from, to) == (2, 3));
    let values = Vec::from_iter((1..=2000).map(|id| format!("({id})"))).join(",");
    group.execute(2, &format!("INSERT INTO t VALUES {values}"));
    let has_noticed = || {
        let log = group.servers[2].log_tail(200);
        log.contains("lost the connection with member 2")
            .then_some(())
    };
    wait_for(TIMEOUT, has_noticed).expect("the connection ends");
    group.execute(2, "ALTER TABLE t ADD name text");
    holders.iter_mut().for_each(|holder| run(holder, "COMMIT"));
    links.heal();
    group.assert_identical();
}

#[test]
fn a_large_transaction_on_thin_links_costs_nobody_its_locks() {
    let Some(links) = Links::lay() else { return };
    let group = three("pace-thin", NOTE);
    group.keep_locks_on(1);
    let mut client = session(&group, 2, "SELECT pg_advisory_lock(1)");
    links.trouble_ways(Trouble::Thin, |_, _| true);
    run(
        &mut client,
        "INSERT INTO note SELECT encode(sha512(g::text::bytea), 'base64') FROM generate_series(1, 70000) g",
    );
    assert_eq!(number(&mut client, "pg_advisory_unlock(1)::int4"), 1);
    links.heal();
    group.assert_identical();
}
