//! Writes on all members of a group, beside writes on all nodes of a MariaDB Galera cluster:
//! sysbench's `oltp_write_only`, in turns. Both have three servers with the same share of a
//! processor each.

#[path = "../comparison.rs"]
mod comparison;
#[path = "../cpu_quota.rs"]
mod cpu_quota;
mod nodes;
#[path = "../running_group.rs"]
mod running_group;
#[path = "../settings.rs"]
mod settings;
#[path = "../steal.rs"]
mod steal;
#[path = "../sysbench.rs"]
mod sysbench;
#[path = "../wire.rs"]
mod wire;

use comparison::{median, share, spread};
use local_group::Server;
use local_group::group::GROUP_PORT_OFFSET;
use nodes::Cluster;
use running_group::Group;
use settings::{list, setting};
use sysbench::Target;
use wire::Wire;

const SERVERS: usize = 3;
const GROUP_PORT: u16 = 6301;

/// What a run gave, over all servers.
#[derive(Clone, Copy, Default)]
struct Run {
    tps: f64,
    latency_ms: f64,
    p99_ms: f64,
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
            p99_ms: of(|run| run.p99_ms),
            aborts: of(|run| run.aborts),
            stolen: of(|run| run.stolen),
        }
    }

    fn line(&self, name: &str) -> String {
        let (tps, ms, aborts) = (self.tps, self.latency_ms, self.aborts);
        let (p99, stolen) = (self.p99_ms, 100.0 * self.stolen);
        format!(
            "{name:<7} {tps:>8.0} tps {ms:>8.2} ms {p99:>8.2} ms p99 {aborts:>7.4} aborts/tx {stolen:>3.0} % stolen"
        )
    }

    fn json(&self) -> String {
        let (tps, ms, aborts) = (self.tps, self.latency_ms, self.aborts);
        format!("{{\"tps\": {tps:.1}, \"latency_ms\": {ms:.3}, \"aborts_per_tx\": {aborts:.5}}}")
    }
}

/// Runs sysbench on all servers at once, each with its own clients.
fn run(targets: &[Target], threads: u32, seconds: u32) -> Run {
    let ticks = steal::Ticks::now();
    let result = sysbench::run(targets, threads, seconds);
    Run {
        tps: result.tps,
        latency_ms: 1000.0 * f64::from(threads) * targets.len() as f64 / result.tps,
        p99_ms: result.p99_ms,
        aborts: result.errors / result.tps,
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
    let (rounds, seconds) = (setting("BENCH_ROUNDS", 5), setting("BENCH_SECONDS", 10));
    let clients = list::<u32>("BENCH_CLIENTS", "12").into_iter().max();
    let threads = (clients.unwrap_or_default() / SERVERS as u32).max(1);

    let Some(wire) = Wire::lay() else {
        return println!("the comparison with Galera makes a network, so only root can run it");
    };
    let group = Group::up("galera", SERVERS, GROUP_PORT);
    let servers = &group.group.servers;
    let far = |server: &Server| wire::gcs(server.port + GROUP_PORT_OFFSET + 100);
    let moved = servers[0].execute("app", "moving to the wire", &group.group.set_gcs(far));
    moved.unwrap_or_else(|e| panic!("{e}"));
    println!("making a Galera cluster");
    let cluster = Cluster::new(&group.dir.join("galera"), SERVERS);

    let members: Vec<Target> = servers.iter().map(Target::postgres).collect();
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
    members[0].prepare();
    nodes[0].prepare();
    let mut quotas = cpu_quota::for_servers(setting("BENCH_CPU", share(SERVERS)), servers.iter());
    if let Ok(quotas) = &mut quotas {
        for (port, pid) in cluster.ports().zip(cluster.processes()) {
            (quotas.limit_process(&port.to_string(), pid)).expect("a CPU quota");
        }
    }

    let (mut text, mut json) = (String::new(), Vec::new());
    for round_trip in list("BENCH_ROUND_TRIPS", "0,2,20") {
        wire.set_round_trip(round_trip);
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
        let (table, object) = report(&cpu_quota::describe(&quotas), round_trip, &ours, &theirs);
        text += &table;
        json.push(object);
    }
    print!("{text}");
    for (name, content) in [
        ("galera.txt", text),
        ("galera.json", format!("[{}]\n", json.join(",\n"))),
    ] {
        std::fs::write(settings::results().join(name), content).expect(name);
    }
    // The control groups can be removed only when their processes are gone.
    drop((cluster, group));
}

/// The table for one round trip, and the same as JSON.
fn report(machines: &str, round_trip: u32, ours: &[Run], theirs: &[Run]) -> (String, String) {
    let rounds = || ours.iter().zip(theirs);
    let ratio = median(rounds().map(|(a, b)| a.tps / b.tps));
    let ratios = spread(rounds().map(|(a, b)| a.tps / b.tps));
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
        "\nsysbench oltp_write_only on all of {SERVERS} servers; round trip {round_trip} ms; {machines}\n{stolen}\n{}\n{}\ngroup / Galera: {}; {of_undisturbed}\n",
        ours.line("group"),
        theirs.line("Galera"),
        ratios
    );
    let (ours, theirs) = (ours.json(), theirs.json());
    let json = format!(
        "{{\"round_trip_ms\": {round_trip}, \"group\": {ours}, \"galera\": {theirs}, \"ratio\": {ratio:.4}}}"
    );
    (text, json)
}
