//! Turns to write a table whose constraint no key of a row can express, such as an exclusion
//! constraint.
//!
//! Helpers don't check such a constraint. So certification fails a writer if another one has
//! committed since its turn began. That is needless if all those others were sessions of this
//! member, because PostgreSQL has compared their rows. So the key for that check is added only at
//! COMMIT. Its window begins there, unless a helper has changed the table since the turn began.
//!
//! The key of the turn also meets a transaction that has only locked the table in ROW EXCLUSIVE
//! mode, or has locked a row whose identity has no hash function. So these take a turn as well, in
//! the mode of their own key.

use super::prepared;
use super::session::{Turn, with};
use crate::capture::transaction::{self as captured, KeyUse};
use crate::capture::{prepare, row_locks, table_lock};
use crate::pg::guard::Result;
use crate::pg::{group_locks, shmem};
use pgr_core::changeset::Key;
use pgr_core::locks::key::{Lock, Mode};
use pgr_core::writeset::key::KEY_CHECK_FROM_LOCK;
use pgr_core::writeset::table_mode::WRITER;
use std::cmp::Reverse;

/// Called before the first index entries of the transaction in such a table, with the group's lock.
pub(super) fn begin(lock: Lock, usage: KeyUse) -> Result<()> {
    prepare::await_rows(&[lock], true)?;
    let mut turn = turn_from_now(lock, usage);
    captured::add_key(unchecked(turn.key))?;
    turn.place = captured::place();
    keep(lock, turn);
    Ok(())
}

/// Takes the turns for those of these `relations` that the transaction has locked in ROW EXCLUSIVE
/// mode, and not written. Called at its end, so that the writers wait for it only from then on.
pub(super) fn add_for_table_locks(
    relations: &[u32],
    await_lock: fn(Lock) -> Result<()>,
) -> Result<()> {
    let (_, mode, flags) = WRITER;
    for table in table_lock::locked_as_writer() {
        if relations.contains(&table)
            && let Some(turn) = row_locks::turn_of_table(table)?
            && !locks().contains(&turn)
        {
            let lock = Lock::new(turn.key.space, turn.key.id, Mode::of_row(mode));
            await_lock(lock)?;
            keep(lock, turn_from_now(lock, KeyUse { mode, flags }));
        }
    }
    Ok(())
}

fn keep(lock: Lock, turn: Turn) {
    with(|s| {
        let name = (lock, turn.key.flags);
        s.transaction.turns.entry(name).or_insert(turn);
    });
}

fn turn_from_now(lock: Lock, KeyUse { mode, flags }: KeyUse) -> Turn {
    let (relation, hash) = (lock.key.space.0, lock.key.id);
    let key = Key {
        hash,
        lock_gid: captured::now(),
        relation,
        mode,
        flags,
    };
    let changes = shmem::applied().table_changes.count(relation);
    Turn {
        key,
        place: captured::place(),
        changes,
    }
}

fn unchecked(key: Key) -> Key {
    let flags = key.flags & !KEY_CHECK_FROM_LOCK;
    Key { flags, ..key }
}

/// Forgets the turns whose keys a rollback has taken from the writeset.
pub(super) fn subtransaction_aborted() {
    // After very many rollbacks, a key that is still there may seem to be gone.
    let stays = |turn: &mut Turn| {
        if captured::keeps(turn.place) {
            return true;
        }
        let wanted = unchecked(turn.key);
        turn.place = captured::place();
        let name = |key: &Key| (key.hash, key.mode, key.flags);
        (captured::keys().0.iter()).any(|key| name(key) == name(&wanted))
    };
    with(|s| s.transaction.turns.retain(|_, turn| stays(turn)));
}

/// The locks of the transaction's turns.
pub fn locks() -> Vec<Lock> {
    let mut locks = with(|s| Vec::from_iter(s.transaction.turns.keys().map(|name| name.0)));
    locks.dedup();
    locks
}

/// Waits for the others with a turn at these tables that commit on this member, or are prepared.
pub(super) fn await_others() -> Result<()> {
    let mut locks = locks();
    // Two sessions that each went from a weak mode to a strong one would wait for each other.
    locks.sort_by_key(|lock| (lock.key.space.0, Reverse(lock.mode.of_writeset())));
    locks.dedup_by_key(|lock| lock.key.space.0);
    // Nobody should queue behind a wait that may be long.
    prepare::await_rows(&locks, true)?;
    locks.into_iter().try_for_each(|lock| {
        group_locks::lock_commits(lock.key.space.0, lock.mode.of_tuple().lock_number())?;
        prepared::at_turn(lock)
    })
}

/// The keys that the changeset still lacks. Called after the last wait for a lock.
pub fn last_keys() -> Vec<Key> {
    // A helper counts before it commits, so the counts cover all that is shown by now.
    let now = captured::now();
    let is_checked = |t: &&Turn| t.key.flags & KEY_CHECK_FROM_LOCK != 0;
    let key = |&Turn { key, changes, .. }: &Turn| {
        let is_met = shmem::applied().table_changes.count(key.relation) == changes;
        let lock_gid = if is_met { now } else { key.lock_gid };
        Key { lock_gid, ..key }
    };
    with(|s| {
        s.transaction
            .turns
            .values()
            .filter(is_checked)
            .map(key)
            .collect()
    })
}
