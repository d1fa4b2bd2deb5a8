//! NOWAIT, SKIP LOCKED and their kin meet no transaction that has ended
//! (`src/core/locks/manager/refusals.rs`). This is the side of the session that asks.

use super::Locker;
use super::backend::{Awaited, Backend, Result};
use super::state::Refusal;
use crate::locks::key::Lock;
use crate::locks::request::{Doubt, Question};

impl<B: Backend> Locker<B> {
    /// Called before the question with this number is sent, which does not wait for its locks.
    pub(super) fn doubt(&self, number: u64, is_advisory: bool) {
        let Some(refusal) = self.0.refusal() else {
            return;
        };
        let (news, awaits_commits) = (self.0.news(), refusal == Refusal::Tells);
        let since = match awaits_commits {
            true => number,
            false => self.with(|s| {
                s.first_skip.take_if(|(of, _)| *of != news);
                s.first_skip.get_or_insert((news, number)).1
            }),
        };
        let doubt = Doubt {
            since,
            seen: self.0.visible(),
            awaits_commits,
            is_advisory,
        };
        self.0.send(number, Question::Doubt { doubt });
    }

    /// Waits for the ending transactions of this member that have one of these locks from the
    /// group. PostgreSQL would refuse the lock, although another member may show their commits
    /// already. Returns false if they take too long.
    pub async fn await_holders(&self, locks: &[Lock]) -> Result<bool, B> {
        if self.0.refusal() != Some(Refusal::Tells) {
            return Ok(true);
        }
        let slots = self.0.with_table(|table| {
            let rivals = locks.iter().flat_map(|lock| {
                let holders = table.holders(lock.key);
                holders.filter_map(|(slot, mode)| mode.conflicts(lock.mode).then_some(slot))
            });
            rivals.collect()
        });
        let is_advisory = locks.iter().all(|lock| lock.key.space.is_advisory());
        self.await_ending(slots, is_advisory).await
    }

    /// Waits for the transactions in these slots that are ending, and so release such a lock.
    /// Returns false if they take too long.
    pub async fn await_ending(&self, slots: Vec<u32>, is_advisory: bool) -> Result<bool, B> {
        let others = slots.into_iter().filter(|slot| *slot != self.0.slot());
        let states = others.map(|slot| self.0.backend_state(slot));
        let all = Vec::from_iter(states.filter_map(|of| Some((of, of.progress_for(is_advisory)?))));
        let have_ended = || !all.iter().any(|(of, before)| of.is_still_ending(*before));
        if !have_ended() {
            let look = || Ok(have_ended().then_some(()));
            let limit = self.patience().unwrap_or_default();
            let ended = self.0.wait(Awaited::Ending, Some(limit), look).await?;
            if ended.is_none() && self.0.is_granting() {
                self.warn_of_refusal();
                return Ok(false);
            }
        }
        Ok(true)
    }
}
