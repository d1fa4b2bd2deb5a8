//! Tools that migrate a schema: two releases of an application, each deployed to three members at
//! once.

use crate::{SINGLE, execute, same_schema};
use local_group::Server;
use local_group::group::query_one;
use std::process::Command;
use std::thread;
use support::TestGroup;
use support::installed::Installed;

/// How often a supervisor starts a tool without a lock. Its processes collide on one server, too.
const STARTS_WITHOUT_LOCK: usize = 6;

#[derive(Clone, Copy)]
enum Runtime {
    Python,
    Node,
}

pub struct Tool {
    /// Its package, and its folder here.
    pub name: &'static str,
    runtime: Runtime,
    /// The table of customers, which both releases change.
    customers: &'static str,
    /// Whether its processes take turns by a lock. Then none of them may fail.
    locks: bool,
    /// Whether it must make its own tables before it can run several times at once, also on one
    /// server.
    begins_alone: bool,
}

pub const TOOLS: [Tool; 4] = [
    Tool {
        name: "django",
        runtime: Runtime::Python,
        customers: "shop_customer",
        locks: false,
        begins_alone: false,
    },
    Tool {
        name: "alembic",
        runtime: Runtime::Python,
        customers: "customers",
        locks: false,
        begins_alone: false,
    },
    Tool {
        name: "node-pg-migrate",
        runtime: Runtime::Node,
        customers: "customers",
        locks: true,
        begins_alone: false,
    },
    Tool {
        name: "knex",
        runtime: Runtime::Node,
        customers: "customers",
        locks: true,
        begins_alone: true,
    },
];

impl Tool {
    /// The program that migrates; `None` if the tool is not installed.
    pub fn command(&self, installed: &Installed) -> Option<Command> {
        let folder = support::checkout().join("tests/migrations");
        let folder = folder.join(self.name);
        let mut command = match self.runtime {
            Runtime::Python => installed.python(self.name, &folder.join("migrate.py")),
            Runtime::Node => installed.node(self.name, &folder.join("migrate.js")),
        }?;
        let path = format!("-c search_path={}", self.schema());
        command
            .env("PGOPTIONS", path)
            .env("PYTHONDONTWRITEBYTECODE", "1");
        Some(command)
    }

    fn schema(&self) -> String {
        self.name.replace('-', "_")
    }

    /// Deploys both releases; how often processes were started.
    pub fn deploy(&self, group: &TestGroup, installed: &Installed) -> Result<String, String> {
        let first = group.member(1).expect("member");
        let schema = self.schema();
        for database in [SINGLE, &group.database] {
            execute(first, database, &format!("CREATE SCHEMA {schema}"))?;
        }
        let migrate = |server: &Server, database: &str, release: usize| {
            let command = self.command(installed).expect("it is installed");
            migrate(command, server, database, release)
        };
        let starts_max = if self.locks { 1 } else { STARTS_WITHOUT_LOCK };
        let mut starts = Vec::new();
        for release in 1..=2 {
            migrate(first, SINGLE, release)?;
            if release == 1 && self.begins_alone {
                migrate(first, &group.database, release)?;
            }
            starts.extend(at_once(group, |server| {
                let mut last = String::new();
                for start in 1..=starts_max {
                    match migrate(server, &group.database, release) {
                        Ok(0) => return Ok(start),
                        Ok(more) => return Err(format!("{more} had to be applied again")),
                        Err(error) => last = error,
                    }
                }
                Err(format!("gave up on member {}: {last}", server.number))
            })?);
        }
        same_schema(group, &schema, &["--schema-only"])?;
        self.same_customers(group)?;
        Ok(format!("starts: {starts:?}"))
    }

    /// Whether migrations of data have been applied once.
    fn same_customers(&self, group: &TestGroup) -> Result<(), String> {
        let (schema, table) = (self.schema(), self.customers);
        let sql =
            format!("SELECT string_agg(name || short, ' ' ORDER BY id) FROM {schema}.{table}");
        let customers = |number: usize, database: &str| {
            let server = group.member(number).expect("member");
            query_one::<String>(server, database, &sql).map_err(|e| e.to_string())
        };
        let (ours, single) = (customers(3, &group.database)?, customers(1, SINGLE)?);
        match ours == single {
            true => Ok(()),
            false => Err(format!("the group has {ours}, one server has {single}")),
        }
    }
}

/// Runs a tool to its end: how many migrations it has applied the second time, or what it said.
fn migrate(
    mut command: Command,
    server: &Server,
    database: &str,
    release: usize,
) -> Result<usize, String> {
    command
        .args([&server.port.to_string(), database])
        .arg(release.to_string());
    let output = command.output().map_err(|e| format!("{command:?}: {e}"))?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let mut applied = said.lines().filter_map(|l| l.strip_prefix("applied "));
    match applied.nth(1).and_then(|number| number.parse().ok()) {
        Some(number) if output.status.success() => Ok(number),
        _ => Err(said + &String::from_utf8_lossy(&output.stderr)),
    }
}

/// Does the same for all members at the same time.
pub fn at_once<T: Send>(
    group: &TestGroup,
    work: impl Fn(&Server) -> Result<T, String> + Sync,
) -> Result<Vec<T>, String> {
    thread::scope(|scope| {
        let work = &work;
        let threads: Vec<_> = group
            .servers
            .iter()
            .map(|server| scope.spawn(move || work(server)))
            .collect();
        let results = threads.into_iter().map(|t| t.join().expect("no panic"));
        results.collect()
    })
}
