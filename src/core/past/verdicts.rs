//! The rules for changesets of earlier releases. Two flags of the header tell the release that all
//! members had when it was written, and this release sets both.

use crate::changeset::header::{FLAG_RESERVED, FLAG_RISING_TIME, FLAG_STRICT, Header};

/// The level of release 0.1.0.
pub const FIRST_LEVEL: u8 = 0;
/// The level of release 0.2.0.
const SECOND_LEVEL: u8 = 9;

const fn is_before_0_4(header: &Header) -> bool {
    header.flags & FLAG_STRICT == 0
}

const fn is_before_0_5(header: &Header) -> bool {
    header.flags & FLAG_RISING_TIME == 0
}

/// Whether the log of a group with this level has regular checkpoints only.
#[must_use]
pub const fn has_only_regular_checkpoints(level: u8) -> bool {
    level < SECOND_LEVEL
}

/// Whether the changeset ends the reservation of its member.
#[must_use]
pub const fn ends_reservation(header: &Header) -> bool {
    header.flags & FLAG_RESERVED != 0
}

/// Whether it has no key for the existence of its database, because that could not be dropped.
#[must_use]
pub fn trusts_first_database(header: &Header) -> bool {
    is_before_0_4(header) && header.database_number() == 0
}

/// Whether it counts as covered by its claim, although its pins have outlasted its locks.
#[must_use]
pub const fn trusts_claim_of_pins(header: &Header) -> bool {
    is_before_0_4(header)
}

/// Whether its keys share a row with its equals even where no lock of the group has guarded that.
#[must_use]
pub const fn shares_unguarded_rows(header: &Header) -> bool {
    is_before_0_4(header)
}

/// Whether the pins of its foreign commit end by the times in later headers, and by no message.
#[must_use]
pub const fn pins_by_time(header: &Header) -> bool {
    is_before_0_4(header)
}

/// Whether the existence of its database is checked again although it has pinned that.
#[must_use]
pub const fn rechecks_pinned_database(header: &Header) -> bool {
    is_before_0_5(header)
}

/// Whether, without a claim, it counts as unlocked in users' tables even if it has no key there.
#[must_use]
pub const fn uncovers_all_tables(header: &Header) -> bool {
    is_before_0_5(header)
}

/// Whether its commit has the time in its header, even if an earlier commit has a later one.
#[must_use]
pub const fn keeps_own_time(header: &Header) -> bool {
    is_before_0_5(header)
}
