//! `regrole` and `aclitem` values mean the same role on every member, or are refused.

use crate::accepting::other_server;
use local_group::group::query_one;
use local_group::server::StopMode;
use support::{assert_refused, filled_first, group_with, one_database};

const ACCEPT: &str = "ALTER DATABASE app ACCEPT REPLICATION FROM GROUP app";

const RIGHTS: &str =
    "CREATE DOMAIN person AS regrole; CREATE TYPE team AS (size int4, people person[]);
    CREATE TYPE people AS RANGE (subtype = regrole);
    CREATE TABLE rights (who regrole, acl aclitem[], teams team[], spans people_multirange);";

/// Moves the OID counter beyond the roles of the other server.
const SKIP_OIDS: &str = "SELECT count(lo_unlink(lo_create(0))) FROM generate_series(1, 100);";

#[test]
fn a_copy_keeps_the_oids_of_roles_or_is_refused() {
    let init = format!(
        "CREATE ROLE early; {SKIP_OIDS} CREATE ROLE reader; CREATE ROLE clerk; {RIGHTS}
         INSERT INTO rights VALUES ('reader', '{{clerk=r/reader}}')"
    );
    let mut group = group_with("role-oids-copy", filled_first(2), &init);
    let server = other_server(&group);
    group.servers.push(server.clone());
    let detail = assert_refused(&mut group.client(3), ACCEPT);
    assert!(detail.contains("\"clerk\" has another OID"), "{detail}");
    assert!(
        detail.contains("OID of the group's role \"early\""),
        "{detail}"
    );
    group.execute(3, "REASSIGN OWNED BY clerk TO postgres; DROP ROLE clerk");
    group.execute(1, "DROP ROLE early");
    group.execute(3, ACCEPT);
    group.execute(3, "UPDATE rights SET teams = ARRAY[(1, '{clerk}')::team]");
    group.assert_identical();
    for server in group.running() {
        let row: String = query_one(
            server,
            "app",
            "SELECT concat_ws(' ', who, acl, teams[1]) FROM rights",
        )
        .expect("a row");
        assert_eq!(row, "reader {clerk=r/reader} (1,{clerk})");
    }
}

#[test]
fn a_role_with_another_oid_on_some_member_is_not_stored() {
    let init = format!("{SKIP_OIDS} CREATE ROLE shop; CREATE ROLE reader; CREATE ROLE spare;");
    let mut group = group_with("role-oids-later", one_database(2), &init);
    let server = other_server(&group);
    group.servers.push(server.clone());
    group.execute(3, ACCEPT);
    group.execute(
        1,
        &format!("{RIGHTS} CREATE ROLE fresh; INSERT INTO rights VALUES ('fresh')"),
    );
    group.await_value(
        &group.servers[0],
        "SELECT voters::int8 FROM pg_stat_replication_group",
        3,
    );
    for (number, role) in [(1, "shop"), (3, "shop"), (3, "crm")] {
        let mut client = group.client_with(number, "replication_consistency", "before");
        for sql in [
            "INSERT INTO rights VALUES ('@')",
            "UPDATE rights SET acl = '{@=r/postgres}'",
            "UPDATE rights SET acl = '{=r/@}'",
            "INSERT INTO rights (teams) VALUES (ARRAY[NULL, (2, '{NULL, @}')::team])",
            "INSERT INTO rights (spans) VALUES ('{[@,)}')",
            "CREATE TABLE more AS SELECT '@'::regrole; DROP TABLE more",
            "ALTER TABLE rights ADD boss regrole DEFAULT to_regrole('@'); ALTER TABLE rights DROP boss",
        ] {
            let detail = assert_refused(&mut client, &sql.replace('@', role));
            assert!(detail.contains("has another OID"), "{sql}: {detail}");
            client
                .batch_execute(&sql.replace('@', "reader"))
                .expect(sql);
        }
        let local = format!("CREATE TEMP TABLE mine AS SELECT '{role}'::regrole");
        client.batch_execute(&local).expect("rows of one member");
    }
    group.assert_identical();
    let before = group.state(1).last_committed_gid;
    group.execute(1, "INSERT INTO rights VALUES ('reader')");
    assert_eq!(
        group.state(1).last_committed_gid,
        before + 1,
        "answers outlive sessions"
    );
    // A member that is away does not stop writes.
    server.stop(StopMode::Fast).expect("stop");
    group.execute(1, "INSERT INTO rights VALUES ('spare')");
}
