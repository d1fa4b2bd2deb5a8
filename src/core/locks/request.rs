//! What a session asks its manager, and the answers.

use super::ahead::Values;
use super::job::Job;
use super::key::{Lock, Mode, Space};
use super::survey::Scope;
use crate::codec::{Codec, fields, variants};
use crate::ids::{Gid, MemberId};

/// Most keys in a request. They fit into one imessage.
pub const KEYS_MAX: usize = 4;

/// Locks of one space that are granted together.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Locks {
    locks: [Lock; KEYS_MAX],
    count: usize,
}

impl Locks {
    /// The first of these locks, and as many more as go with it.
    ///
    /// # Panics
    /// If there is none.
    #[must_use]
    pub fn first_of(all: &[Lock]) -> Locks {
        let space = all[0].key.space;
        let same = all
            .iter()
            // The number of a database takes the room of a key.
            .take(KEYS_MAX - usize::from(space.1 != 0))
            .take_while(|l| l.key.space == space);
        let (mut locks, count) = ([Lock::default(); KEYS_MAX], same.count());
        locks[..count].copy_from_slice(&all[..count]);
        Locks { locks, count }
    }

    /// Their space.
    #[must_use]
    pub fn space(&self) -> Space {
        self.locks[0].key.space
    }
}

impl std::ops::Deref for Locks {
    type Target = [Lock];
    fn deref(&self) -> &[Lock] {
        &self.locks[..self.count]
    }
}

impl Codec for Locks {
    fn put(&self, out: &mut impl bytes::BufMut) {
        (self.space(), self.count as u8).put(out);
        self.iter().for_each(|l| (l.key.id, l.mode).put(out));
    }
    fn get(bytes: &mut &[u8]) -> Option<Locks> {
        let (space, count) = <(Space, u8)>::get(bytes)?;
        let (mut locks, count) = ([Lock::default(); KEYS_MAX], usize::from(count));
        for lock in locks.get_mut(..count)? {
            *lock = Lock::new(space, u64::get(bytes)?, Mode::get(bytes)?);
        }
        (count > 0).then_some(Locks { locks, count })
    }
}

/// What happens if a lock is not free.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitPolicy {
    /// The session waits.
    Wait {},
    /// The answer is [`Answer::Busy`].
    Try {},
    /// The answer is [`Answer::Busy`] if another member has the lock. Locks of the session's own
    /// member don't count, because the session has PostgreSQL's lock already.
    Claim {},
    /// For a remote strong lock: the session waits for those who have a weak lock now, and keeps
    /// nobody out.
    Drain {},
}

variants!(WaitPolicy { 0 => Wait {}, 1 => Try {}, 2 => Claim {}, 3 => Drain {} });

/// A request for locks at their home.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Acquire {
    /// The locks.
    pub locks: Locks,
    /// What happens if one is not free.
    pub wait_policy: WaitPolicy,
    /// Whether the session holds them afterwards. Otherwise it only waits until they are free.
    pub keeps: bool,
}

fields!(Acquire {
    locks,
    wait_policy,
    keeps
});

/// What a session may know of ended transactions, when it asks for a lock without waiting. The lock
/// is then refused only if its holder's member confirms that (`manager/refusals.rs`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Doubt {
    /// The first question since the session could last learn of an end. A confirmation serves all
    /// questions with the same number here.
    pub since: u64,
    /// The session's member shows this GID.
    pub seen: Gid,
    /// Whether a holder is awaited whose changeset is under way. Otherwise it runs until `seen`
    /// includes it, as it does for the session's snapshots.
    pub awaits_commits: bool,
    /// Whether the lock is an advisory one, which may outlast the transaction of its holder.
    pub is_advisory: bool,
}

fields!(Doubt {
    since,
    seen,
    awaits_commits,
    is_advisory
});

/// A question of a session. It has one at a time, and a new one withdraws the last.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Question {
    /// Asks for locks at their home.
    Acquire {
        /// The request.
        request: Acquire,
        /// The statement has had many round trips, so the home should come here.
        fetches: bool,
    },
    /// Keeps weak locks out on the other members, and waits for those that are held.
    RemoteLock {
        /// The strong lock, in [`Space::REMOTE_LOCKS`].
        lock: Lock,
        /// What happens while weak locks are held.
        wait_policy: WaitPolicy,
    },
    /// Waits until no remote strong lock keeps out a weak lock.
    Pass {
        /// The weak lock, in [`Space::REMOTE_LOCKS`].
        lock: Lock,
        /// What happens while a remote strong lock keeps the weak lock out.
        wait_policy: WaitPolicy,
    },
    /// Asks for the next value of a sequence.
    Next {
        /// The sequence.
        space: Space,
        /// The home answers when it shows this GID.
        after: Gid,
        /// As for `Acquire`.
        fetches: bool,
    },
    /// Tells the homes of the locks that the session has released, and waits until they know.
    Flush {},
    /// Waits until statements on all members see a GID.
    Spread {
        /// The GID that all members must show.
        gid: Gid,
    },
    /// Asks all members about their sessions.
    Survey {
        /// What about them.
        scope: Scope,
        /// Whether it waits for each member until that has lost its fencing token.
        needs_all: bool,
    },
    /// Looks for a deadlock of the question with the same number, which stays open. The number may
    /// also be the start of a wait in PostgreSQL's lock manager.
    Search {},
    /// Sends a signal to a session of another member. There is no answer.
    Signal {
        /// The member that runs the session.
        member: MemberId,
        /// Process of the session.
        pid: i32,
        /// Whether it ends the session, and not only its query.
        terminates: bool,
    },
    /// Has the other members begin a job. There is no answer.
    Delegate {
        /// The job to begin.
        job: Job,
    },
    /// Waits for the end of the delegated job. [`Answer::Busy`] says that it has failed somewhere.
    Collect {},
    /// Asks for the value that `Next` would get, if the unused ones reach up to `last`.
    Peek {
        /// The sequence.
        space: Space,
        /// The last value that the group has made durable.
        last: i64,
    },
    /// Returns values that the session has prefetched, and not used. There is no answer.
    PutBack {
        /// The unused values.
        values: Values,
        /// The version of the directory before they were drawn.
        version: u64,
    },
    /// Has the session's further requests ask for a loan, too. There is no answer.
    Borrow {
        /// A table or sequence that the loan is to include.
        space: Space,
        /// Whether it is a sequence.
        is_sequence: bool,
    },
    /// Says that the session needs no more loans. There is no answer.
    Return {},
    /// Goes before the question or the request for prefetched locks with the same number.
    Doubt {
        /// What the session may know.
        doubt: Doubt,
    },
    /// Waits until no member relies on an earlier answer that this member's holders are running.
    Notice {},
}

variants!(Question {
    1 => Acquire { request, fetches },
    2 => RemoteLock { lock, wait_policy },
    3 => Pass { lock, wait_policy },
    4 => Next { space, after, fetches },
    5 => Flush {},
    6 => Spread { gid },
    7 => Survey { scope, needs_all },
    8 => Search {},
    9 => Signal { member, pid, terminates },
    12 => Delegate { job },
    13 => Collect {},
    14 => Peek { space, last },
    15 => PutBack { values, version },
    16 => Borrow { space, is_sequence },
    17 => Return {},
    18 => Doubt { doubt },
    19 => Notice {},
});

/// The answer to a [`Question`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The session may go on when its member shows this GID.
    Granted {
        /// The GID that the session must wait for.
        gid: Gid,
    },
    /// The lock is not free, or the home has no value left.
    Busy {},
    /// The next value of the sequence.
    Value {
        /// The value that the session gets.
        value: i64,
    },
    /// The session is in a deadlock, and must give up.
    Deadlock {
        /// The member of a session that it waits for.
        member: MemberId,
        /// The process of that session.
        pid: i32,
    },
    /// The session must let go of what it has of this lock, and ask again.
    Again {},
    /// This member has no fencing token.
    Lost {},
}

variants!(Answer {
    1 => Granted { gid },
    2 => Busy {},
    3 => Value { value },
    4 => Deadlock { member, pid },
    5 => Again {},
    6 => Lost {},
});
