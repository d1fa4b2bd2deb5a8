//! The locks that a transaction takes at COMMIT, and what its changeset says about its locks.

use super::locker::{self, LOCKER, run};
use super::session::{me, takes_part, with};
use super::{ask, objects, prepared, turns};
use crate::capture::prepare;
use crate::pg::guard::Result;
use crate::pg::{group_locks, latch, shmem, sys};
use crate::process::channel::slot;
use crate::process::membership;
use crate::process::wait::{self, RequiredState, Topic, Wait};
use crate::worker::errors::{self, unavailable};
use crate::worker::{fresh, optimistic, state};
use pgr_core::changeset::Key;
use pgr_core::ids::Gid;
use pgr_core::locks::directory::Claim;
use pgr_core::locks::key::{COMMIT_GATE, Lock, Mode, Space};
use pgr_core::locks::request::WaitPolicy;
use pgr_core::shmem::conflicts::Kind;
use pgr_core::writeset::key::{KEY_LOCK_ONLY, KEY_UNIQUE, KEY_WRITES_ONLY};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

/// What a changeset says about its locks.
#[derive(Default)]
pub struct LastLocks {
    /// `None` while the group is being formed.
    pub claim: Option<Claim>,
    /// The row locks that travel with it.
    pub enclosed: Vec<Lock>,
    /// The keys that other sessions of this member have had too.
    pub shared: Shared,
}

/// Keys with which other sessions of this member have committed, up to a GID.
#[derive(Default)]
pub struct Shared {
    keys: BTreeSet<(u32, u64)>,
    up_to: Gid,
}

impl Shared {
    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// How a key is to be certified. Whoever has committed since its lock GID has had another row,
    /// because PostgreSQL has not let the two wait for each other.
    #[must_use]
    pub fn certified(&self, mut key: Key) -> Key {
        if key.flags & !(KEY_LOCK_ONLY | KEY_UNIQUE) == 0
            && key.lock_gid < self.up_to
            && self.keys.contains(&(key.relation, key.hash))
        {
            key.flags = key.flags & KEY_LOCK_ONLY | KEY_WRITES_ONLY;
        }
        key
    }
}

/// Takes the last locks before the multicast of a changeset with `keys` of these `relations`.
/// For those in `coarse`, one key stands for all rows. Unless the changeset `may_enclose` row
/// locks, the transaction has them all afterwards.
pub fn before_multicast(
    relations: &[u32],
    coarse: &[u32],
    keys: impl Fn() -> Vec<Key>,
    may_enclose: bool,
) -> Result<LastLocks> {
    if !shmem::lock_state().has_group() || !takes_part() {
        let claim = shmem::lock_state().has_group().then(Claim::default);
        return Ok(LastLocks {
            claim,
            ..LastLocks::default()
        });
    }
    let mut put_off = with(|s| std::mem::take(&mut s.transaction.claims));
    let (has_put_off, mut enclosed) = (!put_off.is_empty(), Vec::new());
    if has_put_off {
        put_off.sort_unstable();
        put_off.dedup();
        if may_enclose && !shmem::group().may_have_previous_release() {
            enclosed = run(LOCKER.enclose(&mut put_off))?;
        }
        ask_first(&put_off)?;
    }
    LOCKER.give_back();
    LOCKER.end_loans();
    let has_twins = with(|s| s.transaction.has_twins);
    let is_alone = !coarse.is_empty() || has_twins && LOCKER.has_overflowed();
    let in_way = || prepared::in_way_of_commit(relations, coarse);
    let pass_twins = |waits| match has_twins {
        true => prepared::pass_twins(&keys, waits),
        false => Ok(true),
    };
    let shared = loop {
        // Others wait for this session once it has its turns. So it should not have to wait itself
        // then, and nobody may wait for it from within the gate.
        while let Some(gid) = in_way()? {
            prepare::await_end(gid)?;
        }
        pass_twins(true)?;
        turns::await_others()?;
        let shared = await_sharers()?;
        // An optimistic session may fail, so it waits for nobody else's commit to be applied.
        if has_twins || !has_put_off {
            ask::await_grant(shared.up_to)?;
        }
        latch::fail_point(c"replication-commit-gate")?;
        pass_gate(is_alone)?;
        if in_way()?.is_none() && pass_twins(false)? {
            break shared;
        }
        // One was prepared meanwhile. No other commit must queue behind the wait for it.
        leave_gate(is_alone)?;
        turns::make_way()?;
        group_locks::with_table(|table| table.suspend_commit(me()));
        wait::notify(Topic::Transactions);
    };
    // The worker of a replaced transaction has let go of locks that its helper doesn't take.
    let replaced = || shmem::order().replaced_gid.load(Ordering::SeqCst);
    let has_waited = |since: Gid| !has_put_off && replaced() <= since.0;
    let claim = Some(claim(has_waited)?);
    Ok(LastLocks {
        claim,
        enclosed,
        shared,
    })
}

/// Takes the locks that a changeset has enclosed in vain. Returns what it says the second time.
pub fn after_left_open(enclosed: &[Lock]) -> Result<LastLocks> {
    run(LOCKER.goes_on());
    LOCKER.left_open();
    ask_first(enclosed)?;
    LOCKER.give_back();
    LOCKER.end_loans();
    Ok(LastLocks {
        claim: Some(claim(|_| false)?),
        ..LastLocks::default()
    })
}

/// Other members take a writer for ended when its member's fencing token has expired: their views
/// and snapshots leave it out. So it must fail then, even if it has no lock.
fn claim(has_waited: impl FnOnce(Gid) -> bool) -> Result<Claim> {
    let mut claim = LOCKER.claim(fresh::is_awaited(), has_waited)?;
    match state::transaction(|t| t.writes_under) {
        0 => {}
        token if shmem::lock_state().has_lost(token) => return Err(errors::locks_lost()),
        token if claim.fencing_token == 0 => claim.fencing_token = token,
        _ => {}
    }
    Ok(claim)
}

fn ask_first(locks: &[Lock]) -> Result<()> {
    let Some(relation) = run(LOCKER.ask_first(locks))? else {
        return Ok(());
    };
    shmem::count_conflict(relation, Kind::Certification);
    optimistic::lost();
    Err(errors::locked(relation))
}

fn gate(mode: Mode) -> Lock {
    Lock::new(Space::OBJECTS.of(membership::number()), COMMIT_GATE, mode)
}

/// Keys of whole relations meet every changeset of these relations that is under way at the same
/// time. So a changeset that has some goes alone.
fn pass_gate(is_alone: bool) -> Result<()> {
    if is_alone {
        // Remote strong locks don't keep out each other.
        group_locks::lock_commits(0, Mode::Exclusive.lock_number())?;
        objects::strong(gate(Mode::AccessExclusive), WaitPolicy::Wait {}).map(drop)
    } else {
        objects::weak(
            gate(Mode::RowExclusive).as_remote_lock(),
            WaitPolicy::Wait {},
            || false,
        )
        .map(drop)
    }
}

fn leave_gate(is_alone: bool) -> Result<()> {
    if is_alone {
        LOCKER.release_object(gate(Mode::AccessExclusive));
        group_locks::unlock_commits(0, Mode::Exclusive.lock_number())?;
    }
    slot().backend_state.withdraw();
    locker::flush();
    Ok(())
}

/// Waits for the commits of this member that have a key of this transaction for another row: an
/// equal one, or one whose values have the same hash. Certification would take the two rows for
/// one, unless the snapshot GID covers the first commit.
fn await_sharers() -> Result<Shared> {
    let begin = || {
        group_locks::with_table(|table| {
            let up_to = table.begin_commit(me())?;
            let keys = table.shared_keys(me()).map(|key| (key.space.0, key.id));
            let keys = keys.collect();
            Some(Shared { keys, up_to })
        })
    };
    // Nearly always there is none, and a watcher of these topics is woken often.
    if let Some(shared) = begin() {
        return Ok(shared);
    }
    let look = || LOCKER.check().map(|()| begin());
    // The coordinator notes a verdict, and a session that has failed ends its transaction.
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_COMMIT_TURN)
        .woken_by(Topic::Room)
        .woken_by(Topic::Transactions);
    let shared = wait.while_member(RequiredState::Granting).find(look)?;
    shared.ok_or_else(unavailable)
}
