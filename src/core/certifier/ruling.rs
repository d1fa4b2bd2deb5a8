//! All that decides about one delivered changeset, in the order in which it is asked.

use super::Verdict;
use super::open_transactions::FragmentPosition;
use super::pins::{PinStep, Refusal};
use super::questions::Roster;
use super::replicated::Replicated;
use crate::changeset::LockMode;
use crate::changeset::decode::Changeset;
use crate::changeset::header::{
    FLAG_DETACHED, FLAG_MAY_BE_LATE, FLAG_SCHEMA, Header, ISOLATION_SERIALIZABLE,
};
use crate::ids::{Gid, MemberId, MessageId};
use crate::locks::directory::Claim;
use crate::past::verdicts;
use crate::writeset::database::{existence, scoped};
use crate::writeset::footprint::{Access, is_read, reshaped};
use crate::writeset::key::KEY_READ;
use std::collections::BTreeMap;

/// A changeset, with what its message says of it.
pub struct Submission<'a> {
    /// The message.
    pub id: MessageId,
    /// The changeset.
    pub changeset: &'a Changeset<'a>,
    /// What it does to pins.
    pub step: Option<&'a PinStep>,
    /// What its origin says of its locks.
    pub claim: Option<Claim>,
    /// The question that it has opened, if it comes for the second time.
    pub question: Option<u64>,
}

/// What becomes of a changeset.
pub enum Ruling {
    /// It commits.
    Accepted(Accepted),
    /// It has opened a question, and its origin may send it again with this claim.
    Late(Claim),
    /// The state lacks its fragments. Its keys were not looked at.
    FragmentsLost,
    /// Its origin has lost its locks. Its keys were not looked at.
    Fenced,
    /// Not all members have agreed to its question. Its keys were not looked at.
    Unanswered,
    /// Pins refuse it.
    Refused(Refusal),
    /// As [`Verdict::Reserved`], with the relation and the member.
    Reserved(u32, MemberId),
    /// As [`Verdict::Conflict`], with the relation, the GID and its origin.
    Conflict(u32, Gid, MemberId),
    /// As [`Verdict::BelowFloor`].
    BelowFloor,
}

/// A changeset that commits.
pub struct Accepted {
    /// Its GID.
    pub gid: Gid,
    /// The highest GID that it depends on.
    pub depends_on: Gid,
    /// The places of its fragments.
    pub fragments: Vec<FragmentPosition>,
    /// The keys that late writers must know of; `None` stands for all.
    pub used: Option<Vec<Access>>,
    /// The questions that it has closed, each with the relation by which that writer fails.
    pub overtaken: BTreeMap<u64, u32>,
}

impl Replicated {
    /// Decides about the next changeset of the order.
    pub fn rule(&mut self, submission: &Submission<'_>, digest_gids: u64) -> Ruling {
        let Submission {
            id,
            changeset,
            step,
            claim,
            question,
        } = *submission;
        let header = changeset.header();
        let late = question.and_then(|question| self.questions.close(question));
        let late = late.filter(|late| late.awaited.is_empty());
        let places = |list| self.places(id, list);
        let Some(fragments) = changeset.fragments().map_or(Some(Vec::new()), places) else {
            return Ruling::FragmentsLost;
        };
        if self.fences((header, step), claim) {
            return Ruling::Fenced;
        }
        if question.is_some() && late.is_none() {
            return Ruling::Unanswered;
        }
        let detached = header.flags & FLAG_DETACHED != 0;
        let database = header.database_number();
        // A transaction fails if its database was dropped. A detached changeset keeps no entries
        // from being forgotten, so helpers skip it instead.
        // One that has pinned its keys has pinned its database, too. It must pass even if its
        // snapshot lies below the floor, where this key could not be checked.
        let is_promised =
            !verdicts::rechecks_pinned_database(header) && self.pins.is_held(header, step);
        let exists = (!verdicts::trusts_first_database(header) && !detached && !is_promised)
            .then(|| existence(database, header.snapshot_gid, LockMode::KeyShare, KEY_READ));
        let keys = changeset.keys().map(scoped(database)).chain(exists);
        let widened = match header.isolation {
            ISOLATION_SERIALIZABLE => self.reshapes.widened(database, keys.clone()),
            _ => Vec::new(),
        };
        let all = keys.clone().chain(widened.iter().copied());
        let used = self.used((header, step), all);
        // Pins were widened at the schema change, and what they have promised must pass.
        let is_pinned = !widened.is_empty() && self.pins.is_held(header, step);
        let keys = keys.chain(widened.iter().copied().filter(move |_| !is_pinned));
        let checked = keys.clone().filter(|key| late.is_none() || !is_read(key));
        // A writer that is late itself overwrites no pinned read.
        let flags = header.flags & !(u16::from(late.is_some()) * FLAG_MAY_BE_LATE);
        let verdict = self.judge(
            (&Header { flags, ..*header }, step),
            claim,
            checked,
            digest_gids,
        );
        self.end_reservation(header);
        match (verdict, claim) {
            (Err(refusal), _) => Ruling::Refused(refusal),
            (Ok(Verdict::Pass { gid, depends_on }), _) => {
                let mut written = late.map_or(Vec::new(), |late| late.footprint.written);
                if header.flags & FLAG_SCHEMA != 0 {
                    written.extend(reshaped(database, keys));
                }
                let made_late = self.pins.late().filter(|(_, before)| before.next() == gid);
                written.extend(made_late.flat_map(|(late, _)| self.pins.written_by(late)));
                let overtaken = self.overtake(used.as_deref(), &written);
                Ruling::Accepted(Accepted {
                    gid,
                    depends_on,
                    fragments,
                    used,
                    overtaken,
                })
            }
            (Ok(Verdict::Reserved { relation, member }), _) => Ruling::Reserved(relation, member),
            (_, Some(claim)) if question.is_none() && self.ask(header, claim, keys) => {
                Ruling::Late(claim)
            }
            (
                Ok(Verdict::Conflict {
                    relation,
                    gid,
                    origin,
                }),
                _,
            ) => Ruling::Conflict(relation, gid, origin),
            (Ok(Verdict::BelowFloor), _) => Ruling::BelowFloor,
        }
    }

    /// Closes the questions that a commit overtakes. `late` is what it has written if it is late,
    /// the tables that it has reshaped, and the writes of foreign commits that it has made late.
    fn overtake(&mut self, used: Option<&[Access]>, late: &[Access]) -> BTreeMap<u64, u32> {
        let overtaken = match used {
            Some(used) => self.questions.overtaken(used, late),
            None => (self.questions.open().keys().map(|question| (*question, 0))).collect(),
        };
        for question in overtaken.keys() {
            self.questions.close(*question);
        }
        overtaken
    }

    /// Follows a change of the fencing tokens, or of the mode. If other members are asked from now
    /// on, returns the questions that this closes.
    pub fn follow_roster(&mut self) -> Option<Vec<u64>> {
        let is_on = self.mode.passes_late_writers();
        let tokens = self.directory.fencing_tokens.iter();
        let roster: Roster = is_on.then(|| tokens.map(|(id, token)| (*id, token.since)).collect());
        let last_gid = self.last_gid();
        (roster != *self.questions.roster()).then(|| self.questions.set_roster(roster, last_gid))
    }
}
