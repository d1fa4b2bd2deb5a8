//! What a server needs that gives a copy of its database to another server, and what that one
//! needs.

use super::guard::{self, PgError, Result};
use super::heap::Snapshot;
use super::relation::{Handle, Tuple};
use super::sys;
use super::text::c_string;
use std::ffi::{CStr, c_int};
use std::ptr;

/// Makes a value of type `bytea` in the current memory context.
pub fn bytea(bytes: &[u8]) -> Result<sys::Datum> {
    // SAFETY: bytes and their number, which are copied.
    guard::call(0, |out, e| unsafe {
        sys::pgr_shim_bytea(bytes.as_ptr().cast(), bytes.len(), out, e)
    })
}

/// The row with all columns that its table has now, and with no value out of line.
pub fn whole(tuple: Tuple, rel: Handle) -> Result<Tuple> {
    let mut out = tuple;
    // SAFETY: a tuple of this relation.
    guard::call0(|e| unsafe { sys::pgr_shim_whole_tuple(tuple.0, rel.raw(), &raw mut out.0, e) })?;
    Ok(out)
}

/// Takes a snapshot that other sessions can use until the end of this transaction, and returns its
/// name.
pub fn export_snapshot() -> Result<String> {
    // SAFETY: in a transaction.
    let name = guard::call(ptr::null(), |out, e| unsafe {
        sys::pgr_shim_export_snapshot(out, e)
    })?;
    // SAFETY: a C string in the current memory context.
    let name = unsafe { CStr::from_ptr(name) };
    Ok(name.to_string_lossy().into_owned())
}

/// The snapshot of the query that is running.
#[must_use]
pub fn active_snapshot() -> Snapshot {
    // SAFETY: reads the state of this process.
    Snapshot(unsafe { sys::pgr_shim_active_snapshot() })
}

/// Copies of all rows that an open catalog has now, in the current memory context.
pub fn catalog_rows(catalog: Handle) -> Result<Vec<Tuple>> {
    let (mut first, mut n) = (ptr::null_mut(), 0);
    // SAFETY: an open catalog, and live locals.
    guard::call0(|e| unsafe {
        sys::pgr_shim_catalog_rows(catalog.raw(), &raw mut first, &raw mut n, e)
    })?;
    // SAFETY: the shim returns an array and its length.
    Ok(unsafe { std::slice::from_raw_parts(first, n as usize) }
        .iter()
        .copied()
        .map(Tuple)
        .collect())
}

/// An OID that no row of an open catalog has.
pub fn new_oid(catalog: Handle) -> Result<u32> {
    // SAFETY: an open catalog.
    guard::call(0, |out, e| unsafe {
        sys::pgr_shim_new_oid(catalog.raw(), out, e)
    })
}

/// Closes the database of this session to others, from the end of the transaction on. Fails if
/// others are connected.
pub fn close_database() -> Result<()> {
    // SAFETY: in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_close_database(e) })
}

/// Lets others connect again. They wait until the result is dropped.
pub fn open_database() -> Result<Held> {
    // SAFETY: in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_open_database(e) })?;
    Ok(Held(()))
}

/// Keeps others from connecting to the database of this session.
#[must_use]
pub struct Held(());

impl Drop for Held {
    fn drop(&mut self) {
        // SAFETY: this session took the lock.
        unsafe { sys::pgr_shim_release_database() };
    }
}

/// Builds all indexes of a table. Its rows are known to satisfy them.
pub fn reindex(table: u32) -> Result<()> {
    // SAFETY: in a transaction that has nothing open.
    guard::call0(|e| unsafe { sys::pgr_shim_reindex(table, e) })
}

/// A connection to a database of another server.
pub struct Remote(*mut sys::WalReceiverConn);

impl Remote {
    /// Connects.
    pub fn connect(conninfo: &str) -> Result<Remote> {
        let conninfo = c_string(conninfo)?;
        // SAFETY: a C string.
        let remote = guard::call(ptr::null_mut(), |out, e| unsafe {
            sys::pgr_shim_remote_connect(conninfo.as_ptr(), out, e)
        })?;
        Ok(Remote(remote))
    }

    /// The values of all rows that a query returns, in the current memory context. `None` stands
    /// for a null.
    fn query(&self, sql: &str, columns: usize, as_bytes: bool) -> Result<Vec<Option<&[u8]>>> {
        let sql = c_string(sql)?;
        let (mut first, mut n) = (ptr::null_mut(), 0);
        // SAFETY: an open connection, a C string, and live locals.
        guard::call0(|e| unsafe {
            sys::pgr_shim_remote_query(
                self.0,
                sql.as_ptr(),
                columns as c_int,
                as_bytes,
                &raw mut first,
                &raw mut n,
                e,
            )
        })?;
        if n == 0 {
            return Ok(Vec::new());
        }
        // SAFETY: the shim returns an array and its length.
        let values = unsafe { std::slice::from_raw_parts(first, n as usize) };
        let value = |value: &sys::PgrBytes| {
            // SAFETY: the shim gives each value's length.
            let bytes = || unsafe { std::slice::from_raw_parts(value.bytes.cast(), value.length) };
            (!value.bytes.is_null()).then(bytes)
        };
        Ok(values.iter().map(value).collect())
    }

    /// Runs a command that returns no rows.
    pub fn run(&self, sql: &str) -> Result<()> {
        self.query(sql, 0, false).map(drop)
    }

    /// The rows of a query as text. A null is an empty text.
    pub fn rows<const N: usize>(&self, sql: &str) -> Result<Vec<[String; N]>> {
        let values = self.query(sql, N, false)?;
        let text =
            |value: &Option<&[u8]>| String::from_utf8_lossy(value.unwrap_or_default()).into_owned();
        let (rows, _) = values.as_chunks::<N>();
        Ok(rows.iter().map(|row| row.each_ref().map(text)).collect())
    }

    /// The only value of a query, of type `bytea`.
    pub fn bytes(&self, sql: &str) -> Result<&[u8]> {
        let values = self.query(sql, 1, true)?;
        let value = values.first().copied().flatten();
        value.ok_or_else(|| PgError::new("XX000", "a member has sent no rows"))
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        // SAFETY: an open connection, which is not used any more.
        unsafe { sys::pgr_shim_remote_disconnect(self.0) };
    }
}
