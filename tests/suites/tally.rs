//! Counts the tests in the output of a suite. A test that can't run does not count as passed.

use crate::table::Format;
use std::collections::{BTreeMap, BTreeSet};

/// What a server says that was built as it ships. Tests that hold it at a point can't run there.
const NO_INJECTION_POINTS: &str = "njection points are not supported by this build";

#[derive(Default, PartialEq, Debug)]
pub struct Tally {
    pub passed: usize,
    pub failed: Vec<String>,
    /// Each with its reason.
    pub skipped: Vec<(String, String)>,
}

impl Tally {
    /// `has_succeeded` tells the exit status of the suite.
    pub fn of(format: Format, log: &str, mut has_succeeded: bool) -> Tally {
        let mut tally = Tally::default();
        match format {
            Format::Cargo => has_succeeded |= tally.read_cargo(log),
            Format::Tap => log.lines().for_each(|line| tally.read_tap(line)),
            Format::Status => tally.passed = has_succeeded.into(),
        }
        for skip in log.lines().filter_map(|line| line.strip_prefix("SKIPPED ")) {
            let (test, reason) = skip.split_once(": ").unwrap_or((skip, ""));
            tally.skip(test, reason);
        }
        if tally.failed.is_empty() && !has_succeeded {
            tally.failed.push("its command".into());
        } else if tally == Tally::default() {
            tally.failed.push("it has no tests".into());
        }
        tally
    }

    fn skip(&mut self, test: &str, reason: &str) {
        self.skipped.push((test.into(), reason.into()));
    }

    fn read_tap(&mut self, line: &str) {
        let name = |rest: &str| {
            let rest = rest.trim_start_matches(|c: char| c.is_ascii_digit() || c == ' ');
            let rest = rest.trim_start_matches(['-', '+', ' ']);
            rest.split(" #").next().unwrap_or(rest).trim().to_owned()
        };
        if let Some(rest) = line.strip_prefix("not ok ") {
            self.failed.push(name(rest));
        } else if let Some(rest) = line.strip_prefix("ok ") {
            match (rest.split_once(" # SKIP")).or_else(|| rest.split_once(" # skip")) {
                Some((_, reason)) => self.skip(&name(rest), reason.trim()),
                None => self.passed += 1,
            }
        }
    }

    /// The harness of Rust can't skip a test that has begun. So a test that can't run, or only in
    /// part, prints "skipped: REASON" and ends. Returns whether skips explain the exit status.
    fn read_cargo(&mut self, log: &str) -> bool {
        let (mut test, mut in_failures, mut is_explained) = ("", false, false);
        let (mut skipped, mut unsupported) = (BTreeSet::new(), BTreeSet::new());
        let (mut failed, mut with_incidents) = (Vec::new(), BTreeSet::new());
        for mut line in log.lines() {
            if let Some((name, rest)) =
                (line.strip_prefix("test ")).and_then(|l| l.split_once(" ... "))
            {
                (test, line) = (name, rest);
                if let Some(reason) = line.strip_prefix("ignored") {
                    self.skip(test, reason.strip_prefix(", ").unwrap_or("ignored"));
                }
            }
            if let Some(name) =
                (line.strip_prefix("---- ")).and_then(|l| l.strip_suffix(" stdout ----"))
            {
                test = name;
            } else if line == "failures:" {
                // The last list of that name has the names of the failed tests.
                (in_failures, failed) = (true, Vec::new());
            } else if let Some(counts) = line.strip_prefix("test result: ") {
                let count = |nth| counts.split(' ').nth(nth).and_then(|n| n.parse().ok());
                self.passed += count(1).unwrap_or(0usize).saturating_sub(skipped.len());
                failed.resize(count(3).unwrap_or(0), "a test");
                for test in failed.drain(..) {
                    match unsupported.contains(test) && !with_incidents.contains(test) {
                        true => self.skip(test, "the server has no injection points"),
                        false => self.failed.push(test.into()),
                    }
                }
                is_explained = !unsupported.is_empty();
                (in_failures, skipped, unsupported) = Default::default();
            } else if in_failures {
                unsupported.extend(line.contains(NO_INJECTION_POINTS).then_some(test));
                with_incidents.extend(line.starts_with("undeclared in ").then_some(test));
                failed.extend(line.strip_prefix("    "));
            } else if let Some(reason) = line.strip_prefix("skipped: ")
                && skipped.insert(test)
            {
                self.skip(test, reason);
            }
        }
        is_explained
    }
}

/// How many tests have had the defaults, and how many have not, by the lines that `support` has
/// written for their groups. A group of the thread `main` serves all `tests`.
pub fn modes(lines: &str, tests: usize) -> (usize, usize) {
    let mut has_defaults = BTreeMap::new();
    for (has_them, test) in lines.lines().filter_map(|line| line.split_once(' ')) {
        *has_defaults.entry(test).or_insert(true) &= has_them == "true";
    }
    let count = |wanted| {
        let those = has_defaults.iter().filter(|(_, has)| **has == wanted);
        those
            .map(|(test, _)| if *test == "main" { tests } else { 1 })
            .sum()
    };
    (count(true), count(false))
}

/// The lines of a log that are most likely to say why it has failed.
pub fn excerpt(log: &str) -> String {
    // Tests that pass may have panicked on purpose.
    let mut is_hidden = false;
    let lines = Vec::from_iter(log.lines().filter(|line| {
        is_hidden |= *line == "successes:";
        is_hidden &= *line != "failures:" && !line.starts_with("test result:");
        !is_hidden
    }));
    let is_alarm = |line: &&str| {
        line.contains("panicked")
            || ["not ok", "error", "undeclared"]
                .iter()
                .any(|w| line.starts_with(w))
    };
    let alarms = (0..lines.len()).filter(|at| is_alarm(&lines[*at]));
    let shown = alarms.take(6).flat_map(|at| at..lines.len().min(at + 6));
    let shown = BTreeSet::from_iter(shown.chain(lines.len().saturating_sub(10)..lines.len()));
    String::from_iter(
        shown
            .into_iter()
            .map(|at| format!("   {:.400}\n", lines[at])),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally(passed: usize, failed: &[&str], skipped: &[(&str, &str)]) -> Tally {
        Tally {
            passed,
            failed: Vec::from_iter(failed.iter().map(|test| (*test).into())),
            skipped: Vec::from_iter(skipped.iter().map(|(a, b)| ((*a).into(), (*b).into()))),
        }
    }

    #[test]
    fn ignored_and_skipped_tests_are_named_once_and_a_failed_one_is_not() {
        let log = "test slow ... ignored, minutes
test disks::full ... ok
test rows ... ok
test broken ... FAILED

successes:

---- disks::full stdout ----
skipped: no loop device
skipped: no loop device

failures:

---- broken stdout ----
skipped: only poll was tested
    a detail

failures:
    broken

test result: FAILED. 2 passed; 1 failed; 1 ignored; 0 measured; 0 filtered out";
        let skipped = [("slow", "minutes"), ("disks::full", "no loop device")];
        assert_eq!(
            Tally::of(Format::Cargo, log, false),
            tally(1, &["broken"], &skipped)
        );
    }

    #[test]
    fn a_skip_is_found_in_output_that_was_not_captured() {
        let log = "test cuts ... skipped: it needs root
ok
test levels ... ok
test result: ok. 2 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out";
        let skipped = [("cuts", "it needs root")];
        assert_eq!(Tally::of(Format::Cargo, log, true), tally(1, &[], &skipped));
    }

    #[test]
    fn a_skip_in_tap_is_named() {
        let log = "ok 1 - skip-locked # 3 runs
ok 2 - jdbc # SKIP it is not installed
not ok 3 - node
ok - Barman # SKIP no pip";
        let skipped = [("jdbc", "it is not installed"), ("Barman", "no pip")];
        assert_eq!(
            Tally::of(Format::Tap, log, false),
            tally(1, &["node"], &skipped)
        );
    }

    #[test]
    fn a_suite_fails_without_tests_or_with_an_error_after_them() {
        assert_eq!(Tally::of(Format::Tap, "", true).failed.len(), 1);
        assert_eq!(Tally::of(Format::Tap, "ok 1 - a", false).failed.len(), 1);
        let skipped = [("licences", "it needs cargo-deny")];
        let log = "SKIPPED licences: it needs cargo-deny";
        assert_eq!(
            Tally::of(Format::Status, log, true),
            tally(1, &[], &skipped)
        );
    }

    #[test]
    fn only_the_tests_that_miss_injection_points_are_skipped_for_that() {
        let log = "failures:
---- held stdout ----
ERROR: Injection points are not supported by this build
---- broken stdout ----
members differ
---- crashed stdout ----
ERROR: Injection points are not supported by this build
undeclared in m2.log: a bug: terminated by signal 11
failures:
    broken
    crashed
    held
test result: FAILED. 0 passed; 3 failed; 0 ignored";
        let skipped = [("held", "the server has no injection points")];
        assert_eq!(
            Tally::of(Format::Cargo, log, false),
            tally(0, &["broken", "crashed"], &skipped)
        );
    }

    #[test]
    fn one_group_without_the_defaults_counts_for_its_whole_test() {
        assert_eq!(modes("true a\nfalse a\ntrue b\n", 9), (1, 1));
        assert_eq!(modes("true main\ntrue main\n", 9), (9, 0));
    }
}
