//! Under a CPU quota, committed sessions go on one after the other.

#[path = "../../bench/cpu_quota.rs"]
#[expect(dead_code, reason = "the benchmarks use the rest")]
mod cpu_quota;

use crate::support::{PATIENCE, Stop, group_with, options};
use cpu_quota::Periods;
use postgres::Client;
use postgres_r::local_group::server::wait_for;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const SESSIONS: i32 = 6;
/// The load comes in waves, because a server that is throttled all the time holds nobody back. A wave and the pause
/// after it last for these numbers of the quota's periods.
const WAVE: Periods = Periods {
    throttled: 60,
    free: 20,
};

/// Each client updates a row of its own until `wait` returns. Returns the number of commits.
fn commits_during(clients: &mut [Client], wait: impl FnOnce()) -> i64 {
    let stop = AtomicBool::new(false);
    let work = |client: &mut Client, id: i32| {
        let update = format!("UPDATE t SET commits = commits + 1 WHERE id = {id}");
        let mut commits = 0;
        while !stop.load(Relaxed) {
            client.batch_execute(&update).expect("a commit");
            commits += 1;
        }
        commits
    };
    std::thread::scope(|scope| {
        let stop = Stop(&stop);
        let sessions =
            (clients.iter_mut().zip(1..)).map(|(c, id)| scope.spawn(move || work(c, id)));
        let sessions = Vec::from_iter(sessions);
        wait();
        drop(stop);
        (sessions.into_iter().map(|s| s.join().expect("a session"))).sum()
    })
}

#[test]
fn a_session_goes_on_when_another_commits_or_stays_away_for_too_long() {
    // The control group can be removed only when its processes are gone.
    let quota;
    let mut options = options(3);
    options.configuration +=
        "\nreplication_commit_delay = 100ms\nlog_min_messages = notice\nlog_line_prefix = '%b '\n";
    let tables = format!(
        "CREATE EXTENSION injection_points;
         CREATE TABLE t (id int4 PRIMARY KEY, commits int8); INSERT INTO t SELECT generate_series(1, {SESSIONS}), 0"
    );
    let group = group_with("admission", options, &tables);
    let first = group.member(1).expect("member");
    quota = cpu_quota::for_servers(0.1, [first].into_iter());
    let quota = match &quota {
        Ok(quota) => quota,
        Err(why) => return eprintln!("admission control was not tested: {why}"),
    };
    let attach = "SELECT injection_points_attach('replication-admitted', 'notice')";
    group.execute(1, attach);

    let await_periods = |kind: fn(Periods) -> u64| {
        let count = || kind(quota.periods().expect("statistics"));
        let goal = count() + kind(WAVE);
        wait_for(PATIENCE, || (count() >= goal).then_some(())).expect("periods");
    };
    let has_admitted = |process: &str| {
        let line = format!("{process} NOTICE:  notice triggered for injection point");
        (std::fs::read_to_string(&first.log).expect("its log")).contains(&line)
    };
    let mut clients = Vec::from_iter((0..SESSIONS).map(|_| group.client(1)));
    let mut acknowledged = 0;
    let mut silent = vec!["client backend", "coordinator"];
    let admitted = wait_for(PATIENCE, || {
        acknowledged += commits_during(&mut clients, || await_periods(|p| p.throttled));
        await_periods(|p| p.free);
        silent.retain(|process| !has_admitted(process));
        silent.is_empty().then_some(())
    });
    assert!(admitted.is_some(), "no session was let in by {silent:?}");
    group.assert_identical();
    group.await_value(first, "SELECT sum(commits)::int8 FROM t", acknowledged);
}
