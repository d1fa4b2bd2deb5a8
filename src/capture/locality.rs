//! Tells the objects that all members have from those that only this one has.
//!
//! The origin uses this to leave its own objects out of a changeset. A helper uses it to find the
//! objects that the origin could not know.

use crate::pg::catalog::{self, Row};
use crate::pg::guard::Result;
use crate::pg::schema::Object;
use crate::pg::{local, sys};
use pgr_core::ids::FIRST_NORMAL_OID;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::mem::ManuallyDrop;

/// Who has an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Locality {
    /// All members.
    Group,
    /// The session that has, or had, this temporary schema.
    Session(u32),
    /// This member: the object is this leftover of REINDEX CONCURRENTLY, or a part of it.
    Leftover(u32),
}

thread_local! {
    /// The objects that the transaction has met. Catalogs can't answer for an object that the
    /// current command creates, nor for one that is half dropped.
    static KNOWN: ManuallyDrop<RefCell<BTreeMap<Object, Locality>>> =
        const { ManuallyDrop::new(RefCell::new(BTreeMap::new())) };
}

/// The locality of an object that the transaction has met. Reads no catalog.
#[must_use]
pub fn known(object: Object) -> Option<Locality> {
    KNOWN.with(|known| known.borrow().get(&object).copied())
}

/// Whether the transaction has met an object as one of this member. Catalogs can't be read while a
/// lock is being taken or a cache invalidated, and other members accept such steps for objects
/// that they lack.
pub(super) fn is_known_local(object: Object) -> bool {
    known(object).is_some_and(|locality| locality != Locality::Group)
}

/// Forgets all objects.
pub fn forget() {
    KNOWN.with(|known| known.borrow_mut().clear());
}

/// Whether only this member has an object.
pub fn is_local(object: Object) -> Result<bool> {
    Ok(of_object(object)? != Locality::Group)
}

/// Who has an object.
pub fn of_object(object: Object) -> Result<Locality> {
    if object.oid < FIRST_NORMAL_OID || object.class == sys::LargeObjectRelationId {
        return Ok(Locality::Group);
    }
    match known(object) {
        Some(locality) => Ok(locality),
        None => catalog::row(object)?.map_or(Ok(Locality::Group), |row| of_row(&row)),
    }
}

/// Who has a row of a catalog.
pub fn of_row(row: &Row) -> Result<Locality> {
    let Some(object) = row.object() else {
        return by_content(row);
    };
    if let Some(locality) = known(object) {
        return Ok(locality);
    }
    // Objects refer to each other, as a type and its array do. The preliminary answer ends such a
    // cycle.
    KNOWN.with(|known| known.borrow_mut().insert(object, Locality::Group));
    let found = by_content(row);
    KNOWN.with(|known| match found {
        Ok(locality) => known.borrow_mut().insert(object, locality),
        Err(_) => known.borrow_mut().remove(&object),
    });
    // The dependencies of a composite type name its relation before that has a row.
    if let (sys::TypeRelationId, Ok(session @ Locality::Session(_))) = (object.class, &found) {
        let relation = Object::relation(row.number(sys::Anum_pg_type_typrelid));
        if relation.oid != 0 {
            KNOWN.with(|known| known.borrow_mut().insert(relation, *session));
        }
    }
    found
}

/// Who has a row with these values, whoever has had its object so far.
pub fn by_content(row: &Row) -> Result<Locality> {
    let Object { class, oid } = row.object().unwrap_or_default();
    // As isAnyTempNamespace(), which can't see a schema that is being created.
    let has_prefix = |prefix| row.name().starts_with(prefix);
    if class == sys::NamespaceRelationId && (has_prefix("pg_temp_") || has_prefix("pg_toast_temp_"))
    {
        return Ok(Locality::Session(oid));
    }
    for owner in row.owners() {
        let locality = of_object(owner)?;
        if locality != Locality::Group {
            return Ok(locality);
        }
    }
    let is_index =
        class == sys::RelationRelationId && row.letter(sys::Anum_pg_class_relkind) == b'i';
    if is_index && local::is_leftover(oid)? {
        return Ok(Locality::Leftover(oid));
    }
    Ok(Locality::Group)
}
