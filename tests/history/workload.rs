//! Which transactions are tried: reads of lists, appends to them, and other things that sessions
//! do, chosen at random.

use crate::{reload, sequence, session_state};
use std::sync::atomic::{AtomicU64, Ordering};
use support::rng::Rng;

/// Lists that are in use at a time: few, so that transactions meet.
const HOT: u64 = 12;
/// Appends to a list until another takes its place, so that reads stay short.
pub const LENGTH: u64 = 32;
/// Most steps of a transaction.
const STEPS: u64 = 4;
/// Steps in a thousand that are not about lists.
const OTHER: u64 = 150;
/// Advisory locks of each kind.
const LOCKS: u64 = 4;

/// Ways to find the list with the key `$k`. At SERIALIZABLE, each has other keys for its predicate.
pub const SEARCHES: [&str; 9] = [
    "list WHERE key = $k",
    "list WHERE key = $k",
    "list WHERE key = $k",
    "list WHERE key BETWEEN $k AND $k + 300 AND key + 0 = $k",
    "(SELECT * FROM list WHERE key >= $k ORDER BY key LIMIT 1) l WHERE key = $k",
    "list WHERE key::text || '/' LIKE '$k/%'",
    "list WHERE key::numeric BETWEEN $k - 0.5 AND $k + 0.5",
    "list WHERE ARRAY[key] @> '{$k}'",
    "list WHERE key + 0 = $k",
];

/// What a transaction does in one statement.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Append {
        key: u64,
        element: u64,
        /// INSERT … ON CONFLICT DO UPDATE, else UPDATE where the row is there.
        upsert: bool,
    },
    Read {
        key: u64,
        /// FOR UPDATE.
        locks: bool,
        /// Its place in [`SEARCHES`].
        search: usize,
    },
    SessionState(session_state::Action),
    Reload(reload::Action),
    Sequence(sequence::Action),
}

impl Step {
    /// A read by the key.
    pub fn read(key: u64) -> Step {
        Step::Read {
            key,
            locks: false,
            search: 0,
        }
    }
}

/// The lists of a run and the elements that they were given.
pub struct Keys {
    appends: [AtomicU64; HOT as usize],
    /// How many other steps there were.
    others: AtomicU64,
}

impl Keys {
    pub fn new() -> Keys {
        Keys {
            appends: [const { AtomicU64::new(0) }; HOT as usize],
            others: AtomicU64::new(0),
        }
    }

    /// The steps of one transaction; no element is ever given out twice for a key.
    pub fn transaction(&self, rng: &mut Rng) -> Vec<Step> {
        let steps = rng.between(1, STEPS);
        (0..steps).map(|_| self.step(rng)).collect()
    }

    fn step(&self, rng: &mut Rng) -> Step {
        if rng.per_mille(OTHER) {
            self.other(rng)
        } else {
            self.list(rng)
        }
    }

    /// TRUNCATE and restarts are rare, because they lock others out.
    fn other(&self, rng: &mut Rng) -> Step {
        let n = self.others.fetch_add(1, Ordering::Relaxed) + 1;
        match rng.below(100) {
            0..6 => Step::Reload(reload::Action::Reload(n)),
            6..12 => Step::Reload(reload::Action::Insert),
            12..24 => Step::Reload(reload::Action::Read),
            24 => Step::Sequence(sequence::Action::Restart(n)),
            25 => Step::Sequence(sequence::Action::SetValue(n)),
            26..32 => Step::Sequence(sequence::Action::NextUnderLoan),
            32..50 => Step::Sequence(sequence::Action::Next),
            _ => Step::SessionState(rng.pick(&[
                session_state::Action::Set(n),
                session_state::Action::SetConfig(n),
                session_state::Action::SetLocal(n),
                session_state::Action::SetConfigLocal(n),
                session_state::Action::Insert(n),
                session_state::Action::Insert(n),
                session_state::Action::Truncate,
                session_state::Action::Recreate(n),
                session_state::Action::ToggleLock(n % LOCKS),
                session_state::Action::LockLocal(n % LOCKS),
            ])),
        }
    }

    fn list(&self, rng: &mut Rng) -> Step {
        let slot = rng.below(HOT);
        let appends = &self.appends[slot as usize];
        if rng.per_mille(500) {
            let count = appends.fetch_add(1, Ordering::Relaxed);
            Step::Append {
                key: key(slot, count),
                element: count % LENGTH + 1,
                upsert: rng.per_mille(300),
            }
        } else {
            let locks = rng.per_mille(100);
            Step::Read {
                key: key(slot, appends.load(Ordering::Relaxed)),
                locks,
                search: if locks {
                    0
                } else {
                    rng.below(SEARCHES.len() as u64) as usize
                },
            }
        }
    }

    /// The lists that are in use now.
    pub fn hot(&self) -> Vec<u64> {
        let of = |slot| key(slot, self.appends[slot as usize].load(Ordering::Relaxed));
        (0..HOT).map(of).collect()
    }

    /// A transaction that reads every list that was ever in use, and the other table.
    pub fn read_all(&self) -> Vec<Step> {
        let all = (0..HOT).flat_map(|slot| {
            let count = self.appends[slot as usize].load(Ordering::Relaxed);
            (0..=count / LENGTH).map(move |turn| turn * HOT + slot)
        });
        all.map(Step::read)
            .chain([Step::Reload(reload::Action::ReadAlone)])
            .collect()
    }
}

/// The list that takes the next append of a slot after so many.
fn key(slot: u64, count: u64) -> u64 {
    count / LENGTH * HOT + slot
}
