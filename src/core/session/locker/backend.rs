//! The process around a [`Locker`](super::Locker).

use super::state::{Refusal, State};
use crate::ids::{Gid, MemberId};
use crate::locks::ahead::{Ahead, Grant};
use crate::locks::key::{Key, Lock, Space};
use crate::locks::lock_state::{BackendLockState, SharedLockState};
use crate::locks::request::{Answer, Question};
use crate::locks::table::Table;
use crate::shmem::trips::Purpose;
use std::time::Duration;

/// A value, or the error of a backend.
pub type Result<T, B> = std::result::Result<T, <B as Backend>::Error>;

/// Why a statement fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The member has no majority, or has failed.
    Unavailable,
    /// The queue to the manager is full.
    QueueFull,
    /// The lock table is full.
    NoRoom,
    /// The session's locks may be given to others.
    LocksLost,
    /// The transaction was told to abort.
    Aborted,
    /// `lock_timeout` is over.
    Timeout,
    /// The wait for a lock is in a cycle.
    Deadlock {
        /// The awaited lock.
        lock: Lock,
        /// The member of the session in its way.
        member: MemberId,
        /// The process of that session, or 0.
        pid: i32,
    },
}

/// What a session waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Awaited {
    /// A lock of this key.
    Lock(Key),
    /// Its maintenance workers on other members.
    Job,
    /// Prefetched locks.
    Prefetch,
    /// Values of a sequence.
    Values,
    /// A fencing token, or the news that it still lasts.
    FencingToken,
    /// The end of transactions of its own member.
    Ending,
    /// The moment at which its member shows this GID.
    Commit(Gid),
}

/// What the rest of the process must know.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Note {
    /// The session has got a strong or an advisory lock. Its last holder may have committed.
    Granted,
    /// It is about to wait for other sessions, which may commit meanwhile.
    Waits,
    /// It has no advisory lock of the group any more.
    NoAdvisoryLocks,
    /// The group has ended with this member, and all locks are forgotten.
    Waived,
    /// It has counted a round trip, so it must be told when the client's request is done.
    Trip,
    /// It takes a lock for busy because a member lags, although the holder may have ended.
    GaveUp,
    /// It has used a loan.
    LoanUse,
    /// Its transaction has released all locks.
    Ended,
}

/// The process of a session. Only the methods that return a future may wait.
pub trait Backend {
    /// What fails a statement.
    type Error;
    /// Counts a round trip when it is dropped.
    type Trip;

    /// Lends the session's state. `body` calls no other method that needs it.
    fn with_state<T>(&self, body: impl FnOnce(&mut State) -> T) -> T;
    /// The error for a failure.
    fn error(&self, failure: Failure) -> Self::Error;
    /// Takes note of something.
    fn note(&self, note: Note);
    /// Begins a round trip to another member.
    fn trip(&self, purpose: Purpose) -> Self::Trip;

    /// The session's process slot.
    fn slot(&self) -> u32;
    /// A clock that goes on while the machine sleeps.
    fn now(&self) -> Duration;
    /// The last GID that the server shows.
    fn visible(&self) -> Gid;
    /// The GID that the next holder of a lock must see if the session releases it now.
    fn release_gid(&self) -> Gid;
    /// What sessions read without a lock.
    fn lock_state(&self) -> &SharedLockState;
    /// What the session in a slot tells without a message.
    fn backend_state(&self, slot: u32) -> &BackendLockState;
    /// Runs `body` under the lock of the table.
    fn with_table<T>(&self, body: impl FnOnce(&mut Table<'_>) -> T) -> T;
    /// Whether the member grants locks, or is on its way there.
    fn is_granting(&self) -> bool;

    /// Whether the process has a client, whose requests may have several transactions.
    fn has_client(&self) -> bool;
    /// Whether the process takes part in the group's locks, and its transaction runs.
    fn may_prefetch(&self) -> bool;
    /// `replication_enable_loans`.
    fn may_borrow(&self) -> bool;
    /// `lock_timeout`.
    fn lock_timeout(&self) -> Option<Duration>;
    /// `deadlock_timeout`.
    fn deadlock_timeout(&self) -> Duration;
    /// The id of the current subtransaction. Inner ones have higher ids.
    fn subtransaction(&self) -> u32;
    /// Changes with each statement.
    fn statement(&self) -> i64;
    /// Changes whenever the session may have learnt that another transaction has ended.
    fn news(&self) -> u64;
    /// What the client would notice if the lock that is being asked for were refused.
    fn refusal(&self) -> Option<Refusal>;
    /// Whether the transaction was told to abort.
    fn must_abort(&self) -> bool;

    /// A number that no question of this slot has had.
    fn next_number(&self) -> u64;
    /// Sends a question to the manager. Returns false if the queue is full.
    fn send(&self, number: u64, question: Question) -> bool;
    /// Sends a question that has no answer, and that the session can do without. Returns false if
    /// it would take the room of one that the session needs.
    fn hint(&self, question: Question) -> bool;
    /// Sends a request for prefetched locks, which may also fetch the home of a space. Returns
    /// false if there is no room for it.
    fn send_ahead(&self, number: u64, request: &Ahead, fetches: Option<Space>) -> bool;
    /// The answer to a question, if it has come. Drops those to earlier ones.
    fn answer(&self, number: u64) -> Option<Answer>;
    /// The same for [`Backend::send_ahead`]. The answer is `None` if the request has failed.
    fn grant(&self, number: u64) -> Option<Option<Grant>>;

    /// Waits until `look` finds something. `None` after `limit`, or when the member ceases to grant
    /// locks. A cancel is an error.
    fn wait<T>(
        &self,
        awaited: Awaited,
        limit: Option<Duration>,
        look: impl FnMut() -> Result<Option<T>, Self>,
    ) -> impl Future<Output = Result<Option<T>, Self>>;
    /// Waits until the server shows a GID.
    fn await_visible(&self, gid: Gid) -> impl Future<Output = Result<(), Self>>;
    /// Sends a question, and waits at most so long for its answer. No cancel ends that wait.
    fn ask_quietly(&self, question: Question, limit: Option<Duration>) -> impl Future<Output = ()>;
}
