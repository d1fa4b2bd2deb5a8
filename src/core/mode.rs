//! Everything that makes one group behave differently from another: the oldest release among its
//! members, and the defaults that it has taken.
//!
//! The two are independent. A [`Release`] decides which formats members may send, and rises by
//! itself during a rolling upgrade. The [`GroupMode`] decides what applications notice, so only an
//! administrator changes it.

/// A release of Postgres-R. A member may use what a release has added only if all members of its
/// group run that release or a later one. Members announce a release by its number here, which is
/// called its level. The gaps between the levels are of builds that were never released.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub enum Release {
    /// The first release.
    V0_1 = 0,
    /// Added schema changes, entries of indexes with expressions, messages for logical decoding,
    /// additional checkpoints, encrypted connections, invitations, databases and roles with an OID
    /// of their own on each member, moves to another address, and the hot swap.
    V0_2 = 9,
    /// Added passive members, vitals, the group's locks and read leases, further databases, pins,
    /// failover slots, the activity of other members, and respect for objects that only one member
    /// has.
    V0_3 = 15,
    /// Added strict verdicts on pins, invalidations, equal databases, jobs of maintenance, editions
    /// of the defaults, exported snapshots, plain writers, copies of templates, readings of LSNs,
    /// the sessions of notifications, and group ids.
    V0_4 = 24,
    /// Added rising commit times, frozen rows, all settings for maintenance, the consumers of
    /// slots, exclusive updates, keys that say that they are new, and the key of a mere ROW
    /// EXCLUSIVE lock.
    V0_5 = 25,
    /// Added the certifier's summary, checkpoints beside large transactions, the end of one for
    /// lack of room, comparisons of rows in pieces, refusals that the holder's member confirms,
    /// questions about late writers, and keys for more kinds of index entries.
    V0_6 = 26,
    /// Added the minor releases of PostgreSQL, and the versions of columns.
    V0_7 = 27,
}

impl Release {
    /// The release of this build.
    pub const CURRENT: Release = Release::V0_7;

    /// The number by which members announce and store it.
    #[must_use]
    pub const fn level(self) -> u8 {
        self as u8
    }

    /// The newest release whose formats a member with this level can read.
    #[must_use]
    pub fn of(level: impl Into<u32>) -> Release {
        let level = level.into();
        let newest_first = [
            Self::V0_7,
            Self::V0_6,
            Self::V0_5,
            Self::V0_4,
            Self::V0_3,
            Self::V0_2,
        ];
        let is_known = |release: &Release| u32::from(release.level()) <= level;
        newest_first
            .into_iter()
            .find(is_known)
            .unwrap_or(Self::V0_1)
    }
}

/// The edition of the defaults that came with release 0.4.0. Older groups have edition 0.
pub const EDITION_0_4: u8 = 1;
/// The edition that came with release 0.5.0.
pub const EDITION_0_5: u8 = 2;
/// The edition that came with release 0.6.0.
pub const EDITION_0_6: u8 = 3;
/// The edition of a new group, and of one after ALTER SYSTEM UPDATE REPLICATION.
pub const CURRENT_EDITION: u8 = EDITION_0_6;

/// The locks and the defaults of a group. Both change only in the total order. Code asks for one of
/// the rules below, and never for an edition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupMode {
    /// Whether locks span the group (`replication_locks = group`).
    pub has_group_locks: bool,
    /// The edition of its defaults.
    pub edition: u8,
}

/// Defines each rule as a method. A rule holds from an edition on, and some need the group's locks.
macro_rules! rules {
    ($($(#[$doc:meta])* $name:ident: $edition:ident $(, $locks:ident)?;)*) => {
        impl GroupMode {
            $(
                $(#[$doc])*
                #[must_use]
                pub const fn $name(self) -> bool {
                    self.edition >= $edition $(&& self.$locks)?
                }
            )*
        }
    };
}

rules! {
    /// Every lock that could stop a helper is the group's. So sessions wait before their commits
    /// are ordered, and a helper aborts nobody.
    waits_at_origin: EDITION_0_4, has_group_locks;
    /// VACUUM, REINDEX and concurrent builds run on all members, and their session waits for that.
    maintains_all_members: EDITION_0_4, has_group_locks;
    /// A large transaction commits only when the healthy voters have applied it ahead of its turn.
    applies_large_ahead: EDITION_0_4, has_group_locks;
    /// A statement asks for the locks of many rows in one round trip.
    prefetches_locks: EDITION_0_4, has_group_locks;
    /// A member that can't know whether its rows are current refuses to read them.
    refuses_stale_reads: EDITION_0_4, has_group_locks;
    /// SERIALIZABLE transactions ignore the writers of other levels, and lock the tables whose rows
    /// are changed under them again and again.
    serializes_like_one_server: EDITION_0_4, has_group_locks;
    /// CONNECTION LIMIT counts the sessions of all members.
    limits_connections_of_group: EDITION_0_4, has_group_locks;
    /// A sequence shows where it stands without the values that its home has in stock.
    hides_stocked_values: EDITION_0_4, has_group_locks;
    /// A member that can't keep up becomes `lagging`, and gives up its duties.
    sheds_slow_members: EDITION_0_4, has_group_locks;
    /// The default home follows the leader, and its sessions lose their advisory locks sooner.
    home_follows_leader: EDITION_0_4, has_group_locks;
    /// An index may be half built, because a job of maintenance has failed.
    may_have_partial_indexes: EDITION_0_4;
    /// SQL shows PIDs that name their member.
    has_group_pids: EDITION_0_4;
    /// Permanent logical slots fail over, unless a session asks otherwise.
    shares_all_slots: EDITION_0_4;
    /// SQL sees transaction ids of the whole group, unless a session asks otherwise.
    has_group_xids: EDITION_0_5;
    /// A replication origin that a function creates or drops is that on all members.
    replicates_origins: EDITION_0_5;
    /// Certification knows that schema changes hold the group's locks on tables. One that only
    /// refers to a table does not count as a locker of its rows.
    trusts_locks_of_schema_changes: EDITION_0_5;
    /// Singletons run on the member with the oldest read lease, and not on the leader.
    has_senior_singletons: EDITION_0_5, has_group_locks;
    /// LOCK TABLE on a system catalog keeps out the writers of all members, and no helper.
    locks_catalogs: EDITION_0_5, has_group_locks;
    /// A session that keeps asking for locks or values borrows their tables and sequences.
    lends_tables: EDITION_0_5, has_group_locks;
    /// A member reports its locks to a new home in several frames, so it may have more than fit
    /// one.
    reports_in_parts: EDITION_0_5;
    /// A member whose promises keep coming late gives its read lease back.
    earns_leases: EDITION_0_6, has_group_locks;
    /// A SERIALIZABLE writer whose reads are outdated fails only for a second conflict. So readers
    /// can fail, too, and no session locks tables for a retry.
    passes_late_writers: EDITION_0_6, has_group_locks;
    /// ALTER SYSTEM UPDATE REPLICATION has no newer defaults to give.
    is_current: CURRENT_EDITION;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_stands_for_the_newest_release_that_it_reaches() {
        let of = |level: u8| Release::of(level);
        assert_eq!([0, 8].map(of), [Release::V0_1; 2]);
        assert_eq!(
            [9, 15, 24].map(of),
            [Release::V0_2, Release::V0_3, Release::V0_4]
        );
        assert_eq!(
            [Release::CURRENT.level(), u8::MAX].map(of),
            [Release::CURRENT; 2]
        );
    }

    #[test]
    fn a_rule_needs_its_edition_and_perhaps_the_locks() {
        let mode = |has_group_locks, edition| GroupMode {
            has_group_locks,
            edition,
        };
        assert!(mode(true, EDITION_0_4).waits_at_origin());
        assert!(
            !mode(true, 0).waits_at_origin() && !mode(false, CURRENT_EDITION).waits_at_origin()
        );
        assert!(
            mode(false, EDITION_0_5).has_group_xids() && !mode(true, EDITION_0_4).has_group_xids()
        );
    }
}
