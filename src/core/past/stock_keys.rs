//! Up to release 0.6.0, rows and unique values had their keys by [`Hashing::Stock`].
//!
//! A transaction that may meet such a writer uses both keys. When the group has the level of this
//! release, no further one begins, but a prepared one may still commit.
//!
//! [`Hashing::Stock`]: crate::writeset::hash::Hashing::Stock

use crate::codec::variants;
use crate::ids::Gid;

/// Which commits may have no other keys. It depends on the total order alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum StockKeys {
    /// Any.
    #[default]
    InUse,
    /// Those so far, and those whose keys were pinned up to a GID.
    Pinned {
        /// The last GID before the level.
        up_to: Gid,
    },
    /// Those up to a GID.
    Ended {
        /// That GID.
        at: Gid,
    },
}

variants!(StockKeys {
    0 => InUse,
    1 => Pinned { up_to },
    2 => Ended { at },
});

impl StockKeys {
    /// Follows the order of a group that has the level of this release.
    pub fn follow(&mut self, last_gid: Gid, oldest_pin: Option<Gid>) {
        let up_to = match *self {
            StockKeys::InUse => last_gid,
            StockKeys::Pinned { up_to } => up_to,
            StockKeys::Ended { .. } => return,
        };
        *self = match oldest_pin.is_some_and(|gid| gid <= up_to) {
            true => StockKeys::Pinned { up_to },
            false => StockKeys::Ended { at: last_gid },
        };
    }

    /// The GID after which all commits have exact keys, if that is known.
    #[must_use]
    pub const fn end(self) -> Option<Gid> {
        match self {
            StockKeys::Ended { at } => Some(at),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Codec;

    #[test]
    fn they_end_with_the_last_pin_from_before_the_level() {
        let mut keys = StockKeys::default();
        for (last_gid, oldest_pin, end) in [
            (10, Some(10), None),
            (12, Some(10), None),
            (15, Some(11), Some(15)),
            (20, None, Some(15)),
        ] {
            keys.follow(Gid(last_gid), oldest_pin.map(Gid));
            assert_eq!(keys.end(), end.map(Gid), "at {last_gid}");
            assert_eq!(StockKeys::decoded(&keys.encoded()), Some(keys));
        }
    }
}
