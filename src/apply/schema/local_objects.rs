//! What a schema change of another member does to objects that only this member has.
//!
//! The origin could not know them, and its change has passed. So they give way: statistics and
//! leftovers of REINDEX CONCURRENTLY are dropped, and so are the temporary objects of a session,
//! which is ended. Each check comes before the change of the row, while the object can still be
//! opened.

use super::temporary_schema;
use crate::capture::catalog::column;
use crate::capture::locality::{self, Locality};
use crate::pg::catalog::{self, Dependent, Row};
use crate::pg::guard::Result;
use crate::pg::schema::Object;
use crate::pg::{backend, elog, local, relation, sys, transaction, victim};
use std::collections::{BTreeSet, HashSet};

/// OIDs of `pg_cast` and `pg_operator`.
const CASTS: u32 = 2605;
const OPERATORS: u32 = 2617;

/// The objects of this member that one schema change has met.
#[derive(Default)]
pub(super) struct LocalObjects {
    /// Temporary schemas that were emptied.
    sessions: BTreeSet<u32>,
    /// Relations that have no temporary children: they are new, or have lost them.
    childless: HashSet<u32>,
    /// Relations whose rows no temporary object holds any more.
    unheld: HashSet<u32>,
}

/// What must go of the objects that use a type.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holders {
    /// Relations that store its values.
    Relations,
    /// Also all that may have a value of it in an expression.
    All,
}

impl LocalObjects {
    /// Drops what has the name or the OID that a row is about to get.
    pub fn make_room(&mut self, duplicates: &[Row]) -> Result<()> {
        let mut objects = duplicates.iter().filter_map(Row::object);
        objects.try_for_each(|object| {
            if object.class != sys::NamespaceRelationId || !locality::is_local(object)? {
                return self.evict(object);
            }
            // The schemas that `finish` needs may be about to go.
            self.finish()?;
            self.sessions.clear();
            locality::forget();
            temporary_schema::remove(object.oid)
        })
    }

    /// Called before a row is inserted.
    pub fn before_insert(&mut self, row: &Row) -> Result<()> {
        match row.catalog() {
            sys::RelationRelationId => {
                self.childless.insert(row.number(sys::Anum_pg_class_oid));
                Ok(())
            }
            // A row type comes before its relation, and would be dropped with a local relation of
            // that OID.
            sys::TypeRelationId => {
                self.evict(Object::relation(row.number(sys::Anum_pg_type_typrelid)))
            }
            sys::AttributeRelationId => {
                self.evict_children(row.number(sys::Anum_pg_attribute_attrelid))
            }
            sys::ConstraintRelationId => {
                self.constrain(row, row.is_set(sys::Anum_pg_constraint_convalidated))
            }
            _ => Ok(()),
        }
    }

    /// Called before the marked columns of the row with this identity change.
    pub fn before_update(&mut self, identity: &Row, changed: &[bool]) -> Result<()> {
        let any = |columns: &[u32]| columns.iter().any(|number| changed[column(*number)]);
        match (identity.catalog(), identity.object()) {
            (sys::AttributeRelationId, _) => {
                let table = identity.number(sys::Anum_pg_attribute_attrelid);
                let number = identity.number(sys::Anum_pg_attribute_attnum);
                // DROP COLUMN clears the type.
                let loses_type = any(&[
                    sys::Anum_pg_attribute_atttypid,
                    sys::Anum_pg_attribute_atttypmod,
                    sys::Anum_pg_attribute_attcollation,
                ]);
                if loses_type
                    || any(&[
                        sys::Anum_pg_attribute_attname,
                        sys::Anum_pg_attribute_attgenerated,
                    ])
                {
                    self.evict_children(table)?;
                }
                if !loses_type {
                    return Ok(());
                }
                local::drop_statistics(table, number)?;
                self.evict_dependents(Object::relation(table), |d| d.referenced_column == number)?;
                // Stored values of the row type stay readable without a dropped column.
                if any(&[sys::Anum_pg_attribute_attisdropped]) {
                    return Ok(());
                }
                self.before_new_layout(table)
            }
            (sys::RelationRelationId, Some(table)) if any(&[sys::Anum_pg_class_relispartition]) => {
                self.evict_children(table.oid)
            }
            (sys::ConstraintRelationId, Some(constraint))
                if any(&[sys::Anum_pg_constraint_convalidated]) =>
            {
                catalog::row(constraint)?.map_or(Ok(()), |row| self.constrain(&row, true))
            }
            _ => Ok(()),
        }
    }

    /// Called before existing values of a relation's row type become unreadable: a column gets
    /// another type or another version. It gets the latter even if its type stays.
    pub fn before_new_layout(&mut self, relation: u32) -> Result<()> {
        if !self.unheld.insert(relation) {
            return Ok(());
        }
        self.evict_children(relation)?;
        self.evict_holders(row_type(relation)?, Holders::All)
    }

    /// Called before the row with this identity is deleted. For relations, see
    /// [`Self::before_drop`].
    pub fn before_delete(&mut self, identity: &Row) -> Result<()> {
        if identity.catalog() == sys::IndexRelationId {
            // DROP INDEX CONCURRENTLY takes no lock that would have removed the copies of the
            // index.
            return drop_leftovers_beside(identity.number(sys::Anum_pg_index_indexrelid));
        }
        let Some(object) = identity.object() else {
            return Ok(());
        };
        if object.class == sys::StatisticExtRelationId {
            local::drop_extended_statistics(object.oid)?;
        }
        self.evict_dependents(object, |_| true)
    }

    /// Called before the first column of a dropped relation goes.
    pub fn before_drop(&mut self, relation: u32) -> Result<()> {
        local::drop_statistics(relation, 0)?;
        self.evict_dependents(Object::relation(relation), |_| true)
    }

    /// Called before a role is dropped, with its OID on this server.
    pub fn before_drop_role(&mut self, role: u32) -> Result<()> {
        let (index, keys) = (
            sys::SharedDependReferenceIndexId,
            [sys::AuthIdRelationId, role],
        );
        for row in catalog::rows(sys::SharedDependRelationId, index, &keys)? {
            if row.number(sys::Anum_pg_shdepend_dbid) == backend::database() {
                row.owners().try_for_each(|object| self.evict(object))?;
            }
        }
        Ok(())
    }

    /// Ends the sessions that have lost their objects, just before the commit. Their buffers have
    /// no files then, and their statements would find permanent tables of the same names.
    pub fn finish(&self) -> Result<()> {
        for schema in &self.sessions {
            if let Some(pid) = local::session(*schema)? {
                let message = format!(
                    "terminating process {pid}, because its temporary objects are in the way of a schema change of another member"
                );
                elog::log(sys::LOG, &message);
                victim::terminate(pid);
            }
        }
        Ok(())
    }

    /// Evicts the temporary tables whose rows would escape a constraint.
    fn constrain(&mut self, constraint: &Row, is_valid: bool) -> Result<()> {
        let domain = constraint.number(sys::Anum_pg_constraint_contypid);
        let is_inherited = matches!(
            constraint.letter(sys::Anum_pg_constraint_contype),
            b'c' | b'n'
        ) && !constraint.is_set(sys::Anum_pg_constraint_connoinherit);
        match domain {
            0 if is_inherited => {
                self.evict_children(constraint.number(sys::Anum_pg_constraint_conrelid))
            }
            1.. if is_valid => self.evict_holders(of_type(domain), Holders::Relations),
            _ => Ok(()),
        }
    }

    /// Evicts the temporary tables that take their columns from a relation, by INHERITS or OF.
    fn evict_children(&mut self, relation: u32) -> Result<()> {
        if !self.childless.insert(relation) {
            return Ok(());
        }
        let is_whole = |d: &Dependent| d.object.class == sys::RelationRelationId && d.column == 0;
        self.evict_dependents(Object::relation(relation), is_whole)?;
        // An index or a partition key depends on the type of its expression in the same way.
        let of = row_type(relation)?;
        let is_typed = |row: Row| row.number(sys::Anum_pg_class_reloftype) == of.oid;
        for Dependent { object, .. } in catalog::dependents(of)?.into_iter().filter(is_whole) {
            if catalog::row(object)?.is_some_and(is_typed) {
                self.evict(object)?;
            }
        }
        Ok(())
    }

    /// Evicts the objects that hold values of a type, however deep in arrays, domains, ranges and
    /// rows. The origin has searched its own in the same way, by
    /// find_composite_type_dependencies().
    fn evict_holders(&mut self, stored: Object, holders: Holders) -> Result<()> {
        let (mut types, mut seen) = (vec![stored], HashSet::new());
        while let Some(next) = types.pop() {
            if !seen.insert(next) {
                continue;
            }
            for Dependent { object, .. } in catalog::dependents(next)? {
                let holds = if object.class == sys::RelationRelationId {
                    types.push(row_type(object.oid)?);
                    !matches!(relation::persistence_and_kind(object.oid)?.1, b'v' | b'c')
                } else {
                    types.extend(Some(object).filter(|o| o.class == sys::TypeRelationId));
                    holders == Holders::All && may_have_constants(object)?
                };
                if holds {
                    self.evict(object)?;
                }
            }
        }
        Ok(())
    }

    fn evict_dependents(
        &mut self,
        on: Object,
        is_affected: impl Fn(&Dependent) -> bool,
    ) -> Result<()> {
        let mut affected = catalog::dependents(on)?.into_iter().filter(is_affected);
        affected.try_for_each(|dependent| self.evict(dependent.object))
    }

    /// Drops an object if only this member has it.
    fn evict(&mut self, object: Object) -> Result<()> {
        let locality = locality::of_object(object)?;
        if locality != Locality::Group {
            transaction::next_command()?;
            // The OID may be about to name an object of the origin.
            locality::forget();
        }
        match locality {
            Locality::Group => Ok(()),
            Locality::Leftover(index) => drop_leftovers_beside(index),
            Locality::Session(schema) => {
                self.sessions.insert(schema);
                local::drop_temporary(schema)
            }
        }
    }
}

/// False only of objects that are known to store no expression.
fn may_have_constants(object: Object) -> Result<bool> {
    let expressions: &[u32] = match object.class {
        CASTS | OPERATORS => return Ok(false),
        sys::TypeRelationId => &[sys::Anum_pg_type_typdefaultbin],
        sys::ProcedureRelationId => &[
            sys::Anum_pg_proc_proargdefaults,
            sys::Anum_pg_proc_prosqlbody,
        ],
        _ => return Ok(true),
    };
    let has_any = |row: Row| expressions.iter().any(|column| row.is_set(*column));
    Ok(catalog::row(object)?.is_some_and(has_any))
}

fn of_type(oid: u32) -> Object {
    let class = sys::TypeRelationId;
    Object { class, oid }
}

/// The type of a relation's rows. Its OID is 0 if there is none.
fn row_type(relation: u32) -> Result<Object> {
    let row = catalog::row(Object::relation(relation))?;
    Ok(of_type(
        row.map_or(0, |row| row.number(sys::Anum_pg_class_reltype)),
    ))
}

/// Drops the leftovers on the table of an index.
fn drop_leftovers_beside(oid: u32) -> Result<()> {
    let class = sys::IndexRelationId;
    let row = catalog::row(Object { class, oid })?;
    row.map_or(Ok(()), |row| {
        local::drop_leftovers(row.number(sys::Anum_pg_index_indrelid))
    })
}
