//! Entries of indexes with expressions or a predicate are those of the origin, on all members; and
//! what a member computes of a table, it computes as the table's owner.

use local_group::server::StopMode;
use local_group::verify;
use support::{TIMEOUT, TestGroup, group};

/// Indexes whose functions need what only a session has: its `search_path`, a setting, a time zone,
/// a privilege.
const BY_SESSION: &str = "
CREATE ROLE app LOGIN; CREATE ROLE own; CREATE ROLE shop LOGIN;
CREATE FUNCTION fold(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT lower($1)';
CREATE FUNCTION by_path(text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN fold($1); END';
CREATE FUNCTION by_setting(text) RETURNS text LANGUAGE sql IMMUTABLE AS $$SELECT current_setting('app.key') || $1$$;
CREATE FUNCTION is_ours(text) RETURNS bool LANGUAGE sql IMMUTABLE AS $$SELECT current_setting('app.key') = $1$$;
CREATE FUNCTION by_privilege(text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN lower($1); END';
CREATE FUNCTION local_day(timestamptz) RETURNS date LANGUAGE sql IMMUTABLE AS 'SELECT $1::date';
REVOKE ALL ON FUNCTION by_privilege(text) FROM PUBLIC; GRANT EXECUTE ON FUNCTION by_privilege(text) TO app;
CREATE TABLE t (id int4 PRIMARY KEY, v text, n int4, at timestamptz);
CREATE INDEX t_path ON t (by_path(v)); CREATE INDEX t_setting ON t (n, by_setting(v)); CREATE INDEX t_privilege ON t USING hash (by_privilege(v));
CREATE UNIQUE INDEX t_day ON t (local_day(at)); CREATE INDEX t_ours ON t (n) WHERE is_ours(v); CREATE INDEX t_brin ON t USING brin (by_setting(v));
CREATE INDEX t_words ON t USING gin (string_to_array(by_path(v), ' '));
CREATE TABLE keyless (v text, n int4); CREATE INDEX k_setting ON keyless (by_setting(v)) WHERE n > 0;
CREATE TABLE long (id int4 PRIMARY KEY, v text); CREATE INDEX long_v ON long (upper(v));
ALTER TABLE t OWNER TO own; ALTER TABLE keyless OWNER TO own; GRANT ALL ON ALL TABLES IN SCHEMA public TO app, shop;";

/// What an index finds on each member: nothing of it is computed there.
fn found(group: &TestGroup, condition: &str) -> Vec<Vec<i32>> {
    group.wait_in_step(TIMEOUT).expect("in step");
    let sql = format!(
        "SET enable_seqscan = off; SET app.key = 'ours'; SELECT coalesce(array_agg(id ORDER BY id), '{{}}') FROM t WHERE {condition}"
    );
    let find = |member| {
        let messages = group.client(member).simple_query(&sql).expect("found");
        let row = messages.iter().find_map(|m| match m {
            postgres::SimpleQueryMessage::Row(row) => row.get(0),
            _ => None,
        });
        let list = row.expect("a row").trim_matches(['{', '}']);
        list.split(',').filter_map(|id| id.parse().ok()).collect()
    };
    (1..=group.servers.len()).map(find).collect()
}

#[test]
fn what_a_session_computes_is_what_all_members_store() {
    support::share_group();
    let group = group("index-entries", 3, BY_SESSION);
    let session = "SET ROLE app; SET app.key = 'ours'; SET timezone = 'Australia/Hobart'; SET default_toast_compression = 'lz4';";
    let changes = [
        "INSERT INTO t VALUES (1, 'A b', 1, '2026-03-01 20:00+00')",
        "INSERT INTO t SELECT i, 'Row ' || i, i, '2026-03-10 20:00+00'::timestamptz + i * interval '1 day' FROM generate_series(2, 40) i; INSERT INTO t VALUES (50, 'ours', 5, NULL)",
        // Some of these are HOT on one member and not on another.
        "UPDATE t SET n = n + 100 WHERE id > 30 AND id < 50; UPDATE t SET at = at + interval '1 year' WHERE id = 1",
        "BEGIN; UPDATE t SET v = 'ours' WHERE id = 3; SAVEPOINT s; UPDATE t SET v = 'theirs'; ROLLBACK TO s; UPDATE t SET v = 'New ' || id WHERE id BETWEEN 10 AND 12; COMMIT",
        "INSERT INTO keyless SELECT 'k' || i % 3, i % 2 FROM generate_series(1, 20) i; UPDATE keyless SET v = 'x', n = 1 WHERE v = 'k1'; DELETE FROM keyless WHERE v = 'k2'",
        // The entry fits where it is made, since it is compressed there.
        "INSERT INTO long SELECT 1, string_agg(md5((i % 60)::text), '') FROM generate_series(1, 2000) i",
        "DELETE FROM t WHERE id = 2",
    ];
    for (i, sql) in changes.into_iter().enumerate() {
        group.execute(i % 3 + 1, &format!("{session} {sql}"));
        group.wait_in_step(TIMEOUT).expect("in step");
    }
    let same = |ids: &[i32]| vec![ids.to_vec(); 3];
    assert_eq!(found(&group, "by_path(v) = 'a b'"), same(&[1]));
    assert_eq!(found(&group, "by_path(v) = 'new 11'"), same(&[11]));
    assert_eq!(
        found(&group, "n = 135 AND by_setting(v) = 'oursRow 35'"),
        same(&[35])
    );
    assert_eq!(found(&group, "by_privilege(v) = 'row 9'"), same(&[9]));
    assert_eq!(found(&group, "local_day(at) = '2027-03-02'"), same(&[1]));
    assert_eq!(found(&group, "is_ours(v) AND n < 10"), same(&[3, 50]));
    assert_eq!(
        found(&group, "string_to_array(by_path(v), ' ') @> '{new}'"),
        same(&[10, 11, 12])
    );
    // Unique by the day that it was where it came from.
    let taken = group.client(2).batch_execute(&format!(
        "{session} INSERT INTO t VALUES (60, 'late', 1, '2027-03-02 10:00+11')"
    ));
    let error = taken.expect_err("the day is taken");
    assert_eq!(error.code().map(|c| c.code()), Some("23505"), "{error:?}");
    group.assert_identical();
    // Made anew in another time zone, the index finds other rows, which is told.
    group.execute(
        2,
        "SET replication_maintenance = member; REINDEX INDEX t_day",
    );
    let report = verify::verify(&group, TIMEOUT).expect("verify");
    assert!(report.indexes > 0);
    let day = report.differences.iter().filter(|d| d.contains("t_day"));
    assert_eq!(
        day.count(),
        report.differences.len(),
        "{:?}",
        report.differences
    );
    assert_eq!(report.differences.len(), 1);
}

/// Functions of a role that say in the log who runs them: of a predicate, whose arguments are
/// constant; of a type in an index that has neither expressions nor a predicate; and of a trigger.
const WHO: &str = "
CREATE ROLE bob LOGIN; CREATE SCHEMA bob AUTHORIZATION bob; SET SESSION AUTHORIZATION bob;
CREATE FUNCTION bob.say(what text) RETURNS void LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN
  RAISE LOG 'bob: % as % % by %', what, current_user, current_setting('search_path'), current_setting('application_name'); END $$;
CREATE FUNCTION bob.least(int4) RETURNS int4 LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN PERFORM bob.say('predicate'); RETURN $1; END $$;
CREATE FUNCTION bob.diff(a float8, b float8) RETURNS float8 LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN PERFORM bob.say('diff'); RETURN a - b; END $$;
CREATE TYPE bob.r AS RANGE (subtype = float8, subtype_diff = bob.diff);
CREATE TABLE bob.g (id int4 PRIMARY KEY, r bob.r); CREATE INDEX ON bob.g USING gist (r); CREATE INDEX ON bob.g (id) WHERE id > bob.least(3);
INSERT INTO bob.g SELECT i, bob.r(i, i + 1) FROM generate_series(1, 300) i;";

#[test]
fn what_a_member_computes_of_a_table_it_computes_as_its_owner() {
    let group = group("owner", 2, WHO);
    let member = group.member(2).expect("member");
    // Settings that are made in a block of a local database are each server's own. None is for who
    // applies changes.
    let settings = "ALTER DATABASE app SET role = 'bob'; ALTER DATABASE app SET exit_on_error = on; ALTER DATABASE app SET search_path = 'bob';
        ALTER ROLE postgres SET application_name = 'set by the role'; ALTER ROLE postgres IN DATABASE app SET default_transaction_read_only = on";
    let on_this_server = |sql: &str| {
        let sql = format!("BEGIN; {sql}; COMMIT");
        group.local_database(2).batch_execute(&sql).expect("set");
    };
    on_this_server(settings);
    member.stop(StopMode::Fast).expect("stop");
    let old = std::fs::read_to_string(&member.log).expect("a log").len();
    group.start(2);
    group.execute(
        1,
        "INSERT INTO bob.g SELECT i, bob.r(i % 300 + 0.5, i % 300 + 1.5) FROM generate_series(1000, 1400) i; UPDATE bob.g SET r = bob.r(id, id + 2) WHERE id < 100",
    );
    group.wait_in_step(TIMEOUT).expect("in step");
    let log = std::fs::read_to_string(&member.log).expect("a log");
    let said: Vec<&str> = (log[old..].lines())
        .filter_map(|line| line.split_once("bob: ").map(|l| l.1))
        .collect();
    for what in ["predicate", "diff"] {
        assert!(said.iter().any(|s| s.starts_with(what)), "{what}: {said:?}");
    }
    for line in said {
        let (_, who) = line.split_once(" as ").expect("who");
        assert!(who.starts_with("bob pg_catalog, pg_temp by"), "{line}");
        assert!(!who.contains("set by the role"), "{line}");
    }
    on_this_server("ALTER DATABASE app RESET ALL; ALTER ROLE postgres IN DATABASE app RESET ALL");
    group.assert_identical();
    assert_eq!(group.state(2).helper_errors, 0);
}
