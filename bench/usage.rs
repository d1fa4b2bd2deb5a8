//! What servers use: processor time, bytes between them, bytes of WAL.

use local_group::Server;
use local_group::status::group_state;
use nix::time::ClockId;
use std::process::Command;
use std::time::Duration;

/// What processes are for, as reports name it.
pub const WORK: [&str; 6] = [
    "sessions",
    "ordering",
    "log writes",
    "applying",
    "streaming",
    "other",
];

/// Kind of work of a process with this title: its place in [`WORK`].
fn work(title: &str) -> usize {
    let has = |words: &[&str]| words.iter().any(|word| title.contains(word));
    if has(&["replication coordinator"]) {
        1
    } else if has(&["replication helper"]) {
        3
    } else if has(&["walsender", "walreceiver", "startup"]) {
        4
    } else if has(&["127.0.0.1("]) || title.is_empty() {
        // A session that is ending has no title any more.
        0
    } else {
        5
    }
}

/// Processor seconds that the running processes of a server have used, to the nanosecond. Sessions
/// are left out.
#[allow(dead_code)]
pub fn background_seconds(server: &Server) -> f64 {
    let of = |pid| {
        let title = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
        let used = ClockId::pid_cpu_clock_id(pid).ok()?.now().ok()?;
        (work(&title) != 0).then(|| Duration::from(used).as_secs_f64())
    };
    server.processes().into_iter().filter_map(of).sum()
}

/// The processes of a server whose titles have this text.
#[allow(dead_code, reason = "few benchmarks treat single processes")]
pub fn processes_titled(server: &Server, text: &str) -> Vec<nix::unistd::Pid> {
    let title = |pid| std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let all = server.processes().into_iter();
    all.filter(|pid| title(*pid).contains(text)).collect()
}

/// Processor seconds that all processes of these servers have used, for each kind in [`WORK`].
#[allow(dead_code)]
pub fn cpu_by_work(servers: &[Server]) -> [f64; WORK.len()] {
    let ticks = nix::unistd::sysconf(nix::unistd::SysconfVar::CLK_TCK)
        .ok()
        .flatten()
        .unwrap_or(100) as f64;
    let mut sums = [0.0; WORK.len()];
    for server in servers {
        let postmaster = server.pid();
        for pid in server.processes() {
            let Some([own, ended]) = cpu_ticks(&format!("/proc/{pid}/stat")) else {
                continue;
            };
            let title = std::fs::read_to_string(format!("/proc/{pid}/cmdline"));
            let work = work(&title.unwrap_or_default());
            sums[work] += own / ticks;
            if Some(pid) == postmaster {
                sums[0] += ended / ticks;
            }
            if work == 1 {
                // The kernel's threads write the log. Some have ended, so the main thread is
                // subtracted.
                let main = cpu_ticks(&format!("/proc/{pid}/task/{pid}/stat"));
                let threads = own - main.map_or(own, |[main, _]| main);
                sums[1] -= threads / ticks;
                sums[2] += threads / ticks;
            }
        }
    }
    sums
}

/// Ticks that a process or thread has used, and those of its children that have ended.
fn cpu_ticks(stat: &str) -> Option<[f64; 2]> {
    let stat = std::fs::read_to_string(stat).ok()?;
    let mut fields = stat.rsplit(')').next()?.split_whitespace().skip(11);
    let mut next = || fields.next()?.parse::<f64>().ok();
    Some([next()? + next()?, next()? + next()?])
}

/// Processor seconds that a process has used, to the nanosecond; of none, 0.
#[allow(dead_code)]
pub fn process_seconds(pid: i32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/schedstat")).unwrap_or_default();
    let nanoseconds = stat.split(' ').next().and_then(|n| n.parse::<f64>().ok());
    nanoseconds.unwrap_or(0.0) / 1e9
}

/// Bytes sent on connections between servers (walsenders, group traffic), from the kernel's
/// counters.
pub fn wire_bytes(servers: &[Server]) -> f64 {
    let Ok(output) = Command::new("ss").args(["-tinpH"]).output() else {
        return 0.0;
    };
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let pids: Vec<String> = servers
        .iter()
        .flat_map(Server::processes)
        .map(|p| format!("pid={p},"))
        .collect();
    let clients = ["\"pgbench\"", "\"psql\""];
    let mut sum = 0.0;
    let mut lines = text.lines().peekable();
    let ours = |line: &str| pids.iter().any(|p| line.contains(p.as_str()));
    // A connection counts when both of its ends belong to these servers.
    let mut ends: Vec<(String, String, f64)> = Vec::new();
    while let Some(line) = lines.next() {
        let detail = lines.next().unwrap_or_default();
        if !ours(line) || clients.iter().any(|c| line.contains(c)) {
            continue;
        }
        let words: Vec<&str> = line.split_whitespace().collect();
        let sent = detail
            .split_whitespace()
            .find_map(|w| w.strip_prefix("bytes_sent:")?.parse::<f64>().ok());
        if let (Some(local), Some(peer), Some(sent)) = (words.get(3), words.get(4), sent) {
            ends.push(((*local).to_owned(), (*peer).to_owned(), sent));
        }
    }
    for (local, peer, sent) in &ends {
        if ends.iter().any(|(l, p, _)| l == peer && p == local) {
            sum += sent;
        }
    }
    sum
}

/// Bytes of changesets that these servers have multicast, if they have a group.
pub fn changeset_bytes(servers: &[Server]) -> Option<f64> {
    let of = |server| Some(group_state(server).ok()?.changeset_bytes as f64);
    servers.iter().map(of).sum()
}

/// Bytes of WAL that these servers have written.
pub fn wal_bytes(servers: &[Server]) -> f64 {
    let sql = "SELECT (CASE WHEN pg_is_in_recovery() THEN '0/0'::pg_lsn ELSE pg_current_wal_insert_lsn() END - '0/0')::float8";
    servers
        .iter()
        .map(|s| {
            local_group::group::query_one::<f64>(s, "postgres", sql)
                .unwrap_or_else(|e| panic!("{e}"))
        })
        .sum()
}
