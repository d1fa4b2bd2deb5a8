//! How long migrations hold up writers: those of the same table, and those of others.

use crate::servers::SLOW;
use crate::setups::Setups;
use local_group::Server;
use local_group::server::wait_closely;
use postgres::Client;
use postgres::error::SqlState;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

const ROWS: u32 = 300_000;
/// Changes of each writer without a migration, for the first line.
const QUIET_CHANGES: u64 = 500;

/// What deployments do, each in a transaction of its own. Writers use the columns `id` and `n`.
const MIGRATIONS: [(&str, &[&str]); 9] = [
    ("none", &[]),
    (
        "add a column with a default",
        &["ALTER TABLE busy ADD COLUMN state text NOT NULL DEFAULT 'new'"],
    ),
    (
        "add and validate a foreign key",
        &[
            "ALTER TABLE busy ADD CONSTRAINT busy_parent FOREIGN KEY (parent) REFERENCES parents NOT VALID",
            "ALTER TABLE busy VALIDATE CONSTRAINT busy_parent",
        ],
    ),
    (
        "create an index concurrently",
        &["CREATE INDEX CONCURRENTLY busy_note ON busy (note)"],
    ),
    (
        "create an index",
        &["CREATE INDEX busy_parent ON busy (parent)"],
    ),
    (
        "rename a column",
        &["ALTER TABLE busy RENAME COLUMN note TO remark"],
    ),
    (
        "split a table",
        &[
            "BEGIN; CREATE TABLE notes AS SELECT id, remark FROM busy; ALTER TABLE notes ADD PRIMARY KEY (id); ALTER TABLE busy DROP COLUMN remark; COMMIT",
        ],
    ),
    (
        "change a type, with a rewrite",
        &["ALTER TABLE busy ALTER COLUMN parent TYPE int8"],
    ),
    ("drop a table", &["DROP TABLE notes"]),
];

const TABLES: &str = "DROP TABLE IF EXISTS busy, other, notes, parents;
    CREATE TABLE parents (id int4 PRIMARY KEY); INSERT INTO parents SELECT generate_series(1, 1000);
    CREATE TABLE busy (id int4 PRIMARY KEY, n int4 NOT NULL, parent int4 NOT NULL, note text NOT NULL);
    CREATE TABLE other (id int4 PRIMARY KEY, n int4 NOT NULL);";

/// What a migration did to writers.
pub struct Pause {
    pub migration: &'static str,
    pub setup: &'static str,
    pub took_ms: u64,
    /// The longest that a change of one row took, retries included: of the same table, of another
    /// one.
    pub waits_ms: [u64; 2],
}

/// Changes one row after the other, and notes how long the slowest took.
#[derive(Default)]
struct Writer {
    longest_ms: AtomicU64,
    changes: AtomicU64,
}

impl Writer {
    fn run(&self, server: &Server, table: &str, seed: u32, stop: &AtomicBool) {
        let mut client = server.connect("app").unwrap_or_else(|e| panic!("{e}"));
        let mut row = seed;
        while !stop.load(Ordering::Relaxed) {
            row = row.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            let id = row % ROWS + 1;
            let sql = format!("UPDATE {table} SET n = n + 1 WHERE id = {id}");
            let begun = Instant::now();
            while let Err(error) = client.batch_execute(&sql) {
                let code = error.code();
                assert_eq!(code, Some(&SqlState::T_R_SERIALIZATION_FAILURE), "{error}");
            }
            let took = begun.elapsed().as_millis() as u64;
            self.longest_ms.fetch_max(took, Ordering::Relaxed);
            self.changes.fetch_add(1, Ordering::Release);
        }
    }
}

/// Waits until each writer has made so many more changes. The second one began after this call.
fn await_changes(writers: &[(&Server, usize, Writer)], count: u64) {
    let made = |writer: &Writer| writer.changes.load(Ordering::Acquire);
    let wanted: Vec<u64> = writers.iter().map(|(_, _, w)| made(w) + count).collect();
    for ((_, _, writer), wanted) in writers.iter().zip(wanted) {
        let is_there = || (made(writer) >= wanted).then_some(());
        wait_closely(SLOW, is_there).expect("writers go on");
    }
}

fn fill(server: &Server) {
    let rows = format!(
        "INSERT INTO busy SELECT i, 0, i % 1000 + 1, 'note ' || i FROM generate_series(1, {ROWS}) i;
         INSERT INTO other SELECT i, 0 FROM generate_series(1, {ROWS}) i"
    );
    for sql in [TABLES, &rows] {
        let done = server.execute("app", "tables for migrations", sql);
        done.unwrap_or_else(|e| panic!("{e}"));
    }
}

/// Ends the writers, also if a migration fails.
struct StopAtEnd<'a>(&'a AtomicBool);

impl Drop for StopAtEnd<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Servers whose writers are measured.
struct Subject {
    name: &'static str,
    /// Each has writers of its own.
    servers: Vec<Server>,
    /// How many of them begin the migrations. A group needs one.
    origins: usize,
}

/// Runs a migration, and again after serialization failures.
fn migrate(client: &mut Client, statements: &[&str]) {
    for sql in statements {
        while let Err(error) = client.batch_execute(sql) {
            let code = error.code();
            let expected = Some(&SqlState::T_R_SERIALIZATION_FAILURE);
            assert_eq!(code, expected, "{sql}: {error}");
            let _ = client.batch_execute("ROLLBACK");
        }
    }
}

fn of(setups: &Setups, subject: &Subject) -> Vec<Pause> {
    let origins = &subject.servers[..subject.origins];
    origins.iter().for_each(fill);
    // Members that still apply the rows would hold up the first writers.
    setups.settle();
    let writers: Vec<(&Server, usize, Writer)> = (subject.servers.iter())
        .flat_map(|server| [0, 1].map(|table| (server, table, Writer::default())))
        .collect();
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopAtEnd(&stop);
        for (i, (server, table, writer)) in writers.iter().enumerate() {
            let (name, stop) = (["busy", "other"][*table], &stop);
            scope.spawn(move || writer.run(server, name, i as u32, stop));
        }
        let connect = |server: &Server| server.connect("app").unwrap_or_else(|e| panic!("{e}"));
        let mut clients: Vec<Client> = origins.iter().map(connect).collect();
        let measured = MIGRATIONS.map(|(migration, statements)| {
            await_changes(&writers, 2);
            for (_, _, writer) in &writers {
                writer.longest_ms.store(0, Ordering::Relaxed);
            }
            let begun = Instant::now();
            if statements.is_empty() {
                await_changes(&writers, QUIET_CHANGES);
            }
            std::thread::scope(|scope| {
                for client in &mut clients {
                    scope.spawn(move || migrate(client, statements));
                }
            });
            let took_ms = begun.elapsed().as_millis() as u64;
            await_changes(&writers, 2);
            let mut waits_ms = [0; 2];
            for (_, table, writer) in &writers {
                let longest = writer.longest_ms.load(Ordering::Relaxed);
                waits_ms[*table] = longest.max(waits_ms[*table]);
            }
            Pause {
                migration,
                setup: subject.name,
                took_ms,
                waits_ms,
            }
        });
        measured.into()
    })
}

/// Runs all migrations on the group, on a stock server, and on as many stock servers at once as the
/// group has members. Each of those has the same share of the machine as a member. CPU quotas would
/// give them equal shares, too, but a server stands still when its quota is used up, which would be
/// measured instead.
pub fn measure(setups: &mut Setups) -> Vec<Pause> {
    setups.lift_quotas();
    let writers = |name: &str| {
        let setup = setups.all.iter().find(|s| s.name == name);
        setup.map_or_else(Vec::new, |s| s.writers.clone())
    };
    let (stock, members) = (writers("stock"), writers("group all"));
    let mut beside = stock.clone();
    if !stock.is_empty() {
        beside.extend(setups.more_stock(members.len().saturating_sub(1)));
    }
    let subjects = [
        ("stock", stock, 1),
        ("stock shared", beside, members.len()),
        ("group", members, 1),
    ];
    let subjects = subjects.map(|(name, servers, origins)| Subject {
        name,
        servers,
        origins,
    });
    let there = (subjects.iter()).filter(|s| (1..=s.servers.len()).contains(&s.origins));
    there.flat_map(|subject| of(setups, subject)).collect()
}

/// A table with a line for each migration.
pub fn table(pauses: &[Pause]) -> String {
    if pauses.is_empty() {
        return String::new();
    }
    let mut text =
        String::from("\nlongest wait of writers beside a migration, ms (without CPU quotas)\n");
    let _ = writeln!(
        text,
        "{:<32} {:<12} {:>10} {:>12} {:>12}",
        "migration", "setup", "took", "same table", "other table"
    );
    for (migration, _) in MIGRATIONS {
        for p in pauses.iter().filter(|p| p.migration == migration) {
            let [same, other] = p.waits_ms;
            let _ = writeln!(
                text,
                "{migration:<32} {:<12} {:>10} {same:>12} {other:>12}",
                p.setup, p.took_ms
            );
        }
    }
    text
}

/// The same for report.json.
pub fn json(pauses: &[Pause]) -> String {
    let line = |p: &Pause| {
        let [same, other] = p.waits_ms;
        format!(
            "{{\"migration\": \"{}\", \"setup\": \"{}\", \"took_ms\": {}, \"same_table_ms\": {same}, \"other_table_ms\": {other}}}",
            p.migration, p.setup, p.took_ms
        )
    };
    let lines: Vec<String> = pauses.iter().map(line).collect();
    format!("[{}]", lines.join(",\n"))
}
