//! Roles, and the replicated database itself, when they are changed from another database.
//!
//! They belong to the whole server, so every member must have them. A statement that is a
//! transaction of its own takes part in the group, as if it ran in the replicated database. In a
//! transaction with other changes, roles and settings belong to this server, and any other change
//! of the database is refused.

use super::group_commands::altered_database;
use super::nodes::{node, nodes};
use super::targets::names_other_database;
use crate::pg::guard::{PgError, Result};
use crate::pg::{backend, elog, names, query, roles, shmem, sys, transaction};
use crate::process::{channel, databases, membership};
use std::cell::Cell;
use std::ffi::CStr;

thread_local! {
    /// Local id of the last transaction that had a statement of [`Subject::LocalProperty`].
    static CHANGES_LOCAL_PROPERTY: Cell<u32> = const { Cell::new(0) };
}

/// What a statement changes outside of its own database.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    RoleOrSetting,
    /// Owner, privileges, limits or labels of some database.
    Database,
    /// Name, tablespace or collation version of some database, which each server has for itself.
    LocalProperty,
    /// REASSIGN OWNED, with its roles.
    Reassigned(*mut sys::List),
    /// DROP OWNED, with its roles.
    Dropped(*mut sys::List),
}

/// A replicated database, unless this process applies changes.
fn replicated_database() -> Option<u32> {
    databases::any().filter(|_| !backend::is_helper())
}

/// Called before a statement in a database that is not replicated.
pub fn begin(statement: *mut sys::Node, context: sys::ProcessUtilityContext) -> Result<()> {
    let Some((group, subject)) = replicated_database().zip(subject(statement)) else {
        return Ok(());
    };
    match subject {
        Subject::RoleOrSetting | Subject::Database => {}
        Subject::LocalProperty => {
            CHANGES_LOCAL_PROPERTY.set(transaction::local_id());
            return Ok(());
        }
        Subject::Reassigned(roles) => return check_owned(roles, 'o'),
        Subject::Dropped(roles) => return check_owned(roles, 'a'),
    }
    membership::enter_group(group);
    if names_other_database(statement)? || grants_on_others(statement)? {
        membership::leave_group();
        return Ok(());
    }
    let is_open = shmem::group().is_online() && channel::has_coordinator();
    if is_open && query::commits_alone(context == sys::PROCESS_UTILITY_TOPLEVEL) {
        return Ok(());
    }
    membership::leave_group();
    if subject == Subject::Database {
        return Err(refused().hint(if is_open {
            "Run the statement in the replicated database, or as a transaction of its own."
        } else {
            "Run the statement on a member that is online."
        }));
    }
    elog::log(
        sys::NOTICE,
        "this change is not made on the other members of the replication group, unless it is a transaction of its own",
    );
    Ok(())
}

/// Called before a transaction is committed or prepared that was not captured. Finds what no
/// utility statement has done, such as an UPDATE of `pg_database`.
pub fn before_commit() -> Result<()> {
    if !transaction::has_xid()
        || !databases::has_group()
        || backend::is_helper()
        || membership::is_member()
        || CHANGES_LOCAL_PROPERTY.get() == transaction::local_id()
    {
        return Ok(());
    }
    // Thousands of databases must not slow down each commit. An UPDATE keeps its lock.
    if databases::are_several() && !roles::has_locked_databases() {
        return Ok(());
    }
    for oid in databases::all() {
        if roles::is_database_written(oid)? {
            return Err(
                refused().hint("Use ALTER DATABASE, or connect to the replicated database.")
            );
        }
    }
    Ok(())
}

fn refused() -> PgError {
    PgError::new(
        "0A000",
        "cannot change a replicated database on this member only",
    )
}

/// Refuses REASSIGN OWNED and DROP OWNED if they reach what all members have. They can't take part
/// in the group, because they also change this database. `dependency` is the `deptype` of the
/// shared objects that the statement changes.
fn check_owned(specified: *mut sys::List, dependency: char) -> Result<()> {
    let replicated = Vec::from_iter(databases::all().iter().map(u32::to_string)).join(",");
    for role in nodes(specified) {
        // SAFETY: both statements have a list of RoleSpec.
        let role = roles::specified(unsafe { node(role) })?;
        let reached = query::first(&format!(
            "SELECT pg_describe_object(classid, objid, 0) FROM pg_shdepend
             WHERE refclassid = 'pg_authid'::regclass AND refobjid = {role} AND deptype = '{dependency}'
               AND (classid = 'pg_database'::regclass AND objid = ANY ('{{{replicated}}}')
                    OR classid IN ('pg_parameter_acl'::regclass, 'pg_auth_members'::regclass))"
        ))?;
        if let Some(object) = reached {
            let message =
                format!("cannot change {object} on this member of a replication group only");
            return Err(PgError::new("0A000", message)
                .hint("Run the statement in the replicated database first."));
        }
    }
    Ok(())
}

/// Whether this is a GRANT or REVOKE on databases, and no replicated one is among them.
fn grants_on_others(statement: *mut sys::Node) -> Result<bool> {
    // SAFETY: a node begins with its tag, which is looked at first. Databases are named by strings.
    unsafe {
        if (*statement).type_ != sys::T_GrantStmt {
            return Ok(false);
        }
        let grant = node::<sys::GrantStmt>(statement);
        let mut are_others = grant.objtype == sys::OBJECT_DATABASE;
        for name in nodes(grant.objects).filter(|_| grant.objtype == sys::OBJECT_DATABASE) {
            let name = CStr::from_ptr(node::<sys::String>(name).sval);
            are_others &=
                !names::plain(sys::DatabaseRelationId, name)?.is_some_and(databases::is_replicated);
        }
        Ok(are_others)
    }
}

fn subject(statement: *mut sys::Node) -> Option<Subject> {
    let of_kind = |kind| match kind {
        sys::OBJECT_ROLE | sys::OBJECT_PARAMETER_ACL => Some(Subject::RoleOrSetting),
        sys::OBJECT_DATABASE => Some(Subject::Database),
        _ => None,
    };
    // SAFETY: a node begins with its tag; each cast is to what the tag says. Options have names.
    unsafe {
        match (*statement).type_ {
            sys::T_CreateRoleStmt
            | sys::T_AlterRoleStmt
            | sys::T_AlterRoleSetStmt
            | sys::T_AlterDatabaseSetStmt
            | sys::T_DropRoleStmt
            | sys::T_GrantRoleStmt => Some(Subject::RoleOrSetting),
            sys::T_AlterDatabaseRefreshCollStmt => Some(Subject::LocalProperty),
            sys::T_AlterDatabaseStmt => {
                let option = nodes(altered_database(statement)?.options).next()?;
                match CStr::from_ptr(node::<sys::DefElem>(option).defname).to_bytes() {
                    b"allow_connections" | b"connection_limit" | b"is_template" => {
                        Some(Subject::Database)
                    }
                    b"tablespace" => Some(Subject::LocalProperty),
                    _ => None,
                }
            }
            sys::T_RenameStmt => match node::<sys::RenameStmt>(statement).renameType {
                sys::OBJECT_DATABASE => Some(Subject::LocalProperty),
                kind => of_kind(kind),
            },
            sys::T_AlterOwnerStmt => of_kind(node::<sys::AlterOwnerStmt>(statement).objectType),
            sys::T_CommentStmt => of_kind(node::<sys::CommentStmt>(statement).objtype),
            sys::T_SecLabelStmt => of_kind(node::<sys::SecLabelStmt>(statement).objtype),
            sys::T_GrantStmt => of_kind(node::<sys::GrantStmt>(statement).objtype),
            sys::T_ReassignOwnedStmt => Some(Subject::Reassigned(
                node::<sys::ReassignOwnedStmt>(statement).roles,
            )),
            sys::T_DropOwnedStmt => Some(Subject::Dropped(
                node::<sys::DropOwnedStmt>(statement).roles,
            )),
            _ => None,
        }
    }
}
