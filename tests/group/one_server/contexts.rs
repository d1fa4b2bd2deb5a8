//! Work that other members do for a session has that session's settings, and no role of a database.

use super::{Waiting, await_any, code, log_in, on_each, run, session, text, three};
use local_group::server::StopMode;
use std::process::Command;
use support::{TestGroup, bin_dir};

/// `seen` gives an index what its builder's settings are. `fussy` fails on the member with the port
/// in `test.port`, unless that is 0.
const OBJECTS: &str = "CREATE ROLE clerk; CREATE TABLE t (id int4 PRIMARY KEY) WITH (autovacuum_enabled = off);
    INSERT INTO t SELECT generate_series(1, 3);
    CREATE FUNCTION seen(int4) RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
        RETURN concat_ws(' ', current_setting('TimeZone'), current_setting('maintenance_work_mem'), current_setting('temp_file_limit'),
            current_setting('array_nulls'), current_setting('test.text', true)); END $$;
    CREATE FUNCTION fussy(int4) RETURNS int4 IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
        IF current_setting('port') = current_setting('test.port', true) THEN RAISE 'not here'; END IF; RETURN $1; END $$;";
const SETTINGS: &str = "SET TimeZone = 'Pacific/Kiritimati'; SET maintenance_work_mem = '77MB'; SET temp_file_limit = '3GB';
    SET array_nulls = off; SET test.text = '!a=b c'";
const SEEN: &str = "Pacific/Kiritimati 77MB 3GB off !a=b c";

/// Fails unless the index `i` has the entries of [`SETTINGS`] on all members.
fn assert_built_with_settings(group: &TestGroup, what: &str) {
    for member in 1..=3 {
        let mut client = session(group, member, "SET enable_seqscan = off");
        let valid = "SELECT count(*) FROM pg_index WHERE indexrelid = 'i'::regclass AND indisvalid";
        await_any(&mut client, valid);
        let entries = "SELECT string_agg(DISTINCT seen(id), ',') FROM t WHERE seen(id) > ''";
        run(&mut client, "SET enable_bitmapscan = off");
        assert_eq!(
            text(&mut client, entries),
            SEEN,
            "{what}, on member {member}"
        );
    }
}

#[test]
fn every_member_builds_an_index_with_the_settings_of_the_session() {
    let group = three("contexts-settings", OBJECTS);
    let create = "CREATE INDEX i ON t (seen(id)) INCLUDE (id)";
    let concurrently = create.replace("INDEX", "INDEX CONCURRENTLY");
    for (nth, (before, sql)) in [
        ("", create),
        ("DROP INDEX i", &concurrently),
        ("REINDEX INDEX i", "REINDEX INDEX i"),
        ("REINDEX INDEX i", "REINDEX INDEX CONCURRENTLY i"),
        ("REINDEX INDEX i", "VACUUM FULL t"),
    ]
    .into_iter()
    .enumerate()
    {
        group.execute(1, before);
        run(&mut session(&group, nth % 3 + 1, SETTINGS), sql);
        assert_built_with_settings(&group, sql);
    }

    group.execute(1, "DROP INDEX i");
    group
        .member(3)
        .expect("member")
        .stop(StopMode::Fast)
        .expect("stop");
    run(&mut session(&group, 2, SETTINGS), &concurrently);
    group.start(3);
    assert_built_with_settings(&group, "a member that was away");

    // The processes that have worked for those sessions know `test.text`, and later sessions don't.
    group.execute(2, "ALTER DATABASE app SET test.text = 'old'");
    group.execute(2, "REINDEX INDEX CONCURRENTLY i");
    group.execute(2, "ALTER DATABASE app RESET test.text");
    group.execute(
        2,
        "CREATE FUNCTION unset(int4) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS
        $$ BEGIN RETURN current_setting('test.text', true) IS NULL; END $$",
    );
    for sql in [
        "CREATE INDEX u ON t (id) WHERE unset(id)",
        "REINDEX INDEX u",
        "REINDEX INDEX CONCURRENTLY u",
    ] {
        group.execute(2, sql);
        for member in 1..=3 {
            let mut client = session(&group, member, "SET enable_seqscan = off");
            let found = text(&mut client, "SELECT count(*) FROM t WHERE unset(id)");
            assert_eq!(found, "3", "{sql}, on member {member}");
        }
    }

    // The session has not loaded PL/pgSQL when it sets the parameter, and helpers have.
    group.execute(
        1,
        "CREATE FUNCTION twice(id int4) RETURNS int4 IMMUTABLE LANGUAGE plpgsql AS
        $$ BEGIN RETURN (SELECT 2 * id FROM (SELECT 1 AS id) s); END $$",
    );
    let setting = "plpgsql.variable_conflict=use_column";
    let options = format!("dbname=app options='-c {setting}'");
    for mut client in [
        log_in(&group, 1, &options).expect("a session"),
        session(&group, 1, &format!("SET {setting}")),
    ] {
        run(&mut client, "CREATE INDEX w ON t (twice(id))");
        // Helpers then compile the function anew.
        run(&mut client, "DROP INDEX w; ALTER FUNCTION twice COST 2");
    }

    group.execute(1, "DELETE FROM t; ALTER DATABASE app SET role = clerk");
    let mut client = session(&group, 2, "SET ROLE NONE");
    run(&mut client, "VACUUM t");
    assert_eq!(on_each(&group, "pg_relation_size('t')"), ["0"; 3]);
    run(&mut client, "REINDEX INDEX CONCURRENTLY t_pkey");
    assert!(pgr(&group, &["verify"]).0);
    run(&mut client, "ALTER DATABASE app RESET role");
    run(
        &mut client,
        "ALTER DATABASE app SET session_authorization = clerk",
    );
    assert!(pgr(&group, &["verify"]).0);
    run(
        &mut client,
        "ALTER DATABASE app RESET session_authorization",
    );
}

/// Whether `pgr` succeeds for the group's folder, and what it prints.
fn pgr(group: &TestGroup, arguments: &[&str]) -> (bool, String) {
    let mut command = Command::new(bin_dir().join("pgr"));
    let said = command
        .args(arguments)
        .arg("-D")
        .arg(&group.dir)
        .output()
        .expect("pgr");
    (
        said.status.success(),
        String::from_utf8_lossy(&said.stdout).into_owned(),
    )
}

#[test]
fn a_statement_fails_if_a_healthy_member_cannot_build_its_index() {
    let mut options = support::options(3);
    options.configuration += "replication_max_helpers = 2\n";
    let group = support::group_with("contexts-failure", options, OBJECTS);
    let third = group.member(3).expect("member");
    let mut client = session(&group, 2, &format!("SET test.port = {}", third.port));
    let create = "CREATE INDEX i ON t (fussy(id))";
    let is_valid = "SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass('i')";
    // Idle large transactions have all helpers of the other members.
    group.execute(1, "CREATE TABLE bulk (v int4)");
    let large = "SET replication_changeset_memory = '64kB'; BEGIN;
        INSERT INTO bulk SELECT generate_series(1, 20000)";
    let idle = [1, 1].map(|member| session(&group, member, large));
    let mut fails = |sql| {
        let outcome = client.batch_execute(sql);
        assert_eq!(code(&outcome), "55000", "{sql}");
        let error = format!("{outcome:?}");
        assert!(error.contains("member 3 could not build index") && error.contains("not here"));
    };
    fails(create);
    drop(idle);
    assert_eq!(on_each(&group, is_valid), [""; 3]);
    group.execute(1, create);
    fails("REINDEX INDEX i");
    assert_eq!(on_each(&group, is_valid), ["true"; 3]);
    run(&mut client, "BEGIN; DROP INDEX i; SAVEPOINT a");
    run(&mut client, &format!("{create}; ROLLBACK TO a; COMMIT"));

    // A member that is away can't object.
    third.stop(StopMode::Fast).expect("stop");
    run(&mut client, create);
    group.start(3);
    assert_eq!(on_each(&group, is_valid), ["true", "true", "false"]);
    for command in [&["status"][..], &["verify", "--timeout", "1"]] {
        let (is_sound, said) = pgr(&group, command);
        assert!(
            !is_sound && said.contains("public.i is not valid on member 3"),
            "{said}"
        );
    }
    group.execute(1, "REINDEX INDEX i");
    assert_eq!(on_each(&group, is_valid), ["true"; 3]);
    group.assert_identical();
}

#[test]
fn an_index_is_built_with_the_latest_settings_and_with_plans_for_them() {
    let init = "CREATE ROLE clerk; GRANT CREATE ON SCHEMA public TO clerk;
        CREATE TABLE t AS SELECT timestamptz '2020-01-05 20:00+00' AS at; ALTER TABLE t OWNER TO clerk;
        CREATE FUNCTION day_of(at timestamptz) RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            RETURN current_setting('test.text') || extract(day FROM at - timestamptz '2020-01-01'); END $$";
    let group = three("contexts-plans", init);
    let create = "CREATE INDEX i ON t (day_of(at))";
    let both = format!(
        "BEGIN; SET TimeZone = UTC; SET ROLE clerk; SET test.text = a; {create}; RESET ROLE;
        SET test.text = b; DROP INDEX i; {create}; COMMIT"
    );
    let again = "SET TimeZone = 'Asia/Tokyo'; SET test.text = b; REINDEX INDEX i";
    for (sql, entry) in [(both.as_str(), "b4"), (again, "b5")] {
        group.execute(2, sql);
        for member in 1..=3 {
            let mut client = session(
                &group,
                member,
                "SET enable_seqscan = off; SET enable_bitmapscan = off",
            );
            let search = format!("SELECT count(*) FROM t WHERE day_of(at) = '{entry}'");
            assert_eq!(text(&mut client, &search), "1", "{sql}, on member {member}");
        }
    }
}

#[test]
fn a_custom_parameter_travels_only_where_code_may_read_it() {
    let group = three("contexts-secrets", OBJECTS);
    let is_stored = |secret: &str| {
        let mut search = Command::new("grep");
        search.args(["-rqF", secret]).arg(&group.servers[2].data);
        search.status().expect("grep").success()
    };
    let mut client = session(&group, 2, "SET test.key = 'first secret'");
    for sql in [
        "CREATE INDEX plain ON t (id)",
        "CREATE INDEX CONCURRENTLY ON t (id)",
        "CREATE INDEX ON t (abs(id + 1)) WHERE id IS NOT NULL AND id IN (1, 2)",
        "REINDEX TABLE t",
        "REINDEX TABLE CONCURRENTLY t",
        "VACUUM ANALYZE t",
        "VACUUM FULL t",
        "CLUSTER t USING plain",
    ] {
        run(&mut client, sql);
    }
    group.execute(1, "CREATE INDEX i ON t (seen(id))");
    run(&mut client, "VACUUM t");
    group.assert_identical();
    let search = "CREATE TABLE words (w text);
        CREATE INDEX ON words USING gin (to_tsvector('english', w))";
    client.batch_execute(search).expect(search);
    for sql in [
        "CREATE EXTENSION pg_trgm; CREATE INDEX ON words USING gin (w gin_trgm_ops)",
        "CREATE FUNCTION wrapped(int4) RETURNS text IMMUTABLE RETURN seen($1)",
        "CREATE FUNCTION id(bytea) RETURNS text RETURN current_setting('test.key')",
        "CREATE OPERATOR ### (RIGHTARG = int4, FUNCTION = seen)",
        "CREATE EXTENSION citext; SET citext.key = 'first secret'",
        "SET test.text = 'second secret'; CREATE INDEX ON t (wrapped(id))",
        "CREATE INDEX ON t ((### id))",
        "CREATE TEMP TABLE mine AS SELECT 1 id",
        "CREATE FUNCTION keyed(int4) RETURNS text IMMUTABLE RETURN $1 || current_setting('test.key')",
        "CREATE INDEX ON mine (keyed(id))",
        "VACUUM ANALYZE t, mine",
        "CREATE INDEX CONCURRENTLY ON t (wrapped(id))",
        "REINDEX TABLE t",
        "REINDEX TABLE CONCURRENTLY t",
        "VACUUM ANALYZE t",
        "VACUUM FULL t",
    ] {
        run(&mut client, sql);
    }

    // A table's policy does not count for a variable of its name.
    let guarded = "CREATE TABLE account (token text); ALTER TABLE account ENABLE ROW LEVEL SECURITY;
        CREATE POLICY p ON account USING (token = current_setting('test.key'));
        CREATE FUNCTION digits(account text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower(account)';
        CREATE INDEX ON t (digits(id::text));
        CREATE TABLE parts (v text) PARTITION BY LIST (v);
        CREATE INDEX ON parts (digits(v)); CREATE INDEX ON parts USING gin (v gin_trgm_ops)";
    run(&mut client, guarded);
    // Nor does a library that the statement loads for its next index.
    let mut new = session(&group, 2, "SET pg_trgm.similarity_threshold = 0.5");
    run(&mut new, "CREATE TABLE part PARTITION OF parts DEFAULT");

    // Other members would compute something else than the session.
    let by_name = "CREATE FUNCTION by_name(text) RETURNS int4 IMMUTABLE PARALLEL SAFE
        RETURN length(current_setting('test.' || $1, true));
        ALTER TABLE t SET (parallel_workers = 2); SET maintenance_work_mem = '200MB'";
    run(&mut client, by_name);
    let sly = |rest: &str| {
        format!(
            "CREATE OR REPLACE FUNCTION sly(int4) RETURNS int4 IMMUTABLE PARALLEL SAFE LANGUAGE plpgsql AS
            $$ BEGIN RETURN $1 + public.by_name('key'); {rest} END $$; SELECT sly(1)"
        )
    };
    for rest in ["", "EXCEPTION WHEN OTHERS THEN RETURN 0;"] {
        run(&mut client, &sly(rest));
        for how in ["", "CONCURRENTLY"] {
            let sql = format!("CREATE INDEX {how} sly ON t (sly(id))");
            assert_eq!(code(&client.batch_execute(&sql)), "0A000", "{sql} {rest}");
        }
        let valid = "SELECT indisvalid FROM pg_index WHERE indexrelid = 'sly'::regclass";
        assert_eq!(text(&mut client, valid), "false");
        run(&mut client, "DROP INDEX sly");
    }
    let view = "CREATE MATERIALIZED VIEW lengths AS SELECT sly(1)";
    run(&mut client, view);
    run(&mut client, &sly("/* test.key */"));
    run(&mut client, "SET test.key = 'third secret'");
    run(&mut client, "CREATE INDEX sly ON t (sly(id))");
    let mut other = session(&group, 3, "SET enable_seqscan = off");
    assert_eq!(text(&mut other, "SELECT id FROM t WHERE sly(id) = 14"), "2");
    let stored = ["first secret", "second secret", "third secret"].map(is_stored);
    assert_eq!(stored, [false, true, true]);
    run(&mut client, "DROP INDEX sly");
    group.assert_identical();
}

#[test]
fn an_index_reads_a_custom_parameter_through_any_object() {
    let init = "CREATE TABLE t AS SELECT 1 id; CREATE ROLE clerk;
        CREATE FUNCTION key() RETURNS int4 STABLE RETURN length(current_setting('test.key'));
        CREATE DOMAIN base AS int4 CHECK (VALUE < length(current_setting('test.key')));
        CREATE DOMAIN \"Small one\" AS base; CREATE TYPE pair AS (a \"Small one\"[]);
        CREATE VIEW inner_view AS SELECT key(); CREATE VIEW outer_view AS TABLE inner_view;
        CREATE TABLE guarded AS SELECT 1 v; ALTER TABLE guarded ENABLE ROW LEVEL SECURITY;
        CREATE POLICY p ON guarded USING (v < key()); GRANT SELECT ON guarded, outer_view TO clerk;
        CREATE FUNCTION step(int4, int4) RETURNS int4 RETURN key();
        CREATE AGGREGATE folded(int4) (sfunc = step, stype = int4, initcond = 0);
        CREATE TYPE box2 AS (v int4); CREATE FUNCTION boxed(int4) RETURNS box2 RETURN ROW(key())::box2;
        CREATE CAST (int4 AS box2) WITH FUNCTION boxed(int4); ALTER TABLE t OWNER TO clerk";
    let group = three("contexts-objects", init);
    let mut client = session(&group, 2, "SET test.key = 'four'; SET test.other = 'x'");
    for (body, wanted) in [
        ("$1::public.\"Small one\"", 1),
        ("(('({' || $1 || '})')::public.PAIR).a[1]", 1),
        ("(TABLE public.outer_view)", 4),
        ("(SELECT count(*) FROM public.guarded)", 1),
        ("(SELECT public.folded(x) FROM (SELECT $1 x))", 4),
        ("($1::public.box2).v", 4),
    ] {
        let function = format!(
            "CREATE FUNCTION f(int4) RETURNS int4 IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN {body}; END $$"
        );
        run(&mut client, &function);
        run(&mut client, "CREATE INDEX i ON t (f(id))");
        run(&mut client, "REINDEX INDEX CONCURRENTLY i");
        let mut other = session(&group, 3, "SET enable_seqscan = off");
        let found = format!("SELECT id FROM t WHERE f(id) = {wanted}");
        assert_eq!(text(&mut other, &found), "1", "{body}");
        run(&mut client, "DROP FUNCTION f CASCADE");
    }
    run(
        &mut client,
        "CREATE INDEX i ON t ((id::base)); DROP INDEX i",
    );

    // A computed name is refused, also in a constant call, and for a row that comes late.
    let sly = "CREATE FUNCTION sly(int4) RETURNS int4 IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
        IF $1 = 1 THEN RETURN 0; END IF; RETURN length(current_setting('test.' || 'key', true)); END $$;
        CREATE INDEX i ON t ((id + sly(2)))";
    group.execute(1, sly);
    assert_eq!(code(&client.batch_execute("REINDEX INDEX i")), "0A000");
    let slow = "DROP INDEX i; CREATE FUNCTION slow(int4) RETURNS int4 IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
        WHILE $1 = 1 AND pg_backend_pid() = current_setting('pgr.builder', true)::int4 AND NOT public.has_two() LOOP
            PERFORM pg_sleep(0.01); END LOOP; RETURN public.sly($1); END $$;
        CREATE FUNCTION has_two() RETURNS bool RETURN EXISTS (SELECT FROM t WHERE id = 2);
        SELECT set_config('pgr.builder', pg_backend_pid()::text, false)";
    run(&mut client, slow);
    let mut writer = group.client(2);
    std::thread::scope(|scope| {
        let build =
            scope.spawn(|| client.batch_execute("CREATE INDEX CONCURRENTLY i ON t (slow(id))"));
        crate::held::await_waiting(&group, 2, "PgSleep");
        run(&mut writer, "INSERT INTO t VALUES (2)");
        assert_eq!(code(&build.join().expect("the build")), "0A000");
    });
    run(&mut client, "DROP INDEX i");
}

#[test]
fn sessions_hash_keys_alike_after_an_extension_has_added_a_hash_function() {
    let init =
        "CREATE EXTENSION ltree VERSION '1.2'; CREATE TABLE node (path ltree PRIMARY KEY, n int4);
        INSERT INTO node VALUES ('a.b', 0)";
    let group = three("contexts-hashes", init);
    let mut old = session(&group, 2, "UPDATE node SET n = 1");
    group.execute(3, "ALTER EXTENSION ltree UPDATE");
    run(&mut old, "BEGIN; SELECT FROM node FOR UPDATE");
    let waiting = Waiting::begin(&group, group.client(3), "UPDATE node SET n = n + 10");
    run(&mut old, "UPDATE node SET n = n + 1; COMMIT");
    waiting.ends_with("00000");
    assert_eq!(on_each(&group, "SELECT n FROM node"), ["12"; 3]);
}

#[test]
fn a_timeout_of_the_server_ends_no_deputy() {
    let group = three("contexts-timeout", OBJECTS);
    let third = group.member(3).expect("member");
    let mut admin = session(&group, 3, "SET transaction_timeout = 0");
    third
        .configure("transaction_timeout = 1ms\n")
        .expect("configure");
    run(&mut admin, "SELECT pg_reload_conf()");
    await_any(
        &mut admin,
        "SELECT count(*) FROM pg_settings WHERE name = 'transaction_timeout' AND reset_val = '1'",
    );
    let mut client = session(&group, 2, "SET statement_timeout = '60s'; DELETE FROM t");
    run(&mut client, "VACUUM t");
    third
        .configure("transaction_timeout = 0\n")
        .expect("configure");
    run(&mut admin, "SELECT pg_reload_conf()");
    await_any(
        &mut admin,
        "SELECT count(*) FROM pg_settings WHERE name = 'transaction_timeout' AND reset_val = '0'",
    );
}
