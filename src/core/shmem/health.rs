//! The health of this server's disks, and of all members.

use super::members::Words;
use super::sync::{AtomicU32, AtomicU64, Ordering};
use crate::gcs::Retention;
use crate::gcs::egcs::rotation::Fingerprints;
use crate::group_state::GroupState;
use crate::ids::MemberId;
use crate::limits::MEMBERS_MAX;
use std::time::Duration;

/// Since when something has waited for a disk, in µs of the monotonic clock; 0 while nothing does.
/// Readers compare with the clock themselves, because the writers may be among those that wait.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Disks {
    /// The oldest probe that has not succeeded. Written by the coordinator's probing thread.
    pub probe_since: AtomicU64,
    /// The error number of the last probe; 0 for none. Written by that thread.
    pub errno: AtomicU32,
    /// How long the last probe has taken, in µs. Written by that thread.
    pub probe_took: AtomicU64,
    /// The group log. Written by the coordinator.
    pub work_since: AtomicU64,
    /// Free bytes on the disk of the group log, plus 1. Written by the probing thread.
    pub log_free: AtomicU64,
    /// Bytes of this server's data, plus 1. Written by the thread that tends the log.
    pub data_bytes: AtomicU64,
}

/// The row of `pg_stat_replication_log`. Written by the coordinator.
#[repr(C)]
#[derive(Debug, Default)]
pub struct LogReport {
    /// Bytes of the entries in the group log.
    pub bytes: AtomicU64,
    /// Those that are kept for a member that is away; 0 until that is known.
    pub keep_bytes: AtomicU64,
    /// Those that it gains in a second.
    pub rate: AtomicU64,
    /// The GID after which a copy needs it, plus 1.
    pub copy: AtomicU64,
}

impl LogReport {
    /// Sets all fields.
    pub fn set(&self, bytes: u64, keep: Retention, rate: u64) {
        let copy = keep.copy.map_or(0, |(gid, _)| gid.0 + 1);
        self.bytes.store(bytes, Ordering::Relaxed);
        self.keep_bytes.store(keep.bytes, Ordering::Relaxed);
        self.rate.store(rate, Ordering::Relaxed);
        self.copy.store(copy, Ordering::Relaxed);
    }
}

impl Disks {
    /// The time of the last probe, or of the one under way if that is longer.
    #[must_use]
    pub fn probe_time(&self, now: Duration) -> Duration {
        let [since, took] = [&self.probe_since, &self.probe_took]
            .map(|time| Duration::from_micros(time.load(Ordering::Relaxed)));
        if since.is_zero() {
            took
        } else {
            took.max(now.saturating_sub(since))
        }
    }

    /// The beginning of the longest wait.
    #[must_use]
    pub fn waiting_since(&self) -> Option<u64> {
        let all = [&self.probe_since, &self.work_since].map(|since| since.load(Ordering::Relaxed));
        all.into_iter().filter(|since| *since != 0).min()
    }
}

/// A row of `pg_stat_replication_health`. `None` stands for what is not known.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HealthRow {
    /// The member's number.
    pub id: u16,
    /// Whether it leads.
    pub is_leader: bool,
    /// Its state.
    pub state: Option<GroupState>,
    /// Its `replication_leader_priority`.
    pub priority: Option<u64>,
    /// The term of its engine.
    pub term: Option<u64>,
    /// New leaders that it has seen.
    pub elections: Option<u64>,
    /// The age of the oldest transaction that it does not show.
    pub lag: Option<Duration>,
    /// The time of a frame to it and back.
    pub round_trip: Option<Duration>,
    /// The time of a flush of its group log.
    pub flush: Option<Duration>,
    /// How far its clock is at least ahead of this member's.
    pub clock_ahead: Option<Duration>,
    /// Its secrets.
    pub secrets: Option<Fingerprints>,
}

const ROW_WORDS: usize = 13;

/// The rows. One writer.
#[repr(C)]
#[derive(Debug, Default)]
pub struct HealthTable(Words<{ MEMBERS_MAX * ROW_WORDS }>);

impl HealthTable {
    /// Replaces the rows.
    pub fn set(&self, rows: &[HealthRow]) {
        let micros = |time: Option<Duration>| time.map(|time| time.as_micros() as u64);
        let words = rows.iter().flat_map(|row| {
            let secrets = row.secrets.map(Fingerprints::words);
            [
                Some(row.id.into()),
                Some(row.is_leader.into()),
                row.state.map(|state| state as u64),
                row.priority,
                row.term,
                row.elections,
                micros(row.lag),
                micros(row.round_trip),
                micros(row.flush),
                micros(row.clock_ahead),
                secrets.map(|words| words[0]),
                secrets.map(|words| words[1]),
                secrets.map(|words| words[2]),
            ]
        });
        let words = words.map(|word| word.map_or(0, |word| word.saturating_add(1)));
        self.0.store(&words.collect::<Vec<_>>());
    }

    /// The current rows.
    #[must_use]
    pub fn get(&self) -> Vec<HealthRow> {
        let words = self.0.load().map(|word| word.checked_sub(1));
        let row = |&[
            id,
            is_leader,
            state,
            priority,
            term,
            elections,
            lag,
            round_trip,
            flush,
            clock_ahead,
            ref secrets @ ..,
        ]: &[Option<u64>; ROW_WORDS]| {
            Some(HealthRow {
                id: id? as u16,
                is_leader: is_leader == Some(1),
                state: state.and_then(|state| GroupState::from_u32(state as u32)),
                priority,
                term,
                elections,
                lag: lag.map(Duration::from_micros),
                round_trip: round_trip.map(Duration::from_micros),
                flush: flush.map(Duration::from_micros),
                clock_ahead: clock_ahead.map(Duration::from_micros),
                secrets: secrets[0]
                    .map(|_| Fingerprints::of_words(secrets.map(Option::unwrap_or_default))),
            })
        };
        words.as_chunks().0.iter().filter_map(row).collect()
    }

    /// The row of a member. All but its number is unknown while no coordinator runs.
    #[must_use]
    pub fn of(&self, member: MemberId) -> HealthRow {
        let found = self.get().into_iter().find(|row| row.id == member.0);
        found.unwrap_or(HealthRow {
            id: member.0,
            ..HealthRow::default()
        })
    }
}
