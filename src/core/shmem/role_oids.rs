//! Cache of what other members have said about this member's OIDs of roles (`worker/roles.rs`).
//!
//! Any process may write. An entry is one word, and a lost one only costs another question.

use super::sync::{Array, AtomicU64, Ordering};
use crate::ids::{GroupId, MemberId};
use crate::writeset::hash::Digest;

const BUCKETS: usize = 509;
const WAYS: usize = 16;
/// Bits of an entry that hold its [`Agreement`].
const STATE: u64 = 3;

/// Whether a member has a role under the same OID.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Agreement {
    /// It was not asked, or its answer is awaited.
    Unknown,
    /// It has.
    Same,
    /// It lacks the role, or has another OID for it.
    Differs,
    /// It was asked, and was away or too slow.
    Silent,
}

/// A role on another member.
#[derive(Clone, Copy, Debug)]
pub struct Key(u64);

impl Key {
    /// Some bits of the group count, because a later group of this server has the same numbers for
    /// other members.
    #[must_use]
    pub fn new(group: GroupId, member: MemberId, role: u32) -> Key {
        Key(u64::from(role) << 32 | u64::from(member.0) << 16 | group.0 & 0xffff & !STATE)
    }

    /// The key for whether this role has the OID `theirs` on that member.
    #[must_use]
    pub fn under(self, theirs: u32) -> Key {
        Key(Digest::new().number(self.0).number(theirs.into()).finish() & !STATE)
    }
}

/// The cache.
#[repr(C)]
#[derive(Debug, Default)]
pub struct RoleOids {
    buckets: Array<[AtomicU64; WAYS], BUCKETS>,
    /// Counts evictions, and so chooses the next victim.
    evictions: AtomicU64,
    /// The minute in which silent members were last asked again.
    reminded: AtomicU64,
}

impl RoleOids {
    fn bucket(&self, key: Key) -> &[AtomicU64; WAYS] {
        &self.buckets[(key.0 % BUCKETS as u64) as usize]
    }

    /// What is known.
    pub fn get(&self, key: Key) -> Agreement {
        use Agreement::{Differs, Same, Silent, Unknown};
        let mut entries = self.bucket(key).iter().map(|e| e.load(Ordering::Relaxed));
        let entry = entries.find(|entry| entry & !STATE == key.0);
        [Unknown, Same, Differs, Silent][(entry.unwrap_or(0) & STATE) as usize]
    }

    /// Replaces what is known.
    pub fn set(&self, key: Key, agreement: Agreement) {
        let (bucket, new) = (self.bucket(key), key.0 | agreement as u64);
        let fits = |old: u64| (old == 0 || old & !STATE == key.0).then_some(new);
        let takes = |entry: &AtomicU64| {
            entry
                .try_update(Ordering::Relaxed, Ordering::Relaxed, fits)
                .is_ok()
        };
        if !bucket.iter().any(takes) {
            let victim = self.evictions.fetch_add(1, Ordering::Relaxed) as usize % WAYS;
            bucket[victim].store(new, Ordering::Relaxed);
        }
    }

    /// Whether the caller is the first in this minute, and so asks silent members again.
    pub fn takes_reminder(&self, minute: u64) -> bool {
        self.reminded.swap(minute, Ordering::Relaxed) != minute
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_forgets_and_never_mixes_up() {
        let cache = RoleOids::default();
        let key = |member, role| Key::new(GroupId(u64::MAX), MemberId(member), role);
        for role in 16384..40000 {
            assert_eq!(cache.get(key(2, role)), Agreement::Unknown);
            cache.set(key(2, role), Agreement::Silent);
            cache.set(key(2, role), Agreement::Same);
            cache.set(key(3, role), Agreement::Differs);
            assert_eq!(cache.get(key(2, role)), Agreement::Same);
            assert_eq!(cache.get(key(3, role)), Agreement::Differs);
        }
    }
}
