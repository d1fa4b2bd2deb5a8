//! What members have said about the new indexes that all of them build.

use super::members::{Text, Words};
use super::sync::{AtomicU32, AtomicU64, Ordering};
use crate::ids::{Gid, MemberId, Oid};
use crate::limits::{INDEX_BUILDS_MAX, MEMBERS_MAX};

/// Added to the number of a member that could not build the index.
const FAILED: u64 = 1 << 32;

/// Lower numbers stand for other tasks that members answer, because no user's object has them.
const FIRST_INDEX: u32 = 16384;

/// An index, with the last answer of each member.
#[repr(C)]
#[derive(Debug)]
struct Build {
    /// OID of the index, 0 for none.
    index: AtomicU32,
    /// For each member that has answered its number, with [`FAILED`] if it could not build the
    /// index, and the GID that the answer is about.
    answers: [Words<2>; MEMBERS_MAX],
    /// Number of the member that failed last.
    failed: AtomicU32,
    /// SQLSTATE of its error.
    sqlstate: AtomicU32,
    /// Message of its error.
    message: Text,
    /// GID at which a member last asked all others for the index.
    asked: AtomicU64,
    /// GID that the last answer of this member was about.
    told: AtomicU64,
}

impl Build {
    fn answers(&self) -> impl Iterator<Item = (u64, Gid)> {
        let answers = self.answers.iter().map(|answer| answer.load());
        answers
            .take_while(|[number, _]| *number != 0)
            .map(|[number, gid]| (number, Gid(gid)))
    }
}

/// The latest builds. Written by the helper that applies a schema change; there is one at a time.
/// Only what this member has told is written by the process that builds its indexes.
#[repr(C)]
#[derive(Debug)]
pub struct IndexBuilds {
    /// Number of builds so far, and of other tasks.
    begun: [AtomicU32; 2],
    /// Those are short and can be many, so they have places of their own.
    builds: [Build; 2 * INDEX_BUILDS_MAX],
}

/// Why a member could not build an index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BuildError {
    /// The member.
    pub member: MemberId,
    /// SQLSTATE as PostgreSQL packs it.
    pub sqlstate: u32,
    /// Message of the error.
    pub message: String,
}

/// What members have answered.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Answers {
    /// Members that have the index.
    pub built: Vec<MemberId>,
    /// Members that could not build it. They try again, and may answer again.
    pub failed: Vec<MemberId>,
    /// The last error, if its member still has not built the index.
    pub error: Option<BuildError>,
}

impl IndexBuilds {
    pub(super) fn new() -> Self {
        Self {
            begun: std::array::from_fn(|_| AtomicU32::new(0)),
            builds: std::array::from_fn(|_| Build {
                index: AtomicU32::new(0),
                answers: std::array::from_fn(|_| Words::new()),
                failed: AtomicU32::new(0),
                sqlstate: AtomicU32::new(0),
                message: Text::new(),
                asked: AtomicU64::new(0),
                told: AtomicU64::new(0),
            }),
        }
    }

    fn find(&self, index: Oid) -> Option<&Build> {
        (self.builds.iter()).find(|b| b.index.load(Ordering::Acquire) == index.0)
    }

    /// Takes the place of the oldest one of its kind.
    fn add(&self, index: Oid) -> &Build {
        let kind = usize::from(index.0 < FIRST_INDEX);
        let nth = self.begun[kind].fetch_add(1, Ordering::Relaxed) as usize;
        let build = &self.builds[kind * INDEX_BUILDS_MAX + nth % INDEX_BUILDS_MAX];
        build.index.store(0, Ordering::Release);
        for answer in &build.answers {
            answer.store(&[]);
        }
        build.failed.store(0, Ordering::Relaxed);
        build.asked.store(0, Ordering::Relaxed);
        build.told.store(0, Ordering::Relaxed);
        build.index.store(index.0, Ordering::Release);
        build
    }

    fn find_or_add(&self, index: Oid) -> &Build {
        self.find(index).unwrap_or_else(|| self.add(index))
    }

    fn answer(&self, index: Oid, member: MemberId, flag: u64, gid: Gid) {
        let build = self.find_or_add(index);
        let number = u64::from(member.0);
        let is_own = |a: &&Words<2>| [0, number].contains(&(a.load()[0] & !FAILED));
        if let Some(place) = build.answers.iter().find(is_own) {
            place.store(&[number | flag, gid.0]);
        }
    }

    /// Records that a member has the index, as of `gid`.
    pub fn built(&self, index: Oid, member: MemberId, gid: Gid) {
        self.answer(index, member, 0, gid);
    }

    /// Records that a member could not build the index from what it had at `gid`.
    pub fn failed(&self, index: Oid, error: &BuildError, gid: Gid) {
        // The error is there before the answer that refers to it.
        let build = self.find_or_add(index);
        build.message.set(&error.message);
        build.sqlstate.store(error.sqlstate, Ordering::Relaxed);
        (build.failed).store(error.member.0.into(), Ordering::Release);
        self.answer(index, error.member, FAILED, gid);
    }

    /// What members have answered as of `since` or later.
    #[must_use]
    pub fn answers(&self, index: Oid, since: Gid) -> Answers {
        let mut answers = Answers::default();
        let Some(build) = self.find(index) else {
            return answers;
        };
        for (number, _) in build.answers().filter(|(_, gid)| *gid >= since) {
            let is_built = number & FAILED == 0;
            let list = if is_built {
                &mut answers.built
            } else {
                &mut answers.failed
            };
            list.push(MemberId(number as u16));
        }
        let failed = MemberId(build.failed.load(Ordering::Acquire) as u16);
        answers.error = answers.failed.contains(&failed).then(|| BuildError {
            member: failed,
            sqlstate: build.sqlstate.load(Ordering::Relaxed),
            message: build.message.get(),
        });
        answers
    }

    /// Records that a member has asked all others for the index, at `gid`.
    pub fn ask(&self, index: Oid, gid: Gid) {
        let build = self.find_or_add(index);
        build.asked.store(gid.0, Ordering::Release);
    }

    /// The GID at which a member has asked for the index, if this one has not answered since.
    #[must_use]
    pub fn asked(&self, index: Oid) -> Option<Gid> {
        let build = self.find(index)?;
        let asked = build.asked.load(Ordering::Acquire);
        (asked > build.told.load(Ordering::Relaxed)).then_some(Gid(asked))
    }

    /// Records that this member has answered, as of `gid`.
    pub fn told(&self, index: Oid, gid: Gid) {
        if let Some(build) = self.find(index) {
            build.told.store(gid.0, Ordering::Relaxed);
        }
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    const INDEX: Oid = Oid(16400);

    fn error(member: u16) -> BuildError {
        BuildError {
            member: MemberId(member),
            sqlstate: 7,
            message: format!("no room on {member}"),
        }
    }

    fn answers(built: &[u16], failed: &[u16], error: Option<BuildError>) -> Answers {
        let members = |numbers: &[u16]| numbers.iter().map(|n| MemberId(*n)).collect();
        Answers {
            built: members(built),
            failed: members(failed),
            error,
        }
    }

    #[test]
    fn a_member_that_failed_may_succeed_later() {
        let builds = IndexBuilds::new();
        let now = || builds.answers(INDEX, Gid::ZERO);
        assert_eq!(now(), Answers::default());
        builds.built(INDEX, MemberId(2), Gid(5));
        assert_eq!(now(), answers(&[2], &[], None));
        builds.failed(INDEX, &error(3), Gid(5));
        builds.failed(INDEX, &error(2), Gid(6));
        assert_eq!(now(), answers(&[], &[2, 3], Some(error(2))));
        builds.built(INDEX, MemberId(2), Gid(7));
        assert_eq!(now(), answers(&[2], &[3], None));
        builds.built(INDEX, MemberId(3), Gid(8));
        assert_eq!(now(), answers(&[2, 3], &[], None));
    }

    #[test]
    fn an_answer_from_before_the_question_does_not_count() {
        let builds = IndexBuilds::new();
        builds.failed(INDEX, &error(2), Gid(9));
        builds.built(INDEX, MemberId(3), Gid(10));
        assert_eq!(builds.answers(INDEX, Gid(10)), answers(&[3], &[], None));
        assert_eq!(builds.asked(INDEX), None);
        builds.ask(INDEX, Gid(10));
        builds.told(INDEX, Gid(9));
        assert_eq!(builds.asked(INDEX), Some(Gid(10)));
        builds.told(INDEX, Gid(10));
        assert_eq!(builds.asked(INDEX), None);
    }

    #[test]
    fn other_tasks_make_no_build_be_forgotten() {
        let builds = IndexBuilds::new();
        builds.built(INDEX, MemberId(2), Gid(1));
        (1..1000).for_each(|task| builds.built(Oid(task), MemberId(1), Gid(2)));
        assert_eq!(builds.answers(INDEX, Gid::ZERO), answers(&[2], &[], None));
        assert_eq!(
            builds.answers(Oid(999), Gid::ZERO),
            answers(&[1], &[], None)
        );
    }

    #[test]
    fn the_oldest_build_is_forgotten() {
        let builds = IndexBuilds::new();
        for i in 0..=INDEX_BUILDS_MAX as u32 {
            builds.built(Oid(20000 + i), MemberId(1), Gid(1));
        }
        assert_eq!(builds.answers(Oid(20000), Gid::ZERO), Answers::default());
        let newer = builds.answers(Oid(20001), Gid::ZERO);
        assert_eq!(newer, answers(&[1], &[], None));
    }
}
