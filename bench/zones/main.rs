//! A group against a stock primary with two synchronous standbys, on hosts that are some distance
//! apart and whose disks take time. bench/README.md lists what can be set.

mod bystanders;
mod cases;
mod ceiling;
#[path = "../comparison.rs"]
#[allow(dead_code, reason = "these servers have settings of their own")]
mod comparison;
#[path = "../cpu_quota.rs"]
mod cpu_quota;
mod disk;
mod guesses;
mod hosts;
mod jobs;
mod load;
mod measure;
mod memory;
mod pauses;
mod pipeline;
mod probe;
mod report;
mod scripts;
#[path = "../servers.rs"]
mod servers;
#[path = "../settings.rs"]
mod settings;
#[path = "../steal.rs"]
mod steal;
mod uneven;
#[path = "../usage.rs"]
#[allow(dead_code, reason = "bytes are not counted here")]
mod usage;
#[path = "../wire.rs"]
mod wire;

use cases::{Case, Contender};
use hosts::{Data, Hosts};
use nix::sched::{CloneFlags, unshare};
use report::Measured;
use settings::{list, setting};
use wire::Wire;

fn main() {
    if !nix::unistd::geteuid().is_root() {
        return println!(
            "the benchmark of zones makes a network and disks, so only root can run it"
        );
    }
    // Before any thread begins, so that all see the same mounts.
    unshare(CloneFlags::CLONE_NEWNS).expect("a mount namespace");
    support::links::tool("mount", &["--make-rprivate", "/"]);
    let wire = Wire::lay().expect("root");
    let wanted: Vec<String> = list("BENCH_CASES", "");
    let is_wanted = |case: &Case| wanted.iter().any(|text| case.title().contains(text));
    if wanted
        .iter()
        .any(|text| "bystanders guesses jobs pauses".contains(text))
    {
        let hosts = Hosts::make(Data::Small, 3);
        wire.set_round_trip(2);
        let round_trip = std::time::Duration::from_millis(2);
        for (name, part) in [
            (
                "pauses",
                &(|| pauses::run(&hosts, &wire)) as &dyn Fn() -> String,
            ),
            ("jobs", &|| jobs::run(&hosts, round_trip)),
            ("guesses", &|| guesses::run(&hosts, &wire)),
            ("bystanders", &|| bystanders::run(&hosts)),
        ] {
            if wanted.iter().any(|text| name.contains(text)) {
                std::fs::write(settings::results().join(name).with_extension("txt"), part())
                    .expect(name);
            }
        }
        hosts.compare();
    }
    for (name, part) in [
        ("uneven", uneven::of_three as fn(&Wire) -> String),
        ("uneven five", uneven::of_five),
        ("ceiling", ceiling::run),
    ] {
        if wanted.iter().any(|text| text.is_empty() || text == name) {
            let file = settings::results().join(name.replace(' ', "-"));
            std::fs::write(file.with_extension("txt"), part(&wire)).expect(name);
        }
    }
    let mut all = Vec::new();
    for data in [Data::Warm, Data::Cold] {
        let cases = Vec::from_iter(
            cases::all()
                .into_iter()
                .filter(|case| case.data() == data && is_wanted(case)),
        );
        if !cases.is_empty() {
            wire.set_round_trip(0);
            let hosts = Hosts::make(data, 3);
            for case in cases {
                wire.set_round_trip(case.round_trip_ms);
                all.push(compare(&hosts, case));
            }
            hosts.compare();
        }
    }
    if all.is_empty() {
        return;
    }
    let stolen = all
        .iter()
        .flat_map(|measured| measured.runs.concat())
        .map(|run| run.stolen);
    let text = String::from_iter(all.iter().map(Measured::table))
        + "\n"
        + &steal::describe(stolen, "runs");
    for (name, content) in [("zones.txt", text), ("zones.svg", report::plot(&all))] {
        std::fs::write(settings::results().join(name), content).expect(name);
    }
}

/// Runs all rounds of a case. The contenders take turns, and another one begins in each round.
fn compare(hosts: &Hosts, case: Case) -> Measured {
    let share = if case.has_quotas() {
        setting("BENCH_CPU", comparison::share(3))
    } else {
        0.0
    };
    let quotas = cpu_quota::for_servers(share, hosts.all());
    println!("{}; {}", case.title(), cpu_quota::describe(&quotas));
    let count = case.contenders.len();
    let mut runs = vec![Vec::new(); count];
    let (rounds, seconds) = case.rounds();
    let tune = |contender: &Contender| (*contender, measure::tune(hosts, &case, *contender));
    let tuned = Vec::from_iter(case.contenders.iter().map(tune));
    for round in 0..setting("BENCH_ROUNDS", rounds) {
        for place in (0..count).map(|n| (n + round) % count) {
            let (contender, delay) = tuned[place];
            let run = measure::run(
                hosts,
                &case,
                tuned[place],
                setting("BENCH_SECONDS", seconds),
            );
            println!(
                "  {:<30} commit_delay {delay:<4} {run:.2?}",
                contender.name()
            );
            runs[place].push(run);
        }
    }
    if let Ok(quotas) = quotas {
        quotas.lift().expect("end the quotas");
    }
    let measured = Measured { case, runs };
    println!("{}", measured.table());
    measured
}
