//! Turns to write a table whose constraint no key of a row can express, such as an exclusion
//! constraint.
//!
//! Helpers don't check such a constraint. So certification fails a writer if another one has
//! committed since its turn began. That is needless if all those others were sessions of this
//! member, because PostgreSQL has compared their rows. So the key for that check is added only at
//! COMMIT. Its window begins there, unless a helper has changed the table since the turn began.
//!
//! The key of the turn also meets a transaction that has locked a row whose identity has no hash
//! function. So that one takes a turn as well, in the mode of its own key.

use super::prepared;
use super::session::{WriteTurn, with};
use crate::capture::prepare;
use crate::capture::transaction::{self as captured, KeyUse};
use crate::pg::guard::Result;
use crate::pg::{group_locks, shmem};
use pgr_core::changeset::Key;
use pgr_core::locks::key::Lock;
use pgr_core::writeset::key::KEY_CHECK_FROM_LOCK;
use std::cmp::Reverse;

/// Called before the first index entries of the transaction in such a table, with the group's lock.
pub(super) fn begin(lock: Lock, KeyUse { mode, flags }: KeyUse) -> Result<()> {
    prepare::await_rows(&[lock], true)?;
    let (relation, hash) = (lock.key.space.0, lock.key.id);
    let key = Key {
        hash,
        lock_gid: captured::now(),
        relation,
        mode,
        flags,
    };
    let changes = shmem::applied().table_changes.count(relation);
    captured::add_key(unchecked(key))?;
    let turn = WriteTurn {
        key,
        place: captured::place(),
        changes,
    };
    with(|s| {
        s.transaction.turns.entry((lock, flags)).or_insert(turn);
    });
    Ok(())
}

fn unchecked(key: Key) -> Key {
    let flags = key.flags & !KEY_CHECK_FROM_LOCK;
    Key { flags, ..key }
}

/// Forgets the turns whose keys a rollback has taken from the writeset.
pub(super) fn subtransaction_aborted() {
    // After very many rollbacks, a key that is still there may seem to be gone.
    let stays = |turn: &mut WriteTurn| {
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

/// The strongest of them for each table. Two sessions that each went from a weak mode to a strong
/// one would wait for each other.
fn strongest() -> Vec<Lock> {
    let mut locks = locks();
    locks.sort_by_key(|lock| (lock.key.space.0, Reverse(lock.mode.of_writeset())));
    locks.dedup_by_key(|lock| lock.key.space.0);
    locks
}

/// Waits for the others with a turn at these tables that commit on this member, or are prepared.
pub(super) fn await_others() -> Result<()> {
    let locks = strongest();
    // Nobody should queue behind a wait that may be long.
    prepare::await_rows(&locks, true)?;
    locks.into_iter().try_for_each(|lock| {
        group_locks::lock_commits(lock.key.space.0, lock.mode.of_tuple().lock_number())?;
        prepared::at_turn(lock)
    })
}

/// Lets the others of this member commit first, after [`await_others`].
pub(super) fn make_way() -> Result<()> {
    strongest().into_iter().try_for_each(|lock| {
        group_locks::unlock_commits(lock.key.space.0, lock.mode.of_tuple().lock_number())
    })
}

/// The keys that the changeset still lacks. Called after the last wait for a lock.
pub fn last_keys() -> Vec<Key> {
    // A helper counts before it commits, so the counts cover all that is shown by now.
    let now = captured::now();
    let is_checked = |t: &&WriteTurn| t.key.flags & KEY_CHECK_FROM_LOCK != 0;
    let key = |&WriteTurn { key, changes, .. }: &WriteTurn| {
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
