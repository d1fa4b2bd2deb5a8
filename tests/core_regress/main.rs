//! PostgreSQL's own regression suites, with unchanged expected files, on a member of a group that
//! must ask another one for its locks. Speaks TAP. See `README.md`.

mod differences;
#[path = "../random/members/mod.rs"]
#[allow(dead_code)]
mod members;
mod others;
mod pg_regress;
mod placement;
mod report;
mod suites;

use differences::Differences;
use local_group::{LocalGroup, verify};
use members::Checked;
use members::checks::{self, Check};
use others::Others;
use pg_regress::PgRegress;
use placement::{HOME, Work};
use report::Report;
use std::path::PathBuf;
use std::time::Instant;
use suites::{CORE, Suite};
use support::wanted;
use support::{TIMEOUT, TestGroup};

const SKIPPED: &str = include_str!("skipped.txt");

const DATABASE: &str = "regression";

/// pg_regress makes its database with these settings.
const SETTINGS: &str = "ALTER DATABASE regression SET lc_messages TO 'C';
    ALTER DATABASE regression SET lc_monetary TO 'C';
    ALTER DATABASE regression SET lc_numeric TO 'C';
    ALTER DATABASE regression SET lc_time TO 'C';
    ALTER DATABASE regression SET bytea_output TO 'hex';
    ALTER DATABASE regression SET timezone_abbreviations TO 'Default';";

/// Plans depend on how far COPY extends a table, which depends on the buffers of each backend. So
/// there are as many as initdb gives. The scripts of dblink and postgres_fdw connect to their own
/// server by the default folder of sockets.
const CONFIGURATION: &str =
    "max_prepared_transactions = 2\nshared_buffers = 128MB\nunix_socket_directories = '/tmp'\n";

/// A line of a schedule with so many commits must show by itself where it ran.
const LINE_COMMITS_MIN: i64 = 200;

fn main() {
    let mut suites = Suite::all(&tree("PGR_SOURCE", "build/src"));
    if let Ok(names) = std::env::var("PGR_SUITE") {
        let is_named = |s: &Suite, name: &str| name == s.name || name == "contrib" && s.is_module();
        for name in names.split(',') {
            assert!(
                suites.iter().any(|s| is_named(s, name)),
                "there is no suite {name}"
            );
        }
        suites.retain(|suite| names.split(',').any(|name| is_named(suite, name)));
    }
    if let Ok(tenth) = std::env::var("PGR_TENTH")
        && suites.len() > 1
    {
        let tenth = tenth.parse().expect("PGR_TENTH is a number");
        suites = Vec::from_iter(suites.into_iter().skip(tenth).step_by(10));
    }
    let is_wanted = wanted::names();
    suites.retain_mut(|suite| suite.keep(&is_wanted));
    let mut report = Report::default();
    for Suite { name, groups, .. } in &mut suites {
        let mut skips = |script| report.skip_if_listed(&format!("{name}/{script}"), SKIPPED);
        groups
            .iter_mut()
            .for_each(|group| group.retain(|script| !skips(script.clone())));
        groups.retain(|group| !group.is_empty());
    }
    suites.retain(|suite| !suite.groups.is_empty());

    suites.sort_by_key(|suite| (suite.name != CORE, suite.configuration.clone()));
    for alike in suites.chunk_by(|a, b| a.configuration == b.configuration) {
        let group = start_group(&alike[0].configuration);
        for (number, suite) in alike.iter().enumerate() {
            if number > 0 {
                renew_database(&group);
            }
            run(suite, &group, &mut report);
        }
    }
    report.finish();
}

/// A tree of the build, from the environment or below the checkout.
fn tree(variable: &str, default: &str) -> PathBuf {
    std::env::var_os(variable).map_or_else(|| support::checkout().join(default), PathBuf::from)
}

fn start_group(configuration: &str) -> TestGroup {
    let mut options = support::options(3);
    options.database = DATABASE.to_owned();
    options.configuration += CONFIGURATION;
    options.configuration += configuration;
    let group = support::group_with("core-regress", options, SETTINGS);
    group.keep_locks_on(HOME);
    group
}

fn renew_database(group: &TestGroup) {
    let home = group.member(HOME).expect("member");
    for sql in [
        "DROP DATABASE regression WITH (FORCE)",
        "CREATE DATABASE regression",
        SETTINGS,
    ] {
        (home.execute("postgres", "renewing the database", sql)).unwrap_or_else(|e| panic!("{e}"));
    }
}

/// Makes what the scripts of a suite expect to find.
fn prepare(suite: &Suite, group: &TestGroup) {
    for extension in &suite.extensions {
        group.execute(HOME, &format!("CREATE EXTENSION {extension}"));
    }
    // Its connections name no user, so libpq takes the name of the server's account.
    let account = &group.servers[0].account.name;
    if suite.name == "dblink" && account != "postgres" {
        group.execute(HOME, &format!("CREATE ROLE \"{account}\" SUPERUSER LOGIN"));
    }
    // It expects WAL to begin at 16 MB, but segments are small here.
    if suite.name == "test_decoding" {
        let sql =
            "SELECT pg_create_restore_point('p'), pg_switch_wal() FROM generate_series(1, 16)";
        group.execute(placement::member(), sql);
    }
}

fn run(suite: &Suite, group: &TestGroup, report: &mut Report) {
    let (name, member) = (&suite.name, placement::member());
    let server = group.member(member).expect("member");
    let objects = tree("PGR_OBJECTS", "build/obj-check");
    let pg_regress = PgRegress::new(suite, server, &group.dir, &objects);
    let place = if member == HOME { "leader" } else { "away" };
    let mut differences = Differences::read(&format!("core_regress/different/{name}"), place);
    let seed = std::env::var("SEED").ok();
    let seed = seed.map(|seed| seed.parse().expect("SEED is a number"));
    let seed = seed.or((name == CORE).then_some(1));
    let mut others = seed.map(|seed| Others::new(group, member, seed));
    prepare(suite, group);

    let before = Work::of(group, member);
    let mut place_of_lines = Ok(());
    for scripts in &suite.groups {
        group.await_locks_on(HOME);
        let before_line = Work::of(group, member);
        for (script, outcome) in scripts.iter().zip(pg_regress.run(scripts, DATABASE)) {
            let outcome = outcome.and_then(|outcome| {
                let reason = differences.judge(script, &outcome.difference)?;
                Ok(report::remark(reason, outcome.seconds))
            });
            report.add(&format!("{name}/{script}"), outcome);
        }
        let work = Work::of(group, member).since(before_line);
        println!("# {work}");
        if work.commits >= LINE_COMMITS_MIN {
            let place = work.check_place(member);
            place_of_lines = place_of_lines.and(place.map_err(|e| format!("{e} in {scripts:?}")));
        }
        if let Some(others) = &mut others {
            (others.add_past()).unwrap_or_else(|e| panic!("after {scripts:?}: {e}"));
        }
    }
    let work = Work::of(group, member).since(before);
    let outcome = place_of_lines.and(work.check_place(member));
    let outcome = outcome.map(|()| work.to_string());
    report.add(&format!("{name}: ran {place}"), outcome);
    if suite.is_whole {
        differences.assert_all_judged();
    }
    check_members(suite, group, report);
}

fn check_members(suite: &Suite, group: &TestGroup, report: &mut Report) {
    // All checks take longer than the scripts of most modules.
    let checks: &[Check] =
        if suite.is_module() && std::env::var_os("PGR_TEST_EVERY_CHECK").is_none() {
            &[("verify", verify_database), ("health", checks::healthy)]
        } else {
            // The scripts of amcheck may have left the extension in another schema.
            group.execute(HOME, "DROP EXTENSION IF EXISTS amcheck CASCADE");
            group.execute(HOME, checks::SETUP);
            &checks::ALL
        };
    (group.wait_in_step(TIMEOUT)).unwrap_or_else(|e| panic!("{e}"));
    for (name, check) in checks {
        let start = Instant::now();
        let outcome = check(group).map(|()| report::remark(None, start.elapsed().as_secs_f64()));
        report.add(&format!("{}: afterwards: {name}", suite.name), outcome);
    }
}

/// `pgr verify` finds no difference in the database of the scripts.
fn verify_database(group: &LocalGroup) -> Checked {
    let report = verify::verify_except(group, &["postgres", "template1"], TIMEOUT);
    let report = report.map_err(|e| e.to_string())?;
    let complaints = [report.unreached, report.differences].concat();
    match complaints.is_empty() {
        true => Ok(()),
        false => Err(complaints.join("\n")),
    }
}
