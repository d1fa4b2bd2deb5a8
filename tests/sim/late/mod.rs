//! A small simulation of its own, of the rule on late writers (`src/core/certifier/README.md`).
//!
//! Members run the production coordinator and its knowledge of late writers over an ideal order.
//! The judge knows only true snapshots, rows and GIDs, and looks for a cycle.

mod clauses;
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
    MembersWithoutALeaseAreNotAsked,
    MembersWithoutAVoteAreNotAsked,
    /// Nothing up to the certifier's floor outdates a read, as without a summary.
    ReadsEndAtTheFloor,
    /// A member answers only for the stamps and late writers above that floor.
    AnswersEndAtTheFloor,
    /// Readers begin to stamp at some point of the order, and older snapshots may still be late.
    RuleBeginsWithoutNewRoster,
    /// A search relies on keys that a transaction lacks which an earlier release has prepared.
    SearchesNarrowBesideOldWriters,
    /// It does so once the last of these has gone, whatever its snapshot is.
    OldSnapshotsNarrow,
    /// It does so as soon as its member is open.
    OldPreparedWritersAreOverlooked,
    /// A search keeps its keys when its table gets others before its changeset comes.
    OpenSearchesAreNotWidened,
    /// The same between PREPARE and COMMIT PREPARED.
    PreparedSearchesAreNotWidened,
    /// A search has the keys of an index that is newer than its snapshot.
    NewIndexesAreSearchedByKeys,
    /// Readers never learn that the reads of a foreign commit were overwritten.
    LateForeignCommitsAreNotNoted,
    /// They forget that when its changeset passes.
    LateForeignCommitsEndAtTheVerdict,
}

/// What all groups of a run have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Variant {
    /// The seed decides whether the group begins with an earlier release.
    Plain,
    /// It always does.
    Upgraded,
    /// Some writers commit on foreign servers.
    Foreign,
}

impl Plant {
    /// The groups in which it can show.
    fn variant(self) -> Variant {
        match self {
            Plant::SearchesNarrowBesideOldWriters
            | Plant::OldSnapshotsNarrow
            | Plant::OldPreparedWritersAreOverlooked => Variant::Upgraded,
            Plant::LateForeignCommitsAreNotNoted | Plant::LateForeignCommitsEndAtTheVerdict => {
                Variant::Foreign
            }
            _ => Variant::Plain,
        }
    }
}

/// Returns what has happened, or the first seed with a cycle.
fn run(seeds: impl Iterator<Item = u64>, plant: Plant, variant: Variant) -> Result<Counts, u64> {
    let mut counts = Counts::new();
    for seed in seeds {
        if !World::new(seed, plant, variant).run(&mut counts) {
            return Err(seed);
        }
    }
    Ok(counts)
}

#[test]
fn no_history_with_late_writers_has_a_cycle() {
    let first = crate::variable("FIRST").unwrap_or(1);
    let count = crate::variable("SEEDS").unwrap_or(300) * 5;
    let counts =
        run(first..first + count, Plant::None, Variant::Plain).expect("this seed has a cycle");
    println!("{counts:?}");
    for what in [
        "late writer",
        "late writer beside an absent member",
        "late writer beside a member without a lease",
        "late writer beside a member without a vote",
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
fn no_history_with_foreign_commits_has_a_cycle() {
    let first = crate::variable("FIRST").unwrap_or(1);
    let count = crate::variable("SEEDS").unwrap_or(300) * 5;
    let counts = run(first..first + count, Plant::None, Variant::Foreign);
    let counts = counts.expect("this seed has a cycle");
    println!("{counts:?}");
    assert!(count < 100 || counts.contains_key("late foreign commit"));
}

#[test]
fn plants_in_the_rule_on_late_writers_are_caught() {
    // The search begins with the seed that has shown the bug before. The test prints it.
    let missed = [
        (Plant::ReadersDoNotStamp, 19),
        (Plant::ReadersDoNotCheck, 7),
        (Plant::ReadersStampTheLowerBound, 192),
        (Plant::ReadersDoNotWaitForVerdicts, 30),
        (Plant::ImportersDoNotStamp, 250),
        (Plant::DeferrableDoesNotStamp, 217),
        (Plant::DeferrableDoesNotCheck, 51),
        (Plant::WritersAreNotStamped, 6),
        (Plant::OpenQuestionsAreNotOvertaken, 6),
        (Plant::LateWritersAreNotCompared, 127),
        (Plant::ObjectionsAreIgnored, 2),
        (Plant::NotesAreDropped, 7),
        (Plant::NotesEndAtTheVerdict, 29),
        (Plant::RestartKeepsTheToken, 340),
        (Plant::RestartForgetsLateWriters, 693),
        (Plant::AbsentMembersServeReaders, 1914),
        (Plant::PreparedReadsCountAtPrepare, 219),
        (Plant::SchemaChangesAreNotStamped, 1796),
        (Plant::MembersWithoutALeaseAreNotAsked, 29),
        (Plant::MembersWithoutAVoteAreNotAsked, 298),
        (Plant::ReadsEndAtTheFloor, 146),
        (Plant::AnswersEndAtTheFloor, 3312),
        (Plant::RuleBeginsWithoutNewRoster, 7184),
        (Plant::SearchesNarrowBesideOldWriters, 25),
        (Plant::OldSnapshotsNarrow, 25),
        (Plant::OldPreparedWritersAreOverlooked, 25),
        (Plant::OpenSearchesAreNotWidened, 74),
        (Plant::PreparedSearchesAreNotWidened, 88),
        (Plant::NewIndexesAreSearchedByKeys, 42),
        (Plant::LateForeignCommitsAreNotNoted, 1),
        (Plant::LateForeignCommitsEndAtTheVerdict, 1),
    ]
    .into_iter()
    .filter(|(plant, likely)| {
        let seeds = std::iter::once(*likely).chain(1..=30_000);
        let seed = run(seeds, *plant, plant.variant()).err();
        println!("{plant:?}: seed {seed:?}");
        let unplanted = run(seed.into_iter(), Plant::None, plant.variant());
        unplanted.expect("this seed has a cycle without the plant, too");
        seed.is_none()
    });
    assert_eq!(Vec::from_iter(missed), []);
}
