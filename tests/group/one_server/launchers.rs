//! A scheduler that its launcher starts only once runs on the leader, and moves with the lead.

use super::{await_any, connect, crash, number, run, whole};
use crate::support::bin_dir;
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
    let script = "CREATE TABLE runs (port int4)";
    std::fs::write(extension.join("jobs--1.sql"), script).expect("a file");
    format!(
        "shared_preload_libraries = '{library}'\nextension_control_path = '$system:{}'\n\
         replication_singleton_workers = 'jobs, scheduler'\n",
        folder.display()
    )
}

#[test]
fn a_launched_scheduler_runs_once_wherever_its_extension_was_created() {
    let group = whole("launchers", 3, "", "");
    let configuration = install(&group.dir);
    for server in &group.servers {
        server.configure(&configuration).expect("configure");
        server.stop(StopMode::Fast).expect("stop");
        group.start(server.number);
    }
    let lead = |member: usize| {
        group.execute(2, &format!("ALTER DATABASE app SET LEADER NUMBER {member}"));
    };
    lead(1);
    let mut client = connect(&group, 2, "postgres");
    run(&mut client, "CREATE EXTENSION jobs");
    // Its scheduler comes while the database is closed.
    crash(&group, 3);
    group.start(3);
    for leader in [1, 3, 1] {
        lead(leader);
        let port = group.member(leader).expect("member").port;
        let runs = format!("SELECT count(*) FROM runs WHERE port = {port}");
        await_any(&mut client, &runs);
        // The lock waits for a last commit of the former leader that is still under way.
        run(&mut client, "BEGIN; LOCK runs; DELETE FROM runs; COMMIT");
        await_any(&mut client, &format!("({runs}) / 10"));
        let of_others = format!("SELECT count(*) FROM runs WHERE port <> {port}");
        assert_eq!(number(&mut client, &of_others), 0);
    }
    for server in &group.servers {
        server.stop(StopMode::Fast).expect("stop");
    }
}
