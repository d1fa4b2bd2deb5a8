//! Members choose different OIDs, and an object of one member gives way to an OID of the group.

use local_group::server::StopMode;
use std::collections::BTreeSet;
use support::{TestGroup, group_with, options};

fn quiet_group(name: &str, init: &str) -> TestGroup {
    let mut options = options(2);
    options
        .configuration
        .push_str("fsync = off\nautovacuum = off\n");
    group_with(name, options, init)
}

/// SQL after which `next` is the server's next OID.
fn skip_to(next: u32) -> String {
    format!(
        "DO $$ BEGIN WHILE pg_nextoid('pg_largeobject_metadata', 'oid', 'pg_largeobject_metadata_oid_index') < {next} - 1
         LOOP END LOOP; END $$"
    )
}

#[test]
fn members_1_and_17_choose_different_oids() {
    let group = quiet_group("oid-shares", "");
    let second = group.member(2).expect("member");
    // Without its identity and its log, a server is a copy, and joins under the next number.
    let state = second.data.join("pg_group.state");
    let copied = std::fs::read(&state).expect("read");
    while group.state(2).member < 17 {
        group.execute(2, "ALTER DATABASE app STOP REPLICATION");
        second.stop(StopMode::Fast).expect("stop");
        std::fs::rename(second.data.join("pg_group.left"), &state).expect("rename");
        std::fs::write(&state, &copied).expect("write");
        let _ = std::fs::remove_dir_all(second.data.join("pg_group"));
        group.start(2);
    }
    let sql = "SELECT array_agg(pg_nextoid('pg_class', 'oid', 'pg_class_oid_index')), array_agg(lo_create(0)) FROM generate_series(1, 50)";
    let [first, last] = [1, 2].map(|number| {
        let mut client = group.client(number);
        client
            .batch_execute(&format!("BEGIN; {}", skip_to(40_000)))
            .expect("skip");
        let row = client.query_one(sql, &[]).expect(sql);
        [0, 1].map(|i| BTreeSet::from_iter(row.get::<_, Vec<u32>>(i)))
    });
    assert!(first[0].is_disjoint(&last[0]), "relations");
    assert!(first[1].is_disjoint(&last[1]), "large objects");
}

#[test]
fn local_objects_from_before_the_share_give_way() {
    let init = "CREATE FUNCTION f(int4) RETURNS int4 IMMUTABLE LANGUAGE plpgsql
            AS $$ BEGIN RETURN $1 / coalesce(current_setting('test.divisor', true)::int4, 1); END $$;
        CREATE TABLE t AS SELECT 1 AS v; CREATE INDEX i ON t (f(v));";
    let group = quiet_group("oid-collisions", init);
    // What member 2 makes for itself, what member 1 makes with the same OID, and the catalog of
    // both.
    let cases = [
        (
            "CREATE TEMP TABLE mine (v text)",
            "CREATE SCHEMA a CREATE TABLE kept (); CREATE SCHEMA b",
            "pg_namespace",
        ),
        (
            "CREATE TEMP TABLE mine (v text)",
            "CREATE TABLE c (v text)",
            "pg_class",
        ),
        (
            "CREATE TEMP SEQUENCE mine",
            "CREATE TABLE d (v text)",
            "pg_class",
        ),
        (
            "CREATE TEMP TABLE mine ()",
            "CREATE INDEX e ON d (v)",
            "pg_class",
        ),
        (
            "CREATE TYPE pg_temp.mine AS ENUM ('a')",
            "CREATE DOMAIN g AS int4",
            "pg_type",
        ),
        (
            "CREATE FUNCTION pg_temp.mine() RETURNS int4 RETURN 1",
            "CREATE FUNCTION h() RETURNS int4 RETURN 2",
            "pg_proc",
        ),
        (
            "REINDEX INDEX CONCURRENTLY i",
            "CREATE TABLE k ()",
            "pg_class",
        ),
    ];
    // These are in the share of member 1.
    let cases = (32_002..).step_by(640).zip(cases);
    let has = |number: usize, catalog: &str, oid: u32| {
        let sql = format!("SELECT FROM {catalog} WHERE oid = {oid}");
        assert_eq!(
            group.client(number).execute(&sql, &[]).expect("a row"),
            1,
            "member {number}: {sql}"
        );
    };
    group.outside_of_group(2, || {
        let mut sessions = Vec::new();
        for (oid, (local, _, catalog)) in cases.clone() {
            let mut session = group.client_with(2, "test.divisor", "0");
            if catalog != "pg_namespace" {
                session
                    .batch_execute("CREATE TEMP TABLE first ()")
                    .expect("a temporary schema");
            }
            session.batch_execute(&skip_to(oid)).expect("skip");
            assert_eq!(
                session.batch_execute(local).is_err(),
                local.starts_with("REINDEX")
            );
            has(2, catalog, oid);
            sessions.push(session);
        }
        sessions
    });
    // A session that uses the temporary schema would empty the new one at its end.
    let in_slot = "SELECT FROM pg_stat_get_backend_idset() slot, pg_namespace
        WHERE pg_stat_get_backend_pid(slot) = pg_backend_pid() AND nspname = 'pg_temp_' || slot AND oid = 32002";
    let mut user = (0..200)
        .map(|_| group.client(2))
        .find_map(|mut client| {
            (client.execute(in_slot, &[]).expect(in_slot) == 1).then_some(client)
        })
        .expect("sessions get all slots in turn");
    user.batch_execute("CREATE TEMP TABLE mine ()")
        .expect("the schema");
    for (oid, (_, replicated, catalog)) in cases {
        has(2, catalog, oid);
        group.execute(1, &format!("{}; {replicated}", skip_to(oid)));
        has(1, catalog, oid);
    }
    group.assert_identical();
    user.batch_execute("SELECT")
        .expect_err("the session has ended");
}
