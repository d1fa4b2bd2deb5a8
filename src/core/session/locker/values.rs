//! The values of sequences that a session gets from their homes (`src/core/locks/stock.rs`).

use super::Locker;
use super::backend::{Awaited, Backend, Failure, Result};
use crate::ids::Gid;
use crate::limits::READ_LEASE;
use crate::locks::key::Space;
use crate::locks::request::{Answer, Question};
use crate::shmem::trips::Purpose;

/// What a question about the next value of a sequence gets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Drawn {
    /// That value.
    Value(i64),
    /// The home has none in stock.
    Empty,
    /// There is no group yet, so sequences have no homes.
    NoHome,
}

impl<B: Backend> Locker<B> {
    /// Gets the next value of a sequence, when its home has applied the GID `after`. The member may
    /// borrow the sequence if it `is_far_from_end`. If the session `is_in_line`, the home decides
    /// when (`locks/manager/draw_order.rs`).
    pub async fn draw(
        &self,
        space: Space,
        after: Gid,
        is_in_line: bool,
        is_far_from_end: impl Fn() -> Result<bool, B>,
    ) -> Result<Drawn, B> {
        while let Some(fencing_token) = self.await_fencing_token().await? {
            let is_confirmed = self.0.lock_state().is_confirmed(self.0.now(), READ_LEASE);
            let (own, last_set, is_slow) = self.0.with_table(|table| {
                let may_take = is_confirmed && !(is_in_line && table.serves(space));
                let own = may_take.then(|| table.next_value(space)).flatten();
                own.inspect(|_| self.count_use(table, space, true));
                let is_slow = own.is_none() && table.is_slow(space);
                (own, table.stocks.last_set(), is_slow)
            });
            if let Some(value) = own {
                return Ok(Drawn::Value(value));
            }
            if is_slow && !is_in_line && self.borrows() && is_far_from_end()? {
                self.before_trip(1, [(space, true)].into_iter());
            }
            let question = Question::Next {
                space,
                after: after.max(last_set),
                fetches: is_slow && self.fetches(),
            };
            if let Some(drawn) = self.ask_home(space, question, fencing_token).await? {
                return Ok(drawn);
            }
        }
        match self.0.lock_state().has_group() {
            true => Err(self.0.error(Failure::Unavailable)),
            false => Ok(Drawn::NoHome),
        }
    }

    /// The value that the home would hand out next. `None` if its stock does not reach up to
    /// `last`, or it can't be asked.
    pub async fn peek(&self, space: Space, last: i64) -> Result<Option<i64>, B> {
        // A trigger may alter a sequence whose next values its statement has drawn.
        if self.has_prefetched_value(space) {
            self.give_back();
        }
        while let Some(fencing_token) = self.await_fencing_token().await? {
            self.check()?;
            let question = Question::Peek { space, last };
            match self.ask_home(space, question, fencing_token).await? {
                Some(Drawn::Value(value)) => return Ok(Some(value)),
                Some(_) => break,
                None => {}
            }
        }
        Ok(None)
    }

    /// `None` if the session must ask again.
    async fn ask_home(
        &self,
        space: Space,
        question: Question,
        fencing_token: u64,
    ) -> Result<Option<Drawn>, B> {
        let number = self.0.next_number();
        let _trip = self.trip_to(space, Purpose::Values);
        if !self.0.send(number, question) {
            return Err(self.0.error(Failure::QueueFull));
        }
        let look = || self.answer_in(fencing_token, number);
        match self.0.wait(Awaited::Values, None, look).await? {
            Some(Answer::Value { value }) => Ok(Some(Drawn::Value(value))),
            Some(Answer::Busy {}) => Ok(Some(Drawn::Empty)),
            Some(_) => Ok(None),
            None => Err(self.0.error(Failure::Unavailable)),
        }
    }

    /// Takes the next prefetched value of a sequence.
    pub fn take_prefetched_value(&self, sequence: Space) -> Option<i64> {
        self.with(|s| {
            let values = &mut s.prefetch.values;
            values.retain(|values| values.count > 0);
            values.iter_mut().find(|v| v.sequence == sequence)?.take()
        })
    }

    /// Whether the session has a prefetched value of a sequence.
    pub fn has_prefetched_value(&self, sequence: Space) -> bool {
        self.with(|s| (s.prefetch.values.iter()).any(|v| v.sequence == sequence && v.count > 0))
    }

    /// The values that [`Locker::take_prefetched_value`] is going to return.
    pub fn prefetched_values(&self, sequence: Space) -> Vec<i64> {
        self.with(|s| {
            let own = s.prefetch.values.iter().filter(|v| v.sequence == sequence);
            own.flat_map(|v| (0..v.count).map(|n| v.nth(n))).collect()
        })
    }

    /// Forgets the prefetched values of a sequence, because it is being set.
    pub fn drop_values(&self, sequence: Space) {
        self.with(|s| s.prefetch.values.retain(|v| v.sequence != sequence));
    }

    /// Gives everything back if the sequence may have been set since its prefetched values were
    /// drawn.
    pub fn give_back_if_set(&self, sequence: Space) {
        let is_set = self.with(|s| {
            let last_set = s.prefetch.last_set;
            let first = s.prefetch.values.iter().find(|v| v.sequence == sequence);
            first.is_some_and(|values| self.0.with_table(|t| t.stocks.may_be_set(values, last_set)))
        });
        if is_set {
            self.give_back();
        }
    }
}
