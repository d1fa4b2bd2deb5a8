//! Replaces the catalogs of a new database by those of the provider's database.
//!
//! Both servers have the same release, so most rows are equal, and stay. Other rows are deleted
//! here, and inserted as they are there. Only then do they become visible, all together. Tables are
//! empty at first, and indexes are not built.

use super::stream::Stream;
use crate::capture::catalog::{FILE, keep_replicated};
use crate::capture::relation::FIRST_UNPINNED_OID;
use crate::member::remote_catalogs::{self, ServerObject};
use crate::pg::guard::{PgError, Result, internal};
use crate::pg::heap::Context;
use crate::pg::relation::{self, Handle, Tuple};
use crate::pg::roles::BOOTSTRAP_SUPERUSER;
use crate::pg::schema::{self, File, Object};
use crate::pg::tuple::{self, TupleBuffer, check, has_varwidth};
use crate::pg::{catalog, copy, names, query, sys, transaction};
use pgr_core::row::layout::{Attrs, Span, walk};
use pgr_core::row::tuple::TupleBytes;
use std::collections::{HashMap, HashSet};
use std::ffi::{CStr, CString};
use std::mem::ManuallyDrop;

/// The catalogs of a database. Those that say something about objects of others come last.
const OWN: &str = "SELECT string_agg(oid::text, ' ' ORDER BY oid IN ('pg_depend'::regclass, 'pg_description'::regclass,
        'pg_init_privs'::regclass, 'pg_seclabel'::regclass), oid <> 'pg_class'::regclass, oid)
    FROM pg_class WHERE relkind = 'r' AND oid < 12000 AND NOT relisshared AND oid <> 'pg_largeobject'::regclass";

const TEMPORARY: &str = "SELECT oid FROM pg_namespace WHERE nspname ~ '^pg_(toast_)?temp_'";

/// Files of what initdb has made by SQL, such as the tables of `information_schema`.
const FILES: &str =
    "SELECT string_agg(oid::text, ' ') FROM pg_class WHERE oid >= 12000 AND relfilenode <> 0";

/// A row of the provider.
struct Row {
    natts: u16,
    bitmap: Option<Vec<u8>>,
    data: Vec<u8>,
}

impl Row {
    fn bytes(&self) -> TupleBytes<'_> {
        TupleBytes {
            natts: self.natts,
            bitmap: self.bitmap.as_deref(),
            data: &self.data,
        }
    }

    /// One of the first columns, which are OIDs.
    fn oid(&self, column: usize) -> u32 {
        let bytes = self.data[column * 4..].first_chunk();
        bytes.map_or(0, |bytes| u32::from_ne_bytes(*bytes))
    }

    fn set_oid(&mut self, oid: u32) {
        self.data[..4].copy_from_slice(&oid.to_ne_bytes());
    }
}

struct Copy<'s> {
    stream: &'s Stream,
    memory: &'s Context,
    /// OID of the database at the provider.
    database: u32,
    /// What belongs to the whole server, and has another OID here.
    known: Vec<ServerObject>,
    /// Objects of the provider's sessions.
    temporary: HashSet<Object>,
    /// Where the columns of the last row are.
    spans: Vec<Span>,
    buffers: [TupleBuffer; 2],
}

/// An open catalog.
struct Catalog {
    oid: u32,
    handle: Handle,
    attrs: Attrs,
    /// Whether all members have the same value in a column.
    is_common: Vec<bool>,
}

impl Catalog {
    fn open(oid: u32) -> Result<Catalog> {
        let handle = relation::open(oid, sys::RowExclusiveLock as i32)?
            .ok_or_else(|| internal(format!("catalog {oid} does not exist")))?;
        let attrs: Attrs = relation::columns(handle).iter().map(|c| c.attr).collect();
        let mut is_common = vec![true; attrs.len()];
        if oid == sys::RelationRelationId {
            is_common[FILE] = false;
        }
        keep_replicated(oid, &mut is_common);
        Ok(Catalog {
            oid,
            handle,
            attrs,
            is_common,
        })
    }

    /// What two rows have in common if they are equal.
    fn image(&self, row: &TupleBytes<'_>, spans: &mut Vec<Span>) -> Result<Vec<u8>> {
        walk(
            &self.attrs,
            usize::from(row.natts),
            row.bitmap,
            row.data,
            spans,
        )
        .map_err(|e| internal(format!("row of catalog {}: {e}", self.oid)))?;
        let mut image = Vec::with_capacity(row.data.len() + self.attrs.len());
        let columns = spans.iter().zip(&self.is_common);
        for (span, _) in columns.filter(|(_, is_common)| **is_common) {
            let value = span.of(row.data);
            image.extend_from_slice(&value.map_or(u32::MAX, |v| v.len() as u32).to_le_bytes());
            image.extend_from_slice(value.unwrap_or_default());
        }
        Ok(image)
    }

    fn close(self) -> Result<()> {
        relation::close(self.handle, 0)
    }
}

/// Replaces all catalogs in the current transaction.
pub(super) fn replace(stream: &Stream) -> Result<()> {
    // An error lies in this memory when it is reported.
    let memory = ManuallyDrop::new(Context::scratch(c"pgr catalogs")?);
    let number = |sql: &str| -> Result<Vec<u32>> {
        let rows = stream.0.rows::<1>(sql)?;
        Ok(rows.iter().filter_map(|[oid]| oid.parse().ok()).collect())
    };
    let database = number("SELECT oid FROM pg_database WHERE datname = current_database()")?;
    let class = sys::NamespaceRelationId;
    let temporary = number(TEMPORARY)?
        .into_iter()
        .map(|oid| Object { class, oid });
    let mut copy = Copy {
        stream,
        memory: &memory,
        database: database.first().copied().unwrap_or_default(),
        known: Vec::new(),
        temporary: temporary.collect(),
        spans: Vec::new(),
        buffers: [TupleBuffer::new(), TupleBuffer::new()],
    };
    copy.server_wide()?;
    drop_files()?;
    for oid in numbers(OWN)? {
        copy.own(oid)?;
    }
    for oid in [
        sys::SharedDependRelationId,
        sys::SharedDescriptionRelationId,
        sys::SharedSecLabelRelationId,
    ] {
        copy.shared(oid)?;
    }
    transaction::next_command()?;
    drop(ManuallyDrop::into_inner(memory));
    Ok(())
}

fn numbers(sql: &str) -> Result<Vec<u32>> {
    let all = query::first(sql)?.unwrap_or_default();
    Ok(all.split(' ').filter_map(|oid| oid.parse().ok()).collect())
}

/// Removes the files of relations that will be made anew.
fn drop_files() -> Result<()> {
    for oid in numbers(FILES)? {
        if let Some(rel) = relation::open(oid, sys::AccessExclusiveLock as i32)? {
            schema::drop_file(rel)?;
            relation::close(rel, 0)?;
            schema::forget_relation(oid)?;
        }
    }
    Ok(())
}

impl Copy<'_> {
    fn rows(&self, catalog: u32) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        self.stream.each(catalog, self.memory, |piece| {
            for row in piece {
                let row =
                    row.map_err(|_| PgError::new("XX001", "a member has sent damaged rows"))?;
                rows.push(Row {
                    natts: row.natts,
                    bitmap: row.bitmap.map(<[u8]>::to_vec),
                    data: row.data.to_vec(),
                });
            }
            Ok(())
        })?;
        Ok(rows)
    }

    /// Takes over what belongs to the whole server: roles with their memberships and settings,
    /// privileges for parameters, and the properties of the database. Objects are known by their
    /// names.
    fn server_wide(&mut self) -> Result<()> {
        let class = sys::TableSpaceRelationId;
        let tablespaces = "SELECT oid, spcname FROM pg_tablespace WHERE oid >= 16384";
        for [oid, name] in self.stream.0.rows(tablespaces)? {
            let name = CString::new(name).unwrap_or_default();
            let (oid, local) = (
                oid.parse().unwrap_or_default(),
                names::server_object_oid(class, &name)?,
            );
            self.known.push(ServerObject {
                origin: Object { class, oid },
                local,
            });
        }
        // What depended on the old owner goes with it.
        let owner = format!(
            "SELECT format('ALTER DATABASE %I OWNER TO %I', current_database(), rolname) FROM pg_authid WHERE oid = {BOOTSTRAP_SUPERUSER}"
        );
        let owner = CString::new(query::first(&owner)?.unwrap_or_default()).unwrap_or_default();
        query::system(&owner)?;
        for oid in [
            sys::AuthIdRelationId,
            sys::AuthMemRelationId,
            sys::ParameterAclRelationId,
            sys::DbRoleSettingRelationId,
            sys::DatabaseRelationId,
        ] {
            self.shared(oid)?;
            transaction::next_command()?;
        }
        Ok(())
    }

    /// Whether a row of a shared catalog is about the database, or about what all members have.
    fn concerns(&self, catalog: u32, row: &Row) -> bool {
        let is_database = |class: usize, object: usize| {
            row.oid(class) == sys::DatabaseRelationId && row.oid(object) == self.database
        };
        match catalog {
            sys::AuthIdRelationId => {
                row.oid(0) == BOOTSTRAP_SUPERUSER || row.oid(0) >= FIRST_UNPINNED_OID
            }
            sys::AuthMemRelationId => row.oid(0) >= FIRST_UNPINNED_OID,
            sys::DatabaseRelationId => row.oid(0) == self.database,
            sys::DbRoleSettingRelationId => [0, self.database].contains(&row.oid(0)),
            // The columns are dbid, classid and objid.
            sys::SharedDependRelationId => match row.oid(0) {
                0 => {
                    [sys::AuthMemRelationId, sys::ParameterAclRelationId].contains(&row.oid(1))
                        || is_database(1, 2)
                }
                database => database == self.database,
            },
            // The columns are objoid and classoid.
            sys::SharedDescriptionRelationId | sys::SharedSecLabelRelationId => {
                row.oid(1) == sys::AuthIdRelationId && row.oid(0) >= FIRST_UNPINNED_OID
                    || is_database(1, 0)
            }
            _ => true,
        }
    }

    fn shared(&mut self, oid: u32) -> Result<()> {
        let rows = self.rows(oid)?;
        let catalog = Catalog::open(oid)?;
        let wanted: HashSet<u32> = rows.iter().map(|row| row.oid(0)).collect();
        for mut row in rows {
            if !self.concerns(oid, &row)
                || oid == sys::SharedDependRelationId && self.is_temporary(&catalog, &row)?
            {
                continue;
            }
            match oid {
                sys::AuthIdRelationId => self.rename_role(&catalog, &mut row, &wanted)?,
                sys::AuthMemRelationId | sys::ParameterAclRelationId => {
                    let local = copy::new_oid(catalog.handle)?;
                    self.rename(oid, &mut row, local);
                }
                sys::DatabaseRelationId => {
                    let columns = [
                        sys::Anum_pg_database_datdba,
                        sys::Anum_pg_database_datconnlimit,
                        sys::Anum_pg_database_dathasloginevt,
                        sys::Anum_pg_database_datacl,
                    ];
                    self.update(&catalog, &row, |column| {
                        columns.contains(&(column as u32 + 1))
                    })?;
                    continue;
                }
                _ => {}
            }
            self.insert(&catalog, &row)?;
        }
        catalog.close()
    }

    fn rename(&mut self, class: u32, row: &mut Row, local: u32) {
        let origin = Object {
            class,
            oid: row.oid(0),
        };
        if origin.oid != local {
            self.known.push(ServerObject { origin, local });
            row.set_oid(local);
        }
    }

    /// A role that this server has keeps its OID. A new one gets that of the provider if it is
    /// free, and otherwise none that is `wanted` by another role.
    fn rename_role(
        &mut self,
        catalog: &Catalog,
        row: &mut Row,
        wanted: &HashSet<u32>,
    ) -> Result<()> {
        // The columns are `oid` and `rolname`.
        let name = row.data.get(4..);
        let name = name.and_then(|d| CStr::from_bytes_until_nul(d).ok());
        let (class, oid) = (catalog.oid, row.oid(0));
        let local = match names::server_object_oid(catalog.oid, name.unwrap_or_default())? {
            0 if schema::server_object_name(Object { class, oid })?.is_none() => oid,
            0 => loop {
                let free = copy::new_oid(catalog.handle)?;
                if !wanted.contains(&free) {
                    break free;
                }
            },
            known => known,
        };
        self.rename(catalog.oid, row, local);
        Ok(())
    }

    /// Whether a row belongs to a session of the provider. Then its object does, too.
    fn is_temporary(&mut self, catalog: &Catalog, row: &Row) -> Result<bool> {
        if self.temporary.is_empty() {
            return Ok(false);
        }
        let memory = self.memory;
        memory.reset();
        let tuple = self.buffers[0].form(
            catalog.oid,
            row.natts,
            row.bitmap.as_deref(),
            &row.data,
            true,
        );
        let row = memory.within(|| catalog::Row::of(catalog.handle, tuple))?;
        let found = (row.owners().chain(row.object())).any(|o| self.temporary.contains(&o));
        if found {
            self.temporary.extend(row.object());
        }
        Ok(found)
    }

    /// Replaces the rows of a catalog of this database.
    fn own(&mut self, oid: u32) -> Result<()> {
        let rows = self.rows(oid)?;
        let catalog = Catalog::open(oid)?;
        let mut here: HashMap<Vec<u8>, Vec<Tuple>> = HashMap::new();
        let has_file =
            |relation: u32| oid == sys::RelationRelationId && relation >= FIRST_UNPINNED_OID;
        for tuple in copy::catalog_rows(catalog.handle)? {
            let image = catalog.image(&tuple::row(tuple).bytes(), &mut self.spans)?;
            here.entry(image).or_default().push(tuple);
        }
        let mut new = Vec::new();
        for row in rows {
            if self.is_temporary(&catalog, &row)? {
                continue;
            }
            let image = catalog.image(&row.bytes(), &mut self.spans)?;
            if has_file(row.oid(0)) || here.get_mut(&image).and_then(Vec::pop).is_none() {
                new.push(row);
            }
        }
        for tuple in here.into_values().flatten() {
            let relation = tuple::row(tuple)
                .data
                .first_chunk()
                .map_or(0, |b| u32::from_ne_bytes(*b));
            // Rows about the catalogs themselves are changed, because their files stay.
            if oid != sys::RelationRelationId || has_file(relation) {
                remote_catalogs::delete(catalog.handle, tuple, &[])?;
            }
        }
        for row in new {
            if oid == sys::RelationRelationId && !has_file(row.oid(0)) {
                self.update(&catalog, &row, |column| catalog.is_common[column])?;
            } else {
                self.insert(&catalog, &row)?;
            }
        }
        catalog.close()
    }

    fn form(&mut self, catalog: &Catalog, row: &Row, buffer: usize) -> Result<Tuple> {
        let bytes = row.bytes();
        check(&catalog.attrs, &bytes, &mut self.spans)?;
        let varwidth = has_varwidth(&catalog.attrs, &self.spans);
        Ok(self.buffers[buffer].form(catalog.oid, row.natts, bytes.bitmap, bytes.data, varwidth))
    }

    fn update(
        &mut self,
        catalog: &Catalog,
        row: &Row,
        changes: impl Fn(usize) -> bool,
    ) -> Result<()> {
        let changed: Vec<bool> = (0..catalog.attrs.len()).map(changes).collect();
        let (identity, values) = (self.form(catalog, row, 0)?, self.form(catalog, row, 1)?);
        let (memory, known) = (self.memory, &self.known);
        memory.reset();
        let update = || {
            remote_catalogs::update(
                catalog.handle,
                identity,
                (values, &changed),
                File::default(),
                known,
            )
        };
        memory.within(update).map(drop)
    }

    fn insert(&mut self, catalog: &Catalog, row: &Row) -> Result<()> {
        let tuple = self.form(catalog, row, 0)?;
        let file = if catalog.oid == sys::RelationRelationId {
            self.new_file(row)?
        } else {
            File::default()
        };
        if catalog.oid == sys::IndexRelationId {
            self.settle_index(row);
        }
        let (memory, known) = (self.memory, &self.known);
        memory.reset();
        memory.within(|| remote_catalogs::insert(catalog.handle, tuple, file, known))
    }

    fn column(&self, number: u32) -> Span {
        self.spans[number as usize - 1]
    }

    /// Makes an empty file for the relation that a row of `pg_class` describes, if it has one at
    /// the provider.
    fn new_file(&self, row: &Row) -> Result<File> {
        let number = |column: u32| {
            let bytes = self.column(column).of(&row.data);
            let bytes = bytes.and_then(|b| b.first_chunk());
            bytes.map_or(0, |bytes| u32::from_ne_bytes(*bytes))
        };
        if number(sys::Anum_pg_class_relfilenode) == 0 {
            return Ok(File::default());
        }
        let (class, oid) = (
            sys::TableSpaceRelationId,
            number(sys::Anum_pg_class_reltablespace),
        );
        let origin = Object { class, oid };
        let known = self.known.iter().find(|o| o.origin == origin);
        let persistence = self.column(sys::Anum_pg_class_relpersistence).of(&row.data);
        let persistence = persistence.and_then(|b| b.first().copied()).unwrap_or(b'p');
        schema::create_file(known.map_or(oid, |o| o.local), persistence)
    }

    /// An index that is valid has no rows here that it must not show to older transactions.
    fn settle_index(&mut self, row: &Row) {
        let is_valid = self.column(sys::Anum_pg_index_indisvalid).of(&row.data) == Some(&[1]);
        let flag = self.column(sys::Anum_pg_index_indcheckxmin);
        if is_valid && let Some([flag]) = flag.of_mut(self.buffers[0].data_mut()) {
            *flag = 0;
        }
    }
}
