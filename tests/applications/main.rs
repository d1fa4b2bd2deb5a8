//! Packages that others wrote, behind HAProxy, with no retry and no setting. See `README.md`.

mod ctids;
mod dump;
mod haproxy;
mod xids;

use haproxy::HaProxy;
use std::process::{Command, Stdio};
use support::installed::Installed;
use support::{TestGroup, group_with, options};

/// Where jobs and leaders leave their marks. The port tells the member.
const MARKS: &str =
    "CREATE TABLE mark (what text, number int4, port int4 DEFAULT inet_server_port())";

/// A script, on a new group behind a balancer.
struct Deployment {
    package: &'static str,
    script: &'static str,
    balancer: HaProxy,
    group: TestGroup,
}

impl Deployment {
    /// `None` if something is not installed.
    fn of(package: &'static str, script: &'static str) -> Option<Deployment> {
        if command(package, script).is_none() || !HaProxy::is_installed() {
            eprintln!("skipped: {package} or HAProxy is not installed");
            return None;
        }
        let options = options(3);
        let group = group_with(package, options, MARKS);
        let balancer = HaProxy::before(&group);
        Some(Deployment {
            package,
            script,
            balancer,
            group,
        })
    }

    /// Runs a step in so many processes at once. All must succeed. Returns what they print.
    fn run(&self, step: &str, processes: usize) -> String {
        let start = |_| {
            let mut command = command(self.package, self.script).expect("it is installed");
            command
                .arg(step)
                .env("PGHOST", "127.0.0.1")
                .env("PGPORT", self.balancer.port.to_string())
                .env("PGUSER", "postgres")
                .env("PGDATABASE", &self.group.database)
                .env("PYTHONDONTWRITEBYTECODE", "1");
            let piped = command.stdout(Stdio::piped()).stderr(Stdio::piped());
            piped.spawn().expect("a process")
        };
        let children: Vec<_> = (0..processes).map(start).collect();
        let outputs = children
            .into_iter()
            .map(|child| child.wait_with_output().expect("its end"));
        let mut printed = String::new();
        for output in outputs.collect::<Vec<_>>() {
            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{step}: {errors}");
            printed += &String::from_utf8_lossy(&output.stdout);
        }
        printed
    }

    fn number(&self, sql: &str) -> i64 {
        self.group.client(3).query_one(sql, &[]).expect(sql).get(0)
    }

    /// Asserts that each of so many numbers has one mark of this kind.
    fn assert_once(&self, what: &str, count: i64) {
        for aggregate in ["count(*)", "count(DISTINCT number)"] {
            let sql = format!("SELECT {aggregate} FROM mark WHERE what = '{what}'");
            assert_eq!(self.number(&sql), count, "{sql}");
        }
    }

    /// Asserts that all members took part, and that none has told a client to try again.
    fn end(self) {
        assert_eq!(self.number("SELECT count(DISTINCT port) FROM mark"), 3);
        for server in &self.group.servers {
            let log = std::fs::read_to_string(&server.log).expect("the server's log");
            assert_eq!(
                log.lines()
                    .find(|line| line.contains("could not serialize")),
                None
            );
        }
        self.group.assert_identical();
    }
}

fn command(package: &str, script: &str) -> Option<Command> {
    let path = support::checkout().join("tests/applications").join(script);
    if script.ends_with(".py") {
        Installed::find().python(package, &path)
    } else {
        Installed::find().node(package, &path)
    }
}

fn runs_each_job_once(package: &'static str, script: &'static str) {
    if let Some(queue) = Deployment::of(package, script) {
        queue.run("fill", 1);
        queue.run("work", 3);
        queue.assert_once("job", 300);
        queue.end();
    }
}

#[test]
fn procrastinate_runs_each_job_once() {
    runs_each_job_once("procrastinate", "procrastinate_jobs.py");
}

#[test]
fn pgqueuer_runs_each_job_once() {
    runs_each_job_once("pgqueuer", "pgqueuer_jobs.py");
}

#[test]
fn the_locks_of_django_hold_across_members() {
    if let Some(site) = Deployment::of("pglock", "django_locks.py") {
        site.run("migrate", 1);
        site.run("race", 1);
        site.assert_once("leader", 30);
        site.assert_once("created", 30);
        site.assert_once("counted", 90);
        site.end();
    }
}

#[test]
fn three_processes_of_node_pg_migrate_apply_each_migration_once() {
    if let Some(tool) = Deployment::of("node-pg-migrate", "migrate.js") {
        let printed = tool.run("up", 3);
        let mut applied: Vec<&str> = printed.lines().collect();
        applied.sort_unstable();
        assert_eq!(applied, ["0", "0", "2"]);
        assert_eq!(tool.number("SELECT count(*) FROM pgmigrations"), 2);
        tool.end();
    }
}

#[test]
fn django_runs_its_tests_in_parallel_in_copies_of_a_new_database() {
    if let Some(site) = Deployment::of("django", "django_tests.py") {
        let printed = site.run("test", 1);
        assert!(printed.contains("Found 3 test(s)"), "{printed}");
        assert_eq!(
            site.number("SELECT count(*) FROM pg_database WHERE datname LIKE 'test%'"),
            0
        );
        site.group.assert_identical();
    }
}
