//! Looks up what a statement names. The nodes come from the parser. Relations are not locked.

use super::guard::{self, Result};
use super::schema::Object;
use super::{list, sys};
use std::ffi::{CStr, c_int};

/// Calls a shim function that answers with an OID, or with 0 for none.
fn find(shim: impl FnOnce(*mut u32, *mut *mut sys::ErrorData) -> c_int) -> Result<Option<u32>> {
    guard::call(0, shim).map(|oid| (oid != 0).then_some(oid))
}

/// The relation with this name.
pub fn relation(name: &sys::RangeVar) -> Result<Option<u32>> {
    // SAFETY: a node of the parser.
    find(|out, e| unsafe { sys::pgr_shim_named_relation(name, out, e) })
}

/// The relation that a list of names stands for, without the last `skipped` of them.
pub fn listed_relation(names: &sys::List, skipped: c_int) -> Result<Option<u32>> {
    // SAFETY: a list of strings.
    find(|out, e| unsafe { sys::pgr_shim_listed_relation(names, names.length - skipped, out, e) })
}

/// The schemas in which a relation with this list of names is looked for, in their order.
pub fn searched_schemas(names: &sys::List) -> Result<Vec<u32>> {
    // SAFETY: a list of strings. The shim returns a list of OIDs.
    unsafe {
        let schemas = guard::call(std::ptr::null_mut(), |out, e| {
            sys::pgr_shim_searched_schemas(names, out, e)
        })?;
        Ok(list::cells(schemas).iter().map(|c| c.oid_value).collect())
    }
}

/// The relation that has this name in a schema.
pub fn relation_in(schema: u32, name: &CStr) -> Result<Option<u32>> {
    // SAFETY: a C string.
    find(|out, e| unsafe { sys::pgr_shim_relation_in(schema, name.as_ptr(), out, e) })
}

/// A role, database, extension, foreign server, schema or tablespace.
pub fn plain(catalog: u32, name: &CStr) -> Result<Option<u32>> {
    // SAFETY: a C string.
    find(|out, e| unsafe { sys::pgr_shim_named_object(catalog, name.as_ptr(), out, e) })
}

/// A collation, statistics object or type.
pub fn qualified(catalog: u32, names: &sys::List) -> Result<Option<u32>> {
    let names = std::ptr::from_ref(names).cast_mut();
    // SAFETY: a list of strings, which is only read.
    find(|out, e| unsafe { sys::pgr_shim_qualified_object(catalog, names, out, e) })
}

/// Whether a table has this column or constraint, an enum this label, or a schema this relation.
pub fn has_member(parent: u32, catalog: u32, name: &CStr) -> Result<bool> {
    // SAFETY: a C string.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_has_member(parent, catalog, name.as_ptr(), out, e)
    })
}

/// An object of DROP, COMMENT and their like. It stays locked against removal.
pub fn object(kind: sys::ObjectType, name: &sys::Node) -> Result<Option<Object>> {
    let name = std::ptr::from_ref(name).cast_mut();
    // SAFETY: a node of the parser, which is only read.
    let found = guard::call(Object::default().into(), |out, e| unsafe {
        sys::pgr_shim_object_address(kind, name, out, e)
    })?;
    let (class, oid) = (found.class_id, found.object_id);
    Ok((oid != 0).then_some(Object { class, oid }))
}

/// The schema of an object; 0 if its kind has none.
pub fn schema_of(object: Object) -> Result<u32> {
    // SAFETY: plain integers.
    guard::call(0, |out, e| unsafe {
        sys::pgr_shim_object_schema(object.into(), out, e)
    })
}

/// The schema into which a function or type with this name would go.
pub fn creation_schema(names: &sys::List) -> Result<u32> {
    // SAFETY: a list of strings.
    guard::call(0, |out, e| unsafe {
        sys::pgr_shim_creation_schema(names, out, e)
    })
}

/// The schema into which a relation with this name would go, if that exists.
pub fn relation_creation_schema(name: &sys::RangeVar) -> Result<Option<u32>> {
    // SAFETY: a node of the parser.
    find(|out, e| unsafe { sys::pgr_shim_relation_creation_schema(name, out, e) })
}

/// Whether this is the session's temporary schema.
#[must_use]
pub fn is_temporary_schema(schema: u32) -> bool {
    // SAFETY: compares with a variable of the process.
    unsafe { sys::isTempNamespace(schema) }
}

/// The table of an index.
pub fn index_table(index: u32) -> Result<Option<u32>> {
    // SAFETY: a plain integer.
    find(|out, e| unsafe { sys::pgr_shim_index_table(index, out, e) })
}

/// Whether the current user has the rights of a relation's owner.
pub fn is_owned(relation: u32) -> Result<bool> {
    // SAFETY: a plain integer.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_owns_relation(relation, out, e)
    })
}

/// Whether the current user has the rights of the owner of a relation, or of its schema.
pub fn may_drop(relation: u32) -> Result<bool> {
    // SAFETY: a plain integer.
    let owns_schema = guard::call(false, |out, e| unsafe {
        sys::pgr_shim_owns_schema_of(relation, out, e)
    })?;
    Ok(owns_schema || is_owned(relation)?)
}

/// Whether the current user has any of these `sys::ACL_*` on a relation.
pub fn has_privilege(relation: u32, any: u32) -> Result<bool> {
    // SAFETY: plain integers.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_has_privilege(relation, any.into(), out, e)
    })
}

/// The mode in which an ALTER TABLE locks its table.
pub fn alter_table_lock(alter: &sys::AlterTableStmt) -> Result<u32> {
    // SAFETY: the commands of a statement.
    guard::call(0, |out, e| unsafe {
        sys::pgr_shim_alter_table_lock(alter.cmds, out, e)
    })
    .map(c_int::cast_unsigned)
}

/// The name of a statement's command, such as `COPY`.
pub fn command(statement: &sys::Node) -> Result<String> {
    let statement = std::ptr::from_ref(statement).cast_mut();
    // SAFETY: a node of the parser, which is only read.
    let name = guard::call(std::ptr::null(), |out, e| unsafe {
        sys::pgr_shim_command_name(statement, out, e)
    })?;
    // SAFETY: the answer is a constant C string.
    Ok(unsafe { CStr::from_ptr(name) }
        .to_string_lossy()
        .into_owned())
}

/// The value of a Boolean option.
pub fn boolean(option: &sys::DefElem) -> Result<bool> {
    let option = std::ptr::from_ref(option).cast_mut();
    // SAFETY: a node of the parser, which is only read.
    guard::call(false, |out, e| unsafe {
        sys::pgr_shim_boolean_option(option, out, e)
    })
}

/// OID of the role or tablespace with this name; 0 if there is none.
pub fn server_object_oid(class: u32, name: &CStr) -> Result<u32> {
    Ok(plain(class, name)?.unwrap_or(0))
}

/// A name as catalogs store it.
#[derive(Clone, Copy)]
pub struct Name(sys::NameData);

impl Name {
    /// The first name that PostgreSQL tries for an object that is named after others.
    pub fn made_of(first: &CStr, second: Option<&CStr>, label: Option<&CStr>) -> Result<Name> {
        let raw = |text: Option<&CStr>| text.map_or(std::ptr::null(), CStr::as_ptr);
        // SAFETY: C strings or null. All bytes 0 are an empty name, which the shim replaces.
        guard::call(unsafe { std::mem::zeroed() }, |out, e| unsafe {
            sys::pgr_shim_object_name(first.as_ptr(), raw(second), raw(label), out, e)
        })
        .map(Name)
    }

    /// The name as a value, which is valid as long as this is.
    #[must_use]
    pub fn datum(&self) -> sys::Datum {
        (&raw const self.0).expose_provenance()
    }
}
