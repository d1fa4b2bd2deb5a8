//! Says whether a request may be refused as busy: another session must hold or await a lock in its
//! way. It knows what sessions have asked for, and nothing of their managers.

use pgr_core::locks::key::{Lock, Mode};
use std::collections::BTreeMap;

/// A home answers from its own copy, so a lock stays busy until its release has arrived there.
/// Without faults, that takes less than so many µs after the holder's client has got its answer.
const RELEASE_TIME: u64 = 250_000;

/// A session: the site of its member, and its slot.
pub type Who = (usize, usize);

/// The locks that a session has asked for.
#[derive(Clone, Copy, Debug)]
pub enum Wanted {
    One(Lock),
    /// The keys that a home makes of new values. Their ids have more than 32 bits.
    Serials,
}

impl Wanted {
    fn keeps_out(self, lock: Lock) -> bool {
        match self {
            Wanted::One(other) if other.mode == Mode::Whole => other.key.space == lock.key.space,
            Wanted::One(other) => other.key == lock.key && other.mode.conflicts(lock.mode),
            Wanted::Serials => lock.key.space.is_relation() && lock.key.id > u64::from(u32::MAX),
        }
    }
}

#[derive(Default)]
pub struct Rivals {
    open: BTreeMap<Who, Vec<Wanted>>,
    /// Those of transactions that have ended, in the order of that time.
    ended: Vec<(u64, Who, Wanted)>,
}

impl Rivals {
    pub fn wants(&mut self, who: Who, wanted: Wanted) {
        self.open.entry(who).or_default().push(wanted);
    }

    /// The session's client knows that its transaction has ended.
    pub fn ends(&mut self, who: Who, now: u64) {
        let wanted = self.open.remove(&who).into_iter().flatten();
        self.ended.extend(wanted.map(|wanted| (now, who, wanted)));
    }

    /// Whether a lock may have been busy for a session at some time since `asked`.
    pub fn has_any(&self, who: Who, lock: Lock, asked: u64) -> bool {
        let open = (self.open.iter()).flat_map(|(other, all)| all.iter().map(|w| (*other, *w)));
        let lately = self.ended.iter().rev();
        let lately = lately.take_while(|(ended, ..)| ended + RELEASE_TIME >= asked);
        (open.chain(lately.map(|(_, other, wanted)| (*other, *wanted))))
            .any(|(other, wanted)| other != who && wanted.keeps_out(lock))
    }
}
