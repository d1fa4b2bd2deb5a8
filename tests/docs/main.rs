//! The project's pages lead somewhere: their links, and the files and tests that they name. And
//! the manual describes the present release.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

fn pages(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        let name = path
            .file_name()
            .and_then(|n| n.to_str())
            .unwrap_or_default();
        if path.is_dir() && !matches!(name, "build" | "target" | ".git") {
            pages(&path, found);
        } else if path.extension().is_some_and(|e| e == "md") {
            found.push(path);
        }
    }
}

/// Lines outside of code.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut code = false;
    text.lines().filter(move |line| {
        let fence = line.trim_start().starts_with("```");
        code ^= fence;
        !code && !fence
    })
}

/// Names of headings in links, as GitHub and mdBook make them.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = prose(text).filter(|line| line.starts_with('#'));
    let name = |heading: &str| {
        let heading = heading.trim_start_matches('#').trim().to_lowercase();
        heading
            .chars()
            .filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'))
            .map(|c| if c == ' ' { '-' } else { c })
            .collect()
    };
    headings.map(name).collect()
}

fn links(text: &str) -> Vec<String> {
    let parts = prose(text).flat_map(|line| line.split("](").skip(1));
    let targets = parts.filter_map(|rest| rest.split(')').next());
    targets.map(str::to_owned).collect()
}

#[test]
fn links_lead_to_pages_and_headings_that_are_there() {
    let root = support::checkout();
    let (mut all, mut wrong, mut count) = (Vec::new(), Vec::new(), 0);
    pages(&root, &mut all);
    for page in &all {
        let text = std::fs::read_to_string(page).expect("UTF-8");
        for link in links(&text).into_iter().filter(|l| !l.contains("://")) {
            count += 1;
            let (file, heading) = link.split_once('#').unwrap_or((&link, ""));
            let target = if file.is_empty() {
                page.clone()
            } else {
                page.parent().expect("a folder").join(file)
            };
            let is_there = target.exists()
                && (heading.is_empty()
                    || std::fs::read_to_string(&target)
                        .is_ok_and(|text| anchors(&text).contains(heading)));
            if !is_there {
                wrong.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(
        count > 40,
        "{count} links: the pages are not read as they are written"
    );
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Whether a name such as `tests/group/crash.rs::some_test` is that of a file, or of a test in it.
fn is_in_source(root: &Path, name: &str) -> bool {
    match name.split_once("::") {
        None => root.join(name).exists(),
        Some((file, test)) => std::fs::read_to_string(root.join(file)).is_ok_and(|text| {
            let lines = Vec::from_iter(text.lines().map(str::trim));
            (lines.windows(2)).any(|two| two == ["#[test]", &format!("fn {test}() {{")])
        }),
    }
}

#[test]
fn the_files_and_tests_that_pages_name_as_evidence_are_there() {
    let root = support::checkout();
    for page in ["ARCHITECTURE.md", "tests/GUARANTEES.md"] {
        let text = std::fs::read_to_string(root.join(page)).expect(page);
        let code = prose(&text).flat_map(|line| line.split('`').skip(1).step_by(2));
        let names =
            Vec::from_iter(code.filter(|c| c.starts_with("src/") || c.starts_with("tests/")));
        assert!(names.len() > 20, "{page} names only {names:?}");
        let missing = Vec::from_iter(names.iter().filter(|name| !is_in_source(&root, name)));
        assert!(missing.is_empty(), "{page}: {missing:#?}");
    }
}

#[test]
fn make_test_runs_each_test_of_groups_that_a_guarantee_names() {
    let root = support::checkout();
    let read = |file| std::fs::read_to_string(root.join(file)).expect(file);
    let as_evidence = |test: &str| {
        let (module, name) = test.rsplit_once("::").expect("a module and a test");
        format!("tests/group/{}.rs::{name}", module.replace("::", "/"))
    };
    let first = read("tests/group/first.txt");
    let first = Vec::from_iter(
        first
            .lines()
            .filter(|l| !l.starts_with('#'))
            .map(as_evidence),
    );
    // The harness would pass over a name that no test has.
    let unknown = Vec::from_iter(first.iter().filter(|name| !is_in_source(&root, name)));
    assert!(unknown.is_empty(), "{unknown:#?}");
    let guarantees = read("tests/GUARANTEES.md");
    let named = guarantees
        .split('`')
        .filter(|c| c.starts_with("tests/group/"));
    let missing = Vec::from_iter(named.filter(|name| !first.iter().any(|test| test == name)));
    assert!(missing.is_empty(), "not in first.txt: {missing:#?}");
}

#[test]
fn the_book_has_every_page() {
    let docs = support::checkout().join("docs");
    let summary = std::fs::read_to_string(docs.join("SUMMARY.md")).expect("the contents");
    let listed = Vec::from_iter(links(&summary).iter().map(|link| docs.join(link)));
    let mut all = Vec::new();
    pages(&docs, &mut all);
    all.retain(|page| !listed.contains(page) && !page.ends_with("SUMMARY.md"));
    assert!(all.is_empty(), "not in SUMMARY.md: {all:#?}");
}

#[test]
fn only_upgrades_older_modes_and_measurements_name_earlier_releases() {
    let root = support::checkout();
    let commits = std::fs::read_to_string(root.join("tests/released/commits")).expect("releases");
    let releases = Vec::from_iter(commits.lines().filter_map(|l| l.split(' ').next()));
    let names_one = |page: &PathBuf| {
        let text = std::fs::read_to_string(page).expect("UTF-8");
        text.split(|c: char| !c.is_ascii_digit() && c != '.')
            .any(|number| releases.contains(&number.trim_matches('.')))
    };
    let mut all = Vec::new();
    pages(&root.join("docs"), &mut all);
    all.retain(names_one);
    all.sort();
    let wanted = ["benchmarks.md", "upgrades.md"];
    assert_eq!(all, wanted.map(|page| root.join("docs").join(page)));
}
