//! pgbench and other loads on all members at the same time.

use local_group::server::wait_for;
use std::collections::BTreeSet;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use support::{
    Stop, TIMEOUT, TestGroup, group, group_with, options, scale, serialization, until_committed,
};

/// pgbench on each of the given members at once; every client must end well. It retries only
/// what a fault explains.
pub fn pgbench(group: &TestGroup, members: &[usize], seconds: u32, arguments: &[&str]) {
    let children: Vec<_> = members
        .iter()
        .map(|number| {
            let server = group.member(*number).expect("member");
            let child = server
                .program("pgbench")
                .args([
                    "-n",
                    "-T",
                    &seconds.to_string(),
                    "--max-tries=0",
                    "--verbose-errors",
                    "-h",
                    "127.0.0.1",
                    "-U",
                    "postgres",
                ])
                .args(["-p", &server.port.to_string()])
                .args(arguments)
                .arg(&group.database)
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped())
                .spawn()
                .expect("pgbench");
            (*number, child)
        })
        .collect();
    for (number, child) in children {
        let output = child.wait_with_output().expect("pgbench ends");
        let text = format!(
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        assert!(
            output.status.success(),
            "pgbench on member {number}: {text}"
        );
        assert!(
            !text.contains("number of transactions actually processed: 0"),
            "pgbench on member {number} did nothing: {text}"
        );
        let errors = text.lines().filter_map(|line| line.split_once("ERROR:  "));
        for message in BTreeSet::from_iter(errors.map(|(_, message)| message)) {
            let verdict = serialization::judge(message, number, &group.dir);
            verdict.unwrap_or_else(|fault| panic!("pgbench: {fault}: {message}"));
        }
    }
}

#[test]
fn pgbench_on_all_members_ends_identical() {
    let mut options = options(3);
    options.pgbench_scale = Some(1);
    let group = group_with("pgbench", options, "");
    pgbench(&group, &[1, 2, 3], 8 * scale(), &["-c", "4"]);
    pgbench(&group, &[1, 2, 3], 5, &["-c", "4", "-N", "-M", "prepared"]);
    assert!(group.assert_identical() > 100_000);
    // TPC-B's own invariant, on each member.
    for member in 1..=3 {
        let mut client = group.client(member);
        let row = client
            .query_one(
                "SELECT (SELECT sum(abalance) FROM pgbench_accounts)::int8, (SELECT sum(delta) FROM pgbench_history)::int8, (SELECT count(*) FROM pgbench_history)",
                &[],
            )
            .expect("sums");
        assert_eq!(
            row.get::<_, i64>(0),
            row.get::<_, i64>(1),
            "member {member}"
        );
        assert!(row.get::<_, i64>(2) > 0);
    }
}

#[test]
fn a_hot_row_updated_from_all_members_counts_exactly() {
    support::share_group();
    const EACH: i64 = 150;
    let group = group(
        "hotrow",
        3,
        "CREATE TABLE hot (id int4 PRIMARY KEY, n int8); INSERT INTO hot VALUES (1, 0);",
    );
    let retries: u32 = std::thread::scope(|scope| {
        let workers: Vec<_> = (1..=3)
            .flat_map(|member| (0..2).map(move |_| member))
            .map(|member| {
                let mut client = group.client(member);
                scope.spawn(move || {
                    let mut retries = 0;
                    for _ in 0..EACH {
                        retries += until_committed(&mut client, |t| {
                            t.execute("UPDATE hot SET n = n + 1 WHERE id = 1", &[])
                                .map(drop)
                        })
                        .expect("only conflicts");
                    }
                    retries
                })
            })
            .collect();
        workers.into_iter().map(|w| w.join().expect("worker")).sum()
    });
    group.assert_identical();
    for member in 1..=3 {
        let n: i64 = group
            .client(member)
            .query_one("SELECT n FROM hot", &[])
            .expect("n")
            .get(0);
        assert_eq!(n, 6 * EACH, "member {member}, after {retries} retries");
    }
}

#[test]
fn sessions_pause_while_a_member_falls_behind() {
    // It is slow where a session has an advisory lock.
    let group = group(
        "pressure",
        3,
        "CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t SELECT i, 0 FROM generate_series(1, 1000) i;
         CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             IF EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory') THEN PERFORM pg_sleep(0.05); END IF; RETURN NEW; END $$;
         CREATE TRIGGER slow BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION slow(); ALTER TABLE t ENABLE ALWAYS TRIGGER slow",
    );
    let mut holder = group.client(3);
    let hold = "SELECT pg_advisory_lock(1)";
    holder.batch_execute(hold).expect(hold);
    let over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = Stop(&over);
        for writer in 0..4 {
            let (mut client, over) = (group.client(1), &over);
            scope.spawn(move || {
                for n in 0.. {
                    let id = 1 + writer * 250 + n % 250;
                    let update = "UPDATE t SET v = v + 1 WHERE id = $1";
                    client.execute(update, &[&id]).expect(update);
                    if over.load(Relaxed) {
                        break;
                    }
                }
            });
        }
        let pauses = "SELECT least(count(*), 1) FROM pg_stat_activity WHERE wait_event = 'ReplicationThrottle'";
        let first = group.member(1).expect("member");
        group.await_value(first, pauses, 1);
        group.execute(1, "ALTER SYSTEM SET replication_max_lag = '1s'");
        group.execute(1, "SELECT pg_reload_conf()");
        // The member applies 20 transactions a second. Without a limit, the writers make thousands.
        let mut client = group.client(1);
        let mut total = || {
            client
                .query_one("SELECT sum(v) FROM t", &[])
                .expect("a sum")
                .get::<_, i64>(0)
        };
        let (mut third, mut last) = (group.client(3), (total(), 0));
        let keeps_up = wait_for(TIMEOUT, || {
            let shown: i64 = third
                .query_one("SELECT sum(v) FROM t", &[])
                .expect("a sum")
                .get(0);
            if shown < last.1 + 20 {
                return None;
            }
            let (made, applied) = (total() - last.0, shown - last.1);
            last = (last.0 + made, shown);
            (made <= applied).then_some(())
        });
        keeps_up.expect("the backlog stops growing");
    });
    drop(holder);
    group.assert_identical();
}
