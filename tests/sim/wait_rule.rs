//! Heavyweight locks where changes are applied: certified transactions of this server wait for
//! their turn with all that they have locked, and helpers with lower GIDs need locks. Whoever is
//! asked answers by the rule of the product; the lowest GID must always get on, and no session may
//! lose its own effects but for what only a helper can put right.

use pgr_core::session::wait_rule::{Answer, answer};
use support::rng::Rng;

/// Tables, a sequence, an unlogged table.
const TABLES: usize = 4;
const SEQUENCE: usize = TABLES;
const UNLOGGED: usize = TABLES + 1;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Lock {
    None,
    Read,
    Write,
    Exclusive,
}

#[derive(Clone, Debug)]
struct Transaction {
    locks: [Lock; UNLOGGED + 1],
    /// A session here has it, and waits for its turn.
    is_here: bool,
    has_local_effects: bool,
    gave_back: bool,
}

type Rule = fn(bool, bool, bool) -> Answer;

/// What certification looks at: writes and TRUNCATE of tables. Sequences have an order of their
/// own.
fn certified_conflict(a: &Transaction, b: &Transaction) -> bool {
    (0..TABLES).any(|t| {
        let (a, b) = (a.locks[t], b.locks[t]);
        a.min(b) >= Lock::Write && a.max(b) == Lock::Exclusive
    })
}

/// Transactions that passed, in the order of their GIDs, all of them under way at a time.
fn passed(rng: &mut Rng) -> Vec<Transaction> {
    let mut all: Vec<Transaction> = Vec::new();
    for _ in 0..rng.between(2, 12) {
        let mut locks = [Lock::None; UNLOGGED + 1];
        for lock in &mut locks[..TABLES] {
            *lock = rng.pick(&[
                Lock::None,
                Lock::None,
                Lock::Read,
                Lock::Write,
                Lock::Exclusive,
            ]);
        }
        locks[SEQUENCE] = rng.pick(&[
            Lock::None,
            Lock::None,
            Lock::None,
            Lock::Write,
            Lock::Exclusive,
        ]);
        locks[UNLOGGED] = rng.pick(&[Lock::None, Lock::None, Lock::Write, Lock::Exclusive]);
        let next = Transaction {
            locks,
            is_here: rng.per_mille(600),
            has_local_effects: locks[UNLOGGED] != Lock::None || rng.per_mille(500),
            gave_back: false,
        };
        if !all.iter().any(|t| certified_conflict(t, &next)) {
            all.push(next);
        }
    }
    // Those of this server have their locks at the same time.
    let here: Vec<usize> = (0..all.len()).filter(|i| all[*i].is_here).collect();
    for (n, i) in here.iter().enumerate() {
        let excludes = |j: &usize| {
            let pairs = all[*i].locks.iter().zip(&all[*j].locks);
            pairs.into_iter().any(|(a, b)| excludes(*a, *b))
        };
        if here[..n].iter().filter(|j| all[**j].is_here).any(excludes) {
            all[*i].is_here = false;
        }
    }
    all
}

fn excludes(a: Lock, b: Lock) -> bool {
    a.min(b) != Lock::None && a.max(b) == Lock::Exclusive
}

/// Commits all of them. How many were replaced, and who lost effects of its session.
fn commit_all(mut all: Vec<Transaction>, rule: Rule) -> Result<(u32, u32), String> {
    let (mut replaced, mut lost) = (0, 0);
    for gid in 0..all.len() {
        if all[gid].is_here {
            all[gid].is_here = false;
            continue;
        }
        for what in 0..=UNLOGGED {
            // What a trigger wants it can do without.
            let is_firm = what != UNLOGGED;
            // Only what it did is done again, not what it read.
            let wanted = match all[gid].locks[what] {
                Lock::Read => Lock::None,
                lock => lock,
            };
            for other in gid + 1..all.len() {
                let mut asked = 0;
                while all[other].is_here && excludes(wanted, all[other].locks[what]) {
                    asked += 1;
                    let them = &mut all[other];
                    match rule(them.gave_back, is_firm, them.has_local_effects) {
                        Answer::GivesBack => {
                            them.gave_back = true;
                            for lock in &mut them.locks[..TABLES] {
                                *lock = if *lock == Lock::Read {
                                    Lock::None
                                } else {
                                    *lock
                                };
                            }
                        }
                        Answer::Replaced => {
                            them.is_here = false;
                            replaced += 1;
                            lost += u32::from(them.has_local_effects);
                            if them.has_local_effects && what != SEQUENCE {
                                return Err(format!("{gid} took effects of {other} for {what}"));
                            }
                        }
                        Answer::Stays if !is_firm => break,
                        Answer::Stays => {}
                    }
                    if asked > 3 {
                        return Err(format!(
                            "{gid} waits for {other}, which waits for its turn: {all:?}"
                        ));
                    }
                }
            }
        }
    }
    Ok((replaced, lost))
}

/// The same seeds for every rule.
fn run(rule: Rule) -> Result<(u32, u32), String> {
    let mut sum = (0, 0);
    for seed in 0..20_000 {
        let all = passed(&mut Rng::new(seed));
        let (replaced, lost) =
            commit_all(all, rule).map_err(|why| format!("seed {seed}: {why}"))?;
        sum = (sum.0 + replaced, sum.1 + lost);
    }
    Ok(sum)
}

#[test]
fn the_lowest_gid_always_gets_on() {
    let (replaced, lost) = run(answer).unwrap_or_else(|why| panic!("{why}"));
    // Sequences that were restarted, and sessions without effects of their own that use unlogged
    // tables: nothing else.
    assert!(
        replaced > lost && lost > 0,
        "{replaced} replaced, {lost} lost"
    );
}

#[test]
fn a_session_that_keeps_what_it_read_is_seen() {
    let planted: Rule = |_, _, local_effects| {
        if local_effects {
            Answer::Stays
        } else {
            Answer::Replaced
        }
    };
    let why = run(planted).expect_err("a hang");
    assert!(why.contains("waits for its turn"), "{why}");
}
