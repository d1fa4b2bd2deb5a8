//! What further databases cost. One group of three runs the same load in one database and over
//! ten, in turns. Another group, which has idle databases too, runs it in one.

#[path = "../comparison.rs"]
#[expect(dead_code, reason = "the servers have no quotas")]
mod comparison;
#[path = "../running_group.rs"]
mod running_group;
#[path = "../settings.rs"]
mod settings;
#[path = "../steal.rs"]
mod steal;

use comparison::{median, spread};
use local_group::{LocalGroup, Server, verify};
use running_group::Group;
use settings::setting;
use std::process::Stdio;
use std::time::Duration;

const MEMBERS: usize = 3;
const BUSY: usize = 10;
const IDLE: usize = 200;
const SLOW: Duration = Duration::from_secs(300);

fn create(server: &Server, database: &str) {
    let sql = format!("CREATE DATABASE {database} STRATEGY file_copy");
    server.execute("app", "a database", &sql).expect("created");
}

fn fill(server: &Server, database: &str, scale: usize) {
    let (url, scale) = (server.url(database), scale.to_string());
    (server.run(
        "filling the tables",
        "pgbench",
        &["-iq", "-s", &scale, &url],
    ))
    .expect("pgbench");
}

/// Transactions a second of one pgbench for each of these databases, on the members in turn.
fn measure(group: &LocalGroup, databases: &[String]) -> f64 {
    group.wait_in_step(SLOW).expect("in step");
    let seconds: u32 = setting("BENCH_SECONDS", 5);
    let begin = |(database, server): (&String, &Server)| {
        let mut pgbench = server.program("pgbench");
        pgbench.args(["-nN", "-M", "prepared", "--max-tries=0", "-c", "2", "-T"]);
        pgbench.args([seconds.to_string(), server.url(database)]);
        pgbench.stdout(Stdio::piped()).spawn().expect("pgbench")
    };
    let running: Vec<_> = (databases
        .iter()
        .zip(group.servers.iter().cycle())
        .map(begin))
    .collect();
    let rate = |child: std::process::Child| {
        let output = child.wait_with_output().expect("pgbench ends");
        assert!(output.status.success());
        let text = String::from_utf8_lossy(&output.stdout);
        let rate = text
            .split("tps = ")
            .nth(1)
            .and_then(|rest| rest.split(' ').next());
        rate.and_then(|rate| rate.parse::<f64>().ok())
            .expect("a rate")
    };
    running.into_iter().map(rate).sum()
}

fn main() {
    let groups =
        [("databases", 6341), ("idle", 6351)].map(|(name, port)| Group::up(name, MEMBERS, port));
    let [plain, crowded] = groups.each_ref().map(|group| &group.group);
    let one = vec!["app".to_owned(); BUSY];
    let many: Vec<String> = (0..BUSY).map(|i| format!("busy_{i}")).collect();
    for group in [plain, crowded] {
        fill(&group.servers[0], "app", BUSY);
    }
    for database in &many {
        create(&plain.servers[0], database);
        fill(&plain.servers[0], database, 1);
    }
    (0..IDLE).for_each(|i| create(&crowded.servers[0], &format!("idle_{i}")));

    let cases = [
        ("one database".to_owned(), plain, &one),
        (format!("{BUSY} databases"), plain, &many),
        (format!("one, and {IDLE} idle"), crowded, &one),
    ];
    let (mut rates, mut stolen) = (vec![Vec::new(); cases.len()], Vec::new());
    for round in 0..setting("BENCH_ROUNDS", 5) {
        // Another one begins in each round, so that none always follows the same one.
        for i in (0..cases.len()).map(|i| (i + round) % cases.len()) {
            let ticks = steal::Ticks::now();
            rates[i].push(measure(cases[i].1, cases[i].2));
            stolen.push(ticks.stolen_since());
        }
    }
    let mut text = String::new();
    for ((title, ..), own) in cases.iter().zip(&rates) {
        let ratios = spread(own.iter().zip(&rates[0]).map(|(own, one)| own / one));
        text += &format!(
            "{title:<20} {:>6.0}/s {ratios}\n",
            median(own.iter().copied())
        );
    }
    let sql = "SELECT count(*) FROM pg_stat_activity WHERE datname LIKE 'idle%'";
    let processes = |server: &Server| -> i64 {
        let mut client = server.connect("app").expect("a session");
        client.query_one(sql, &[]).expect("counted").get(0)
    };
    let processes: i64 = crowded.servers.iter().map(processes).sum();
    text += &format!("processes in idle databases: {processes}\n");
    text += &steal::describe(stolen.into_iter(), "runs");
    println!("{text}");
    std::fs::write(settings::results().join("databases.txt"), text).expect("write the table");
    let report = verify::verify(plain, SLOW).expect("compared");
    assert!(report.differences.is_empty(), "{:?}", report.differences);
}
