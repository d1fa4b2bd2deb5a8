//! The end of a run's output: each suite's time and commit, skips, failures, and the sum.

use crate::record::Record;
use crate::table::{Format, Suite};
use crate::tally::{self, Tally};

#[derive(Default)]
struct Sum {
    passed: usize,
    failed: usize,
    skipped: usize,
    with_defaults: usize,
    with_others: usize,
    skips: String,
    failures: Vec<String>,
}

impl Sum {
    fn fail(&mut self, tests: usize, text: String) {
        self.failed += tests;
        self.failures.push(format!("FAILED {text}"));
    }

    fn add_skips(&mut self, suite: &Suite, tally: &Tally, expected: Option<&str>) {
        for (test, reason) in &tally.skipped {
            let name = &suite.name;
            if expected.is_none_or(|list| is_listed(list, suite.row, test)) {
                self.skipped += 1;
                self.skips += &format!("SKIPPED {name}: {test}: {reason}\n");
            } else {
                self.fail(
                    1,
                    format!("{name}: {test} was skipped, which is not expected: {reason}\n"),
                );
            }
        }
    }
}

/// In the list, `*` stands for all tests of a row.
fn is_listed(list: &str, row: &str, test: &str) -> bool {
    let mut lines = list.lines().filter_map(|line| line.split_once(' '));
    lines.any(|listed| listed == (row, test) || listed == (row, "*"))
}

/// Prints the report, and returns whether all have passed. A suite that has not run on these
/// inputs has failed. With a list of `expected_skips`, so has a test that was skipped and is not
/// there, and a run with too few groups that have the defaults.
pub fn print(
    suites: &[&Suite],
    record: &Record,
    inputs_of: impl Fn(&Suite) -> String,
    expected_skips: Option<&str>,
) -> bool {
    let mut sum = Sum::default();
    println!(
        "{:<24}{:>7}{:>7}{:>8}{:>8}  commit",
        "suite", "passed", "failed", "skipped", "seconds"
    );
    for suite in suites {
        let (name, inputs) = (&suite.name, inputs_of(suite));
        let mut runs = record.runs(name, &inputs);
        let Some(last) = runs.next() else {
            if suite.tier.is_some() {
                sum.fail(1, format!("{name}: it has not run on these files\n"));
            }
            continue;
        };
        let log = record.read(name, "log");
        let tally = Tally::of(suite.format, &log, last.exit == 0);
        let is_preparation = suite.tier.is_none() && suite.format == Format::Status;
        let passed = if is_preparation { 0 } else { tally.passed };
        let (failed, skipped) = (tally.failed.len(), tally.skipped.len());
        let remark = match runs.filter(|run| !run.has_passed).count() {
            0 => String::new(),
            count => format!(", after {count} failed run(s) on the same files"),
        };
        println!(
            "{name:<24}{passed:>7}{failed:>7}{skipped:>8}{:>8}  {}{remark}",
            last.seconds, last.commit
        );
        sum.passed += passed;
        sum.add_skips(suite, &tally, expected_skips);
        if failed > 0 {
            let tests = tally.failed.join(", ");
            sum.fail(
                failed,
                format!("{name}: {tests:.1000}\n{}", tally::excerpt(&log)),
            );
        }
        let (defaults, others) = tally::modes(&record.read(name, "modes"), passed + failed);
        sum.with_defaults += defaults;
        sum.with_others += others;
    }
    if expected_skips.is_some() && sum.with_defaults < 4 * sum.with_others {
        sum.fail(
            1,
            "fewer than four in five tests of groups have the defaults\n".into(),
        );
    }
    // Readers may see only the end. The first failure comes last: it may be the cause of others.
    sum.failures.reverse();
    print!("{}{}", sum.skips, sum.failures.concat());
    println!(
        "tests of groups: {} with the defaults, {} with bypassed locks, one database, or tables from before the start",
        sum.with_defaults, sum.with_others
    );
    println!("logs and record: {}", record.folder.display());
    println!(
        "{} passed, {} failed, {} skipped",
        sum.passed, sum.failed, sum.skipped
    );
    sum.failed == 0 && sum.passed > 0
}

#[test]
fn a_skip_that_is_not_on_the_list_fails() {
    let table = "integration test cargo 1 - - - x\ngroup tenths cargo 1 - - - x";
    let suites = crate::table::parse(table, 0).expect("a table");
    let skipped = vec![("spread::real".into(), "no daemon".into())];
    let (tally, mut sum) = (
        Tally {
            skipped,
            ..Tally::default()
        },
        Sum::default(),
    );
    for suite in &suites[..2] {
        sum.add_skips(
            suite,
            &tally,
            Some("# A comment.\nintegration spread::real\n"),
        );
    }
    assert_eq!((sum.skipped, sum.failed), (1, 1));
    assert!(sum.failures[0].starts_with("FAILED group-0: spread::real"));
}
