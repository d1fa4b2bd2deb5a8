//! Loads and restores with PostgreSQL's own programs.

use crate::tools::at_once;
use crate::{SINGLE, execute, same_schema};
use local_group::Server;
use std::process::Stdio;
use support::TestGroup;

/// What a member makes, in a schema of its own.
struct Load {
    schema: &'static str,
    options: &'static [&'static str],
    /// The steps that fill its tables.
    steps: &'static str,
}

const LOADS: [Load; 3] = [
    Load {
        schema: "plain",
        options: &["--fillfactor=90"],
        steps: "dtgvp",
    },
    Load {
        schema: "partitioned",
        options: &["--partitions=3"],
        steps: "dtgvpf",
    },
    Load {
        schema: "generated",
        options: &[],
        steps: "dtGvpf",
    },
];

/// `pgbench -i` on all members: tables without rows first, then again with rows, which drops the
/// first ones.
pub fn pgbench(group: &TestGroup) -> Result<&'static str, String> {
    let first = group.member(1).expect("member");
    for load in &LOADS {
        for database in [SINGLE, &group.database] {
            execute(first, database, &format!("CREATE SCHEMA {}", load.schema))?;
        }
        load.run(first, SINGLE, &load.without_rows())?;
    }
    let ours = |server: &Server| &LOADS[server.number - 1];
    at_once(group, |server| {
        ours(server).run(server, &group.database, &ours(server).without_rows())
    })?;
    at_once(group, |server| {
        ours(server).run(server, &group.database, ours(server).steps)
    })?;
    for load in &LOADS {
        same_schema(group, load.schema, &["--schema-only"])?;
    }
    Ok("twice")
}

impl Load {
    fn without_rows(&self) -> String {
        self.steps.replace(['g', 'G', 'v'], "")
    }

    fn run(&self, server: &Server, database: &str, steps: &str) -> Result<(), String> {
        let output = server
            .program("pgbench")
            .env("PGOPTIONS", format!("-c search_path={}", self.schema))
            .args(["--initialize", "--quiet", "--init-steps", steps])
            .args(self.options)
            .arg(server.url(database))
            .output()
            .map_err(|e| format!("pgbench: {e}"))?;
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(()).ok_or(said)
    }
}

/// `pg_restore --clean`: into an empty database, over what is there, and with two connections.
pub fn restore(group: &TestGroup) -> Result<&'static str, String> {
    let first = group.member(1).expect("member");
    execute(first, "postgres", "CREATE DATABASE source")?;
    execute(first, "source", include_str!("database.sql"))?;
    let file = first.data.join("source.dump");
    let file = file.to_str().expect("UTF-8");
    let dump = ["--format=custom", "--file", file, "--dbname"];
    let url = first.url("source");
    let dump = first.run("dumping", "pg_dump", &[&dump[..], &[&url]].concat());
    dump.map_err(|e| e.to_string())?;

    for (number, jobs) in [(1, "--jobs=1"), (2, "--jobs=1"), (3, "--jobs=2")] {
        let server = group.member(number).expect("member");
        let ours = errors_of_restore(server, &group.database, jobs, file)?;
        let single = errors_of_restore(first, SINGLE, jobs, file)?;
        if ours != single {
            return Err(format!("{jobs} says {ours:#?}, on one server {single:#?}"));
        }
        same_schema(group, "shop", &[])?;
    }
    Ok("by each member")
}

/// Restores a dump. Over partitioned tables, `--clean` can't drop some constraints first, and goes
/// on.
fn errors_of_restore(
    server: &Server,
    database: &str,
    jobs: &str,
    file: &str,
) -> Result<Vec<String>, String> {
    let output = server
        .program("pg_restore")
        .args(["--clean", "--if-exists", jobs, "--dbname"])
        .args([&server.url(database), file])
        .stdin(Stdio::null())
        .output()
        .map_err(|e| format!("pg_restore: {e}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    let errors = said.lines().filter(|line| line.contains("error: "));
    Ok(errors.map(str::to_owned).collect())
}
