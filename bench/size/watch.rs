//! The figures of one phase. Memory and log are the most that any member has had in it.

use crate::load::Load;
use local_group::{LocalGroup, Server};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

pub const HEADING: &str =
    "phase              seconds commits/s longest s coordinator MB helpers MB log MB\n";
const INTERVAL: Duration = Duration::from_secs(3);

/// Private memory of a server's processes with this title, in bytes.
fn memory(server: &Server, title: &str) -> u64 {
    let of = |pid| {
        let read = |name| std::fs::read_to_string(format!("/proc/{pid}/{name}")).ok();
        read("cmdline").filter(|line| line.contains(title))?;
        let status = read("status")?;
        let anonymous = status.lines().find_map(|l| l.strip_prefix("RssAnon:"))?;
        anonymous.trim().strip_suffix(" kB")?.parse::<u64>().ok()
    };
    server.processes().into_iter().filter_map(of).sum::<u64>() << 10
}

fn log_bytes(server: &Server) -> u64 {
    let files = std::fs::read_dir(server.data.join("pg_group/log"));
    let files = files.into_iter().flatten().flatten();
    files.filter_map(|f| Some(f.metadata().ok()?.len())).sum()
}

/// Runs a job, and returns its line of the report.
pub fn phase(group: &LocalGroup, load: &Load, name: &str, job: &dyn Fn() -> String) -> String {
    let (begun, before) = (Instant::now(), load.commits());
    let (running, end) = channel::<()>();
    let sample = move || {
        let mut most = [0; 3];
        loop {
            for server in &group.servers {
                let now = [
                    memory(server, "replication coordinator"),
                    memory(server, "replication helper"),
                    log_bytes(server),
                ];
                most = std::array::from_fn(|i| most[i].max(now[i] >> 20));
            }
            if end.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Disconnected) {
                return most;
            }
        }
    };
    let (found, [coordinator, helpers, log]) = std::thread::scope(|scope| {
        let sampler = scope.spawn(sample);
        let found = job();
        drop(running);
        (found, sampler.join().expect("the samples"))
    });
    let seconds = begun.elapsed().as_secs_f64();
    let rate = (load.commits() - before) as f64 / seconds;
    let longest = load.take_longest().as_secs_f64();
    format!(
        "{name:18} {seconds:7.0} {rate:9.0} {longest:9.1} {coordinator:14} {helpers:10} {log:6}  {found}\n"
    )
}
