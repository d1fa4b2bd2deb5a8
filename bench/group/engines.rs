//! The same group on one engine after the other.

use crate::comparison::spread;
use crate::measure::{Run, Script, run};
use crate::setups::Setups;
use std::fmt::Write as _;
use support::daemons::Daemons;
use support::daemons::corosync::Corosync;

/// Returns a table of latency and throughput, for the engines whose real daemons are there.
pub fn measure(setups: &Setups, rounds: u32, seconds: u32) -> String {
    setups.lift_quotas();
    let group = &setups.group;
    let setup = setups
        .all
        .iter()
        .find(|s| s.name == "group all")
        .expect("engines need the set-up \"group all\"");
    let mut engines = vec![("egcs", group.set_gcs(|s| group.tcp_gcs(s)))];
    let corosync = Corosync::is_available().then(|| Corosync::beside(group));
    engines.extend(
        corosync
            .iter()
            .map(|_| ("corosync", group.set_gcs(|_| "corosync:".into()))),
    );
    let real = ["spread", "ensemble", "appia"]
        .map(|engine| (engine, Daemons::real(engine, group.servers.len())));
    for (engine, daemons) in &real {
        engines.extend(
            daemons
                .iter()
                .map(|d| (*engine, group.set_gcs(|s| d.gcs(s.number, "bench")))),
        );
    }
    let swap = |statement: &str| {
        let done = group.servers[0].execute(&group.database, "changing the engine", statement);
        done.unwrap_or_else(|e| panic!("{e}"));
    };
    let mut runs: Vec<(&str, [Run; 2])> = Vec::new();
    for _ in 0..rounds {
        for (engine, statement) in &engines {
            swap(statement);
            runs.push((
                engine,
                [1, 12].map(|clients| run(setup, Script::Simple, clients, seconds)),
            ));
        }
    }
    swap(&engines[0].1);
    let mut table = format!(
        "{:<10} {:>24} {:>32}\n",
        "engine", "ms of 1 client", "tps of 12 clients"
    );
    for (engine, _) in engines {
        let runs = || {
            runs.iter()
                .filter(|(of, _)| *of == engine)
                .map(|(_, runs)| runs)
        };
        let (ms, tps) = (
            spread(runs().map(|r| r[0].latency_ms)),
            spread(runs().map(|r| r[1].tps)),
        );
        let _ = writeln!(table, "{engine:<10} {ms:>24} {tps:>32}");
    }
    table
}
