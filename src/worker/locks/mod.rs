//! A session's side of the locks that span the group (`src/locks`).
//!
//! The session takes the group's lock first, then waits until its member shows the GID of the
//! grant, and then takes the lock of this server. In any other order it could block the helper that
//! it waits for.

mod advisory;
pub mod ask;
pub mod commit;
pub mod objects;
pub mod rows;

pub use advisory::end_if_lost;

use super::commit::{last_gid_in_group, refused_now};
use super::fresh;
use crate::capture::savepoints::Savepoints;
use crate::group_state::GroupState;
use crate::ids::Gid;
use crate::locks::board::Board;
use crate::locks::key::Lock;
use crate::locks::table::{Released, Table};
use crate::pg::group_locks::{self, with_table};
use crate::pg::guard::{PgError, Result};
use crate::pg::{latch, shmem, sys};
use crate::process::channel::{self, slot};
use crate::process::{disks, left};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::mem::ManuallyDrop;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often a session looks whether its member has got a tenure.
const TENURE_RECHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Whether the group knows of all locks under which the transaction writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Cover {
    /// It has none yet.
    Unused,
    /// It took the first in this tenure, when this GID was visible.
    Since(u64, Gid),
    /// It took some without the group.
    Broken,
}

/// What the session has from the group. Borrowed only while no PostgreSQL code runs.
struct Session {
    /// The tenure of its locks. It counts only while there are any.
    tenure: u64,
    /// Advisory locks and strong locks. The lock manager says how long they last.
    objects: BTreeSet<Lock>,
    /// The last of them, which the lock manager may not have granted.
    newest: Option<Lock>,
    /// What the manager must be told.
    released: Released,
    transaction: Transaction,
}

/// The part of [`Session`] that ends with a transaction.
struct Transaction {
    cover: Cover,
    /// Its round, once it has asked for a row.
    round: Option<u32>,
    /// Number of its row locks, also at the beginning of subtransactions.
    rows: u32,
    marks: Savepoints<u32>,
    /// That number before the locks of the row that the heap is working on.
    tried: Option<u32>,
    /// Whether it has stopped to record the rows of some relation.
    has_overflowed: bool,
    /// Row locks that it asks for at COMMIT.
    claims: Vec<Lock>,
    /// Relations whose writers commit one at a time.
    exclusive: BTreeSet<u32>,
    /// Whether it has keys that equal rows share.
    has_twins: bool,
    /// The advisory locks that it has asked for, and that end with it.
    advisory: BTreeSet<Lock>,
}

impl Transaction {
    const fn new() -> Transaction {
        Transaction {
            cover: Cover::Unused,
            round: None,
            rows: 0,
            marks: Savepoints::new(),
            tried: None,
            has_overflowed: false,
            claims: Vec::new(),
            exclusive: BTreeSet::new(),
            has_twins: false,
            advisory: BTreeSet::new(),
        }
    }

    /// Notes that it takes a lock in this tenure; 0 for one without the group.
    fn locks_in(&mut self, tenure: u64) {
        self.cover = match self.cover {
            Cover::Unused if tenure != 0 => Cover::Since(tenure, shmem::order().shown()),
            Cover::Since(first, gid) if first == tenure => Cover::Since(first, gid),
            _ => Cover::Broken,
        };
    }
}

impl Session {
    fn has_locks(&self) -> bool {
        self.transaction.rows > 0 || !self.objects.is_empty()
    }

    /// Runs `body` on the table, if that still has the session's locks and they may be released.
    fn release(&mut self, body: impl FnOnce(&mut Table<'_>, u32, Gid) -> Released) {
        let (tenure, gid) = (self.tenure, shmem::order().shown().max(last_gid_in_group()));
        if board().tenure() == tenure {
            let released = with_table(|t| (t.tenure() == tenure).then(|| body(t, me(), gid)));
            self.released = self.released.max(released.unwrap_or_default());
        }
    }
}

thread_local! {
    static SESSION: ManuallyDrop<RefCell<Session>> = const {
        ManuallyDrop::new(RefCell::new(Session {
            tenure: 0,
            objects: BTreeSet::new(),
            newest: None,
            released: Released::Quietly,
            transaction: Transaction::new(),
        }))
    };
    /// Whether this process takes part; `None` until that is known.
    static TAKES_PART: Cell<Option<bool>> = const { Cell::new(None) };
}

fn with<T>(body: impl FnOnce(&mut Session) -> T) -> T {
    SESSION.with(|session| body(&mut session.borrow_mut()))
}

/// What sessions read without a lock.
#[must_use]
pub fn board() -> &'static Board {
    &shmem::reports().board
}

fn me() -> u32 {
    shmem::my_slot().0
}

/// Makes this session known to the views and signals of other members.
pub fn introduce() {
    channel::attach(false);
    let (pid, user) = group_locks::identity();
    slot().user.set(&user);
    slot().pid.store(pid.cast_unsigned(), Ordering::SeqCst);
}

/// Whether this process takes the group's locks. Helpers and parallel workers don't, because they
/// work for a session that has them.
pub fn takes_part() -> bool {
    TAKES_PART.get().unwrap_or_else(|| {
        let takes_part = group_locks::is_session();
        if takes_part {
            introduce();
            group_locks::set_takes_locks();
        }
        TAKES_PART.set(Some(takes_part));
        takes_part
    })
}

/// Whether it is of no use to wait for the group.
pub fn is_closed() -> bool {
    let goes_on = matches!(
        shmem::group().state(),
        GroupState::Online | GroupState::Recovering | GroupState::Joining
    );
    !goes_on || disks::is_stalled()
}

/// The error for a lock that can't be had, because [`is_closed`].
pub fn unavailable() -> PgError {
    let state = if disks::is_stalled() {
        GroupState::Stalled
    } else {
        shmem::group().state()
    };
    refused_now(
        "cannot write or take locks in a replicated database now",
        state,
    )
}

/// Called before a session takes a lock without the group. Fails if sessions of other servers may
/// hold that lock from a group of which this one knows nothing now.
fn check_alone() -> Result<()> {
    // A server notes that it has left before its state ends.
    if shmem::group().state() == GroupState::Left || fresh::is_repairing() {
        return Err(unavailable());
    }
    left::check_locks()
}

/// The member's tenure, for which this waits. `None` if the group doesn't lock across members, or
/// if [`is_closed`].
pub fn await_tenure() -> Result<Option<u64>> {
    while board().is_on() {
        match board().tenure() {
            0 if is_closed() => break,
            0 => latch::sleep_interruptible(
                Some(TENURE_RECHECK_INTERVAL),
                sys::WAIT_EVENT_REPLICATION_COORDINATOR_REPLY,
            )?,
            tenure => return Ok(Some(tenure)),
        }
    }
    Ok(None)
}

/// Fails if the session's locks may be given to others. Forgets them if nobody needs them any more.
pub fn check() -> Result<()> {
    let tenure = with(|s| s.has_locks().then_some(s.tenure));
    match tenure.filter(|tenure| *tenure != board().tenure()) {
        Some(tenure) if board().has_lost(tenure) => {
            end_if_lost();
            Err(lost())
        }
        Some(_) => {
            with(|s| {
                s.objects.clear();
                s.transaction = Transaction {
                    cover: Cover::Broken,
                    ..Transaction::new()
                };
            });
            advisory::forget();
            Ok(())
        }
        None => Ok(()),
    }
}

/// The tenure in which the session takes another lock. `None` if it needs none from the group.
fn begin() -> Result<Option<u64>> {
    check()?;
    let tenure = await_tenure()?;
    if tenure.is_none() && board().is_on() {
        return Err(unavailable());
    }
    check()?;
    with(|s| {
        s.transaction.locks_in(tenure.unwrap_or(0));
        if !s.has_locks() {
            s.tenure = tenure.unwrap_or(0);
        }
    });
    Ok(tenure)
}

/// The error of a transaction whose member was expelled.
#[must_use]
pub fn lost() -> PgError {
    PgError::new("40001", "could not serialize access due to lost locks")
        .detail("The replication group has not heard of this member for a while, and has given the locks of its sessions to others.")
        .hint("The transaction might succeed if retried.")
}

/// Has all of the member's locks end in the total order. The session can't wait for its verdict,
/// and nobody may get its locks before that.
pub fn resign() {
    if let Some(tenure) = with(|s| s.has_locks().then_some(s.tenure)) {
        board().resign(tenure);
    }
}

/// Called when a transaction has ended at all levels, before its locks of this server end.
pub fn transaction_ended() {
    with(|s| {
        if s.transaction.round.is_some() {
            s.release(|table, me, gid| table.release_rows(me, 0, gid));
            group_locks::set_tries_row(false);
        }
        s.transaction = Transaction::new();
    });
}

/// Gives the locks of a released subtransaction to its parent.
pub fn subtransaction_committed(ended: u32, parent: u32) {
    with(|s| s.transaction.marks.released(ended, parent));
}

/// Releases the row locks of a subtransaction that was rolled back.
pub fn subtransaction_aborted(ended: u32) {
    if TAKES_PART.get() == Some(true) {
        if let Some(kept) = with(|s| s.transaction.marks.rolled_back(ended)) {
            rows::release(kept);
        }
        objects::subtransaction_aborted();
    }
}

/// The advisory locks of the group that end with the transaction.
pub fn advisory_of_transaction() -> Vec<Lock> {
    let asked = with(|s| s.transaction.advisory.clone());
    asked
        .into_iter()
        .filter(|lock| objects::is_in_lock_manager(*lock))
        .collect()
}

/// Releases everything, because the process exits.
pub fn leave() {
    if TAKES_PART.replace(Some(false)) != Some(true) {
        slot().pid.store(0, Ordering::SeqCst);
        return;
    }
    with_table(|table| table.set_asking(me(), 0));
    transaction_ended();
    with(|s| s.objects.clone())
        .into_iter()
        .for_each(objects::release);
    advisory::forget();
    slot().seat.withdraw();
    slot().pid.store(0, Ordering::SeqCst);
    if with(|s| s.released != Released::Quietly) || slot().seat.take_watch() {
        ask::wake_manager();
    }
}
