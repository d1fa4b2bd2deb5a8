//! The copies of indexes that a cancelled REINDEX CONCURRENTLY leaves on its member.

use super::{assert_refused, assert_sound, group, run, value, values};
use local_group::server::wait_for;
use support::{TIMEOUT, TestGroup};

const TABLE: &str = "DROP TABLE IF EXISTS t; CREATE TABLE t (id int4 PRIMARY KEY, v text); INSERT INTO t VALUES (1, '1');
    CREATE OR REPLACE FUNCTION f(int4) RETURNS int4 IMMUTABLE RETURN $1;
    CREATE UNIQUE INDEX t_v ON t (v); CREATE INDEX t_f ON t (f(id));";
const LEFT: &str =
    "SELECT count(*) FROM pg_index WHERE indexrelid::regclass::text ~ '_ccnew' AND NOT indisvalid";

/// Leaves copies that take entries, also of the index of the TOAST table.
fn cancel_reindex(group: &TestGroup, member: usize) {
    let mut reader = group.client(member);
    run(&mut reader, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT");
    let mut client = group.client_with(member, "lock_timeout", "'100ms'");
    client
        .batch_execute("REINDEX TABLE CONCURRENTLY t")
        .expect_err("it waits for the snapshot");
    assert_eq!(value(group, member, LEFT), "4");
}

#[test]
fn leftovers_stop_no_schema_change() {
    support::share_group();
    let group = group("leftovers", 2, "");
    let cases: [&[&str]; 9] = [
        &["ALTER TABLE t ALTER v TYPE int4 USING v::int4"],
        &["ALTER TABLE t ADD r float8 DEFAULT random()"],
        &["ALTER TABLE t DROP v, ADD v int4"],
        &["ALTER TABLE t OWNER TO pg_monitor"],
        &["ALTER TABLE t SET UNLOGGED", "ALTER TABLE t SET LOGGED"],
        &["DROP INDEX CONCURRENTLY t_f", "DROP FUNCTION f CASCADE"],
        &["TRUNCATE t"],
        &["VACUUM FULL t", "REINDEX TABLE t"],
        &[
            "BEGIN; DROP INDEX IF EXISTS t_v_ccnew; COMMIT",
            "CREATE TABLE t_v_ccnew ()",
            "DROP TABLE t_v_ccnew",
        ],
    ];
    let valid =
        "SELECT count(*) FROM pg_index WHERE indexrelid::regclass::text ~ '_ccnew' AND indisvalid";
    for case in cases {
        for member in [1, 2] {
            group.execute(1, TABLE);
            cancel_reindex(&group, member);
            case.iter().for_each(|sql| group.execute(1, sql));
            group.execute(1, "INSERT INTO t VALUES (2, '2')");
            assert_eq!(values(&group, valid), ["0", "0"], "{case:?}");
        }
        assert_sound(&group);
    }
    group.execute(1, TABLE);
    cancel_reindex(&group, 1);
    assert_refused(
        &group,
        1,
        "ALTER INDEX t_v_ccnew RENAME TO mine",
        "t_v_ccnew",
    );
    group.execute(1, "REINDEX INDEX t_v_ccnew");
    group.execute(1, "REINDEX INDEX CONCURRENTLY t_f_ccnew");
    group.execute(1, "DROP INDEX CONCURRENTLY t_pkey_ccnew");
    assert_eq!(values(&group, LEFT), ["3", "0"]);
    group.execute(2, "DROP TABLE t");
    assert_sound(&group);
    let stray = "CHECKPOINT; SELECT f FROM pg_database d, pg_ls_dir('base/' || d.oid) f
        WHERE datname = 'app' AND CASE WHEN f ~ '^[0-9]+$' THEN pg_filenode_relation(0, f::oid) IS NULL END";
    assert_eq!(values(&group, stray), ["", ""]);
}

#[test]
fn another_member_names_and_drops_a_leftover() {
    let group = group("remote-leftovers", 3, TABLE);
    cancel_reindex(&group, 2);
    let mut status = std::process::Command::new(support::bin_dir().join("pgr"));
    status.args(["status", "-D"]).arg(&group.dir);
    let said = String::from_utf8(status.output().expect("pgr").stdout).expect("text");
    assert!(
        said.contains("index public.t_v_ccnew on member 2"),
        "{said}"
    );

    let mut client = group.client_with(3, "role", "pg_monitor");
    let mut code = |sql: &str| {
        let error = client.batch_execute(sql).err();
        error.and_then(|error| Some(error.code()?.code().to_owned()))
    };
    let toast = value(
        &group,
        2,
        "SELECT oid::regclass FROM pg_class WHERE relname ~ '^pg_toast.*_ccnew'",
    );
    for (sql, wanted, left) in [
        ("DROP INDEX t_v_ccnew", Some("42501"), "4"),
        ("RESET ROLE", None, "4"),
        ("DROP INDEX t_v_ccnew, t_f", Some("0A000"), "4"),
        ("DROP INDEX t_v_ccnew; SELECT 1 / 0", Some("0A000"), "4"),
        ("DROP INDEX pg_catalog.t_v_ccnew", Some("42704"), "4"),
        (
            "ALTER SCHEMA public OWNER TO pg_monitor; SET ROLE pg_monitor",
            None,
            "4",
        ),
        ("DROP INDEX t_v_ccnew", None, "3"),
        ("RESET ROLE", None, "3"),
        ("DROP INDEX t_v_ccnew", Some("42704"), "3"),
        (
            "DROP INDEX CONCURRENTLY IF EXISTS public.t_f_ccnew",
            None,
            "2",
        ),
        (&format!("DROP INDEX {toast}"), None, "1"),
    ] {
        assert_eq!(code(sql).as_deref(), wanted, "{sql}");
        assert_eq!(values(&group, LEFT), ["0", left, "0"], "{sql}");
    }

    cancel_reindex(&group, 3);
    for (wanted, left) in [(1, ["0", "1", "3"]), (0, ["0", "0", "3"])] {
        let sql = "DROP INDEX CONCURRENTLY t_pkey_ccnew";
        let said = group.servers[2].notices_of("app", sql, sql).expect(sql);
        assert_eq!(
            said.concat().matches("member 2 has another index").count(),
            wanted,
            "{said:?}"
        );
        assert_eq!(values(&group, LEFT), left);
    }
    assert_sound(&group);
}

#[test]
fn a_copy_that_its_member_drops_by_itself_is_no_leftover() {
    support::share_group();
    let group = group("own-copy", 2, "");
    group.execute(1, "CREATE TABLE t (v int4); INSERT INTO t VALUES (1), (1)");
    let mut client = group.client(1);
    let mut fails = |sql| client.batch_execute(sql).expect_err("equal values");
    fails("CREATE UNIQUE INDEX CONCURRENTLY t_v ON t (v)");
    let both = |count: &str| {
        wait_for(TIMEOUT, || {
            (values(&group, LEFT) == ["1", count]).then_some(())
        })
    };
    // Member 2 can't drop its copy while the table has a reader there.
    let mut reader = group.client(2);
    run(&mut reader, "BEGIN; LOCK t IN ACCESS SHARE MODE");
    fails("REINDEX INDEX CONCURRENTLY t_v");
    both("1").expect("both members have a copy");
    let drop = "SET lock_timeout = '500ms';
        DO $$ BEGIN DROP INDEX t_v_ccnew; RAISE query_canceled; EXCEPTION
        WHEN lock_not_available OR query_canceled THEN END $$";
    let said = group.servers[0].notices_of(&group.database, drop, drop);
    assert_eq!(said.expect("it is rolled back"), [""; 0]);
    run(&mut reader, "COMMIT");
    both("0").expect("member 2 drops its copy");
    group.execute(1, "DROP TABLE t");
    assert_sound(&group);
}

#[test]
fn an_index_that_is_invalid_on_all_members_becomes_valid_on_all() {
    support::share_group();
    let group = group("invalid", 2, "");
    let valid = "SELECT bool_and(indisvalid) FROM pg_index WHERE indrelid = 't'::regclass";
    for cancelled in [
        "CREATE INDEX CONCURRENTLY ON t (id, v)",
        "DROP INDEX CONCURRENTLY t_f",
    ] {
        for rebuild in [
            "TRUNCATE t",
            "ALTER TABLE t ADD r float8 DEFAULT random()",
            "REINDEX TABLE t",
        ] {
            for member in [1, 2] {
                group.execute(1, TABLE);
                let mut writer = group.client(1);
                run(&mut writer, "BEGIN; LOCK t IN ROW EXCLUSIVE MODE");
                let mut client = group.client_with(1, "lock_timeout", "'100ms'");
                client
                    .batch_execute(cancelled)
                    .expect_err("it waits for the writer");
                run(&mut writer, "ROLLBACK");
                assert_eq!(values(&group, valid), ["f"; 2], "{cancelled}");
                group.execute(member, rebuild);
                let all_valid = wait_for(TIMEOUT, || {
                    (values(&group, valid) == ["t"; 2]).then_some(())
                });
                assert!(
                    all_valid.is_some(),
                    "{cancelled}; {rebuild} on member {member}"
                );
            }
            assert_sound(&group);
        }
    }
}
