//! The steady load. Each transaction updates a block of rows, and inserts one for some tenant.

use crate::data::Size;
use crate::{THIRD, must};
use local_group::LocalGroup;
use postgres::Client;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use support::rng::Rng;

/// Rows that a transaction updates. Each has at least one key.
pub const BLOCK_ROWS: u64 = 30;
/// 64 bytes that compression does not shorten. A row gets five of these.
const NOISE: &str = "sha512(float8send(random()))";

#[derive(Default)]
struct Counters {
    stops: AtomicBool,
    commits: AtomicU64,
    has_failed: AtomicBool,
    longest_ms: AtomicU64,
}

pub struct Load {
    /// Commits a second that the clients aim at.
    pub rate: u64,
    counters: Arc<Counters>,
    clients: Vec<JoinHandle<Option<String>>>,
}

impl Load {
    pub fn start(group: &LocalGroup, size: Size, clients: u64, rate: u64) -> Load {
        let counters = Arc::<Counters>::default();
        let interval = Duration::from_secs_f64(clients as f64 / rate as f64);
        let share = size.busy_rows() / BLOCK_ROWS / clients;
        assert!(share > 0, "the database is too small for so many clients");
        let start = |number: u64| {
            let server = must(group.member(1 + number as usize % (THIRD - 1)));
            let (client, counters) = (must(server.connect(&group.database)), counters.clone());
            let blocks = number * share..(number + 1) * share;
            std::thread::spawn(move || work(client, blocks, size, interval, &counters))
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

    pub fn has_failed(&self) -> bool {
        self.counters.has_failed.load(Relaxed)
    }

    /// Returns the errors of all clients. Each stops at its first.
    pub fn stop(self) -> Vec<String> {
        self.counters.stops.store(true, Relaxed);
        let error = |client: JoinHandle<_>| client.join().expect("a client");
        Vec::from_iter(self.clients.into_iter().filter_map(error))
    }
}

/// Each client has blocks of its own, because two scans of one block may deadlock, also on one
/// server. A client that is late does not make up for it.
fn work(
    mut client: Client,
    blocks: Range<u64>,
    size: Size,
    interval: Duration,
    counters: &Counters,
) -> Option<String> {
    let mut rng = Rng::new(blocks.start);
    let payload = [NOISE; 5].join(" || ");
    std::thread::sleep(interval.mul_f64(rng.below(1000) as f64 / 1000.0));
    while !counters.stops.load(Relaxed) {
        let first = (blocks.start + rng.below(blocks.end - blocks.start)) * BLOCK_ROWS;
        let (end, tenant) = (first + BLOCK_ROWS, 1 + rng.below(size.tables));
        let sql = format!(
            "UPDATE busy SET payload = {payload} WHERE id >= {first} AND id < {end};
            INSERT INTO tenant_{tenant} (amount) VALUES (1)"
        );
        let begun = Instant::now();
        match client.batch_execute(&sql) {
            Ok(()) => drop(counters.commits.fetch_add(1, Relaxed)),
            Err(error) => {
                counters.has_failed.store(true, Relaxed);
                return Some(format!("{error:?}"));
            }
        }
        let took = begun.elapsed();
        (counters.longest_ms).fetch_max(took.as_millis() as u64, Relaxed);
        std::thread::sleep(interval.saturating_sub(took));
    }
    None
}
