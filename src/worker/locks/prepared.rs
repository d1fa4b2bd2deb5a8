//! Waits for the locks of prepared transactions that PostgreSQL's lock manager does not have.
//!
//! Only the certifier knows all that such a transaction holds: its pins. A changeset that meets one
//! fails. So a session that may meet one asks the coordinator, and waits for the holder first.
//!
//! Verdicts rely on [`before_keys`] as they do on the group's locks, which such a transaction has
//! given up. The other waits only spare the session a 40001.

use super::locker::{LOCKER, run};
use super::refusals;
use super::session::{takes_part, with};
use crate::capture::{prepare, role_names, table_lock};
use crate::pg::guard::Result;
use crate::pg::guc::Reads;
use crate::pg::schema::{self, Object};
use crate::pg::victim::{self, Local};
use crate::pg::{group_locks, news, relation, shmem, sys, two_phase};
use crate::process::disks::is_stalled;
use crate::process::membership;
use crate::worker::barrier::{self, Holder};
use crate::worker::fresh;
use pgr_core::changeset::{Key, LockMode};
use pgr_core::ids::Gid;
use pgr_core::locks::key::{Lock, Mode, Space};
use pgr_core::locks::request::WaitPolicy;
use pgr_core::session::locker::backend::Backend;
use pgr_core::session::locker::state::Refusal;
use pgr_core::writeset::database::scoped_hash;
use pgr_core::writeset::hash::{KeyHash, What};
use pgr_core::writeset::key::{KEY_LOCK_ONLY, KEY_WRITES_ONLY};

/// A key of this database that a session is going to use.
#[derive(Clone, Copy)]
struct Probe {
    relation: u32,
    hash: u64,
    mode: LockMode,
}

impl Probe {
    /// Meets a transaction that has the key of this lock in a conflicting mode.
    fn of(lock: &Lock) -> Probe {
        Probe {
            relation: lock.key.space.0,
            hash: lock.key.id,
            mode: lock.mode.of_writeset(),
        }
    }

    /// Meets a transaction that has this key of the whole relation in a conflicting mode.
    fn of_relation(relation: u32, what: What, mode: LockMode) -> Probe {
        Probe {
            relation,
            hash: KeyHash::new(relation, what).finish(),
            mode,
        }
    }

    /// Meets a transaction that has one key for all rows of the table.
    fn any_row(relation: u32) -> Probe {
        Probe::of_relation(relation, What::Locks, LockMode::KeyShare)
    }

    /// Meets a transaction that has written or locked a row of the table.
    fn all_rows(relation: u32) -> [Probe; 2] {
        [What::Relation, What::Locks]
            .map(|what| Probe::of_relation(relation, what, LockMode::Update))
    }

    /// The GID of a prepared transaction that is in the way.
    fn holder(self) -> Result<Option<Gid>> {
        let hash = scoped_hash(membership::number(), self.relation, self.hash);
        let mut after = Gid::ZERO;
        loop {
            match barrier::next_holder(hash, self.mode, after)? {
                Holder::At(gid) if prepare::is_open(gid)? => return Ok(Some(gid)),
                Holder::At(gid) => after = gid,
                Holder::Nobody => return Ok(None),
                Holder::Unknown => {
                    LOCKER.break_cover();
                    return Ok(None);
                }
            }
        }
    }

    /// Returns false if a prepared transaction is in the way, and the session doesn't wait.
    fn pass(self, waits: bool) -> Result<bool> {
        while let Some(gid) = self.holder()? {
            if !waits {
                return Ok(await_decisions()? && self.holder()?.is_none());
            }
            prepare::await_end(gid)?;
        }
        Ok(true)
    }
}

/// Called before a client is refused a lock of a prepared transaction. Another member may show its
/// decision already, so this one catches up. Returns false if it has not tried.
fn await_decisions() -> Result<bool> {
    if LOCKER.0.refusal().is_none() {
        return Ok(false);
    }
    // One answer serves until the session can learn something, however many rows it skips.
    if with(|s| s.decisions_at) != Some(news::count()) {
        if let Some(gid) = barrier::acknowledged(Reads::Before, is_stalled)? {
            run(LOCKER.accept_grant(gid, WaitPolicy::Try {}))?;
        }
        with(|s| s.decisions_at = Some(news::count()));
    }
    // A helper shows the commit before it releases the locks.
    fresh::await_invalidations().map(|()| true)
}

/// Called before PostgreSQL's lock manager is asked for a lock without waiting.
pub fn before_try(tag: &sys::LOCKTAG, mode: i32) -> Result<()> {
    if !two_phase::has_any() || LOCKER.0.refusal().is_none() {
        return Ok(());
    }
    // One that is being finished no longer counts as prepared, and runs in no process.
    let is_finishing = |h: &Local| group_locks::transaction_of(h.process.cast_unsigned()) != h.id;
    let blockers = victim::blockers(tag, mode)?;
    if blockers.prepared || blockers.running.iter().any(is_finishing) {
        await_decisions()?;
    }
    Ok(())
}

/// Like [`before_try`], for the transaction that has written a row. Only the heap names it.
pub fn before_writer(tag: &sys::LOCKTAG, mode: i32) -> Result<()> {
    match two_phase::has_any() && shmem::lock_state().has_group() && takes_part() {
        true => refusals::confirming(Refusal::Skips, || before_try(tag, mode)),
        false => Ok(()),
    }
}

/// Called before a table is locked for changes or locks of its rows. Returns false if the session
/// would have to wait, and must not.
pub(super) fn before_table(relation: u32, waits: bool) -> Result<bool> {
    Ok(!prepare::has_unlisted(relation)? || Probe::any_row(relation).pass(waits)?)
}

/// Called before a lock on a relation that gets keys. A prepared transaction has its lock on an
/// unlogged relation only where it ran. Returns false if the session would have to wait, and must
/// not.
pub(super) fn before_unlogged(relation: u32, mode: Mode, waits: bool) -> Result<bool> {
    if !two_phase::has_any() || relation::persistence_and_kind(relation)?.0 != b'u' {
        return Ok(true);
    }
    for &(what, mode, _) in table_lock::keys_of_held(mode.lock_number()) {
        if !Probe::of_relation(relation, what, mode).pass(waits)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Called before a row gets these locks, which are of one table. Returns false if the session would
/// have to wait, and must not.
pub(super) fn before_row(locks: &[Lock], waits: bool) -> Result<bool> {
    if !prepare::await_rows(locks, waits)? {
        return Ok(false);
    }
    for probe in of_unlisted(locks)? {
        if !probe.pass(waits)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether [`before_row`] would wait for a prepared transaction.
pub(super) fn is_locked(locks: &[Lock]) -> Result<bool> {
    for lock in locks {
        if prepare::is_blocked(*lock)? {
            return Ok(true);
        }
    }
    for probe in of_unlisted(locks)? {
        if probe.holder()?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// What meets those holders of a row that PostgreSQL's lock manager does not have.
fn of_unlisted(locks: &[Lock]) -> Result<Vec<Probe>> {
    Ok(match locks.first().map(|lock| lock.key.space.0) {
        Some(table) if prepare::has_unlisted(table)? => {
            Vec::from_iter(locks.iter().map(Probe::of).chain([Probe::any_row(table)]))
        }
        _ => Vec::new(),
    })
}

/// Called when the group has granted these locks, before the writeset gets their keys. A new key
/// waits for nobody who has only locked a row, and the unique index finds its writers.
pub(super) fn before_keys(locks: &[Lock]) -> Result<()> {
    if two_phase::has_any() {
        for lock in locks.iter().filter(|lock| lock.mode != Mode::Insert) {
            before_row(&[*lock], true)?;
        }
    }
    Ok(())
}

/// Called at COMMIT. A session of this member may have taken a row that equals one of these `keys`,
/// and prepared its transaction since. Returns false if the session would have to wait, and must
/// not.
pub(super) fn pass_twins(keys: impl Fn() -> Vec<Key>, waits: bool) -> Result<bool> {
    if !two_phase::has_any() {
        return Ok(true);
    }
    let of_twins = (keys().into_iter()).filter(|key| key.flags & !KEY_LOCK_ONLY == KEY_WRITES_ONLY);
    for key in of_twins {
        let space = Space(key.relation, membership::number());
        if !before_row(&[Lock::new(space, key.hash, Mode::of_row(key.mode))], waits)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Called at COMMIT, when the session has its turn at a table. The one before it gives up that turn
/// before this server counts it as prepared, so only the pins are sure to show it.
pub(super) fn at_turn(lock: Lock) -> Result<()> {
    if two_phase::limit() > 0 {
        Probe::of(&lock).pass(true)?;
    }
    prepare::await_rows(&[lock], true).map(drop)
}

/// Called before a role is renamed or dropped.
pub(super) fn before_role_goes(oid: u32) -> Result<()> {
    let (relation, mode) = (sys::AuthIdRelationId, LockMode::Update);
    if two_phase::has_any()
        && let Some(name) = schema::server_object_name(Object {
            class: relation,
            oid,
        })?
    {
        let hash = role_names::named_key(relation, [&*name]);
        Probe {
            relation,
            hash,
            mode,
        }
        .pass(true)?;
    }
    Ok(())
}

/// A prepared transaction that would fail a changeset with keys of these `relations`, because one
/// of the two has a single key for all rows of a table. The changeset has one for `coarse`.
pub(super) fn in_way_of_commit(relations: &[u32], coarse: &[u32]) -> Result<Option<Gid>> {
    if !two_phase::has_any() {
        return Ok(None);
    }
    let mut probes = Vec::from_iter(coarse.iter().copied().flat_map(Probe::all_rows));
    for relation in relations {
        if prepare::has_unlisted(*relation)? {
            probes.push(Probe::any_row(*relation));
        }
    }
    let mut holders = probes.into_iter().map(Probe::holder);
    holders.find_map(Result::transpose).transpose()
}
