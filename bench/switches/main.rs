//! What a setting gains or costs. One group of three runs whole workloads with all
//! settings on, and with each one off, in turns.

#[path = "../comparison.rs"]
mod comparison;
#[path = "../cpu_quota.rs"]
mod cpu_quota;
#[path = "../running_group.rs"]
mod running_group;
#[path = "../settings.rs"]
mod settings;
#[path = "../steal.rs"]
mod steal;
#[path = "../sysbench.rs"]
mod sysbench;
#[path = "../usage.rs"]
#[expect(dead_code, reason = "only processor time is compared")]
mod usage;
mod workloads;

use comparison::{share, spread};
use local_group::{Server, verify};
use running_group::Group;
use settings::{list, setting};
use std::fmt::Write as _;
use std::time::Duration;
use workloads::{Size, Workload};

const MEMBERS: usize = 3;
const PORT: u16 = 6331;
const SWITCHES: &str = "replication_enable_btree_paths";

#[derive(Clone, Copy)]
struct Run {
    per_second: f64,
    p99_ms: f64,
    /// Processor seconds for a unit of work: of the first member, and of the last one.
    cpu: [f64; 2],
    stolen: f64,
}

/// Turns one setting off on all members, and the others on.
fn switch(servers: &[Server], switches: &[String], off: Option<&String>) {
    for server in servers {
        let mut client = server.connect("postgres").expect("a session");
        for name in switches {
            let sql = format!("ALTER SYSTEM SET {name} = {}", Some(name) != off);
            client.batch_execute(&sql).expect("set");
        }
        let reload = "SELECT pg_reload_conf()";
        client.batch_execute(reload).expect("reloaded");
    }
}

fn measure(group: &Group, workload: Workload, size: Size) -> Run {
    let servers = &group.group.servers;
    let seconds = |i: usize| usage::cpu_by_work(&servers[i..=i]).iter().sum::<f64>();
    let used = || [seconds(0), seconds(MEMBERS - 1)];
    workload.reset(&group.group);
    let (before, ticks) = (used(), steal::Ticks::now());
    let outcome = workload.run(&group.group, &group.dir.join("group"), size);
    let after = used();
    Run {
        per_second: outcome.units / outcome.seconds,
        p99_ms: outcome.p99_ms,
        cpu: [0, 1].map(|i| (after[i] - before[i]) / outcome.units),
        stolen: ticks.stolen_since(),
    }
}

/// A line of the table: the rounds' ratios of the setting on to the setting off.
fn line(title: &str, on: &[Run], off: &[Run]) -> String {
    let of = |value: fn(&Run) -> f64| spread(on.iter().zip(off).map(|(a, b)| value(a) / value(b)));
    let (rate, p99) = (of(|run| run.per_second), of(|run| run.p99_ms));
    let (first, last) = (of(|run| run.cpu[0]), of(|run| run.cpu[1]));
    format!("{title:<50} {rate:>17} {p99:>17} {first:>17} {last:>17}")
}

fn main() {
    let switches: Vec<String> = list("BENCH_SWITCHES", SWITCHES);
    let workloads: Vec<Workload> = list("BENCH_WORKLOADS", "simple,tpcb,sysbench,load");
    let rounds: usize = setting("BENCH_ROUNDS", 7);
    let group = Group::up("switches", MEMBERS, PORT);
    let servers = &group.group.servers;
    for workload in &workloads {
        workload.create(&servers[0]);
    }
    let quotas = cpu_quota::for_servers(setting("BENCH_CPU", share(MEMBERS)), servers.iter());
    let mut text = format!(
        "{}\n{:<50} {:>17} {:>17} {:>17} {:>17}\n",
        cpu_quota::describe(&quotas),
        "on / off: median (range)",
        "throughput",
        "p99 latency",
        "CPU of member 1",
        "CPU of member 3"
    );
    let mut stolen = Vec::new();
    for &workload in &workloads {
        let mut writers: Vec<usize> = list("BENCH_WRITERS", "1,3");
        if matches!(workload, Workload::Load | Workload::Update) {
            writers = vec![1];
        }
        for writers in writers {
            let size = Size {
                writers,
                clients: setting("BENCH_CLIENTS", 12),
                seconds: setting("BENCH_SECONDS", 3),
            };
            let case = format!("{} on {writers}", workload.name());
            // The last has all settings on.
            let mut runs = vec![Vec::new(); switches.len() + 1];
            for round in 0..rounds {
                // Another one begins in each round, so that none always follows the same one.
                for i in (0..runs.len()).map(|i| (i + round) % (switches.len() + 1)) {
                    switch(servers, &switches, switches.get(i));
                    let run = measure(&group, workload, size);
                    let ([first, last], off) = (run.cpu.map(|s| 1e6 * s), switches.get(i));
                    println!(
                        "round {round} {case:<14} {:>8.0}/s, p99 {:>7.1} ms, CPU {first:>6.1} and {last:>6.1} µs, off: {}",
                        run.per_second,
                        run.p99_ms,
                        off.map_or("nothing", String::as_str)
                    );
                    stolen.push(run.stolen);
                    runs[i].push(run);
                }
            }
            for (name, off) in switches.iter().zip(&runs) {
                let title = format!("{name}, {case}");
                let _ = writeln!(text, "{}", line(&title, &runs[switches.len()], off));
            }
        }
    }
    let _ = writeln!(text, "{}", steal::describe(stolen.into_iter(), "runs"));
    print!("\n{text}");
    std::fs::write(settings::results().join("switches.txt"), text).expect("write the table");
    if let Ok(quotas) = &quotas {
        quotas.lift().expect("the quotas end");
    }
    let report = verify::verify(&group.group, Duration::from_secs(300)).expect("compared");
    assert!(report.differences.is_empty(), "{:?}", report.differences);
}
