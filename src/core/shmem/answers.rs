//! What members have answered (`worker/inquiry.rs`).

use super::members::{Text, Words};
use super::sync::{AtomicU64, Ordering};
use crate::ids::{Gid, MemberId};
use crate::limits::ANSWERS_KEPT;

/// What an answer is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// The question with this GID.
    Question(Gid),
    /// Whether a role with the first OID here has the second one there.
    Role(u32, u32),
    /// A new index, after the number of its database. Members answer without being asked.
    Index(u32, u32),
}

impl Subject {
    fn words(self) -> [u64; 2] {
        let pair = |high: u32, low: u32| u64::from(high) << 32 | u64::from(low);
        match self {
            Subject::Question(gid) => [1, gid.0],
            Subject::Role(own, theirs) => [2, pair(own, theirs)],
            Subject::Index(database, oid) => [3, pair(database, oid)],
        }
    }

    /// A session reads the answers about its index only when it has built its own. The many short
    /// questions of that time must not push them out.
    fn ring(self) -> usize {
        matches!(self, Subject::Index(..)).into()
    }
}

/// The last answer of a member about a subject.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    /// The member.
    pub member: MemberId,
    /// It had committed everything up to this GID.
    pub since: Gid,
    /// What it has found, if the question asks for more than consent.
    pub value: [u64; 2],
    /// SQLSTATE of its objection, as PostgreSQL packs it; 0 for none.
    pub sqlstate: u32,
    /// Message of that.
    pub message: String,
}

impl Answer {
    /// An answer without an objection.
    #[must_use]
    pub const fn new(member: MemberId, since: Gid, value: [u64; 2]) -> Answer {
        Answer {
            member,
            since,
            value,
            sqlstate: 0,
            message: String::new(),
        }
    }
}

#[repr(C)]
#[derive(Debug)]
struct Row {
    /// The subject, and the numbers of the answer.
    words: Words<7>,
    message: Text,
}

/// The latest answers. They travel as schema changes, so one helper at a time writes them.
#[repr(C)]
#[derive(Debug)]
pub struct Answers {
    /// Rows that each ring has got so far.
    added: [AtomicU64; 2],
    rings: [[Row; ANSWERS_KEPT]; 2],
}

impl Answers {
    fn rows(&self, subject: Subject) -> impl Iterator<Item = (&Row, [u64; 7])> {
        let used = self.rings[subject.ring()]
            .iter()
            .take(self.added[subject.ring()].load(Ordering::SeqCst) as usize);
        used.map(|row| (row, row.words.load()))
            .filter(move |(_, words)| words[..2] == subject.words())
    }

    /// Records an answer, in place of the member's last one or of the oldest of all.
    pub fn record(&self, subject: Subject, answer: &Answer) {
        let ([kind, id], member, ring) = (subject.words(), answer.member.0.into(), subject.ring());
        let own = self.rows(subject).find(|(_, words)| words[2] == member);
        let row = own.map_or_else(
            || {
                &self.rings[ring]
                    [self.added[ring].fetch_add(1, Ordering::SeqCst) as usize % ANSWERS_KEPT]
            },
            |(row, _)| row,
        );
        let [first, second] = answer.value;
        row.message.set(&answer.message);
        row.words.store(&[
            kind,
            id,
            member,
            answer.since.0,
            first,
            second,
            answer.sqlstate.into(),
        ]);
    }

    /// The answers about a subject.
    pub fn about(&self, subject: Subject) -> impl Iterator<Item = Answer> {
        self.rows(subject).map(
            |(row, [_, _, member, since, first, second, sqlstate])| Answer {
                sqlstate: sqlstate as u32,
                message: row.message.get(),
                ..Answer::new(MemberId(member as u16), Gid(since), [first, second])
            },
        )
    }

    /// Forgets all answers, because GIDs begin anew.
    pub fn clear(&self) {
        self.rings
            .iter()
            .flatten()
            .for_each(|row| row.words.store(&[]));
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;
    use crate::shmem::layout::tests::Region;

    const INDEX: Subject = Subject::Index(0, 16400);

    fn consent(member: u16, since: u64) -> Answer {
        Answer::new(MemberId(member), Gid(since), [since, 9])
    }

    #[test]
    fn the_last_answer_of_each_member_counts_for_its_subject_only() {
        let region = Region::new(1, 16);
        let table = region.shared().answers();
        let objection = Answer {
            sqlstate: 7,
            message: "no room".into(),
            ..consent(2, 5)
        };
        table.record(INDEX, &objection);
        table.record(INDEX, &consent(3, 5));
        assert!(table.about(INDEX).eq([objection, consent(3, 5)]));
        table.record(INDEX, &consent(2, 6));
        assert!(table.about(INDEX).eq([consent(2, 6), consent(3, 5)]));
        for other in [Subject::Index(1, 16400), Subject::Question(Gid(16400))] {
            assert_eq!(table.about(other).count(), 0);
        }
        table.clear();
        assert_eq!(table.about(INDEX).count(), 0);
    }

    #[test]
    fn only_indexes_push_out_an_index() {
        let region = Region::new(1, 16);
        let table = region.shared().answers();
        table.record(INDEX, &consent(2, 1));
        for other in 1..=ANSWERS_KEPT as u32 {
            assert_eq!(table.about(INDEX).count(), 1);
            table.record(Subject::Question(Gid(other.into())), &consent(2, 2));
            table.record(Subject::Index(0, other), &consent(2, 2));
        }
        assert_eq!(table.about(INDEX).count(), 0);
    }
}
