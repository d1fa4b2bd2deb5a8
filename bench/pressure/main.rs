//! A group under pressure: many clients on all members, while one member is paused and resumed
//! again and again. Prints the transactions of each second, what the host took and the members
//! logged in slow ones, and the memory of the coordinators.
//!
//! Adjustable: `BENCH_SECONDS` (600), `BENCH_CLIENTS` (200, on all members together),
//! `BENCH_PAUSED` (the member, 3).

#[path = "../comparison.rs"]
#[allow(dead_code, reason = "nothing else is compared here")]
mod comparison;
#[path = "../settings.rs"]
mod settings;
#[path = "../steal.rs"]
mod steal;

use comparison::{median, sorted};
use local_group::server::StopMode;
use local_group::{LocalGroup, Server, UpOptions, status, verify};
use nix::sys::signal::Signal;
use settings::setting;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant, UNIX_EPOCH};

const CONFIGURATION: &str =
    "shared_buffers = 256MB\nmax_connections = 120\nmax_wal_size = 4GB\nlog_line_prefix = '%n '\n";
/// The first seconds are not counted.
const WARM_UP: usize = 20;
/// How long a member works between two pauses, and how long it is paused.
const WORKS: Duration = Duration::from_secs(7);
const PAUSED: Duration = Duration::from_secs(3);

/// How the names of pgbench's logs begin.
const LOG: &str = "transactions";

/// Removed in the end.
struct Group(LocalGroup);

impl Drop for Group {
    fn drop(&mut self) {
        let _ = self.0.stop_all(StopMode::Immediate);
        let _ = std::fs::remove_dir_all(&self.0.dir);
    }
}

fn main() {
    let seconds: usize = setting("BENCH_SECONDS", 600);
    let clients: usize = setting("BENCH_CLIENTS", 200);
    let paused: usize = setting("BENCH_PAUSED", 3);
    let dir = std::env::temp_dir().join(format!("pgr-bench-pressure-{}", std::process::id()));
    let bin = support::checkout().join("build/pgsql/bin");
    let mut options = UpOptions::new(bin);
    options.port = 6411;
    options.configuration = CONFIGURATION.to_owned();
    options.pgbench_scale = Some(20);
    let group = LocalGroup::up(&dir, &options, &mut |text| println!("  {text}"));
    let group = Group(group.unwrap_or_else(|e| panic!("{e}")));

    let begun = Instant::now();
    let mut memory = Vec::new();
    let stolen = std::thread::scope(|scope| {
        let stolen = scope.spawn(|| stolen_by_second(seconds + WARM_UP));
        let each = clients.div_ceil(group.0.servers.len());
        for server in &group.0.servers {
            let mut load = load(&group.0, server, each, seconds + WARM_UP);
            scope.spawn(move || assert!(load.wait().expect("pgbench").success(), "pgbench"));
        }
        std::thread::sleep(Duration::from_secs(WARM_UP as u64));
        let member = group.0.member(paused).unwrap_or_else(|e| panic!("{e}"));
        while begun.elapsed().as_secs() < (seconds + WARM_UP) as u64 - 5 {
            (member.signal_all(Signal::SIGSTOP)).unwrap_or_else(|e| panic!("{e}"));
            std::thread::sleep(PAUSED);
            (member.signal_all(Signal::SIGCONT)).unwrap_or_else(|e| panic!("{e}"));
            std::thread::sleep(WORKS);
            memory.push(coordinators_kb(&group.0));
        }
        stolen.join().expect("the stolen time")
    });
    let identical = verify::verify(&group.0, Duration::from_secs(120));
    let identical = identical.unwrap_or_else(|e| panic!("{e}"));
    assert!(
        identical.differences.is_empty(),
        "{:?}",
        identical.differences
    );

    let (first, counted) = count(&group.0.dir);
    let each = &counted[WARM_UP..WARM_UP + seconds - 5];
    let (median, lowest) = (
        median(each.iter().copied()),
        sorted(each.iter().copied())[0],
    );
    let is_low = |(_, tps): &(usize, &f64)| **tps < median / 2.0;
    let low: Vec<usize> = each
        .iter()
        .enumerate()
        .filter(is_low)
        .map(|(i, _)| i)
        .collect();
    println!("{}", steal::describe(stolen.values().copied(), "seconds"));
    println!("transactions a second: median {median:.0}, lowest {lowest:.0}");
    println!(
        "seconds below half of the median: {} of {}: {low:?}",
        low.len(),
        each.len()
    );
    for second in &low {
        let second = first + (WARM_UP + second) as u64;
        println!(
            "  {:.0} transactions in second {second}, with {:.0} % stolen:",
            counted[(second - first) as usize],
            100.0 * stolen.get(&second).unwrap_or(&f64::NAN)
        );
        for server in &group.0.servers {
            for line in logged(server, second) {
                println!("    member {}: {line}", server.number);
            }
        }
    }
    // It rises and falls with each pause, so single samples could show a trend that is not there.
    let quarters = memory.chunks(memory.len().div_ceil(4).max(1));
    let most = Vec::from_iter(quarters.filter_map(|kb| Some(kb.iter().max()? / 1024)));
    println!("memory of the coordinators, MB: the most in each quarter of the time {most:?}");
    println!(
        "identical afterwards: {} rows on {} members",
        identical.rows, identical.members
    );
    for server in &group.0.servers {
        status::wait_pool_free(server, Duration::from_secs(10)).unwrap_or_else(|e| panic!("{e}"));
    }
    println!("all imessage buffers are free");
}

/// Starts pgbench, which writes a line for each transaction.
fn load(group: &LocalGroup, server: &Server, clients: usize, seconds: usize) -> Child {
    let (clients, seconds) = (clients.to_string(), seconds.to_string());
    let prefix = group.dir.join(format!("{LOG}{}", server.number));
    let mut pgbench = server.program("pgbench");
    pgbench.args(["-n", "-N", "-M", "prepared", "--max-tries=100", "--log"]);
    pgbench.arg("--log-prefix").arg(prefix);
    pgbench.args(["-c", &clients, "-j", "2", "-T", &seconds]);
    pgbench.args([
        "-h",
        "127.0.0.1",
        "-p",
        &server.port.to_string(),
        "-U",
        "postgres",
        "app",
    ]);
    pgbench.stdout(Stdio::null()).stderr(Stdio::null());
    pgbench.spawn().expect("pgbench")
}

/// The part of the processors that the host takes in each of the next seconds, by Unix time.
fn stolen_by_second(seconds: usize) -> BTreeMap<u64, f64> {
    let measure = |_| {
        let (ticks, now) = (steal::Ticks::now(), UNIX_EPOCH.elapsed().expect("a clock"));
        std::thread::sleep(Duration::from_secs(now.as_secs() + 1) - now);
        (now.as_secs(), ticks.stolen_since())
    };
    (0..seconds).map(measure).collect()
}

/// What a member logged in a second and in the one before it.
fn logged(server: &Server, second: u64) -> Vec<String> {
    let log = std::fs::read_to_string(&server.log).unwrap_or_default();
    let is_then = |line: &&str| {
        let time = line.split('.').next().and_then(|s| s.parse::<u64>().ok());
        time.is_some_and(|time| time == second || time + 1 == second)
    };
    log.lines()
        .filter(is_then)
        .take(12)
        .map(str::to_owned)
        .collect()
}

/// Counts the transactions that ended in each second, and returns the first second, too. (What
/// pgbench says every second is late when the machine is busy.)
fn count(dir: &Path) -> (u64, Vec<f64>) {
    let mut ended: BTreeMap<u64, f64> = BTreeMap::new();
    let files = std::fs::read_dir(dir).expect("the group's folder");
    let files = files.map(|file| file.expect("a file").path());
    let is_log = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| name.starts_with(LOG))
    };
    for path in files.filter(is_log) {
        let log = BufReader::new(File::open(path).expect("a log of pgbench"));
        for line in log.lines() {
            // Client, number, latency, script, and the time in seconds.
            let line = line.expect("text");
            let mut words = line.split(' ').skip(2);
            let is_committed = words
                .next()
                .is_some_and(|latency| latency.parse::<f64>().is_ok());
            if let (true, Some(Ok(second))) = (is_committed, words.nth(1).map(str::parse)) {
                *ended.entry(second).or_default() += 1.0;
            }
        }
    }
    let first = ended.first_key_value().map_or(0, |(second, _)| *second);
    let last = ended.last_key_value().map_or(0, |(second, _)| *second);
    let each = (first..=last).map(|second| ended.get(&second).copied().unwrap_or_default());
    (first, each.collect())
}

fn coordinators_kb(group: &LocalGroup) -> u64 {
    let of = |server: &Server| {
        let processes = server.processes().into_iter();
        let coordinator = processes.map(|pid| format!("/proc/{pid}")).find(|dir| {
            std::fs::read_to_string(format!("{dir}/cmdline"))
                .is_ok_and(|line| line.contains("replication coordinator"))
        });
        let status = std::fs::read_to_string(format!("{}/status", coordinator?)).ok()?;
        let anonymous = status.lines().find_map(|l| l.strip_prefix("RssAnon:"))?;
        anonymous.trim().strip_suffix(" kB")?.parse::<u64>().ok()
    };
    group.servers.iter().filter_map(of).sum()
}
