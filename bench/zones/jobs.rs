//! Batches, functions and triggers on a member that does not lead, while the other two members
//! write the same tables now and then. The peer is a primary whose client is in another zone.

use crate::comparison::median;
use crate::hosts::{Hosts, catch_up, done, number, set, sql};
use crate::pipeline::Pipeline;
use crate::servers::SLOW;
use crate::settings::setting;
use local_group::Server;
use local_group::server::wait_closely;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

pub const ROWS: u32 = 1000;
const COPY_ROWS: u32 = 20 * ROWS;
/// The jobs use so many different ranges of rows. The other writers use a row above them.
pub const RANGES: u32 = 190;
pub const PAUSE: Duration = Duration::from_millis(10);
const BATCHES_TOGETHER: u32 = 20;

const BESIDE: [&str; 7] = [
    "UPDATE users SET n = n + 1 WHERE id = 199500",
    "INSERT INTO events (user_id) VALUES (199001)",
    "INSERT INTO docs (v) VALUES (0)",
    "UPDATE audited SET n = n + 1 WHERE id = 199500",
    "INSERT INTO people (email) VALUES (gen_random_uuid())",
    "INSERT INTO metrics (day) VALUES (floor(random() * 4))",
    "INSERT INTO kv VALUES (-1, 0) ON CONFLICT (k) DO UPDATE SET v = kv.v + 1",
];
const BATCH_UPDATE: &str = "UPDATE users SET n = n + 1 WHERE id = $1";

/// In its text, `$a` and `$b` stand for the first and the last of its rows.
enum Job {
    /// A batch of [`ROWS`] executions, between BEGIN and COMMIT.
    Batch(&'static str),
    /// A statement for so many rows, between BEGIN and COMMIT.
    Block(u32, &'static str),
    /// A statement for [`ROWS`] rows, by itself.
    Alone(&'static str),
    /// A list of 40 VALUES with DEFAULT for the key, between BEGIN and COMMIT.
    Defaults,
    /// COPY of one column, whose values cycle through a range.
    Copy(&'static str, RangeInclusive<u32>),
}

#[rustfmt::skip]
const JOBS: [(&str, Job); 14] = [
    ("batch of INSERTs, serial key", Job::Batch("INSERT INTO events (user_id) VALUES ($1)")),
    ("batch of INSERTs, UUID", Job::Batch("INSERT INTO docs (v) VALUES ($1)")),
    ("batch of UPDATEs", Job::Batch(BATCH_UPDATE)),
    ("batch of upserts", Job::Batch("INSERT INTO kv VALUES ($1, 1) ON CONFLICT (k) DO UPDATE SET v = kv.v + 1")),
    ("loop in PL/pgSQL", Job::Block(ROWS, "DO $$BEGIN FOR i IN $a..$b LOOP
        UPDATE users SET n = n + 1 WHERE id = i; INSERT INTO events (user_id) VALUES (i); END LOOP; END$$")),
    ("audit trigger, 1,000 rows", Job::Alone("UPDATE audited SET n = n + 1 WHERE id BETWEEN $a AND $b")),
    ("audit trigger, 40 rows", Job::Block(40, "UPDATE audited SET n = n + 1 WHERE id BETWEEN $a AND $b")),
    ("function, 40 rows", Job::Block(40, "UPDATE users SET email = slug(email) WHERE id BETWEEN $a AND $b")),
    ("DEFAULT, 40 rows", Job::Defaults),
    ("unique expression, 40 rows", Job::Block(40, "INSERT INTO people (email) SELECT gen_random_uuid() FROM generate_series($a, $b)")),
    ("partitions, 40 rows", Job::Block(40, "INSERT INTO metrics (day) SELECT g % 4 FROM generate_series($a, $b) g")),
    ("MERGE, 40 rows", Job::Block(40, "MERGE INTO kv USING generate_series(1000000 + $a, 1000000 + $b) g ON k = g
        WHEN NOT MATCHED THEN INSERT VALUES (g, 1)")),
    ("COPY", Job::Copy("events (user_id)", 1..=100_000)),
    ("COPY into partitions", Job::Copy("metrics (day)", 0..=3)),
];

impl Job {
    /// Runs it on a range of rows. Returns the number of its exchanges with the client.
    fn run(&self, client: &mut Pipeline, range: u32) -> u32 {
        let first = range % RANGES * ROWS + 1;
        let text = |sql: &str, rows: u32| {
            let last = first + rows - 1;
            (sql.replace("$a", &first.to_string())).replace("$b", &last.to_string())
        };
        let mut in_block = |work: &dyn Fn(&mut Pipeline)| {
            client.query("BEGIN");
            work(client);
            client.query("COMMIT");
            3
        };
        match self {
            Job::Batch(sql) => in_block(&|client| client.batch(sql, first..first + ROWS)),
            Job::Block(rows, sql) => in_block(&|client| client.query(&text(sql, *rows))),
            Job::Defaults => {
                let rows = ["(DEFAULT, 1)"; 40].join(", ");
                in_block(&|c| c.query(&format!("INSERT INTO events (id, v) VALUES {rows}")))
            }
            Job::Alone(sql) => {
                client.query(&text(sql, ROWS));
                1
            }
            Job::Copy(target, values) => {
                let values = values.clone().cycle().take(COPY_ROWS as usize);
                let rows = String::from_iter(values.map(|value| format!("{value}\n")));
                client.copy(&format!("COPY {target} FROM STDIN"), &rows);
                2
            }
        }
    }
}

pub fn connect(server: &Server) -> Pipeline {
    Pipeline::connect(server, "-c search_path=jobs")
}

/// Makes the tables anew.
pub fn fill(servers: &[Server]) {
    sql(&servers[0], "DROP SCHEMA IF EXISTS jobs CASCADE");
    sql(&servers[0], include_str!("jobs.sql"));
    catch_up(servers, &servers[0]);
}

/// Measures all jobs, and returns the tables. For the second one, the follower has no read lease.
pub fn run(hosts: &Hosts, round_trip: Duration) -> String {
    let with_lease = measure(hosts, round_trip) + &measure_together(hosts);
    let follower = &hosts.members[(hosts.leader() + 2) % 3];
    set(follower, "replication_drain", "on");
    let mut client = done(follower.connect("app"));
    let is_drained = "SELECT count(*) FROM pg_stat_replication_group WHERE state = 'drained'";
    wait_closely(SLOW, || (number(&mut client, is_drained) > 0).then_some(())).expect("a drain");
    println!("Without a read lease");
    let without = measure(hosts, round_trip);
    set(follower, "replication_drain", "off");
    format!("{with_lease}\nWithout a read lease. {without}")
}

fn measure(hosts: &Hosts, round_trip: Duration) -> String {
    let (primary, leader) = (&hosts.stock[0], hosts.leader());
    let member = |after: usize| &hosts.members[(leader + after) % 3];
    fill(&hosts.stock);
    fill(&hosts.members);
    let (ranges, rounds) = (AtomicU32::new(0), setting("BENCH_ROUNDS", 5));
    let mut table = format!(
        "Round trip {round_trip:?}. Medians of {rounds} rounds, in ms. \"far\" is the primary with a round trip for each exchange\n"
    );
    let mut line = |text: String| {
        println!("{text}");
        table += &(text + "\n");
    };
    for (title, job) in &JOBS {
        let (mut near, mut exchanges) = (Vec::new(), 0);
        let mut ours = Vec::new();
        for (times, server, others) in [
            (&mut near, primary, [primary, primary]),
            (&mut ours, member(2), [member(0), member(1)]),
        ] {
            let mut client = connect(server);
            beside_writers(others, || {
                // The first round fills the caches of the session.
                for round in 0..=rounds {
                    let begun = Instant::now();
                    exchanges = job.run(&mut client, ranges.fetch_add(1, Ordering::Relaxed));
                    times.extend((round > 0).then(|| begun.elapsed().as_secs_f64() * 1e3));
                    // Homes must not move to a lone writer.
                    std::thread::sleep(30 * PAUSE);
                }
            });
        }
        let [near, ours] = [near, ours].map(|times| median(times.into_iter()));
        let far = near + (round_trip * exchanges).as_secs_f64() * 1e3;
        line(format!(
            "{title:<30} primary {near:6.1}, far {far:6.1} | follower {ours:6.1}: {:4.1} times far",
            ours / far
        ));
    }
    table
}

/// How batches on all members at once compare with those on the primary.
fn measure_together(hosts: &Hosts) -> String {
    let rates = (0..setting("BENCH_ROUNDS", 5)).map(|_| {
        let of_primary = together([&hosts.stock[0]; 3]);
        of_primary.as_secs_f64() / together([0, 1, 2].map(|n| &hosts.members[n])).as_secs_f64()
    });
    let rate = median(rates);
    let line =
        format!("batches of UPDATEs on three members at once: {rate:.2} of the primary's rate");
    println!("{line}");
    line
}

/// Runs `work` while a client of each server writes single rows.
pub fn beside_writers(servers: [&Server; 2], work: impl FnOnce()) {
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for mut client in servers.map(connect) {
            let statements = BESIDE.iter().cycle();
            let wanted = statements.take_while(|_| !is_done.load(Ordering::Relaxed));
            scope.spawn(move || {
                for statement in wanted {
                    client.query(statement);
                    std::thread::sleep(PAUSE);
                }
            });
        }
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        is_done.store(true, Ordering::Relaxed);
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}

/// The time in which three clients run their batches on one table, each on rows of its own.
fn together(servers: [&Server; 3]) -> Duration {
    let (clients, begun) = (servers.map(connect), Instant::now());
    std::thread::scope(|scope| {
        for (n, mut client) in (0..).zip(clients) {
            scope.spawn(move || {
                for range in n * BATCHES_TOGETHER..(n + 1) * BATCHES_TOGETHER {
                    Job::Batch(BATCH_UPDATE).run(&mut client, range);
                }
            });
        }
    });
    begun.elapsed()
}
