//! A scheduler that its launcher starts only once runs on one member, and moves only if it must.

use super::{await_any, connect, crash, number, run, whole};
use crate::support::{TestGroup, bin_dir};
use postgres_r::local_group::server::StopMode;
use std::path::Path;
use std::process::Command;

/// Builds `launcher.c` as the extension `jobs` in a folder. Returns the lines that load it.
fn install(folder: &Path) -> String {
    let library = folder.join("jobs").display().to_string();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/group/one_server/launcher.c");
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

#[test]
fn a_launched_scheduler_runs_once_wherever_its_extension_was_created() {
    let group = whole("launchers", 3, "track_commit_timestamp = on\n", "");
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
    // Its scheduler comes while the database is closed.
    crash(&group, 3);
    group.start(3);
    let mut places = Vec::new();
    for turn in 0..3 {
        let newest = "SELECT coalesce((SELECT port FROM runs ORDER BY nth DESC LIMIT 1), 0)";
        let former = places.last().copied().unwrap_or(0);
        await_any(
            &mut client,
            &format!("(({newest}) NOT IN (0, {former}))::int4"),
        );
        let port = number(&mut client, newest);
        places.push(port);
        let here = group
            .servers
            .iter()
            .find(|server| i64::from(server.port) == port);
        let (here, other) = (here.expect("a member"), [2, 3, 1][turn]);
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
            number(&mut client, newest),
            port,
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
