//! A folder of `src` is a layer, and uses only those below it.

mod circles;

use std::path::{Path, PathBuf};

/// From the bottom up: those of `src/core`, and then those of the server's library. The compiler
/// keeps the order between the crates.
const LAYERS: &[&str] = &[
    "ids",
    "codec",
    "limits",
    "bounds",
    "release",
    "group_state",
    "sequence",
    "column_version",
    "writeset",
    "row",
    "changeset",
    "xact_log",
    "gcs",
    "transport",
    "locks",
    "datadir",
    "failover",
    "shmem",
    "session",
    "past",
    "certifier",
    "coordinator",
    "health",
    "moving",
    "replica",
    "runtime",
    "pg",
    "process",
    "capture",
    "worker",
    "member",
    "commands",
    "utility",
    "upgrade",
    "apply",
    "hooks",
];

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).expect("a folder");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths
        .flat_map(|path| {
            if path.is_dir() {
                files(&path)
            } else {
                vec![path]
            }
        })
        .filter(|path| path.extension().is_some_and(|e| e == "rs"))
        .collect()
}

fn source() -> PathBuf {
    support::checkout().join("src")
}

/// Whether the file with this name below `src` has only tests.
fn is_test(name: &Path) -> bool {
    name.components().any(|c| c.as_os_str() == "tests")
        || name.to_str().is_some_and(|n| n.ends_with("tests.rs"))
}

/// The text of a file without its tests and comments.
fn code(text: &str) -> String {
    let code = text.split("mod tests {").next().unwrap_or_default();
    let code: Vec<&str> = code
        .lines()
        .map(|line| line.split("//").next().unwrap_or_default())
        .collect();
    code.join("\n")
}

/// Names that follow `crate::` in code that is no test's, also in braces.
fn uses(text: &str) -> Vec<String> {
    let code = code(text);
    let after = code.split("crate::").skip(1);
    let names = after.flat_map(|rest| {
        let end = if rest.starts_with('{') { '}' } else { ':' };
        let list = rest.split([end, ';', ')', ' ']).next().unwrap_or_default();
        let list = list.trim_start_matches('{').split(',');
        list.map(|name| {
            name.split("::")
                .next()
                .unwrap_or_default()
                .trim()
                .to_owned()
        })
        .collect::<Vec<_>>()
    });
    names.collect()
}

#[test]
fn no_layer_uses_one_above_it() {
    let source = source();
    let height = |layer: &str| LAYERS.iter().position(|l| *l == layer);
    let (mut wrong, mut seen) = (Vec::new(), 0);
    for path in files(&source) {
        let name = path.strip_prefix(&source).expect("below it");
        let within = name.strip_prefix("core").unwrap_or(name);
        let layer = within.components().next().expect("a name");
        let layer = layer.as_os_str().to_str().expect("UTF-8");
        let layer = layer.trim_end_matches(".rs");
        if ["pgr", "lib"].contains(&layer) || is_test(name) {
            continue;
        }
        let mine = height(layer).unwrap_or_else(|| panic!("{layer} has no place among the layers"));
        let text = std::fs::read_to_string(&path).expect("UTF-8");
        for used in uses(&text) {
            seen += 1;
            if height(&used).is_some_and(|h| h > mine) {
                wrong.push(format!("{} uses {used}", name.display()));
            }
        }
    }
    assert!(
        seen > 500,
        "{seen}: the source is not read as it is written"
    );
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn only_two_folders_know_of_the_past() {
    let source = source();
    let mut wrong = Vec::new();
    for path in files(&source) {
        let name = path.strip_prefix(&source).expect("below it");
        let is_in = |folders: &[&str]| folders.iter().any(|folder| name.starts_with(folder));
        if is_test(name) || is_in(&["core/past", "upgrade"]) {
            continue;
        }
        let text = std::fs::read_to_string(&path).expect("UTF-8");
        if code(&text).contains("past::") && !is_in(&["core/certifier", "core/coordinator"]) {
            wrong.push(format!("{} uses past", name.display()));
        }
        let comments = text
            .lines()
            .filter_map(|line| Some(line.split_once("//")?.1));
        let names_old = |line: &&str| (1..=5).any(|minor| line.contains(&format!(" 0.{minor}.0")));
        wrong.extend(
            comments
                .filter(names_old)
                .map(|line| format!("{}:{line}", name.display())),
        );
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
