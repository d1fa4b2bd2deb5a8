//! Random tables and random transactions, from all members of a group at once.

mod schema;
mod sequence;
mod serialization;
mod statement;

use crate::away::{self, Writes};
use crate::{COMMAND, HOME, Tap, number};
use postgres::error::SqlState;
use postgres::{Client, SimpleQueryMessage};
use schema::Schema;
use sequence::Taken;
use statement::Work;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use support::rng::Rng;
use support::{self, TestGroup};

/// Transactions of a seed, if LENGTH does not say.
const LENGTH: u64 = 1200;
/// Transactions between two comparisons.
const ROUND: usize = 200;
const TABLES: u64 = 12;
/// What a statement may fail with: it violates a constraint, meets another transaction, follows an
/// error (of a savepoint, too), changes a row twice, is not for a block, or a value is too large
/// for an index; and the first characters of a class. `serialization.rs` has the rules for 40001.
const ALLOWED: &[&str] = &[
    "23", "40001", "40P01", "25P01", "25P02", "21000", "27000", "25001", "22", "3B001", "54000",
];
/// ... or with another one, and such a text.
const ALLOWED_TEXT: &[&str] = &[
    "ON CONFLICT does not support deferrable unique constraints",
    "cannot truncate a table referenced in a foreign key constraint",
    "cannot TRUNCATE",
    "currval of sequence",
    "lastval is not yet defined",
    "invalid ON UPDATE specification",
    "cannot ALTER TABLE",
    "cannot DROP TABLE",
    "cannot CREATE INDEX",
];
/// A schema change may also find that an object exists, or does not.
const SCHEMA_CHANGES: &[&str] = &["ALTER TABLE", "CREATE", "DROP", "COMMENT"];
/// Each is the beginning of a statement that succeeds, if a run is not a short one.
const WORDS: &[&str] = &[
    "INSERT", "UPDATE", "DELETE", "MERGE", "WITH", "SELECT", "TRUNCATE", "ALTER", "CREATE", "DROP",
];

/// Runs the seeds that the environment names.
pub fn test(tap: &mut Tap) {
    let length = number("LENGTH").unwrap_or(LENGTH);
    for seed in crate::seeds(2) {
        let mut rounds = 0;
        match catch_unwind(AssertUnwindSafe(|| run(seed, length, &mut rounds))) {
            Ok((summary, writes)) => {
                tap.pass(&format!("concurrent, seed {seed} # {summary}"));
                if away::is_on() {
                    tap.away_with_loans(&format!("concurrent, seed {seed}"), writes);
                }
            }
            Err(_) => {
                let length = length.min((rounds * ROUND) as u64);
                tap.fail(
                    &format!("concurrent, seed {seed}"),
                    &format!("SEED={seed} LENGTH={length} {COMMAND} concurrent"),
                );
            }
        }
    }
}

/// Runs a seed; panics at the end of the first round that is not well.
fn run(seed: u64, length: u64, rounds: &mut usize) -> (String, Writes) {
    let mut rng = Rng::new(seed);
    let (schema, sql) = schema::make(&mut rng, TABLES);
    let list: Vec<Work> = (0..length)
        .map(|_| statement::work(&mut rng, &schema))
        .collect();
    if std::env::var_os("SHOW").is_some() {
        println!("# {}", sql.replace('\n', "\n# "));
    }
    let range = rng.pick(&[0, 0, 1, 3, 32]);
    // A rare kind of statement may be missing from the list by chance. The run then goes on.
    let spare = Vec::from_iter((0..length).map(|_| statement::work(&mut rng, &schema)));
    let mut options = support::options(3);
    options.configuration.push_str(&format!(
        "deadlock_timeout = 100ms\nreplication_sequence_range = {range}\n"
    ));
    options.configuration.push_str(support::COMPARES_CHANGES);
    let group = support::group_with(&format!("random-{seed}"), options, &sql);
    if away::is_on() {
        group.keep_locks_on(HOME);
    }
    let mut clients: Vec<Client> = (1..=3).map(|n| group.client(n)).collect();
    let (mut counts, mut done, mut rows) = (BTreeMap::new(), BTreeMap::<String, u32>::new(), 0);
    let mut taken = Taken::default();
    let (mut writes, mut judge) = (Writes::default(), serialization::Judge::default());
    for round in list.chunks(ROUND).chain(spare.chunks(ROUND)) {
        let has_all = length < LENGTH || WORDS.iter().all(|word| done.contains_key(*word));
        if *rounds * ROUND >= list.len() && has_all {
            break;
        }
        *rounds += 1;
        let sessions: Vec<Session> = std::thread::scope(|scope| {
            let sessions = clients.iter_mut().enumerate().map(|(member, client)| {
                let own: Vec<&Work> = round.iter().filter(|w| w.member == member).collect();
                let schema = &schema;
                scope.spawn(move || session(client, &own, schema))
            });
            let sessions: Vec<_> = sessions.collect();
            sessions
                .into_iter()
                .map(|s| s.join().expect("a session ends"))
                .collect()
        });
        let mut failures = Vec::new();
        for session in sessions {
            writes.add(session.writes);
            failures.extend(session.failures);
            for (code, n) in session.counts {
                *counts.entry(code).or_insert(0) += n;
            }
            for (word, n) in session.done {
                *done.entry(word).or_insert(0) += n;
            }
            for (sequence, value) in session.values {
                taken.add(schema.sequence(&sequence).expect("by its name"), value);
            }
        }
        rows = group.assert_identical();
        judge.end_round(&group, &failures);
        indexes(&group);
        let orphans = group.client(1).query(&schema.orphans(), &[]);
        let orphans = orphans.unwrap_or_else(|e| panic!("{e:?}"));
        assert!(orphans.is_empty(), "rows that refer to none: {orphans:?}");
    }
    assert!(rows > 0, "all tables are empty");
    let statements: u32 = counts.values().sum();
    let ok = counts.get("ok").copied().unwrap_or(0);
    assert!(ok * 3 > statements, "most statements fail: {counts:?}");
    if length >= LENGTH {
        for word in WORDS {
            assert!(done.contains_key(*word), "no {word} succeeded: {done:?}");
        }
        assert!(taken.count() > 0, "no sequence is only taken from");
    }
    writes.has_borrowed = support::away::loan_uses(&group.servers) > 0;
    let values = taken.count();
    let summary = format!("{statements} statements, {rows} rows left, {values} values, {counts:?}");
    (summary, writes)
}

/// What came of a session's transactions.
#[derive(Default)]
struct Session {
    /// Statements by SQLSTATE.
    counts: BTreeMap<String, u32>,
    /// Statements that succeeded, by their first word.
    done: BTreeMap<String, u32>,
    /// Sequences, and what they gave.
    values: Vec<(String, i64)>,
    failures: Vec<serialization::Failure>,
    /// Transactions that changed rows, unless the session is the rival on the home.
    writes: Writes,
}

/// Runs transactions one after the other.
fn session(client: &mut Client, list: &[&Work], schema: &Schema) -> Session {
    let show = std::env::var_os("SHOW").is_some();
    let mut session = Session::default();
    let mut trips = row_trips(client);
    for work in list {
        let mut has_written = false;
        for sql in &work.statements {
            let code = match client.simple_query(sql) {
                Ok(messages) => {
                    let word = sql.split(' ').next().unwrap_or_default();
                    *session.done.entry(word.to_owned()).or_insert(0) += 1;
                    session.read(&messages, schema, sql);
                    has_written |= away::is_write(sql)
                        && matches!(
                            messages.last(),
                            Some(SimpleQueryMessage::CommandComplete(1..))
                        );
                    "ok".to_owned()
                }
                Err(error) => {
                    let code = error
                        .code()
                        .unwrap_or_else(|| panic!("{sql}: {error:?}"))
                        .code()
                        .to_owned();
                    let text = error.as_db_error().map_or("", |e| e.message());
                    assert!(
                        ALLOWED.iter().any(|a| code.starts_with(a))
                            || code.starts_with("42")
                                && SCHEMA_CHANGES.iter().any(|s| sql.starts_with(s))
                            || ALLOWED_TEXT.iter().any(|a| text.starts_with(a)),
                        "{sql}: {error:?}"
                    );
                    if let Some(error) = error.as_db_error()
                        && *error.code() == SqlState::T_R_SERIALIZATION_FAILURE
                        && work.is_read_committed
                    {
                        session.failures.push(serialization::Failure {
                            member: work.member + 1,
                            error: error.clone(),
                            statement: sql.clone(),
                            transaction: work.statements.join("; "),
                        });
                    }
                    code
                }
            };
            if show {
                println!("# {} {code} {sql}", work.member + 1);
            }
            *session.counts.entry(code).or_insert(0) += 1;
        }
        // A COMMIT that lost, or that was not reached, leaves the block open.
        let _ = client.batch_execute("ROLLBACK");
        let before = std::mem::replace(&mut trips, row_trips(client));
        if has_written && work.member + 1 != HOME {
            session.writes.count(before, trips);
        }
    }
    session
}

fn row_trips(client: &mut Client) -> i64 {
    let row = client.query_one(&away::row_trips("session_round_trips"), &[]);
    row.unwrap_or_else(|e| panic!("{e:?}")).get(0)
}

impl Session {
    /// Columns that have the name of a sequence are values of it; one that says what holds is true.
    fn read(&mut self, messages: &[SimpleQueryMessage], schema: &Schema, sql: &str) {
        for message in messages {
            let SimpleQueryMessage::Row(row) = message else {
                continue;
            };
            for (n, column) in row.columns().iter().enumerate() {
                let value = row.get(n).unwrap_or_default();
                if column.name() == "holds" {
                    assert_eq!(value, "t", "{sql}");
                } else if schema.sequence(column.name()).is_some() {
                    let value = value.parse().expect("a number");
                    self.values.push((column.name().to_owned(), value));
                }
            }
        }
    }
}

/// Every index of every member against its table.
fn indexes(group: &TestGroup) {
    let sql = "SELECT count(*) FILTER (WHERE am = 'btree' AND bt_index_check(i, true, u) IS NOT NULL)
                    + count(*) FILTER (WHERE am = 'gin' AND gin_index_check(i) IS NOT NULL)
        FROM (SELECT c.oid::regclass i, amname am, indisunique u FROM pg_class c JOIN pg_index ON indexrelid = c.oid
              JOIN pg_am a ON a.oid = relam WHERE relkind = 'i' AND relnamespace = 'public'::regnamespace) x";
    for member in 1..=3 {
        let row = group.client(member).query_one(sql, &[]);
        let count: i64 = row
            .unwrap_or_else(|e| panic!("member {member}: {e:?}"))
            .get(0);
        assert!(count > 0);
    }
}
