//! What each form of guess gains over loans alone. A client of a follower runs a transaction with
//! the form and without it, in turns, while the other two members write now and then.

use crate::comparison::median;
use crate::hosts::{Hosts, set, sql};
use crate::jobs::{self, PAUSE, RANGES, ROWS};
use crate::pipeline::Pipeline;
use crate::settings::{list, setting};
use crate::wire::Wire;
use std::time::Instant;

const SIZES: [u32; 3] = [5, 40, ROWS];
const TABLES: &str = "SET search_path = jobs;
    CREATE TABLE late (id int4 PRIMARY KEY REFERENCES users DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE loaded (id int4 PRIMARY KEY REFERENCES users);
    CREATE TABLE lines (id int4 PRIMARY KEY REFERENCES audited ON DELETE CASCADE);
    INSERT INTO lines SELECT id FROM audited; ANALYZE lines";

/// The values of `replication_omitted_guess`, each with the work that it is meant for. `$a` and
/// `$b` stand for the first and the last row. A COPY gets the numbers between them.
#[rustfmt::skip]
const FORMS: [(&str, &str); 12] = [
    ("insert", "INSERT INTO kv SELECT generate_series($a, $b), 1 ON CONFLICT (k) DO UPDATE SET v = kv.v + 1"),
    ("serial", "INSERT INTO events (v) SELECT generate_series($a, $b)"),
    ("parents", "INSERT INTO events (user_id) SELECT generate_series($a, $b)"),
    ("deferred", "INSERT INTO late SELECT generate_series($a, $b)"),
    ("delete", "DELETE FROM lines WHERE id BETWEEN $a AND $b"),
    ("cascades", "DELETE FROM audited WHERE id BETWEEN $a AND $b"),
    ("merge", "MERGE INTO users USING generate_series($a, $b) g ON id = g WHEN MATCHED THEN UPDATE SET n = n + 1"),
    ("lock", "SELECT FROM users WHERE id BETWEEN $a AND $b ORDER BY id FOR UPDATE; UPDATE users SET n = 1 WHERE id = $a"),
    ("skip_locked", "WITH next AS (SELECT id FROM users WHERE id >= $a ORDER BY id LIMIT 1 + $b - $a FOR UPDATE SKIP LOCKED)
        UPDATE users SET n = 1 WHERE id = ANY (ARRAY(TABLE next))"),
    ("copy", "COPY loaded FROM STDIN"),
    ("copy_serial", "COPY events (v) FROM STDIN"),
    ("schema", "CREATE TABLE t$a (id serial PRIMARY KEY, name text UNIQUE, user_id int4 REFERENCES users)"),
];

/// The time of one transaction, in ms.
fn time(client: &mut Pipeline, work: &str, first: u32, rows: u32) -> f64 {
    let last = first + rows - 1;
    let text = (work.replace("$a", &first.to_string())).replace("$b", &last.to_string());
    let numbers = String::from_iter((first..=last).map(|number| format!("{number}\n")));
    let begun = Instant::now();
    match work.starts_with("COPY") {
        true => client.copy(&text, &numbers),
        false => client.query(&text),
    }
    begun.elapsed().as_secs_f64() * 1e3
}

/// Measures all forms at each round trip, and returns the table.
pub fn run(hosts: &Hosts, wire: &Wire) -> String {
    let set_moves = |value| {
        for member in &hosts.members {
            set(member, "replication_enable_home_moves", value);
        }
    };
    // Otherwise the follower would soon be the home, and need no guess.
    set_moves("off");
    let rounds: u32 = setting("BENCH_ROUNDS", 5);
    let mut table = format!(
        "Medians of {rounds} rounds in ms, with the form and without it, for {SIZES:?} rows\n"
    );
    for round_trip_ms in list("BENCH_ROUND_TRIPS", "2,20") {
        jobs::fill(&hosts.members);
        sql(&hosts.members[0], TABLES);
        wire.set_round_trip(round_trip_ms);
        let leader = hosts.leader();
        let member = |after: usize| &hosts.members[(leader + after) % 3];
        // No form uses a range twice, nor do the two that delete share one.
        let mut firsts = (0..RANGES).cycle().map(|range| range * ROWS + 1);
        jobs::beside_writers([member(0), member(1)], || {
            for (form, work) in FORMS {
                let mut line = format!("{round_trip_ms:2} ms  {form:<12}");
                for rows in SIZES {
                    let mut clients = ["none", form].map(|omitted| {
                        let mut client = jobs::connect(member(2));
                        client.query(&format!("SET replication_omitted_guess = {omitted}"));
                        (client, Vec::new())
                    });
                    // The first round fills the caches of the sessions.
                    for round in 0..=rounds {
                        for ((client, times), first) in clients.iter_mut().zip(&mut firsts) {
                            let taken = time(client, work, first, rows);
                            times.extend((round > 0).then_some(taken));
                            std::thread::sleep(PAUSE);
                        }
                    }
                    let [with, without] = clients.map(|(_, times)| median(times.into_iter()));
                    line += &format!(" | {with:6.1} {without:6.1} {:4.2}", without / with);
                }
                println!("{line}");
                table += &(line + "\n");
            }
        });
        wire.set_round_trip(2);
    }
    set_moves("on");
    table
}
