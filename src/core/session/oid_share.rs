//! Divides OIDs among the members of a view, so that no two choose the same one.
//!
//! Every member computes this from the members' numbers alone. A member has the class of its
//! number, unless an older member has that class. A join changes no other
//! share until all classes are taken.

use crate::ids::MemberId;

const CLASSES: u32 = 16;

/// The OIDs that one member may choose.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Share {
    class: u32,
    /// Members of the same class take turns: this one has turn `part` of `parts`.
    part: u32,
    parts: u32,
}

impl Share {
    /// The share of `me`. A member that catches up may not be among `members` yet.
    pub fn of(me: MemberId, members: impl Iterator<Item = MemberId>) -> Share {
        let mut members: Vec<MemberId> = members.filter(|m| *m != me).chain([me]).collect();
        members.sort_unstable();
        let mut users = [0; CLASSES as usize];
        let (mut class, mut part) = (0, 0);
        for member in members {
            // The search goes down, because the next members will want the classes above.
            let wanted = (0..CLASSES).map(|i| (u32::from(member.0) + CLASSES - i) % CLASSES);
            let chosen = wanted.min_by_key(|c| users[*c as usize]).unwrap_or(0);
            if member == me {
                (class, part) = (chosen, users[chosen as usize]);
            }
            users[chosen as usize] += 1;
        }
        let parts = users[class as usize];
        Share { class, part, parts }
    }

    /// Whether a new row of a catalog may get this OID. Every share has even and odd ones, because
    /// labels of enums need both.
    #[must_use]
    pub fn has_object(self, oid: u32) -> bool {
        self.has_large_object(oid >> 1)
    }

    /// Whether a new large object may get this OID.
    #[must_use]
    pub fn has_large_object(self, oid: u32) -> bool {
        oid % CLASSES == self.class && oid / CLASSES % self.parts == self.part
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MEMBERS_MAX;
    use proptest::prelude::*;

    fn shares(numbers: &[u16]) -> Vec<Share> {
        let members = || numbers.iter().copied().map(MemberId);
        members().map(|me| Share::of(me, members())).collect()
    }

    #[test]
    fn members_keep_the_shares_of_earlier_releases_unless_they_collide() {
        let classes: Vec<u32> = shares(&[1, 16, 17, 18]).iter().map(|s| s.class).collect();
        assert_eq!(classes, [1, 0, 15, 2]);
    }

    proptest! {
        #[test]
        fn no_two_members_share_an_oid(numbers in prop::collection::btree_set(1..u16::MAX, 1..=MEMBERS_MAX)) {
            let numbers = Vec::from_iter(numbers);
            let (all, oids) = (shares(&numbers), 16384..16384 + 384);
            for oid in oids.clone() {
                prop_assert!(all.iter().filter(|s| s.has_object(oid)).count() <= 1);
                prop_assert!(all.iter().filter(|s| s.has_large_object(oid)).count() <= 1);
            }
            for share in &all {
                prop_assert!(oids.clone().any(|oid| share.has_object(oid) && share.has_object(oid + 1)));
            }
            if numbers.len() <= CLASSES as usize {
                let older = numbers.len() - 1;
                prop_assert_eq!(shares(&numbers[..older]), &all[..older]);
            }
        }
    }
}
