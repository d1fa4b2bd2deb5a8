//! Whole workloads: each ends when all members have committed it.

use crate::sysbench::{self, Target};
use local_group::{LocalGroup, Server};
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

const SLOW: Duration = Duration::from_secs(300);
const BULK_ROWS: u32 = 500_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// pgbench's simple update
    Simple,
    /// pgbench's TPC-B-like script
    Tpcb,
    Sysbench,
    /// COPY into a table with a primary key and another index
    Load,
    /// UPDATE of all rows of that table
    Update,
}

impl Workload {
    const NAMES: [(Workload, &str); 5] = [
        (Workload::Simple, "simple"),
        (Workload::Tpcb, "tpcb"),
        (Workload::Sysbench, "sysbench"),
        (Workload::Load, "load"),
        (Workload::Update, "update"),
    ];

    pub fn name(self) -> &'static str {
        let found = Self::NAMES.iter().find(|(workload, _)| *workload == self);
        found.expect("each has a name").1
    }

    /// Makes the tables, once.
    pub fn create(self, first: &Server) {
        match self {
            Workload::Simple | Workload::Tpcb => {
                let port = first.port.to_string();
                let arguments = ["-i", "-q", "-s", "20", "-h", "127.0.0.1", "-U", "postgres"];
                let arguments = [&arguments[..], &["-p", &port, "app"]].concat();
                (first.run("filling the tables", "pgbench", &arguments)).expect("pgbench");
            }
            Workload::Sysbench => Target::postgres(first).prepare(),
            Workload::Load | Workload::Update => {}
        }
    }

    /// What comes before each run, and is not measured.
    pub fn reset(self, group: &LocalGroup) {
        let first = &group.servers[0];
        if matches!(self, Workload::Load | Workload::Update) {
            let sql = "DROP TABLE IF EXISTS bulk;
                CREATE TABLE bulk (id int4 PRIMARY KEY, k int4, n int4, note text);
                CREATE INDEX ON bulk (k)";
            first.execute("app", "a new table", sql).expect("created");
        }
        if self == Workload::Update {
            load(first);
        }
        group.wait_in_step(SLOW).expect("in step");
        for server in &group.servers {
            (server.execute("postgres", "checkpoint", "CHECKPOINT")).expect("a checkpoint");
        }
    }

    /// Runs with clients on the first `writers` members. Files go into `dir`.
    pub fn run(self, group: &LocalGroup, dir: &Path, size: Size) -> Outcome {
        let writers = &group.servers[..size.writers];
        let clients = size.clients / size.writers as u32;
        let start = Instant::now();
        let bulk = || {
            group.wait_in_step(SLOW).expect("in step");
            let seconds = start.elapsed().as_secs_f64();
            Outcome {
                units: BULK_ROWS.into(),
                seconds,
                p99_ms: 1000.0 * seconds,
            }
        };
        let outcome = match self {
            Workload::Simple => pgbench(writers, dir, "simple-update", clients, size.seconds),
            Workload::Tpcb => pgbench(writers, dir, "tpcb-like", clients, size.seconds),
            Workload::Sysbench => {
                let targets: Vec<_> = writers.iter().map(Target::postgres).collect();
                let outcome = sysbench::run(&targets, clients, size.seconds);
                Outcome {
                    units: outcome.tps * f64::from(size.seconds),
                    seconds: size.seconds.into(),
                    p99_ms: outcome.p99_ms,
                }
            }
            Workload::Load => {
                load(&writers[0]);
                bulk()
            }
            Workload::Update => {
                let sql = "UPDATE bulk SET n = n + 1";
                writers[0].execute("app", "updating", sql).expect("updated");
                bulk()
            }
        };
        group.wait_in_step(SLOW).expect("in step");
        outcome
    }
}

impl std::str::FromStr for Workload {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::NAMES.iter().find(|(_, name)| *name == text);
        found.map(|f| f.0).ok_or(format!("no workload {text}"))
    }
}

#[derive(Clone, Copy)]
pub struct Size {
    /// Members with clients.
    pub writers: usize,
    /// Over all of them.
    pub clients: u32,
    pub seconds: u32,
}

pub struct Outcome {
    /// Transactions, or the rows of a bulk statement.
    pub units: f64,
    pub seconds: f64,
    pub p99_ms: f64,
}

fn load(server: &Server) {
    let mut client = server.connect("app").expect("a session");
    let copy = client.copy_in("COPY bulk FROM STDIN").expect("COPY");
    let mut copy = std::io::BufWriter::new(copy);
    for id in 0..BULK_ROWS {
        // Multiplicative hashing: the second index gets its keys in no order.
        let k = id.wrapping_mul(2_654_435_761) >> 1;
        writeln!(copy, "{id}\t{k}\t0\tthe note of row {id}").expect("a row");
    }
    let copy = copy
        .into_inner()
        .unwrap_or_else(|e| panic!("{}", e.error()));
    copy.finish().expect("loaded");
}

fn pgbench(writers: &[Server], dir: &Path, script: &str, clients: u32, seconds: u32) -> Outcome {
    let begin = |server: &Server| {
        let prefix = dir.join("latency");
        let mut pgbench = server.program("pgbench");
        pgbench
            .args(["-n", "-M", "prepared", "--max-tries=0", "-b", script])
            .args(["-h", "127.0.0.1", "-U", "postgres", "-l"])
            .arg(format!("--log-prefix={}", prefix.display()))
            .args(["-T", &seconds.to_string(), "-c", &clients.to_string()])
            .args(["-p", &server.port.to_string(), "app"]);
        let child = pgbench.stdout(Stdio::null()).spawn().expect("pgbench");
        (prefix.with_extension(child.id().to_string()), child)
    };
    let running: Vec<_> = writers.iter().map(begin).collect();
    let mut latencies_us: Vec<u64> = Vec::new();
    for (log, mut child) in running {
        assert!(child.wait().expect("pgbench ends").success());
        let lines = std::fs::read_to_string(&log).expect("pgbench's log");
        // The third field is the latency, or a word for a transaction that failed.
        let latency = |line: &str| line.split(' ').nth(2)?.parse::<u64>().ok();
        latencies_us.extend(lines.lines().filter_map(latency));
        std::fs::remove_file(log).expect("remove the log");
    }
    latencies_us.sort_unstable();
    Outcome {
        units: latencies_us.len() as f64,
        seconds: seconds.into(),
        p99_ms: latencies_us[latencies_us.len() * 99 / 100] as f64 / 1000.0,
    }
}
