//! What members have said about their rows in unlogged tables.

use super::members::Words;
use super::sync::{AtomicU32, Ordering};
use crate::ids::{Gid, MemberId};

/// Answers that are kept. A session reads those to its question within milliseconds.
const ANSWERS: usize = 256;
/// Watched tables are kept in sets, so that a writer looks at one cache line.
const SETS: usize = 509;
const WAYS: usize = 16;

/// Written by the helper that applies a schema change; there is one at a time. Only
/// [`Unlogged::unwatch`] is called by others.
#[repr(C)]
#[derive(Debug)]
pub struct Unlogged {
    /// Number of answers so far.
    answered: AtomicU32,
    /// GID of the question, member, and the two words of the answer.
    answers: [Words<4>; ANSWERS],
    /// Number of watched tables.
    watching: AtomicU32,
    /// Tables whose next write this member must report.
    watched: [[AtomicU32; WAYS]; SETS],
}

impl Unlogged {
    pub(super) fn new() -> Self {
        Self {
            answered: AtomicU32::new(0),
            answers: std::array::from_fn(|_| Words::new()),
            watching: AtomicU32::new(0),
            watched: std::array::from_fn(|_| std::array::from_fn(|_| AtomicU32::new(0))),
        }
    }

    /// Records the answer of a member, in place of the oldest one.
    pub fn record(&self, question: Gid, member: MemberId, [rows, sum]: [u64; 2]) {
        let nth = self.answered.fetch_add(1, Ordering::Relaxed) as usize;
        self.answers[nth % ANSWERS].store(&[question.0, member.0.into(), rows, sum]);
    }

    /// What a member has answered.
    #[must_use]
    pub fn answer(&self, question: Gid, member: MemberId) -> Option<[u64; 2]> {
        let mut answers = self.answers.iter().map(Words::load);
        let [.., rows, sum] = answers.find(|a| a[..2] == [question.0, member.0.into()])?;
        Some([rows, sum])
    }

    fn place(&self, table: u32, content: u32) -> Option<&AtomicU32> {
        let set = &self.watched[table as usize % SETS];
        set.iter().find(|way| way.load(Ordering::SeqCst) == content)
    }

    /// Whether the next write to a table must be reported.
    #[must_use]
    pub fn is_watched(&self, table: u32) -> bool {
        self.watching.load(Ordering::SeqCst) != 0
            && table != 0
            && self.place(table, table).is_some()
    }

    /// Watches a table, which the caller has locked against writers.
    ///
    /// # Errors
    /// If there is no room: another table, which must be reported and unwatched first.
    pub fn watch(&self, table: u32) -> Result<(), u32> {
        if self.is_watched(table) {
            return Ok(());
        }
        // The lowest OID is a free place, or else most likely the oldest table.
        let set = self.watched[table as usize % SETS].iter();
        let lowest = set
            .map(|way| (way.load(Ordering::SeqCst), way))
            .min_by_key(|w| w.0);
        match lowest.expect("a set has ways") {
            (0, free) => {
                self.watching.fetch_add(1, Ordering::SeqCst);
                free.store(table, Ordering::SeqCst);
                Ok(())
            }
            (other, _) => Err(other),
        }
    }

    /// Called when a write to a table has been reported.
    pub fn unwatch(&self, table: u32) {
        let clear =
            |way: &AtomicU32| way.compare_exchange(table, 0, Ordering::SeqCst, Ordering::SeqCst);
        if self
            .place(table, table)
            .is_some_and(|way| clear(way).is_ok())
        {
            self.watching.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn an_answer_belongs_to_one_question_and_one_member() {
        let state = Unlogged::new();
        state.record(Gid(7), MemberId(2), [3, 99]);
        assert_eq!(state.answer(Gid(7), MemberId(2)), Some([3, 99]));
        assert_eq!(state.answer(Gid(7), MemberId(3)), None);
        assert_eq!(state.answer(Gid(8), MemberId(2)), None);
    }

    #[test]
    fn a_full_set_forgets_no_table_by_itself() {
        let state = Unlogged::new();
        let table = |n: usize| (20000 + n * SETS) as u32;
        for n in (0..WAYS).chain(0..WAYS) {
            assert_eq!(state.watch(table(n)), Ok(()));
        }
        assert_eq!(state.watch(table(WAYS)), Err(table(0)));
        assert!(state.is_watched(table(0)) && !state.is_watched(table(WAYS)));
        state.unwatch(table(0));
        assert_eq!(state.watch(table(WAYS)), Ok(()));
        assert!(!state.is_watched(table(0)) && (1..=WAYS).all(|n| state.is_watched(table(n))));
    }
}
