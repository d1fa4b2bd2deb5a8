//! What a statement is about: the tables that it locks, and whether its objects belong to the
//! session.

use super::nodes::{node, nodes};
use crate::capture::server_objects::is_shared;
use crate::pg::guard::Result;
use crate::pg::{local, names, relation, sys};
use std::ffi::CStr;

/// How long an object lasts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Persistence {
    /// There is no such object.
    Missing,
    /// It belongs to the session, or is a leftover that only this member has.
    Temporary,
    Unlogged,
    Permanent,
}

fn of_relation(oid: Option<u32>) -> Result<Persistence> {
    let Some(oid) = oid else {
        return Ok(Persistence::Missing);
    };
    Ok(match relation::persistence_and_kind(oid)?.0 {
        0 => Persistence::Missing,
        b't' => Persistence::Temporary,
        _ if local::is_leftover(oid)? => Persistence::Temporary,
        b'u' => Persistence::Unlogged,
        _ => Persistence::Permanent,
    })
}

/// The relation that a statement names, if it names one and that exists.
pub(super) fn named_relation(name: *const sys::RangeVar) -> Result<Option<u32>> {
    // SAFETY: null, or a node of the statement.
    unsafe { name.as_ref() }.map_or(Ok(None), names::relation)
}

/// Persistence of the relation that a statement names.
pub(super) fn persistence(name: *const sys::RangeVar) -> Result<Persistence> {
    of_relation(named_relation(name)?)
}

/// Whether objects of this kind can be in the session's temporary schema without being relations.
pub(super) fn may_be_temporary(kind: sys::ObjectType) -> bool {
    matches!(
        kind,
        sys::OBJECT_FUNCTION
            | sys::OBJECT_PROCEDURE
            | sys::OBJECT_ROUTINE
            | sys::OBJECT_AGGREGATE
            | sys::OBJECT_TYPE
            | sys::OBJECT_DOMAIN
    )
}

/// Persistence of an object of DROP, COMMENT and their like. A part of a relation has that of the
/// relation.
pub(super) fn object_persistence(
    kind: sys::ObjectType,
    name: *mut sys::Node,
) -> Result<Persistence> {
    // SAFETY: a list of names stands for a relation, or for a part of one.
    let relation = |skipped| of_relation(names::listed_relation(unsafe { node(name) }, skipped)?);
    if let sys::OBJECT_TABLE | sys::OBJECT_INDEX | sys::OBJECT_SEQUENCE | sys::OBJECT_VIEW = kind {
        return relation(0);
    }
    // SAFETY: a node of the statement.
    let Some(object) = names::object(kind, unsafe { &*name })? else {
        return Ok(Persistence::Missing);
    };
    match kind {
        sys::OBJECT_COLUMN
        | sys::OBJECT_POLICY
        | sys::OBJECT_RULE
        | sys::OBJECT_TABCONSTRAINT
        | sys::OBJECT_TRIGGER => relation(1),
        _ if may_be_temporary(kind) && names::is_temporary_schema(names::schema_of(object)?) => {
            Ok(Persistence::Temporary)
        }
        _ => Ok(Persistence::Permanent),
    }
}

/// The table of an index; any other relation itself.
pub(super) fn table_of(oid: u32) -> Result<Option<u32>> {
    match relation::persistence_and_kind(oid)?.1 {
        b'i' | b'I' => names::index_table(oid),
        _ => Ok(Some(oid)),
    }
}

/// Tables on which the statement takes a lock that holds up writers. Only their owners may do that
/// to other members, and no other session knows a table that the transaction has created.
pub(super) fn changed_tables(statement: *mut sys::Node) -> Result<Vec<u32>> {
    let mut tables = Vec::new();
    for oid in locked_relations(statement)?.into_iter().flatten() {
        if let Some(table) = table_of(oid)?
            && !tables.contains(&table)
            && names::is_owned(table)?
            && !is_created_here(table)?
        {
            tables.push(table);
        }
    }
    Ok(tables)
}

fn is_created_here(table: u32) -> Result<bool> {
    let Some(rel) = relation::open_unlocked(table)? else {
        return Ok(false);
    };
    let is_created = relation::is_created_here(rel);
    relation::close(rel, 0)?;
    Ok(is_created)
}

fn locked_relations(statement: *mut sys::Node) -> Result<Vec<Option<u32>>> {
    let holds_up_writers = |mode: u32| mode > sys::ShareUpdateExclusiveLock;
    let one = |name| Ok(vec![named_relation(name)?]);
    // SAFETY: each cast is to what the tag says, or to what such a list holds.
    unsafe {
        match (*statement).type_ {
            sys::T_AlterTableStmt
                if holds_up_writers(names::alter_table_lock(node(statement))?) =>
            {
                one(node::<sys::AlterTableStmt>(statement).relation)
            }
            sys::T_IndexStmt => one(node::<sys::IndexStmt>(statement).relation),
            sys::T_RenameStmt => one(node::<sys::RenameStmt>(statement).relation),
            sys::T_CreateTrigStmt => one(node::<sys::CreateTrigStmt>(statement).relation),
            sys::T_RuleStmt => one(node::<sys::RuleStmt>(statement).relation),
            sys::T_LockStmt if holds_up_writers(node::<sys::LockStmt>(statement).mode as u32) => {
                let relations = nodes(node::<sys::LockStmt>(statement).relations);
                relations.map(|name| names::relation(node(name))).collect()
            }
            sys::T_DropStmt => {
                let drop = node::<sys::DropStmt>(statement);
                let kinds = [sys::OBJECT_TABLE, sys::OBJECT_INDEX, sys::OBJECT_MATVIEW];
                let objects = nodes(drop.objects).filter(|_| kinds.contains(&drop.removeType));
                objects
                    .map(|name| names::listed_relation(node(name), 0))
                    .collect()
            }
            _ => Ok(Vec::new()),
        }
    }
}

/// Whether the statement is about a database that is not replicated, or about what each server has
/// for itself: the tablespace of a database, and the name of the group's first one.
pub(super) fn names_other_database(statement: *mut sys::Node) -> Result<bool> {
    // SAFETY: each cast is to what the tag says. A string names a database.
    unsafe {
        let of_kind = |kind, object| match kind {
            sys::OBJECT_DATABASE => node::<sys::String>(object).sval,
            _ => std::ptr::null_mut(),
        };
        let name = match (*statement).type_ {
            sys::T_AlterDatabaseStmt => {
                let alter = node::<sys::AlterDatabaseStmt>(statement);
                let moves =
                    |option| CStr::from_ptr(node::<sys::DefElem>(option).defname) == c"tablespace";
                if nodes(alter.options).any(moves) {
                    return Ok(true);
                }
                alter.dbname
            }
            sys::T_AlterDatabaseSetStmt => node::<sys::AlterDatabaseSetStmt>(statement).dbname,
            sys::T_AlterDatabaseRefreshCollStmt => {
                node::<sys::AlterDatabaseRefreshCollStmt>(statement).dbname
            }
            sys::T_AlterRoleSetStmt => node::<sys::AlterRoleSetStmt>(statement).database,
            sys::T_CommentStmt => {
                let comment = node::<sys::CommentStmt>(statement);
                of_kind(comment.objtype, comment.object)
            }
            sys::T_SecLabelStmt => {
                let label = node::<sys::SecLabelStmt>(statement);
                of_kind(label.objtype, label.object)
            }
            sys::T_AlterOwnerStmt => {
                let alter = node::<sys::AlterOwnerStmt>(statement);
                of_kind(alter.objectType, alter.object)
            }
            sys::T_RenameStmt => {
                return Ok(node::<sys::RenameStmt>(statement).renameType == sys::OBJECT_DATABASE);
            }
            _ => return Ok(false),
        };
        Ok(!name.is_null()
            && !names::plain(sys::DatabaseRelationId, CStr::from_ptr(name))?.is_some_and(is_shared))
    }
}
