//! Decides how a statement is replicated, and refuses those that are not, before they change
//! anything.
//!
//! Statements come through `ProcessUtility_hook`. Most of them change the schema, and are captured
//! by what they do (`capture/catalog.rs`). `verdict.rs` names the others.

mod ahead;
mod by_hand;
mod explain;
mod group_commands;
mod in_block;
mod no_effect;
mod nodes;
mod remote_leftovers;
pub mod server_wide;
pub mod stale_reads;
mod targets;
mod verdict;
mod whole_server;

pub use explain::is_explained_only;

use super::{everywhere, index_builds, libraries, maintenance};
use crate::capture::relation::{FIRST_UNPINNED_OID, is_catalog};
use crate::capture::scope::{self, Scope, check_schema_change};
use crate::capture::{schema as captured_schema, transaction};
use crate::commands::{remove_member, set_gcs, set_leader, start_stop};
use crate::member::subscription;
use crate::pg::guard::{PgError, Result, boundary};
use crate::pg::relation::{self, Handle};
use crate::pg::{backend, local, names, query, sys, withheld};
use crate::process::{databases, left, membership};
use crate::worker::locks::locker::{LOCKER, run};
use crate::worker::{column_versions, fragments, group_xid};
use group_commands::{is_option, names_member, sets_gcs};
use no_effect::changes_nothing;
use nodes::{has_option, node, nodes};
use pgr_core::ids::FIRST_NORMAL_OID;
use pgr_core::session::locker::state::Asker;
use pgr_core::shmem::part::Upkeep;
use std::ffi::{CStr, c_char};
use std::sync::atomic::{Ordering, fence};
use targets::changed_tables;
use verdict::Classification::{Allowed, Apart, InSeveral, Local, Refused, Schema, Temporary};
use verdict::verdict;

/// Sets `ProcessUtility_hook`. Runs in the postmaster before any library can set it.
pub fn install() {
    // SAFETY: the process has one thread, and the hook is not set yet. Libraries that are loaded
    // later call the previous hook.
    unsafe { sys::ProcessUtility_hook = Some(process_utility) };
    by_hand::install();
    explain::install();
    stale_reads::install();
}

/// What follows a statement that has ended without an error.
#[derive(Clone, Copy, PartialEq, Eq)]
enum After {
    Nothing,
    /// The statement was maintenance, whose end must be reported.
    Maintenance {
        by_itself: bool,
        outer: Option<Upkeep>,
    },
    /// The statement has opened a scope.
    Schema,
}

/// PostgreSQL may raise an error while it runs the statement. So no Rust value with a destructor
/// may be alive then.
#[allow(clippy::too_many_arguments)] // The hook's signature.
unsafe extern "C" fn process_utility(
    planned: *mut sys::PlannedStmt,
    text: *const c_char,
    read_only_tree: bool,
    context: sys::ProcessUtilityContext,
    parameters: sys::ParamListInfo,
    environment: *mut sys::QueryEnvironment,
    receiver: *mut sys::DestReceiver,
    completion: *mut sys::QueryCompletion,
) {
    // SAFETY: PostgreSQL passes a statement, and its text.
    let (statement, query_text) = unsafe { ((*planned).utilityStmt, CStr::from_ptr(text)) };
    let Some(after) = boundary(|| utility(statement, query_text, context)) else {
        return;
    };
    // SAFETY: all arguments are passed on unchanged.
    unsafe {
        sys::standard_ProcessUtility(
            planned,
            text,
            read_only_tree,
            context,
            parameters,
            environment,
            receiver,
            completion,
        );
    }
    match after {
        After::Nothing => {}
        After::Maintenance { by_itself, outer } => boundary(|| {
            maintenance::end(outer);
            scope::end();
            in_block::keep_lock(statement, by_itself)?;
            match outer {
                None => everywhere::end(!is_concurrent(statement)?),
                Some(_) => Ok(()),
            }
        }),
        After::Schema => boundary(|| {
            run(LOCKER.done(Asker::Schema));
            libraries::check()?;
            if scope::has_query() {
                captured_schema::query_ended()?;
            }
            scope::end();
            group_xid::after_write()
        }),
    }
    boundary(withheld::end_statement);
}

/// Checks a statement. Returns `None` if the statement is already completed.
fn utility(
    statement: *mut sys::Node,
    text: &CStr,
    context: sys::ProcessUtilityContext,
) -> Result<Option<After>> {
    // The transaction must be announced before it reads START's epoch, because START does both in
    // the opposite order.
    fence(Ordering::SeqCst);
    membership::refresh_if_new();
    explain::reset();
    if let Some(database) = is_option(statement, c"allow", c"writes") {
        return start_stop::allow_writes(database).map(|()| None);
    }
    let top_level = context == sys::PROCESS_UTILITY_TOPLEVEL;
    if top_level {
        scope::reset();
    }
    // A session without a majority is read-only, where ALTER DATABASE fails.
    if let Some(database) = is_option(statement, c"stop", c"replication") {
        return start_stop::stop(database, top_level).map(|()| None);
    }
    if let Some(database) = is_option(statement, c"abandon", c"replication") {
        return start_stop::abandon(database, top_level).map(|()| None);
    }
    if let Some((database, number)) = names_member(statement, c"remove", c"member") {
        return remove_member::remove(database, number, top_level).map(|()| None);
    }
    if let Some((database, number)) = names_member(statement, c"set", c"leader") {
        return set_leader::set(database, number, top_level).map(|()| None);
    }
    if let Some((database, values)) = sets_gcs(statement) {
        return set_gcs::set(database, &values, top_level).map(|()| None);
    }
    if whole_server::run(statement, text, top_level)? {
        return Ok(None);
    }
    whole_server::mark_local_drop(statement)?;
    if !membership::enabled() {
        server_wide::begin(statement, context)?;
    }
    // Parts of a statement were checked together with the whole statement.
    if !membership::enabled() || context == sys::PROCESS_UTILITY_SUBCOMMAND {
        return Ok(Some(After::Nothing));
    }
    column_versions::statement_begins();
    if remote_leftovers::run(statement, top_level)? {
        return Ok(None);
    }
    match verdict(statement, context)? {
        Allowed => Ok(Some(After::Nothing)),
        Apart if is_maintenance(statement) => {
            let by_itself = context == sys::PROCESS_UTILITY_TOPLEVEL && !query::in_block();
            let is_everywhere = everywhere::begin()? && !clusters_catalog(statement)?;
            match (is_everywhere, by_itself) {
                (false, false) => in_block::begin(statement)?,
                (false, true) => maintenance::mark_clustered(statement)?,
                (true, _) => {}
            }
            let outer = maintenance::begin(upkeep(statement)?)?;
            scope::begin(Scope::Local);
            Ok(Some(After::Maintenance { by_itself, outer }))
        }
        Apart => {
            scope::begin(Scope::Local);
            Ok(Some(After::Schema))
        }
        Temporary => {
            transaction::local_effect();
            scope::begin(Scope::Open);
            Ok(Some(After::Schema))
        }
        Local => {
            transaction::local_effect();
            scope::begin(Scope::Local);
            Ok(Some(After::Schema))
        }
        // It may yet find work after a wait for a lock. Capture then begins with its first change.
        Schema if changes_nothing(statement)? => {
            scope::begin(scope::current());
            Ok(Some(After::Schema))
        }
        InSeveral if changes_nothing(statement)? => {
            index_builds::open_scope(Scope::Open);
            Ok(Some(After::Schema))
        }
        Schema => {
            check_schema_change()?;
            // SAFETY: a node begins with its tag; the cast is to what the tag says.
            let dropped = unsafe {
                ((*statement).type_ == sys::T_DropSubscriptionStmt)
                    .then(|| node::<sys::DropSubscriptionStmt>(statement))
            };
            if let Some(drop) = dropped
                && context == sys::PROCESS_UTILITY_TOPLEVEL
                && !query::in_block()
            {
                subscription::before_drop(drop)?;
            }
            let tables = changed_tables(statement)?;
            if !tables.is_empty() {
                fragments::before_strong_locks()?;
            }
            drop_leftovers(statement)?;
            // SAFETY: a node begins with its tag.
            let tag = unsafe { (*statement).type_ };
            match tag {
                sys::T_CreateTableAsStmt | sys::T_RefreshMatViewStmt | sys::T_ExplainStmt => {
                    scope::begin_with_query()
                }
                _ => scope::begin(Scope::Schema),
            }
            ahead::ask(statement, &tables)?;
            Ok(Some(After::Schema))
        }
        InSeveral => {
            check_schema_change()?;
            // SAFETY: a node begins with its tag; the cast is to what the tag says.
            let index = unsafe {
                ((*statement).type_ == sys::T_IndexStmt).then(|| node::<sys::IndexStmt>(statement))
            };
            match index {
                Some(index) => index_builds::begin(index.unique, &changed_tables(statement)?)?,
                None => scope::begin_several(),
            }
            Ok(Some(After::Schema))
        }
        Refused(_) if left::has(backend::database()) => Err(left::refused()),
        Refused(hint) => {
            // SAFETY: PostgreSQL passes a statement.
            let name = names::command(unsafe { &*statement })?;
            Err(PgError::new(
                "0A000",
                format!("{name} is not supported in a replicated database"),
            )
            .hint(hint))
        }
    }
}

/// Drops the leftovers of REINDEX CONCURRENTLY that a statement would make indexes of all members:
/// ALTER TABLE creates the indexes of a changed column again, and CREATE INDEX adopts those of
/// partitions.
fn drop_leftovers(statement: *mut sys::Node) -> Result<()> {
    // SAFETY: a node begins with its tag; each cast is to what the tag says.
    let (recreates, adopts) = unsafe {
        let tag = (*statement).type_;
        let has = |wanted: &[sys::AlterTableType]| {
            tag == sys::T_AlterTableStmt
                && nodes(node::<sys::AlterTableStmt>(statement).cmds)
                    .any(|command| wanted.contains(&node::<sys::AlterTableCmd>(command).subtype))
        };
        (
            has(&[sys::AT_AlterColumnType, sys::AT_SetExpression]),
            tag == sys::T_IndexStmt,
        )
    };
    if !recreates && !adopts {
        return Ok(());
    }
    for table in changed_tables(statement)? {
        if recreates || relation::persistence_and_kind(table)?.1 == b'p' {
            let mut tables = relation::inheritors(table)?.into_iter();
            tables.try_for_each(|table| {
                scope::within(Scope::Local, || local::drop_leftovers(table))
            })?;
        }
    }
    Ok(())
}

fn is_maintenance(statement: *mut sys::Node) -> bool {
    // SAFETY: a node begins with its tag.
    let tag = unsafe { (*statement).type_ };
    matches!(
        tag,
        sys::T_VacuumStmt | sys::T_ReindexStmt | sys::T_ClusterStmt
    )
}

/// Such a CLUSTER stays on its member, but all must know which index it uses.
fn clusters_catalog(statement: *mut sys::Node) -> Result<bool> {
    // SAFETY: a node begins with its tag, which is looked at first.
    let name = unsafe {
        ((*statement).type_ == sys::T_ClusterStmt)
            .then(|| node::<sys::ClusterStmt>(statement).relation)
    };
    name.map_or(Ok(false), |name| verdict::is_system(name))
}

fn upkeep(statement: *mut sys::Node) -> Result<Upkeep> {
    // SAFETY: a node begins with its tag, which is looked at first.
    let is_lazy = unsafe {
        (*statement).type_ == sys::T_VacuumStmt
            && !has_option(node::<sys::VacuumStmt>(statement).options, c"full")?
    };
    Ok(if is_lazy {
        Upkeep::Lazy
    } else if is_concurrent(statement)? {
        Upkeep::Concurrent
    } else {
        Upkeep::Exclusive
    })
}

/// REINDEX CONCURRENTLY.
fn is_concurrent(statement: *mut sys::Node) -> Result<bool> {
    // SAFETY: a node begins with its tag, which is looked at first.
    unsafe {
        if (*statement).type_ != sys::T_ReindexStmt {
            return Ok(false);
        }
        has_option(node::<sys::ReindexStmt>(statement).params, c"concurrently")
    }
}

/// Refuses changes of rows that [`by_hand`] does not capture: those of large objects, and of tables
/// that initdb made by SQL. Their rows have no identity.
pub fn catalog(rel: Handle) -> Result<()> {
    let oid = relation::oid(rel);
    // The script of an extension may do so.
    if oid >= FIRST_NORMAL_OID
        || explain::is_explained_only()
        || scope::current() == Scope::Schema
        || oid < FIRST_UNPINNED_OID && is_catalog(oid)
    {
        return Ok(());
    }
    let name = relation::name(rel);
    Err(PgError::new(
        "0A000",
        format!("cannot modify system catalog \"{name}\" in a replicated database"),
    )
    .hint("Use the statement that makes this change."))
}

/// Refuses DROP DATABASE of a replicated database on this member alone.
pub fn database(oid: u32, name: &CStr) -> Result<()> {
    let is_for_all = backend::is_helper() || crate::pg::databases::is_checking();
    if !databases::is_replicated(oid) || is_for_all {
        return Ok(());
    }
    let name = name.to_string_lossy();
    Err(
        PgError::new("55006", format!("database \"{name}\" is replicated")).hint(format!(
            "Run ALTER DATABASE \"{name}\" STOP REPLICATION in it first."
        )),
    )
}
