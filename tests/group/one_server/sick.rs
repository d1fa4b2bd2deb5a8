//! A sick member harms only its own clients.

use super::{TABLE, await_any, fails, number, run, session, three, watcher};
use crate::held::Held;
use local_group::server::StopMode;
use support::await_state;

const OTHER_LEADS: &str =
    "SELECT count(*) FROM pg_stat_replication_health WHERE is_leader AND member_id <> 1";

#[test]
fn a_leader_whose_apply_stands_still_gives_up_its_lead_and_homes() {
    let group = three(
        "sick-apply",
        &[
            TABLE,
            "CREATE EXTENSION injection_points; CREATE SEQUENCE s",
        ]
        .concat(),
    );
    let mut client = session(&group, 2, "SELECT pg_advisory_lock(1)");
    let held = Held::helpers(&group, 1);
    // The home must apply the request for values.
    assert!(number(&mut client, "nextval('s')") > 0);
    await_state(&group.servers[0], "lagging");
    await_any(&mut client, OTHER_LEADS);
    for sql in [
        "VACUUM t",
        "REINDEX TABLE t",
        "INSERT INTO t SELECT generate_series(11, 40000)",
    ] {
        run(&mut client, sql);
    }
    assert_eq!(
        number(&mut group.client(3), "pg_try_advisory_lock(1)::int4"),
        0
    );
    drop(held);
    await_any(
        &mut group.client(1),
        "SELECT vacuum_count FROM pg_stat_user_tables",
    );
    group.assert_identical();
}

#[test]
fn a_drained_member_serves_its_clients_and_nobody_needs_it() {
    let group = three("sick-drain", TABLE);
    let mut drained = session(&group, 1, "ALTER SYSTEM SET replication_drain = on");
    let mut other = session(&group, 2, "BEGIN; UPDATE t SET v = 1");
    run(&mut drained, "SELECT pg_reload_conf()");
    await_state(&group.servers[0], "drained");
    await_any(&mut group.client(3), OTHER_LEADS);
    fails(&mut drained, "SELECT FROM t FOR UPDATE NOWAIT", "55P03");
    run(&mut other, "COMMIT");
    assert_eq!(number(&mut drained, "SELECT sum(v) FROM t"), 10);
    run(&mut drained, "ALTER SYSTEM RESET replication_drain");
    run(&mut drained, "SELECT pg_reload_conf()");
    await_state(&group.servers[0], "online");
    group.assert_identical();
}

#[test]
fn without_a_majority_fresh_statements_read_no_rows() {
    let group = three("sick-minority", TABLE);
    let mut client = session(&group, 1, "PREPARE rows AS TABLE t; EXECUTE rows");
    for server in &group.servers[1..] {
        server.stop(StopMode::Immediate).expect("stop");
    }
    await_state(&group.servers[0], "no_quorum");
    for sql in [
        "TABLE t",
        "EXECUTE rows",
        "COPY t TO '/dev/null'",
        "DO 'BEGIN PERFORM FROM t; END'",
    ] {
        let error = client.batch_execute(sql).expect_err(sql);
        let error = error.as_db_error().expect(sql);
        assert_eq!(error.code().code(), "57P03", "{sql}");
        assert!(
            error.hint().is_some_and(|hint| hint.contains("eventual")),
            "{sql}"
        );
    }
    fails(&mut client, "DELETE FROM t WHERE id = 11", "25006");
    assert_eq!(
        number(&mut client, "SELECT voters FROM pg_stat_replication_group"),
        3
    );
    run(&mut client, "VACUUM t");
    assert_eq!(
        number(&mut watcher(&group, 1), "SELECT count(*) FROM t"),
        10
    );
}
