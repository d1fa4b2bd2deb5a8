//! Which helpers work in which database.
//!
//! A process can't change its database. The group's first database has helpers of its own. All
//! others share a pool, whose helpers start when there is work and end when they are idle. A
//! database without a helper takes the one that has been idle longest.
//!
//! The last helper of the pool does for further databases what helper 0 does for the first: it
//! takes only the next GID to commit, so that GID always finds a helper.

use super::dispatch::{Dispatch, Helper};
use super::event::Effect;
use crate::ids::Gid;
use crate::limits::HELPER_IDLE_TICKS;
use std::collections::VecDeque;
use std::ops::Range;

/// A helper of the pool.
#[derive(Clone, Copy, Debug, Default)]
struct Place {
    /// Number of the database in which it runs or starts; 0 for none.
    database: u32,
    /// Tick at which it last had work.
    used: u64,
}

/// The databases of the helpers.
#[derive(Debug)]
pub(super) struct Pool {
    /// Number of ordinary helpers of the first database, and the most for any other one.
    pub(super) ordinary: usize,
    /// By the number of the helper. Those of the first database have no meaning.
    places: Vec<Place>,
    /// GIDs that may create, copy or drop a database, and are not committed yet.
    changes: VecDeque<Gid>,
}

impl Pool {
    pub(super) fn new(ordinary: usize, shared: usize) -> Pool {
        let places = vec![Place::default(); 1 + ordinary + shared + 1];
        Pool {
            ordinary,
            places,
            changes: VecDeque::new(),
        }
    }

    /// Number of all helpers.
    pub(super) fn len(&self) -> usize {
        self.places.len()
    }

    fn shared(&self) -> Range<usize> {
        1 + self.ordinary..self.places.len() - 1
    }

    /// The ordinary helpers of a database.
    pub(super) fn of(&self, database: u32) -> impl DoubleEndedIterator<Item = usize> + Clone {
        let all = if database == 0 {
            1..1 + self.ordinary
        } else {
            self.shared()
        };
        all.filter(move |helper| self.places[*helper].database == database)
    }

    /// The helper that is kept for the next GID, if it is in this database.
    pub(super) fn kept(&self, database: u32) -> Option<usize> {
        let helper = if database == 0 { 0 } else { self.shared().end };
        (self.places[helper].database == database).then_some(helper)
    }

    /// Whether a database may get work that has this GID. It must be as it is at that GID, and no
    /// helper may be in the way of an earlier statement about it.
    pub(super) fn is_settled(&self, database: u32, gid: Gid) -> bool {
        database == 0 || self.changes.front().is_none_or(|change| *change >= gid)
    }

    pub(super) fn committed(&mut self, gid: Gid) {
        while self.changes.pop_front_if(|change| *change <= gid).is_some() {}
    }

    /// Records that a helper has ended unasked.
    pub(super) fn vacate(&mut self, helper: u32) {
        self.places[helper as usize].database = 0;
    }

    pub(super) fn touch(&mut self, helper: u32, now: u64) {
        self.places[helper as usize].used = now;
    }
}

impl Dispatch {
    /// Records a GID that may create, copy or drop a database.
    pub fn databases_change(&mut self, gid: Gid) {
        self.pool.changes.push_back(gid);
    }

    /// Starts a helper for a further database whose helpers are all busy, if there is a place.
    /// `is_next`: the work has the next GID to commit. Returns whether one is starting.
    pub(super) fn summon(&mut self, database: u32, is_next: bool, out: &mut Vec<Effect>) -> bool {
        let (pool, helpers) = (&self.pool, &self.helpers);
        let is_starting = |h: usize| matches!(helpers[h], Helper::Absent);
        if database == 0 || pool.of(database).any(is_starting) {
            return database != 0;
        }
        let is_vacant = |h: &usize| pool.places[*h].database == 0;
        let is_idle = |h: &usize| matches!(helpers[*h], Helper::Free);
        let own = pool.of(database).count();
        let vacant = pool
            .shared()
            .find(is_vacant)
            .filter(|_| own < pool.ordinary);
        let idle = || {
            pool.shared()
                .filter(|h| own == 0 && is_idle(h))
                .min_by_key(|h| pool.places[*h].used)
        };
        let kept = || Some(pool.shared().end).filter(|h| is_next && (is_vacant(h) || is_idle(h)));
        let Some(helper) = vacant.or_else(idle).or_else(kept) else {
            return false;
        };
        self.move_helper(helper, database, out);
        true
    }

    /// Ends the helpers of the pool that have been idle for long.
    pub(super) fn dismiss_idle(&mut self, out: &mut Vec<Effect>) {
        for helper in self.pool.shared().start..self.pool.len() {
            match self.helpers[helper] {
                Helper::Free if self.ticks - self.pool.places[helper].used >= HELPER_IDLE_TICKS => {
                    self.move_helper(helper, 0, out);
                }
                Helper::Free => {}
                _ => self.pool.touch(helper as u32, self.ticks),
            }
        }
    }

    fn move_helper(&mut self, helper: usize, database: u32, out: &mut Vec<Effect>) {
        self.helpers[helper] = Helper::Absent;
        self.pool.places[helper] = Place {
            database,
            used: self.ticks,
        };
        out.push(Effect::MoveHelper {
            helper: helper as u32,
            database,
        });
    }
}

#[cfg(test)]
mod tests;
