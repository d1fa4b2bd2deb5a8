//! Captures what goes with the rows of catalogs in a schema change: keys of objects, and steps for
//! files, indexes and locks.

use super::locality::{self, is_known_local};
use super::relation::Relation;
use super::role_names::{self, named_key};
use super::scope::{self, Scope};
use super::transaction::{self, KeyUse, keeps};
use super::{invalidation, server_objects, subscription, table_lock};
use crate::pg::catalog::{self, Row};
use crate::pg::guard::{PgError, Result};
use crate::pg::relation::{self, Handle, Tuple};
use crate::pg::schema::{self, Object};
use crate::pg::settings::{Purpose, Settings};
use crate::pg::{
    backend, group_locks, guess, library, locks, rebuild, replorigin, shmem, sys, tuple,
};
use pgr_core::bounds;
use pgr_core::changeset::LockMode;
use pgr_core::changeset::schema::SchemaStep;
use pgr_core::ids::{FIRST_NORMAL_OID, Gid, Oid};
use pgr_core::session::savepoints::KeyStamp;
use pgr_core::writeset::hash::{KeyHash, What};
use pgr_core::writeset::key::KEY_LOCK_ONLY;
use pgr_core::writeset::table_mode::{
    ACCESS_SHARE, EXCLUSIVE, ROW_EXCLUSIVE, SHARE, SHARE_UPDATE_EXCLUSIVE,
};
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::ffi::{CStr, CString};
use std::mem::ManuallyDrop;

#[derive(Default)]
struct State {
    /// Locks that the changeset already has, by object and mode.
    locks: HashMap<(Object, i32), KeyStamp>,
    /// Roles and tablespaces that the changeset already names.
    server_objects: HashMap<Object, KeyStamp>,
    /// Roles whose names have keys.
    roles: HashMap<u32, KeyStamp>,
    /// Files that the changeset creates.
    created: HashSet<u32>,
    /// Those of them that have the content of another file.
    copies: HashSet<u32>,
    /// Other files that it has named since the last rollback.
    named: HashSet<u32>,
    /// Libraries of new functions, for [`take_libraries`].
    libraries: Vec<CString>,
    /// Settings that it has named since the last rollback.
    settings: Settings,
    /// For [`take_built_ahead`].
    built_ahead: Vec<(u32, Gid)>,
}

thread_local! {
    /// Borrowed only while no PostgreSQL code runs.
    static STATE: ManuallyDrop<RefCell<Option<State>>> =
        const { ManuallyDrop::new(RefCell::new(None)) };
}

fn with<T>(f: impl FnOnce(&mut State) -> T) -> T {
    STATE.with(|state| f(state.borrow_mut().get_or_insert_default()))
}

/// Called when a subtransaction was rolled back.
pub fn subtransaction_aborted() {
    with(|state| {
        state.named.clear();
        state.settings = Settings::default();
    });
    invalidation::forget();
}

/// Called at the end of the transaction.
pub fn transaction_ended() {
    STATE.with(|state| state.borrow_mut().take());
    locality::forget();
}

/// Must be called before a change of the schema is captured. If no statement has announced one, it
/// begins here, with the locks that the transaction has taken so far.
pub(super) fn enter() -> Result<()> {
    if scope::current() != Scope::Open {
        return Ok(());
    }
    scope::check_schema_change()?;
    scope::replace(Scope::Implicit);
    all_locked(|_| true)
}

/// Captures the locks that the transaction holds on relations, in the modes that are `wanted`.
fn all_locked(wanted: fn(&i32) -> bool) -> Result<()> {
    for lock in locks::of_relations()? {
        let object = Object::relation(lock.relation);
        (lock.modes().filter(wanted)).try_for_each(|mode| locked(object, mode))?;
    }
    Ok(())
}

/// Whether a step about this relation is sent. No step may name what only this member has.
fn sends(relation: u32) -> Result<bool> {
    if scope::current() == Scope::Local || locality::is_local(Object::relation(relation))? {
        return Ok(false);
    }
    enter()?;
    Ok(true)
}

fn step(step: SchemaStep<'_>) -> Result<()> {
    transaction::enter()?;
    transaction::changes_schema();
    transaction::append(|b| b.schema(step))
}

/// Weakest lock of a relation that other members must take too.
const STRONG: i32 = ROW_EXCLUSIVE + 1;

/// Captures a lock of a relation or another object, which is held now.
pub fn locked(object: Object, mode: i32) -> Result<()> {
    let is_relation = object.class == sys::RelationRelationId;
    // Numbers of replication origins differ between members.
    if is_relation && object.oid < FIRST_NORMAL_OID || object.class == replorigin::CATALOG {
        return Ok(());
    }
    // Functions of a query may look at any number of tables, and let go of each at once.
    if is_relation && mode == ACCESS_SHARE && scope::has_query() {
        return Ok(());
    }
    if is_known_local(object)
        || with(|state| state.locks.get(&(object, mode)).copied()).is_some_and(keeps)
    {
        return Ok(());
    }
    transaction::enter()?;
    if is_relation {
        table_lock::held(object.oid, mode)?;
    } else {
        let hash = object_key(object);
        let key = |hash, mode| {
            transaction::key(
                object.class,
                hash,
                KeyUse {
                    mode,
                    flags: KEY_LOCK_ONLY,
                },
            )
        };
        if [SHARE_UPDATE_EXCLUSIVE, EXCLUSIVE].contains(&mode) {
            // These conflict with each other, but neither with those who refer to the object, nor
            // with an update of its row, which has the same key.
            key(hash, LockMode::KeyShare)?;
            key(!hash, LockMode::Update)?;
        } else {
            key(hash, object_mode(mode))?;
        }
    }
    let place = transaction::place();
    with(|state| state.locks.insert((object, mode), place));
    // PostgreSQL releases a lock early if its object was renamed or dropped meanwhile, or if it has
    // only looked at a relation. But certification and helpers would still go by the lock, and fail
    // those who came after it.
    let is_kept = mode >= STRONG || is_relation;
    if is_kept && shmem::lock_state().has_group() {
        group_locks::keep(object.class, object.oid, mode)?;
    }
    let weakest = if is_relation {
        STRONG
    } else {
        ACCESS_SHARE + 1
    };
    if mode < weakest {
        return Ok(());
    }
    step(SchemaStep::Lock {
        class: Oid(object.class),
        object: Oid(object.oid),
        mode: mode as u8,
    })
}

/// Captures the weak locks that a statement with a query still has at its end.
pub fn query_ended() -> Result<()> {
    scope::within(Scope::Schema, || all_locked(|mode| *mode == ACCESS_SHARE))
}

/// The key of an object, by its OID.
#[must_use]
pub fn object_key(object: Object) -> u64 {
    KeyHash::new(object.class, What::Object)
        .add(object.oid.into())
        .finish()
}

/// Adds the keys by which changes of the same role, membership or setting conflict, whatever OIDs
/// members have for it.
fn name_row(rel: Handle, row: Tuple, roles: &[Object], mode: LockMode) -> Result<()> {
    let (relation, mut names) = (relation::oid(rel), Vec::new());
    match relation {
        // The columns are `oid` and `rolname`. A role that is being renamed has its old name here,
        // too.
        sys::AuthIdRelationId => {
            let data = tuple::row(row).data;
            let new = data
                .get(4..)
                .and_then(|d| CStr::from_bytes_until_nul(d).ok());
            let oid = data.first_chunk().map_or(0, |b| u32::from_ne_bytes(*b));
            let old = schema::server_object_name(Object {
                class: relation,
                oid,
            })?;
            let mode = if new == old.as_deref() {
                mode
            } else {
                LockMode::Update
            };
            for name in new.into_iter().chain(old.as_deref()) {
                let usage = KeyUse { mode, flags: 0 };
                transaction::key(relation, named_key(relation, [name]), usage)?;
            }
            return Ok(());
        }
        sys::AuthMemRelationId | sys::DbRoleSettingRelationId => {
            for role in roles {
                names.extend(schema::server_object_name(*role)?);
            }
        }
        sys::DatabaseRelationId => {}
        _ => return Ok(()),
    }
    let hash = named_key(relation, names.iter().map(CString::as_c_str));
    let hash = hash ^ u64::from(server_objects::database_number(&Row::of(rel, row)?));
    let (mode, flags) = (LockMode::Update, 0);
    transaction::key(relation, hash, KeyUse { mode, flags })
}

/// PostgreSQL locks objects in these modes only: weakly if it refers to them, and strongly if it
/// drops or changes them. Others are treated as stronger than they are.
const fn object_mode(mode: i32) -> LockMode {
    match mode {
        ..=ROW_EXCLUSIVE => LockMode::KeyShare,
        SHARE_UPDATE_EXCLUSIVE => LockMode::NoKeyUpdate,
        SHARE => LockMode::Share,
        _ => LockMode::Update,
    }
}

const TEMPORARY: u8 = b't';

/// Captures a new file. It has no relation yet.
pub fn file_created(tablespace: u32, file: u32, persistence: u8) -> Result<()> {
    if persistence == TEMPORARY || scope::current() == Scope::Local {
        return Ok(());
    }
    enter()?;
    with(|state| state.created.insert(file));
    let tablespace = match tablespace {
        t if t == backend::tablespace() => 0,
        oid => {
            let class = sys::TableSpaceRelationId;
            name_server_object(Object { class, oid })?;
            oid
        }
    };
    step(SchemaStep::CreateFile {
        file,
        tablespace: Oid(tablespace),
        persistence,
    })
}

/// Captures which file a relation has had so far.
pub(super) fn has_file(relation: u32, file: u32) -> Result<()> {
    with(|state| state.named.insert(file));
    step(SchemaStep::HasFile {
        relation: Oid(relation),
        file,
    })
}

/// Makes sure that other members know which of their files stands for one that a relation gets.
pub(super) fn name_file(tablespace: u32, file: u32) -> Result<()> {
    if file == 0 || with(|state| state.named.contains(&file)) {
        return Ok(());
    }
    match catalog::relation_of_file(tablespace, file)? {
        Some(relation) if sends(relation)? => has_file(relation, file),
        None if with(|state| state.created.contains(&file)) => Ok(()),
        _ => Err(not_expressed(&format!("use file {file} for a relation"))),
    }
}

/// Whether a new file has got the content of the one that it replaces.
pub(super) fn is_copy(file: u32) -> bool {
    with(|state| state.copies.contains(&file))
}

/// Refuses to change the rows of a replicated table past the calls that capture them.
pub fn check_raw_write(rel: Handle) -> Result<()> {
    if relation::form(rel).relpersistence as u8 != b'p' || scope::current() == Scope::Local {
        return Ok(());
    }
    Err(not_expressed(&format!(
        "write the file of table \"{}\" directly",
        relation::name(rel)
    )))
}

fn not_expressed(what: &str) -> PgError {
    PgError::new("0A000", format!("cannot {what} in a replicated database"))
        .detail("Other members could not repeat this.")
        .hint("Use the statement that makes this change.")
}

/// Captures that the file of a relation goes when the transaction commits.
pub fn file_dropped(rel: Handle) -> Result<()> {
    if !sends(relation::oid(rel))? {
        return Ok(());
    }
    with(|state| state.named.insert(relation::file(rel).1));
    step(SchemaStep::DropFile {
        relation: Oid(relation::oid(rel)),
        file: relation::file(rel).1,
    })
}

/// Captures that the new file of a relation got the content of the old one.
pub fn file_copied(rel: Handle, file: u32) -> Result<()> {
    if !sends(relation::oid(rel))? {
        return Ok(());
    }
    with(|state| state.copies.insert(file));
    step(SchemaStep::CopyFile {
        relation: Oid(relation::oid(rel)),
        file,
    })
}

/// Captures that a file stays after all.
pub fn file_kept(file: u32) -> Result<()> {
    if !with(|state| state.named.contains(&file)) {
        return Ok(());
    }
    step(SchemaStep::KeepFile { file })
}

/// Captures that an index is about to be built. Returns whether other members should begin at once,
/// because it takes them some time or may fail there.
pub fn index_built(table: Handle, index: Handle, again: bool) -> Result<bool> {
    if !sends(relation::oid(index))? {
        return Ok(false);
    }
    let pages = rebuild::pages(table)?;
    let runs_foreign_code = schema::has_own_method(index)
        || pages > 0 && (schema::is_computed(index) || !guess::is_inert(index)?);
    // Other members may have rows in a local unlogged table.
    if pages > 0 || runs_foreign_code || schema::is_computed(index) {
        add_settings(relation::oid(index))?;
    }
    step(SchemaStep::BuildIndex {
        table: Oid(relation::oid(table)),
        index: Oid(relation::oid(index)),
        again,
    })?;
    let is_ahead = bounds::INDEX_AHEAD_PAGES.is_exceeded_by(pages as usize) || runs_foreign_code;
    if is_ahead {
        builds_ahead(relation::oid(index));
    }
    Ok(is_ahead)
}

/// Notes that other members build an index before the transaction commits.
pub(super) fn builds_ahead(index: u32) {
    with(|state| state.built_ahead.push((index, transaction::now())));
}

/// Those indexes, each with the GID that this member showed before the others heard of it.
pub fn take_built_ahead() -> Vec<(u32, Gid)> {
    STATE.with(|state| {
        let mut state = state.borrow_mut();
        state
            .as_mut()
            .map_or_else(Vec::new, |state| std::mem::take(&mut state.built_ahead))
    })
}

/// Adds the settings of the session for building an index, or those of a table, as far as the
/// changeset does not have them yet.
pub(super) fn add_settings(relation: u32) -> Result<()> {
    let settings = Settings::of_session(Purpose::Computing(relation))?;
    let sent = with(|state| std::mem::take(&mut state.settings));
    (settings.since(&sent)).try_for_each(|assignment| step(SchemaStep::Setting { assignment }))?;
    with(|state| state.settings = settings);
    Ok(())
}

/// Captures the tuple that the new file of a sequence gets.
pub fn sequence_filled(rel: Handle, row: Tuple) -> Result<()> {
    if !sends(relation::oid(rel))? {
        return Ok(());
    }
    // The columns are `last_value` int8, `log_cnt` int8 and `is_called` bool. None is null.
    let data = tuple::row(row).data;
    let last = data.first_chunk().map_or(0, |b| i64::from_ne_bytes(*b));
    step(SchemaStep::FillSequence {
        sequence: Oid(relation::oid(rel)),
        last,
        called: data.get(16).is_some_and(|called| *called != 0),
    })
}

/// Captures that all rows of a table will have all columns. Here they may have them already, and
/// not on other members.
pub fn missing_cleared(table: u32) -> Result<()> {
    if !sends(table)? {
        return Ok(());
    }
    step(SchemaStep::ClearMissing { table: Oid(table) })
}

/// Called before a row of a catalog is sent. Adds the key of the row's object, and names the roles
/// and tablespaces in the row. Returns false if a step stands for the row. `new` says that the row
/// is inserted, or that this is the new version of a row.
pub(super) fn takes(
    rel: Handle,
    relation: &Relation,
    row: Tuple,
    mode: LockMode,
    new: bool,
) -> Result<bool> {
    if relation.oid == replorigin::CATALOG {
        subscription::origin_changed(rel, row, new)?;
        return Ok(false);
    }
    if let Some(own) = Row::of(rel, row)?.object() {
        transaction::key(own.class, object_key(own), KeyUse { mode, flags: 0 })?;
        // The settings and the comment of a role are deleted when its name is gone.
        if own.class == sys::AuthIdRelationId && !new {
            name_server_object(own)?;
        }
    }
    let roles = server_objects::of_row(rel, row)?;
    roles.iter().copied().try_for_each(name_server_object)?;
    name_row(rel, row, &roles, mode)?;
    if new
        && relation.oid == sys::ProcedureRelationId
        && let Some(name) = library::of_function(rel, row)?
    {
        with(|state| state.libraries.push(name));
    }
    transaction::changes_schema();
    Ok(true)
}

/// Names the roles and tablespaces in the old version of a row, by which other members may find it.
pub(super) fn replaces(rel: Handle, old: Tuple) -> Result<()> {
    let objects = server_objects::of_row(rel, old)?;
    objects.into_iter().try_for_each(name_server_object)
}

/// Returns the libraries of the functions that were created or changed since the last call.
pub fn take_libraries() -> Vec<CString> {
    STATE.with(|state| {
        let mut state = state.borrow_mut();
        state
            .as_mut()
            .map_or_else(Vec::new, |state| std::mem::take(&mut state.libraries))
    })
}

/// Returns the name of a role, and adds its key.
fn refer_to_role(oid: u32) -> Result<Option<CString>> {
    let Some(named) = role_names::hold(oid)? else {
        return Ok(None);
    };
    transaction::enter()?;
    transaction::add_key(named.reference())?;
    with(|state| state.roles.insert(oid, transaction::place()));
    Ok(Some(named.name))
}

/// Adds the keys of all roles in a row that travels with their names, as that of a large object.
pub(super) fn refer_to_roles(rel: Handle, row: Tuple) -> Result<()> {
    for Object { oid, .. } in server_objects::all_of_row(rel, row)? {
        if !with(|state| state.roles.get(&oid).copied()).is_some_and(keeps) {
            refer_to_role(oid)?;
        }
    }
    Ok(())
}

/// Adds the name of a role or tablespace, unless the changeset has it.
fn name_server_object(object: Object) -> Result<()> {
    if with(|state| state.server_objects.get(&object).copied()).is_some_and(keeps) {
        return Ok(());
    }
    let name = match object.class {
        sys::AuthIdRelationId => refer_to_role(object.oid)?,
        // Each member has its own tablespaces, and no changeset renames one.
        _ => schema::server_object_name(object)?,
    };
    let Some(name) = name else {
        return Ok(());
    };
    let (mode, flags) = (LockMode::KeyShare, KEY_LOCK_ONLY);
    transaction::enter()?;
    transaction::key(object.class, object_key(object), KeyUse { mode, flags })?;
    let place = transaction::place();
    step(SchemaStep::ServerObject {
        class: Oid(object.class),
        object: Oid(object.oid),
        name: &name,
    })?;
    with(|state| state.server_objects.insert(object, place));
    Ok(())
}
