//! Writes rows of another member's catalogs, with this server's OIDs for roles and tablespaces.
//!
//! This server may have roles that the origin lacks. When they lose their privileges with a change,
//! their rows of `pg_shdepend` go too. Otherwise nobody could ever drop them.

use crate::capture::server_objects::{self, ObjectUse};
use crate::pg::catalog::{self, Row};
use crate::pg::catalog_values::Values;
use crate::pg::guard::Result;
use crate::pg::relation::{self, Handle, Tuple};
use crate::pg::schema::{self, File, Object};
use crate::pg::{backend, sys};
use crate::process::databases;
use std::collections::BTreeSet;

/// Owns nothing, and may do no more than any other role. Functions run with the rights of their
/// owner, so it takes the place of a role that this server lacks.
pub const POWERLESS_ROLE: u32 = sys::ROLE_PG_USE_RESERVED_CONNECTIONS;

const SHARED_DEPENDENCIES: u32 = sys::SharedDependRelationId;
/// Values of `pg_shdepend.deptype`.
const ON_TABLESPACE: u8 = b't';
const ON_GRANTEE: u8 = b'a';

/// A role or tablespace of the origin, and the one of the same name on this server.
#[derive(Clone, Copy, Debug)]
pub struct ServerObject {
    /// The object on the origin.
    pub origin: Object,
    /// OID here; 0 if there is no such object.
    pub local: u32,
}

/// Privileges for a role that this server lacks are left out. A tablespace that it lacks becomes
/// that of the database. A database has another OID only in a group that has no other one.
fn local_oid(object: Object, part: ObjectUse, known: &[ServerObject]) -> u32 {
    if object.class == sys::DatabaseRelationId {
        let is_same = databases::is_replicated(object.oid);
        return if is_same {
            object.oid
        } else {
            backend::database()
        };
    }
    match known.iter().find(|k| k.origin == object).map(|k| k.local) {
        Some(0) if object.class == sys::AuthIdRelationId && part == ObjectUse::Needed => {
            POWERLESS_ROLE
        }
        local => local.unwrap_or(object.oid),
    }
}

fn localized(catalog: Handle, tuple: Tuple, known: &[ServerObject]) -> Result<Tuple> {
    if known.is_empty() && !relation::form(catalog).relisshared {
        return Ok(tuple);
    }
    let mut row = Values::of(catalog, tuple);
    server_objects::replace(&mut row, |object, part| local_oid(object, part, known))?;
    row.form()
}

/// Each member records some dependencies by itself: those on tablespaces, and those of objects that
/// may have another OID here.
fn is_own(dependency: &Row) -> bool {
    dependency.letter(sys::Anum_pg_shdepend_deptype) == ON_TABLESPACE || is_own_object(dependency)
}

fn is_own_object(dependency: &Row) -> bool {
    let class = dependency.number(sys::Anum_pg_shdepend_classid);
    [sys::AuthMemRelationId, sys::ParameterAclRelationId].contains(&class)
}

/// Whether this server has no use for a row of `pg_shdepend`, as for a role that it lacks.
fn is_void(dependency: &Row) -> bool {
    let on = dependency.reference(
        sys::Anum_pg_shdepend_refclassid,
        sys::Anum_pg_shdepend_refobjid,
    );
    is_own(dependency) || on.oid == 0 || schema::is_pinned(on)
}

/// Inserts a row. `file` is the file of a relation; its number is 0 if it has none.
pub fn insert(catalog: Handle, tuple: Tuple, file: File, known: &[ServerObject]) -> Result<()> {
    let tuple = localized(catalog, tuple, known)?;
    if relation::oid(catalog) == SHARED_DEPENDENCIES && is_void(&Row::of(catalog, tuple)?) {
        return Ok(());
    }
    schema::insert(catalog, tuple, file)
}

/// Changes the row with this identity: the columns marked in `changed` get the values of `values`.
/// Returns false if there is no such row.
pub fn update(
    catalog: Handle,
    identity: Tuple,
    (values, changed): (Tuple, &[bool]),
    file: File,
    known: &[ServerObject],
) -> Result<bool> {
    // An unchanged column may tell the catalog of a changed reference.
    let mut merged = Values::of(catalog, identity);
    merged.take(&Values::of(catalog, values), changed);
    let values = merged.form()?;
    // Either version of a dependency may be void here.
    if relation::oid(catalog) == SHARED_DEPENDENCIES {
        if !is_own(&Row::of(catalog, identity)?) {
            delete(catalog, identity, known)?;
            insert(catalog, values, file, known)?;
        }
        return Ok(true);
    }
    let (identity, values) = (
        localized(catalog, identity, known)?,
        localized(catalog, values, known)?,
    );
    let found = schema::update(catalog, identity, (values, changed), file)?;
    let columns = relation::columns(catalog);
    let mut changed = (1..).zip(columns).zip(changed);
    if let Some(((acl, _), _)) =
        changed.find(|&((_, c), &is)| is && c.typid == sys::ACLITEMARRAYOID)
    {
        release_former_grantees(catalog, values, acl)?;
    }
    Ok(found)
}

/// Deletes the row with this identity. Returns false if there is no such row.
pub fn delete(catalog: Handle, identity: Tuple, known: &[ServerObject]) -> Result<bool> {
    if relation::oid(catalog) == SHARED_DEPENDENCIES && is_own_object(&Row::of(catalog, identity)?)
    {
        return Ok(true);
    }
    let found = schema::delete(catalog, localized(catalog, identity, known)?)?;
    if !relation::form(catalog).relisshared
        && let Some((object, column)) = subject(&Row::of(catalog, identity)?)
    {
        schema::drop_role_dependencies(object, column)?;
    }
    Ok(found)
}

/// The object that a row describes, and its column or 0. `None` if it can have no privileges.
fn subject(row: &Row) -> Option<(Object, i32)> {
    if row.catalog() != sys::AttributeRelationId {
        return row.object().map(|object| (object, 0));
    }
    let table = Object::relation(row.number(sys::Anum_pg_attribute_attrelid));
    Some((
        table,
        row.number(sys::Anum_pg_attribute_attnum).cast_signed(),
    ))
}

/// Removes dependencies on the roles that the column `acl` of a row no longer names.
fn release_former_grantees(catalog: Handle, tuple: Tuple, acl: u32) -> Result<()> {
    let Some((object, column)) = subject(&Row::of(catalog, tuple)?) else {
        return Ok(());
    };
    let database = if relation::form(catalog).relisshared {
        0
    } else {
        backend::database()
    };
    let keys = [database, object.class, object.oid, column.cast_unsigned()];
    let mut former: BTreeSet<u32> =
        catalog::rows(SHARED_DEPENDENCIES, sys::SharedDependDependerIndexId, &keys)?
            .iter()
            .filter(|row| row.letter(sys::Anum_pg_shdepend_deptype) == ON_GRANTEE)
            .map(|row| row.number(sys::Anum_pg_shdepend_refobjid))
            .collect();
    for item in Values::of(catalog, tuple).acl(acl)? {
        former.remove(&item.ai_grantee);
        former.remove(&item.ai_grantor);
    }
    former
        .into_iter()
        .try_for_each(|role| schema::drop_acl_dependency(object, column, role))
}
