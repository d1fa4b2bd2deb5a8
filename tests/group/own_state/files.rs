//! Files, their XID horizons, and their locks.

use super::{assert_sound, group, run, values};
use local_group::server::StopMode;

const TABLE: &str = "DROP TABLE IF EXISTS t; CREATE TABLE t (id int4 PRIMARY KEY, v varchar(9), w text); CREATE INDEX t_v ON t (v);
    INSERT INTO t SELECT i, i FROM generate_series(1, 50) i;";

#[test]
fn any_change_may_follow_truncate_in_its_transaction() {
    support::share_group();
    let group = group("truncate", 2, "");
    for change in [
        "DROP INDEX t_v",
        "DROP TABLE t",
        "ALTER TABLE t DROP v",
        "ALTER TABLE t ALTER v TYPE int4 USING v::int4",
        // The index keeps its file.
        "ALTER TABLE t ALTER v TYPE varchar(20)",
        "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD c int4 DEFAULT 1 CHECK (c > 0)",
    ] {
        // A table that is new in the transaction keeps its files at the origin.
        for between in ["COMMIT; BEGIN;", ""] {
            group.execute(1, &format!("BEGIN; {TABLE} {between} TRUNCATE t; INSERT INTO t VALUES (77, 77); {change}; COMMIT"));
            assert_sound(&group);
        }
    }
}

#[test]
fn a_moved_file_keeps_its_horizons_and_all_its_entries() {
    let group = group("moved", 2, TABLE);
    for member in [1, 2] {
        group.execute(member, "CREATE TABLESPACE other LOCATION ''");
    }
    let horizons = "SELECT relfrozenxid FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 't') ORDER BY oid";
    let before = values(&group, horizons);
    group.execute(1, "ALTER TABLE t SET TABLESPACE other");
    assert_eq!(values(&group, horizons), before);

    // The helpers of member 1 have the index open from here on.
    for id in 100..120 {
        group.execute(2, &format!("INSERT INTO t VALUES ({id}, 'early')"));
    }
    // With the group's locks, the insert would wait.
    group.bypass_locks();
    let mut mover = group.client(1);
    run(
        &mut mover,
        "BEGIN; ALTER INDEX ALL IN TABLESPACE pg_default SET TABLESPACE other",
    );
    group.execute(2, "INSERT INTO t VALUES (200, 'late')");
    group.execute_caught_up(1, "SELECT 1");
    let error = mover
        .batch_execute("SELECT; COMMIT")
        .expect_err("the helper needs the index");
    assert!(support::is_serialization_failure(&error), "{error:?}");
    assert_sound(&group);
}

#[test]
fn what_maintenance_has_left_on_one_member_survives_a_change_of_type() {
    let init = format!("{TABLE} CREATE DOMAIN word AS text; ALTER TABLE t ADD a word DEFAULT 'a', ADD b word DEFAULT 'b';
        CREATE UNLOGGED TABLE broken (); CREATE TABLE e (v varchar(9));
        CREATE FUNCTION fragile(text, text) RETURNS int4 IMMUTABLE LANGUAGE sql AS 'SELECT bttextcmp($1, $2) / (1 - count(*))::int4 FROM public.broken';
        CREATE OPERATOR CLASS fragile FOR TYPE text USING btree AS OPERATOR 1 <, OPERATOR 3 =, FUNCTION 1 fragile(text, text);
        INSERT INTO e VALUES ('x'), ('y');");
    let group = group("maintained", 3, &init);
    group.execute(1, "VACUUM FULL t");
    group.execute(
        1,
        "ALTER TABLE t ALTER a TYPE text, DROP b; DROP DOMAIN word",
    );
    let missing = "SELECT attmissingval FROM pg_attribute WHERE atthasmissing";
    assert_eq!(values(&group, missing), ["", "{a}", "{a}"]);
    assert_eq!(values(&group, "SELECT DISTINCT a FROM t"), ["a"; 3]);

    // Member 2 is away, and can't build the index when it is back. The new one takes over its empty
    // file.
    group.execute(2, "INSERT INTO broken DEFAULT VALUES");
    group.servers[1].stop(StopMode::Fast).expect("stop");
    group.execute(1, "CREATE INDEX e_v ON e (v fragile)");
    group.start(2);
    group.execute(
        1,
        "ALTER TABLE e ALTER v TYPE varchar(20); INSERT INTO e VALUES ('z')",
    );
    let valid = "SELECT count(*) FROM pg_index WHERE indexrelid = 'e_v'::regclass AND indisvalid";
    assert_eq!(values(&group, valid), ["1", "0", "1"]);
    group.execute(2, "DELETE FROM broken");
    group.await_value(&group.servers[1], valid, 1);
    assert_sound(&group);
}

#[test]
fn a_partitioned_table_depends_on_the_tablespace_that_it_has_on_each_member() {
    let group = group("tablespaces", 2, "");
    values(&group, "CREATE TABLESPACE common LOCATION ''");
    group.execute(1, "CREATE TABLESPACE own LOCATION ''");
    let needed = "SELECT spcname FROM pg_shdepend LEFT JOIN pg_tablespace t ON t.oid = refobjid WHERE deptype = 't'";
    for (member, sql, expected) in [
        (
            1,
            "CREATE TABLE p (a int4) PARTITION BY LIST (a) TABLESPACE common; CREATE ROLE r; GRANT ALL ON p TO r",
            ["common"; 2],
        ),
        (1, "ALTER TABLE p SET TABLESPACE own", ["own", ""]),
        (1, "ALTER TABLE p SET TABLESPACE common", ["common"; 2]),
        (1, "ALTER TABLE p SET TABLESPACE own", ["own", ""]),
        (2, "ALTER TABLE p SET TABLESPACE common", ["common"; 2]),
        (1, "ALTER TABLE p SET TABLESPACE own", ["own", ""]),
        (2, "DROP TABLE p", [""; 2]),
    ] {
        group.execute(member, sql);
        assert_eq!(values(&group, needed), expected, "{sql} on member {member}");
        let granted =
            "SELECT count(*) = num_nonnulls(to_regclass('p')) FROM pg_shdepend WHERE deptype = 'a'";
        assert_eq!(values(&group, granted), ["t"; 2], "{sql}");
    }
    assert_sound(&group);
}
