//! nextval and setval while a transaction has locked the sequence, or waits for its lock.

use support::group;

#[test]
fn locks_of_a_sequence_do_not_stop_requests_for_values() {
    support::share_group();
    let init = "CREATE ROLE service; CREATE SCHEMA apart; CREATE TABLE t (id serial PRIMARY KEY, n int8 GENERATED ALWAYS AS IDENTITY);
        CREATE SEQUENCE s;";
    let group = group("sequence-locks", 2, init);
    let insert = "INSERT INTO t SELECT FROM generate_series(1, 200)";
    let changes = [
        "ALTER TABLE t OWNER TO service",
        "ALTER SEQUENCE t_id_seq RENAME TO ids",
        "ALTER SEQUENCE ids OWNED BY NONE; ALTER SEQUENCE ids OWNED BY t.id",
        "ALTER TABLE t SET SCHEMA apart; ALTER TABLE apart.t SET SCHEMA public",
        "REASSIGN OWNED BY service TO postgres",
        "ALTER TABLE t OWNER TO service; SAVEPOINT a; ALTER SEQUENCE ids RESTART; ROLLBACK TO a",
    ];
    for (i, change) in changes.into_iter().enumerate() {
        let set = format!(
            "SELECT setval(pg_get_serial_sequence('t', 'id'), {})",
            (i + 1) * 100_000
        );
        group.execute_caught_up(
            i % 2 + 1,
            &format!("BEGIN; {change}; {insert}; {set}; {insert}; COMMIT"),
        );
    }
    group.execute_caught_up(1, &format!("BEGIN; ALTER TABLE t OWNER TO postgres; SELECT setval('ids', 900000); {insert}; ALTER SEQUENCE ids INCREMENT 2; COMMIT"));
    group.execute_caught_up(2, insert);
    group.assert_identical();

    let mut holder = group.client(1);
    holder
        .batch_execute("BEGIN; SELECT nextval('s')")
        .expect("nextval");
    std::thread::scope(|scope| {
        scope.spawn(|| group.execute(1, "ALTER SEQUENCE s OWNER TO service"));
        group.await_value(
            &group.servers[0],
            "SELECT count(*) FROM pg_locks WHERE NOT granted",
            1,
        );
        // As on one server, this one waits behind it.
        scope.spawn(|| group.execute(2, "SELECT nextval('s')"));
        holder
            .batch_execute("SELECT setval('s', 5000), nextval('s'); COMMIT")
            .expect("values in spite of the waiter");
    });
    group.assert_identical();
}
