//! `pg_logical_emit_message`: transactional messages also reach the WAL of other members, for
//! logical decoding there.

use super::{transaction, trigger};
use crate::pg::backend;
use crate::pg::guard::{PgError, Result};
use pgr_core::certifier::pins;
use pgr_core::xact_log;
use std::ffi::CStr;

/// Prefix of the message with the OIDs of indexes, which other members adopt. No session can send
/// one.
pub const INDEX_OIDS: &CStr = c"postgres_r index oids";
/// Prefix of messages about the rows of a table (`member/row_check.rs`). No session can send one.
pub const CHECKS: &CStr = c"postgres_r checks";
/// Prefix of messages about the OIDs of roles (`worker/roles.rs`). No session can send one.
pub const ROLES: &CStr = c"postgres_r roles";

/// Prefix of messages about databases (`member/databases.rs`). No session can send one.
pub const DATABASES: &CStr = c"postgres_r databases";
/// Prefix of changes of the group's configuration (`utility/configuration.rs`). No session can send
/// one.
pub const CONFIGURATION: &CStr = c"postgres_r configuration";
/// Prefix of requests about failover slots (`member/failover.rs`). No session can send one.
pub const FAILOVER_SLOTS: &CStr = c"postgres_r failover slots";

/// Prefix of messages about maintenance (`maintenance.rs`). No session can send one.
pub const MAINTENANCE: &CStr = c"postgres_r maintenance";
/// Prefix of messages about exported snapshots (`shmem/exports.rs`). No session can send one.
pub const EXPORTS: &CStr = c"postgres_r exports";
/// Prefix of the message with the group PID of a session that notifies. No session can send one.
pub const NOTIFIER: &CStr = c"postgres_r notifier";
/// Prefix of messages about frozen rows (`frozen.rs`). No session can send one.
pub const FROZEN: &CStr = c"postgres_r frozen rows";
/// Prefix of the message that a singleton takes over (`worker/singleton.rs`). No session can send
/// one.
pub const TAKEOVER: &CStr = c"postgres_r takeover";
/// Prefix of a non-transactional message for logical decoding (`worker/messages.rs`). No session
/// can send one.
pub const LONE: &CStr = c"postgres_r lone message";

/// Whether messages with this prefix are between members only.
#[must_use]
pub fn is_reserved(prefix: &CStr) -> bool {
    [
        INDEX_OIDS,
        CHECKS,
        ROLES,
        TAKEOVER,
        DATABASES,
        CONFIGURATION,
        FAILOVER_SLOTS,
        MAINTENANCE,
        EXPORTS,
        NOTIFIER,
        FROZEN,
        LONE,
        pins::PREFIX,
        xact_log::message::PREFIX,
    ]
    .contains(&prefix)
}

/// Sends the OIDs of indexes to the other members, at the commit of the current transaction.
pub fn index_oids(list: &[u8]) -> Result<()> {
    transaction::enter()?;
    transaction::append(|builder| builder.message(INDEX_OIDS, list))
}

/// Captures a transactional message. This server has written it to its own WAL already.
pub fn message(prefix: &CStr, content: &[u8]) -> Result<()> {
    if backend::is_helper() {
        return Err(trigger::refused("emit a transactional message"));
    }
    if is_reserved(prefix) {
        let message = format!(
            "message prefix \"{}\" is reserved",
            prefix.to_string_lossy()
        );
        return Err(PgError::new("42939", message));
    }
    transaction::enter()?;
    transaction::append(|builder| builder.message(prefix, content))
}
