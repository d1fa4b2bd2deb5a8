//! The rule for all waits of processes that have a GID.

use crate::ids::Gid;
use crate::shmem::ProcSlot;
use crate::shmem::layout::phase;
use std::sync::atomic::Ordering;

/// How to treat a transaction that blocks another one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Wait for it, because it has a lower GID or will get its verdict.
    Wait,
    /// Tell it to abort.
    Abort,
}

/// Decides how a process with GID `mine` treats a blocking transaction. It waits for one with a
/// lower GID, and for one without a verdict. Any other must abort.
///
/// `transaction` identifies the blocking transaction. The slot may still describe an earlier one,
/// if the current one has captured nothing.
#[must_use]
pub fn action(slot: &ProcSlot, transaction: u32, mine: Gid) -> Action {
    // The process writes these fields in the opposite order.
    let stage = slot.phase.load(Ordering::SeqCst);
    let gid = slot.gid.load(Ordering::SeqCst);
    let current = slot.ticket.load(Ordering::SeqCst) == u64::from(transaction);
    let lower = match stage {
        phase::SENT => passed(slot, transaction) < mine,
        phase::CERTIFIED | phase::REPLACED => gid < mine.0,
        _ => false,
    };
    if current && lower {
        Action::Wait
    } else {
        Action::Abort
    }
}

/// Whether the blocking transaction has passed with a higher GID than `mine`, so that it commits
/// later.
#[must_use]
pub fn is_later(slot: &ProcSlot, transaction: u32, mine: Gid) -> bool {
    let stage = slot.phase.load(Ordering::SeqCst);
    let gid = match stage {
        phase::SENT => passed(slot, transaction),
        phase::CERTIFIED | phase::REPLACED => Gid(slot.gid.load(Ordering::SeqCst)),
        _ => return false,
    };
    slot.ticket.load(Ordering::SeqCst) == u64::from(transaction) && gid > mine
}

/// GID of a transaction that was sent to the group, or 0 without a verdict. The transaction's own
/// process may not know it yet, because it sleeps until its turn.
fn passed(slot: &ProcSlot, transaction: u32) -> Gid {
    if slot.passed_ticket.load(Ordering::SeqCst) != u64::from(transaction) {
        return Gid::ZERO;
    }
    Gid(slot.passed_gid.load(Ordering::SeqCst))
}

/// Reaction of a certified transaction that blocks one with a lower GID.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    /// It releases the locks under which it has only read.
    GivesBack,
    /// It rolls back, and a helper commits it.
    Replaced,
    /// It keeps its locks, and the other transaction gives up.
    Stays,
}

/// Decides how a certified transaction, which waits for its turn, reacts to one that waits for it.
///
/// Certification orders all conflicting changes. So a transaction with a lower GID can only need
/// locks under which this one has read, and it will read no more. The storage of a restarted
/// sequence is not needed either; see `apply::sequences`.
///
/// If the other one still can't continue, a helper commits this transaction instead. Its session
/// gets an error if local effects are lost. The exception is a trigger, which may need any lock and
/// can give up (`is_firm` is false).
#[must_use]
pub const fn answer(gave_back: bool, is_firm: bool, local_effects: bool) -> Answer {
    match (gave_back, is_firm || !local_effects) {
        (false, _) => Answer::GivesBack,
        (true, true) => Answer::Replaced,
        (true, false) => Answer::Stays,
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;
    use crate::shmem::SlotNo;
    use crate::shmem::layout::tests::Region;

    fn decide(stage: u32, gid: u64, ticket: u64) -> Action {
        passed_decide((0, 0), stage, gid, ticket)
    }

    fn passed_decide(passed: (u64, u64), stage: u32, gid: u64, ticket: u64) -> Action {
        let region = Region::new(1, 16);
        let slot = region.shared().slot(SlotNo(0));
        slot.passed_gid.store(passed.0, Ordering::SeqCst);
        slot.passed_ticket.store(passed.1, Ordering::SeqCst);
        slot.ticket.store(ticket, Ordering::SeqCst);
        slot.gid.store(gid, Ordering::SeqCst);
        slot.phase.store(stage, Ordering::SeqCst);
        action(slot, 7, Gid(10))
    }

    #[test]
    fn lower_gids_are_waited_for_and_higher_ones_give_way() {
        assert_eq!(decide(phase::CERTIFIED, 9, 7), Action::Wait);
        assert_eq!(decide(phase::CERTIFIED, 11, 7), Action::Abort);
    }

    #[test]
    fn what_is_with_the_group_is_left_to_its_verdict() {
        assert_eq!(decide(phase::SENT, 0, 7), Action::Wait);
        assert_eq!(passed_decide((9, 7), phase::SENT, 0, 7), Action::Wait);
        assert_eq!(passed_decide((11, 7), phase::SENT, 0, 7), Action::Abort);
        let another = passed_decide((11, 6), phase::SENT, 0, 7);
        assert_eq!(another, Action::Wait, "a verdict on an earlier one");
        assert_eq!(decide(phase::OPEN, 0, 7), Action::Abort);
    }

    #[test]
    fn who_has_passed_behind_is_later() {
        let region = Region::new(1, 16);
        let slot = region.shared().slot(SlotNo(0));
        let later = |stage, gid, passed| {
            slot.ticket.store(7, Ordering::SeqCst);
            slot.passed_ticket.store(7, Ordering::SeqCst);
            slot.passed_gid.store(passed, Ordering::SeqCst);
            slot.gid.store(gid, Ordering::SeqCst);
            slot.phase.store(stage, Ordering::SeqCst);
            is_later(slot, 7, Gid(10))
        };
        assert!(later(phase::CERTIFIED, 11, 0) && !later(phase::CERTIFIED, 9, 0));
        assert!(later(phase::SENT, 0, 11) && !later(phase::SENT, 0, 0));
        assert!(!later(phase::OPEN, 11, 11));
    }

    #[test]
    fn what_the_slot_says_of_another_transaction_does_not_count() {
        assert_eq!(decide(phase::SENT, 0, 6), Action::Abort);
        assert_eq!(decide(phase::CERTIFIED, 9, 6), Action::Abort);
    }
}
