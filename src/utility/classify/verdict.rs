//! How each kind of statement is replicated.

use super::nodes::{has_option, node, nodes};
use super::targets::{
    Persistence, may_be_temporary, named_relation, names_other_database, object_persistence,
    persistence,
};
use crate::capture::transaction;
use crate::pg::guard::{PgError, Result};
use crate::pg::{names, sys};
use crate::worker::{consistency, group_xid};
use Classification::{Allowed, Apart, InSeveral, Local, Refused, Schema, Temporary};
use pgr_core::ids::FIRST_NORMAL_OID;
use std::ffi::CStr;

const COPY_HINT: &str = "Use INSERT to change a system catalog.";

pub(super) enum Classification {
    /// The statement needs no scope of its own. Statements that it runs are checked by themselves.
    Allowed,
    /// What the statement does to catalogs belongs to this server, or is replicated in another way.
    Apart,
    /// The statement's changes to catalogs are not captured, as with `Apart`, but a changeset can't
    /// contain all its effects. So a replay by a helper loses some of them.
    Local,
    /// The statement names only objects of this session or this member. What it does to others is
    /// captured.
    Temporary,
    /// The statement changes the schema.
    Schema,
    /// The statement changes the schema in several transactions.
    InSeveral,
    Refused(&'static str),
}

pub(super) fn verdict(
    statement: *mut sys::Node,
    context: sys::ProcessUtilityContext,
) -> Result<Classification> {
    // SAFETY: a node begins with its tag; below, each cast is to what the tag says.
    unsafe {
        Ok(match (*statement).type_ {
            sys::T_TransactionStmt => Allowed,
            sys::T_VariableShowStmt => {
                consistency::before_show();
                Allowed
            }
            sys::T_VariableSetStmt if names_object(node(statement)) => {
                consistency::before_statement_without_snapshot()?;
                Allowed
            }
            sys::T_PlannedStmt
            | sys::T_ClosePortalStmt
            | sys::T_FetchStmt
            | sys::T_DoStmt
            | sys::T_CallStmt
            | sys::T_PrepareStmt
            | sys::T_ExecuteStmt
            | sys::T_DeallocateStmt
            | sys::T_LoadStmt
            | sys::T_CheckPointStmt
            | sys::T_AlterSystemStmt
            // The effects of these statements on the session are checked at the end of the
            // transaction.
            | sys::T_VariableSetStmt
            | sys::T_DeclareCursorStmt
            // The session listens even if a helper commits the transaction.
            | sys::T_ListenStmt
            | sys::T_UnlistenStmt
            | sys::T_NotifyStmt => Allowed,
            sys::T_CopyStmt => {
                let copy = node::<sys::CopyStmt>(statement);
                if copy.is_from && is_system(copy.relation)? {
                    Refused(COPY_HINT)
                } else {
                    Allowed
                }
            }
            sys::T_VacuumStmt | sys::T_ReindexStmt | sys::T_ClusterStmt => Apart,
            sys::T_AlterDatabaseStmt if is_membership(node(statement)) => Allowed,
            sys::T_AlterDatabaseStmt
            | sys::T_AlterDatabaseSetStmt
            | sys::T_AlterDatabaseRefreshCollStmt
            | sys::T_AlterRoleSetStmt
            | sys::T_SecLabelStmt => on_database(statement)?,
            // GRANT may name several. Only rows about this one are captured.
            sys::T_GrantStmt
                if node::<sys::GrantStmt>(statement).objtype == sys::OBJECT_DATABASE =>
            {
                transaction::local_effect();
                Schema
            }
            _ if object_type(statement) == Some(sys::OBJECT_DATABASE) => on_database(statement)?,
            sys::T_DiscardStmt => Temporary,
            sys::T_ExplainStmt => explained(node(statement), context)?,
            sys::T_ConstraintsSetStmt => {
                if !node::<sys::ConstraintsSetStmt>(statement).constraints.is_null() {
                    consistency::before_statement_without_snapshot()?;
                }
                Allowed
            }
            sys::T_LockStmt | sys::T_TruncateStmt => {
                consistency::before_statement_without_snapshot()?;
                if (*statement).type_ == sys::T_TruncateStmt {
                    group_xid::before_write()?;
                }
                Allowed
            }
            sys::T_CreateStmt => {
                let create = node::<sys::CreateStmt>(statement);
                // PostgreSQL checks this only after a shared unlogged table has become permanent.
                let is_unlogged = (*create.relation).relpersistence as u8 == b'u';
                if is_unlogged && !create.partspec.is_null() && !create.if_not_exists {
                    return Err(PgError::new("0A000", "partitioned tables cannot be unlogged"));
                }
                on_new(create.relation)?
            }
            sys::T_CreateSeqStmt => on_new(node::<sys::CreateSeqStmt>(statement).sequence)?,
            sys::T_ViewStmt => on_new(node::<sys::ViewStmt>(statement).view)?,
            sys::T_CreateTableAsStmt => {
                let create = node::<sys::CreateTableAsStmt>(statement);
                on_new((*create.into).rel)?
            }
            sys::T_CompositeTypeStmt => on_new(node::<sys::CompositeTypeStmt>(statement).typevar)?,
            sys::T_CreateFunctionStmt => {
                on_new_name(node::<sys::CreateFunctionStmt>(statement).funcname)?
            }
            sys::T_CreateEnumStmt => on_new_name(node::<sys::CreateEnumStmt>(statement).typeName)?,
            sys::T_CreateRangeStmt => {
                on_new_name(node::<sys::CreateRangeStmt>(statement).typeName)?
            }
            sys::T_CreateDomainStmt => {
                on_new_name(node::<sys::CreateDomainStmt>(statement).domainname)?
            }
            sys::T_DefineStmt => on_new_name(node::<sys::DefineStmt>(statement).defnames)?,
            sys::T_AlterFunctionStmt => {
                let alter = node::<sys::AlterFunctionStmt>(statement);
                on_object(alter.objtype, alter.func.cast())?
            }
            sys::T_AlterDomainStmt => {
                let alter = node::<sys::AlterDomainStmt>(statement);
                on_object(sys::OBJECT_DOMAIN, alter.typeName.cast())?
            }
            sys::T_AlterEnumStmt => {
                let alter = node::<sys::AlterEnumStmt>(statement);
                on_object(sys::OBJECT_TYPE, alter.typeName.cast())?
            }
            sys::T_IndexStmt if node::<sys::IndexStmt>(statement).concurrent => {
                concurrently(on_old(node::<sys::IndexStmt>(statement).relation)?)
            }
            sys::T_IndexStmt => on_old(node::<sys::IndexStmt>(statement).relation)?,
            sys::T_AlterTableStmt => {
                let alter = node::<sys::AlterTableStmt>(statement);
                if nodes(alter.cmds).any(|command| detaches_concurrently(node(command))) {
                    concurrently(on_old(alter.relation)?)
                } else if nodes(alter.cmds).all(|command| restarts_identity(node(command))) {
                    on_restarted(alter.relation)?
                } else {
                    on_old(alter.relation)?
                }
            }
            sys::T_AlterSeqStmt => {
                let alter = node::<sys::AlterSeqStmt>(statement);
                if restarts(alter.options) {
                    on_restarted(alter.sequence)?
                } else {
                    on_old(alter.sequence)?
                }
            }
            sys::T_CreateTrigStmt => on_old(node::<sys::CreateTrigStmt>(statement).relation)?,
            sys::T_RuleStmt => on_old(node::<sys::RuleStmt>(statement).relation)?,
            sys::T_RenameStmt => {
                let rename = node::<sys::RenameStmt>(statement);
                if rename.relation.is_null() {
                    on_object(rename.renameType, rename.object)?
                } else {
                    on_old(rename.relation)?
                }
            }
            sys::T_DropStmt => {
                let drop = node::<sys::DropStmt>(statement);
                let verdict =
                    temporary_if(all_objects_temporary(drop.removeType, nodes(drop.objects))?);
                if drop.concurrent {
                    concurrently(verdict)
                } else {
                    verdict
                }
            }
            sys::T_CommentStmt => {
                let comment = node::<sys::CommentStmt>(statement);
                let object = std::iter::once(comment.object);
                on_kind(comment.objtype, all_objects_temporary(comment.objtype, object)?)
            }
            sys::T_GrantStmt
                if node::<sys::GrantStmt>(statement).objtype == sys::OBJECT_LARGEOBJECT =>
            {
                Apart
            }
            sys::T_GrantStmt => {
                let grant = node::<sys::GrantStmt>(statement);
                let temporary = grant.targtype == sys::ACL_TARGET_OBJECT
                    && match grant.objtype {
                        sys::OBJECT_TABLE | sys::OBJECT_SEQUENCE => all_temporary(grant.objects)?,
                        kind if may_be_temporary(kind) => {
                            all_objects_temporary(kind, nodes(grant.objects))?
                        }
                        _ => false,
                    };
                on_kind(grant.objtype, temporary)
            }
            sys::T_AlterOwnerStmt => {
                let alter = node::<sys::AlterOwnerStmt>(statement);
                match alter.objectType {
                    sys::OBJECT_LARGEOBJECT => Apart,
                    kind => on_object(kind, alter.object)?,
                }
            }
            // Other databases and tablespaces belong to this server.
            sys::T_CreatedbStmt
            | sys::T_DropdbStmt
            | sys::T_CreateTableSpaceStmt
            | sys::T_AlterTableSpaceOptionsStmt
            | sys::T_DropTableSpaceStmt => Local,
            _ => Schema,
        })
    }
}

/// Whether a SET has a value that PostgreSQL looks up in a catalog.
fn names_object(set: &sys::VariableSetStmt) -> bool {
    const SETTINGS: [&CStr; 6] = [
        c"default_table_access_method",
        c"default_tablespace",
        c"default_text_search_config",
        c"role",
        c"session_authorization",
        c"temp_tablespaces",
    ];
    set.kind == sys::VAR_SET_VALUE && {
        // SAFETY: a SET with a value names its setting.
        let name = unsafe { CStr::from_ptr(set.name) }.to_bytes();
        (SETTINGS.iter()).any(|setting| setting.to_bytes().eq_ignore_ascii_case(name))
    }
}

/// Whether this is START or STOP REPLICATION.
fn is_membership(alter: &sys::AlterDatabaseStmt) -> bool {
    nodes(alter.options).next().is_some_and(|option| {
        // SAFETY: a list of options with names; only START has one in a namespace.
        unsafe {
            let option = node::<sys::DefElem>(option);
            !option.defnamespace.is_null() || CStr::from_ptr(option.defname) == c"stop"
        }
    })
}

/// ALTER TABLE ... ALTER COLUMN ... RESTART
fn restarts_identity(command: &sys::AlterTableCmd) -> bool {
    command.subtype == sys::AT_SetIdentity && restarts(command.def.cast::<sys::List>())
}

/// Whether RESTART is the only option of a sequence. Its start value is replicated, but its other
/// options belong to the schema.
fn restarts(options: *const sys::List) -> bool {
    // SAFETY: a list of options with names.
    nodes(options)
        .all(|option| unsafe { CStr::from_ptr(node::<sys::DefElem>(option).defname) == c"restart" })
}

/// Kind of the object that a statement names, for statements about objects of all kinds.
fn object_type(statement: *mut sys::Node) -> Option<sys::ObjectType> {
    // SAFETY: a node begins with its tag; each cast is to what the tag says.
    unsafe {
        Some(match (*statement).type_ {
            sys::T_RenameStmt => node::<sys::RenameStmt>(statement).renameType,
            sys::T_CommentStmt => node::<sys::CommentStmt>(statement).objtype,
            sys::T_GrantStmt => node::<sys::GrantStmt>(statement).objtype,
            sys::T_AlterOwnerStmt => node::<sys::AlterOwnerStmt>(statement).objectType,
            _ => return None,
        })
    }
}

/// Checks a statement that may be about another database, which belongs to this server.
fn on_database(statement: *mut sys::Node) -> Result<Classification> {
    let is_other = names_other_database(statement)?;
    Ok(if is_other { Local } else { Schema })
}

/// Checks a statement about objects of this kind.
fn on_kind(kind: sys::ObjectType, temporary: bool) -> Classification {
    match kind {
        sys::OBJECT_TABLESPACE => Local,
        _ => temporary_if(temporary),
    }
}

fn temporary_if(temporary: bool) -> Classification {
    if temporary { Temporary } else { Schema }
}

/// CONCURRENTLY takes several transactions.
fn concurrently(verdict: Classification) -> Classification {
    match verdict {
        Schema => InSeveral,
        other => other,
    }
}

fn detaches_concurrently(command: &sys::AlterTableCmd) -> bool {
    // SAFETY: the command of this subtype has a PartitionCmd.
    command.subtype == sys::AT_DetachPartition
        && unsafe { (*command.def.cast::<sys::PartitionCmd>()).concurrent }
}

/// Checks an EXPLAIN. With ANALYZE it runs the explained statement.
fn explained(
    explain: &sys::ExplainStmt,
    context: sys::ProcessUtilityContext,
) -> Result<Classification> {
    let query = explain.query;
    let runs = has_option(explain.options, c"analyze")?;
    // SAFETY: an analyzed EXPLAIN holds a Query; the tag is looked at first.
    unsafe {
        if !runs || query.is_null() || (*query).type_ != sys::T_Query {
            return Ok(Allowed);
        }
        let inner = node::<sys::Query>(query).utilityStmt;
        if inner.is_null() {
            Ok(Allowed)
        } else {
            verdict(inner, context)
        }
    }
}

/// Checks a statement that creates this relation.
fn on_new(relation: *mut sys::RangeVar) -> Result<Classification> {
    // SAFETY: such a statement names its relation; the schema is null or a C string.
    let temporary = unsafe {
        (*relation).relpersistence as u8 == b't'
            || (!(*relation).schemaname.is_null()
                && CStr::from_ptr((*relation).schemaname) == c"pg_temp")
    };
    Ok(temporary_if(temporary))
}

/// Checks a statement that creates a function or type with this name.
fn on_new_name(name: *const sys::List) -> Result<Classification> {
    // SAFETY: a qualified name.
    let schema = names::creation_schema(unsafe { &*name })?;
    Ok(temporary_if(names::is_temporary_schema(schema)))
}

/// Checks a statement that changes an object of this kind.
fn on_object(kind: sys::ObjectType, object: *mut sys::Node) -> Result<Classification> {
    let temporary = may_be_temporary(kind) && all_objects_temporary(kind, std::iter::once(object))?;
    Ok(on_kind(kind, temporary))
}

/// Checks a statement that changes this relation. If the relation doesn't exist, the statement
/// itself reports it.
fn on_old(relation: *mut sys::RangeVar) -> Result<Classification> {
    Ok(match persistence(relation)? {
        Persistence::Missing => Allowed,
        Persistence::Temporary => Temporary,
        Persistence::Unlogged | Persistence::Permanent => Schema,
    })
}

/// Checks a statement that restarts this sequence, or the sequence of an identity column of this
/// table.
fn on_restarted(relation: *mut sys::RangeVar) -> Result<Classification> {
    Ok(match persistence(relation)? {
        Persistence::Missing | Persistence::Permanent => Apart,
        Persistence::Temporary | Persistence::Unlogged => Local,
    })
}

/// Whether the relation exists since initdb. COPY has none if it copies the rows of a query.
pub(super) fn is_system(relation: *const sys::RangeVar) -> Result<bool> {
    Ok(named_relation(relation)?.is_some_and(|oid| oid < FIRST_NORMAL_OID))
}

fn all_temporary(relations: *const sys::List) -> Result<bool> {
    for relation in nodes(relations) {
        if persistence(relation.cast::<sys::RangeVar>())? != Persistence::Temporary {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether all existing objects in the list belong only to the session.
fn all_objects_temporary(
    kind: sys::ObjectType,
    objects: impl Iterator<Item = *mut sys::Node>,
) -> Result<bool> {
    for object in objects {
        if let Persistence::Unlogged | Persistence::Permanent = object_persistence(kind, object)? {
            return Ok(false);
        }
    }
    Ok(true)
}
