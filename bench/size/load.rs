//! The steady load. Each transaction updates a block of rows, and inserts one for some tenant.

use crate::data::Size;
use crate::{THIRD, must};
use local_group::LocalGroup;
use postgres::Client;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use support::rng::Rng;

/// Rows that a transaction updates. Each has at least one key.
pub const BLOCK_ROWS: u64 = 30;
/// 320 bytes that compression does not shorten.
const PAYLOAD: &str = "(SELECT string_agg(sha512(float8send(random() + id)), '')
    FROM generate_series(1, 5))";

#[derive(Default)]
struct Counters {
    stops: AtomicBool,
    commits: AtomicU64,
    longest_ms: AtomicU64,
}

pub struct Load {
    /// Commits a second that the clients aim at.
    pub rate: u64,
    counters: Arc<Counters>,
    clients: Vec<JoinHandle<Vec<String>>>,
}

impl Load {
    pub fn start(group: &LocalGroup, size: Size, clients: u64, rate: u64) -> Load {
        let counters = Arc::<Counters>::default();
        let interval = Duration::from_secs_f64(clients as f64 / rate as f64);
        let start = |number: u64| {
            let server = must(group.member(1 + number as usize % (THIRD - 1)));
            let (client, counters) = (must(server.connect(&group.database)), counters.clone());
            std::thread::spawn(move || work(client, Rng::new(number), size, interval, &counters))
        };
        Load {
            rate,
            clients: Vec::from_iter((0..clients).map(start)),
            counters,
        }
    }

    pub fn commits(&self) -> u64 {
        self.counters.commits.load(Relaxed)
    }

    /// The time of the longest transaction that has ended since the last call.
    pub fn take_longest(&self) -> Duration {
        Duration::from_millis(self.counters.longest_ms.swap(0, Relaxed))
    }

    /// Returns the errors of all transactions that have failed.
    pub fn stop(self) -> Vec<String> {
        self.counters.stops.store(true, Relaxed);
        let errors = |client: JoinHandle<_>| client.join().expect("a client");
        Vec::from_iter(self.clients.into_iter().flat_map(errors))
    }
}

/// A client that is late does not make up for it.
fn work(
    mut client: Client,
    mut rng: Rng,
    size: Size,
    interval: Duration,
    counters: &Counters,
) -> Vec<String> {
    let mut errors = Vec::new();
    std::thread::sleep(interval.mul_f64(rng.below(1000) as f64 / 1000.0));
    while !counters.stops.load(Relaxed) && !client.is_closed() {
        let first = rng.below(size.busy_rows() / BLOCK_ROWS) * BLOCK_ROWS;
        let (end, tenant) = (first + BLOCK_ROWS, 1 + rng.below(size.tables));
        let sql = format!(
            "UPDATE busy SET payload = {PAYLOAD} WHERE id >= {first} AND id < {end};
            INSERT INTO tenant_{tenant} (amount) VALUES (1)"
        );
        let begun = Instant::now();
        match client.batch_execute(&sql) {
            Ok(()) => drop(counters.commits.fetch_add(1, Relaxed)),
            Err(error) => errors.push(format!("{error:?}")),
        }
        let took = begun.elapsed();
        (counters.longest_ms).fetch_max(took.as_millis() as u64, Relaxed);
        std::thread::sleep(interval.saturating_sub(took));
    }
    errors
}
