//! Messages by which all members create, drop and rename a database.
//!
//! Such statements are no transactions: they copy and remove files. So a session only makes the
//! checks (`utility/databases.rs`), and a helper of every member does the rest at its turn
//! (`apply/databases.rs`). At that GID the template is the same on all members.

use crate::capture::message::DATABASES;
use crate::pg::databases::{self as pg, system_identifier};
use crate::pg::guard::{PgError, Result};
use crate::pg::text::c_string;
use crate::pg::{catalog, schema, shmem, sys};
use crate::process::wait::Wait;
use crate::process::{channel, databases};
use crate::worker::detached::{self, Sent};
use pgr_core::changeset::header::{FLAG_AWAITED, FLAG_SCHEMA};
use pgr_core::changeset::{Key, LockMode};
use pgr_core::codec::{Codec, fields, variants};
use pgr_core::datadir::room::Needs;
use pgr_core::writeset::database::existence;
use pgr_core::writeset::key::{KEY_CHECK_FROM_LOCK, KEY_LOCK_ONLY};
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;

/// SQLSTATE of the answer to [`Change::Copy`] while the copy is not complete.
pub const UNDER_WAY: &str = "55P03";

/// What happens to a database. Databases are given by their OIDs.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Change {
    /// CREATE DATABASE, as the parser has read it, and what the origin has resolved.
    Create {
        database: u32,
        name: Vec<u8>,
        template: u32,
        owner: Vec<u8>,
        statement: Vec<u8>,
    },
    /// DROP DATABASE. With FORCE, `forced_by` names the user.
    Drop { database: u32, forced_by: Vec<u8> },
    /// ALTER DATABASE ... RENAME.
    Rename { database: u32, name: Vec<u8> },
    /// A database of the group's only member is replicated from now on.
    Add { database: u32 },
    /// New databases are replicated from now on.
    AddFuture {},
    /// Only the database with number 0 is replicated from now on. Only stored logs have this.
    KeepOne {},
    /// Only a question: whether the template of a CREATE DATABASE is copied. The first begins that.
    Copy {
        database: u32,
        template: u32,
        statement: Vec<u8>,
    },
    /// That copy is not needed any more. It has no answer.
    CallOff { database: u32 },
}

variants!(Change {
    1 => Create { database, name, template, owner, statement },
    2 => Drop { database, forced_by },
    3 => Rename { database, name },
    4 => Add { database },
    5 => AddFuture {},
    6 => KeepOne {},
    7 => Copy { database, template, statement },
    8 => CallOff { database },
});

/// A change, or the question whether it can be made.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// The change.
    pub change: Change,
    /// The task under which members answer; 0 if they are to make the change.
    pub task: u32,
    /// See [`lineage`].
    pub lineage: (u64, u32),
    /// Process of the session on its member.
    pub pid: i32,
}

fields!(Message {
    change,
    task,
    lineage,
    pid
});

/// What members have in common if they descend from one server by base backups. Only those have the
/// same `template0`, and the same OIDs for their databases.
#[must_use]
pub fn lineage() -> (u64, u32) {
    (system_identifier(), databases::oid(0))
}

/// Fails unless this server has room for what a CREATE DATABASE copies. Once that is ordered, it
/// can't be called off. Returns the bytes.
pub fn check_disks(template: u32, statement: &[u8]) -> Result<u64> {
    let Some(row) = catalog::row(pg::object(template))? else {
        return Ok(0);
    };
    let usual = row.number(sys::Anum_pg_database_dattablespace);
    let named = pg::named_tablespace(&c_string(statement)?)?;
    let failed = |error: io::Error| {
        let sqlstate = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "53100",
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => "42501",
            _ => "58030",
        };
        PgError::new(sqlstate, format!("could not copy the template: {error}"))
    };
    let (mut needs, mut bytes) = (Needs::default(), 0);
    let tablespaces = catalog::rows(sys::TableSpaceRelationId, 0, &[])?;
    let oids = tablespaces.iter().filter_map(|row| Some(row.object()?.oid));
    for from in oids.filter(|oid| *oid != sys::GLOBALTABLESPACE_OID) {
        let mut into = pg::path(template, named.filter(|_| from == usual).unwrap_or(from))?;
        into.pop();
        bytes += needs
            .add_copy(&pg::path(template, from)?, &into)
            .map_err(failed)?;
    }
    // Each page is logged, and a server that can't write WAL crashes.
    let wal = bytes.min(pg::max_wal_bytes());
    needs
        .add(Path::new("pg_wal"), wal, 0)
        .and_then(|()| needs.check())
        .map_err(failed)?;
    Ok(bytes)
}

/// Sends a message with these keys.
pub fn send(change: &Change, task: u32, keys: &[Key]) -> Result<Sent> {
    let pid = std::process::id().cast_signed();
    let message = Message {
        change: change.clone(),
        task,
        lineage: lineage(),
        pid,
    };
    channel::attach(false);
    let (mut keys, mut carrier) = (keys.to_vec(), 0);
    if let Change::Drop { database, .. } | Change::Rename { database, .. } = change {
        // No process can do this to its own database. So the helper needs another one that lasts.
        let since = shmem::order().shown();
        carrier = databases::number(databases::any_but(*database).ok_or_else(|| {
            PgError::new(
                "55006",
                "cannot drop or rename the only database of a replication group",
            )
            .hint("Create another one first, or run ALTER DATABASE ... STOP REPLICATION in it.")
        })?);
        if task == 0 {
            keys.push(existence(
                carrier,
                since,
                LockMode::KeyShare,
                KEY_LOCK_ONLY | KEY_CHECK_FROM_LOCK,
            ));
        }
    }
    detached::send_to(
        carrier,
        FLAG_SCHEMA | FLAG_AWAITED,
        DATABASES,
        &message.encoded(),
        &keys,
    )
}

/// Keeps new sessions out of a database until the commit, and ends all its processes but these.
/// Without FORCE, they have come since the members were asked, or belong to the library.
pub fn close(database: u32, spared: &[i32]) -> Result<()> {
    schema::lock(pg::object(database), sys::ShareLock as i32)?;
    let closing = &shmem::applied().databases.closing;
    closing.store(database, Ordering::SeqCst);
    let wait = Wait::on(sys::WAIT_EVENT_BACKEND_TERMINATION).polling();
    let waited = wait.until(|| Ok(!pg::end_processes(database, spared)));
    closing.store(0, Ordering::SeqCst);
    waited.map(drop)
}
