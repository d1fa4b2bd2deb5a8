//! A scheduler that its launcher starts only once runs on one member, and moves only if it must.

use super::{Waiting, await_any, connect, crash, number, run, text, whole};
use local_group::server::{Server, StopMode, wait_for};
use postgres::Client;
use std::path::Path;
use std::process::Command;
use support::{TIMEOUT, TestGroup, bin_dir};

const NEWEST: &str = "SELECT coalesce((SELECT port FROM runs ORDER BY nth DESC LIMIT 1), 0)";

/// Builds `launcher.c` as the extension `jobs` in a folder. Returns the lines that load it.
fn install(folder: &Path) -> String {
    let library = folder.join("jobs").display().to_string();
    let source = support::checkout().join("tests/group/one_server/launcher.c");
    let mut config = Command::new(bin_dir().join("pg_config"));
    let headers = config.arg("--includedir-server").output();
    let headers = String::from_utf8(headers.expect("pg_config").stdout).expect("a path");
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-Wall", "-Werror", "-I", headers.trim()]);
    compiler.args([&format!("-DLIBRARY=\"{library}\""), "-o", &library]);
    assert!(compiler.arg(source).status().expect("cc").success());
    let extension = folder.join("extension");
    std::fs::create_dir(&extension).expect("a folder");
    std::fs::write(extension.join("jobs.control"), "default_version = '1'\n").expect("a file");
    let script = "CREATE TABLE runs (port int4, nth serial)";
    std::fs::write(extension.join("jobs--1.sql"), script).expect("a file");
    format!(
        "shared_preload_libraries = '{library}'\nextension_control_path = '$system:{}'\n\
         replication_singleton_workers = 'jobs, scheduler'\n",
        folder.display()
    )
}

fn drain(group: &TestGroup, member: usize, value: &str) {
    group.execute(
        member,
        &format!("ALTER SYSTEM SET replication_drain = {value}"),
    );
    group.execute(member, "SELECT pg_reload_conf()");
}

/// A group whose members have loaded the extension, and a session that has created it.
fn with_jobs(name: &str) -> (TestGroup, Client) {
    let group = whole(name, 3, "track_commit_timestamp = on\n", "");
    let configuration = install(&group.dir);
    for server in &group.servers {
        server.configure(&configuration).expect("configure");
        server.stop(StopMode::Fast).expect("stop");
        group.start(server.number);
    }
    let mut client = connect(&group, 2, "postgres");
    run(&mut client, "CREATE EXTENSION jobs");
    // The script of such an extension tells its own server's launcher.
    let launcher = "pg_stat_activity WHERE backend_type = 'launcher'";
    run(
        &mut client,
        &format!("SELECT pg_terminate_backend(pid) FROM {launcher}"),
    );
    (group, client)
}

/// Waits until the scheduler has run on another member than the one with this port.
fn next_place<'g>(group: &'g TestGroup, client: &mut Client, former: u16) -> &'g Server {
    await_any(client, &format!("(({NEWEST}) NOT IN (0, {former}))::int4"));
    let port = number(client, NEWEST);
    let mut servers = group.servers.iter();
    servers
        .find(|server| i64::from(server.port) == port)
        .expect("a member")
}

#[test]
fn a_dismissed_scheduler_cannot_commit_even_if_its_members_turn_has_come_again() {
    let (group, mut client) = with_jobs("launchers-dismissed");
    let first = next_place(&group, &mut client, 0);
    let mut gate = connect(&group, first.number, "postgres");
    run(&mut gate, "SELECT pg_advisory_lock(1)");
    run(&mut client, &format!(
        "CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN PERFORM pg_advisory_xact_lock(1); NEW.port = -1; RETURN NEW; END';
         CREATE TRIGGER stall BEFORE INSERT ON runs FOR EACH ROW WHEN (NEW.port = {}) EXECUTE FUNCTION stall()",
        first.port
    ));
    let stalled = "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
    await_any(&mut gate, &format!("SELECT count(*) FROM ({stalled}) s"));
    let pid = number(&mut gate, stalled);

    drain(&group, first.number, "on");
    next_place(&group, &mut client, first.port);
    drain(&group, first.number, "off");
    group.await_online(first.number);
    let schedulers = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'scheduler'";
    let others = || {
        group
            .servers
            .iter()
            .filter(|other| other.port != first.port)
    };
    others().for_each(|other| drain(&group, other.number, "on"));
    for other in others() {
        let waiting = format!("{schedulers} AND wait_event = 'ReplicationLead'");
        await_any(&mut connect(&group, other.number, "postgres"), &waiting);
    }

    // Its lock comes, and its successor's does not.
    run(
        &mut gate,
        "SELECT pg_advisory_unlock(1); SELECT pg_advisory_lock(1)",
    );
    await_any(
        &mut gate,
        &format!("(({schedulers} AND pid = {pid}) = 0)::int4"),
    );
    assert_eq!(
        number(&mut gate, "SELECT count(*) FROM runs WHERE port = -1"),
        0
    );
    drop(gate);
    await_any(&mut client, "SELECT count(*) FROM runs WHERE port = -1");
}

#[test]
fn the_jobs_of_a_dismissed_scheduler_cannot_commit_and_other_sessions_can() {
    let (group, mut client) = with_jobs("launchers-jobs");
    let first = next_place(&group, &mut client, 0);
    let (library, port) = (group.dir.join("jobs"), first.port);
    let mut gate = connect(&group, first.number, "postgres");
    run(&mut gate, "SELECT pg_advisory_lock(1)");
    // The scheduler starts one job in a worker, one in a session of another database, and one on
    // each other member.
    let others = || group.servers.iter().filter(|server| server.port != port);
    let start_elsewhere = |server: &Server| {
        let (name, url) = (server.number, server.url("app"));
        format!(
            "PERFORM dblink_connect('{name}', '{url}'), dblink_send_query('{name}', 'SELECT job() AS elsewhere');"
        )
    };
    // A job on another member commits as long as its scheduler stays.
    let early = others().next().expect("a member").url("app");
    let elsewhere: String = others().map(start_elsewhere).collect();
    let job = "CREATE TABLE done (); CREATE FUNCTION job() RETURNS void LANGUAGE sql
        AS 'SELECT pg_advisory_xact_lock_shared(1); INSERT INTO public.done DEFAULT VALUES'";
    let far = format!(
        "CREATE EXTENSION postgres_fdw;
         CREATE SERVER s FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{port}', dbname 'app');
         CREATE USER MAPPING FOR postgres SERVER s; CREATE FOREIGN TABLE far () SERVER s;
         CREATE RULE far AS ON INSERT TO done DO ALSO INSERT INTO public.far DEFAULT VALUES"
    );
    let mut other_gate = group.client(first.number);
    run(
        &mut other_gate,
        &format!("{job}; CREATE TABLE far (); CREATE TABLE early (); SELECT pg_advisory_lock(1)"),
    );
    run(&mut client, &format!(
        "{job}; {far}; CREATE EXTENSION dblink; CREATE FUNCTION start_job() RETURNS bool LANGUAGE c AS '{}';
         CREATE FUNCTION start_jobs() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
            IF dblink_get_connections() IS NULL THEN
                PERFORM start_job(), dblink_connect('job', '{}'), dblink_send_query('job', 'SELECT job()');
                {elsewhere}
                PERFORM dblink_exec('{early}', 'INSERT INTO early DEFAULT VALUES');
            END IF;
            RETURN NEW;
         END$$;
         CREATE TRIGGER start_jobs BEFORE INSERT ON runs FOR EACH ROW WHEN (NEW.port = {port}) EXECUTE FUNCTION start_jobs()",
        library.display(),
        first.url("app")
    ));
    let waiting = "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
    await_any(
        &mut gate,
        &format!("(SELECT count(*) FROM ({waiting}) w) / 2"),
    );
    let await_elsewhere = |count| {
        let jobs = "SELECT count(*) FROM pg_stat_get_activity(NULL) WHERE query = 'SELECT job() AS elsewhere' AND state = 'active'";
        for server in others() {
            let mut watcher = group.client(server.number);
            run(&mut watcher, "SET replication_activity = member");
            await_any(&mut watcher, &format!("(({jobs}) = {count})::int4"));
        }
    };
    await_elsewhere(1);
    await_any(&mut group.client(2), "SELECT count(*) FROM early");
    let pids = text(&mut gate, &format!("SELECT ARRAY({waiting})::text"));
    let bystander = connect(&group, first.number, "postgres");
    let bystander = Waiting::begin_locally(&group, first.number, bystander, "SELECT job()");

    drain(&group, first.number, "on");
    next_place(&group, &mut client, port);
    // These jobs end, although they still wait for their lock.
    await_elsewhere(0);
    drop((gate, other_gate));
    bystander.ends_with("00000");
    let left = format!("SELECT count(*) FROM pg_stat_activity WHERE pid = ANY ('{pids}')");
    let mut here = connect(&group, first.number, "postgres");
    await_any(&mut here, &format!("(({left}) = 0)::int4"));
    let done = "SELECT count(*) FROM done";
    assert_eq!(number(&mut client, done), 1);
    assert_eq!(number(&mut group.client(2), done), 0);
    assert_eq!(number(&mut group.client(2), "SELECT count(*) FROM far"), 1);
}

#[test]
fn a_scheduler_runs_in_a_new_group_whose_gids_are_below_the_last_takeover() {
    let (group, mut client) = with_jobs("launchers-anew");
    let first = next_place(&group, &mut client, 0);
    await_any(&mut client, "SELECT count(*) / 20 FROM runs");
    drain(&group, first.number, "on");
    next_place(&group, &mut client, first.port);
    drain(&group, first.number, "off");
    group.await_online(first.number);
    group.execute(first.number, "ALTER DATABASE app STOP REPLICATION");
    let mut alone = connect(&group, first.number, "postgres");
    run(&mut alone, "ALTER DATABASE postgres ALLOW WRITES");
    run(&mut alone, "ALTER SYSTEM START REPLICATION IN GROUP anew");
    group.await_online(first.number);
    let workers = "pg_stat_activity WHERE backend_type IN ('launcher', 'scheduler')";
    let sql = format!("SELECT pg_terminate_backend(pid, 100000) FROM {workers}");
    run(&mut alone, &sql);
    run(&mut alone, "DELETE FROM runs");
    await_any(&mut alone, "SELECT count(*) / 5 FROM runs");
}

#[test]
fn a_worker_that_waits_for_its_database_has_no_snapshot() {
    let (group, _) = with_jobs("launchers-waiting");
    for server in &group.servers {
        server.stop(StopMode::Fast).expect("stop");
    }
    group.start_quietly(3);
    let alone = group.member(3).expect("member");
    let connected = wait_for(TIMEOUT, || alone.connect("postgres").ok());
    let mut client = connected.expect("open for repairs");
    let waiting = "FROM pg_stat_activity WHERE wait_event = 'ReplicationStart'";
    await_any(&mut client, &format!("SELECT count(*) {waiting}"));
    assert_eq!(
        number(
            &mut client,
            &format!("SELECT count(backend_xmin) {waiting}")
        ),
        0
    );
}

#[test]
fn a_launched_scheduler_runs_once_wherever_its_extension_was_created() {
    let (group, mut client) = with_jobs("launchers");
    // Its scheduler comes while the database is closed.
    crash(&group, 3);
    group.start(3);
    let mut port = 0;
    for turn in 0..3 {
        let (here, other) = (next_place(&group, &mut client, port), [2, 3, 1][turn]);
        port = here.port;
        let drained = Vec::from_iter(
            group
                .servers
                .iter()
                .filter(|server| server.port != here.port),
        );
        drained
            .into_iter()
            .for_each(|server| drain(&group, server.number, "off"));
        group.await_online(other);
        group.execute(2, &format!("ALTER DATABASE app SET LEADER NUMBER {other}"));
        let count = number(&mut client, "SELECT count(*) FROM runs");
        await_any(
            &mut client,
            &format!("(SELECT count(*) FROM runs) / ({count} + 10)"),
        );
        assert_eq!(
            number(&mut client, NEWEST),
            i64::from(port),
            "the lead has moved, and it has not"
        );
        if turn < 2 {
            drain(&group, here.number, "on");
        }
    }
    let turns = "SELECT count(*) FROM (SELECT port, lag(port) OVER (ORDER BY pg_xact_commit_timestamp(xmin)) FROM runs) r WHERE port <> lag";
    assert_eq!(
        number(&mut client, turns),
        2,
        "no run follows one of a successor"
    );
    for server in &group.servers {
        server.stop(StopMode::Fast).expect("stop");
    }
}

#[test]
fn a_scheduler_repeats_no_time_that_a_faster_clock_has_shown() {
    let (group, mut client) = with_jobs("launchers-clock");
    run(
        &mut client,
        "ALTER TABLE runs ADD at timestamptz DEFAULT clock_timestamp()",
    );
    let fast = &group.servers[2];
    fast.stop(StopMode::Fast).expect("stop");
    super::commit_times::start_ahead(&group, 3, 4);
    for member in [1, 2] {
        drain(&group, member, "on");
    }
    await_any(&mut client, &format!("(({NEWEST}) = {})::int4", fast.port));
    let since = number(&mut client, "SELECT max(nth) FROM runs");
    drain(&group, 1, "off");
    drain(&group, 3, "on");
    next_place(&group, &mut client, fast.port);
    let fall = format!(
        "SELECT max(earlier - at) < '1s' FROM (SELECT at, lag(at) OVER (ORDER BY nth) AS earlier FROM runs WHERE nth >= {since}) r"
    );
    assert_eq!(text(&mut client, &fall), "true");
}
