//! Groups that release 0.6.0 has left in other modes than its default one. `store-modes` made them.

use super::{behaves_as_one_server, has_the_defaults, started, unpack};
use local_group::group::query_one;
use local_group::server::StopMode;
use postgres::error::SqlState;
use support::{TestGroup, assert_refused, bin_dir};

fn open(name: &str, members: &[usize]) -> TestGroup {
    started(unpack(name, 0, &bin_dir()), members)
}

fn number(group: &TestGroup, member: usize, database: &str, sql: &str) -> i64 {
    let sql = format!("SELECT ({sql})::int8");
    query_one(&group.servers[member - 1], database, &sql).unwrap_or_else(|e| panic!("{e}"))
}

/// Each member has all acknowledged commits, and adds one.
fn is_whole_and_takes_writes(group: &TestGroup, members: &[usize]) {
    for member in members {
        assert_eq!(
            number(group, *member, "app", "SELECT count(*) FROM ack"),
            150
        );
        assert_eq!(number(group, *member, "app", "SELECT v FROM hot"), 150);
    }
    for member in members {
        group.execute(*member, "UPDATE hot SET v = v + 1");
    }
    for member in members {
        let (server, wanted) = (&group.servers[member - 1], 150 + members.len() as i64);
        group.await_value(server, "SELECT v::int8 FROM hot", wanted);
    }
}

#[test]
fn a_group_with_local_locks_goes_on_also_without_the_member_that_had_a_reservation() {
    for members in [&[1, 2, 3][..], &[1, 3]] {
        let group = open("0.6.0-local-locks", members);
        is_whole_and_takes_writes(&group, members);
        let uncommitted = "SELECT count(*) FROM pg_attribute WHERE attname = 'never'";
        assert_eq!(number(&group, 1, "app", uncommitted), 0);
        behaves_as_one_server(&group, 1, 3);
        // The member that was lost comes back into the present mode.
        if members.len() < 3 {
            group.start(2);
        }
        has_the_defaults(&group);
    }
}

#[test]
fn an_accepted_member_keeps_its_own_database_and_each_member_its_unlogged_rows() {
    for members in [&[1, 2, 3][..], &[2, 3]] {
        let group = open("0.6.0-accepted", members);
        is_whole_and_takes_writes(&group, members);
        for member in members {
            let own = number(&group, *member, "app", "TABLE scratch");
            assert_eq!(own, *member as i64);
        }
        assert_eq!(number(&group, 3, "own", "TABLE mine"), 42);
        let shop = |member| number(&group, member, "app", "'shop'::regrole::oid");
        assert_ne!(shop(2), shop(3));
        group.execute(2, "CREATE TABLE later (); ALTER TABLE later OWNER TO shop");
        let is_owner =
            "SELECT count(*) FROM pg_tables WHERE (tablename, tableowner) = ('later', 'shop')";
        group.await_value(&group.servers[2], is_owner, 1);
    }
}

/// Its group could not replicate a new database, because the member could not apply that.
#[test]
fn an_accepted_member_keeps_its_group_to_one_database_also_while_it_is_away() {
    let group = open("0.6.0-accepted", &[1, 2]);
    let update = || {
        let refusal = group
            .client(1)
            .batch_execute("ALTER SYSTEM UPDATE REPLICATION");
        refusal.expect_err("a refusal").code().cloned()
    };
    assert_eq!(update(), Some(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE));
    group.start(3);
    assert_eq!(update(), Some(SqlState::FEATURE_NOT_SUPPORTED));
    is_whole_and_takes_writes(&group, &[1, 2, 3]);
    behaves_as_one_server(&group, 2, 3);
    let create = "CREATE DATABASE mine";
    let warnings = group.servers[0].notices_of("app", create, create);
    assert!(
        warnings
            .expect(create)
            .concat()
            .contains("will not be replicated")
    );
    let ports = group.servers.iter().map(|server| server.port.to_string());
    let ports = Vec::from_iter(ports).join(",");
    let all = format!("host=127.0.0.1,127.0.0.1,127.0.0.1 port={ports} user=postgres dbname=app");
    let mut status = std::process::Command::new(bin_dir().join("pgr"));
    let status = status.args(["status", &all]).output();
    let status = status.expect("pgr");
    let said = String::from_utf8_lossy(&[status.stdout, status.stderr].concat()).into_owned();
    assert!(
        !status.status.success() && said.contains("on member 3; a member that came by ACCEPT"),
        "{said}"
    );

    // Roles and settings are the group's, also from a database that is not replicated.
    for (member, sql) in [
        (2, "CREATE ROLE late"),
        (3, "ALTER SYSTEM SET work_mem = '5MB' FOR GROUP"),
    ] {
        (group.servers[member - 1].execute("postgres", sql, sql)).expect(sql);
    }
    group.execute(3, "ALTER TABLE hot OWNER TO late");
    let work_mem = "SELECT setting::int8 FROM pg_settings WHERE name = 'work_mem'";
    group.await_value(&group.servers[1], work_mem, 5120);
    group.assert_identical();
}

/// `shop` has another OID on member 3, and only that member has `clerk`.
#[test]
fn a_role_with_another_oid_on_some_member_is_not_stored() {
    let group = open("0.6.0-accepted", &[1, 2, 3]);
    let objects = "SELECT count(lo_unlink(lo_create(0))) FROM generate_series(1, 100);
        CREATE ROLE reader; CREATE ROLE spare;
        CREATE DOMAIN person AS regrole; CREATE TYPE team AS (size int4, people person[]);
        CREATE TYPE people AS RANGE (subtype = regrole);
        CREATE TABLE rights (who regrole, acl aclitem[], teams team[], spans people_multirange);
        CREATE ROLE fresh; INSERT INTO rights VALUES ('fresh')";
    group.execute(1, objects);
    for (member, role) in [(1, "shop"), (3, "shop"), (3, "clerk")] {
        let mut client = group.client_with(member, "replication_consistency", "before");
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
    group.servers[2].stop(StopMode::Fast).expect("stop");
    group.execute(1, "INSERT INTO rights VALUES ('spare')");
}

#[test]
fn a_role_with_another_oid_on_one_member_keeps_its_sessions() {
    let group = open("0.6.0-accepted", &[1, 2, 3]);
    group.execute(
        3,
        "ALTER ROLE shop LOGIN; ALTER ROLE shop SET replication_activity = 'group'",
    );
    let log_in = |member: usize, name: &str| {
        let url = group.servers[member - 1].url("app");
        let url = format!("{url} user=shop application_name={name}");
        postgres::Client::connect(&url, postgres::NoTls).expect("a login")
    };
    let (mut old, mut same) = (log_in(1, "old"), log_in(3, "same"));
    old.batch_execute("SELECT 'private'").expect("a query");
    let of_old =
        |what| format!("SELECT {what} FROM pg_stat_activity WHERE application_name = 'old'");
    let shown = same.query_one(&of_old("concat(usename, ': ', query)"), &[]);
    assert_eq!(
        shown.expect("its row").get::<_, &str>(0),
        "shop: SELECT 'private'"
    );
    (same.batch_execute(&of_old("pg_terminate_backend(pid)"))).expect("its own session");
    old.batch_execute("SELECT").expect_err("it has ended");
}

/// Members name roles, privileges and settings to each other, whatever their OIDs are.
#[test]
fn all_members_change_roles_and_the_database_beside_an_accepted_one() {
    let group = open("0.6.0-accepted", &[1, 2, 3]);
    for n in 1..=3 {
        for sql in [
            format!("CREATE TABLE t{n} (id int4 PRIMARY KEY); ALTER TABLE t{n} OWNER TO shop"),
            format!(
                "CREATE ROLE r{n} IN ROLE shop; GRANT INSERT ON t{n} TO r{n}; ALTER ROLE r{n} IN DATABASE app SET work_mem = '7MB'"
            ),
            format!(
                "ALTER DATABASE app SET lock_timeout = '{n}0s'; GRANT TEMPORARY ON DATABASE app TO r{n}"
            ),
        ] {
            group.execute(n, &sql);
        }
    }
    group.execute(3, "DROP OWNED BY r1; DROP ROLE r1");
    group.assert_identical();
    let facts = "SELECT concat_ws('; ',
        (SELECT string_agg(concat_ws(' ', s.setrole::regrole, s.setconfig), ', ' ORDER BY s.setrole::regrole::text)
            FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase WHERE datname = 'app'),
        (SELECT concat_ws(' ', datdba::regrole, datacl) FROM pg_database WHERE datname = 'app'),
        (SELECT string_agg(concat_ws(' ', member::regrole, grantor::regrole), ', ' ORDER BY member::regrole::text)
            FROM pg_auth_members WHERE roleid = 'shop'::regrole),
        (SELECT string_agg(concat_ws(' ', classid::regclass, objid, refobjid::regrole, deptype), ', ' ORDER BY classid, objid, refobjid::regrole::text, deptype)
            FROM pg_shdepend JOIN pg_database d ON d.oid = dbid WHERE datname = 'app'))";
    let facts = |member: usize| {
        query_one::<String>(&group.servers[member - 1], "app", facts).expect("facts")
    };
    assert!(
        facts(1).contains("r3") && !facts(1).contains("r1"),
        "{}",
        facts(1)
    );
    assert_eq!(facts(3), facts(1));
}
