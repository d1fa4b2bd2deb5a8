//! Certification guards the rows whose locks a prepared transaction has given up, against sessions
//! that do not wait for locks.

use super::{fails, number, run, shop};

const IMPATIENT: &str = "SET replication_row_locks = commit";

#[test]
fn children_of_a_prepared_transaction_keep_their_parents() {
    let init = "CREATE TABLE parent (id int4 PRIMARY KEY); INSERT INTO parent SELECT generate_series(1, 67000);
        CREATE TABLE child (parent int4 REFERENCES parent, note text DEFAULT repeat('x', 300))";
    let (_group, [mut first, mut second, mut third]) =
        shop("net-children", "max_prepared_transactions = 2\n", init);
    // It has one key for all parents.
    run(
        &mut first,
        "BEGIN; INSERT INTO child SELECT id FROM parent; PREPARE TRANSACTION 'p'",
    );
    run(&mut second, IMPATIENT);
    run(&mut second, "BEGIN; DELETE FROM parent WHERE id = 7");
    run(&mut third, "COMMIT PREPARED 'p'");
    fails(&mut second, "SELECT; COMMIT", "40001");
    fails(&mut second, "DELETE FROM parent WHERE id = 7", "23503");
    assert_eq!(
        number(
            &mut third,
            "SELECT count(*) FROM child JOIN parent ON id = parent"
        ),
        67000
    );
}

#[test]
fn rows_without_a_key_stay_as_it_has_locked_them() {
    let init = "CREATE TABLE t AS SELECT generate_series(1, 200) AS v";
    let (group, [mut first, mut second, _]) =
        shop("net-twins", "max_prepared_transactions = 2\n", init);
    run(
        &mut first,
        "BEGIN; SELECT FROM t FOR UPDATE; PREPARE TRANSACTION 'p'",
    );
    run(&mut second, IMPATIENT);
    run(
        &mut second,
        "BEGIN; UPDATE t SET v = 0 WHERE v = (SELECT v FROM t FOR UPDATE SKIP LOCKED LIMIT 1)",
    );
    run(&mut first, "COMMIT PREPARED 'p'");
    fails(&mut second, "SELECT; COMMIT", "40001");
    group.assert_identical();
}

#[test]
fn an_exclusion_constraint_holds_against_a_writer_that_takes_no_turn() {
    let init = "CREATE TABLE booking (during int4range, EXCLUDE USING gist (during WITH &&));
        CREATE TABLE other (id int4)";
    let (group, [mut first, mut second, _]) = shop("net-exclusion", "", init);
    run(&mut second, IMPATIENT);
    // So many rollbacks blur what the transaction knows of the places of its keys.
    let rollbacks = "INSERT INTO other VALUES (1); SAVEPOINT s; LOCK other; ROLLBACK TO s;";
    for (n, more) in [String::new(), rollbacks.repeat(200)].iter().enumerate() {
        let book = format!("INSERT INTO booking VALUES (int4range({n}, {n} + 1))");
        run(&mut second, &format!("BEGIN; {book}; {more}"));
        run(&mut first, &book);
        fails(&mut second, "SELECT FROM booking; COMMIT", "40001");
        run(&mut second, "ROLLBACK");
    }
    assert_eq!(number(&mut first, "SELECT count(*) FROM booking"), 2);
    group.assert_identical();
}
