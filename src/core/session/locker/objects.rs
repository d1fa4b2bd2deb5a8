//! Locks of relations and other objects, and advisory ones. Each has its counterpart in
//! PostgreSQL's lock manager.

use super::Locker;
use super::asking::Outcome;
use super::backend::{Awaited, Backend, Failure, Note, Result};
use super::state::Asker;
use crate::ids::Gid;
use crate::limits::READ_LEASE;
use crate::locks::key::{Lock, RELATIONS, Space};
use crate::locks::request::{Acquire, Locks, Question, WaitPolicy};

/// Whether a lock needs remote strong locks, because it keeps out weak locks or autovacuum.
#[must_use]
pub fn has_remote_locks(lock: Lock) -> bool {
    let is_relation = lock.key.id >> 32 == u64::from(RELATIONS);
    lock.key.space.is(Space::OBJECTS) && (lock.mode.is_against_weak() || is_relation)
}

impl<B: Backend> Locker<B> {
    /// The fencing token of an advisory or a strong lock, if the session has it from the group.
    pub fn token_of(&self, lock: Lock) -> Option<u64> {
        self.with(|s| s.objects.contains(&lock).then_some(s.fencing_token))
    }

    /// Waits until no remote strong lock keeps out a weak lock, unless the session already
    /// `has_it`. Returns false if one does, and `wait_policy` doesn't wait. `writes` says that the
    /// transaction's changeset relies on the lock. Goes on without the group if it can't be asked.
    pub async fn pass(
        &self,
        lock: Lock,
        wait_policy: WaitPolicy,
        writes: bool,
        has_it: impl Fn() -> bool,
    ) -> Result<bool, B> {
        let (lock_state, own) = (self.0.lock_state(), self.0.backend_state(self.0.slot()));
        loop {
            let fencing_token = match lock_state.fencing_token() {
                0 if writes => self.await_fencing_token().await?.unwrap_or(0),
                fencing_token => fencing_token,
            };
            if writes {
                self.with(|s| s.transaction.locks_in(fencing_token, self.0.visible()));
            }
            let outcome = match lock_state.admit(own, lock) {
                Some(gid) if gid <= self.0.visible() => return Ok(true),
                _ if fencing_token == 0 || has_it() => return Ok(true),
                Some(gid) => Outcome::Granted(gid),
                None => {
                    let question = |wait_policy| Question::Pass { lock, wait_policy };
                    (self.ask_patiently(question, wait_policy, lock, fencing_token)).await?
                }
            };
            match outcome {
                Outcome::Granted(gid) if self.0.is_granting() => {
                    // Wait until helpers have applied the change that the strong lock was for. If
                    // the session took its local lock first, they would abort it.
                    return self.accept_grant(gid, wait_policy).await;
                }
                Outcome::Busy => return Ok(false),
                Outcome::Granted(_) | Outcome::Closed => {
                    self.break_cover();
                    return Ok(true);
                }
                Outcome::Again | Outcome::Lost => self.flush().await,
            }
        }
    }

    /// Gets a strong lock from its home, and raises its remote strong locks on the other members if
    /// it needs any. Returns false if the lock is not free, and `wait_policy` doesn't wait.
    pub async fn strong(&self, lock: Lock, wait_policy: WaitPolicy) -> Result<bool, B> {
        let remote_locks = has_remote_locks(lock);
        self.acquire_object(lock, wait_policy, remote_locks).await
    }

    /// Like [`Locker::strong`], for an advisory lock.
    pub async fn advisory(&self, lock: Lock, wait_policy: WaitPolicy) -> Result<bool, B> {
        // A member that is cut off must not grant the lock, only to end the session for its loss.
        let lock_state = self.0.lock_state();
        let may_go_on = || {
            !lock_state.has_group()
                || lock_state.fencing_token() != 0
                    && lock_state.is_confirmed(self.0.now(), READ_LEASE)
        };
        if !may_go_on() {
            let look = || Ok(may_go_on().then_some(()));
            let found = self.0.wait(Awaited::FencingToken, None, look).await?;
            found.ok_or_else(|| self.0.error(Failure::Unavailable))?;
        }
        self.strong(lock, wait_policy).await
    }

    /// Like [`Locker::strong`], with or without remote strong locks.
    pub async fn acquire_object(
        &self,
        lock: Lock,
        wait_policy: WaitPolicy,
        remote_locks: bool,
    ) -> Result<bool, B> {
        let end = self.patience().map(|patience| self.0.now() + patience);
        while let Some(fencing_token) = self.begin().await? {
            let had_locks = self.has_locks();
            // The session may have the group's lock already, if a subtransaction has failed between
            // getting that and getting the lock manager's.
            if !self.with(|s| s.objects.insert(lock)) {
                return Ok(true);
            }
            self.with(|s| s.newest = Some(lock));
            let outcome = (self.ask_for(lock, wait_policy, remote_locks, fencing_token)).await;
            if let Ok(Outcome::Granted(gid)) = outcome {
                self.0.note(Note::Granted);
                self.done(Asker::Request).await;
                if self.accept_grant(gid, wait_policy).await? {
                    return Ok(true);
                }
            }
            self.release_object(lock);
            let outcome = outcome?;
            self.flush().await;
            match outcome {
                Outcome::Busy | Outcome::Granted(_) => return Ok(false),
                Outcome::Again if end.is_some_and(|end| self.0.now() >= end) => {
                    self.lose_patience();
                }
                Outcome::Closed => return Err(self.0.error(Failure::Unavailable)),
                Outcome::Lost if had_locks && self.0.lock_state().has_lost(fencing_token) => {
                    return Err(self.0.error(Failure::LocksLost));
                }
                _ => {}
            }
        }
        Ok(true)
    }

    async fn ask_for(
        &self,
        lock: Lock,
        wait_policy: WaitPolicy,
        remote_locks: bool,
        fencing_token: u64,
    ) -> Result<Outcome, B> {
        // If nobody is in the way, one request gets both the lock and its remote strong locks.
        if remote_locks && wait_policy == (WaitPolicy::Wait {}) && !lock.key.keeps_out_own_member()
        {
            let both = [lock, lock.as_remote_lock()];
            self.prefetch_locks(Asker::Request, &both).await?;
        }
        let request = Acquire {
            locks: Locks::first_of(&[lock]),
            wait_policy,
            keeps: true,
        };
        let first = match self.adopt(lock, fencing_token) {
            true => Outcome::Granted(Gid::ZERO),
            false => self.acquire(request, fencing_token).await?,
        };
        let (Outcome::Granted(gid), true) = (first, remote_locks) else {
            return Ok(first);
        };
        if self.adopt(lock.as_remote_lock(), fencing_token) {
            return Ok(first);
        }
        Ok(match self.raise(lock, wait_policy, fencing_token).await? {
            Outcome::Granted(other) => Outcome::Granted(gid.max(other)),
            outcome => outcome,
        })
    }

    async fn raise(
        &self,
        lock: Lock,
        wait_policy: WaitPolicy,
        fencing_token: u64,
    ) -> Result<Outcome, B> {
        let lock = lock.as_remote_lock();
        let question = |wait_policy| Question::RemoteLock { lock, wait_policy };
        (self.ask_patiently(question, wait_policy, lock, fencing_token)).await
    }

    /// Waits for the transactions of other members whose weak locks conflict with this lock now.
    /// Returns false without a group.
    pub async fn drain(&self, lock: Lock) -> Result<bool, B> {
        while let Some(fencing_token) = self.begin().await? {
            match self
                .raise(lock, WaitPolicy::Drain {}, fencing_token)
                .await?
            {
                Outcome::Granted(gid) => return self.0.await_visible(gid).await.map(|()| true),
                Outcome::Closed => return Err(self.0.error(Failure::Unavailable)),
                _ => self.flush().await,
            }
        }
        Ok(false)
    }

    /// Releases a lock, with its remote strong locks. Others learn of that with the next flush.
    pub fn release_object(&self, lock: Lock) {
        if self.with(|s| s.objects.remove(&lock)) {
            self.release(|table, me, gid| {
                let is_object = lock.key.space.is(Space::OBJECTS);
                let remote_locks = is_object.then(|| table.release(me, lock.as_remote_lock(), gid));
                (table.release(me, lock, gid)).max(remote_locks.unwrap_or_default())
            });
        }
        let is_advisory = |lock: &Lock| lock.key.space.is_advisory();
        if is_advisory(&lock) && !self.with(|s| s.objects.first().is_some_and(is_advisory)) {
            self.0.note(Note::NoAdvisoryLocks);
        }
    }
}
