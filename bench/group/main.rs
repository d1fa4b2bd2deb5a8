//! What replication costs, as ratios against stock PostgreSQL measured in the same run.
//!
//! Five set-ups stand side by side and take turns, several rounds of each, so that what else the
//! machine does hits all alike. Each server has the same share of a processor, as if it had a
//! machine of its own. bench/README.md lists what can be set.

mod capture;
#[path = "../comparison.rs"]
mod comparison;
#[path = "../cpu_quota.rs"]
mod cpu_quota;
mod curves;
mod engines;
mod instructions;
mod measure;
mod pauses;
mod report;
#[path = "../servers.rs"]
mod servers;
#[path = "../settings.rs"]
mod settings;
mod setups;
#[path = "../steal.rs"]
mod steal;
#[path = "../usage.rs"]
mod usage;

use measure::{Script, run};
use settings::{list, setting};
use setups::{Setups, Size};
use std::path::PathBuf;

struct Settings {
    seconds: u32,
    rounds: u32,
    clients: Vec<u32>,
    scripts: Vec<Script>,
    out: PathBuf,
}

fn main() {
    let settings = Settings {
        seconds: setting("BENCH_SECONDS", 5),
        rounds: setting("BENCH_ROUNDS", 3),
        clients: list("BENCH_CLIENTS", "1,12"),
        scripts: list("BENCH_SCRIPTS", "simple,reads,tpcb"),
        out: settings::results(),
    };
    let parts: Vec<String> = list("BENCH_PARTS", "throughput,migrations,instructions");
    if parts.iter().any(|part| part == "engines") {
        // Their daemons listen at all addresses.
        local_group::network::enter_own().unwrap_or_else(|e| panic!("{e}"));
    }
    let sizes: Vec<usize> = list("BENCH_MEMBERS", "3,5");
    compare(&settings, sizes[0], &parts, "report");
    if let Some(throughput) = parts.iter().find(|part| *part == "throughput") {
        for members in &sizes[1..] {
            let name = format!("report-{members}");
            compare(&settings, *members, std::slice::from_ref(throughput), &name);
        }
    }
}

/// Measures these parts with so many servers in a set-up, and writes the report with this name.
fn compare(settings: &Settings, members: usize, parts: &[String], name: &str) {
    let measures = |part: &str| parts.iter().any(|p| p == part);
    let mut setups = Setups::make(&Size {
        scale: setting("BENCH_SCALE", 20),
        members,
        cpu: setting("BENCH_CPU", comparison::share(members)),
    });
    println!("{}", setups.machines());
    let wanted: Vec<String> = list("BENCH_SETUPS", "");
    let named = |name: &str| wanted.iter().any(|w| w.is_empty() || w == name);
    setups.all.retain(|s| named(s.name));
    let mut results = Vec::new();
    let scripts = &settings.scripts;
    for script in scripts.iter().filter(|_| measures("throughput")) {
        for clients in &settings.clients {
            for round in 0..settings.rounds {
                // Another one begins in each round, so that no set-up always follows the same one.
                let count = setups.all.len();
                for i in 0..count {
                    let setup = &setups.all[(i + round as usize) % count];
                    let result = run(setup, *script, *clients, settings.seconds);
                    println!("{}", result.line(round));
                    results.push(result);
                }
            }
        }
    }
    let pauses = if measures("migrations") {
        pauses::measure(&mut setups)
    } else {
        Vec::new()
    };
    if measures("engines") {
        let table = engines::measure(&setups, settings.rounds, settings.seconds);
        print!("{table}");
        std::fs::write(settings.out.join("engines.txt"), table).expect("write the table");
    }
    let equal = setups.verify();
    let (mut instructions, mut captured) = (None, None);
    if measures("instructions") {
        instructions = instructions::compare(&setups);
        captured = capture::measure(&support::checkout().join("build/pgsql/bin"));
    }
    report::write(
        &settings.out.join(name),
        &setups,
        &results,
        (instructions.as_ref(), captured.as_ref()),
        &pauses,
        &equal,
    );
    assert!(equal.is_ok(), "after the benchmark: {}", equal.unwrap_err());
}
