//! A server outside the majority shows nothing old as current, and honours no old right.

use local_group::Server;
use local_group::server::wait_for;
use postgres::{Client, NoTls};
use support::archive::base_backup;
use support::{Incident, TIMEOUT, TestGroup, await_state, group, incidents};

const INIT: &str = "CREATE TABLE t AS SELECT 1 AS v; SELECT lo_from_bytea(4711, 'old');
    CREATE SEQUENCE s; GRANT SELECT ON s TO PUBLIC;
    CREATE ROLE clerk LOGIN REPLICATION; CREATE ROLE watcher LOGIN IN ROLE pg_monitor;
    GRANT SELECT ON t TO PUBLIC; GRANT SELECT ON LARGE OBJECT 4711 TO PUBLIC";
const READS: [&str; 4] = [
    "TABLE t",
    "COPY t TO STDOUT",
    "SELECT lo_get(4711)",
    "TABLE pg_sequences",
];
const EVENTUAL: &str = "SET replication_consistency = eventual";

fn log_in(server: &Server, more: &str) -> Result<Client, postgres::Error> {
    let url = format!("host=127.0.0.1 port={} dbname=app {more}", server.port);
    Client::connect(&url, NoTls)
}

fn assert_closed<T>(outcome: Result<T, postgres::Error>, what: &str) {
    let error = outcome.err().unwrap_or_else(|| panic!("{what} succeeds"));
    let code = error.code().map(postgres::error::SqlState::code);
    assert_eq!(code, Some("57P03"), "{what}: {error:?}");
}

/// `clerk` has logged in while the server was a member like any other.
fn only_administrators_see_old_data(server: &Server, mut clerk: Client) {
    for user in ["postgres", "watcher"] {
        let mut admin = log_in(server, &format!("user={user}")).expect(user);
        for sql in READS {
            assert_closed(admin.batch_execute(sql), sql);
        }
        let reads = format!("{EVENTUAL}; TABLE t; SELECT lo_get(4711); TABLE pg_sequences");
        for sql in reads.split("; ") {
            admin.batch_execute(sql).expect(sql);
        }
    }
    clerk.batch_execute(EVENTUAL).expect("SET");
    for sql in READS {
        assert_closed(clerk.batch_execute(sql), sql);
    }
    assert_closed(clerk.batch_execute("TABLE pg_stats"), "samples of rows");
    let copy = |user| {
        let arguments = [
            "-p",
            &server.port.to_string(),
            "-h",
            "127.0.0.1",
            "-U",
            user,
        ];
        let arguments = [
            &arguments[..],
            &["-c", "fast", "-X", "none", "-t", "blackhole"],
        ]
        .concat();
        server.run("a base backup", "pg_basebackup", &arguments)
    };
    let refusal = copy("clerk").expect_err("all data").to_string();
    assert!(refusal.contains("may still log in"), "{refusal}");
    copy("postgres").expect("a superuser's backup");
    for options in ["", "options='-c replication_consistency=eventual'"] {
        assert_closed(log_in(server, &format!("user=clerk {options}")), "a login");
    }
    let writer = format!("{} target_session_attrs=read-write", server.url("app"));
    let passed_by = server.run("choosing a host", "psql", &["-Xc", "", &writer]);
    let passed_by = passed_by.expect_err("it is not writable").to_string();
    assert!(passed_by.contains("read-only"), "{passed_by}");
}

#[test]
fn a_former_member_is_closed_until_it_is_made_independent() {
    let group = group("outsiders-left", 2, INIT);
    let second = &group.servers[1];
    let clerk = log_in(second, "user=clerk").expect("a login");
    group.execute(2, "ALTER DATABASE app STOP REPLICATION");
    only_administrators_see_old_data(second, clerk);
    group.execute(2, "ALTER DATABASE app ALLOW WRITES");
    let mut clerk = log_in(second, "user=clerk target_session_attrs=read-write").expect("a login");
    clerk.batch_execute("TABLE t").expect("a read");
}

#[test]
fn a_member_that_is_cut_off_serves_others_only_if_its_configuration_says_so() {
    let group = group("outsiders-alone", 2, INIT);
    let first = &group.servers[0];
    let clerk = log_in(first, "user=clerk").expect("a login");
    group.servers[1].kill().expect("kill");
    await_state(first, "no_quorum");
    only_administrators_see_old_data(first, clerk);

    (first.configure("replication_consistency = eventual\n")).expect("configure");
    group.execute(1, "SELECT pg_reload_conf()");
    let mut clerk = wait_for(TIMEOUT, || log_in(first, "user=clerk").ok()).expect("a login");
    clerk.batch_execute("TABLE t").expect("a read");
}

#[test]
fn a_local_database_honours_no_old_right_either() {
    let group = group("outsiders-local", 2, INIT);
    let first = &group.servers[0];
    let mut admin = group.client(1);
    for sql in [
        "SET replication_local_databases = own",
        "CREATE DATABASE own",
    ] {
        admin.batch_execute(sql).expect(sql);
    }
    let table = "CREATE TABLE t (); GRANT SELECT ON t TO clerk";
    first.execute("own", table, table).expect(table);
    let mut clerk = log_in(first, "user=clerk dbname=own").expect("a login");
    clerk.batch_execute("TABLE t").expect("a read");
    group.servers[1].kill().expect("kill");
    await_state(first, "no_quorum");
    assert_closed(clerk.batch_execute("TABLE t"), "a read");
    assert_closed(log_in(first, "user=clerk dbname=own"), "a login");
    first
        .execute("own", "a read", "TABLE t")
        .expect("a superuser's read");
    group.start(2);
    wait_for(TIMEOUT, || clerk.batch_execute("TABLE t").ok()).expect("a read");
}

fn members(group: &TestGroup) -> i32 {
    group.state(1).members
}

/// The copy can read the group's secret, because that lies outside of the data directory.
#[test]
fn a_base_backup_joins_only_when_it_is_asked_to() {
    let mut group = group("outsiders-backup", 1, INIT);
    let copy = group.prepare_join(&mut |_| {}).expect("a base backup");
    let signal = copy.data.join("join.signal");
    std::fs::remove_file(&signal).expect("remove");
    incidents::declare(&copy, &[Incident::Failure]);
    for _ in 0..2 {
        group.start_quietly(2);
        await_state(&copy, "failed");
        let refusal = copy.connect("app").err().expect("closed").to_string();
        assert!(refusal.contains("join.signal"), "{refusal}");
        assert_eq!(members(&group), 1);
        copy.kill().expect("kill");
    }
    std::fs::write(&signal, "").expect("write");
    group.start(2);
    assert!(members(&group) == 2 && !signal.exists());

    // Nor does a backup pass the request on.
    std::fs::write(&signal, "").expect("write");
    base_backup(&copy, "backup", &[]).expect("a backup");
    assert!(!group.dir.join("backup/join.signal").exists());
    assert!(group.dir.join("backup/pg_group.state").exists());
    group.assert_identical();
}
