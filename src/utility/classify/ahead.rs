//! A schema change asks in one request for the names that it is going to make, for its tables, and
//! for what it drops with them. These are guesses, made without a lock. Its request for versions of
//! columns goes out just before.

use super::nodes::{node, nodes};
use super::targets::named_relation;
use crate::capture::catalog_locks;
use crate::capture::row_locks::{self, Use};
use crate::pg::guard::Result;
use crate::pg::names::{self, Name};
use crate::pg::schema::Object;
use crate::pg::{catalog, guc, guess, relation, sys};
use crate::process::membership;
use crate::worker::column_versions;
use crate::worker::locks::locker::{LOCKER, run};
use crate::worker::locks::rows;
use pgr_core::bounds;
use pgr_core::ids::FIRST_NORMAL_OID;
use pgr_core::locks::key::{Lock, Mode, Space, object};
use pgr_core::session::locker::has_remote_locks;
use pgr_core::session::locker::state::Asker;
use std::collections::BTreeSet;
use std::ffi::{CStr, CString, c_char};

const READ: i32 = sys::AccessShareLock as i32;
const SERIAL_TYPES: [&CStr; 6] = [
    c"smallserial",
    c"serial",
    c"bigserial",
    c"serial2",
    c"serial4",
    c"serial8",
];

/// `tables` are the existing ones that the statement locks, and whose owner the user is.
pub(super) fn ask(statement: *mut sys::Node, tables: &[u32]) -> Result<()> {
    if !LOCKER.prefetches() || !rows::waits() || !guc::guesses(sys::PGR_GUESS_SCHEMA) {
        return Ok(());
    }
    // SAFETY: a node begins with its tag.
    let tag = unsafe { (*statement).type_ };
    let kinds = [
        sys::T_CreateStmt,
        sys::T_IndexStmt,
        sys::T_AlterTableStmt,
        sys::T_DropStmt,
    ];
    if !kinds.contains(&tag) {
        return Ok(());
    }
    let locks = guess::attempt(|| {
        let mut guess = Guess::default();
        // SAFETY: each cast is to what the tag says.
        unsafe {
            match tag {
                sys::T_CreateStmt => guess.new_table(node(statement))?,
                sys::T_IndexStmt => guess.new_index(node(statement), tables)?,
                sys::T_AlterTableStmt => guess.altered(node(statement), tables)?,
                _ if node::<sys::DropStmt>(statement).removeType == sys::OBJECT_INDEX => {}
                _ => guess.dropped(tables)?,
            }
        }
        Ok(guess.0)
    })?;
    run(LOCKER.prefetch_locks(Asker::Schema, &locks.unwrap_or_default())).map(drop)
}

/// Text of a statement.
fn text<'a>(text: *const c_char) -> Option<&'a CStr> {
    // SAFETY: null, or a C string that lives as long as the statement.
    (!text.is_null()).then(|| unsafe { CStr::from_ptr(text) })
}

/// The texts in a list of `String` nodes.
fn strings<'a>(list: *const sys::List) -> impl Iterator<Item = &'a CStr> {
    // SAFETY: by the caller's choice of the list.
    nodes(list).filter_map(|string| text(unsafe { node::<sys::String>(string) }.sval))
}

/// The part of an index's name that stands for its columns.
fn joined<'a>(columns: impl Iterator<Item = &'a CStr>) -> CString {
    let columns: Vec<&[u8]> = columns.map(CStr::to_bytes).collect();
    CString::new(columns.join(&b'_')).expect("no part has a NUL")
}

/// A table whose new parts get names.
#[derive(Clone, Copy)]
struct Table<'a> {
    name: &'a CStr,
    schema: u32,
}

impl<'a> Table<'a> {
    fn existing(name: &sys::RangeVar, tables: &[u32]) -> Result<Option<(u32, Table<'a>)>> {
        let Some(oid) = named_relation(name)?.filter(|oid| tables.contains(oid)) else {
            return Ok(None);
        };
        let schema = names::schema_of(Object::relation(oid))?;
        Ok(text(name.relname).map(|name| (oid, Table { name, schema })))
    }
}

#[derive(Default)]
struct Guess(Vec<Lock>);

impl Guess {
    fn name(&mut self, (catalog, index): (u32, u32), name: Name, schema: u32) -> Result<()> {
        if let Some(rel) = relation::open(catalog, READ)? {
            self.0
                .extend(row_locks::of_name(rel, index, &name, schema)?);
            relation::close(rel, READ)?;
        }
        Ok(())
    }

    /// Adds the name of a relation: the `given` one, or the one that PostgreSQL tries first.
    fn part(
        &mut self,
        table: Table<'_>,
        given: *const c_char,
        columns: Option<&CStr>,
        label: &CStr,
    ) -> Result<()> {
        let name = match text(given) {
            Some(given) => Name::made_of(given, None, None)?,
            None => Name::made_of(table.name, columns, Some(label))?,
        };
        self.name(
            (sys::RelationRelationId, sys::ClassNameNspIndexId),
            name,
            table.schema,
        )
    }

    fn strong(&mut self, target: Object, mode: Mode) {
        let space = Space::OBJECTS.of(membership::number());
        let lock = Lock::new(space, object(target.class, target.oid), mode);
        self.0.push(lock);
        self.0
            .extend(has_remote_locks(lock).then(|| lock.as_remote_lock()));
    }

    /// Adds the row of an object in its catalog.
    fn row(&mut self, target: Object, usage: Use) -> Result<()> {
        if catalog_locks::may_need(target.class)
            && let Some(rel) = relation::open(target.class, READ)?
        {
            if let Some(tid) = catalog::position(rel, target.oid)? {
                self.0.extend(
                    row_locks::of_catalog_row(rel, tid, usage)?
                        .into_iter()
                        .flatten(),
                );
            }
            relation::close(rel, READ)?;
        }
        Ok(())
    }

    fn new_table(&mut self, create: &sys::CreateStmt) -> Result<()> {
        // SAFETY: the statement names its table.
        let relation = unsafe { &*create.relation };
        let schema = names::relation_creation_schema(relation)?;
        let schema = schema.filter(|schema| !names::is_temporary_schema(*schema));
        let Some((name, schema)) = text(relation.relname).zip(schema) else {
            return Ok(());
        };
        let (table, types) = (
            Table { name, schema },
            (sys::TypeRelationId, sys::TypeNameNspIndexId),
        );
        column_versions::ask_ahead(true);
        self.part(table, relation.relname, None, c"")?;
        self.name(types, Name::made_of(name, None, None)?, schema)?;
        self.name(types, Name::made_of(c"", Some(name), None)?, schema)?;
        nodes(create.tableElts).try_for_each(|element| self.element(table, element, None))
    }

    /// Adds the names for a column, or for a constraint, which may stand at a `column`.
    fn element(
        &mut self,
        table: Table<'_>,
        element: *mut sys::Node,
        column: Option<&CStr>,
    ) -> Result<()> {
        let none = std::ptr::null();
        // SAFETY: a node begins with its tag; each cast is to what the tag says.
        unsafe {
            match element.as_ref().map(|element| element.type_) {
                Some(sys::T_ColumnDef) => {
                    let definition = node::<sys::ColumnDef>(element);
                    let (column, kind) = (text(definition.colname), definition.typeName.as_ref());
                    if kind
                        .is_some_and(|kind| strings(kind.names).all(|n| SERIAL_TYPES.contains(&n)))
                    {
                        self.part(table, none, column, c"seq")?;
                    }
                    nodes(definition.constraints).try_for_each(|c| self.element(table, c, column))
                }
                Some(sys::T_Constraint) => {
                    let constraint = node::<sys::Constraint>(element);
                    let columns = joined(strings(constraint.keys).chain(column));
                    match constraint.contype {
                        _ if !constraint.indexname.is_null() => Ok(()),
                        sys::CONSTR_PRIMARY => self.part(table, constraint.conname, None, c"pkey"),
                        sys::CONSTR_UNIQUE => {
                            self.part(table, constraint.conname, Some(&columns), c"key")
                        }
                        sys::CONSTR_IDENTITY => self.part(table, none, column, c"seq"),
                        _ => Ok(()),
                    }
                }
                _ => Ok(()),
            }
        }
    }

    fn new_index(&mut self, create: &sys::IndexStmt, tables: &[u32]) -> Result<()> {
        // SAFETY: the statement names its table.
        let Some((oid, table)) = Table::existing(unsafe { &*create.relation }, tables)? else {
            return Ok(());
        };
        self.strong(Object::relation(oid), Mode::Share);
        self.row(Object::relation(oid), Use::lock(sys::LockTupleShare))?;
        let columns = nodes(create.indexParams).chain(nodes(create.indexIncludingParams));
        // SAFETY: these lists have the columns of the index.
        let columns = columns.filter_map(|c| text(unsafe { node::<sys::IndexElem>(c) }.name));
        self.part(table, create.idxname, Some(&joined(columns)), c"idx")
    }

    fn altered(&mut self, alter: &sys::AlterTableStmt, tables: &[u32]) -> Result<()> {
        // SAFETY: the statement names its table.
        let Some((oid, table)) = Table::existing(unsafe { &*alter.relation }, tables)? else {
            return Ok(());
        };
        let mode = Mode::of_lock(names::alter_table_lock(alter)?.cast_signed());
        self.strong(Object::relation(oid), mode);
        self.row(Object::relation(oid), Use::Delete)?;
        // SAFETY: the list has the commands of the statement.
        let commands = || nodes(alter.cmds).map(|c| unsafe { node::<sys::AlterTableCmd>(c) });
        if commands().any(|c| [sys::AT_AddColumn, sys::AT_AlterColumnType].contains(&c.subtype)) {
            column_versions::ask_ahead(false);
        }
        for command in commands() {
            if [sys::AT_AddColumn, sys::AT_AddConstraint].contains(&command.subtype) {
                self.element(table, command.def, None)?;
            }
        }
        Ok(())
    }

    /// Adds tables, and all that depends on them. PostgreSQL locks that, too, before it looks
    /// whether it may be dropped.
    fn dropped(&mut self, tables: &[u32]) -> Result<()> {
        let mut left: Vec<Object> = tables
            .iter()
            .rev()
            .map(|oid| Object::relation(*oid))
            .collect();
        let mut seen = BTreeSet::new();
        while let Some(next) = left
            .pop()
            .filter(|_| self.0.len() < bounds::PREFETCH_MAX.get())
        {
            if seen.insert(next) && next.oid >= FIRST_NORMAL_OID {
                self.strong(next, Mode::AccessExclusive);
                self.row(next, Use::Delete)?;
                let whole = catalog::dependents(next)?
                    .into_iter()
                    .filter(|d| d.column == 0);
                left.extend(whole.map(|dependent| dependent.object));
            }
        }
        Ok(())
    }
}
