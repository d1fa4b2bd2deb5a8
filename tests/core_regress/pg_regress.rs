//! Runs scripts with PostgreSQL's `pg_regress`, and reads what it says.

use crate::suites::Suite;
use local_group::Server;
use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

/// The script of dblink connects by this service. PostgreSQL's own file would have it look for an
/// LDAP server on the machine.
const SERVICES: &str = "[test_ldap]\n";

/// How a script has ended.
pub struct Outcome {
    /// The lines that differ from the closest expected file.
    pub difference: String,
    pub seconds: f64,
}

pub struct PgRegress<'a> {
    suite: &'a Suite,
    server: &'a Server,
    /// Where it runs, with links to the suite's files.
    folder: PathBuf,
    /// Where `regress.so` is.
    library: PathBuf,
}

impl<'a> PgRegress<'a> {
    pub fn new(suite: &'a Suite, server: &'a Server, dir: &Path, objects: &Path) -> PgRegress<'a> {
        let folder = dir.join(format!("regress-{}", suite.name));
        // Scripts have both the client and the server write files.
        for folder in ["", "results", "testtablespace"].map(|f| folder.join(f)) {
            std::fs::create_dir(&folder).expect("a new folder");
            (server.account.own(&folder)).unwrap_or_else(|e| panic!("{e}"));
        }
        for name in ["sql", "data"] {
            symlink(suite.folder.join(name), folder.join(name)).expect("a new link");
        }
        std::fs::write(folder.join("pg_service.conf"), SERVICES).expect("written");
        PgRegress {
            suite,
            server,
            folder,
            library: objects.join("src/test/regress"),
        }
    }

    /// Runs scripts at the same time, and returns their outcomes in the same order.
    pub fn run(&self, scripts: &[String], database: &str) -> Vec<Result<Outcome, String>> {
        let (folder, server) = (&self.folder, self.server);
        let schedule = folder.join("schedule");
        std::fs::write(&schedule, format!("test: {}\n", scripts.join(" "))).expect("the schedule");
        let pg_regress = "../lib/postgresql/pgxs/src/test/regress/pg_regress";
        let said = (server.account)
            .command(server.bin.join(pg_regress), folder)
            .args(["--use-existing", "--max-concurrent-tests=20"])
            .args(["--host=127.0.0.1", "--user=postgres"])
            .arg(format!("--port={}", server.port))
            .arg(format!("--dbname={database}"))
            .arg(path_option("bindir", &server.bin))
            .arg(path_option("dlpath", &self.library))
            .arg(path_option("inputdir", folder))
            .arg(path_option("expecteddir", &self.suite.folder))
            .arg(path_option("outputdir", folder))
            .arg(path_option("schedule", &schedule))
            .env("PGOPTIONS", self.suite.options)
            .env("PG_REGRESS_DIFF_OPTS", "-U0")
            .output()
            .expect("pg_regress, which `make test` builds");
        let said = String::from_utf8_lossy(&[said.stdout, said.stderr].concat()).into_owned();
        let diffs = std::fs::read(folder.join("regression.diffs")).unwrap_or_default();
        let mut differences = differences(&String::from_utf8_lossy(&diffs));
        let outcome = |script: &String| {
            let difference = differences.remove(script).unwrap_or_default();
            match said.lines().find_map(|line| result(line, script)) {
                Some((is_ok, seconds)) if is_ok == difference.is_empty() => Ok(Outcome {
                    difference,
                    seconds,
                }),
                _ => Err(format!("pg_regress has not compared it:\n{said}")),
            }
        };
        scripts.iter().map(outcome).collect()
    }
}

fn path_option(option: &str, path: &Path) -> String {
    format!("--{option}={}", path.display())
}

/// Reads a line like `not ok 71    + create_index      4649 ms`, if it is about this script.
fn result(line: &str, script: &str) -> Option<(bool, f64)> {
    let words: Vec<&str> = line.split_whitespace().collect();
    match words[..] {
        [.., "ok", _, _, name, time, "ms"] if name == script => {
            Some((words[0] == "ok", time.parse::<f64>().ok()? / 1000.0))
        }
        _ => None,
    }
}

/// Takes apart what pg_regress wrote with `diff -U0`, by script. Numbers of lines are left out:
/// they differ between releases of PostgreSQL.
fn differences(diffs: &str) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for section in diffs
        .split("\ndiff -U0 ")
        .map(|s| s.trim_start_matches("diff -U0 "))
    {
        let mut lines = section.lines();
        let Some(output) = lines.next().and_then(|l| l.rsplit('/').next()) else {
            continue;
        };
        let lines = lines.skip(2).map(|line| match line.strip_prefix("@@") {
            Some(_) => "@@\n".to_owned(),
            None => format!("{line}\n"),
        });
        found.insert(output.trim_end_matches(".out").to_owned(), lines.collect());
    }
    found
}
