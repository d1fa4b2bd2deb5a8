//! A small simulation of its own, of the rule on late writers (`src/core/certifier/README.md`).
//!
//! Members run the production coordinator and its knowledge of late writers over an ideal order.
//! The judge knows only true snapshots, rows and GIDs, and looks for a cycle.

mod judge;
mod member;
mod transaction;
mod world;

use world::{Counts, World};

/// A bug put in on purpose. Each takes one clause out of the rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Plant {
    None,
    ReadersDoNotStamp,
    ReadersDoNotCheck,
    ReadersStampTheLowerBound,
    ReadersDoNotWaitForVerdicts,
    ImportersDoNotStamp,
    DeferrableDoesNotStamp,
    DeferrableDoesNotCheck,
    /// The reads of a writer count only at its snapshot.
    WritersAreNotStamped,
    /// A transaction that passes is not held against the open questions.
    OpenQuestionsAreNotOvertaken,
    /// A member does not compare the reads of a late writer with earlier late writers. What
    /// writers stamp as they read would cover for that, so they don't.
    LateWritersAreNotCompared,
    ObjectionsAreIgnored,
    /// A member agrees, but never notes the writer.
    NotesAreDropped,
    /// The note of a writer ends when that passes.
    NotesEndAtTheVerdict,
    /// Stamps are lost, and the member keeps its fencing token.
    RestartKeepsTheToken,
    RestartForgetsLateWriters,
    /// A member that nobody asks goes on serving readers.
    AbsentMembersServeReaders,
    PreparedReadsCountAtPrepare,
    SchemaChangesAreNotStamped,
}

/// Returns what has happened, or the first seed with a cycle.
fn run(seeds: impl Iterator<Item = u64>, plant: Plant) -> Result<Counts, u64> {
    let mut counts = Counts::new();
    for seed in seeds {
        if !World::new(seed, plant).run(&mut counts) {
            return Err(seed);
        }
    }
    Ok(counts)
}

#[test]
fn no_history_with_late_writers_has_a_cycle() {
    let first = crate::variable("FIRST").unwrap_or(1);
    let count = crate::variable("SEEDS").unwrap_or(300) * 5;
    let counts = run(first..first + count, Plant::None).expect("this seed has a cycle");
    println!("{counts:?}");
    for what in [
        "late writer",
        "late writer beside an absent member",
        "late writer after an upgrade",
        "late writer below the floor",
        "objection",
        "failed reader",
        "uncovered reader",
        "deferred",
        "imported",
        "commit prepared",
        "schema change",
        "question in a checkpoint",
    ] {
        assert!(count < 1000 || counts.contains_key(what), "no {what}");
    }
}

#[test]
fn plants_in_the_rule_on_late_writers_are_caught() {
    // The search begins with the seed that has shown the bug before. The test prints it.
    let missed = [
        (Plant::ReadersDoNotStamp, 51),
        (Plant::ReadersDoNotCheck, 3),
        (Plant::ReadersStampTheLowerBound, 19),
        (Plant::ReadersDoNotWaitForVerdicts, 16),
        (Plant::ImportersDoNotStamp, 143),
        (Plant::DeferrableDoesNotStamp, 270),
        (Plant::DeferrableDoesNotCheck, 61),
        (Plant::WritersAreNotStamped, 3),
        (Plant::OpenQuestionsAreNotOvertaken, 8),
        (Plant::LateWritersAreNotCompared, 49),
        (Plant::ObjectionsAreIgnored, 3),
        (Plant::NotesAreDropped, 15),
        (Plant::NotesEndAtTheVerdict, 16),
        (Plant::RestartKeepsTheToken, 127),
        (Plant::RestartForgetsLateWriters, 506),
        (Plant::AbsentMembersServeReaders, 1344),
        (Plant::PreparedReadsCountAtPrepare, 314),
        (Plant::SchemaChangesAreNotStamped, 1645),
    ]
    .into_iter()
    .filter(|(plant, likely)| {
        let seed = run(std::iter::once(*likely).chain(1..=30_000), *plant).err();
        println!("{plant:?}: seed {seed:?}");
        seed.is_none()
    });
    assert_eq!(Vec::from_iter(missed), []);
}
