//! Unique values that are checked late, and unequal ones that share a hash in PostgreSQL.

use super::{Waiting, code, everywhere, fails, number, prepare, run, session, three, whole};
use crate::processes::process_of;
use nix::sys::signal::{Signal, kill};
use pgr_core::writeset::hash::VALUE_SEED;
use support::TestGroup;

const DEFERRED: &str =
    "CREATE TABLE d (id int4 PRIMARY KEY, u int4 UNIQUE DEFERRABLE INITIALLY DEFERRED)";

/// Stops a row with a negative id while advisory lock 1 is taken.
const PAUSE: &str = "CREATE FUNCTION pause(id int4) RETURNS int4 IMMUTABLE LANGUAGE plpgsql AS
    'BEGIN IF id < 0 THEN PERFORM pg_advisory_xact_lock_shared(1); END IF; RETURN id; END'";

#[test]
fn a_deferrable_value_that_a_transaction_has_given_up_fails_nobody() {
    support::share_group();
    let init = "CREATE TABLE d (id int4 PRIMARY KEY, u int4 UNIQUE DEFERRABLE)";
    let group = three("deferrable-given-up", init);
    let many = "; INSERT INTO d SELECT -i, -i FROM generate_series(1, 5000) i";
    for adds in ["", "ON CONFLICT (id) DO NOTHING", many] {
        for removes in ["UPDATE d SET u = 6 WHERE id = 1", "DELETE FROM d"] {
            let begin = format!(
                "DELETE FROM d; COMMIT; BEGIN; INSERT INTO d VALUES (1, 5) {adds}; {removes}"
            );
            let mut first = session(&group, 2, &begin);
            let waiting =
                Waiting::begin_locally(&group, 2, group.client(2), "INSERT INTO d VALUES (2, 5)");
            run(&mut first, "COMMIT");
            waiting.ends_with("00000");
        }
    }
    group.assert_identical();
}

#[test]
fn a_deferrable_value_whose_duplicate_is_gone_at_its_check_commits() {
    support::share_group();
    let group = three("deferrable-gone", DEFERRED);
    for (member, other) in [(1, 1), (2, 2), (2, 3)] {
        let checked = "BEGIN; INSERT INTO d VALUES (3, 7); SET CONSTRAINTS ALL IMMEDIATE";
        let mut first = session(&group, other, checked);
        let mut second = session(&group, member, "BEGIN; INSERT INTO d VALUES (2, 7)");
        run(&mut first, "COMMIT; DELETE FROM d WHERE id = 3");
        run(&mut second, "COMMIT; DELETE FROM d");
    }
}

#[test]
fn a_deferrable_value_counts_again_when_its_removal_is_rolled_back() {
    support::share_group();
    let group = three("deferrable-savepoint", DEFERRED);
    // With the further rows, the transaction has more values than it remembers.
    for further in [0, 66_000] {
        let begin = format!(
            "DELETE FROM d; COMMIT; BEGIN; INSERT INTO d SELECT -i, -i FROM generate_series(1, {further}) i;
            INSERT INTO d VALUES (1, 5); SAVEPOINT s; DELETE FROM d WHERE id = 1; ROLLBACK TO s; SET CONSTRAINTS ALL IMMEDIATE"
        );
        // The rival takes no lock before COMMIT, so only the first one's key can stop it.
        let mut first = session(&group, 2, &begin);
        let mut rival = session(
            &group,
            3,
            "SET replication_row_locks = commit;
            BEGIN; INSERT INTO d VALUES (2, 5); SET CONSTRAINTS ALL IMMEDIATE",
        );
        run(&mut first, "COMMIT");
        fails(&mut rival, "COMMIT", "40001");
    }
    group.assert_identical();
}

/// An upsert is captured only after the indexes have checked it.
#[test]
fn an_upsert_does_not_pass_a_row_that_comes_after_its_check() {
    support::share_group();
    let init = format!("{PAUSE};
        CREATE TABLE d (id int4 PRIMARY KEY, u int4 UNIQUE DEFERRABLE); CREATE INDEX ON d (pause(id));
        CREATE TABLE e (id int4 PRIMARY KEY, u int4, EXCLUDE (u WITH =)); CREATE INDEX ON e (pause(id))");
    let group = three("upsert-late", &init);
    let mut gate = group.client(3);
    for (table, row_locks, wanted) in [
        ("d", "wait", ["00000", "23505"]),
        ("e", "wait", ["00000", "23P01"]),
        ("d", "commit", ["40001", "00000"]),
        ("e", "commit", ["40001", "00000"]),
    ] {
        run(
            &mut gate,
            &format!("DELETE FROM {table}; COMMIT; SELECT pg_advisory_lock(1)"),
        );
        let upsert = format!("INSERT INTO {table} VALUES (-1, 5) ON CONFLICT (id) DO NOTHING");
        let upsert = Waiting::begin(
            &group,
            group.client_with(2, "replication_row_locks", row_locks),
            &upsert,
        );
        let insert = format!("INSERT INTO {table} VALUES (2, 5)");
        let rival = (row_locks == "wait").then(|| Waiting::begin(&group, group.client(1), &insert));
        let early = rival
            .is_none()
            .then(|| code(&group.client(1).batch_execute(&insert)).to_owned());
        run(&mut gate, "SELECT pg_advisory_unlock(1)");
        let found = [
            Some(upsert.end().1),
            early.or(rival.map(|rival| rival.end().1)),
        ];
        assert_eq!(
            found,
            wanted.map(|code| Some(code.to_owned())),
            "{table}, {row_locks}"
        );
        assert_eq!(
            number(&mut gate, &format!("SELECT count(*) FROM {table}")),
            1
        );
    }
    group.assert_identical();
}

#[test]
fn a_duplicate_that_comes_and_goes_while_the_check_waits_fails_nobody() {
    let room = "max_prepared_transactions = 2\n";
    let group = whole("deferrable-check", 3, room, DEFERRED);
    for (begin, end) in [
        ("", "COMMIT"),
        ("PREPARE TRANSACTION 'p'", "COMMIT PREPARED 'p'"),
    ] {
        let insert = format!("BEGIN; INSERT INTO d VALUES (1, 7); {begin}");
        let mut first = session(&group, 2, &insert);
        let mut second = session(&group, 2, "BEGIN; INSERT INTO d VALUES (2, 7)");
        let process = process_of(number(&mut second, "pg_backend_pid()") as i32);
        let waiting = Waiting::begin_locally(&group, 2, second, "COMMIT");
        kill(process, Signal::SIGSTOP).expect("a signal");
        let outcome = (first.batch_execute(end))
            .and_then(|()| first.batch_execute("DELETE FROM d WHERE id = 1"));
        kill(process, Signal::SIGCONT).expect("a signal");
        outcome.expect(end);
        run(&mut waiting.ends_with("00000"), "DELETE FROM d");
    }
    group.assert_identical();
}

#[test]
fn a_duplicate_that_comes_and_goes_before_the_index_has_the_row_fails_nobody() {
    support::share_group();
    let init = format!(
        "{PAUSE}; CREATE TABLE d (id int4 PRIMARY KEY, u int4); CREATE INDEX ON d (pause(id));
        ALTER TABLE d ADD UNIQUE (u) DEFERRABLE"
    );
    let group = three("deferrable-entry", &init);
    let mut gate = session(&group, 3, "SELECT pg_advisory_lock(1)");
    let upsert = "INSERT INTO d VALUES (-1, 7) ON CONFLICT (id) DO NOTHING";
    let waiting = Waiting::begin(&group, group.client(2), upsert);
    group.execute(2, "INSERT INTO d VALUES (1, 7)");
    group.execute(2, "DELETE FROM d WHERE id = 1");
    run(&mut gate, "SELECT pg_advisory_unlock(1)");
    waiting.ends_with("00000");
    group.assert_identical();
}

#[test]
fn sessions_that_wait_get_no_serialization_failure_over_a_few_unique_values() {
    let group = whole("unique-load", 3, "deadlock_timeout = 20ms\n", WEAK);
    group.allow_blockers();
    let insert = |value| format!("INSERT INTO d VALUES (random(1, 8), {value})");
    let plain = "random(1, 8)";
    let upsert = insert(plain) + " ON CONFLICT (id) DO UPDATE SET u = excluded.u";
    let shift = insert("random(1, 3) + 65536 * random(0, 1)")
        + "; UPDATE d SET u = u::int4 # 65536 WHERE id = (SELECT random(1, 8))";
    let deferred = "DEFERRABLE INITIALLY DEFERRED";
    for (of_type, timing, change) in [
        ("int4", deferred, insert(plain)),
        (
            "numeric",
            deferred,
            insert("round(random(1, 8), random(0, 2))"),
        ),
        ("int4", deferred, upsert),
        ("weak", deferred, shift.clone()),
        ("weak", "", shift),
    ] {
        let table = format!("CREATE TABLE d (id int4 PRIMARY KEY, u {of_type} UNIQUE {timing})");
        group.execute(1, &table);
        let replace = format!(
            "BEGIN; DELETE FROM d WHERE id = (SELECT random(1, 8)); DO $$ BEGIN {change};
            SET CONSTRAINTS ALL IMMEDIATE; EXCEPTION WHEN unique_violation THEN END $$; COMMIT"
        );
        let commits = everywhere(&group, 4, |nth, client| {
            let is_optimistic = nth < 3;
            if is_optimistic {
                run(client, "SET replication_row_locks = commit");
            }
            let commits = |_: &usize| {
                let outcome = client.batch_execute(&replace);
                match code(&outcome) {
                    "00000" => return true,
                    "40P01" => {}
                    "40001" if is_optimistic => {}
                    _ => panic!("{timing} {change}: {outcome:?}"),
                }
                run(client, "ROLLBACK");
                false
            };
            (0..150).filter(commits).count()
        });
        assert!(!commits.contains(&0), "{commits:?}");
        let duplicates = "SELECT count(*) - count(DISTINCT u) FROM d";
        assert_eq!(number(&mut group.client(1), duplicates), 0);
        group.assert_identical();
        group.execute(1, "DROP TABLE d");
    }
}

#[test]
fn writers_of_values_that_only_postgresql_hashes_alike_do_not_meet() {
    let init = "CREATE TYPE amount AS (n numeric)";
    let group = whole("exact-keys", 3, "max_prepared_transactions = 1\n", init);
    for (of_type, one, other, as_one) in [
        ("numeric", "-5", "5", "-5.00"),
        ("numeric", "Infinity", "NaN", "inf"),
        ("int8", "4294967296", "1", "+4294967296"),
        ("int8", "-1", "4294967295", "-01"),
        ("pg_lsn", "1/2", "2/1", "01/02"),
        ("numeric[]", "{-5}", "{5}", "{-5.0}"),
        ("numrange", "[-9,-5]", "[-9,5]", "[-9.0,-5]"),
        ("amount", "(-5)", "(5)", "(-5.0)"),
        ("jsonb", "[-5]", "[5]", "[-5.0]"),
        ("jsonb", "[[1], 2]", "[[1, 2]]", "[[1.0], 2]"),
        ("jsonb", "5", "[5]", "5.0"),
        ("jsonb", "[]", "{}", "[ ]"),
        ("int4[]", "[2:2]={5}", "{5}", "[2:2]={05}"),
        ("int4[]", "{{1},{2}}", "{{1,2}}", "[1:2][1:1]={{1},{2}}"),
    ] {
        let table =
            format!("CREATE TABLE n (id {of_type} PRIMARY KEY, u {of_type} UNIQUE DEFERRABLE)");
        group.execute(1, &table);
        let insert =
            |id, u| format!("SET lock_timeout = '20s'; INSERT INTO n VALUES ('{id}', '{u}')");
        let mut first = session(&group, 2, &format!("BEGIN; {}", insert(one, one)));
        group.execute(3, &insert(other, other));
        let waiting = Waiting::begin(&group, group.client(3), &insert(as_one, as_one));
        run(&mut first, "COMMIT");
        waiting.ends_with("23505");
        prepare(
            &mut first,
            "p",
            &format!("DELETE FROM n WHERE id = '{one}'::{of_type}"),
        );
        group.execute(3, &format!("DELETE FROM n WHERE id = '{other}'::{of_type}"));
        run(&mut first, "COMMIT PREPARED 'p'");
        group.execute(1, "DROP TABLE n");
    }
    // Hash indexes and partitions rely on PostgreSQL's hashes, whatever the seed.
    let agree = format!(
        "(hash_numeric_extended(5, {VALUE_SEED}) = hash_numeric_extended(-5, {VALUE_SEED}))::int4"
    );
    assert_eq!(number(&mut group.client(2), &agree), 1);
    group.assert_identical();
}

/// An integer whose hash has only the lowest 16 bits.
const WEAK: &str = "CREATE TYPE weak;
    CREATE FUNCTION weak_in(cstring) RETURNS weak IMMUTABLE STRICT LANGUAGE internal AS 'int4in';
    CREATE FUNCTION weak_out(weak) RETURNS cstring IMMUTABLE STRICT LANGUAGE internal AS 'int4out';
    CREATE TYPE weak (INPUT = weak_in, OUTPUT = weak_out, LIKE = int4);
    CREATE CAST (int4 AS weak) WITHOUT FUNCTION AS ASSIGNMENT;
    CREATE CAST (weak AS int4) WITHOUT FUNCTION;
    CREATE FUNCTION eq(weak, weak) RETURNS bool IMMUTABLE STRICT LANGUAGE internal AS 'int4eq';
    CREATE FUNCTION lt(weak, weak) RETURNS bool IMMUTABLE STRICT LANGUAGE internal AS 'int4lt';
    CREATE FUNCTION cmp(weak, weak) RETURNS int4 IMMUTABLE STRICT LANGUAGE internal AS 'btint4cmp';
    CREATE FUNCTION hash(weak) RETURNS int4 IMMUTABLE STRICT LANGUAGE internal AS 'hashint2';
    CREATE FUNCTION hash(weak, int8) RETURNS int8 IMMUTABLE STRICT LANGUAGE internal AS 'hashint2extended';
    CREATE OPERATOR = (FUNCTION = eq, LEFTARG = weak, RIGHTARG = weak);
    CREATE OPERATOR < (FUNCTION = lt, LEFTARG = weak, RIGHTARG = weak);
    CREATE OPERATOR CLASS weak_ops DEFAULT FOR TYPE weak USING btree
        AS OPERATOR 1 <, OPERATOR 3 =, FUNCTION 1 cmp;
    CREATE OPERATOR CLASS weak_ops DEFAULT FOR TYPE weak USING hash
        AS OPERATOR 1 =, FUNCTION 1 hash(weak), FUNCTION 2 hash(weak, int8)";

/// Values of that type with one hash.
const ONE_HASH: [&str; 3] = ["'5'", "'65541'", "'131077'"];

/// A group that has this type, for a test that breaks no member.
fn with_weak(name: &str, tables: &str) -> TestGroup {
    support::share_group();
    three(name, &format!("{WEAK}; {tables}"))
}

#[test]
fn a_session_that_has_locked_another_row_with_its_hash_does_not_fail_a_writer() {
    let group = with_weak("one-hash-lockers", "CREATE TABLE other ()");
    let [one, other, _] = ONE_HASH;
    let locks = format!("SELECT FROM n WHERE id = {other} FOR UPDATE; INSERT INTO other SELECT");
    // Without a primary key, a row is locked by its unique values.
    for key in ["PRIMARY KEY", "UNIQUE"] {
        let table = format!(
            "CREATE TABLE n (id weak {key}, v int4); INSERT INTO n VALUES ({one}), ({other})"
        );
        group.execute(1, &table);
        for (mut locker, change) in [
            (
                group.optimist(2),
                format!("UPDATE n SET v = 1 WHERE id = {one}"),
            ),
            (
                group.client(2),
                format!("SELECT FROM n WHERE id = {one} FOR KEY SHARE"),
            ),
            (group.optimist(2), format!("DELETE FROM n WHERE id = {one}")),
        ] {
            let begin = format!("BEGIN; {change}; INSERT INTO other SELECT");
            let mut writer = session(&group, 2, &begin);
            run(&mut locker, &locks);
            run(&mut writer, "COMMIT");
        }
        group.execute(1, "DROP TABLE n");
    }
    group.assert_identical();
}

#[test]
fn an_update_to_a_value_with_the_same_hash_keeps_out_its_duplicate() {
    let group = with_weak("one-hash-update", "");
    let [old, new, _] = ONE_HASH;
    for index in ["(u)", "((coalesce(u, u)))", "(u) WHERE id > 0"] {
        let table = format!(
            "CREATE TABLE n (id int4 PRIMARY KEY, u weak); CREATE UNIQUE INDEX ON n {index};
            INSERT INTO n VALUES (1, {old})"
        );
        group.execute(1, &table);
        let update = |to| format!("BEGIN; UPDATE n SET u = {to} WHERE id = 1");
        let insert = |value| format!("INSERT INTO n VALUES (2, {value})");
        let mut first = session(&group, 2, &update(new));
        let waiting = Waiting::begin(&group, group.client(3), &insert(new));
        run(&mut first, "COMMIT");
        waiting.ends_with("23505");

        let mut optimist = group.optimist(2);
        run(&mut optimist, &update(old));
        group.execute(3, &insert(old));
        fails(&mut optimist, "COMMIT", "40001");
        group.execute(1, "DROP TABLE n");
    }
    group.assert_identical();
}

#[test]
fn a_removed_deferrable_value_does_not_make_up_for_another_with_its_hash() {
    let group = with_weak("one-hash-deferrable", "");
    let [old, new, _] = ONE_HASH;
    for change in [
        format!("UPDATE n SET u = {new}"),
        format!("DELETE FROM n; INSERT INTO n VALUES (3, {new})"),
    ] {
        let table = format!(
            "CREATE TABLE n (id int4 PRIMARY KEY, u weak UNIQUE DEFERRABLE);
            INSERT INTO n VALUES (1, {old})"
        );
        group.execute(1, &table);
        let mut optimist = group.optimist(2);
        run(&mut optimist, &format!("BEGIN; {change}"));
        group.execute(3, &format!("INSERT INTO n VALUES (2, {new})"));
        fails(&mut optimist, "COMMIT", "40001");
        group.execute(1, "DROP TABLE n");
    }
    group.assert_identical();
}

#[test]
fn sessions_of_one_member_commit_values_with_the_same_hash() {
    let group = with_weak(
        "one-hash-sessions",
        "CREATE TABLE n (u weak UNIQUE DEFERRABLE)",
    );
    let [one, other, _] = ONE_HASH;
    for mut second in [group.client(2), group.optimist(2)] {
        let mut first = session(&group, 2, &format!("BEGIN; INSERT INTO n VALUES ({one})"));
        run(&mut second, &format!("INSERT INTO n VALUES ({other})"));
        run(&mut first, "COMMIT; DELETE FROM n");
    }
    group.assert_identical();
}

#[test]
fn commits_of_other_values_with_its_hash_hide_no_duplicate_from_an_optimistic_session() {
    let group = with_weak(
        "one-hash-optimist",
        "CREATE TABLE n (u weak UNIQUE DEFERRABLE)",
    );
    let [one, second, third] = ONE_HASH.map(|value| format!("INSERT INTO n VALUES ({value})"));
    let mut optimist = group.optimist(2);
    run(&mut optimist, &format!("BEGIN; {one}"));
    group.execute(3, &one);
    let mut holder = session(&group, 2, &format!("BEGIN; {second}"));
    group.execute(2, &third);
    run(&mut holder, "COMMIT");
    fails(&mut optimist, "COMMIT", "40001");
    group.assert_identical();
}

#[test]
fn the_lock_of_a_new_key_does_not_stand_for_an_old_row_with_its_hash() {
    let [old, new, _] = ONE_HASH;
    let table =
        format!("CREATE TABLE n (id weak PRIMARY KEY, v int4); INSERT INTO n VALUES ({old})");
    let group = with_weak("one-hash-locks", &table);
    let mut holder = session(&group, 3, "BEGIN; SELECT FROM n FOR UPDATE");
    let writer = session(&group, 2, &format!("BEGIN; INSERT INTO n VALUES ({new})"));
    let update = format!("UPDATE n SET v = 1 WHERE id = {old}; COMMIT");
    let waiting = Waiting::begin(&group, writer, &update);
    run(&mut holder, "COMMIT");
    waiting.ends_with("00000");
    group.assert_identical();
}
