//! What waiting locks and fresh reads cost. One group switches back and forth.

use crate::comparison::spread;
use crate::measure::{Script, run};
use crate::setups::Setups;
use std::fmt::Write;

const CLIENTS: u32 = 12;
const LOADS: [(Script, &str); 5] = [
    (Script::Select, "group all"),
    (Script::Simple, "group one"),
    (Script::Simple, "group all"),
    (Script::Tpcb, "group one"),
    (Script::Tpcb, "group all"),
];

/// A table of the throughput with `replication_locks = group` against that with `local`.
pub fn measure(setups: &Setups, rounds: u32, seconds: u32) -> String {
    let switch = |locks: &str| {
        let sql = format!("ALTER DATABASE app SET replication_locks = '{locks}'");
        let switched = setups.group.servers[0].execute("app", "choosing the locks", &sql);
        switched.unwrap_or_else(|e| panic!("{e}"));
        setups.settle();
    };
    let mut table = String::from("load | clients | group against local | retries with group\n");
    for (script, name) in LOADS {
        let Some(setup) = setups.all.iter().find(|setup| setup.name == name) else {
            continue;
        };
        let (mut ratios, mut retries) = (Vec::new(), 0.0);
        for round in 0..rounds {
            let with = |locks| {
                switch(locks);
                let result = run(setup, script, CLIENTS, seconds);
                println!("{locks} {}", result.line(round));
                result
            };
            let (group, local) = if round % 2 == 0 {
                (with("group"), with("local"))
            } else {
                let local = with("local");
                (with("group"), local)
            };
            ratios.push(group.tps / local.tps);
            retries += group.aborts / f64::from(rounds);
        }
        let (load, ratio) = (script.name(), spread(ratios.into_iter()));
        writeln!(table, "{load} | {name} | {ratio} | {retries:.4}").expect("a string");
    }
    switch("group");
    table
}
