//! PostgreSQL's own isolation suite, its tester and its expected files, on a member whose database
//! is replicated, or with `PGR_APART` on three. Speaks TAP. See `README.md`.

mod balancer;
#[path = "../group/support.rs"]
#[allow(dead_code)]
mod support;
#[path = "../isolation/wanted.rs"]
mod wanted;

use balancer::Balancer;
use postgres::Client;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use support::TestGroup;

/// Beyond it a specification hangs.
const PATIENCE: Duration = Duration::from_secs(120);

/// The tester asks one member whether a session waits.
const IS_BLOCKED: &str = "
ALTER FUNCTION pg_isolation_test_session_is_blocked RENAME TO is_blocked_here;
CREATE FUNCTION pg_catalog.pg_isolation_test_session_is_blocked(int4, int4[]) RETURNS bool
RETURN is_blocked_here($1, $2) OR EXISTS (SELECT FROM pg_stat_get_replication_lock_waits() WHERE pid = $1 AND blocking_pid = ANY ($2))";

fn main() {
    let is_wanted = wanted::names();
    let suite = Suite::new();
    let all = suite.schedule();
    let is_apart = std::env::var_os("PGR_APART").is_some();
    let mut different = listed(include_str!("different.txt"));
    let is_compared =
        |name: &str| !is_apart || !different.keys().any(|n| n.trim_end_matches('!') == name);
    let all: Vec<String> = all.into_iter().filter(|name| is_compared(name)).collect();
    let names: Vec<&String> = all.iter().filter(|n| is_wanted(n)).collect();
    let mut options = support::options(if is_apart { 3 } else { 1 });
    options
        .configuration
        .push_str("lc_messages = 'C'\nautovacuum = off\nmax_prepared_transactions = 20\n");
    let group = support::group_with(
        "core-isolation",
        options,
        if is_apart { IS_BLOCKED } else { "" },
    );
    let balancer =
        is_apart.then(|| Balancer::start(group.servers.iter().map(|s| s.port).collect()));
    if is_apart {
        different = listed(include_str!("apart.txt"));
    }
    let mut server = connect(&group, "postgres");
    let mut failed = 0;
    for (number, name) in names.iter().enumerate() {
        let (number, start) = (number + 1, Instant::now());
        if let Some(why) = different.remove(format!("{name}!").as_str()) {
            println!("ok {number} - {name} # SKIP {why}");
            continue;
        }
        let outcome = match &balancer {
            Some(balancer) => suite.run_apart(name, &group, balancer),
            None => suite.run(name, &group, &mut server),
        };
        let seconds = start.elapsed().as_secs_f64();
        match (outcome, different.remove(name.as_str())) {
            (Ok(through), None) => {
                println!(
                    "ok {number} - {name} # {through} commits through the group, {seconds:.1} s"
                );
            }
            (Err(_), Some(why)) => println!("ok {number} - {name} # not the same: {why}"),
            (Ok(_), Some(_)) => {
                failed += 1;
                println!("not ok {number} - {name}\n# is the same: take it off the list");
            }
            (Err(error), None) => {
                failed += 1;
                println!("not ok {number} - {name}");
                error.lines().for_each(|line| println!("# {line}"));
            }
        }
    }
    println!("1..{}", names.len());
    if names.len() == all.len() {
        assert!(different.is_empty(), "there are no specs {different:?}");
        // The database was replicated, not only called so.
        let commits = suite.committed.get();
        assert!(commits > 500, "{commits} commits went through the group");
    }
    assert_eq!(failed, 0, "of {}", names.len());
    if is_apart {
        group.assert_identical();
    }
}

/// Specifications that end otherwise, and why.
fn listed(list: &str) -> BTreeMap<&str, &str> {
    list.lines()
        .filter(|line| !line.starts_with('#') && !line.is_empty())
        .map(|line| line.split_once(": ").expect("NAME: REASON"))
        .collect()
}

fn connect(group: &TestGroup, database: &str) -> Client {
    let server = group.member(1).expect("member");
    server.connect(database).unwrap_or_else(|e| panic!("{e}"))
}

struct Suite {
    /// `src/test/isolation` of PostgreSQL's source.
    source: PathBuf,
    tester: PathBuf,
    /// Through groups, since the server started.
    committed: Cell<u64>,
}

impl Suite {
    fn new() -> Suite {
        let source = std::env::var_os("PGR_SOURCE").map_or_else(
            || Path::new(env!("CARGO_MANIFEST_DIR")).join("build/src"),
            PathBuf::from,
        );
        let tester = "../lib/postgresql/pgxs/src/test/isolation/isolationtester";
        Suite {
            source: source.join("src/test/isolation"),
            tester: support::bin_dir().join(tester),
            committed: Cell::new(0),
        }
    }

    /// Names of the specifications that PostgreSQL runs.
    fn schedule(&self) -> Vec<String> {
        let file = self.source.join("isolation_schedule");
        let text =
            std::fs::read_to_string(&file).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
        let tests = text.lines().filter_map(|line| line.strip_prefix("test: "));
        tests
            .flat_map(str::split_whitespace)
            .map(str::to_owned)
            .collect()
    }

    fn text(&self, name: &str) -> Result<String, String> {
        let file = self.source.join("specs").join(format!("{name}.spec"));
        std::fs::read_to_string(&file).map_err(|e| format!("{}: {e}", file.display()))
    }

    /// Runs a specification as it is. Each of its connections goes to the next member.
    fn run_apart(&self, name: &str, group: &TestGroup, balancer: &Balancer) -> Result<u64, String> {
        let all = || (1..=3).map(|n| commits(&mut group.client(n))).sum::<u64>();
        let before = all();
        balancer.begin_at(name.len());
        let ended = self.test(name, &self.text(name)?, group, (balancer.port, "app"));
        let ended = ended.and_then(|output| self.compare(name, &output));
        if ended.is_err() {
            let others = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE application_name LIKE 'isolation/%'";
            (1..=3).for_each(|number| group.execute(number, others));
            group.execute(1, "DROP SCHEMA public CASCADE; CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC");
        }
        self.committed.set(all());
        ended.map(|()| self.committed.get() - before)
    }

    /// Runs a specification in a database of its own; how many transactions committed through the
    /// group, or how its output differs from what is expected.
    fn run(&self, name: &str, group: &TestGroup, server: &mut Client) -> Result<u64, String> {
        // If the database can't be made or dropped, that is no listed difference, and all later
        // specifications would fail for it.
        (server.batch_execute("CREATE DATABASE spec TEMPLATE template0"))
            .unwrap_or_else(|e| panic!("{name}: {e:?}"));
        let (before, port) = (commits(server), group.servers[0].port);
        let ended = self.test(name, &self.text(name)?, group, (port, "spec"));
        let ended = ended.and_then(|output| self.compare(name, &output));
        self.committed.set(commits(server));
        (server.batch_execute("DROP DATABASE spec WITH (FORCE)"))
            .unwrap_or_else(|e| panic!("{name}: {e:?}, after {ended:?}"));
        ended.map(|()| self.committed.get() - before)
    }

    fn compare(&self, name: &str, output: &str) -> Result<(), String> {
        let expected = self.expected(name)?;
        if expected.iter().any(|one| one == output) {
            return Ok(());
        }
        Err(difference(&expected[0], output))
    }

    /// What the tester prints.
    fn test(
        &self,
        name: &str,
        spec: &str,
        group: &TestGroup,
        (port, database): (u16, &str),
    ) -> Result<String, String> {
        let file = group.dir.join("current.spec");
        std::fs::write(&file, spec).map_err(|e| e.to_string())?;
        let output = Command::new("timeout")
            .arg(PATIENCE.as_secs().to_string())
            .arg(&self.tester)
            .arg(format!(
                "host=127.0.0.1 port={port} user=postgres dbname={database}"
            ))
            .stdin(std::fs::File::open(&file).map_err(|e| e.to_string())?)
            .env("PGAPPNAME", format!("isolation/{name}"))
            .env("PGTZ", "America/Los_Angeles")
            .env("PGDATESTYLE", "Postgres, MDY")
            .env("PGOPTIONS", "-c intervalstyle=postgres_verbose")
            .output()
            .map_err(|e| format!("{}: {e}", self.tester.display()))?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            Ok(text)
        } else {
            let error = String::from_utf8_lossy(&output.stderr);
            let end: Vec<&str> = text.lines().rev().take(5).collect();
            let end: Vec<&str> = end.into_iter().rev().collect();
            Err(format!("{}: {error}{}", output.status, end.join("\n")))
        }
    }

    /// The outputs that PostgreSQL accepts.
    fn expected(&self, name: &str) -> Result<Vec<String>, String> {
        let folder = self.source.join("expected");
        let names = std::iter::once(format!("{name}.out"))
            .chain((0..10).map(|i| format!("{name}_{i}.out")));
        let found: Vec<String> = names
            .filter_map(|file| std::fs::read_to_string(folder.join(file)).ok())
            .collect();
        if found.is_empty() {
            return Err(format!("no expected file in {}", folder.display()));
        }
        Ok(found)
    }
}

/// Transactions of this server that committed through a group since it started.
fn commits(server: &mut Client) -> u64 {
    let sql = "SELECT COALESCE(sum(commits), 0)::int8 FROM pg_stat_get_replication_group()";
    let row = server
        .query_one(sql, &[])
        .unwrap_or_else(|e| panic!("{sql}: {e:?}"));
    row.get::<_, i64>(0).cast_unsigned()
}

/// The first lines that differ, with some before and after.
fn difference(expected: &str, output: &str) -> String {
    let (expected, output): (Vec<&str>, Vec<&str>) =
        (expected.lines().collect(), output.lines().collect());
    let pairs = expected.iter().zip(&output);
    let same = pairs.take_while(|(a, b)| a == b).count();
    let from = same.saturating_sub(8);
    let part = |lines: &[&str], mark: &str| {
        let lines = lines.iter().skip(same).take(6);
        lines
            .map(|line| format!("{mark} {line}\n"))
            .collect::<String>()
    };
    let context: String = output[from..same]
        .iter()
        .map(|l| format!("  {l}\n"))
        .collect();
    format!(
        "line {}:\n{context}{}{}",
        same + 1,
        part(&expected, "-"),
        part(&output, "+")
    )
}
