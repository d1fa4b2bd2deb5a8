//! Under a CPU quota, committed sessions go on one after the other.

#[path = "../../bench/cpu_quota.rs"]
#[expect(dead_code, reason = "the benchmarks use the rest")]
mod cpu_quota;

use crate::support::{PATIENCE, Stop, group_with, options};
use postgres_r::local_group::server::wait_for;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

const SESSIONS: i32 = 6;
/// The load comes in waves, because a server that is throttled all the time holds nobody back.
const WAVE_MS: u128 = 900;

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
    if let Err(why) = &quota {
        return eprintln!("admission control was not tested: {why}");
    }
    let attach = "SELECT injection_points_attach('replication-admitted', 'notice')";
    group.execute(1, attach);

    let (stop, began) = (AtomicBool::new(false), Instant::now());
    let work = |id: i32| {
        let (mut client, mut commits) = (group.client(1), 0);
        while !stop.load(Relaxed) {
            if began.elapsed().as_millis() % WAVE_MS > WAVE_MS * 2 / 3 {
                (client.batch_execute("SELECT pg_sleep(0.3)")).expect("a pause");
            }
            let update = format!("UPDATE t SET commits = commits + 1 WHERE id = {id}");
            client.batch_execute(&update).expect("a commit");
            commits += 1;
        }
        commits
    };
    let await_admission_by = |process: &str| {
        let line = format!("{process} NOTICE:  notice triggered for injection point");
        let log = || std::fs::read_to_string(&first.log).expect("its log");
        wait_for(PATIENCE, || log().contains(&line).then_some(())).expect(process);
    };
    let acknowledged: i64 = std::thread::scope(|scope| {
        let stop = Stop(&stop);
        let sessions = Vec::from_iter((1..=SESSIONS).map(|id| scope.spawn(move || work(id))));
        await_admission_by("client backend");
        await_admission_by("coordinator");
        drop(stop);
        (sessions.into_iter().map(|s| s.join().expect("a session"))).sum()
    });
    group.assert_identical();
    group.await_value(first, "SELECT sum(commits)::int8 FROM t", acknowledged);
}
