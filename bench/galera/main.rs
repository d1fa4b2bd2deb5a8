//! Writes on all members of a group, beside writes on all nodes of a MariaDB Galera cluster: sysbench's
//! `oltp_write_only`, in turns. Both have three servers with the same share of a processor each.

#[path = "../comparison.rs"]
mod comparison;
#[path = "../cpu_quota.rs"]
mod cpu_quota;
mod nodes;
#[path = "../settings.rs"]
mod settings;
#[path = "../steal.rs"]
mod steal;

use comparison::{CONFIGURATION, median, share};
use nodes::Cluster;
use postgres_r::local_group::server::StopMode;
use postgres_r::local_group::{LocalGroup, UpOptions};
use settings::{list, setting};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const SERVERS: usize = 3;
const GROUP_PORT: u16 = 6301;

/// The group, which ends with it, also after a panic.
struct Group {
    group: LocalGroup,
    dir: PathBuf,
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = self.group.stop_all(StopMode::Immediate);
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// How sysbench reaches one server.
struct Target {
    arguments: Vec<String>,
}

impl Target {
    fn sysbench(&self, command: &str, more: &[String]) -> Command {
        let mut sysbench = Command::new("sysbench");
        sysbench
            .arg("oltp_write_only")
            .args(["--tables=4", "--table-size=50000", "--rand-type=uniform"])
            .args(&self.arguments)
            .args(more)
            .arg(command)
            .stdin(Stdio::null());
        sysbench
    }
}

/// What a run gave, over all servers.
#[derive(Clone, Copy, Default)]
struct Run {
    tps: f64,
    latency_ms: f64,
    /// Attempts that failed, a transaction.
    aborts: f64,
    /// Part of the machine's processor time that its host took away.
    stolen: f64,
}

impl Run {
    fn median(runs: &[Run]) -> Run {
        let of = |value: fn(&Run) -> f64| median(runs.iter().map(value));
        Run {
            tps: of(|run| run.tps),
            latency_ms: of(|run| run.latency_ms),
            aborts: of(|run| run.aborts),
            stolen: of(|run| run.stolen),
        }
    }

    fn line(&self, name: &str) -> String {
        let (tps, ms, aborts) = (self.tps, self.latency_ms, self.aborts);
        let stolen = 100.0 * self.stolen;
        format!(
            "{name:<7} {tps:>8.0} tps {ms:>8.2} ms {aborts:>7.4} aborts/tx {stolen:>3.0} % stolen"
        )
    }

    fn json(&self) -> String {
        let (tps, ms, aborts) = (self.tps, self.latency_ms, self.aborts);
        format!("{{\"tps\": {tps:.1}, \"latency_ms\": {ms:.3}, \"aborts_per_tx\": {aborts:.5}}}")
    }
}

/// Runs sysbench on all servers at once, each with its own clients.
fn run(targets: &[Target], threads: u32, seconds: u32) -> Run {
    let more = [format!("--threads={threads}"), format!("--time={seconds}")];
    let begin = |target: &Target| {
        let mut command = target.sysbench("run", &more);
        command
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()
    };
    let ticks = steal::Ticks::now();
    let running: Vec<_> = targets.iter().map(begin).collect();
    let (mut tps, mut errors) = (0.0, 0.0);
    for child in running {
        let output = child.and_then(std::process::Child::wait_with_output);
        let text = String::from_utf8_lossy(&output.expect("sysbench").stdout).into_owned();
        let rate = |what: &str| {
            let line = text.lines().find(|l| l.contains(what));
            line.and_then(|l| l.split_once('(')?.1.split(' ').next()?.parse::<f64>().ok())
                .unwrap_or_else(|| panic!("sysbench says:\n{text}"))
        };
        tps += rate("transactions:");
        errors += rate("ignored errors:");
    }
    Run {
        tps,
        latency_ms: 1000.0 * f64::from(threads) * targets.len() as f64 / tps,
        aborts: errors / tps,
        stolen: ticks.stolen_since(),
    }
}

fn main() {
    if let Some(missing) = nodes::missing() {
        println!(
            "{missing} is not here: install sysbench, mariadb-server and galera-4 to compare with Galera"
        );
        return;
    }
    let (rounds, seconds) = (setting("BENCH_ROUNDS", 3), setting("BENCH_SECONDS", 10));
    let clients = list::<u32>("BENCH_CLIENTS", "12").into_iter().max();
    let threads = (clients.unwrap_or_default() / SERVERS as u32).max(1);

    let dir = std::env::temp_dir().join(format!("pgr-galera-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("folder of the benchmark");
    let bin = Path::new(env!("CARGO_MANIFEST_DIR")).join("build/pgsql/bin");
    let mut options = UpOptions::new(bin);
    options.members = SERVERS;
    options.port = GROUP_PORT;
    options.configuration = CONFIGURATION.into();
    let group = LocalGroup::up(&dir.join("group"), &options, &mut |text| {
        println!("  {text}")
    });
    let group = Group {
        group: group.unwrap_or_else(|e| panic!("{e}")),
        dir: dir.clone(),
    };
    let servers = &group.group.servers;
    println!("making a Galera cluster");
    let cluster = Cluster::new(&dir.join("galera"), SERVERS);

    let members: Vec<Target> = (servers.iter())
        .map(|server| Target {
            arguments: vec![
                "--db-driver=pgsql".into(),
                "--pgsql-host=127.0.0.1".into(),
                format!("--pgsql-port={}", server.port),
                "--pgsql-user=postgres".into(),
                "--pgsql-db=app".into(),
            ],
        })
        .collect();
    let nodes: Vec<Target> = (cluster.ports())
        .map(|port| Target {
            arguments: vec![
                "--db-driver=mysql".into(),
                "--mysql-host=127.0.0.1".into(),
                format!("--mysql-port={port}"),
                format!("--mysql-user={}", nodes::USER),
                format!("--mysql-db={}", nodes::DATABASE),
            ],
        })
        .collect();
    for first in [&members[0], &nodes[0]] {
        let filled = first
            .sysbench("prepare", &[])
            .stdout(Stdio::null())
            .status();
        assert!(filled.expect("sysbench").success(), "the tables are filled");
    }
    let mut quotas = cpu_quota::for_servers(setting("BENCH_CPU", share(SERVERS)), servers.iter());
    if let Ok(quotas) = &mut quotas {
        for (port, pid) in cluster.ports().zip(cluster.processes()) {
            (quotas.limit_process(&port.to_string(), pid)).expect("a CPU quota");
        }
    }

    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for round in 0..rounds {
        for (name, targets, runs) in [
            ("group", &members, &mut ours),
            ("Galera", &nodes, &mut theirs),
        ] {
            let run = run(targets, threads, seconds);
            println!("round {round} {}", run.line(name));
            runs.push(run);
        }
    }
    report(&cpu_quota::describe(&quotas), &ours, &theirs);
    // The control groups can be removed only when their processes are gone.
    drop((cluster, group));
}

/// Writes galera.txt and galera.json, and prints the table.
fn report(machines: &str, ours: &[Run], theirs: &[Run]) {
    let rounds = || ours.iter().zip(theirs);
    let ratio = median(rounds().map(|(a, b)| a.tps / b.tps));
    let undisturbed = rounds().filter(|(a, b)| a.stolen.max(b.stolen) <= steal::DISTURBED);
    let undisturbed: Vec<f64> = undisturbed.map(|(a, b)| a.tps / b.tps).collect();
    let of_undisturbed = match undisturbed.len() {
        0 => "all rounds were disturbed".to_owned(),
        count => format!(
            "{:.2} in the {count} undisturbed rounds",
            median(undisturbed.into_iter())
        ),
    };
    let stolen = steal::describe(ours.iter().chain(theirs).map(|run| run.stolen), "runs");
    let (ours, theirs) = (Run::median(ours), Run::median(theirs));
    let text = format!(
        "sysbench oltp_write_only on all of {SERVERS} servers; {machines}\n{stolen}\n{}\n{}\ngroup / Galera: {ratio:.2}; {of_undisturbed}\n",
        ours.line("group"),
        theirs.line("Galera")
    );
    let (ours, theirs) = (ours.json(), theirs.json());
    let json = format!("{{\"group\": {ours}, \"galera\": {theirs}, \"ratio\": {ratio:.4}}}\n");
    print!("\n{text}");
    for (name, content) in [("galera.txt", text), ("galera.json", json)] {
        std::fs::write(settings::results().join(name), content).expect(name);
    }
}
