//! A parallel dump, whose connections go to different members.

use crate::haproxy::HaProxy;
use local_group::server::wait_for;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use support::{Stop, TIMEOUT, TestGroup, group};

const TABLES: u32 = 6;

/// Moves money between tables on a member, whenever that is up.
fn transfer(group: &TestGroup, member: usize, stop: &AtomicBool, commits: &AtomicU32) {
    let server = group.member(member).expect("member");
    let connect = || match stop.load(SeqCst) {
        true => Some(None),
        false => server.connect(&group.database).ok().map(Some),
    };
    while let Some(mut client) = wait_for(TIMEOUT, connect).flatten() {
        for from in (1..TABLES).cycle().take_while(|_| !stop.load(SeqCst)) {
            let to = from + 1;
            let sql = format!("UPDATE t{from} SET n = n - 1; UPDATE t{to} SET n = n + 1");
            if client.batch_execute(&sql).is_err() {
                break;
            }
            commits.fetch_add(1, SeqCst);
        }
    }
}

/// The balances in a dump, or what pg_dump says.
fn dump(group: &TestGroup, port: u16) -> Result<Vec<i64>, String> {
    let folder = group.dir.join("dump");
    let _ = std::fs::remove_dir_all(&folder);
    let url = format!("host=127.0.0.1 port={port} user=postgres dbname=app");
    let mut command = group.servers[0].program("pg_dump");
    command.args(["-j4", "-Fd", "-Z0", "--no-sync", "-d", &url, "-f"]);
    let output = command.arg(&folder).output().expect("pg_dump");
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    let files = std::fs::read_dir(&folder).expect("a dump").flatten();
    let tables = files.filter(|file| file.file_name() != "toc.dat");
    let balance = |file: std::fs::DirEntry| {
        let rows = std::fs::read_to_string(file.path()).expect("rows");
        let row = rows.lines().next().expect("a row");
        row.parse().expect("a number")
    };
    Ok(tables.map(balance).collect())
}

#[test]
fn a_parallel_dump_is_consistent_or_fails_while_members_are_killed() {
    if !HaProxy::is_installed() {
        return eprintln!("skipped: HAProxy is not installed");
    }
    let table = |n| format!("CREATE TABLE t{n} AS SELECT 0::int8 n;");
    let group = &group("dump", 3, &String::from_iter((1..=TABLES).map(table)));
    let balancer = HaProxy::before(group);
    let (stop, commits) = (&AtomicBool::new(false), &AtomicU32::new(0));
    let checked = || {
        let before = commits.load(SeqCst);
        wait_for(TIMEOUT, || (commits.load(SeqCst) > before).then_some(())).expect("a commit");
        let balances = dump(group, balancer.port)?;
        assert_eq!(balances.len(), TABLES as usize);
        assert_eq!(balances.iter().sum::<i64>(), 0, "{balances:?}");
        assert!(balances.iter().any(|balance| *balance != 0));
        Ok::<(), String>(())
    };
    std::thread::scope(|scope| {
        let _stop = Stop(stop);
        for member in 1..=3 {
            scope.spawn(move || transfer(group, member, stop, commits));
        }
        (0..3).for_each(|_| checked().expect("a dump without a fault"));
        for server in &group.servers {
            let under_way = scope.spawn(checked);
            server.kill().expect("kill");
            drop(under_way.join().expect("a consistent dump, if any"));
            wait_for(TIMEOUT, || checked().ok()).expect("a dump of two members");
            group.start(server.number);
        }
    });
    group.assert_identical();
}
