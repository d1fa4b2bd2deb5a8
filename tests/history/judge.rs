//! adya's opinion of a history.

use crate::level::{Consistency, Level};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

pub enum Verdict {
    Right,
    /// With the anomalies and their proofs.
    Wrong(String),
}

/// A search that finds no cycle in time leaves the verdict open, which is a failure here.
const SEARCH_MS: &str = "120000";

fn adya() -> PathBuf {
    std::env::var_os("ADYA").map_or_else(
        || support::checkout().join("build/tools/bin/adya"),
        PathBuf::from,
    )
}

/// Whether a history keeps what the level promises.
///
/// `fresh` shows all that was acknowledged. But one member may show a commit that is under way
/// before another does. So the end of a transaction that only reads binds its own session alone.
pub fn judge(history: &Path, level: Level) -> Verdict {
    if level.consistency != Consistency::Fresh {
        return check(history, level.promised());
    }
    let of_sessions = Level {
        consistency: Consistency::Eventual,
        ..level
    };
    if let wrong @ Verdict::Wrong(_) = check(history, of_sessions.promised()) {
        return wrong;
    }
    let text = std::fs::read_to_string(history).expect("read the history");
    let derived = history.with_extension("readers-last.jsonl");
    std::fs::write(&derived, readers_last(&text)).expect("write the history");
    check(&derived, level.promised())
}

/// The history in which each transaction that only reads has a session of its own, and ends last.
fn readers_last(history: &str) -> String {
    const FIRST_READER: usize = 1 << 30;
    let (mut lines, mut last) = (Vec::new(), Vec::new());
    let mut readers = BTreeMap::new();
    for (number, line) in history.lines().enumerate() {
        let fields: Vec<_> = line.splitn(5, ',').collect();
        let [_index, _time, kind, process, rest] = fields[..] else {
            panic!("the recorder does not write {line}");
        };
        if !rest.contains(r#""f":"txn""#) || rest.contains(r#"["append","#) {
            lines.push(format!("{kind},{process},{rest}"));
            continue;
        }
        let part = if kind == r#""type":"invoke""# {
            readers.insert(process, FIRST_READER + number);
            &mut lines
        } else {
            &mut last
        };
        part.push(format!(r#"{kind},"process":{},{rest}"#, readers[process]));
    }
    let numbered = lines.iter().chain(&last).enumerate();
    let numbered = numbered.map(|(index, line)| format!(r#"{{"index":{index},{line}"#));
    numbered.collect::<Vec<_>>().join("\n")
}

/// Whether a history of list-append transactions keeps all of these consistency models.
fn check(history: &Path, models: &str) -> Verdict {
    let mut command = Command::new(adya());
    command
        .args(["check", "--model", "list-append"])
        .args(["--cycle-search-timeout", SEARCH_MS])
        .args(["--consistency-models", models])
        .arg(history);
    let output = command
        .output()
        .unwrap_or_else(|e| panic!("{command:?}: {e}; scripts/history installs it"));
    let text = format!(
        "{command:?}\n{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    match output.status.code() {
        Some(0) => Verdict::Right,
        Some(1) => Verdict::Wrong(text),
        _ => panic!("there is no verdict ({}): {text}", output.status),
    }
}
