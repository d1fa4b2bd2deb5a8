//! Says whether a request may be refused as busy: another session must hold or await a lock in its
//! way. It knows what sessions have asked for, and nothing of their managers.

use pgr_core::ids::Gid;
use pgr_core::locks::key::{Lock, Space};
use std::collections::BTreeMap;

/// Without a doubt, a home answers from its own copy, so a lock stays busy until its release has
/// arrived there. Without faults, that takes less than so many µs after the holder's client has got
/// its answer.
const RELEASE_TIME: u64 = 250_000;

/// A session: the site of its member, and its slot.
pub type Who = (usize, usize);

/// The locks that a session has asked for.
#[derive(Clone, Copy, Debug)]
pub enum Wanted {
    One(Lock),
    /// The keys that a home makes of new values. Their ids have more than 32 bits.
    Serials,
    /// The lock of a whole table, which a transaction takes if it has too many of its rows.
    Overflow(Space),
}

impl Wanted {
    fn keeps_out(self, lock: Lock) -> bool {
        match self {
            Wanted::Overflow(space) => space == lock.key.space,
            Wanted::One(other) => other.key == lock.key && other.mode.conflicts(lock.mode),
            Wanted::Serials => lock.key.space.is_relation() && lock.key.id > u64::from(u32::MAX),
        }
    }
}

/// What a session may know when it asks.
#[derive(Clone, Copy, Default, Debug)]
pub struct Knowledge {
    /// The time of its question.
    pub asked: u64,
    /// If it has a doubt: it knows of all rollbacks before that time, and of the commits up to
    /// here.
    pub commits: Option<Gid>,
}

/// How anybody can know that a transaction has ended.
#[derive(Clone, Copy, Debug)]
pub enum Reveal {
    /// Its member has rolled it back at this time.
    Rollback(u64),
    /// A member shows this GID.
    Commit(Gid),
}

#[derive(Default)]
struct Transaction {
    wanted: Vec<Wanted>,
    reveal: Option<Reveal>,
}

impl Transaction {
    fn is_known_to_be_over(&self, known: Knowledge) -> bool {
        match (self.reveal, known.commits) {
            (Some(Reveal::Rollback(at)), Some(_)) => at < known.asked,
            (Some(Reveal::Commit(gid)), Some(last)) => gid <= last,
            _ => false,
        }
    }
}

#[derive(Default)]
pub struct Rivals {
    open: BTreeMap<Who, Transaction>,
    /// Those whose clients know of their ends, in the order of that time.
    ended: Vec<(u64, Who, Transaction)>,
    /// The highest GID that a session could see on its member.
    pub shown: Gid,
}

impl Rivals {
    pub fn wants(&mut self, who: Who, wanted: Wanted) {
        self.open.entry(who).or_default().wanted.push(wanted);
    }

    pub fn reveals(&mut self, who: Who, reveal: Reveal) {
        self.open
            .entry(who)
            .or_default()
            .reveal
            .get_or_insert(reveal);
    }

    /// The session's client knows that its transaction has ended.
    pub fn ends(&mut self, who: Who, now: u64) {
        let ended = self.open.remove(&who);
        self.ended.extend(ended.map(|ended| (now, who, ended)));
    }

    /// Whether a lock may have been busy for a session at some time since it has asked.
    pub fn has_any(&self, who: Who, lock: Lock, known: Knowledge) -> bool {
        let lately = self.ended.iter().rev();
        let lately = lately.take_while(|(ended, ..)| ended + RELEASE_TIME >= known.asked);
        (self
            .open
            .iter()
            .chain(lately.map(|(_, other, of)| (other, of))))
        .filter(|(other, of)| **other != who && !of.is_known_to_be_over(known))
        .any(|(_, of)| of.wanted.iter().any(|wanted| wanted.keeps_out(lock)))
    }
}
