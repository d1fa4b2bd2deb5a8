//! What fails where changes are applied costs its own effect, and nothing else of its member.

use local_group::group::query_one;
use local_group::server::wait_for;
use support::{TIMEOUT, group};

/// A trigger that does where rows are applied what they say, for a role and for the superuser.
const TRIGGERS: &str = "
CREATE TABLE other (id int4 PRIMARY KEY, v text); INSERT INTO other VALUES (1, 'x');
CREATE ROLE bob; CREATE SCHEMA bob AUTHORIZATION bob;
CREATE FUNCTION run() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN EXECUTE NEW.s; RETURN NULL; END $$;
SET replication_unlogged_tables = local; CREATE UNLOGGED TABLE fired (s text); GRANT ALL ON fired TO bob;
CREATE FUNCTION say() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO public.fired VALUES (NEW.s); RETURN NULL; END $$;
CREATE TABLE bob.t (s text); CREATE TABLE t (s text); ALTER TABLE bob.t OWNER TO bob;
CREATE TRIGGER run AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION run(); ALTER TABLE t ENABLE REPLICA TRIGGER run;
CREATE TRIGGER say AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION say(); ALTER TABLE t ENABLE REPLICA TRIGGER say;
CREATE TRIGGER run AFTER INSERT ON bob.t FOR EACH ROW EXECUTE FUNCTION run(); ALTER TABLE bob.t ENABLE REPLICA TRIGGER run;
CREATE TRIGGER say AFTER INSERT ON bob.t FOR EACH ROW EXECUTE FUNCTION say(); ALTER TABLE bob.t ENABLE REPLICA TRIGGER say;";

#[test]
fn a_trigger_can_neither_end_nor_hold_up_a_member() {
    let group = group("fatal-triggers", 2, TRIGGERS);
    group.execute(2, "ALTER SYSTEM SET replication_trigger_timeout = '300ms'");
    group.execute(2, "SELECT pg_reload_conf()");
    // Table, what its trigger does there.
    let doings = [
        (
            "bob.t",
            "DO $x$ BEGIN PERFORM set_config('exit_on_error', 'on', true); RAISE EXCEPTION 'ends'; END $x$",
        ),
        (
            "bob.t",
            "DO $x$ BEGIN PERFORM set_config('transaction_timeout', '1', true); PERFORM pg_sleep(0.1); END $x$",
        ),
        ("bob.t", "SELECT pg_sleep(1000)"),
        ("bob.t", "DO $x$ BEGIN LOOP NULL; END LOOP; END $x$"),
        (
            "bob.t",
            "DO $x$ BEGIN LOOP BEGIN PERFORM pg_sleep(1000); EXCEPTION WHEN query_canceled THEN NULL; END; END LOOP; END $x$",
        ),
        ("t", "SELECT pg_terminate_backend(pg_backend_pid())"),
    ];
    for (n, (table, doing)) in doings.iter().enumerate() {
        group.execute(1, &format!("INSERT INTO {table} VALUES ($q${doing}$q$)"));
        group.execute(2, &format!("UPDATE other SET v = 'after {n}'"));
        group.wait_in_step(TIMEOUT).expect(doing);
        let errors = group.state(2).trigger_errors;
        assert_eq!(errors, n as u64 + 1, "{doing}");
        // The other trigger of the row has its effect.
        let fired: i64 = (group.client(2))
            .query_one("SELECT count(*) FROM fired", &[])
            .expect("fired")
            .get(0);
        assert_eq!(fired, n as i64 + 1, "{doing}");
    }
    let log = group.member(2).expect("member").log_tail(10_000);
    assert!(
        log.contains("it took longer than \"replication_trigger_timeout\""),
        "{log}"
    );
    assert!(
        log.contains("it has ended the process that fired it"),
        "{log}"
    );
    group.assert_identical();
}

#[test]
fn a_lack_of_lock_memory_passes() {
    let group = group("lack", 2, TRIGGERS);
    let second = group.member(2).expect("member");
    let mut taker = group.local_database(2);
    // A helper runs already, unless it is idle for too long. A new one could not even start.
    group.execute(1, "UPDATE other SET v = v");
    group.wait_in_step(TIMEOUT).expect("in step");
    // Until there is no room; what it has taken it keeps.
    let all = "SELECT count(pg_advisory_lock(g)) FROM generate_series(1, 10000000) g";
    let full = taker.batch_execute(all).expect_err("out of shared memory");
    assert_eq!(full.code().map(|c| c.code()), Some("53200"), "{full:?}");
    // It needs more locks than other processes may have given back since.
    group.execute(1, "DO $$ BEGIN FOR i IN 1..50 LOOP EXECUTE format('CREATE TABLE t%s (v text)', i); END LOOP; END $$;
        UPDATE other SET v = 'y' WHERE id = 1; INSERT INTO other SELECT i, 'z' FROM generate_series(2, 9) i");
    wait_for(TIMEOUT, || {
        let log = second.log_tail(1000);
        let attempts =
            ["could not apply transaction", "helper\" (PID"].map(|w| log.matches(w).count());
        (attempts.iter().sum::<usize>() >= 3).then_some(())
    })
    .expect("helpers try");
    // A query for the state would need locks itself. The log has the same words.
    let lack = r#"be applied, because memory is lacking, or "max_locks_per_transaction""#;
    wait_for(TIMEOUT, || second.log_tail(1000).find(lack)).expect("the state names the lack");
    taker
        .batch_execute("SELECT pg_advisory_unlock_all()")
        .expect("unlock");
    group.wait_in_step(TIMEOUT).expect("it has passed");
    let rows: i64 = query_one(second, &group.database, "SELECT count(*) FROM other").expect("rows");
    assert_eq!(rows, 9);
    // If the lack has lasted for long, the member is `lagging` for a moment more.
    assert_eq!(support::await_state(second, "online").member, 2);
}

/// A type whose indexes call a function that fails while there is a row in an unlogged table; so it
/// can on one member.
const BROKEN: &str = "
SET replication_unlogged_tables = local; CREATE UNLOGGED TABLE broken (why text);
CREATE FUNCTION diff(a float8, b float8) RETURNS float8 LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN
  IF EXISTS (SELECT FROM public.broken) THEN RAISE EXCEPTION 'broken' USING ERRCODE = (SELECT why FROM public.broken); END IF;
  RETURN a - b; END $$;
CREATE TYPE r AS RANGE (subtype = float8, subtype_diff = diff);
CREATE TABLE t (id int4 PRIMARY KEY, r r); CREATE INDEX t_r ON t USING gist (r);
CREATE TABLE apart (id int4 PRIMARY KEY, r r, EXCLUDE USING gist (r WITH &&));
INSERT INTO t SELECT i, r(i, i + 1) FROM generate_series(1, 500) i; INSERT INTO apart SELECT * FROM t;";

#[test]
fn an_index_that_takes_no_entry_is_set_aside_and_rebuilt() {
    let group = group("aside", 2, BROKEN);
    let second = group.member(2).expect("member");
    // It looks as if it passes, and does not.
    group.execute(2, "INSERT INTO broken VALUES ('40001')");
    group.execute(
        1,
        "INSERT INTO t SELECT i, r(i, i + 1) FROM generate_series(1000, 1500) i; INSERT INTO apart SELECT * FROM t WHERE id >= 1000",
    );
    group.wait_in_step(TIMEOUT).expect("the rows are there");
    let aside = "SELECT string_agg(relname || ' ' || indexrelname, ', ' ORDER BY relname) FROM pg_stat_replication_indexes_aside";
    let names: String = query_one(second, &group.database, aside).expect("view");
    assert_eq!(names, "apart apart_r_excl, t t_r");
    // No plan uses it. What only it would keep apart is not written here meanwhile.
    let find = "SET enable_seqscan = off; SELECT count(*) FROM t WHERE r && r(1200, 1201)";
    let found = |member| {
        let messages = group.client(member).simple_query(find).expect(find);
        let row = messages.iter().find_map(|m| match m {
            postgres::SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
            _ => None,
        });
        row.expect("a row")
    };
    assert_eq!((found(1), found(2)), ("1".to_owned(), "1".to_owned()));
    group.execute(2, "UPDATE t SET r = r(7000, 7001) WHERE id = 1");
    let refused = group
        .client(2)
        .batch_execute("INSERT INTO apart VALUES (3000, r(1200, 1201))");
    let refused = refused.expect_err("its neighbours are not known here");
    assert_eq!(
        refused.code().map(|c| c.code()),
        Some("55000"),
        "{refused:?}"
    );
    group.execute(2, "DELETE FROM broken");
    group.await_value(
        second,
        "SELECT count(*) FROM pg_stat_replication_indexes_aside",
        0,
    );
    // REINDEX CONCURRENTLY drops the former ones last.
    let invalid = "SELECT count(*) FROM pg_index WHERE NOT indisvalid OR NOT indisready";
    group.await_value(second, invalid, 0);
    assert_eq!((found(1), found(2)), ("1".to_owned(), "1".to_owned()));
    let refused = group
        .client(2)
        .batch_execute("INSERT INTO apart VALUES (3000, r(1200, 1201))");
    assert_eq!(
        refused.expect_err("taken").code().map(|c| c.code()),
        Some("23P01")
    );
    group.assert_identical();
}
