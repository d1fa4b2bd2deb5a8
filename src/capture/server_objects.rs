//! Roles, tablespaces and databases belong to a whole server, so each member can have other OIDs
//! for them. This finds the references to them in rows of catalogs.

use crate::pg::catalog::Row;
use crate::pg::catalog_values::{Content, Values};
use crate::pg::guard::Result;
use crate::pg::relation::{Handle, Tuple};
use crate::pg::schema::Object;
use crate::pg::sys;
use crate::process::{databases, membership};
use pgr_core::ids::FIRST_NORMAL_OID;
use std::collections::HashSet;

const ROLES: u32 = sys::AuthIdRelationId;
const TABLESPACES: u32 = sys::TableSpaceRelationId;
const DATABASES: u32 = sys::DatabaseRelationId;

/// The part that an object has in a row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ObjectUse {
    /// The row is not valid without it.
    Needed,
    /// It has privileges. They are left out if the visitor answers 0.
    Grantee,
}

/// The column of a shared catalog that names a database, or has 0 for all.
fn database_column(catalog: u32) -> Option<u32> {
    match catalog {
        sys::DatabaseRelationId => Some(sys::Anum_pg_database_oid),
        sys::DbRoleSettingRelationId => Some(sys::Anum_pg_db_role_setting_setdatabase),
        sys::SubscriptionRelationId => Some(sys::Anum_pg_subscription_subdbid),
        sys::SharedDependRelationId => Some(sys::Anum_pg_shdepend_dbid),
        _ => None,
    }
}

/// Pairs of columns that name a catalog and an object in it. The row is about the first object.
fn object_columns(catalog: u32) -> &'static [(u32, u32)] {
    match catalog {
        sys::SharedDependRelationId => &[
            (sys::Anum_pg_shdepend_classid, sys::Anum_pg_shdepend_objid),
            (
                sys::Anum_pg_shdepend_refclassid,
                sys::Anum_pg_shdepend_refobjid,
            ),
        ],
        sys::SharedDescriptionRelationId => &[(
            sys::Anum_pg_shdescription_classoid,
            sys::Anum_pg_shdescription_objoid,
        )],
        sys::SharedSecLabelRelationId => &[(
            sys::Anum_pg_shseclabel_classoid,
            sys::Anum_pg_shseclabel_objoid,
        )],
        _ => &[],
    }
}

/// Whether all members have this database.
#[must_use]
pub fn is_shared(database: u32) -> bool {
    database == membership::database() || databases::is_replicated(database)
}

/// The number of the database that a row of a shared catalog is about; 0 if there is none.
pub(super) fn database_number(row: &Row) -> u32 {
    let oid = database_column(row.catalog()).map_or(0, |column| row.number(column));
    databases::number(oid)
}

/// Whether all members have this row of a catalog. Others belong to this server.
pub(super) fn is_replicated(row: &Row) -> bool {
    let catalog = row.catalog();
    let is_apart = |object: Object| match object.class {
        DATABASES => !is_shared(object.oid),
        class => class == TABLESPACES,
    };
    let database = database_column(catalog).map_or(0, |column| row.number(column));
    let subject = object_columns(catalog).first();
    !matches!(catalog, TABLESPACES | sys::ReplicationOriginRelationId)
        && (database == 0 || is_shared(database))
        && !subject.is_some_and(|&(class, oid)| is_apart(row.reference(class, oid)))
}

/// Shows `visit` each reference that may be to an object of the server, and puts its answer there.
pub fn replace(row: &mut Values, mut visit: impl FnMut(Object, ObjectUse) -> u32) -> Result<()> {
    let mut replace_oid = |row: &mut Values, class: u32, column: u32| {
        if let Some(oid @ 1..) = row.oid(column) {
            row.set_oid(column, visit(Object { class, oid }, ObjectUse::Needed));
        }
    };
    if let Some(column) = database_column(row.catalog()) {
        replace_oid(row, DATABASES, column);
    }
    for &(class, column) in object_columns(row.catalog()) {
        replace_oid(row, row.oid(class).unwrap_or(0), column);
    }
    let contents = row.contents();
    for &(column, content) in &contents {
        if let Content::Reference(class @ (ROLES | TABLESPACES)) = content {
            replace_oid(row, class, column);
        }
    }
    // PUBLIC has OID 0.
    let mut role = |oid: u32, part: ObjectUse| match oid {
        0 => 0,
        _ => visit(Object { class: ROLES, oid }, part),
    };
    for (column, content) in contents {
        match content {
            Content::References(ROLES) => {
                let roles = row.oids(column)?.into_iter();
                let roles: Vec<u32> = roles.map(|oid| role(oid, ObjectUse::Needed)).collect();
                row.set_elements(column, &roles)?;
            }
            Content::Acl => {
                let mut acl = row.acl(column)?;
                acl.retain_mut(|item| {
                    let is_public = item.ai_grantee == 0;
                    item.ai_grantee = role(item.ai_grantee, ObjectUse::Grantee);
                    item.ai_grantor = role(item.ai_grantor, ObjectUse::Needed);
                    is_public || item.ai_grantee != 0
                });
                row.set_elements(column, &acl)?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Roles and tablespaces that a row of a catalog refers to, without those that every server has.
/// They come in the order of the columns: keys are made of their names, and must not depend on
/// OIDs.
pub(super) fn of_row(catalog: Handle, tuple: Tuple) -> Result<Vec<Object>> {
    let mut objects = all_of_row(catalog, tuple)?;
    objects.retain(|object| object.oid >= FIRST_NORMAL_OID);
    Ok(objects)
}

/// Returns the roles and tablespaces that a row of a catalog refers to, in the order of the
/// columns, including those that every server has.
pub(super) fn all_of_row(catalog: Handle, tuple: Tuple) -> Result<Vec<Object>> {
    let (mut objects, mut seen) = (Vec::new(), HashSet::new());
    replace(&mut Values::of(catalog, tuple), |object, _| {
        if matches!(object.class, ROLES | TABLESPACES) && seen.insert(object) {
            objects.push(object);
        }
        object.oid
    })?;
    Ok(objects)
}
