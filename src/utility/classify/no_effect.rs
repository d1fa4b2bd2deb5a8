//! Finds statements whose IF EXISTS or IF NOT EXISTS leaves them nothing to do. PostgreSQL reports
//! that itself. The answer is only a forecast, because no lock is held yet.

use super::nodes::{node, nodes};
use crate::pg::guard::Result;
use crate::pg::schema::Object;
use crate::pg::{names, sys};
use std::ffi::{CStr, c_char};

/// Whether the statement has no effect.
pub(super) fn changes_nothing(statement: *mut sys::Node) -> Result<bool> {
    // SAFETY: each cast is to what the tag says. With IF NOT EXISTS, the grammar demands the names.
    unsafe {
        Ok(match (*statement).type_ {
            // A CreateForeignTableStmt begins with a CreateStmt.
            sys::T_CreateStmt | sys::T_CreateForeignTableStmt => {
                let create = node::<sys::CreateStmt>(statement);
                create.if_not_exists && is_taken(&*create.relation)?
            }
            sys::T_CreateSeqStmt => {
                let create = node::<sys::CreateSeqStmt>(statement);
                create.if_not_exists && is_taken(&*create.sequence)?
            }
            sys::T_CreateTableAsStmt => {
                let create = node::<sys::CreateTableAsStmt>(statement);
                create.if_not_exists && is_taken(&*(*create.into).rel)?
            }
            sys::T_IndexStmt => {
                let create = node::<sys::IndexStmt>(statement);
                create.if_not_exists && has_index(create)?
            }
            sys::T_CreateSchemaStmt => {
                let create = node::<sys::CreateSchemaStmt>(statement);
                create.if_not_exists && exists(sys::NamespaceRelationId, create.schemaname)?
            }
            sys::T_CreateExtensionStmt => {
                let create = node::<sys::CreateExtensionStmt>(statement);
                create.if_not_exists && exists(sys::ExtensionRelationId, create.extname)?
            }
            sys::T_CreateForeignServerStmt => {
                let create = node::<sys::CreateForeignServerStmt>(statement);
                create.if_not_exists && exists(sys::ForeignServerRelationId, create.servername)?
            }
            sys::T_CreateStatsStmt => {
                let create = node::<sys::CreateStatsStmt>(statement);
                create.if_not_exists
                    && names::qualified(sys::StatisticExtRelationId, &*create.defnames)?.is_some()
            }
            sys::T_DefineStmt => {
                let create = node::<sys::DefineStmt>(statement);
                create.if_not_exists
                    && create.kind == sys::OBJECT_COLLATION
                    && names::qualified(sys::CollationRelationId, &*create.defnames)?.is_some()
            }
            sys::T_AlterEnumStmt => {
                let alter = node::<sys::AlterEnumStmt>(statement);
                alter.skipIfNewValExists && {
                    let of = names::qualified(sys::TypeRelationId, &*alter.typeName)?;
                    has_member(of, sys::EnumRelationId, alter.newVal)?
                }
            }
            sys::T_AlterTableStmt => are_all_done(node(statement))?,
            sys::T_DropRoleStmt => {
                let drop = node::<sys::DropRoleStmt>(statement);
                drop.missing_ok && names_no_role(drop)?
            }
            sys::T_DropdbStmt => {
                let drop = node::<sys::DropdbStmt>(statement);
                drop.missing_ok && !exists(sys::DatabaseRelationId, drop.dbname)?
            }
            _ => false,
        })
    }
}

/// A name in a statement, unless it was left out.
fn name<'a>(name: *const c_char) -> Option<&'a CStr> {
    // SAFETY: the parser makes C strings.
    (!name.is_null()).then(|| unsafe { CStr::from_ptr(name) })
}

fn exists(catalog: u32, object: *const c_char) -> Result<bool> {
    name(object).map_or(Ok(false), |name| Ok(names::plain(catalog, name)?.is_some()))
}

fn has_member(parent: Option<u32>, catalog: u32, member: *const c_char) -> Result<bool> {
    (parent.zip(name(member))).map_or(Ok(false), |(parent, name)| {
        names::has_member(parent, catalog, name)
    })
}

/// Whether the schema into which this relation would go has one of its name.
fn is_taken(relation: &sys::RangeVar) -> Result<bool> {
    let schema = names::relation_creation_schema(relation)?;
    has_member(schema, sys::RelationRelationId, relation.relname)
}

fn has_index(create: &sys::IndexStmt) -> Result<bool> {
    // SAFETY: the statement names its table.
    let table = names::relation(unsafe { &*create.relation })?;
    let schema = table.map(|oid| names::schema_of(Object::relation(oid)));
    has_member(schema.transpose()?, sys::RelationRelationId, create.idxname)
}

/// ADD COLUMN IF NOT EXISTS, DROP ... IF EXISTS
fn are_all_done(alter: &sys::AlterTableStmt) -> Result<bool> {
    // SAFETY: the statement names its table.
    let table = names::relation(unsafe { &*alter.relation })?;
    for command in nodes(alter.cmds) {
        // SAFETY: a list of commands.
        let command = unsafe { node::<sys::AlterTableCmd>(command) };
        let is_done = command.missing_ok
            && match command.subtype {
                sys::AT_AddColumn => {
                    // SAFETY: this command has the definition of a column.
                    let column = unsafe { node::<sys::ColumnDef>(command.def) };
                    has_member(table, sys::AttributeRelationId, column.colname)?
                }
                sys::AT_DropColumn => !has_member(table, sys::AttributeRelationId, command.name)?,
                sys::AT_DropConstraint => {
                    !has_member(table, sys::ConstraintRelationId, command.name)?
                }
                _ => false,
            };
        if !is_done {
            return Ok(false);
        }
    }
    Ok(table.is_some())
}

fn names_no_role(drop: &sys::DropRoleStmt) -> Result<bool> {
    for role in nodes(drop.roles) {
        // SAFETY: a list of roles.
        let role = unsafe { node::<sys::RoleSpec>(role) };
        if role.roletype != sys::ROLESPEC_CSTRING || exists(sys::AuthIdRelationId, role.rolename)? {
            return Ok(false);
        }
    }
    Ok(true)
}
