//! Decides where the log begins.

use super::node::Node;
use super::recover::CheckpointMark;
use crate::gcs::{Output, Retention};
use crate::ids::Gid;
use std::collections::VecDeque;

/// The durable checkpoints of a log, oldest first. Where none is old enough for a purpose, the
/// oldest one stands in.
#[derive(Clone, Copy)]
pub(super) struct Marks<'a>(pub &'a VecDeque<CheckpointMark>);

impl Marks<'_> {
    fn newest(self, is_old_enough: impl Fn(&CheckpointMark) -> bool) -> Option<CheckpointMark> {
        let after = self.0.partition_point(is_old_enough);
        self.0.get(after.saturating_sub(1)).copied()
    }

    /// The newest checkpoint after which the log has all entries that the state of `mark` needs.
    fn with_references(self, mark: CheckpointMark) -> Option<CheckpointMark> {
        match mark.refers_to {
            Some(index) => self.newest(|older| older.index < index),
            None => Some(mark),
        }
    }

    /// Where the log must begin for a copy with this GID.
    pub(super) fn for_copy(self, gid: Gid) -> Option<CheckpointMark> {
        self.with_references(self.newest(|mark| mark.gid <= gid)?)
    }

    /// Where the log may be cut. It has got `written` bytes so far. `own` and `all` are as in
    /// [`crate::gcs::Gcs::stable`].
    ///
    /// What this member needs for a restart always stays. A member that is away has the entries
    /// that it has delivered, so it needs none that a checkpoint refers to.
    fn cut(self, keep: Retention, written: u64, (own, all): (Gid, Gid)) -> Option<CheckpointMark> {
        let before = |bytes| self.newest(|mark| written.saturating_sub(mark.log_bytes) >= bytes);
        let older = |a: CheckpointMark, b: CheckpointMark| if b.index < a.index { b } else { a };
        let newer = |a: CheckpointMark, b: CheckpointMark| if b.index > a.index { b } else { a };
        let lagging = self.newest(|mark| mark.gid <= own.min(all))?;
        let joining = self.with_references(before(keep.unasked_bytes)?)?;
        let mut cut = newer(older(lagging, joining), before(keep.bytes)?);
        if let Some((gid, bytes)) = keep.copy {
            cut = older(cut, newer(self.for_copy(gid)?, before(bytes)?));
        }
        if let Some(gid) = keep.irreplaceable {
            cut = older(cut, self.newest(|mark| mark.gid <= gid)?);
        }
        Some(older(cut, self.for_copy(own)?))
    }
}

impl Node {
    /// Cuts the log, if that is possible.
    pub(super) fn compact(&mut self) {
        let marks = self.raft.store().marks();
        let cut = |stable| Marks(marks).cut(self.retention, self.log_bytes, stable);
        if let Some(mark) = self.stable.and_then(cut)
            && marks.front().is_some_and(|first| first.index < mark.index)
        {
            self.raft.mut_store().compact(mark);
            self.out.push(Output::Compact {
                first_index: mark.index + 1,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: Gid = Gid(100);

    /// Checkpoints at the entries 10, 20 … 100. Each entry has one byte and one GID. A transaction
    /// has its first fragment in entry `open.0`, and ends in entry `open.1`.
    fn cut(open: (u64, u64), keep: Retention, own: Gid, all: Gid) -> u64 {
        let mark = |index| CheckpointMark {
            index,
            term: 1,
            gid: Gid(index),
            log_bytes: index,
            refers_to: (open.0..open.1).contains(&index).then_some(open.0),
        };
        let marks = VecDeque::from_iter((10..=100).step_by(10).map(mark));
        let cut = Marks(&marks).cut(keep, 100, (own, all));
        cut.expect("a checkpoint").index
    }

    #[test]
    fn at_least_the_size_is_kept_for_a_member_that_is_away() {
        let keep = Retention::of(35);
        assert_eq!(cut((0, 0), keep, ALL, Gid(5)), 60);
        assert_eq!(cut((0, 0), keep, ALL, Gid(75)), 70);
        assert_eq!(cut((0, 0), keep, ALL, ALL), 80);
        assert_eq!(cut((0, 0), keep, Gid(25), Gid(25)), 20);
    }

    #[test]
    fn fragments_stay_until_this_member_has_flushed_their_commit() {
        let keep = Retention::of(10);
        assert_eq!(cut((30, 200), keep, ALL, ALL), 20);
        assert_eq!(cut((31, 95), keep, Gid(94), ALL), 30);
        assert_eq!(cut((31, 95), keep, ALL, ALL), 90);
    }

    #[test]
    fn what_only_one_server_has_stays_beyond_any_size() {
        let keep = Retention {
            irreplaceable: Some(Gid(25)),
            ..Retention::of(10)
        };
        assert_eq!(cut((0, 0), keep, ALL, Gid(25)), 20);
    }

    #[test]
    fn a_copy_holds_the_log_beyond_the_size_while_there_is_room() {
        let held = |bytes| Retention {
            copy: Some((Gid(45), bytes)),
            ..Retention::of(10)
        };
        assert_eq!(cut((0, 0), held(1000), ALL, ALL), 40);
        assert_eq!(cut((25, 50), held(1000), ALL, ALL), 20);
        assert_eq!(cut((0, 0), held(30), ALL, ALL), 70);
        assert_eq!(cut((0, 0), held(0), ALL, ALL), 90);
    }
}
