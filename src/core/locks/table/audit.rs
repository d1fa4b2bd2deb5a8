//! What must hold of the table whenever its lock is free. Only builds with assertions check it.

use super::{NONE, Record, Table};
use crate::locks::key::{Lock, Mode};
use std::collections::BTreeMap;

impl Table<'_> {
    /// The number of the records that are in use.
    pub(in crate::locks) fn used(&self) -> usize {
        self.head.used as usize
    }

    /// Whether a session has no row lock and no prefetched lock, under a loan or otherwise.
    #[must_use]
    pub fn has_no_transaction(&self, slot: u32) -> bool {
        let lists = &self.lists[slot as usize];
        (lists.rows, lists.prefetch) == (NONE, NONE)
            && (lists.row_count, lists.unreported) == (0, 0)
    }

    /// The strong and advisory locks of a session. A remote strong lock shows as the lock that it
    /// belongs to.
    pub fn objects(&self, slot: u32) -> impl Iterator<Item = Lock> {
        (self.listed(self.lists[slot as usize].objects)).map(|record| record.lock().as_object())
    }

    /// Asserts that each record in use is in one list of its session, and that counts are right.
    pub(in crate::locks) fn audit(&self) {
        let (mut used, mut unreported) = (0, 0);
        for (slot, lists) in (0..).zip(self.lists.iter()) {
            let held = [lists.rows, lists.objects, lists.prefetch];
            let held = || held.into_iter().flat_map(|newest| self.listed(newest));
            held().for_each(|record| self.audit_record(slot, record));
            assert_eq!(
                self.listed(lists.rows).count(),
                lists.row_count as usize,
                "the row locks of slot {slot} are miscounted"
            );
            assert_eq!(
                held().filter(|record| record.is_unreported).count(),
                lists.unreported as usize,
                "the borrowed locks of slot {slot} are miscounted"
            );
            used += held().count() + self.listed(lists.released).count();
            unreported += lists.unreported as usize;
        }
        assert_eq!(used, self.used(), "records belong to no session");
        assert_eq!(unreported, self.head.loans.unreported);
    }

    fn audit_record(&self, slot: u32, record: &Record) {
        assert_eq!(record.slot, slot, "{record:?} is in another's list");
        assert!(
            (self.chain(record.lock().key)).any(|(_, found)| std::ptr::eq(found, record)),
            "{record:?} can't be found by its key"
        );
        assert!(
            !record.is_unreported || self.is_borrowed(record.space),
            "the home of {record:?} does not know of it, and has not lent it"
        );
    }

    /// Asserts that no session can take a key by itself that is in `contested`. Counts that are too
    /// high would cost sessions that shortcut for ever.
    pub(in crate::locks) fn audit_contested(&self, contested: impl Iterator<Item = Lock>) {
        let (mut wholes, mut buckets) = (0, BTreeMap::new());
        for lock in contested {
            match lock.mode {
                Mode::Whole => wholes += 1,
                _ => *buckets.entry(lock.key.bucket(super::BUCKETS)).or_default() += 1,
            }
        }
        assert_eq!(self.head.wholes, wholes, "whole relations are miscounted");
        let counts = self.head.buckets.iter().map(|bucket| bucket.contested);
        let counts = counts.enumerate().filter(|(_, count)| *count != 0);
        assert!(counts.eq(buckets), "contested keys are miscounted");
    }

    /// Whether each grant that conflicts with this lock names at least `gid`.
    pub(super) fn rivals_see(&self, lock: Lock, gid: crate::ids::Gid) -> bool {
        let rivals = Mode::ALL.into_iter().filter(|m| m.conflicts(lock.mode));
        (rivals.map(|mode| Lock { mode, ..lock })).all(|rival| self.last_gid(&[rival]) >= gid)
    }
}
