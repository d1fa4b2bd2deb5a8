//! The positions that consumers of failover slots get in place of LSNs.
//!
//! A position has the type of an LSN, and means the same on every member: bit 62 is set, the next
//! bits hold a GID, and the lowest 16 count the changes of the transaction after that GID. No WAL
//! reaches that far, so a position is never mistaken for an LSN.

use crate::codec::fields;
use crate::ids::Gid;

/// A place in this server's WAL.
pub type Lsn = u64;

const BASE: u64 = 1 << 62;
const CHANGE_BITS: u32 = 16;

/// The position after the transaction with this GID. A consumer that confirms it has all
/// transactions up to that one.
#[must_use]
pub const fn after(gid: Gid) -> u64 {
    BASE + (gid.0 << CHANGE_BITS)
}

/// A position that no consumer reaches.
pub const UNREACHED: u64 = 2 * BASE - (1 << CHANGE_BITS);

/// The last GID that lies wholly before a position. `None` if the value is not a position.
#[must_use]
pub const fn gid(value: u64) -> Option<Gid> {
    match value / BASE {
        1 => Some(Gid((value - BASE) >> CHANGE_BITS)),
        _ => None,
    }
}

/// What a session gets as the current LSN. It is a position that a consumer reaches only with all
/// GIDs that have `passed`. If the session's snapshot is older, it is one at which no transaction
/// ends, so that it is never mistaken for a subscriber's start.
#[must_use]
pub fn current(Reading { seen, passed }: Reading) -> u64 {
    after(passed) + u64::from(seen < passed)
}

/// Whether a value lies beyond all positions, as `FFFFFFFF/FFFFFFFF` does.
#[must_use]
pub const fn is_beyond_all(value: u64) -> bool {
    value / BASE > 1
}

/// A position or an LSN, as PostgreSQL writes it.
#[must_use]
pub fn text(value: u64) -> String {
    format!("{:X}/{:X}", value >> 32, value as u32)
}

/// What an LSN that a session has read stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reading {
    /// The session's snapshot showed all transactions up to this GID. A stream that starts at the
    /// LSN continues after this GID, so that it has all changes which a copy of the data made with
    /// that snapshot lacks.
    pub seen: Gid,
    /// The last GID before the LSN.
    pub passed: Gid,
}

fields!(Reading { seen, passed });

impl Reading {
    /// Combines two readings of one LSN. It takes the lower GIDs, so that a consumer misses nothing
    /// whichever reading it means.
    #[must_use]
    pub fn earliest(self, other: Reading) -> Reading {
        Reading {
            seen: self.seen.min(other.seen),
            passed: self.passed.min(other.passed),
        }
    }
}

/// What an output plugin is shown while one record of WAL is decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Output {
    /// The position of the transaction's beginning. Its changes count on from here.
    pub begin: u64,
    /// The highest position that a change of the transaction gets.
    pub last_change: u64,
    /// The position after the transaction's PREPARE.
    pub prepared: u64,
    /// The position of the transaction's commit.
    pub commit: u64,
    /// The position after the transaction's commit.
    pub end: u64,
    /// For a transaction that the group has prepared, the GID of its PREPARE.
    pub prepare: Option<Gid>,
}

impl Output {
    /// The output for a record that is no transaction, and has or follows the GID `passed`.
    /// Confirming its positions confirms nothing beyond `passed`.
    #[must_use]
    pub const fn between(passed: Gid) -> Output {
        let at = after(passed);
        Output {
            begin: at,
            last_change: at,
            prepared: at,
            commit: at,
            end: at,
            prepare: None,
        }
    }

    /// The output for the record with this GID. At COMMIT PREPARED, the plugin may get the PREPARE
    /// together with the commit. So `prepared` lies before `commit`: a consumer that confirms the
    /// PREPARE must not thereby confirm the commit.
    #[must_use]
    pub const fn of(gid: Gid) -> Output {
        let end = after(gid);
        Output {
            begin: end - (1 << CHANGE_BITS) + 1,
            last_change: end - 4,
            prepared: end - 2,
            commit: end - 1,
            end,
            prepare: None,
        }
    }

    /// The same for a transaction that was prepared at this GID.
    #[must_use]
    pub const fn prepared_at(self, gid: Gid) -> Output {
        Output {
            prepare: Some(gid),
            ..self
        }
    }
}

/// The id that [`crate::release::PREVIOUS`] shows for a transaction that was prepared at this GID.
/// A subscriber names the transaction by that, and must get its end under the same one.
#[must_use]
pub const fn previous_xid(prepare: Gid) -> u32 {
    const FIRST_NORMAL: u64 = 3;
    (prepare.0 % ((1 << 32) - FIRST_NORMAL) + FIRST_NORMAL) as u32
}
