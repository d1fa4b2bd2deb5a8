//! The locks that a session has from the group, and the fencing token under which it has them.

use super::advisory::{self, end_if_lost};
use super::{catalog_uses, deferrable};
use crate::pg::group_locks::{self, with_table};
use crate::pg::guard::Result;
use crate::pg::plan_rows::Query;
use crate::pg::{backend, shmem, sys};
use crate::process::channel::{self, slot};
use crate::process::wait::{RequiredState, Topic, Wait};
use crate::process::{left, membership};
use crate::worker::errors::{locks_lost, unavailable};
use crate::worker::last_commit;
use pgr_core::changeset::Key;
use pgr_core::group_state::GroupState;
use pgr_core::ids::Gid;
use pgr_core::locks::ahead::Values;
use pgr_core::locks::key::{Lock, Space};
use pgr_core::locks::request::Question;
use pgr_core::locks::table::{Released, Table};
use pgr_core::session::loan_policy::LoanPolicy;
use pgr_core::session::savepoints::{KeyStamp, Savepoints};
use pgr_core::shmem::SlotNo;
use pgr_core::shmem::imsg::message::ToCoordinator;
use pgr_core::shmem::part::ProcessKind;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::ManuallyDrop;
use std::sync::atomic::Ordering;

/// Whether the group knows of all locks under which the transaction writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Cover {
    /// The transaction has taken no such lock yet.
    Unused,
    /// The transaction took its first lock under this fencing token, when this GID was visible.
    Since(u64, Gid),
    /// The group may not know all of them, as when the transaction has taken some without the
    /// group, or under another fencing token.
    Broken,
}

/// What the session has from the group. Borrowed only while no PostgreSQL code runs.
pub(super) struct Session {
    /// The fencing token of its locks. It counts only while there are any.
    pub(super) fencing_token: u64,
    /// Advisory locks and strong locks. Each lasts as long as its counterpart in PostgreSQL's lock
    /// manager.
    pub(super) objects: BTreeSet<Lock>,
    /// The lock that was added to `objects` last. PostgreSQL's lock manager may not have granted
    /// its counterpart.
    pub(super) newest: Option<Lock>,
    /// Whom the session still has to tell of the locks that it has released (`ask::flush`).
    pub(super) released: Released,
    pub(super) transaction: Transaction,
    pub(super) prefetch: Prefetched,
    pub(super) loan_policy: LoanPolicy,
    pub(super) refusals: Refusals,
}

/// The locks and sequence values that the session has prefetched (`prefetch.rs`). The locks
/// themselves are in the lock table in shared memory.
pub(super) struct Prefetched {
    pub(super) values: Vec<Values>,
    /// GID of the last setval of any sequence that this member had applied before `values` were
    /// drawn.
    pub(super) last_set: Gid,
    /// The outermost statement that has prefetched locks or values.
    pub(super) asker: Option<Asker>,
    /// The innermost subtransaction in which a statement has prefetched locks or values.
    pub(super) subtransaction: u32,
    /// How many times the session has given back all that it had prefetched.
    pub(super) generation: u64,
}

impl Prefetched {
    /// Whether the session may have any locks or values.
    pub(super) fn is_asked(&self) -> bool {
        self.asker.is_some()
    }
}

/// A statement that prefetches locks or sequence values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Asker {
    /// A query, or COPY.
    Query(Query),
    /// A schema change.
    Schema,
    /// A request for many locks, or for a lock with its remote strong locks.
    Request,
    /// The COMMIT of a transaction that has put off locks or checks.
    Commit,
}

/// What a client notices if a lock is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// A row is skipped.
    Skips,
    /// It gets an error, a warning or false.
    Tells,
}

/// What a session knows about the refusals that it may get (`refusals.rs`).
pub(super) struct Refusals {
    /// That of the lock which it is asking for.
    pub(super) current: Option<Refusal>,
    /// The first question that could skip a row, since the count of news has had this value.
    pub(super) first_skip: Option<(u64, u64)>,
}

impl Refusals {
    pub(super) const NONE: Refusals = Refusals {
        current: None,
        first_skip: None,
    };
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

/// The part of [`Session`] that ends with a transaction.
pub(super) struct Transaction {
    pub(super) cover: Cover,
    /// The number that tells its row locks from those of the session's other transactions, once it
    /// has asked for a row.
    pub(super) round: Option<u32>,
    /// Number of the transaction's row locks. `marks` has that number as of the beginning of each
    /// subtransaction.
    pub(super) rows: u32,
    pub(super) marks: Savepoints<u32>,
    /// The value of `rows` before the locks of the row that the heap is working on. The later locks
    /// are released if the heap does not lock that row after all.
    pub(super) tried: Option<u32>,
    /// Whether the transaction has too many row locks for the lock table, so that those of some
    /// relation are no longer recorded one by one.
    pub(super) has_overflowed: bool,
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
    pub(super) catalogs: catalog_uses::Uses,
}

impl Transaction {
    pub(super) const fn new() -> Transaction {
        Transaction {
            cover: Cover::Unused,
            round: None,
            rows: 0,
            marks: Savepoints::new(),
            tried: None,
            has_overflowed: false,
            claims: Vec::new(),
            deferred: BTreeSet::new(),
            turns: BTreeMap::new(),
            has_twins: false,
            deferrable: deferrable::Values::new(),
            advisory: BTreeMap::new(),
            catalogs: catalog_uses::Uses::NONE,
        }
    }

    /// Notes that the transaction takes a lock under this fencing token; 0 for a lock that it takes
    /// without the group.
    pub(super) fn locks_in(&mut self, fencing_token: u64) {
        self.cover = match self.cover {
            Cover::Unused if fencing_token != 0 => {
                Cover::Since(fencing_token, shmem::order().shown())
            }
            Cover::Since(first, gid) if first == fencing_token => Cover::Since(first, gid),
            _ => Cover::Broken,
        };
    }
}

impl Session {
    pub(super) fn has_locks(&self) -> bool {
        self.transaction.rows > 0 || !self.objects.is_empty()
    }

    /// Releases the prefetched locks. The manager learns of that with the next question.
    pub(super) fn give_back_prefetched(&mut self) {
        if self.prefetch.asker.take().is_some() {
            self.release(|table, me, gid| table.release_prefetched(me, gid));
        }
        // A home takes back only the last values that it has handed out.
        for values in self.prefetch.values.drain(..).rev().filter(|v| v.count > 0) {
            if with_table(|table| table.put_back_borrowed(values)) {
                continue;
            }
            // If the queue is full, they leave a gap.
            hint(Question::PutBack { values });
        }
        self.prefetch.subtransaction = 0;
        self.prefetch.generation += 1;
    }

    /// Runs `body`, which releases locks, on the lock table. Does nothing if the session's fencing
    /// token has ended or was given up, because its locks then end with the token.
    pub(super) fn release(&mut self, body: impl FnOnce(&mut Table<'_>, u32, Gid) -> Released) {
        let (fencing_token, gid) = (
            self.fencing_token,
            shmem::order().shown().max(last_commit::gid_in_group()),
        );
        if shmem::lock_state().fencing_token() == fencing_token {
            let released =
                with_table(|t| (t.fencing_token() == fencing_token).then(|| body(t, me(), gid)));
            self.released = self.released.max(released.unwrap_or_default());
        }
    }
}

thread_local! {
    static SESSION: ManuallyDrop<RefCell<Session>> = const {
        ManuallyDrop::new(RefCell::new(Session {
            fencing_token: 0,
            objects: BTreeSet::new(),
            newest: None,
            released: Released::Quietly,
            transaction: Transaction::new(),
            prefetch: Prefetched {
                values: Vec::new(),
                last_set: Gid::ZERO,
                asker: None,
                subtransaction: 0,
                generation: 0,
            },
            loan_policy: LoanPolicy::NEW,
            refusals: Refusals::NONE,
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

/// Sends a question to the manager. Returns false if the queue to the coordinator is full.
pub(super) fn send(number: u64, question: Question) -> bool {
    channel::request(ToCoordinator::Locks { number, question }).is_ok()
}

/// Sends a question that has no answer, and that the session can do without. Returns false if it
/// would take the room of one that the session needs.
pub(super) fn hint(question: Question) -> bool {
    let number = 0;
    channel::hint(ToCoordinator::Locks { number, question }).is_ok()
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

/// Returns the member's fencing token, and waits for it if there is none yet. `None` if the group
/// doesn't lock across members, or if this member is in no state to grant locks.
pub fn await_fencing_token() -> Result<Option<u64>> {
    let lock_state = shmem::lock_state();
    let look = || match (lock_state.is_on(), lock_state.fencing_token()) {
        (true, 0) => None,
        (is_on, fencing_token) => Some(is_on.then_some(fencing_token)),
    };
    look().map_or_else(|| Ok(FENCING_TOKEN_WAIT.find(|| Ok(look()))?.flatten()), Ok)
}

/// The wait for a fencing token, or for the news that it still lasts.
pub(super) const FENCING_TOKEN_WAIT: Wait = Wait::on(sys::WAIT_EVENT_REPLICATION_LEASE)
    .woken_by(Topic::Group)
    .while_member(RequiredState::Granting);

/// Fails if the session's locks may be given to others, because their fencing token has expired. If
/// the token has ended because no other member needs locks any more, this only forgets the locks.
pub fn check() -> Result<()> {
    let fencing_token = with(|s| s.has_locks().then_some(s.fencing_token));
    match fencing_token
        .filter(|fencing_token| *fencing_token != shmem::lock_state().fencing_token())
    {
        Some(fencing_token) if shmem::lock_state().has_lost(fencing_token) => {
            end_if_lost();
            Err(locks_lost())
        }
        Some(_) => {
            with(|s| {
                s.objects.clear();
                s.transaction = Transaction {
                    cover: Cover::Broken,
                    catalogs: s.transaction.catalogs,
                    ..Transaction::new()
                };
            });
            advisory::forget();
            Ok(())
        }
        None => Ok(()),
    }
}

/// The fencing token under which the session takes another lock. `None` if it needs none from the
/// group.
pub(super) fn begin() -> Result<Option<u64>> {
    check()?;
    let fencing_token = await_fencing_token()?;
    if fencing_token.is_none() && shmem::lock_state().is_on() {
        return Err(unavailable());
    }
    check()?;
    with(|s| {
        s.transaction.locks_in(fencing_token.unwrap_or(0));
        if !s.has_locks() {
            s.fencing_token = fencing_token.unwrap_or(0);
        }
    });
    Ok(fencing_token)
}

/// Gives up the member's fencing token, so that all its locks end at one point of the total order.
/// Called when the session stops waiting for its verdict. Its changeset may still pass, so its
/// locks must not go to others before that is decided.
pub fn resign() {
    if let Some(fencing_token) = with(|s| s.has_locks().then_some(s.fencing_token)) {
        shmem::lock_state().resign(fencing_token);
    }
}

/// Whether a space has its home on another member.
#[must_use]
pub fn is_away(space: Space) -> bool {
    !with_table(|table| table.serves(space))
}
