//! Libraries that tests compile for their servers.

use local_group::Server;
use local_group::server::StopMode;
use std::path::{Path, PathBuf};
use std::process::Command;
use support::{TestGroup, bin_dir};

/// Compiles C with the server's headers.
pub fn compile(group: &TestGroup, name: &str, text: &str) -> PathBuf {
    let config = Command::new(bin_dir().join("pg_config"))
        .arg("--includedir-server")
        .output();
    let headers = String::from_utf8(config.expect("pg_config").stdout).expect("a path");
    let [source, library] = ["c", "so"].map(|kind| group.dir.join(name).with_extension(kind));
    std::fs::write(&source, text).expect("write");
    let compiled = Command::new("cc")
        .args([
            "-shared",
            "-fPIC",
            "-Wall",
            "-Werror",
            "-I",
            headers.trim(),
            "-o",
        ])
        .args([&library, &source])
        .status();
    assert!(compiled.expect("cc").success());
    library
}

/// Restarts a server with these options, and with a library in place of functions of the system.
pub fn restart_with(server: &Server, library: &Path, options: &str) {
    server.stop(StopMode::Fast).expect("stop");
    let mut start = server.program("pg_ctl");
    start
        .env("LD_PRELOAD", library)
        .args(["start", "-s", "-o", options, "-D"]);
    start.arg(&server.data).arg("-l").arg(&server.log);
    assert!(start.status().expect("pg_ctl").success());
}
