//! How long NOWAIT, SKIP LOCKED and their kin wait for a member that lags.
//!
//! They wait for holders that are ending, and for the commit of a lock's last holder. A statement
//! that has waited in vain becomes *impatient* for a while, so that its waits don't add up. It then
//! asks without a doubt. So it still gets a lock that is free, and a refusal comes with a WARNING.

use super::Locker;
use super::backend::{Awaited, Backend, Note, Result};
use super::state::{Impatience, Refusal};
use crate::ids::Gid;
use crate::limits::{NOWAIT_TIMEOUT, NOWAIT_TIMEOUT_MIN};
use crate::locks::request::WaitPolicy;
use std::time::Duration;

impl<B: Backend> Locker<B> {
    fn impatience(&self) -> Option<Impatience> {
        let lasts = |i: &Impatience| i.statement == self.0.statement() && self.0.now() < i.until;
        self.with(|s| s.impatience).filter(lasts)
    }

    /// How long a request that does not wait may still wait for ending holders. `None` if it takes
    /// the first answer, because nobody would notice a refusal, or the statement is impatient.
    pub(super) fn patience(&self) -> Option<Duration> {
        let timeout = match self.0.refusal()? {
            Refusal::Skips => NOWAIT_TIMEOUT_MIN,
            Refusal::Tells => self.0.lock_timeout().unwrap_or(NOWAIT_TIMEOUT),
        };
        (self.impatience().is_none()).then(|| timeout.max(NOWAIT_TIMEOUT_MIN))
    }

    /// Makes the statement impatient, unless it is.
    pub(super) fn lose_patience(&self) {
        self.change_impatience(|_| ());
    }

    fn change_impatience<T>(&self, change: impl FnOnce(&mut Impatience) -> T) -> T {
        let impatience = self.impatience().unwrap_or_else(|| Impatience {
            statement: self.0.statement(),
            until: self.0.now() + NOWAIT_TIMEOUT,
            has_warned: false,
            stuck_at: None,
        });
        self.with(|s| change(s.impatience.insert(impatience)))
    }

    /// Called when a lock is refused although its holder may have ended.
    pub(super) fn warn_of_refusal(&self) {
        if !self.change_impatience(|i| std::mem::replace(&mut i.has_warned, true)) {
            self.0.note(Note::GaveUp);
        }
    }

    /// Waits until the member shows the GID of a grant. Returns false if that takes too long for a
    /// request that does not wait. The caller must then release the lock.
    pub(super) async fn await_grant(&self, gid: Gid) -> Result<bool, B> {
        if self.0.visible() < gid && self.0.refusal().is_some() {
            let is_stuck = self.impatience().and_then(|i| i.stuck_at) == Some(self.0.visible());
            let limit = if is_stuck {
                Duration::ZERO
            } else {
                NOWAIT_TIMEOUT
            };
            let look = || Ok((self.0.visible() >= gid || self.0.must_abort()).then_some(()));
            let shown = (self.0.wait(Awaited::Commit(gid), Some(limit), look)).await?;
            if shown.is_none() && self.0.is_granting() {
                let visible = self.0.visible();
                self.change_impatience(|i| i.stuck_at = Some(visible));
                return Ok(false);
            }
        }
        self.0.await_visible(gid).await.map(|()| true)
    }

    /// Like [`Locker::await_grant`] for a request with this wait policy. Warns of a refusal.
    pub async fn accept_grant(&self, gid: Gid, wait_policy: WaitPolicy) -> Result<bool, B> {
        if wait_policy != (WaitPolicy::Try {}) {
            return self.0.await_visible(gid).await.map(|()| true);
        }
        let is_shown = self.await_grant(gid).await?;
        if !is_shown {
            self.warn_of_refusal();
        }
        Ok(is_shown)
    }
}
