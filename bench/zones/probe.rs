//! Clients that repeat a small statement, to see how long something else holds them up.

use crate::hosts::done;
use local_group::server::Server;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The parameter is the number of the server.
pub const READ: &str = "SELECT abalance FROM pgbench_accounts WHERE aid = $1";
pub const WRITE: &str = "UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = $1";
pub const ADVISORY: &str = "SELECT pg_advisory_xact_lock($1::int4)";

const PAUSE: Duration = Duration::from_millis(20);

/// What the clients of one statement have seen.
#[derive(Clone, Copy, Default)]
pub struct Seen {
    /// The longest time between two successes of a client, without its pause.
    pub gap: Duration,
    pub successes: u32,
    pub errors: u32,
}

pub struct Probes {
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<Seen>>,
}

impl Probes {
    /// Starts a client on each server.
    pub fn start(servers: &[Server], sql: &'static str) -> Probes {
        let stop = Arc::<AtomicBool>::default();
        let spawn = |server: &Server| {
            let (mut client, number, stop) = (
                done(server.connect("app")),
                server.number as i32,
                Arc::clone(&stop),
            );
            std::thread::spawn(move || {
                let (mut seen, mut last) = (Seen::default(), Instant::now());
                while !stop.load(Ordering::Relaxed) {
                    std::thread::sleep(PAUSE);
                    let outcome = client.execute(sql, &[&number]);
                    seen.gap = seen.gap.max(last.elapsed() - PAUSE);
                    match outcome {
                        Ok(_) => (seen.successes, last) = (seen.successes + 1, Instant::now()),
                        Err(_) => seen.errors += 1,
                    }
                }
                seen
            })
        };
        Probes {
            clients: servers.iter().map(spawn).collect(),
            stop,
        }
    }

    pub fn end(self) -> Seen {
        self.stop.store(true, Ordering::Relaxed);
        let each = self
            .clients
            .into_iter()
            .map(|client| client.join().expect("a client"));
        each.fold(Seen::default(), |a, b| Seen {
            gap: a.gap.max(b.gap),
            successes: a.successes + b.successes,
            errors: a.errors + b.errors,
        })
    }
}
