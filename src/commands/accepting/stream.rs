//! Reads what the provider sends.

use super::provider;
use crate::pg::copy::Remote;
use crate::pg::guard::{PgError, Result};
use crate::pg::heap::Context;
use crate::pg::{guc, query};
use pgr_core::codec::Codec;
use pgr_core::row::packed::{self, Rows};

pub(super) fn damaged() -> PgError {
    PgError::new("XX001", "a member has sent damaged rows")
}

/// A connection that shows the provider's database as of the GID of the copy.
pub(super) struct Stream(pub(super) Remote);

impl Stream {
    pub(super) fn open(snapshot: &str) -> Result<Stream> {
        let remote = connect()?;
        remote.run("BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY")?;
        remote.run(&format!("SET TRANSACTION SNAPSHOT '{snapshot}'"))?;
        Ok(Stream(remote))
    }

    /// Calls `take` with the rows of a relation, piece by piece. The memory is reset for each
    /// piece.
    pub(super) fn each(
        &self,
        relation: u32,
        memory: &Context,
        mut take: impl FnMut(Rows<'_>) -> Result<()>,
    ) -> Result<()> {
        self.each_with_xmins(relation, false, memory, |rows, _| take(rows))
    }

    /// Calls `take` with the rows of a relation, piece by piece, and with the `xmin` of each row if
    /// that is `wanted` (otherwise with an empty list). The memory is reset for each piece.
    pub(super) fn each_with_xmins(
        &self,
        relation: u32,
        wanted: bool,
        memory: &Context,
        mut take: impl FnMut(Rows<'_>, &[u32]) -> Result<()>,
    ) -> Result<()> {
        let (mut after, flag) = (0, if wanted { provider::WITH_XMINS } else { 0 });
        while after != provider::END {
            memory.reset();
            after = memory.within(|| {
                let sql = format!(
                    "SELECT pg_replication_copy_rows({relation}, {})",
                    after | flag
                );
                let piece = self.0.bytes(&sql)?;
                let (position, mut rows) = piece.split_first_chunk().ok_or_else(damaged)?;
                let xmins = if wanted {
                    Vec::get(&mut rows).ok_or_else(damaged)?
                } else {
                    Vec::new()
                };
                let rows = packed::decompress(rows).map_err(|_| damaged())?;
                take(Rows(&rows), &xmins)?;
                Ok::<_, PgError>(u64::from_le_bytes(*position))
            })?;
        }
        Ok(())
    }
}

/// Connects to the database of this session at a member that `replication_provider` names.
pub(super) fn connect() -> Result<Remote> {
    let conninfo = guc::provider().ok_or_else(|| {
        PgError::new("55000", "\"replication_provider\" names no member to copy")
            .hint("Set it to a connection string, for example 'host=10.0.0.1 user=postgres'.")
    })?;
    let database = query::first("SELECT current_database()")?.unwrap_or_default();
    let remote = Remote::connect(&with_database(&conninfo, &database))?;
    remote.run(SETTINGS)?;
    Ok(remote)
}

/// Adds the name of the database to a connection string, which may be a URI.
fn with_database(conninfo: &str, database: &str) -> String {
    if conninfo.starts_with("postgresql://") || conninfo.starts_with("postgres://") {
        let encode = |b: u8| match b {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' => char::from(b).to_string(),
            _ => format!("%{b:02X}"),
        };
        let name: String = database.bytes().map(encode).collect();
        let mark = if conninfo.contains('?') { '&' } else { '?' };
        return format!("{conninfo}{mark}dbname={name}");
    }
    let name = database.replace('\\', "\\\\").replace('\'', "\\'");
    format!("{conninfo} dbname='{name}'")
}

/// What a session at the provider needs, whatever is configured there.
const SETTINGS: &str =
    "SET search_path = pg_catalog; SET statement_timeout = 0; SET lock_timeout = 0;
    SET transaction_timeout = 0; SET idle_in_transaction_session_timeout = 0";
