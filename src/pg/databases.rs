//! Statements about databases, and the processes in them.

use super::guard::{self, Result};
use super::schema::Object;
use super::{catalog, sys};
use pgr_core::limits::TEMPLATE_COPIES_MAX;
use std::ffi::{CStr, CString};
use std::path::PathBuf;
use std::ptr;

const _: () = assert!(TEMPLATE_COPIES_MAX == sys::PGR_TEMPLATE_COPIES_MAX as usize);

/// OID of database `template0`, which initdb and pg_upgrade keep.
pub const TEMPLATE0: u32 = 4;

/// What the checks of a statement have resolved. There is no database if it has nothing to do.
pub type DatabasePlan = sys::PgrDatabasePlan;

/// A database as an object.
#[must_use]
pub const fn object(oid: u32) -> Object {
    Object {
        class: sys::DatabaseRelationId,
        oid,
    }
}

/// The name of a database, if it exists.
pub fn name(oid: u32) -> Result<Option<CString>> {
    Ok(catalog::row(object(oid))?.map(|row| row.raw_name().to_owned()))
}

/// Makes the checks of CREATE DATABASE, DROP DATABASE or its RENAME, and keeps no lock.
pub fn check(statement: &sys::Node, text: &CStr) -> Result<DatabasePlan> {
    // SAFETY: one of these statements, which is copied.
    guard::call(DatabasePlan::default(), |out, e| unsafe {
        sys::pgr_shim_check_database_statement(statement, text.as_ptr(), out, e)
    })
}

/// Whether [`check`] is at work.
#[must_use]
pub fn is_checking() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_checks_database }
}

/// A statement in the form that [`check_create`] and [`create`] take.
pub fn text(statement: &sys::Node) -> Result<Vec<u8>> {
    // SAFETY: a node; the result is a C string in the current memory context.
    unsafe {
        let text = guard::call(ptr::null(), |out, e| {
            sys::pgr_shim_statement_text(statement, out, e)
        })?;
        Ok(CStr::from_ptr(text).to_bytes().to_vec())
    }
}

/// A copy of a CREATE DATABASE without a template, with this one.
pub fn with_template<'a>(statement: &'a sys::CreatedbStmt, name: &CStr) -> Result<&'a sys::Node> {
    // SAFETY: the copy lies in the memory of the statement.
    unsafe {
        let copy = guard::call(ptr::null_mut(), |out, e| {
            sys::pgr_shim_with_template(statement, name.as_ptr(), out, e)
        })?;
        Ok(&*copy)
    }
}

/// Makes the checks of another member's CREATE DATABASE. The transaction survives an error.
pub fn check_create(text: &CStr, plan: DatabasePlan) -> Result<()> {
    // SAFETY: a result of `text`; in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_check_created_database(text.as_ptr(), plan, e) })
}

/// Creates a database. None may have its OID.
pub fn create(text: &CStr, plan: DatabasePlan) -> Result<()> {
    // SAFETY: as above.
    guard::call0(|e| unsafe { sys::pgr_shim_create_database(text.as_ptr(), plan, e) })
}

/// Runs `body`, in which CREATE DATABASE expects its files to be there if `has_files`.
pub fn with_files<T>(has_files: bool, body: impl FnOnce() -> T) -> T {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_has_copied_template = has_files };
    let result = body();
    // SAFETY: as above.
    unsafe { sys::pgr_has_copied_template = false };
    result
}

/// Copies the files of this process's database for a new one. Tablespace 0 is that of the former.
pub fn copy_template(database: u32, tablespace: u32) -> Result<()> {
    // SAFETY: in a transaction; no database has this OID.
    guard::call0(|e| unsafe { sys::pgr_shim_copy_template(database, tablespace, e) })
}

/// Ends any transaction, and removes these files.
pub fn discard_copy(database: u32) -> Result<()> {
    // SAFETY: no database has this OID.
    guard::call0(|e| unsafe { sys::pgr_shim_discard_copy(database, e) })
}

/// Takes or releases the lock with which a process enters a database.
pub fn set_entry_lock(database: u32, is_held: bool) -> Result<()> {
    // SAFETY: in the first transaction of the process.
    guard::call0(|e| unsafe { sys::pgr_shim_set_entry_lock(database, is_held, e) })
}

/// Drops a database that exists.
pub fn remove(oid: u32) -> Result<()> {
    // SAFETY: in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_drop_database(oid, e) })
}

/// Renames a database that exists.
pub fn rename(oid: u32, name: &CStr) -> Result<()> {
    // SAFETY: a C string; in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_rename_database(oid, name.as_ptr(), e) })
}

/// The tablespace that a CREATE DATABASE names, if this server has it.
pub fn named_tablespace(text: &CStr) -> Result<Option<u32>> {
    // SAFETY: a result of `text`; in a transaction.
    let oid = guard::call(0, |out, e| unsafe {
        sys::pgr_shim_named_tablespace(text.as_ptr(), out, e)
    })?;
    Ok((oid != 0).then_some(oid))
}

/// The folder of a database in a tablespace, from the data directory.
pub fn path(database: u32, tablespace: u32) -> Result<PathBuf> {
    // SAFETY: the result is a C string in the current memory context.
    unsafe {
        let path = guard::call(ptr::null(), |out, e| {
            sys::pgr_shim_database_path(database, tablespace, out, e)
        })?;
        Ok(CStr::from_ptr(path).to_string_lossy().into_owned().into())
    }
}

/// `max_wal_size` in bytes.
#[must_use]
pub fn max_wal_bytes() -> u64 {
    // SAFETY: a setting, which only this process's main thread writes.
    u64::from(unsafe { sys::max_wal_size_mb }.unsigned_abs()) << 20
}

/// Whether a process uses a logical slot of a database.
#[must_use]
pub fn has_active_slots(oid: u32) -> bool {
    // SAFETY: reads shared memory under its lock.
    unsafe { sys::pgr_shim_has_active_slots(oid) }
}

/// Fails unless this user may end the sessions of a database that exists. The transaction survives
/// an error.
pub fn check_force(oid: u32, user: u32) -> Result<()> {
    // SAFETY: in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_check_force(oid, user, e) })
}

/// Whether a database has subscriptions.
pub fn has_subscriptions(oid: u32) -> Result<bool> {
    // SAFETY: in a transaction.
    Ok(guard::call(0, |out, e| unsafe {
        sys::pgr_shim_count_subscriptions(oid, out, e)
    })? > 0)
}

/// Disables the subscriptions of a database, and takes their slots from them.
pub fn give_up_subscriptions(oid: u32) -> Result<()> {
    // SAFETY: in a transaction of a superuser.
    guard::call0(|e| unsafe { sys::pgr_shim_give_up_subscriptions(oid, e) })
}

/// Number of sessions in a database.
#[must_use]
pub fn sessions(oid: u32) -> i32 {
    // SAFETY: reads shared memory.
    unsafe { sys::pgr_shim_database_processes(oid, ptr::null(), 0, false) }
}

/// Tells the other processes of a database to end, but for these PIDs. Returns whether there are
/// any.
#[must_use]
pub fn end_processes(oid: u32, spared: &[i32]) -> bool {
    // SAFETY: sends a signal that these processes handle.
    unsafe { sys::pgr_shim_database_processes(oid, spared.as_ptr(), spared.len(), true) > 0 }
}

/// Gives a database a row in `pg_shdepend`.
pub fn mark(oid: u32, tag: u32, kind: u8) -> Result<()> {
    // SAFETY: in a transaction.
    guard::call0(|e| unsafe { sys::pgr_shim_mark_database(oid, tag, kind as _, e) })
}

/// What all base backups of one server have in common.
#[must_use]
pub fn system_identifier() -> u64 {
    // SAFETY: reads the control file's copy.
    unsafe { sys::pgr_shim_system_identifier() }
}

/// Whether the user is a superuser, or has the privileges of `pg_monitor`.
pub fn is_monitor() -> Result<bool> {
    // SAFETY: in a transaction.
    guard::call(false, |out, e| unsafe { sys::pgr_shim_is_monitor(out, e) })
}

/// Whether `replication_local_databases` has this name.
pub fn is_local(name: &CStr) -> Result<bool> {
    // SAFETY: a C string.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_is_local_database(name.as_ptr(), out, e)
    })
}

/// Whether `replication_singleton_workers` names this background worker.
pub fn is_singleton() -> Result<bool> {
    // SAFETY: in a background worker.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_is_singleton(out, e)
    })
}

/// The library of this background worker.
#[must_use]
pub fn worker_library() -> &'static CStr {
    // SAFETY: a C string in the entry of this background worker, which lasts as long as it.
    unsafe { CStr::from_ptr(sys::pgr_shim_worker_library()) }
}

/// The PID of the background worker that alone can start this process again.
#[must_use]
pub fn worker_launcher() -> Option<i32> {
    // SAFETY: reads the entry of this process, if it has one.
    Some(unsafe { sys::pgr_shim_worker_launcher() }).filter(|pid| *pid != 0)
}

/// The PID of the process that has started this background worker, if that wants to hear of it.
#[must_use]
pub fn worker_starter() -> Option<u32> {
    // SAFETY: reads the entry of this background worker.
    Some(unsafe { sys::pgr_shim_worker_starter() }.cast_unsigned()).filter(|pid| *pid != 0)
}

/// Has the connections that this process opens with libpq name it in their options. The `remark` is
/// one word for other servers.
pub fn sign_connections(remark: &CStr) -> Result<()> {
    // SAFETY: changes the environment of this process, which has one thread.
    guard::call0(|e| unsafe { sys::pgr_shim_sign_connections(remark.as_ptr(), e) })
}

/// The remark with which a process of any server has signed the connection of this session.
#[must_use]
pub fn connection_remark() -> Option<&'static str> {
    // SAFETY: returns a C string that lasts as long as this process.
    let rest = unsafe { CStr::from_ptr(sys::pgr_shim_connection_remark()) };
    let word = rest.to_bytes().split(|byte| *byte == b' ').next()?;
    std::str::from_utf8(word).ok()
}

/// The PID of the process of this server that has signed the connection of this session.
#[must_use]
pub fn connection_signer() -> Option<u32> {
    // SAFETY: reads the options of this process's connection, if it has one.
    Some(unsafe { sys::pgr_shim_connection_signer() }.cast_unsigned()).filter(|pid| *pid != 0)
}

/// Whether the database has the extension of this background worker's library.
pub fn has_own_extension() -> Result<bool> {
    // SAFETY: in a background worker that has a database and no transaction.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_has_own_extension(out, e)
    })
}

/// Ends the background worker with a PID, if there is one.
pub fn end_worker(pid: i32) {
    // SAFETY: sends a signal that background workers handle.
    unsafe { sys::pgr_shim_end_worker(pid) };
}

/// Has the postmaster start such workers again after a second, unless their libraries ask for
/// less. They end whenever their member loses the lead.
pub fn keep_singletons() -> Result<()> {
    // SAFETY: in the postmaster, after `shared_preload_libraries`.
    guard::call0(|e| unsafe { sys::pgr_shim_keep_singletons(1, e) })
}

/// Runs `wait` so that SIGTERM ends the process, whatever handler it has.
pub fn mortal<T>(wait: impl FnOnce() -> T) -> T {
    // SAFETY: the second call restores what the first has changed.
    unsafe { sys::pgr_shim_dies_on_sigterm(true) };
    let result = wait();
    // SAFETY: as above.
    unsafe { sys::pgr_shim_dies_on_sigterm(false) };
    result
}

/// All databases of the server.
pub fn oids() -> Result<Vec<u32>> {
    let rows = catalog::rows(sys::DatabaseRelationId, 0, &[])?;
    Ok(rows
        .iter()
        .map(|row| row.number(sys::Anum_pg_database_oid))
        .collect())
}

/// The database for which this helper or visitor was started.
#[must_use]
pub fn of_worker() -> u32 {
    // SAFETY: in a background worker of the library.
    unsafe { sys::pgr_shim_worker_database() }
}

/// Whether the last [`check`] has failed because of sessions, for which it has not waited.
#[must_use]
pub fn has_met_sessions() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_met_backends }
}

/// Whether this process is a background worker of an extension.
#[must_use]
pub fn is_extension_worker() -> bool {
    // SAFETY: reads variables of this process.
    unsafe { sys::pgr_shim_is_extension_worker() }
}

/// The name of this background worker.
#[must_use]
pub fn worker_name() -> &'static CStr {
    // SAFETY: a C string that lasts as long as the process.
    unsafe { CStr::from_ptr(sys::pgr_shim_worker_name()) }
}
