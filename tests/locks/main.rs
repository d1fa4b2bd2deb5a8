//! Locks, verdicts, sequences and read leases of a whole group, from one seed. See `README.md`.

mod changeset;
mod check;
mod deputies;
mod limits;
mod member;
mod reference;
mod session;
mod verdicts;
mod world;

use check::Counts;
use world::{Plant, World};

fn number(name: &str) -> Option<u64> {
    Some(std::env::var(name).ok()?.parse().expect("a number"))
}

#[test]
fn seeds() {
    let (first, count) = match number("SEED") {
        Some(seed) => (seed, 1),
        None => (
            number("FIRST").unwrap_or(0),
            number("LOCK_SEEDS").unwrap_or(300),
        ),
    };
    let mut all = Counts::new();
    for seed in first..first + count {
        let counts = World::run(seed, None).unwrap_or_else(|why| panic!("SEED={seed}: {why}"));
        counts
            .into_iter()
            .for_each(|(what, n)| *all.entry(what).or_default() += n);
    }
    println!("{all:#?}");
    let wanted = [
        "commit",
        "deadlock",
        "again",
        "busy",
        "cancel",
        "fenced",
        "ended",
        "expel",
        "revoke",
        "move",
        "leave",
        "return",
        "yield",
        "job done",
        "job failed",
        "deputy dismissed",
        "local deadlock",
        "overflow",
        "early lock",
        "early bar",
        "early value",
        "serial key",
        "skipped",
        "given back",
        "put back",
        "withdrawn",
        "value",
        "leased read",
        "relayed",
        "conflict",
        "pinned",
        "decision",
        "pins without locks",
    ];
    for what in wanted.into_iter().filter(|_| count >= 100) {
        assert!(all.contains_key(what), "no seed has \"{what}\"");
    }
}

#[test]
fn plants_are_caught() {
    for (plant, symptom) in [
        (Plant::IgnoresGid, "does not see"),
        (Plant::ReleasesWithoutGid, "does not see"),
        (Plant::NoFence, "lost update"),
        (Plant::NoTimer, "advisory"),
        (Plant::NoAnnouncement, "both hold"),
        (Plant::NoSearch, "no rest"),
        (Plant::EarlyAcknowledgement, "stale read"),
        (Plant::SlowClock, "stale read"),
        (Plant::ValuesWithoutLease, "goes back"),
        (Plant::TrustsPrepared, "wrong verdict"),
        (Plant::TrustsExpelled, "wrong verdict"),
        (Plant::TrustsTwins, "wrong verdict"),
        (Plant::IgnoresEarlyGid, "does not see"),
        (Plant::KeepsEarly, "false deadlock"),
    ] {
        let shows = |seed| World::run(seed, Some(plant)).is_err_and(|why| why.contains(symptom));
        assert!((0..600).any(shows), "{plant:?} is not caught");
    }
}
