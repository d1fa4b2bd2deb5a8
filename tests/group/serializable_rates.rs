//! How many SERIALIZABLE attempts fail under common loads, beside a database of one server.

use postgres::Client;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use support::{group_with, is_serialization_failure, one_database};

const TABLES: &str = r#"
    CREATE TABLE account (id int4 PRIMARY KEY, n int8) WITH (fillfactor = 50);
    INSERT INTO account SELECT generate_series(1, 2000), 0; CREATE TABLE summary (n int8);
    CREATE TABLE setting (id int4 PRIMARY KEY, n int8); INSERT INTO setting VALUES (1, 0);
    CREATE TABLE invoice (id bigserial PRIMARY KEY, n int8);
    CREATE TABLE doc (id int4 PRIMARY KEY, path text COLLATE "C" UNIQUE, j jsonb, n int4) WITH (fillfactor = 50);
    INSERT INTO doc SELECT i, i || '/x', jsonb_build_object('k', i), 0 FROM generate_series(1, 9000) i;
    CREATE INDEX ON doc USING gin (j jsonb_path_ops);
    CREATE TABLE job (id bigserial PRIMARY KEY); ANALYZE account, doc;"#;

const ATTEMPTS: u64 = 120;

/// A name, the measured transaction, its clients, and the transaction that another client repeats.
/// `$n` stands for a number from 1000 to 8999.
const LOADS: [(&str, &str, usize, &str); 5] = [
    (
        "a report that writes one summary row",
        "INSERT INTO summary SELECT sum(n) FROM account",
        1,
        "UPDATE account SET n = n + 1 WHERE id = $n % 2000 + 1",
    ),
    (
        "read a row of settings, then insert",
        "INSERT INTO invoice (n) SELECT n FROM setting WHERE id = 1",
        3,
        "UPDATE setting SET n = n + 1 WHERE id = 1",
    ),
    (
        "search by a text prefix, then write",
        "UPDATE doc SET n = n + 1 WHERE path LIKE '$n/%'",
        3,
        "UPDATE doc SET n = n + 1 WHERE id = $n % 999 + 1",
    ),
    (
        "search by GIN, then write",
        r#"UPDATE doc SET n = n + 1 WHERE j @> '{"k": $n}'"#,
        3,
        "UPDATE doc SET n = n + 1 WHERE id = $n % 999 + 1",
    ),
    (
        "a queue with one consumer",
        "DELETE FROM job WHERE id = (SELECT id FROM job ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED)",
        1,
        "INSERT INTO job DEFAULT VALUES",
    ),
];

/// Returns whether it has committed. It stays open while a client would think.
fn attempt(client: &mut Client, sql: &str, nth: u64) -> bool {
    let sql = sql.replace("$n", &(1000 + nth * 2731 % 8000).to_string());
    let sql = format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {sql}; SELECT pg_sleep(0.01); COMMIT");
    let Err(error) = client.batch_execute(&sql) else {
        return true;
    };
    assert!(is_serialization_failure(&error), "{error:?}");
    client.batch_execute("ROLLBACK").expect("a rollback");
    false
}

/// The failed attempts in percent. `connect` gives a session of the member with a number.
fn failures(
    (_, sql, clients, beside): (&str, &str, usize, &str),
    connect: impl Fn(usize) -> Client,
) -> f64 {
    let (begun, failed, is_over) = (AtomicU64::new(0), AtomicU64::new(0), AtomicBool::new(false));
    let (mut rival, clients) = (connect(3), Vec::from_iter((1..=clients).map(&connect)));
    std::thread::scope(|scope| {
        let mut turns = (0..).take_while(|_| !is_over.load(SeqCst));
        scope.spawn(move || {
            turns
                .by_ref()
                .filter(|nth| attempt(&mut rival, beside, *nth))
                .count()
        });
        let work = |mut client: Client| {
            let (begun, failed) = (&begun, &failed);
            scope.spawn(move || {
                while let nth @ ..ATTEMPTS = begun.fetch_add(1, SeqCst) {
                    failed.fetch_add((!attempt(&mut client, sql, nth)).into(), SeqCst);
                }
            })
        };
        let ends = Vec::from_iter(clients.into_iter().map(work)).into_iter();
        let ends = Vec::from_iter(ends.map(|thread| thread.join()));
        is_over.store(true, SeqCst);
        assert!(ends.iter().all(Result::is_ok));
    });
    100.0 * failed.into_inner() as f64 / ATTEMPTS as f64
}

#[test]
fn the_group_is_within_five_points_of_one_server() {
    let group = group_with("serializable-rates", one_database(3), TABLES);
    (group.local_database(1).batch_execute(TABLES)).expect("tables");
    for load in LOADS {
        let one = failures(load, |_| group.local_database(1));
        let all = failures(load, |member| group.client(member));
        println!("{}: one server {one:.1} %, the group {all:.1} %", load.0);
        assert!(all <= one + 5.0, "{}: {all} % against {one} %", load.0);
    }
    let late =
        "SELECT round_trips FROM pg_stat_replication_round_trips WHERE purpose = 'late commit'";
    let late: i64 = group.client(1).query_one(late, &[]).expect(late).get(0);
    assert!(late > ATTEMPTS as i64, "hardly any read was outdated");
    group.assert_identical();
}
