//! What clients do, by pgbench.

use crate::scripts;
use crate::wire::FAR;
use local_group::Server;
use std::path::Path;
use std::process::{Child, Command, Stdio};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Load {
    /// `-N`
    Simple,
    /// `-S`
    Select,
    /// Nine of ten transactions are `-S`, the others `-N`.
    Reads,
    Tpcb,
    /// Each transaction is the call of a function.
    Tpcc,
    TpccStatements,
    Orders,
    Queue,
    /// Four statements, each with its own commit.
    Schema,
}

impl Load {
    /// Those of the headline figures.
    pub const EVERYDAY: [Load; 7] = [
        Load::Simple,
        Load::Reads,
        Load::Tpcb,
        Load::Tpcc,
        Load::TpccStatements,
        Load::Orders,
        Load::Queue,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Load::Simple => "simple updates",
            Load::Select => "reads",
            Load::Reads => "90 % reads",
            Load::Tpcb => "TPC-B-like",
            Load::Tpcc => "TPC-C-like functions",
            Load::TpccStatements => "TPC-C-like statements",
            Load::Orders => "orders",
            Load::Queue => "job queue",
            Load::Schema => "four schema changes",
        }
    }

    fn add_to(self, pgbench: &mut Command, dir: &Path) {
        let mut script = |name: &str, text: &str, weight: u32| {
            let file = dir.join(name);
            std::fs::write(&file, text).expect("write a script");
            pgbench.arg(format!("--file={}@{weight}", file.display()));
        };
        match self {
            Load::Tpcb => {}
            Load::Schema => script("schema.sql", scripts::SCHEMA_CHANGES, 1),
            Load::Orders => script("order.sql", scripts::ORDER, 1),
            Load::Queue => script("job.sql", scripts::JOB, 1),
            Load::Tpcc | Load::TpccStatements => {
                for (n, (text, weight)) in scripts::tpcc(self == Load::Tpcc).iter().enumerate() {
                    script(&format!("tpcc{n}.sql"), text, *weight);
                }
            }
            Load::Simple => drop(pgbench.arg("-N")),
            Load::Select => drop(pgbench.arg("-S")),
            Load::Reads => drop(pgbench.args(["-b", "select-only@9", "-b", "simple-update@1"])),
        }
    }
}

/// Some clients of one server.
#[derive(Clone, Copy)]
pub struct Clients<'s> {
    pub server: &'s Server,
    pub load: Load,
    pub count: u32,
    /// Whether they reach it over the wire.
    pub is_far: bool,
    /// The transactions that they begin in a second; `None` for as many as they can.
    pub rate: Option<u32>,
}

/// What they did.
pub struct Outcome {
    pub tps: f64,
    /// Of each transaction, with its retries, in ms.
    pub latencies: Vec<f64>,
    pub retries: f64,
}

/// Runs all clients at once. `dir` takes scripts and logs.
pub fn run(all: &[Clients<'_>], seconds: u32, dir: &Path) -> Vec<Outcome> {
    let prepare = |clients: &Clients<'_>| {
        let Clients {
            server,
            load,
            count,
            is_far,
            rate,
        } = clients;
        let host = if *is_far { FAR } else { "127.0.0.1" };
        let mut pgbench = server.program("pgbench");
        pgbench.args(["-n", "-M", "prepared", "--max-tries=0", "--log"]);
        pgbench.arg(format!("--log-prefix={}/log", dir.display()));
        pgbench.args([format!("--time={seconds}"), format!("--client={count}")]);
        // While a client prepares a statement, all clients of its thread wait for that round trip.
        if *is_far {
            pgbench.arg(format!("--jobs={count}"));
        }
        pgbench.args(rate.map(|rate| format!("--rate={rate}")));
        load.add_to(&mut pgbench, dir);
        pgbench
            .arg(format!("{} host={host}", server.url("app")))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        pgbench
    };
    let commands = Vec::from_iter(all.iter().map(prepare));
    let running = Vec::from_iter(
        commands
            .into_iter()
            .map(|mut pgbench| pgbench.spawn().expect("pgbench")),
    );
    running
        .into_iter()
        .zip(all)
        .map(|(child, clients)| outcome(child, clients.rate.is_some(), dir))
        .collect()
}

fn outcome(child: Child, has_rate: bool, dir: &Path) -> Outcome {
    let log = dir.join(format!("log.{}", child.id()));
    let output = child.wait_with_output().expect("pgbench ends");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success(),
        "pgbench: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let value = |prefix: &str| {
        let rest = text.lines().find_map(|line| line.strip_prefix(prefix));
        let number = rest.and_then(|rest| rest.split_whitespace().next()?.parse::<f64>().ok());
        number.unwrap_or_else(|| panic!("no \"{prefix}\" in {text}"))
    };
    let of_threads = (1_u32..).map(|thread| log.with_added_extension(thread.to_string()));
    let mut lines = String::new();
    for log in std::iter::once(log.clone()).chain(of_threads.take_while(|log| log.exists())) {
        lines += &std::fs::read_to_string(&log).expect("the log of pgbench");
        std::fs::remove_file(log).expect("the log of pgbench");
    }
    // The third field is the time in µs, or says that the transaction has failed. With a rate, it
    // includes the seventh, by which the transaction began late.
    let micros = lines.lines().filter_map(|line| {
        let field = |at| line.split(' ').nth(at)?.parse::<f64>().ok();
        Some(field(2)? - if has_rate { field(6)? } else { 0.0 })
    });
    Outcome {
        tps: value("tps = "),
        latencies: micros.map(|micros| micros / 1000.0).collect(),
        retries: value("total number of retries:"),
    }
}
