//! Messages by which all members create, drop and rename a database.
//!
//! Such statements are no transactions: they copy and remove files. So a session only makes the
//! checks (`utility/databases.rs`), and a helper of every member does the rest at its turn
//! (`apply/databases.rs`). At that GID the template is the same on all members.

use crate::capture::message::DATABASES;
use crate::changeset::Key;
use crate::changeset::header::{FLAG_AWAITED, FLAG_SCHEMA};
use crate::datadir::room::Needs;
use crate::locks::codec::{Codec, fields, variants};
use crate::pg::databases::{self as pg, system_identifier};
use crate::pg::guard::{PgError, Result};
use crate::pg::heap::c_string;
use crate::pg::sequence::with_ranges;
use crate::pg::{catalog, sys};
use crate::process::{channel, databases, membership};
use crate::shmem::ranges::Ranges;
use crate::worker::detached::{self, Sent};
use std::io;
use std::path::Path;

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
}

variants!(Change {
    1 => Create { database, name, template, owner, statement },
    2 => Drop { database, forced_by },
    3 => Rename { database, name },
    4 => Add { database },
    5 => AddFuture {},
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
    (system_identifier(), databases::first())
}

/// Fails unless this server has room for what a CREATE DATABASE copies. Once that is ordered, it
/// can't be called off.
pub fn check_disks(template: u32, statement: &[u8]) -> Result<()> {
    let Some(row) = catalog::row(pg::object(template))? else {
        return Ok(());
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
        .map_err(failed)
}

/// Sends a message with these keys. Helpers of the first database handle it.
pub fn send(change: &Change, task: u32, keys: &[Key]) -> Result<Sent> {
    let pid = std::process::id().cast_signed();
    let message = Message {
        change: change.clone(),
        task,
        lineage: lineage(),
        pid,
    };
    channel::attach(false);
    membership::enter_group(databases::first());
    let sent = detached::send(
        FLAG_SCHEMA | FLAG_AWAITED,
        with_ranges(Ranges::ticket),
        |builder, _| {
            keys.iter().try_for_each(|key| builder.key(*key))?;
            builder.message(DATABASES, &message.encoded())
        },
    );
    membership::leave_group();
    sent
}
