//! What the logs must contain, so that their replay proves something.

use crate::recording::{Decision, Log};
use std::collections::BTreeMap;

/// The kinds that the logs have from a release on. The recorder names the events, and the release
/// has named their verdicts.
#[rustfmt::skip]
const KINDS: [(&str, &[&str]); 5] = [
    ("0.1.0", &[
        "rows Pass", "rows Conflict", "rows BelowFloor", "serializable Conflict", "sequence Pass",
        "reserve", "release", "rows Reserved", "reserving Pass", "reserving Conflict",
        "outlasting Reserved", "outlasting Pass",
        "fragment", "drop", "large Pass", "large Conflict", "large FragmentsLost",
        "joined", "promoted", "removed", "restarted", "wrong_digest", "checkpoint",
    ]),
    ("0.2.0", &["schema Pass", "schema Conflict", "checkpoint additional"]),
    ("0.3.0", &[
        "birth", "switch_on", "switch_off", "enter", "leave", "expel", "lease", "revoke", "move",
        "passive", "rows Fenced", "drop_database Pass", "drop_database Pinned",
        "prepare Pass", "prepare Pinned", "prepare NameInUse", "prepare TooMany", "prepare TooLarge",
        "commit_prepared Pass", "commit_prepared NotPrepared", "commit_prepared Unseen",
        "rollback_prepared Pass", "hold Pass", "use Pass", "use Fenced", "release_hold Pass",
        "rows Pinned", "serializable Pinned", "checkpoint with pins",
    ]),
    ("0.4.0", &["update", "return", "yield", "unpin", "stamped Pass", "stamped Unstamped"]),
    ("0.6.0", &[
        "rules", "no_room", "serializable Late", "large Late", "agreed", "objected",
        "again Pass", "again Conflict", "again Dependent", "checkpoint with rules",
    ]),
];

/// Bits in the version of a checkpoint, which follows its magic number.
const VERSION_BITS: [(u16, &str); 3] = [
    (2, "checkpoint additional"),
    (0x100, "checkpoint with pins"),
    (0x800, "checkpoint with rules"),
];

/// Prints how often the logs have each kind, and fails if they lack one.
pub fn check(release: &str, logs: &[Log]) {
    let mut counts = BTreeMap::<&str, u32>::new();
    let mut count = |kind| *counts.entry(kind).or_default() += 1;
    for step in logs.iter().flat_map(|log| &log.steps) {
        count(&step.kind);
        if let Some(Decision::Checkpoint(checkpoint)) = step.decisions.first() {
            count("checkpoint");
            let version = u16::from_le_bytes([checkpoint.state[4], checkpoint.state[5]]);
            let parts = VERSION_BITS.iter().filter(|(bit, _)| version & bit != 0);
            parts.for_each(|(_, kind)| count(kind));
        }
    }
    println!("{release}: {counts:?}");
    let known = KINDS.iter().filter(|(since, _)| *since <= release);
    for kind in known.flat_map(|(_, kinds)| *kinds) {
        assert!(
            counts.contains_key(kind),
            "the logs of {release} have no \"{kind}\""
        );
    }
    for (kind, least) in [
        ("rows Pass", 1000),
        ("rows Conflict", 250),
        ("checkpoint", 25),
    ] {
        assert!(
            counts[kind] >= least,
            "the logs of {release} have too few of \"{kind}\""
        );
    }
}
