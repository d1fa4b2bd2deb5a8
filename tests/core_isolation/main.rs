//! PostgreSQL's own isolation suite, its tester and its expected files, on a member that must ask
//! another one for its locks, or with `PGR_APART` on three. Speaks TAP. See `README.md`.

mod balancer;
#[path = "../core_regress/differences.rs"]
mod differences;
#[path = "../core_regress/placement.rs"]
mod placement;
#[path = "../core_regress/report.rs"]
mod report;
mod tester;

use balancer::Balancer;
use differences::Differences;
use placement::{HOME, Work};
use report::Report;
use std::time::Instant;
use support::TestGroup;
use support::wanted;
use tester::Tester;

/// A specification names it.
const DATABASE: &str = "isolation_regression";

/// The tester asks one member whether a session waits.
const IS_BLOCKED: &str = "
ALTER FUNCTION pg_isolation_test_session_is_blocked RENAME TO is_blocked_here;
CREATE FUNCTION pg_catalog.pg_isolation_test_session_is_blocked(int4, int4[]) RETURNS bool
RETURN is_blocked_here($1, $2) OR EXISTS (SELECT FROM pg_stat_get_replication_lock_waits() WHERE pid = $1 AND blocking_pid = ANY ($2))";

fn main() {
    let is_apart = std::env::var_os("PGR_APART").is_some();
    let group = start_group(is_apart);
    let (run, members) = match is_apart {
        true => ("apart", vec![1, 2, 3]),
        false => ("together", vec![placement::member()]),
    };
    let ports: Vec<u16> = members.iter().map(|m| group.servers[m - 1].port).collect();
    let balancer = is_apart.then(|| Balancer::start(ports.clone()));
    let port = balancer.as_ref().map_or(ports[0], |balancer| balancer.port);
    let tester = Tester::new(&group.dir);
    let mut differences = Differences::read("core_isolation/different", run);
    let (all, is_wanted) = (tester.schedule(), wanted::names());

    let mut report = Report::default();
    let before: Vec<Work> = members.iter().map(|m| Work::of(&group, *m)).collect();
    for name in all.iter().filter(|name| is_wanted(name)) {
        if report.skip_if_listed(name, include_str!("skipped.txt"))
            || is_apart && report.skip_if_listed(name, include_str!("skipped-apart.txt"))
        {
            continue;
        }
        group.await_locks_on(HOME);
        let start = Instant::now();
        if let Some(balancer) = &balancer {
            balancer.begin_at(name.len());
        }
        let difference = tester.difference(name, &tester.run(name, port, DATABASE));
        let outcome = differences.judge(name, &difference);
        let seconds = start.elapsed().as_secs_f64();
        if outcome.is_err() {
            renew_database(&group, is_apart);
        }
        report.add(name, outcome.map(|reason| report::remark(reason, seconds)));
    }
    let is_whole = all.iter().all(|name| is_wanted(name));
    // A few specifications alone may leave a member of three without work.
    if is_whole || !is_apart {
        for (member, before) in members.into_iter().zip(before) {
            let work = Work::of(&group, member).since(before);
            let place = if member == HOME { "leader" } else { "away" };
            let outcome = work.check_place(member).map(|()| work.to_string());
            report.add(&format!("member {member}: ran {place}"), outcome);
        }
    }
    report.finish();
    if is_whole {
        differences.assert_all_judged();
    }
    group.assert_identical();
}

fn start_group(is_apart: bool) -> TestGroup {
    let mut options = support::options(if is_apart { 3 } else { 2 });
    options.database = DATABASE.to_owned();
    // With autovacuum off, CREATE INDEX would not count the rows, and plans would differ.
    options.configuration +=
        "lc_messages = 'C'\nautovacuum_naptime = 1d\nmax_prepared_transactions = 20\n";
    let init = if is_apart { IS_BLOCKED } else { "" };
    let group = support::group_with("core-isolation", options, init);
    group.keep_locks_on(HOME);
    group
}

/// A specification that fails may leave sessions and tables behind.
fn renew_database(group: &TestGroup, is_apart: bool) {
    let home = group.member(HOME).expect("member");
    for sql in [
        format!("DROP DATABASE {DATABASE} WITH (FORCE)"),
        format!("CREATE DATABASE {DATABASE}"),
    ] {
        (home.execute("postgres", "renewing the database", &sql)).unwrap_or_else(|e| panic!("{e}"));
    }
    if is_apart {
        group.execute(HOME, IS_BLOCKED);
    }
}
