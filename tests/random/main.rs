//! Seeded random statements on a group. Speaks TAP. See `README.md`.

mod away;
#[path = "../isolation/session.rs"]
mod background;
mod concurrent;
mod databases;
mod differential;
mod evaluation;
mod members;
mod outage;
mod overlap;
mod scripts;
mod stored;

use std::time::{Duration, Instant};
use support::links::Links;
use support::wanted;

/// Runs the part of this suite whose name follows.
const COMMAND: &str = "cargo test --test random --";
/// The member that has the lead and all locks, unless `PGR_ON_LEADER` is set.
const HOME: usize = 1;
/// A run with so many writes has some that borrow their tables.
const WRITES_FOR_LOAN: u64 = 100;

fn main() {
    let is_wanted = wanted::names();
    let mut tap = Tap::default();
    if let Some(round_trip) = number("ROUND_TRIP") {
        let Some(links) = Links::lay() else {
            return println!("1..0 # SKIP only root can delay the network");
        };
        links.delay_all(Duration::from_millis(round_trip));
    }
    if is_wanted("concurrent") {
        concurrent::test(&mut tap);
    }
    if is_wanted("coverage") {
        differential::coverage::test(&mut tap);
    }
    if is_wanted("databases") {
        databases::test(&mut tap);
    }
    if is_wanted("differential") {
        differential::test(&mut tap);
    }
    if is_wanted("evaluation") {
        evaluation::test(&mut tap);
    }
    if is_wanted("overlap") {
        overlap::test(&mut tap);
    }
    println!("1..{}", tap.tests);
    assert_eq!(tap.failed, 0, "of {} tests", tap.tests);
}

/// The result of a query of [`away::row_trips`].
fn trips(rows: &[String]) -> i64 {
    rows.concat().parse().expect("a number of round trips")
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name)
        .ok()
        .map(|v| v.parse().unwrap_or_else(|_| panic!("{name} is a number")))
}

/// Seeds from SEED on: as many as SEEDS says, or as begin within DURATION seconds.
fn seeds(default: u64) -> impl Iterator<Item = u64> {
    let (first, duration, start) = (number("SEED"), number("DURATION"), Instant::now());
    let count = number("SEEDS").unwrap_or(match (duration, first) {
        (Some(_), _) => u64::MAX,
        (None, Some(_)) => 1,
        (None, None) => default,
    });
    (first.unwrap_or(1)..)
        .take(count as usize)
        .take_while(move |_| duration.is_none_or(|d| start.elapsed().as_secs() < d))
}

/// Prints and counts results.
#[derive(Default)]
struct Tap {
    tests: usize,
    failed: usize,
}

impl Tap {
    fn pass(&mut self, name: &str) {
        self.tests += 1;
        println!("ok {} - {name}", self.tests);
    }

    fn fail(&mut self, name: &str, why: &str) {
        self.tests += 1;
        self.failed += 1;
        println!("not ok {} - {name}", self.tests);
        comment(why);
    }

    /// Tests that a run was away from its locks, and that it has used loans unless it was short.
    fn away_with_loans(&mut self, run: &str, writes: away::Writes) {
        self.away(run, writes);
        let name = format!("{run}, with loans");
        if writes.has_borrowed {
            self.pass(&name);
        } else if writes.all >= WRITES_FOR_LOAN {
            self.fail(&name, "no loan was used");
        }
    }

    /// Tests that the writes of a run were away from their locks.
    fn away(&mut self, run: &str, writes: away::Writes) {
        let name = format!("{run}, away from the locks");
        match writes.check() {
            Ok(directive) => self.pass(&format!("{name} # {directive}")),
            Err(why) => self.fail(&name, &why),
        }
    }
}

fn show(text: &str) {
    if std::env::var_os("SHOW").is_some() {
        comment(text);
    }
}

fn comment(text: &str) {
    text.lines().for_each(|line| println!("# {line}"));
}
