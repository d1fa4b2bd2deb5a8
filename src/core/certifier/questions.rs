//! The open questions about late writers. See `README.md` for the rule.
//!
//! Members answer for what has happened before a question. What passes while it is open is held
//! against it here. Like the certifier, this state depends on the total order alone.

use crate::changeset::LockMode;
use crate::codec::{Codec, fields};
use crate::ids::{Gid, MemberId};
use crate::writeset::footprint::{Access, Footprint};
use std::collections::{BTreeMap, BTreeSet};

/// The members that are asked, each with its fencing token. `None` while the rule does not hold.
pub type Roster = Option<BTreeMap<MemberId, u64>>;

/// Whether a late writer may pass.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Question {
    /// The members that have not agreed yet.
    pub awaited: Vec<MemberId>,
    /// What the writer has done.
    pub footprint: Footprint,
}

fields!(Question { awaited, footprint });

/// For each key and mode, the questions that have it.
type Index = BTreeSet<(u64, LockMode, u64)>;

/// All open questions. Each is named by the position at which its changeset has come first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Questions {
    roster: Roster,
    /// The last GID before the roster became what it is. Readers of a member that has come or gone
    /// since may have had any snapshot up to it, and nobody knows what they have read.
    since: Gid,
    open: BTreeMap<u64, Question>,
    read: Index,
    written: Index,
}

impl Questions {
    /// Whether the rule has never held.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        *self == Questions::default()
    }

    /// The members that are asked.
    #[must_use]
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// The open questions.
    #[must_use]
    pub fn open(&self) -> &BTreeMap<u64, Question> {
        &self.open
    }

    /// Takes a new roster after this GID. Returns the questions that end by that.
    pub fn set_roster(&mut self, roster: Roster, last_gid: Gid) -> Vec<u64> {
        let ended = Vec::from_iter(self.open.keys().copied());
        *self = Questions {
            roster,
            since: last_gid,
            ..Questions::default()
        };
        ended
    }

    /// Opens a question. Returns false if the members can't answer it.
    pub fn ask(&mut self, question: u64, footprint: Footprint) -> bool {
        let awaited = Vec::from_iter(self.roster.iter().flat_map(|all| all.keys().copied()));
        let is_possible = !awaited.is_empty() && footprint.snapshot >= self.since;
        if is_possible {
            self.insert(question, Question { awaited, footprint });
        }
        is_possible
    }

    /// Notes a member's consent. Returns true if it was the last one that the question has needed.
    pub fn agree(&mut self, question: u64, member: MemberId) -> bool {
        self.open.get_mut(&question).is_some_and(|open| {
            let was_awaited = open.awaited.contains(&member);
            open.awaited.retain(|other| *other != member);
            was_awaited && open.awaited.is_empty()
        })
    }

    /// Ends a question, and returns it if it was open.
    pub fn close(&mut self, question: u64) -> Option<Question> {
        let ended = self.open.remove(&question)?;
        for (index, accesses) in [
            (&mut self.read, &ended.footprint.read),
            (&mut self.written, &ended.footprint.written),
        ] {
            for access in accesses {
                index.remove(&(access.hash, access.mode, question));
            }
        }
        Some(ended)
    }

    /// The questions whose writers fail, because a transaction passes that has `used` these keys.
    /// `late` is what it has written, if it is late itself. Each comes with the relation at fault.
    #[must_use]
    pub fn overtaken(&self, used: &[Access], late: &[Access]) -> BTreeMap<u64, u32> {
        let mut found = BTreeMap::new();
        for (index, accesses) in [(&self.written, used), (&self.read, late)] {
            for access in accesses.iter().filter(|_| !index.is_empty()) {
                for mode in access.rival_modes() {
                    let all = (access.hash, mode, 0)..=(access.hash, mode, u64::MAX);
                    found.extend(index.range(all).map(|entry| (entry.2, access.relation)));
                }
            }
        }
        found
    }

    fn insert(&mut self, question: u64, open: Question) {
        let entry = |access: &Access| (access.hash, access.mode, question);
        self.read.extend(open.footprint.read.iter().map(entry));
        (self.written).extend(open.footprint.written.iter().map(entry));
        self.open.insert(question, open);
    }
}

impl Codec for Questions {
    fn put(&self, out: &mut impl bytes::BufMut) {
        self.roster.put(out);
        self.since.put(out);
        (self.open.len() as u32).put(out);
        for (question, open) in &self.open {
            question.put(out);
            open.put(out);
        }
    }

    fn get(bytes: &mut &[u8]) -> Option<Questions> {
        let mut questions = Questions {
            roster: Codec::get(bytes)?,
            since: Codec::get(bytes)?,
            ..Questions::default()
        };
        for (question, open) in Vec::<(u64, Question)>::get(bytes)? {
            questions.insert(question, open);
        }
        Some(questions)
    }
}
