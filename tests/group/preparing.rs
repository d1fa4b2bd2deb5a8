//! Statements that a client prepares in a transaction block that loses.

use crate::pipeline::{assert_usable, change_elsewhere, ten_rows, update};
use crate::wire::Answer::{Bound, Error, Parsed, Ready};
use crate::wire::{Session, complete, lost};
use support::TestGroup;

const INSERT: &str = "INSERT INTO t VALUES (11, 0) RETURNING id";

/// Begins a block that holds a row.
fn begin(session: &mut Session, id: i32) {
    session
        .query(&format!(
            "BEGIN ISOLATION LEVEL REPEATABLE READ; {}",
            update(id)
        ))
        .expect(&[complete("BEGIN"), complete("UPDATE 1"), Ready('T')]);
}

fn roll_back(session: &mut Session) {
    session
        .query("ROLLBACK")
        .expect(&[complete("ROLLBACK"), Ready('I')]);
}

/// The block is lost, the statement is not, and the next transaction can use it.
fn assert_only_the_block_is_lost(session: &mut Session, name: &str) {
    session.bind(name).execute().sync();
    session.expect(&[lost(), Ready('E')]);
    assert!(session.detail.contains("member 2"), "{}", session.detail);
    roll_back(session);
    session.query("BEGIN").bind(name).execute().sync();
    session.expect(&[complete("BEGIN"), Ready('T')]);
    session.expect(&[Bound, complete("INSERT 0 1"), Ready('T')]);
    roll_back(session);
}

#[test]
fn a_block_that_has_lost_prepares_statements_and_executes_none() {
    let group = ten_rows("preparing");
    let mut session = Session::connect(&group, 1);

    // As pgbench does it.
    begin(&mut session, 1);
    change_elsewhere(&group, 1);
    session.parse("a", INSERT).sync();
    session.expect(&[Parsed, Ready('E')]);
    assert_only_the_block_is_lost(&mut session, "a");

    // A driver that gets an error for Describe believes that the name is still free.
    begin(&mut session, 2);
    change_elsewhere(&group, 2);
    session.parse("b", INSERT).describe(b'S', "b").sync();
    session.expect(&[Parsed, Ready('E')]);
    assert_only_the_block_is_lost(&mut session, "b");

    // The block loses within such a batch.
    begin(&mut session, 3);
    session.parse("c", INSERT).flush().expect(&[Parsed]);
    change_elsewhere(&group, 3);
    session.describe(b'S', "c").sync().expect(&[Ready('E')]);
    assert_only_the_block_is_lost(&mut session, "c");
    begin(&mut session, 4);
    session.parse("d", INSERT).flush().expect(&[Parsed]);
    change_elsewhere(&group, 4);
    session.sync().expect(&[Ready('E')]);
    assert_only_the_block_is_lost(&mut session, "d");

    // Nothing else in the batch of a Parse message succeeds, least of all COMMIT.
    begin(&mut session, 5);
    change_elsewhere(&group, 5);
    session.parse("e", "SELECT 1").bind("e").execute().sync();
    session.expect(&[Parsed, lost(), Ready('E')]);
    session.parse("f", "SELECT 1").query("SELECT 1");
    session.expect(&[Parsed, lost(), Ready('E')]);
    session.parse("g", "COMMIT").bind("g").execute().sync();
    session.expect(&[Parsed, Bound, lost(), Ready('I')]);

    // A statement's own error is reported, and the block is still the one that has lost.
    begin(&mut session, 6);
    change_elsewhere(&group, 6);
    session.parse("h", "SELECT * FROM nowhere").sync();
    session.expect(&[Error("42P01".into()), Ready('E')]);
    session.query("COMMIT").expect(&[lost(), Ready('I')]);

    // A block that has failed by itself refuses, as on one server.
    session.query("BEGIN; SELECT 1 / 0");
    session.expect(&[complete("BEGIN"), Error("22012".into()), Ready('E')]);
    session.parse("i", INSERT).sync();
    session.expect(&[Error("25P02".into()), Ready('E')]);
    roll_back(&mut session);
    assert_usable(&group, &mut session, 6);
    group.assert_identical();
}

#[test]
fn no_statement_is_prepared_without_the_settings_and_tables_of_its_block() {
    let group = ten_rows("preparing-changed");
    let mut session = Session::connect(&group, 1);
    let cases = [
        (
            1,
            "SET LOCAL DateStyle = DMY",
            "SET",
            "SELECT date '1/2/2003'",
        ),
        (2, "CREATE TEMP TABLE t (a text)", "CREATE TABLE", "TABLE t"),
    ];
    for (id, change, tag, statement) in cases {
        begin(&mut session, id);
        session.query(change).expect(&[complete(tag), Ready('T')]);
        change_elsewhere(&group, id);
        session.parse("s", statement).sync();
        session.expect(&[lost(), Ready('E')]);
        roll_back(&mut session);
    }
}

/// Sends a Parse message whose analysis runs the check of this domain, and waits until that runs.
fn parse_until(group: &TestGroup, session: &mut Session, domain: &str) {
    let statement = format!("INSERT INTO t SELECT 11, ('{{0}}'::{domain}[])[1]");
    session.parse(domain, &statement).sync().send();
    let running = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'";
    group.await_value(group.member(1).expect("member"), running, 1);
}

#[test]
fn an_abort_waits_for_a_short_parse_and_not_for_a_long_one() {
    let group = ten_rows("preparing-long");
    // The check of a domain runs in parse analysis, if an array of it is a literal.
    group.execute(
        1,
        "CREATE FUNCTION spin(ends bool) RETURNS bool LANGUAGE plpgsql AS $$
         DECLARE
             seen timestamptz;
         BEGIN
             PERFORM pg_advisory_xact_lock(1);
             LOOP
                 seen := coalesce(seen, (SELECT clock_timestamp() FROM pg_locks WHERE NOT granted LIMIT 1));
                 EXIT WHEN ends AND clock_timestamp() > seen + '20 ms';
             END LOOP;
             RETURN true;
         END $$;
         CREATE DOMAIN short AS int4 CHECK (spin(true));
         CREATE DOMAIN endless AS int4 CHECK (spin(false))",
    );
    let mut session = Session::connect(&group, 1);

    begin(&mut session, 1);
    parse_until(&group, &mut session, "endless");
    change_elsewhere(&group, 1);
    session.expect(&[lost(), Ready('E')]);
    roll_back(&mut session);

    // On a busy machine a short one may take too long.
    let is_prepared = (2..=10).any(|id| {
        begin(&mut session, id);
        parse_until(&group, &mut session, "short");
        change_elsewhere(&group, id);
        let answer = session.answer();
        session.expect(&[Ready('E')]);
        roll_back(&mut session);
        answer == Parsed
    });
    assert!(is_prepared);
}
