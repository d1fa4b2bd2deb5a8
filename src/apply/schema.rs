//! Applies schema changes: rows of catalogs, and steps that concern files, indexes and locks.
//!
//! A schema change is applied when everything before it is visible, and nothing after it begins
//! before it is committed. So its rows are here as the origin saw them.

mod files;
mod local_objects;
mod maintenance;
pub(super) mod state;
mod temporary_schema;
mod unlogged;

use super::applier::Applier;
use super::set_aside::{self, Failed};
use super::{current, postponed};
use crate::capture::catalog::{column, is_statistics};
use crate::capture::relation::FIRST_UNPINNED_OID;
use crate::member::remote_catalogs::{self, ServerObject};
use crate::pg::catalog::{self, Row};
use crate::pg::guard::{Result, internal};
use crate::pg::index::Info;
use crate::pg::relation::{self, Handle, Tuple};
use crate::pg::schema::{self, Object};
use crate::pg::tuple::{check, has_varwidth};
use crate::pg::{heap, library, local, names, rebuild, replorigin, roles, shmem, sys};
use crate::process::launchers;
use crate::worker::inquiry;
use pgr_core::bounds;
use pgr_core::changeset::entry::Update;
use pgr_core::changeset::schema::SchemaStep;
use pgr_core::ids::MemberId;
use pgr_core::row::tuple::TupleBytes;
use pgr_core::shmem::answers::{Answer, Subject};

/// Columns of `pg_index`.
const VALID: usize = column(sys::Anum_pg_index_indisvalid);
const READY: usize = column(sys::Anum_pg_index_indisready);
const PRIMARY: usize = column(sys::Anum_pg_index_indisprimary);
const REPLICA_IDENTITY: usize = column(sys::Anum_pg_index_indisreplident);
/// Column of `pg_attribute`.
const OPTIONS: usize = column(sys::Anum_pg_attribute_attoptions);

fn open_catalog(oid: u32) -> Result<Handle> {
    relation::open(oid, sys::RowExclusiveLock as i32)?
        .ok_or_else(|| internal(format!("catalog {oid} does not exist here")))
}

/// Whether this server may lack rows that others have. Each member has its own statistics, and what
/// belongs to the whole server can be changed from another database.
fn may_differ(catalog: Handle) -> bool {
    relation::form(catalog).relisshared || is_statistics(relation::oid(catalog))
}

/// Whether an object that only this member has can have a unique key of this row.
fn may_collide(catalog: Handle, row: &Row) -> bool {
    row.object().is_some() && !relation::form(catalog).relisshared
}

fn check_found(catalog: u32, found: bool) -> Result<()> {
    if found {
        return Ok(());
    }
    Err(internal(format!(
        "a row of catalog {catalog} that was changed is not here"
    )))
}

impl Applier<'_> {
    /// Prepares for a schema change. Nobody may have tables open whose definition or files change.
    fn begin_schema(&mut self) -> Result<()> {
        if !self.schema.announced {
            return Err(internal(
                "a changeset changes the schema and does not say so",
            ));
        }
        self.tables.replace_files()?;
        for table in self.schema.truncated.drain() {
            catalog::parts(table)?
                .into_iter()
                .try_for_each(local::unpin)?;
        }
        Ok(())
    }

    /// Called before a schema change goes on with rows of a table.
    pub(super) fn before_rows(&mut self) -> Result<()> {
        self.show_written()?;
        self.schema.files.repair_indexes()
    }

    /// Called when all entries of a schema change are applied.
    pub(super) fn finish_schema(&mut self) -> Result<()> {
        self.begin_schema()?;
        self.show_written()?;
        self.schema.files.finish()?;
        self.build_missed()?;
        self.schema.local.finish()
    }

    /// Begins entries about rows of a catalog.
    pub(super) fn catalog(&mut self, oid: u32, fingerprint: u64) -> Result<()> {
        self.begin_schema()?;
        let catalog = open_catalog(oid)?;
        let columns = relation::columns(catalog);
        relation::close(catalog, 0)?;
        if relation::fingerprint(&columns) != fingerprint {
            return Err(internal(format!(
                "the columns of catalog {oid} differ from those at the origin"
            )));
        }
        self.schema.columns = columns.iter().map(|c| c.attr).collect();
        Ok(())
    }

    /// Opens a catalog for one change of a row.
    fn with_catalog<T>(
        &mut self,
        oid: u32,
        change: impl FnOnce(&mut Self, Handle) -> Result<T>,
    ) -> Result<T> {
        // TRUNCATE can come between two rows of one catalog.
        if !self.schema.truncated.is_empty() {
            self.begin_schema()?;
        }
        let memory = self.memory;
        memory.reset();
        memory.within(|| {
            let catalog = open_catalog(oid)?;
            let changed = change(self, catalog)?;
            self.written = true;
            relation::close(catalog, 0)?;
            Ok(changed)
        })
    }

    /// Forms a tuple in the buffer with this number.
    fn form(&mut self, catalog: u32, row: &TupleBytes, buffer: usize) -> Result<Tuple> {
        self.need_buffers(buffer + 1);
        let columns = &self.schema.columns;
        check(columns, row, &mut self.spans)?;
        let varwidth = has_varwidth(columns, &self.spans);
        let buffer = &mut self.buffers[buffer];
        Ok(buffer.form(catalog, row.natts, row.bitmap, row.data, varwidth))
    }

    /// Inserts a row into a catalog.
    pub(super) fn insert_into_catalog(&mut self, oid: u32, row: &TupleBytes) -> Result<()> {
        self.with_catalog(oid, |applier, catalog| {
            if relation::form(catalog).relisshared {
                // The changeset may have deleted a row of this name.
                applier.show_written()?;
            }
            let tuple = applier.form(oid, row, 0)?;
            let row = Row::of(catalog, tuple)?;
            if may_collide(catalog, &row) {
                applier
                    .schema
                    .local
                    .make_room(&catalog::duplicates(catalog, None, tuple)?)?;
            }
            applier.schema.local.before_insert(&row)?;
            if oid == sys::ExtensionRelationId {
                launchers::extension_changes(row.raw_name());
            }
            let file = applier.schema.file_of(&row, &row)?;
            remote_catalogs::insert(catalog, tuple, file, &applier.schema.server_objects)
        })?;
        if oid == sys::IndexRelationId {
            // The index may be a new one that all members build.
            set_aside::leave_work();
        }
        Ok(())
    }

    /// Changes a row of a catalog.
    pub(super) fn update_catalog(&mut self, oid: u32, update: &Update) -> Result<()> {
        self.show_written()?;
        let found = self.with_catalog(oid, |applier, catalog| {
            let identity = applier.form(oid, &update.identity, 0)?;
            let values = applier.form(oid, &update.new, 1)?;
            let changed: Vec<bool> = (0..applier.schema.columns.len())
                .map(|i| update.changed.has(i))
                .collect();
            let row = Row::of(catalog, identity)?;
            if may_collide(catalog, &row) {
                let duplicates = catalog::duplicates(catalog, Some((identity, &changed)), values)?;
                applier.schema.local.make_room(&duplicates)?;
            }
            applier.schema.local.before_update(&row, &changed)?;
            if oid == sys::AttributeRelationId
                && changed[OPTIONS]
                && catalog::has_other_version(catalog, identity, values)?
            {
                let table = row.number(sys::Anum_pg_attribute_attrelid);
                applier.schema.local.before_new_layout(table)?;
            }
            if let Some(object) = row.object().filter(|_| oid == sys::ExtensionRelationId)
                && let Some(extension) = catalog::row(object)?
            {
                launchers::extension_changes(extension.raw_name());
            }
            let file = applier.schema.file_of(&row, &Row::of(catalog, values)?)?;
            let known = &applier.schema.server_objects;
            let found =
                remote_catalogs::update(catalog, identity, (values, &changed), file, known)?;
            Ok(found || may_differ(catalog))
        })?;
        check_found(oid, found)?;
        if oid == sys::IndexRelationId {
            self.index_changed(update)?;
        }
        Ok(())
    }

    /// An index that is to hold the identity of rows must take entries from now on.
    fn index_changed(&mut self, update: &Update) -> Result<()> {
        let is_set = |column: usize| {
            let value = self.spans[column].of(update.new.data);
            update.changed.has(column) && value.is_some_and(|v| v != [0])
        };
        if is_set(VALID) {
            set_aside::leave_work();
        }
        let index = update
            .identity
            .data
            .first_chunk()
            .map_or(0, |oid| u32::from_ne_bytes(*oid));
        if is_set(PRIMARY) || is_set(REPLICA_IDENTITY) {
            self.show_written()?;
            rebuild::build_now(index, false)?;
            local::unpin(index)?;
        } else if is_set(READY) && set_aside::is_unbuilt(index) {
            // A rewrite has built the index at the origin, and could not here.
            self.show_written()?;
            rebuild::set_aside(index)?;
            self.show()?;
        }
        Ok(())
    }

    /// Deletes a row of a catalog.
    pub(super) fn delete_from_catalog(&mut self, oid: u32, identity: &TupleBytes) -> Result<()> {
        self.show_written()?;
        let found = self.with_catalog(oid, |applier, catalog| {
            let identity = applier.form(oid, identity, 0)?;
            let (row, change) = (Row::of(catalog, identity)?, &mut applier.schema);
            // Columns go only with their relation.
            let relation = row.number(sys::Anum_pg_attribute_attrelid);
            if oid == sys::AttributeRelationId && change.dropped.insert(relation) {
                change.local.before_drop(relation)?;
                schema::forget_relation(relation)?;
                postponed::forget_settings(relation)?;
            } else if oid == sys::AuthIdRelationId {
                change
                    .local
                    .before_drop_role(names::server_object_oid(oid, row.raw_name())?)?;
            } else if !relation::form(catalog).relisshared {
                change.local.before_delete(&row)?;
            }
            let found = remote_catalogs::delete(catalog, identity, &change.server_objects)?;
            // The comment of a large object has gone with the entry that dropped the object.
            let is_of_large_object = row.owners().any(|o| o.class == sys::LargeObjectRelationId);
            Ok(found || may_differ(catalog) || is_of_large_object)
        })?;
        check_found(oid, found)
    }

    /// Sets an index aside, to be built in the background with the origin's settings. Returns false
    /// if it holds the identity of rows.
    fn build_later(&self, index: u32) -> Result<bool> {
        if rebuild::set_aside(index)?.is_none() {
            return Ok(false);
        }
        if !self.schema.settings.is_empty() {
            postponed::keep_settings(index, &self.schema.settings)?;
        }
        set_aside::leave_work();
        Ok(true)
    }

    /// Does a step of a schema change.
    pub(super) fn schema_step(&mut self, step: SchemaStep<'_>) -> Result<()> {
        self.begin_schema()?;
        self.show_written()?;
        let memory = self.memory;
        memory.reset();
        memory.within(|| self.do_step(step))?;
        self.show()
    }

    fn do_step(&mut self, step: SchemaStep<'_>) -> Result<()> {
        match step {
            SchemaStep::Lock {
                class,
                object,
                mode,
            } => {
                let (class, oid) = (class.0, object.0);
                schema::lock(Object { class, oid }, mode.into())?;
                if class == sys::RelationRelationId && u32::from(mode) == sys::AccessExclusiveLock {
                    local::drop_leftovers(oid)?;
                }
                Ok(())
            }
            SchemaStep::CreateFile {
                file,
                tablespace,
                persistence,
            } => {
                let tablespace = self.schema.tablespace(tablespace.0);
                self.schema.files.create(file, tablespace, persistence)
            }
            SchemaStep::HasFile { relation, file } => {
                with_open(relation.0, sys::AccessExclusiveLock, |rel| {
                    self.schema.files.name(file, rel);
                    Ok(())
                })
            }
            SchemaStep::DropFile { relation, file } => {
                with_open(relation.0, sys::AccessExclusiveLock, |rel| {
                    self.schema.files.remove(file, rel)
                })
            }
            SchemaStep::KeepFile { file } => self.schema.files.keep(file),
            SchemaStep::CopyFile { relation, file } => {
                with_open(relation.0, sys::AccessExclusiveLock, |rel| {
                    self.schema.files.copy(rel, file)
                })
            }
            SchemaStep::BuildIndex {
                table,
                index,
                again,
            } => with_open(table.0, sys::ShareLock, |table| {
                with_open(index.0, sys::AccessExclusiveLock, |handle| {
                    let is_unbuilt = set_aside::is_unbuilt(index.0);
                    // Nothing would keep writers from adding duplicates meanwhile.
                    let form = relation::index_form(handle);
                    let may_wait = !form.indisunique && !form.indisexclusion;
                    // Only the origin waits for a transaction that is applied ahead of its turn.
                    let holds_up = current::is_placed();
                    if is_unbuilt
                        || !again
                            && may_wait
                            && holds_up
                            && bounds::INDEX_BUILD_PAGES_MAX
                                .is_exceeded_by(rebuild::pages(table)? as usize)
                    {
                        if self.build_later(index.0)? {
                            return Ok(());
                        }
                        if is_unbuilt {
                            let why = format!(
                                "index {index} can't be set aside: it holds the identity of rows, or its name ends in _ccnew or _ccold"
                            );
                            return Err(internal(why));
                        }
                    }
                    let settings = &self.schema.settings;
                    set_aside::watch(Failed::Build(index.0), || {
                        settings.within(|| {
                            let info = heap::as_owner(table, || Info::of(handle))?;
                            schema::build_index(table, handle, info, again)
                        })
                    })
                })
            }),
            SchemaStep::FillSequence {
                sequence,
                last,
                called,
            } => with_open(sequence.0, sys::AccessExclusiveLock, |rel| {
                schema::fill_sequence(rel, last, called)
            }),
            SchemaStep::ClearMissing { table } => {
                with_open(table.0, sys::AccessExclusiveLock, schema::clear_missing)
            }
            SchemaStep::Setting { assignment } => {
                self.schema.settings.add(assignment);
                Ok(())
            }
            SchemaStep::Invalidate { relation } => schema::invalidate(relation.0),
            SchemaStep::InvalidateDecoding { relation } => schema::invalidate_decoding(relation.0),
            SchemaStep::InvalidateCatalog { catalog } => schema::invalidate_catalog(catalog.0),
            SchemaStep::FindLibrary { task, name } => {
                let lack = (!library::exists(name)?)
                    .then(|| ("58P01".into(), "there is no such file".into()));
                inquiry::reply(task, shmem::order().shown(), lack);
                Ok(())
            }
            SchemaStep::AskRows {
                table,
                limit,
                is_binding,
            } => {
                let question = current::get().ok_or_else(|| internal("a question has no GID"))?;
                unlogged::answer(question, table.0, limit, is_binding)
            }
            SchemaStep::HasRows {
                question,
                member,
                rows,
                sum,
            } => {
                inquiry::record(
                    Subject::Question(question),
                    &Answer::new(MemberId(member), question, [rows, sum]),
                );
                Ok(())
            }
            SchemaStep::Answer {
                task,
                member,
                since,
                sqlstate,
                message,
            } => {
                let message = message.to_string_lossy().into_owned();
                let answer = Answer {
                    sqlstate,
                    message,
                    ..Answer::new(MemberId(member), since, [0; 2])
                };
                inquiry::record(inquiry::subject(task, since), &answer);
                Ok(())
            }
            // Nobody waits for the answer any more.
            SchemaStep::IndexWanted { .. } => Ok(()),
            SchemaStep::Replorigin { name, exists: true } => replorigin::create(name),
            SchemaStep::Replorigin {
                name,
                exists: false,
            } => replorigin::remove(name),
            SchemaStep::ServerObject {
                class,
                object,
                name,
            } => {
                roles::forget_cached()?;
                let local = names::server_object_oid(class.0, name)?;
                if local != object.0 {
                    let (class, oid) = (class.0, object.0);
                    let origin = Object { class, oid };
                    (self.schema.server_objects).push(ServerObject { origin, local });
                }
                Ok(())
            }
        }
    }
}

/// Opens a relation of the schema, with a lock that stays until the end of the transaction.
fn with_open(oid: u32, mode: u32, f: impl FnOnce(Handle) -> Result<()>) -> Result<()> {
    let rel = relation::open(oid, mode as i32)?
        .filter(|_| oid >= FIRST_UNPINNED_OID)
        .ok_or_else(|| internal(format!("relation {oid} does not exist here")))?;
    f(rel)?;
    relation::close(rel, 0)
}
