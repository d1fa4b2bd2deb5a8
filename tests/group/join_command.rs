//! `pgr join --from` says what is wrong, and early.

use crate::support::{TestGroup, bin_dir, group};
use std::process::Command;

/// Joins from member 1, and stops the copy again. Returns whether that succeeded, and all output.
fn join(group: &TestGroup, folder: &str, listen: &str) -> (bool, String) {
    let source = group.member(1).expect("member");
    let output = Command::new(bin_dir().join("pgr"))
        .args(["join", "--from", &source.url("app"), "--listen", listen])
        .args(["--port", &(source.port + 1).to_string(), "-D"])
        .arg(group.dir.join(folder))
        .output()
        .expect("pgr");
    // It may never have started.
    let _ = source.run(
        "stopping",
        "pg_ctl",
        &["stop", "-D", folder, "-m", "immediate"],
    );
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), text)
}

#[test]
fn a_join_ends_with_the_cause() {
    let group = group("join-command", 1, "");
    let source = group.member(1).expect("member");
    let free = format!("127.0.0.2:{}", source.port + 2);
    let assert_refused = |listen: &str, cause: &str| {
        let (succeeded, text) = join(&group, "refused", listen);
        assert!(!succeeded && text.contains(cause), "{listen}: {text}");
        assert!(!group.dir.join("refused").exists(), "{listen}");
    };
    assert_refused("127.0.0.2", "has no port");
    assert_refused(&format!("127.0.0.1:{}", source.port), "in use");
    let (inside, outside) = (source.data.join("postgresql.conf"), group.dir.join("moved"));
    std::fs::rename(&inside, &outside).expect("rename");
    assert_refused(&free, "postgresql.conf");
    std::fs::rename(&outside, &inside).expect("rename");

    let file = group.dir.join("secret");
    let secret = std::fs::read(&file).expect("the secret");
    std::fs::write(&file, "short").expect("write");
    let (succeeded, text) = join(&group, "failed", &free);
    assert!(!succeeded && text.contains("secret"), "{text}");
    std::fs::write(&file, secret).expect("write");

    let (succeeded, text) = join(&group, "joined", &free);
    assert!(succeeded && text.contains("listen_addresses"), "{text}");
}
