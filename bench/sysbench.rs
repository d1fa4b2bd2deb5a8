//! sysbench's `oltp_write_only`, on several servers at once.

use local_group::Server;
use std::process::{Child, Command, Stdio};

/// Two updates, a delete and an insert.
const WRITES_PER_TRANSACTION: f64 = 4.0;
/// Not all, because a statement can miss a row that another client is replacing.
const CHANGED_MIN: f64 = 0.99;

/// How sysbench reaches one server.
pub struct Target {
    pub arguments: Vec<String>,
}

impl Target {
    pub fn postgres(server: &Server) -> Target {
        Target {
            arguments: vec![
                "--db-driver=pgsql".into(),
                "--pgsql-host=127.0.0.1".into(),
                format!("--pgsql-port={}", server.port),
                "--pgsql-user=postgres".into(),
                "--pgsql-db=app".into(),
            ],
        }
    }

    /// Makes and fills the tables.
    pub fn prepare(&self) {
        let filled = self.command("prepare", &[]).stdout(Stdio::null()).status();
        assert!(filled.expect("sysbench").success(), "the tables are filled");
    }

    fn command(&self, command: &str, more: &[String]) -> Command {
        let mut sysbench = Command::new("sysbench");
        sysbench
            .arg("oltp_write_only")
            .args(["--tables=4", "--table-size=50000", "--rand-type=uniform"])
            // Galera would number the rows in steps of its size, and most updates would find none.
            .arg("--auto_inc=off")
            .args(&self.arguments)
            .args(more)
            .arg(command)
            .stdin(Stdio::null());
        sysbench
    }
}

/// What a run gave, over all servers.
#[derive(Default)]
pub struct Outcome {
    pub tps: f64,
    /// Attempts that failed, a second.
    #[allow(dead_code, reason = "not all benchmarks report it")]
    pub errors: f64,
    /// The highest of the servers' 99th percentiles.
    pub p99_ms: f64,
}

/// Runs `threads` clients on each server. Panics if their writes don't find their rows.
pub fn run(targets: &[Target], threads: u32, seconds: u32) -> Outcome {
    let more = [
        format!("--threads={threads}"),
        format!("--time={seconds}"),
        "--percentile=99".to_owned(),
    ];
    let begin = |target: &Target| target.command("run", &more).stdout(Stdio::piped()).spawn();
    let running: Vec<_> = targets.iter().map(begin).collect();
    let mut outcome = Outcome::default();
    for (target, child) in targets.iter().zip(running) {
        let output = child.and_then(Child::wait_with_output).expect("sysbench");
        let text = String::from_utf8_lossy(&output.stdout);
        let number = |line: &str, after: char| {
            let rest = text.lines().find(|l| l.contains(line));
            let word = rest.and_then(|l| l.split_once(after)?.1.split_whitespace().next());
            (word.and_then(|word| word.parse::<f64>().ok()))
                .unwrap_or_else(|| panic!("sysbench says:\n{text}"))
        };
        // sysbench counts a statement as a write only if the server reports a changed row.
        let changed = number("write:", ':');
        let expected = WRITES_PER_TRANSACTION * number("transactions:", ':');
        assert!(
            changed >= CHANGED_MIN * expected,
            "only {changed} of {expected} writes have changed a row, with {:?}",
            target.arguments
        );
        outcome.tps += number("transactions:", '(');
        outcome.errors += number("ignored errors:", '(');
        outcome.p99_ms = outcome.p99_ms.max(number("99th percentile:", ':'));
    }
    outcome
}
