//! The rows of `pg_stat_replication_leases`.

use super::members::Words;
use crate::ids::MemberId;
use crate::limits::MEMBERS_MAX;

/// Why a member has no read lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoLease {
    /// The member is not connected, is silent, or gets nowhere in the total order.
    Away = 1,
    /// It is a witness.
    Witness,
    /// It does not vote.
    NoVote,
    /// It is not `online`.
    State,
    /// `replication_read_lease` is off.
    Setting,
    /// Its promises keep coming late.
    Late,
    /// It has just started, or its lease was revoked. It will ask for one.
    Pending,
}

impl NoLease {
    const ALL: [NoLease; 7] = [
        Self::Away,
        Self::Witness,
        Self::NoVote,
        Self::State,
        Self::Setting,
        Self::Late,
        Self::Pending,
    ];

    /// Its name in the view.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Away => "away",
            Self::Witness => "witness",
            Self::NoVote => "no_vote",
            Self::State => "not_online",
            Self::Setting => "setting",
            Self::Late => "late",
            Self::Pending => "pending",
        }
    }
}

/// A member's lease, and its recent promises to all other members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaseRow {
    /// The member.
    pub id: MemberId,
    /// `None` if it has a lease.
    pub lacks: Option<NoLease>,
    /// The promises that were timed.
    pub timed: u64,
    /// Those of them that came late.
    pub late: u64,
    /// The sum of their times from the commit's place in the order, in µs.
    pub promise_us: u64,
    /// The part of that by which they came after a majority's.
    pub delay_us: u64,
}

const ROW_WORDS: usize = 6;

/// The rows. One writer.
#[repr(C)]
#[derive(Debug, Default)]
pub struct LeaseTable(Words<{ MEMBERS_MAX * ROW_WORDS }>);

impl LeaseTable {
    /// Replaces the rows.
    pub fn set(&self, rows: &[LeaseRow]) {
        let words = rows.iter().flat_map(|row| {
            let (id, lacks) = (row.id.0.into(), row.lacks.map_or(0, |why| why as u64));
            [id, lacks, row.timed, row.late, row.promise_us, row.delay_us]
        });
        self.0.store(&Vec::from_iter(words));
    }

    /// The current rows. There are none while no coordinator runs.
    #[must_use]
    pub fn get(&self) -> Vec<LeaseRow> {
        let row = |&[id, lacks, timed, late, promise_us, delay_us]: &[u64; ROW_WORDS]| LeaseRow {
            id: MemberId(id as u16),
            lacks: NoLease::ALL.into_iter().find(|why| *why as u64 == lacks),
            timed,
            late,
            promise_us,
            delay_us,
        };
        let words = self.0.load();
        let rows = words.as_chunks().0.iter().map(row);
        rows.take_while(|row| row.id.0 != 0).collect()
    }
}
