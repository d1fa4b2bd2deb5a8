//! The verdict on a history: adya's, and that of `real_time.rs`.

use crate::level::Level;
use crate::real_time;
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
pub fn judge(history: &Path, level: Level) -> Verdict {
    let of_models = check(history, level.promised());
    if !level.is_linearizable() {
        return of_models;
    }
    let text = std::fs::read_to_string(history).expect("read the history");
    let stale = real_time::stale_reads(&text);
    let Some(first) = stale.first() else {
        return of_models;
    };
    let report = format!("{} reads are stale. First, {first}", stale.len());
    Verdict::Wrong(match of_models {
        Verdict::Right => report,
        Verdict::Wrong(cycles) => format!("{report}\n{cycles}"),
    })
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
