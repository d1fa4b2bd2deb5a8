//! Questions for locks, and the waits for their answers.

use super::Locker;
use super::backend::{Awaited, Backend, Failure, Note, Result};
use crate::ids::Gid;
use crate::locks::job::Job;
use crate::locks::key::{Lock, Mode, Space};
use crate::locks::request::{Acquire, Answer, Question, WaitPolicy};
use crate::locks::table::Released;
use crate::shmem::trips::Purpose;
use std::time::Duration;

/// The time after which a waiter repeats its search for a deadlock. One search per wait would do,
/// as on a single server, because the wait that closes a cycle finds it. But a search can get lost
/// when a member fails.
#[must_use]
pub fn search_again(deadlock_timeout: Duration) -> Duration {
    deadlock_timeout.max(Duration::from_secs(5))
}

/// What came of a question for a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The session has the lock. It must see this GID before it goes on.
    Granted(Gid),
    /// The lock is not free, and the session doesn't wait.
    Busy,
    /// The session must let go of what it has of this lock, and ask again.
    Again,
    /// The fencing token has expired.
    Lost,
    /// The member has no majority, or has failed.
    Closed,
}

fn wait_policy(question: Question) -> Option<WaitPolicy> {
    match question {
        Question::Acquire { request, .. } => Some(request.wait_policy),
        Question::RemoteLock { wait_policy, .. } | Question::Pass { wait_policy, .. } => {
            Some(wait_policy)
        }
        _ => None,
    }
}

fn waits(wait_policy: WaitPolicy) -> bool {
    matches!(wait_policy, WaitPolicy::Wait {} | WaitPolicy::Drain {})
}

impl<B: Backend> Locker<B> {
    /// Whether a space has its home on another member.
    pub fn is_away(&self, space: Space) -> bool {
        !self.0.with_table(|table| table.serves(space))
    }

    /// `None` if this member answers by itself.
    pub(super) fn trip_to(&self, space: Space, purpose: Purpose) -> Option<B::Trip> {
        self.is_away(space).then(|| {
            self.with(|s| s.at_home = 0);
            self.0.trip(purpose)
        })
    }

    pub(super) fn trip_for_lock(&self, space: Space) -> Option<B::Trip> {
        match space.is_relation() {
            true => self.trip_to(space, Purpose::Rows),
            false => self.trip_to(space, Purpose::Objects),
        }
    }

    /// The answer, if there is one. [`Answer::Lost`] also stands for the end of the fencing token.
    pub(super) fn answer_in(&self, fencing_token: u64, number: u64) -> Result<Option<Answer>, B> {
        match self.0.answer(number) {
            None if self.0.lock_state().fencing_token() != fencing_token => {
                Ok(Some(Answer::Lost {}))
            }
            None if self.0.must_abort() => Err(self.0.error(Failure::Aborted)),
            answer => Ok(answer),
        }
    }

    /// Records in the lock table which question the session waits for, so that it can be granted
    /// locks. Returns false if the fencing token has expired.
    pub(super) fn begin_asking(&self, number: u64, fencing_token: u64) -> bool {
        self.0
            .with_table(|table| {
                let is_current = table.fencing_token() == fencing_token;
                is_current.then(|| table.set_asking(self.0.slot(), number))
            })
            .is_some()
    }

    /// Has the next [`Locker::flush`] withdraw the open question.
    pub(super) fn give_up(&self) {
        self.withdraw_question();
        self.with(|s| s.released = Released::Elsewhere);
    }

    /// Sees to it that nothing more is granted for the open question.
    pub fn withdraw_question(&self) {
        (self.0).with_table(|table| table.set_asking(self.0.slot(), 0));
    }

    /// Asks for a lock, and waits with a search for deadlocks and a timeout, as in PostgreSQL's
    /// lock manager. Unless the lock is granted, the question is withdrawn by the next flush. A
    /// grant may have come just before the withdrawal, so the caller must release the lock in that
    /// case, too.
    async fn ask(
        &self,
        question: Question,
        lock: Lock,
        fencing_token: u64,
        timeout: Option<Duration>,
    ) -> Result<Outcome, B> {
        debug_assert!(
            !wait_policy(question).is_some_and(waits) || !self.has_prefetched(),
            "a session waits for {lock:?} while it has prefetched locks"
        );
        let number = self.0.next_number();
        if !self.begin_asking(number, fencing_token) {
            return Ok(Outcome::Lost);
        }
        let _trip = match question {
            Question::Acquire { .. } | Question::RemoteLock { .. } => {
                self.trip_for_lock(lock.key.space)
            }
            _ => None,
        };
        if wait_policy(question) == Some(WaitPolicy::Try {}) && timeout.is_some() {
            self.doubt(number, lock.key.space.is_advisory());
        }
        let own = self.0.backend_state(self.0.slot());
        own.set_waiting(true);
        let outcome = match self.0.send(number, question) {
            true => (self.await_answer((number, question), lock, fencing_token, timeout)).await,
            false => Err(self.0.error(Failure::QueueFull)),
        };
        own.set_waiting(false);
        let is_over = match outcome {
            Ok(Outcome::Granted(_)) => true,
            Ok(Outcome::Busy) => {
                !matches!(question, Question::RemoteLock { .. } | Question::Collect {})
            }
            _ => false,
        };
        if !is_over {
            self.give_up();
        }
        outcome
    }

    async fn await_answer(
        &self,
        (number, question): (u64, Question),
        lock: Lock,
        fencing_token: u64,
        timeout: Option<Duration>,
    ) -> Result<Outcome, B> {
        let awaited = match question {
            Question::Collect {} => Awaited::Job,
            _ => Awaited::Lock(lock.key),
        };
        let end = timeout.map(|timeout| self.0.now() + timeout);
        let left = || end.map_or(Duration::MAX, |end| end.saturating_sub(self.0.now()));
        let mut until_search = self.0.deadlock_timeout();
        loop {
            let look = || self.answer_in(fencing_token, number);
            let limit = Some(until_search.min(left()));
            match self.0.wait(awaited, limit, look).await? {
                Some(Answer::Granted { gid }) => return Ok(Outcome::Granted(gid)),
                Some(Answer::Deadlock { member, pid }) => {
                    return Err(self.0.error(Failure::Deadlock { lock, member, pid }));
                }
                Some(Answer::Again {}) => return Ok(Outcome::Again),
                Some(Answer::Lost {}) => return Ok(Outcome::Lost),
                Some(Answer::Busy {} | Answer::Value { .. }) => return Ok(Outcome::Busy),
                None if !self.0.is_granting() => return Ok(Outcome::Closed),
                None if left().is_zero() && wait_policy(question) == Some(WaitPolicy::Try {}) => {
                    self.lose_patience();
                    return Ok(Outcome::Again);
                }
                None if left().is_zero() => return Err(self.0.error(Failure::Timeout)),
                None => {}
            }
            self.0.send(number, Question::Search {});
            until_search = search_again(self.0.deadlock_timeout());
        }
    }

    /// Asks with this wait policy, in three cases after a first attempt that does not wait:
    ///
    /// - `lock_timeout` is set, which must not count the round trip for a lock that is free.
    /// - The session has prefetched locks, which it must give back before it waits.
    /// - The member has no read lease, so the session must know whether it has waited.
    pub(super) async fn ask_patiently(
        &self,
        question: impl Fn(WaitPolicy) -> Question,
        wait_policy: WaitPolicy,
        lock: Lock,
        fencing_token: u64,
    ) -> Result<Outcome, B> {
        let waits = waits(wait_policy);
        let timeout = match wait_policy {
            WaitPolicy::Try {} => self.patience(),
            _ => self.0.lock_timeout().filter(|_| waits),
        };
        let tries = timeout.is_some() || self.has_prefetched() || !self.0.lock_state().has_lease();
        if tries && wait_policy == (WaitPolicy::Wait {}) {
            let attempt = question(WaitPolicy::Try {});
            match self.ask(attempt, lock, fencing_token, None).await? {
                Outcome::Busy => {}
                outcome => return Ok(outcome),
            }
        }
        if waits {
            self.release_prefetched();
            self.0.note(Note::Waits);
        }
        let outcome = (self.ask(question(wait_policy), lock, fencing_token, timeout)).await?;
        let lacks_doubt = wait_policy == (WaitPolicy::Try {}) && timeout.is_none();
        if outcome == Outcome::Busy && lacks_doubt && self.0.refusal().is_some() {
            self.warn_of_refusal();
        }
        Ok(outcome)
    }

    /// Asks for locks at their home, unless the session can take them by itself. `lock_timeout`
    /// counts only if they are not free.
    pub(super) async fn acquire(&self, request: Acquire, fencing_token: u64) -> Result<Outcome, B> {
        let space = request.locks.space();
        if request.wait_policy == (WaitPolicy::Try {})
            && !self.await_holders(&request.locks).await?
        {
            return Ok(Outcome::Busy);
        }
        let (taken, is_slow) = self.0.with_table(|table| {
            let taken = match (table.fencing_token() == fencing_token, table.room()) {
                (false, _) => Ok(Some(Outcome::Lost)),
                (true, 0) if request.keeps => Err(Failure::NoRoom),
                (true, _) => Ok(table
                    .take(self.0.slot(), &request.locks, request.keeps)
                    .inspect(|_| self.count_use(table, space, false))
                    .map(Outcome::Granted)),
            };
            (taken, taken == Ok(None) && table.is_slow(space))
        });
        if let Some(outcome) = taken.map_err(|failure| self.0.error(failure))? {
            return Ok(outcome);
        }
        let fetches = is_slow && self.fetches();
        if is_slow {
            self.before_trip(1, [(space, false)].into_iter());
        }
        let question = |wait_policy| Question::Acquire {
            request: Acquire {
                wait_policy,
                ..request
            },
            fetches,
        };
        (self.ask_patiently(
            question,
            request.wait_policy,
            request.locks[0],
            fencing_token,
        ))
        .await
    }

    /// Waits until the healthy members have done the session's job. It is [`Outcome::Busy`] if one
    /// of them has failed.
    pub async fn collect(&self, job: &Job) -> Result<Outcome, B> {
        self.check()?;
        let lock = Lock {
            key: job.key(),
            mode: Mode::ShareUpdateExclusive,
        };
        self.give_back();
        let fencing_token = self.with(|s| s.fencing_token);
        let outcome = (self.ask(Question::Collect {}, lock, fencing_token, None)).await?;
        match outcome {
            Outcome::Granted(gid) => self.0.await_visible(gid).await?,
            Outcome::Busy => self.flush().await,
            _ => {}
        }
        Ok(outcome)
    }
}
