//! Waits for the locks of prepared transactions that PostgreSQL's lock manager does not have.
//!
//! Only the certifier knows all that such a transaction holds: its pins. A changeset that meets one
//! fails. So a session that may meet one asks the coordinator, and waits for the holder first. No
//! verdict depends on these waits.

use crate::capture::{prepare, role_names};
use crate::pg::guard::Result;
use crate::pg::schema::{self, Object};
use crate::pg::{sys, two_phase};
use crate::process::membership;
use crate::worker::barrier;
use pgr_core::changeset::LockMode;
use pgr_core::ids::Gid;
use pgr_core::locks::key::Lock;
use pgr_core::writeset::database::scoped_hash;
use pgr_core::writeset::hash::{KeyHash, What};

/// A key of this database that a session is going to use.
#[derive(Clone, Copy)]
struct Probe {
    relation: u32,
    hash: u64,
    mode: LockMode,
}

impl Probe {
    /// Meets a transaction that has one key for all rows of the table.
    fn any_row(relation: u32) -> Probe {
        let hash = KeyHash::new(relation, What::Locks).finish();
        let mode = LockMode::KeyShare;
        Probe {
            relation,
            hash,
            mode,
        }
    }

    /// Meets a transaction that has written or locked a row of the table.
    fn all_rows(relation: u32) -> [Probe; 2] {
        [What::Relation, What::Locks].map(|what| Probe {
            relation,
            hash: KeyHash::new(relation, what).finish(),
            mode: LockMode::Update,
        })
    }

    /// The GID of a prepared transaction that is in the way.
    fn holder(self) -> Result<Option<Gid>> {
        let hash = scoped_hash(membership::number(), self.relation, self.hash);
        let mut after = Gid::ZERO;
        while let Some(gid) = barrier::next_holder(hash, self.mode, after)? {
            if prepare::is_open(gid)? {
                return Ok(Some(gid));
            }
            after = gid;
        }
        Ok(None)
    }

    /// Returns false if a prepared transaction is in the way, and the session doesn't wait.
    fn pass(self, waits: bool) -> Result<bool> {
        while let Some(gid) = self.holder()? {
            if !waits {
                return Ok(false);
            }
            prepare::await_end(gid)?;
        }
        Ok(true)
    }
}

/// Called before a table is locked for changes or locks of its rows. Returns false if the session
/// would have to wait, and must not.
pub(super) fn before_table(relation: u32, waits: bool) -> Result<bool> {
    Ok(!prepare::has_unlisted(relation)? || Probe::any_row(relation).pass(waits)?)
}

/// Called before a row gets these locks, which are of one table. Returns false if the session would
/// have to wait, and must not.
pub(super) fn before_row(locks: &[Lock], waits: bool) -> Result<bool> {
    if !prepare::await_rows(locks, waits)? {
        return Ok(false);
    }
    let Some(relation) = locks.first().map(|lock| lock.key.space.0) else {
        return Ok(true);
    };
    if prepare::has_unlisted(relation)? {
        let of_row = |lock: &Lock| Probe {
            relation,
            hash: lock.key.id,
            mode: lock.mode.of_writeset(),
        };
        for probe in locks.iter().map(of_row).chain([Probe::any_row(relation)]) {
            if !probe.pass(waits)? {
                return Ok(false);
            }
        }
    }
    Ok(true)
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
