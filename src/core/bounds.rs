//! The limits of capacity, which a build with assertions can shrink by a seed.
//!
//! Only a large database reaches most of [`limits`]. With a seed, small tests cross them all the
//! time, and must still get the same results. Times and the sizes of formats never shrink, and
//! neither does anything that is refused past its limit. Without assertions, every bound is a
//! constant.
//!
//! Some bounds decide verdicts, so all members of a group must have the same seed.

use crate::limits;
use std::num::NonZeroU64;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A bound shrinks by a power of two, so that sizes keep their alignment.
const HALVINGS_MAX: u64 = 10;

/// 0 while nothing is shrunk.
static SEED: AtomicU64 = AtomicU64::new(0);
/// One bit for each bound that this process has crossed.
static CROSSED: AtomicU64 = AtomicU64::new(0);
static OBSERVER: OnceLock<Box<dyn Fn(Bound) + Send + Sync>> = OnceLock::new();

/// A limit past which work goes on in another way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bound {
    /// The name of its constant in [`limits`].
    pub name: &'static str,
    usual: usize,
    least: usize,
    number: u8,
}

macro_rules! bounds {
    ($($name:ident >= $least:literal,)*) => {
        #[expect(non_camel_case_types, reason = "the names of the constants")]
        enum Number { $($name,)* }
        $(
            #[doc = concat!("[`limits::", stringify!($name), "`], or less with a seed.")]
            pub const $name: Bound = Bound {
                name: stringify!($name),
                usual: limits::$name,
                least: $least,
                number: Number::$name as u8,
            };
        )*
        /// All bounds.
        pub const ALL: &[Bound] = &[$($name,)*];
    };
}

// A bound's place in this list decides what a seed makes of it. So new ones go to the end.
bounds! {
    CERTIFIER_KEYS_MAX >= 1,
    CHECKPOINT_EVERY_MESSAGES >= 1,
    APPLY_QUEUE_BYTES_MAX >= 1,
    BACKLOG_MAX >= 1,
    HELPER_SMALL_MAX >= 1,
    HELPER_RUN_MAX >= 1,
    HELPER_RUN_BYTES >= 1,
    STREAM_KEPT_MAX >= 1,
    LOG_SEGMENT_BYTES >= 1,
    LOG_SEGMENTS_READ >= 1,
    LOG_KEEP_BYTES >= 1,
    LOG_CACHE_BYTES_MAX >= 1,
    LOG_CACHE_BYTES_MIN >= 1,
    BATCH_BYTES_MAX >= 1,
    BATCH_MESSAGES_MAX >= 1,
    PIPELINE_ENTRIES_MAX >= 1,
    PIPELINE_BYTES_MAX >= 1,
    IN_FLIGHT_MAX >= 1,
    OUTBOX_BYTES_MAX >= 1,
    PROPOSALS_BYTES_MAX >= 1,
    ENGINE_OUTPUTS_MAX >= 1,
    READ_RUN_ENTRIES_MAX >= 1,
    READ_SEGMENTS_KEPT >= 1,
    FRAGMENT_BYTES >= 1,
    FRAGMENTS_AHEAD >= 1,
    SMALL_CHANGESET_BYTES >= 1,
    AT_TURN_ENTRIES_MAX >= 1,
    AT_TURN_BYTES_MAX >= 1,
    KEYS_EXACT_MAX >= 1,
    READ_KEYS_MAX >= 1,
    READ_POINTS_MAX >= 32,
    ENTRY_KEYS_MAX >= 1,
    INDEX_AHEAD_PAGES >= 0,
    INDEX_BUILD_PAGES_MAX >= 1,
    PREPARED_ROW_LOCKS_MAX >= 1,
    LOCK_HOMES_MAX >= 4,
    LOCKS_IN_SLICE >= 1,
    LOCKS_IN_FRAME >= 1,
    LOANS_MAX >= 1,
    LISTED_KEYS_MAX >= 1,
    PREFETCH_MAX >= 8,
    QUEUE_EDGES_MAX >= 1,
    APPLY_BATCH_BYTES >= 1,
    APPLY_BATCH_DEPENDENT_MAX >= 1,
    APPLY_ROWS_TOGETHER >= 1,
    APPLY_TABLES_KEPT >= 2,
    APPLY_SORTED_BYTES_MAX >= 1,
    APPLY_SORTED_INDEXES_MAX >= 1,
    COMPARED_WHOLE_PAGES_MAX >= 1,
    COMPARED_FIRST_ROWS >= 1,
    UNWRITTEN_CHECKPOINT_BYTES_MAX >= 1,
}

const _: () = assert!(ALL.len() <= u64::BITS as usize);

/// Shrinks the bounds of this process and of its later children, before any of them is used.
/// `observer` is called when a process crosses a bound for the first time.
///
/// Returns false if this build has no assertions, or if the bounds are shrunk already.
pub fn shrink(seed: NonZeroU64, observer: impl Fn(Bound) + Send + Sync + 'static) -> bool {
    let is_first = cfg!(debug_assertions) && OBSERVER.set(Box::new(observer)).is_ok();
    if is_first {
        SEED.store(seed.get(), Relaxed);
    }
    is_first
}

/// The seed by which the bounds are shrunk, if they are.
#[inline]
#[must_use]
pub fn seed() -> Option<NonZeroU64> {
    NonZeroU64::new(cfg!(debug_assertions).then(|| SEED.load(Relaxed))?)
}

impl Bound {
    /// Its value.
    #[inline]
    #[must_use]
    pub fn get(self) -> usize {
        seed().map_or(self.usual, |seed| self.with(seed))
    }

    /// Half of the seeds give the smallest value. A small bound can hide another, so the others
    /// give any.
    fn with(self, seed: NonZeroU64) -> usize {
        // The mixing function of SplitMix64.
        let mut x = (seed.get() << 8 | u64::from(self.number)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        x = (x ^ x >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ x >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        let halvings = ((x ^ x >> 31) % (2 * HALVINGS_MAX)).min(HALVINGS_MAX);
        (self.usual >> halvings).max(self.least)
    }

    /// Returns `is_crossed`, and tells the observer if it is true.
    #[inline]
    pub fn note(self, is_crossed: bool) -> bool {
        let bit = 1 << self.number;
        if is_crossed
            && seed().is_some()
            && CROSSED.fetch_or(bit, Relaxed) & bit == 0
            && let Some(observer) = OBSERVER.get()
        {
            observer(self);
        }
        is_crossed
    }

    /// Whether an amount is above the bound.
    #[inline]
    #[must_use]
    pub fn is_exceeded_by(self, amount: usize) -> bool {
        self.note(amount > self.get())
    }

    /// Whether an amount leaves no room below the bound.
    #[inline]
    #[must_use]
    pub fn is_reached_by(self, amount: usize) -> bool {
        self.note(amount >= self.get())
    }

    /// As much of an amount as the bound allows.
    #[inline]
    #[must_use]
    pub fn cap(self, amount: usize) -> usize {
        if self.is_exceeded_by(amount) {
            self.get()
        } else {
            amount
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn seeds() -> impl Iterator<Item = NonZeroU64> {
        (1..=200).filter_map(NonZeroU64::new)
    }

    #[test]
    fn seeds_span_from_a_thousandth_to_the_usual_value() {
        for bound in ALL {
            let values = BTreeSet::from_iter(seeds().map(|seed| bound.with(seed)));
            let ends = (values.first().copied(), values.last().copied());
            let least = (bound.usual / 1024).max(bound.least);
            assert_eq!(ends, (Some(least), Some(bound.usual)), "{}", bound.name);
        }
    }

    #[test]
    fn bounds_shrink_apart_from_each_other() {
        assert_eq!(BATCH_BYTES_MAX.usual, FRAGMENT_BYTES.usual);
        let order = |seed| BATCH_BYTES_MAX.with(seed).cmp(&FRAGMENT_BYTES.with(seed));
        assert_eq!(BTreeSet::from_iter(seeds().map(order)).len(), 3);
    }

    #[test]
    fn without_a_seed_a_bound_is_its_limit() {
        let usual = limits::LOANS_MAX;
        assert!(LOANS_MAX.is_reached_by(usual) && !LOANS_MAX.is_exceeded_by(usual));
        assert_eq!([LOANS_MAX.cap(7), LOANS_MAX.cap(usual + 1)], [7, usual]);
    }
}
