//! Prints logs with the verdicts of the release in whose tree `../record` compiles it. The present
//! tree never does. `../recording.rs` describes the lines.

#[cfg(not(since = "5"))]
extern crate postgres_r as pgr_core;

mod group;
mod member;
mod release;
mod transaction;

use group::{Group, Start};
use member::Parameters;
use release::RELEASE;

/// Bounds that a short log crosses often.
const SMALL: Parameters = Parameters {
    checkpoint_messages: 120,
    checkpoint_bytes: 9_000,
    digest_gids: 16,
    keys_max: 300,
    admit: 14_000,
    all: 45_000,
    silent: 2_500,
};

/// Bounds with which the size of a checkpoint places the next one.
const OFTEN: Parameters = Parameters {
    checkpoint_messages: 10,
    keys_max: 150,
    ..SMALL
};

/// Bounds that leave the end of reservations and of open transactions to the fixed limits.
const WIDE: Parameters = Parameters {
    checkpoint_messages: 3_000,
    checkpoint_bytes: 1 << 40,
    admit: 1 << 40,
    all: 1 << 40,
    silent: 1 << 40,
    ..SMALL
};

fn main() {
    if RELEASE < 3 {
        Group::new("local", Start::Local, SMALL).run(5_000);
    } else {
        Group::new("local", Start::Local, SMALL).run(1_200);
        Group::new("locking", Start::Locking, SMALL).run(3_500);
        Group::new("upgraded", Start::Upgraded, SMALL).run(4_500);
    }
    Group::new("old", Start::OldTransactions, OFTEN).run(1_000);
    if RELEASE >= 6 {
        Group::new("serializable", Start::Serializable, SMALL).run(1_800);
    }
    Group::new("limits", Start::Upgraded, WIDE).cross_limits();
}
