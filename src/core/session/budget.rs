//! How transactions share the memory for their changesets.
//!
//! A transaction may stay idle for any time, and keeps its memory meanwhile. So each one takes at
//! most half of what the others have left, and sends the rest ahead. The last memory is kept for
//! small changesets.

/// Changesets up to this size are small. Nothing of them is sent ahead of COMMIT, unless an index
/// must be built.
pub const SMALL_BYTES: usize = 64 << 10;
/// One part in this many of all memory is kept for small changesets.
const KEPT_FOR_SMALL: usize = 16;

/// The memory for changesets under construction at one moment, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    pub all: usize,
    pub free: usize,
}

impl Budget {
    /// The size above which a changeset that has `own` bytes now sends them ahead.
    #[must_use]
    pub fn share(self, own: usize) -> usize {
        ((self.free + own).saturating_sub(self.kept()) / 2).max(SMALL_BYTES)
    }

    /// Whether a changeset of this size has memory that is kept for small ones. It is sent ahead
    /// only before the next change, so a small changeset may grow by a change that is small, too.
    #[must_use]
    pub fn is_exceeded(self, own: usize) -> bool {
        own > 2 * SMALL_BYTES && self.free < self.kept()
    }

    /// Whether a changeset of this size should wait for memory before it grows.
    #[must_use]
    pub fn lacks_room(self, own: usize) -> bool {
        own > SMALL_BYTES && self.free < self.kept()
    }

    fn kept(self) -> usize {
        self.all / KEPT_FOR_SMALL
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ALL: usize = 8 << 20;

    proptest! {
        #[test]
        fn small_changes_never_fail_however_little_the_others_have_left(
            left in 2 * SMALL_BYTES..2 << 20,
            changes in prop::collection::vec(1..=SMALL_BYTES, 100),
        ) {
            let budget = |own| Budget { all: ALL, free: left - own };
            let mut own = 0;
            for change in changes {
                if own > budget(own).share(own) {
                    own = 0;
                }
                prop_assert!(!budget(own).lacks_room(own));
                own += change;
                prop_assert!(!budget(own).is_exceeded(own), "{own} of {left}");
            }
        }
    }

    #[test]
    fn a_large_change_does_not_get_the_last_memory() {
        let with = |free| Budget { all: ALL, free };
        assert!(!with(ALL / 16).is_exceeded(1 << 20));
        assert!(with(ALL / 16 - 1).is_exceeded(1 << 20));
    }
}
