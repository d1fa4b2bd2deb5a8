//! The fencing token under which a session has its locks.

use super::Locker;
use super::backend::{Awaited, Backend, Failure, Note, Result};
use super::state::{Cover, Transaction};
use crate::ids::Gid;
use crate::locks::directory::Claim;

impl<B: Backend> Locker<B> {
    /// Whether the session has row locks, strong locks or advisory locks of the group.
    pub fn has_locks(&self) -> bool {
        self.with(|s| s.token_of_locks().is_some())
    }

    /// Notes that the group may not know a lock under which the transaction writes.
    pub fn break_cover(&self) {
        self.with(|s| s.transaction.cover = Cover::Broken);
    }

    /// Returns the member's fencing token, and waits for it if there is none yet. `None` if there
    /// is no group, or if this member is in no state to grant locks.
    pub async fn await_fencing_token(&self) -> Result<Option<u64>, B> {
        let lock_state = self.0.lock_state();
        let look = || match (lock_state.has_group(), lock_state.fencing_token()) {
            (true, 0) => None,
            (has_group, fencing_token) => Some(has_group.then_some(fencing_token)),
        };
        if let Some(known) = look() {
            return Ok(known);
        }
        let found = self.0.wait(Awaited::FencingToken, None, || Ok(look()));
        Ok(found.await?.flatten())
    }

    /// Fails if the session's locks may be given to others, because their fencing token has
    /// expired. If the token has ended because no other member needs locks any more, this only
    /// forgets the locks.
    pub fn check(&self) -> Result<(), B> {
        let lock_state = self.0.lock_state();
        let fencing_token = self.with(|s| s.token_of_locks());
        match fencing_token.filter(|token| *token != lock_state.fencing_token()) {
            Some(token) if lock_state.has_lost(token) => Err(self.0.error(Failure::LocksLost)),
            Some(_) => {
                self.with(|s| {
                    s.objects.clear();
                    s.transaction = Transaction::NEW;
                });
                self.break_cover();
                self.0.note(Note::Waived);
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// The fencing token under which the session takes another lock. `None` if it needs none from
    /// the group.
    pub(super) async fn begin(&self) -> Result<Option<u64>, B> {
        self.check()?;
        let fencing_token = self.await_fencing_token().await?;
        if fencing_token.is_none() && self.0.lock_state().has_group() {
            return Err(self.0.error(Failure::Unavailable));
        }
        self.check()?;
        let (token, visible) = (fencing_token.unwrap_or(0), self.0.visible());
        self.with(|s| {
            s.transaction.locks_in(token, visible);
            s.fencing_token = s.token_of_locks().unwrap_or(token);
        });
        Ok(fencing_token)
    }

    /// Gives up the member's fencing token, so that all its locks end at one point of the total
    /// order. Called when the session stops waiting for its verdict. Its changeset may still pass,
    /// so its locks must not go to others before that is decided.
    pub fn resign(&self) {
        if let Some(fencing_token) = self.with(|s| s.token_of_locks()) {
            self.0.lock_state().resign(fencing_token);
        }
    }

    /// What the transaction's changeset says about its locks. `has_waited` gets the GID that was
    /// visible at its first lock.
    pub fn claim(
        &self,
        is_awaited: bool,
        has_waited: impl FnOnce(Gid) -> bool,
    ) -> Result<Claim, B> {
        self.check()?;
        let (slot, current) = (self.0.slot(), self.0.lock_state().fencing_token());
        let (cover, round, of_locks) =
            self.with(|s| (s.transaction.cover, s.transaction.round, s.token_of_locks()));
        let since = match cover {
            Cover::Since(fencing_token, gid) if fencing_token == current => Some(gid),
            _ => None,
        };
        Ok(Claim {
            fencing_token: of_locks.or(since.map(|_| current)).unwrap_or(0),
            slot,
            round: round.unwrap_or_else(|| self.0.with_table(|table| table.round(slot))),
            is_covered: since.is_some(),
            has_waited: since.is_some_and(has_waited),
            is_awaited,
        })
    }
}
