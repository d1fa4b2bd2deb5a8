//! What a session knows about its locks, and whether it takes part in those of the group.

use super::{catalog_uses, deferrable};
use crate::pg::guard::Result;
use crate::pg::{backend, group_locks, latch, shmem, sys};
use crate::process::channel::{self, slot};
use crate::process::{left, membership};
use crate::worker::errors::unavailable;
use crate::worker::optimistic::is_optimistic;
use pgr_core::bounds;
use pgr_core::changeset::Key;
use pgr_core::group_state::GroupState;
use pgr_core::locks::key::Lock;
use pgr_core::session::locker::state::{Refusal, State, StatementCount};
use pgr_core::session::savepoints::KeyStamp;
use pgr_core::shmem::SlotNo;
use pgr_core::shmem::part::ProcessKind;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::ManuallyDrop;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// What lasts as long as the session. Borrowed only while no PostgreSQL code runs.
pub(super) struct Session {
    /// What it has from the group.
    pub(super) locker: State,
    pub(super) transaction: Transaction,
    /// What the client would notice if the lock that it is asking for were refused.
    pub(super) refusal: Option<Refusal>,
    /// The count of news when it last caught up with the decisions of prepared transactions.
    pub(super) decisions_at: Option<u64>,
    /// The number of rows that the client's request has changed or locked.
    pub(super) locked_rows: StatementCount,
    /// Whether it is releasing all its advisory locks.
    pub(super) unlocks_all: bool,
    /// The start of its last wait in PostgreSQL's lock manager, which also serves as the number of
    /// its question, and the time of its next search for a deadlock.
    pub(super) local_wait: Option<(u64, Instant)>,
}

/// A turn to write a relation (`turns.rs`).
pub(super) struct WriteTurn {
    /// The key for certification. Its lock GID is that of the turn's beginning, so that it can be
    /// checked against all commits since.
    pub key: Key,
    /// How far the writeset reached when the turn began. It tells whether a rollback has removed
    /// the turn's key.
    pub place: KeyStamp,
    /// The count of helpers' changes to the table when the turn began.
    pub changes: u64,
}

/// What is being rolled back. One message tells the group of all locks that end with it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rollback {
    Nothing,
    Subtransactions,
    All,
}

/// The part of [`Session`] that ends with a transaction.
pub(super) struct Transaction {
    /// The row locks that an optimistic transaction asks for only at COMMIT.
    pub(super) claims: Vec<Lock>,
    /// The row locks that the transaction's deferred foreign keys will need. They are guesses.
    pub(super) deferred: BTreeSet<Lock>,
    /// The transaction's turns to write relations whose writers commit one at a time, by lock and
    /// flags of the key. FOR UPDATE has the same lock as a write, but not its check.
    pub(super) turns: BTreeMap<(Lock, u8), WriteTurn>,
    /// Whether the transaction has keys of rows without an identity. Equal rows share such a key.
    pub(super) has_twins: bool,
    /// The transaction's values of deferrable unique indexes.
    pub(super) deferrable: deferrable::Values,
    /// The advisory locks that the transaction has asked for, and that end with it. Each has the
    /// subtransaction that has asked first.
    pub(super) advisory: BTreeMap<Lock, u32>,
    /// Its place in this server's queue for a row (`row_queue.rs`), which an error may have ended.
    pub(super) queued: Vec<(sys::LOCKTAG, i32)>,
    pub(super) catalogs: catalog_uses::Uses,
    pub(super) rollback: Rollback,
}

impl Transaction {
    pub(super) const fn new() -> Transaction {
        Transaction {
            claims: Vec::new(),
            deferred: BTreeSet::new(),
            turns: BTreeMap::new(),
            has_twins: false,
            deferrable: deferrable::Values::new(),
            advisory: BTreeMap::new(),
            queued: Vec::new(),
            catalogs: catalog_uses::Uses::NONE,
            rollback: Rollback::Nothing,
        }
    }
}

thread_local! {
    static SESSION: ManuallyDrop<RefCell<Session>> = const {
        ManuallyDrop::new(RefCell::new(Session {
            locker: State::NEW,
            transaction: Transaction::new(),
            refusal: None,
            decisions_at: None,
            locked_rows: StatementCount::ZERO,
            unlocks_all: false,
            local_wait: None,
        }))
    };
    /// Whether this process takes part; `None` until that is known.
    pub(super) static TAKES_PART: Cell<Option<bool>> = const { Cell::new(None) };
}

pub(super) fn with<T>(body: impl FnOnce(&mut Session) -> T) -> T {
    SESSION.with(|session| body(&mut session.borrow_mut()))
}

pub(super) fn me() -> u32 {
    shmem::my_slot().0
}

/// Makes this process known to the manager, and to the views and signals of other members.
pub fn introduce(part: ProcessKind) {
    channel::attach(false);
    let (pid, user) = group_locks::identity();
    slot().user.set(&user);
    slot().part.store(part as u32, Ordering::SeqCst);
    slot().pid.store(pid.cast_unsigned(), Ordering::SeqCst);
}

/// Lets this process take part in the group's locks from now on.
pub fn take_part_as(part: ProcessKind) {
    introduce(part);
    group_locks::set_takes_locks();
    TAKES_PART.set(Some(true));
}

/// Whether this process takes part in the group's locks.
pub fn takes_part() -> bool {
    TAKES_PART.get().unwrap_or_else(|| {
        TAKES_PART.set(Some(false));
        natural_part().map(take_part_as).is_some()
    })
}

fn natural_part() -> Option<ProcessKind> {
    // Tests of certification need conflicts that locks prevent.
    if latch::is_attached(c"replication-without-locks") {
        return None;
    }
    if group_locks::is_session() {
        return Some(ProcessKind::Session);
    }
    if backend::is_autovacuum() {
        return Some(ProcessKind::Autovacuum);
    }
    let leader = shmem::shared().slot(SlotNo(group_locks::leader_of(me())));
    (leader.part() == Some(ProcessKind::Session)).then_some(ProcessKind::Parallel)
}

/// Called before a session takes a lock without the group. Fails if this server has left its group,
/// or if the session has begun while the member was closed and it still is. Sessions of the other
/// members may then hold the same lock, and this server would not know.
pub(super) fn check_alone() -> Result<()> {
    // A server records that it has left (`process/left.rs`) before its state ceases to be `Left`.
    // So one of the two checks sees it.
    if shmem::group().state() == GroupState::Left || membership::is_repairing() {
        return Err(unavailable());
    }
    left::check_locks()
}

/// Whether the transaction asks for its next rows only at COMMIT. One that can't remember more of
/// them waits for the rest. Without their locks it could fail a session that has waited.
pub(super) fn puts_off() -> bool {
    is_optimistic() && !bounds::KEYS_EXACT_MAX.is_reached_by(with(|s| s.transaction.claims.len()))
}
