//! Comparisons find what is wrong, and nothing else.

use local_group::server::wait_for;
use local_group::verify::verify;
use support::{TIMEOUT, group, group_with, options};

#[test]
fn settings_and_names_of_one_member_raise_no_alarm() {
    let mut options = options(3);
    options
        .configuration
        .push_str("replication_check_interval = 1s\n");
    let init = "CREATE ROLE clerk; CREATE DOMAIN source AS regclass; CREATE DOMAIN sources AS source[];
        CREATE TYPE note AS (\"a:\"\",b\" sources, acl aclitem[], who regrole); CREATE TYPE span AS RANGE (subtype = regtype);
        CREATE TABLE t (t regclass PRIMARY KEY, notes note[], spans span_multirange, f regprocedure, n regnamespace,
            at timestamptz, i interval, b bytea, x float8);
        CREATE INDEX ON t (t, at) WHERE x > 0; CREATE INDEX ON t USING hash (t);";
    let group = group_with("verify-calm", options, init);
    let second = group.member(2).expect("member");
    let settings = "timezone = 'Asia/Kathmandu'\ndatestyle = 'German'\nintervalstyle = 'iso_8601'\nbytea_output = 'escape'
        extra_float_digits = -5\nquote_all_identifiers = on\nsearch_path = ''\n";
    second.configure(settings).expect("configure");
    group.execute(2, "SELECT pg_reload_conf()");
    group.await_value(
        second,
        "SELECT current_setting('extra_float_digits')::int8",
        -5,
    );
    let mut session = group.client_with(2, "search_path", "public");
    let row = "CREATE TEMP TABLE mine (); CREATE FUNCTION pg_temp.f() RETURNS int4 RETURN 1;
        INSERT INTO t VALUES ('mine', ARRAY[NULL, ('{mine, t, NULL}', '{clerk=r/clerk, NULL}', 'clerk')::note], '{[mine,)}',
            'pg_temp.f()', pg_my_temp_schema(), now(), '1 day', '\\x00', pi()); INSERT INTO t VALUES ('t')";
    session.batch_execute(row).expect(row);
    let rename = "BEGIN; ALTER ROLE clerk RENAME TO scribe; COMMIT";
    second
        .execute("postgres", "renaming", rename)
        .expect(rename);
    let passes = || {
        let logs = group
            .running()
            .map(|s| std::fs::read_to_string(&s.log).expect("a log"));
        logs.collect::<String>()
            .matches("tables: 2 are equal, 0 differ")
            .count()
    };
    // The next pass may have begun before the rows came.
    let wanted = passes() + 2;
    wait_for(TIMEOUT, || (passes() >= wanted).then_some(())).expect("all tables are equal");
    group.assert_identical();
}

#[test]
fn damage_behind_equal_rows_is_found() {
    let init = "CREATE TABLE t (id int4, h int4, p point, s text, a int4[], w tsvector, e int4);
        CREATE INDEX bad_btree ON t (id); CREATE INDEX bad_hash ON t USING hash (h); CREATE INDEX bad_gist ON t USING gist (p);
        CREATE INDEX bad_spgist ON t USING spgist (s); CREATE INDEX bad_array ON t USING gin (a);
        CREATE INDEX bad_words ON t USING gin (w); CREATE INDEX bad_expression ON t ((-e));
        CREATE TABLE r (id int4); CREATE INDEX bad_row ON r ((r.*));
        CREATE TABLE late AS SELECT 1; CREATE TABLE future (); CREATE TYPE note AS (about regclass[]);
        CREATE TABLE notes AS SELECT ROW('{t}')::note AS note;";
    let group = group("verify-damage", 2, init);
    let insert =
        "INSERT INTO t VALUES (1, 1, '(1,1)', 's', '{1}', 'w', 1); INSERT INTO r VALUES (1)";
    group.execute(1, insert);
    group.assert_identical();
    group.outside_of_group(2, || {
        for sql in [
            "UPDATE pg_index SET indisready = false WHERE indrelid IN ('t'::regclass, 'r'::regclass)",
            &format!("DELETE FROM t; DELETE FROM r; {insert}"),
            "UPDATE pg_index SET indisready = true WHERE indrelid IN ('t'::regclass, 'r'::regclass);
         UPDATE pg_class SET relfrozenxid = pg_current_xact_id()::xid WHERE relname = 'late';
         UPDATE pg_class SET relminmxid = '1000' WHERE relname = 'future';
         UPDATE notes SET note.about = '{late}'; REVOKE CONNECT ON DATABASE app FROM PUBLIC",
        ] {
            group.execute(2, sql);
        }
    });

    let report = verify(&group, TIMEOUT).expect("verify");
    assert_eq!(report.unchecked, [""; 0]);
    let found = report.differences.join("\n");
    let wanted = "bad_btree bad_hash bad_gist bad_spgist bad_array bad_words bad_expression bad_row public.late public.future notes pg_database";
    for name in wanted.split(' ') {
        assert!(found.contains(name), "{name} is not in:\n{found}");
    }
    assert_eq!(group.state(2).last_committed_gid, report.gid);
    group.await_value(
        &group.servers[1],
        "SELECT count(*) FROM pg_proc WHERE oid >= 16384",
        0,
    );
}

#[test]
fn what_is_left_out_in_a_further_database_is_named() {
    let options = options(2);
    let group = group_with("verify-further", options, "");
    group.execute(1, "CREATE DATABASE shop");
    let rename = "ALTER LANGUAGE c RENAME TO other";
    (group.servers[0].execute("shop", "renaming", rename)).expect(rename);
    let report = verify(&group, TIMEOUT).expect("verify");
    assert_eq!(report.unchecked.len(), 2, "{:?}", report.unchecked);
    let is_named = |line: &String| line.starts_with("database \"shop\": indexes");
    assert!(
        report.unchecked.iter().all(is_named),
        "{:?}",
        report.unchecked
    );
}

/// The operator class changes its answer as PostgreSQL's own did in 18.7.
#[test]
fn indexes_on_bpchar_from_before_its_deduplication_ended_are_told_from_damage() {
    let answer = |safe| {
        format!("CREATE OR REPLACE FUNCTION is_safe(oid) RETURNS bool IMMUTABLE RETURN {safe}")
    };
    let init = answer(true)
        + "; CREATE OPERATOR CLASS former FOR TYPE bpchar USING btree AS
            OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 =, OPERATOR 4 >=, OPERATOR 5 >,
            FUNCTION 1 bpcharcmp(bpchar, bpchar), FUNCTION 4 is_safe(oid);
        CREATE TABLE t (id int4, fixed char(3), free bpchar, short varchar(3));
        CREATE INDEX padded ON t (id, fixed former); CREATE INDEX unpadded ON t (fixed former, free former);
        CREATE INDEX varying ON t (short former);";
    let group = group("verify-bpchar", 1, &init);
    group.execute(1, &answer(false));
    let report = verify(&group, TIMEOUT).expect("verify");
    let names = |lines: &[String]| {
        let advised = lines
            .iter()
            .inspect(|l| assert!(l.contains("REINDEX"), "{l}"));
        Vec::from_iter(advised.filter_map(|l| l.split(' ').nth(1))).join(" ")
    };
    assert_eq!(names(&report.unchecked), "public.padded");
    assert_eq!(names(&report.differences), "public.unpadded public.varying");

    group.execute(1, "REINDEX TABLE t");
    let report = verify(&group, TIMEOUT).expect("verify");
    assert_eq!([report.unchecked, report.differences].concat(), [""; 0]);
}

#[test]
fn verify_begins_anew_if_a_label_is_renamed_meanwhile() {
    let init = "CREATE TYPE mood AS ENUM ('m0');
        CREATE TABLE t AS SELECT id, 'm0'::mood m FROM generate_series(1, 50000) id";
    let group = group("verify-renamed", 2, init);
    let mut renamer = group.watcher(1);
    for round in 0..3 {
        let reads = "SELECT FROM pg_stat_activity WHERE query LIKE 'COPY %ONLY %public%'";
        let rename = format!(
            "ALTER TYPE mood RENAME VALUE 'm{round}' TO 'm{}'",
            round + 1
        );
        std::thread::scope(|scope| {
            let report = scope.spawn(|| verify(&group, TIMEOUT));
            let mut is_due =
                || report.is_finished() || renamer.execute(reads, &[]).expect(reads) > 0;
            while !is_due() {}
            renamer.batch_execute(&rename).expect("a new label");
            let report = report.join().expect("no panic").expect("a report");
            assert_eq!(report.differences, [""; 0]);
        });
    }
}
