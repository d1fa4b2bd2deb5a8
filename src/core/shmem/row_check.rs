//! Comparisons of a table's rows by all members (`member/row_check.rs`).
//!
//! A question has a GID. Its helper keeps the order of commits at that GID until the process that
//! reads the rows has its snapshot. So all members compare the same state. A session that gives a
//! copy of the database to another server gets its snapshot in the same way.

use super::slot_no::SlotNo;
use super::sync::{AtomicU32, AtomicU64, Ordering};
use crate::ids::Gid;

/// A helper that keeps the order of commits until another process has its snapshot.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Question {
    /// Slot + 1 of the helper. This field and the next one are written by the helper, before
    /// `open`.
    helper: AtomicU32,
    /// A table, or the slot of the process that is to take the snapshot.
    about: AtomicU32,
    /// GID of the question while the helper waits, otherwise 0. Whoever sets it to 0 first decides
    /// whether the snapshot came in time.
    open: AtomicU64,
}

/// The newest question about a table.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Checks {
    /// Number of the database whose tables are compared.
    pub database: AtomicU32,
    /// On the member that leads, the groups of tables that are still to be read there, or 0.
    pub groups: AtomicU32,
    /// Helpers set it to 1 when more questions are announced. The process that reads resets it.
    pub is_announced: AtomicU32,
    /// Slot + 1 of the process that reads the rows on this server, 0 while there is none. Written
    /// by that process.
    process: AtomicU32,
    /// The question.
    pub question: Question,
}

impl Question {
    /// Asks a process for its snapshot.
    pub fn ask(&self, helper: SlotNo, about: u32, gid: Gid) {
        self.helper.store(helper.0 + 1, Ordering::SeqCst);
        self.about.store(about, Ordering::SeqCst);
        self.open.store(gid.0, Ordering::SeqCst);
    }

    /// The open question: its GID, and what it is about.
    pub fn asked(&self) -> Option<(Gid, u32)> {
        let gid = Gid(self.open.load(Ordering::SeqCst));
        (gid != Gid::ZERO).then(|| (gid, self.about.load(Ordering::SeqCst)))
    }

    /// Ends the question with this GID. Returns false if it has ended already.
    pub fn close(&self, gid: Gid) -> bool {
        let closed = (self.open).compare_exchange(gid.0, 0, Ordering::SeqCst, Ordering::SeqCst);
        closed.is_ok()
    }

    /// The helper that has waited for the last snapshot.
    pub fn helper(&self) -> Option<SlotNo> {
        slot(&self.helper)
    }
}

impl Checks {
    /// The process that reads the rows on this server.
    pub fn process(&self) -> Option<SlotNo> {
        slot(&self.process)
    }

    /// Makes a process the one that reads the rows. Returns false if there is another one.
    pub fn enter(&self, process: SlotNo) -> bool {
        let entered =
            (self.process).compare_exchange(0, process.0 + 1, Ordering::SeqCst, Ordering::SeqCst);
        entered.is_ok()
    }

    /// Called when a process ends that may have been the one.
    pub fn leave(&self, process: SlotNo) {
        let _ =
            (self.process).compare_exchange(process.0 + 1, 0, Ordering::SeqCst, Ordering::SeqCst);
    }
}

fn slot(place: &AtomicU32) -> Option<SlotNo> {
    place.load(Ordering::SeqCst).checked_sub(1).map(SlotNo)
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn only_one_side_ends_a_question() {
        let question = Question::default();
        assert_eq!(question.asked(), None);
        question.ask(SlotNo(3), 16384, Gid(7));
        assert_eq!(question.asked(), Some((Gid(7), 16384)));
        assert_eq!(question.helper(), Some(SlotNo(3)));
        assert!(!question.close(Gid(6)) && question.close(Gid(7)) && !question.close(Gid(7)));
        assert_eq!(question.asked(), None);
    }

    #[test]
    fn one_process_reads() {
        let checks = Checks::default();
        assert!(checks.enter(SlotNo(0)) && !checks.enter(SlotNo(1)));
        checks.leave(SlotNo(1));
        assert_eq!(checks.process(), Some(SlotNo(0)));
        checks.leave(SlotNo(0));
        assert_eq!(checks.process(), None);
    }
}
