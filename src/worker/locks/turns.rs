//! Turns to write a table whose constraint no key of a row can express, such as an exclusion
//! constraint.
//!
//! Helpers don't check such a constraint. So certification fails a writer if another one has
//! committed since its turn began. That is needless if all those others were sessions of this
//! member, because PostgreSQL has compared their rows. So the key for that check is added only at
//! COMMIT. Its window begins there, unless a helper has changed the table since the turn began.

use super::session::{Turn, with};
use crate::capture::prepare;
use crate::capture::transaction::{self as captured, KeyUse};
use crate::pg::guard::Result;
use crate::pg::{group_locks, shmem};
use pgr_core::changeset::Key;
use pgr_core::locks::key::Lock;
use pgr_core::writeset::key::KEY_CHECK_FROM_LOCK;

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
    let place = captured::place();
    let turn = Turn {
        key,
        place,
        changes,
    };
    with(|s| {
        s.transaction.turns.entry(lock).or_insert(turn);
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
    let stays = |turn: &mut Turn| {
        if captured::keeps(turn.place) {
            return true;
        }
        let wanted = unchecked(turn.key);
        turn.place = captured::place();
        (captured::keys().0.iter()).any(|key| (key.hash, key.flags) == (wanted.hash, wanted.flags))
    };
    with(|s| s.transaction.turns.retain(|_, turn| stays(turn)));
}

/// The locks of the transaction's turns.
pub fn locks() -> Vec<Lock> {
    with(|s| s.transaction.turns.keys().copied().collect())
}

/// Waits for the other writers of these tables that commit on this member, or are prepared.
pub(super) fn await_others() -> Result<()> {
    locks().into_iter().try_for_each(|lock| {
        group_locks::lock_commits(lock.key.space.0)?;
        prepare::await_rows(&[lock], true).map(drop)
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
