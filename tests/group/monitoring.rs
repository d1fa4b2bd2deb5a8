//! What Prometheus and a browser make of `pgr health`. These tests need other programs; `.ci/run`
//! installs them.

use crate::health::Health;
use std::fs::{self, File};
use std::process::Command;
use support::{TestGroup, group_with, options};

const NAME: &str = "<img src=x onerror=document.write(1)>&amp;\"</title><b>";

fn group_with_markup(name: &str) -> TestGroup {
    let mut options = options(2);
    (options.group, options.database) = (NAME.into(), "<i>app".into());
    group_with(name, options, "")
}

fn is_installed(program: &str) -> bool {
    Command::new(program).arg("--version").output().is_ok()
}

fn output(command: &mut Command) -> String {
    let output = command.output().expect("the program is installed");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into()
}

#[test]
fn prometheus_takes_the_metrics_and_the_rules() {
    if !is_installed("promtool") {
        return eprintln!("skipped: promtool is not installed");
    }
    let rules = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../scripts/postgres-r.rules.yml"
    );
    let cases = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/group/alerts.yml");
    output(Command::new("promtool").args(["check", "rules", rules]));
    output(Command::new("promtool").args(["test", "rules", cases]));

    let group = group_with_markup("prometheus");
    group.execute(1, "CREATE TABLE t ()");
    let (status, metrics) = Health::of(&group, 1).get("/metrics");
    assert_eq!(status, 200, "{metrics}");
    let file = group.dir.join("metrics");
    fs::write(&file, &metrics).expect("write");
    output(
        Command::new("promtool")
            .args(["check", "metrics"])
            .stdin(File::open(file).expect("open")),
    );
    let rules = fs::read_to_string(rules).expect("read");
    let words = rules.split(|c: char| !c.is_alphanumeric() && c != '_');
    for name in words.filter(|word| word.starts_with("postgres_r_")) {
        assert!(
            metrics.contains(&format!("\n{name}{{")),
            "{name} is not in\n{metrics}"
        );
    }
}

#[test]
fn a_browser_shows_names_as_text() {
    if !is_installed("chromium") {
        return eprintln!("skipped: Chromium is not installed");
    }
    let group = group_with_markup("browser");
    let health = Health::of(&group, 1);
    let flags = "--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking \
        --disable-component-update --disable-sync --no-proxy-server --dump-dom";
    let document = output(
        Command::new("chromium")
            .args(flags.split(' '))
            .arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
            .args(nix::unistd::geteuid().is_root().then_some("--no-sandbox"))
            .arg(format!("--user-data-dir={}/browser", group.dir.display()))
            .arg(format!("http://{}/status", health.address)),
    );
    let heading = "<h1>Postgres-R: &lt;img src=x onerror=document.write(1)&gt;&amp;amp;\"&lt;/title&gt;&lt;b&gt;</h1>";
    for part in [
        heading,
        "databases &lt;i&gt;app",
        "<td>online</td>",
        "<td>127.0.0.2:",
    ] {
        assert!(document.contains(part), "{part} is not in\n{document}");
    }
    for element in ["<img", "<b>", "<i>", "<script"] {
        assert!(!document.contains(element), "{element} is in\n{document}");
    }
}
