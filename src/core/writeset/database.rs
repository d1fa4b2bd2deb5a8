//! Keys in a group with several databases.
//!
//! Copies of a template have the same OIDs, and so the same keys. Certification tells them apart by
//! the number of the database. That of the group's first database is 0, which changes no key.

use super::hash::{Digest, KeyHash, What};
use super::key::{KEY_LOCK_ONLY, KEY_READ, Key, LockMode};
use crate::ids::Gid;

/// OID of `pg_database`.
pub const DATABASES: u32 = 1262;
/// The catalogs whose rows any database can change: `pg_tablespace`, `pg_authid`,
/// `pg_auth_members`, `pg_database`, `pg_shdescription`, `pg_db_role_setting`, `pg_shseclabel`,
/// `pg_replication_origin` and `pg_parameter_acl`.
const SERVER_CATALOGS: [u32; 9] = [1213, 1260, 1261, DATABASES, 2396, 2964, 3592, 6000, 6243];

/// Whether the keys of this relation are the same in all databases.
#[must_use]
pub fn is_of_server(relation: u32) -> bool {
    relation <= SERVER_CATALOGS[8] && SERVER_CATALOGS.contains(&relation)
}

/// The other catalogs that a login reads before its first snapshot, for its triggers and settings:
/// `pg_am`, `pg_event_trigger` and `pg_ts_config`.
const LOGIN_CATALOGS: [u32; 3] = [2601, 3466, 3602];

/// Whether this key of a schema change stands for a change that logins must see.
#[must_use]
pub fn concerns_logins(key: Key) -> bool {
    key.flags & (KEY_LOCK_ONLY | KEY_READ) == 0
        && (is_of_server(key.relation) || LOGIN_CATALOGS.contains(&key.relation))
}

/// Returns what certification makes of the keys of this database.
pub fn scoped(database: u32) -> impl Fn(Key) -> Key + Clone {
    let salt = salt(database);
    move |key| Key {
        hash: salted(salt, key.relation, key.hash),
        ..key
    }
}

/// Returns what certification makes of the hash of one key of a relation in this database.
#[must_use]
pub fn scoped_hash(database: u32, relation: u32, hash: u64) -> u64 {
    salted(salt(database), relation, hash)
}

fn salted(salt: u64, relation: u32, hash: u64) -> u64 {
    if salt == 0 || is_of_server(relation) {
        hash
    } else {
        hash ^ salt
    }
}

fn salt(database: u32) -> u64 {
    match database {
        0 => 0,
        number => Digest::new().number(number.into()).finish(),
    }
}

/// The key by which the end of a database conflicts with the transactions in it.
#[must_use]
pub const fn existence(database: u32, lock_gid: Gid, mode: LockMode, flags: u8) -> Key {
    Key {
        hash: KeyHash::new(DATABASES, What::Locks)
            .add(database as u64)
            .finish(),
        lock_gid,
        relation: DATABASES,
        mode,
        flags,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_of_the_whole_server_meet_between_databases() {
        let hash = |database, relation| {
            let key = Key {
                relation,
                ..existence(1, Gid(1), LockMode::Update, 0)
            };
            scoped(database)(key).hash ^ key.hash
        };
        assert_eq!(hash(0, 16384), 0, "stored keys stay");
        assert_ne!(hash(5, 16384), 0);
        assert_ne!(hash(5, 16384), hash(6, 16384));
        assert_eq!((hash(5, 1260), hash(6, 1260)), (0, 0));
    }
}
