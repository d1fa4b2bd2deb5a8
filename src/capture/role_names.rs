//! Roles travel by name, because each member may have another OID for one.
//!
//! A name must mean the same role from the moment at which it is read until the GID of its
//! changeset. Its key sees to that. The lock only makes a rename wait, so that neither fails.

use super::transaction;
use crate::pg::guard::Result;
use crate::pg::schema::{self, Object};
use crate::pg::{roles, sys};
use pgr_core::changeset::{Key, LockMode};
use pgr_core::writeset::hash::{Digest, KeyHash, What};
use pgr_core::writeset::key::{KEY_CHECK_FROM_LOCK, KEY_LOCK_ONLY, KEY_READ};
use pgr_core::writeset::table_mode::ACCESS_SHARE;
use std::ffi::{CStr, CString};

const ROLES: u32 = sys::AuthIdRelationId;

/// The name of a role, and the key that fails a changeset if the role has lost it since.
pub struct Named {
    /// The name.
    pub name: CString,
    /// The key. It makes no entry, so it keeps nobody from dropping the role afterwards.
    pub key: Key,
}

impl Named {
    /// The key for a changeset that stores a reference to the role.
    #[must_use]
    pub fn reference(&self) -> Key {
        Key {
            flags: KEY_LOCK_ONLY | KEY_CHECK_FROM_LOCK,
            ..self.key
        }
    }
}

/// Key by names.
pub fn named_key<'n>(class: u32, names: impl IntoIterator<Item = &'n CStr>) -> u64 {
    let hash = names
        .into_iter()
        .fold(KeyHash::new(class, What::Object), |hash, name| {
            hash.add(Digest::new().bytes(name.to_bytes()).finish())
        });
    hash.finish()
}

/// The present name of a role. `None` if there is no such role.
pub fn read(oid: u32) -> Result<Option<Named>> {
    transaction::announce()?;
    let lock_gid = transaction::now();
    roles::forget_cached()?;
    let name = schema::server_object_name(Object { class: ROLES, oid })?;
    Ok(name.map(|name| Named {
        key: Key {
            hash: named_key(ROLES, [&*name]),
            lock_gid,
            relation: ROLES,
            mode: LockMode::KeyShare,
            flags: KEY_READ,
        },
        name,
    }))
}

/// Returns the present name of a role, if it exists, and keeps renames away until the transaction
/// ends. Waits for a rename that is in progress.
pub fn hold(oid: u32) -> Result<Option<Named>> {
    schema::lock(Object { class: ROLES, oid }, ACCESS_SHARE)?;
    read(oid)
}
