//! Types for identifiers that are used everywhere.

use std::fmt;

macro_rules! id {
    ($(#[$m:meta])* $name:ident, $inner:ty) => {
        $(#[$m])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
        #[repr(transparent)]
        pub struct $name(pub $inner);
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

id!(
    /// Global transaction id: position of a transaction in the group's total order. It is the same
    /// on every member. 0 is the position before the first transaction.
    Gid,
    u64
);
id!(
    /// Number of a member in its group, from 1. It is not used again after the member has left.
    MemberId,
    u16
);
id!(
    /// Number of starts of a member. It is durable before the member sends anything.
    Incarnation,
    u32
);
id!(
    /// Random id of a group, so that groups with the same name can't be confused.
    GroupId,
    u64
);
id!(
    /// An object identifier of PostgreSQL.
    Oid,
    u32
);

/// `FirstNormalObjectId`. initdb made all objects with a lower OID. Of those, only large objects
/// are replicated.
pub const FIRST_NORMAL_OID: u32 = 16384;

impl Gid {
    /// The position before the first transaction.
    pub const ZERO: Gid = Gid(0);

    /// Comes after all positions. Stands for a transaction that has no place in the order yet.
    pub const UNPLACED: Gid = Gid(u64::MAX);

    /// The next position.
    #[must_use]
    pub const fn next(self) -> Gid {
        Gid(self.0 + 1)
    }
}

/// Identifies a multicast message forever. Messages of an incarnation are numbered from 1 without
/// gaps, and delivered in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct MessageId {
    /// The sender.
    pub member: MemberId,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// Number of the message in this incarnation, from 1.
    pub number: u64,
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.member, self.incarnation, self.number)
    }
}

impl GroupId {
    /// No group has this id. An empty server asks for it, because it does not know its group yet.
    pub const ANY: GroupId = GroupId(0);
}
