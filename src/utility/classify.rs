//! Decides how a statement is replicated, and refuses those that are not, before they change anything.
//!
//! Statements come through `ProcessUtility_hook`. Most of them change the schema, and are captured by
//! what they do (`capture/catalog.rs`). [`verdict`] names the others.

mod by_hand;
mod explain;
mod in_block;
pub mod server_wide;

pub use explain::is_explained_only;

use super::{index_builds, libraries, maintenance, reindex};
use crate::capture::relation::{FIRST_NORMAL_OID, FIRST_UNPINNED_OID, is_catalog};
use crate::capture::scope::{self, Scope, check_schema_change};
use crate::capture::transaction;
use crate::commands::start_stop;
use crate::commands::{remove_member, set_gcs, set_leader};
use crate::coordinator::message::feature;
use crate::coordinator::swap::plan::Value;
use crate::member::subscription;
use crate::pg::guard::{self, PgError, Result, boundary};
use crate::pg::relation::Handle;
use crate::pg::{backend, extensions, local, query, relation, shmem, sys};
use crate::process::left;
use crate::process::membership;
use crate::worker::{consistency, fairness};
use std::ffi::{CStr, c_char, c_int};
use std::sync::atomic::{Ordering, fence};

type Edata = *mut *mut sys::ErrorData;

unsafe extern "C" {
    fn pgr_shim_persistence(
        relation: *const sys::RangeVar,
        out: *mut c_char,
        edata: Edata,
    ) -> c_int;
    fn pgr_shim_named_relation(
        relation: *const sys::RangeVar,
        out: *mut u32,
        edata: Edata,
    ) -> c_int;
    fn pgr_shim_object_persistence(
        kind: u32,
        object: *mut sys::Node,
        out: *mut c_char,
        edata: Edata,
    ) -> c_int;
    fn pgr_shim_new_persistence(names: *const sys::List, out: *mut c_char, edata: Edata) -> c_int;
    fn pgr_shim_changes_nothing(statement: *mut sys::Node, out: *mut bool, edata: Edata) -> c_int;
    fn pgr_shim_names_other_database(
        statement: *mut sys::Node,
        out: *mut bool,
        edata: Edata,
    ) -> c_int;
    fn pgr_shim_command_name(
        statement: *mut sys::Node,
        out: *mut *const c_char,
        edata: Edata,
    ) -> c_int;
    fn pgr_shim_changed_tables(
        statement: *mut sys::Node,
        out: *mut *mut sys::List,
        edata: Edata,
    ) -> c_int;
    fn pgr_shim_list_length(list: *const sys::List) -> c_int;
    fn pgr_shim_list_nth(list: *const sys::List, n: c_int) -> *mut sys::Node;
}

const TEMPORARY: c_char = b't' as c_char;
const PERMANENT: c_char = b'p' as c_char;

const COPY_HINT: &str = "Use INSERT to change a system catalog.";

/// Sets `ProcessUtility_hook`. Runs in the postmaster before any library can set it.
pub fn install() {
    // SAFETY: the process has one thread, and the hook is not set yet. Libraries that are loaded
    // later call the previous hook.
    unsafe { sys::ProcessUtility_hook = Some(process_utility) };
    by_hand::install();
    explain::install();
}

/// What follows a statement that has ended without an error.
#[derive(Clone, Copy, PartialEq, Eq)]
enum After {
    Nothing,
    /// The statement was maintenance, whose end must be reported.
    Maintenance {
        by_itself: bool,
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
    // SAFETY: PostgreSQL passes a statement.
    let statement = unsafe { (*planned).utilityStmt };
    let Some(after) = boundary(|| utility(statement, context)) else {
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
        After::Maintenance { by_itself } => boundary(|| {
            maintenance::end();
            scope::end();
            in_block::keep_lock(statement, by_itself)?;
            reindex::end(by_itself, !is_concurrent(statement)?)
        }),
        After::Schema => boundary(|| {
            libraries::check()?;
            scope::end();
            Ok(())
        }),
    }
}

/// Checks a statement. Returns `None` if the statement is already completed.
fn utility(
    statement: *mut sys::Node,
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
    if !membership::enabled() {
        server_wide::begin(statement, context)?;
    }
    // Parts of a statement were checked together with the whole statement.
    if !membership::enabled() || context == sys::PROCESS_UTILITY_SUBCOMMAND {
        return Ok(Some(After::Nothing));
    }
    match verdict(statement, context)? {
        Allowed => Ok(Some(After::Nothing)),
        Apart if is_maintenance(statement) => {
            let by_itself = context == sys::PROCESS_UTILITY_TOPLEVEL && !query::in_block();
            if !by_itself {
                in_block::begin(statement)?;
            } else if scope::all_have(feature::SCHEMA_CHANGES) {
                maintenance::mark_clustered(statement)?;
            }
            if is_vacuum(statement) {
                // Commits do not wait for WAL. But VACUUM marks only rows as visible to all whose
                // commit is in WAL on disk.
                start_stop::flush_all_wal()?;
            }
            reindex::begin()?;
            maintenance::begin()?;
            scope::begin(Scope::Local);
            Ok(Some(After::Maintenance { by_itself }))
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
        Schema | InSeveral | Refused(_) if changes_nothing(statement)? => Ok(Some(After::Nothing)),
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
            fairness::expect(&changed_tables(statement)?);
            // See LOCK TABLE in `verdict`.
            if fairness::wants() {
                consistency::before_snapshot()?;
            }
            drop_leftovers(statement)?;
            scope::begin(Scope::Schema);
            Ok(Some(After::Schema))
        }
        InSeveral => {
            check_schema_change()?;
            // SAFETY: a node begins with its tag; the cast is to what the tag says.
            let index = unsafe {
                ((*statement).type_ == sys::T_IndexStmt).then(|| node::<sys::IndexStmt>(statement))
            };
            match index {
                Some(index) => index_builds::begin(index.unique)?,
                None => scope::begin_several(),
            }
            Ok(Some(After::Schema))
        }
        Verdict::Refused(_) if left::database() == backend::database() => Err(left::refused()),
        Verdict::Refused(hint) => {
            // SAFETY: the answer is a constant C string.
            let name = guard::call(std::ptr::null(), |out, e| unsafe {
                pgr_shim_command_name(statement, out, e)
            })?;
            // SAFETY: see above.
            let name = unsafe { CStr::from_ptr(name) }.to_string_lossy();
            Err(PgError::new(
                "0A000",
                format!("{name} is not supported in a replicated database"),
            )
            .hint(hint))
        }
    }
}

/// Drops the leftovers of REINDEX CONCURRENTLY that a statement would make indexes of all members: ALTER
/// TABLE creates the indexes of a changed column again, and CREATE INDEX adopts those of partitions.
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

/// An ALTER DATABASE, unless it is START REPLICATION.
fn altered_database<'a>(statement: *mut sys::Node) -> Option<&'a sys::AlterDatabaseStmt> {
    // SAFETY: a node begins with its tag; the casts are to what the tags say.
    unsafe {
        if (*statement).type_ != sys::T_AlterDatabaseStmt {
            return None;
        }
        let alter = node::<sys::AlterDatabaseStmt>(statement);
        let option = node::<sys::DefElem>(nodes(alter.options).next()?);
        option.defnamespace.is_null().then_some(alter)
    }
}

/// Whether an option of ALTER DATABASE is this word, followed by the other one.
fn reads(option: *mut sys::Node, first: &CStr, second: &CStr) -> bool {
    // SAFETY: an option has a name. A node begins with its tag; the cast is to what the tag says.
    unsafe {
        let option = node::<sys::DefElem>(option);
        let value = option.arg;
        CStr::from_ptr(option.defname) == first
            && !value.is_null()
            && (*value).type_ == sys::T_String
            && CStr::from_ptr(node::<sys::String>(value).sval) == second
    }
}

/// Returns the database of an ALTER DATABASE with these two words, such as ALLOW WRITES. PostgreSQL
/// parses them as an option with a value.
fn is_option<'a>(statement: *mut sys::Node, first: &CStr, second: &CStr) -> Option<&'a CStr> {
    let alter = altered_database(statement)?;
    let option = nodes(alter.options).next()?;
    // SAFETY: the statement names a database.
    reads(option, first, second).then(|| unsafe { CStr::from_ptr(alter.dbname) })
}

/// Returns the database and the values of ALTER DATABASE ... SET REPLICATION GCS. The grammar makes options of them: each
/// value, and behind it its member if it has one.
fn sets_gcs<'a>(statement: *mut sys::Node) -> Option<(&'a CStr, Vec<Value>)> {
    let database = is_option(statement, c"replication", c"gcs")?;
    let mut values: Vec<Value> = Vec::new();
    for option in nodes(altered_database(statement)?.options).skip(1) {
        // SAFETY: see `reads`.
        unsafe {
            let arg = node::<sys::DefElem>(option).arg;
            match arg.as_ref()?.type_ {
                sys::T_String => {
                    let value = CStr::from_ptr(node::<sys::String>(arg).sval);
                    values.push((value.to_string_lossy().into_owned(), None));
                }
                sys::T_Integer => values.last_mut()?.1 = Some(node::<sys::Integer>(arg).ival),
                _ => return None,
            }
        }
    }
    Some((database, values))
}

/// Returns the database and the number of ALTER DATABASE ... REMOVE MEMBER NUMBER n or SET LEADER NUMBER n,
/// which are parsed as two options.
fn names_member<'a>(
    statement: *mut sys::Node,
    verb: &CStr,
    noun: &CStr,
) -> Option<(&'a CStr, i32)> {
    let alter = altered_database(statement)?;
    let mut options = nodes(alter.options);
    if !reads(options.next()?, verb, noun) {
        return None;
    }
    // SAFETY: see `reads`; the statement names a database.
    unsafe {
        let option = node::<sys::DefElem>(options.next()?);
        let is_number = CStr::from_ptr(option.defname) == c"number"
            && !option.arg.is_null()
            && (*option.arg).type_ == sys::T_Integer
            && options.next().is_none();
        let number = || node::<sys::Integer>(option.arg).ival;
        is_number.then(|| (CStr::from_ptr(alter.dbname), number()))
    }
}

/// Whether the statement has no effect, such as `IF NOT EXISTS` for an existing object. PostgreSQL
/// then reports this itself.
fn changes_nothing(statement: *mut sys::Node) -> Result<bool> {
    // SAFETY: a statement, as the parser made it.
    guard::call(false, |out, e| unsafe {
        pgr_shim_changes_nothing(statement, out, e)
    })
}

/// Tables that exist and on which the statement takes a strong lock.
fn changed_tables(statement: *mut sys::Node) -> Result<Vec<u32>> {
    // SAFETY: a statement, as the parser made it; the answer is a list of OIDs.
    unsafe {
        let list = guard::call(std::ptr::null_mut(), |out, e| {
            pgr_shim_changed_tables(statement, out, e)
        })?;
        Ok(relation::oids(list))
    }
}

fn is_maintenance(statement: *mut sys::Node) -> bool {
    // SAFETY: a node begins with its tag.
    let tag = unsafe { (*statement).type_ };
    matches!(
        tag,
        sys::T_VacuumStmt | sys::T_ReindexStmt | sys::T_ClusterStmt
    )
}

/// REINDEX CONCURRENTLY.
fn is_concurrent(statement: *mut sys::Node) -> Result<bool> {
    // SAFETY: a node begins with its tag, which is looked at first.
    unsafe {
        if (*statement).type_ != sys::T_ReindexStmt {
            return Ok(false);
        }
        explain::has_option(node::<sys::ReindexStmt>(statement).params, c"concurrently")
    }
}

/// VACUUM, but not ANALYZE.
fn is_vacuum(statement: *mut sys::Node) -> bool {
    // SAFETY: a node begins with its tag, which is looked at first.
    unsafe {
        (*statement).type_ == sys::T_VacuumStmt && node::<sys::VacuumStmt>(statement).is_vacuumcmd
    }
}

enum Verdict {
    /// The statement needs no scope of its own. Statements that it runs are checked by themselves.
    Allowed,
    /// What the statement does to catalogs belongs to this server, or is replicated in another way.
    Apart,
    /// Likewise, but a changeset can't contain all its effects. So a replay by a helper loses some of
    /// them.
    Local,
    /// The statement names only objects of this session or this member. What it does to others is captured.
    Temporary,
    /// The statement changes the schema.
    Schema,
    /// Likewise, in several transactions.
    InSeveral,
    Refused(&'static str),
}

use Verdict::{Allowed, Apart, InSeveral, Local, Refused, Schema, Temporary};

/// Casts a node to the statement type of its tag.
///
/// # Safety
/// The tag must be that of `T`.
unsafe fn node<'a, T>(statement: *mut sys::Node) -> &'a T {
    // SAFETY: by the caller; nodes live at least as long as the statement runs.
    unsafe { &*statement.cast::<T>() }
}

fn verdict(statement: *mut sys::Node, context: sys::ProcessUtilityContext) -> Result<Verdict> {
    // SAFETY: a node begins with its tag; below, each cast is to what the tag says.
    unsafe {
        Ok(match (*statement).type_ {
            sys::T_TransactionStmt => Allowed,
            sys::T_VariableSetStmt if sets_role(node(statement)) => {
                consistency::before_statement_without_snapshot()?;
                Allowed
            }
            sys::T_PlannedStmt
            | sys::T_ClosePortalStmt
            | sys::T_FetchStmt
            | sys::T_DoStmt
            | sys::T_CallStmt
            | sys::T_PrepareStmt
            | sys::T_ExecuteStmt
            | sys::T_DeallocateStmt
            | sys::T_VariableShowStmt
            | sys::T_LoadStmt
            | sys::T_CheckPointStmt
            | sys::T_AlterSystemStmt
            // The effects of these statements on the session are checked at the end of the
            // transaction.
            | sys::T_VariableSetStmt
            | sys::T_DeclareCursorStmt
            // The session listens even if a helper commits the transaction.
            | sys::T_ListenStmt
            | sys::T_UnlistenStmt
            | sys::T_NotifyStmt => Allowed,
            sys::T_CopyStmt => {
                let copy = node::<sys::CopyStmt>(statement);
                if copy.is_from && is_system(copy.relation)? {
                    Refused(COPY_HINT)
                } else {
                    Allowed
                }
            }
            sys::T_VacuumStmt | sys::T_ReindexStmt | sys::T_ClusterStmt => Apart,
            sys::T_AlterDatabaseStmt if is_membership(node(statement)) => Allowed,
            sys::T_AlterDatabaseStmt
            | sys::T_AlterDatabaseSetStmt
            | sys::T_AlterDatabaseRefreshCollStmt
            | sys::T_AlterRoleSetStmt
            | sys::T_SecLabelStmt => on_database(statement)?,
            // GRANT may name several. Only rows about this one are captured.
            sys::T_GrantStmt
                if node::<sys::GrantStmt>(statement).objtype == sys::OBJECT_DATABASE =>
            {
                transaction::local_effect();
                Schema
            }
            _ if object_type(statement) == Some(sys::OBJECT_DATABASE) => on_database(statement)?,
            sys::T_DiscardStmt => Temporary,
            sys::T_ExplainStmt => explained(node(statement), context)?,
            sys::T_ConstraintsSetStmt => {
                if !node::<sys::ConstraintsSetStmt>(statement).constraints.is_null() {
                    consistency::before_statement_without_snapshot()?;
                }
                Allowed
            }
            sys::T_LockStmt | sys::T_TruncateStmt => {
                if extensions::is_repack_session() {
                    fairness::expect(&changed_tables(statement)?);
                }
                // The lock would block transactions that are ordered before the reservation. So the
                // reservation comes first, even if the transaction has a snapshot.
                if fairness::wants() {
                    consistency::before_snapshot()?;
                } else {
                    consistency::before_statement_without_snapshot()?;
                }
                Allowed
            }
            sys::T_CreateStmt => on_new(node::<sys::CreateStmt>(statement).relation)?,
            sys::T_CreateSeqStmt => on_new(node::<sys::CreateSeqStmt>(statement).sequence)?,
            sys::T_ViewStmt => on_new(node::<sys::ViewStmt>(statement).view)?,
            sys::T_CreateTableAsStmt => {
                let create = node::<sys::CreateTableAsStmt>(statement);
                on_new((*create.into).rel)?
            }
            sys::T_CompositeTypeStmt => on_new(node::<sys::CompositeTypeStmt>(statement).typevar)?,
            sys::T_CreateFunctionStmt => {
                on_new_name(node::<sys::CreateFunctionStmt>(statement).funcname)?
            }
            sys::T_CreateEnumStmt => on_new_name(node::<sys::CreateEnumStmt>(statement).typeName)?,
            sys::T_CreateRangeStmt => {
                on_new_name(node::<sys::CreateRangeStmt>(statement).typeName)?
            }
            sys::T_CreateDomainStmt => {
                on_new_name(node::<sys::CreateDomainStmt>(statement).domainname)?
            }
            sys::T_DefineStmt => on_new_name(node::<sys::DefineStmt>(statement).defnames)?,
            sys::T_AlterFunctionStmt => {
                let alter = node::<sys::AlterFunctionStmt>(statement);
                on_object(alter.objtype, alter.func.cast())?
            }
            sys::T_AlterDomainStmt => {
                let alter = node::<sys::AlterDomainStmt>(statement);
                on_object(sys::OBJECT_DOMAIN, alter.typeName.cast())?
            }
            sys::T_AlterEnumStmt => {
                let alter = node::<sys::AlterEnumStmt>(statement);
                on_object(sys::OBJECT_TYPE, alter.typeName.cast())?
            }
            sys::T_IndexStmt if node::<sys::IndexStmt>(statement).concurrent => {
                concurrently(on_old(node::<sys::IndexStmt>(statement).relation)?)
            }
            sys::T_IndexStmt => on_old(node::<sys::IndexStmt>(statement).relation)?,
            sys::T_AlterTableStmt => {
                let alter = node::<sys::AlterTableStmt>(statement);
                if nodes(alter.cmds).any(|command| detaches_concurrently(node(command))) {
                    concurrently(on_old(alter.relation)?)
                } else if nodes(alter.cmds).all(|command| restarts_identity(node(command))) {
                    on_restarted(alter.relation)?
                } else {
                    on_old(alter.relation)?
                }
            }
            sys::T_AlterSeqStmt => {
                let alter = node::<sys::AlterSeqStmt>(statement);
                if restarts(alter.options) {
                    on_restarted(alter.sequence)?
                } else {
                    on_old(alter.sequence)?
                }
            }
            sys::T_CreateTrigStmt => on_old(node::<sys::CreateTrigStmt>(statement).relation)?,
            sys::T_RuleStmt => on_old(node::<sys::RuleStmt>(statement).relation)?,
            sys::T_RenameStmt => {
                let rename = node::<sys::RenameStmt>(statement);
                if rename.relation.is_null() {
                    on_object(rename.renameType, rename.object)?
                } else {
                    on_old(rename.relation)?
                }
            }
            sys::T_DropStmt => {
                let drop = node::<sys::DropStmt>(statement);
                let verdict =
                    temporary_if(all_objects_temporary(drop.removeType, nodes(drop.objects))?);
                if drop.concurrent {
                    concurrently(verdict)
                } else {
                    verdict
                }
            }
            sys::T_CommentStmt => {
                let comment = node::<sys::CommentStmt>(statement);
                let object = std::iter::once(comment.object);
                on_kind(comment.objtype, all_objects_temporary(comment.objtype, object)?)
            }
            sys::T_GrantStmt
                if node::<sys::GrantStmt>(statement).objtype == sys::OBJECT_LARGEOBJECT =>
            {
                Apart
            }
            sys::T_GrantStmt => {
                let grant = node::<sys::GrantStmt>(statement);
                let temporary = grant.targtype == sys::ACL_TARGET_OBJECT
                    && match grant.objtype {
                        sys::OBJECT_TABLE | sys::OBJECT_SEQUENCE => all_temporary(grant.objects)?,
                        kind if may_be_temporary(kind) => {
                            all_objects_temporary(kind, nodes(grant.objects))?
                        }
                        _ => false,
                    };
                on_kind(grant.objtype, temporary)
            }
            sys::T_AlterOwnerStmt => {
                let alter = node::<sys::AlterOwnerStmt>(statement);
                match alter.objectType {
                    sys::OBJECT_LARGEOBJECT => Apart,
                    kind => on_object(kind, alter.object)?,
                }
            }
            // Other databases and tablespaces belong to this server.
            sys::T_CreatedbStmt
            | sys::T_DropdbStmt
            | sys::T_CreateTableSpaceStmt
            | sys::T_AlterTableSpaceOptionsStmt
            | sys::T_DropTableSpaceStmt => Local,
            _ => Schema,
        })
    }
}

/// SET ROLE or SET SESSION AUTHORIZATION, with a name.
fn sets_role(set: &sys::VariableSetStmt) -> bool {
    // SAFETY: a SET with a value names its setting.
    set.kind == sys::VAR_SET_VALUE
        && [c"role", c"session_authorization"].contains(&unsafe { CStr::from_ptr(set.name) })
}

/// Whether this is START or STOP REPLICATION.
fn is_membership(alter: &sys::AlterDatabaseStmt) -> bool {
    nodes(alter.options).next().is_some_and(|option| {
        // SAFETY: a list of options with names; only START has one in a namespace.
        unsafe {
            let option = node::<sys::DefElem>(option);
            !option.defnamespace.is_null() || CStr::from_ptr(option.defname) == c"stop"
        }
    })
}

/// ALTER TABLE ... ALTER COLUMN ... RESTART
fn restarts_identity(command: &sys::AlterTableCmd) -> bool {
    command.subtype == sys::AT_SetIdentity && restarts(command.def.cast::<sys::List>())
}

/// Whether RESTART is the only option of a sequence. Its start value is replicated, but its other
/// options belong to the schema.
fn restarts(options: *const sys::List) -> bool {
    // SAFETY: a list of options with names.
    nodes(options)
        .all(|option| unsafe { CStr::from_ptr(node::<sys::DefElem>(option).defname) == c"restart" })
}

/// Kind of the object that a statement names, for statements about objects of all kinds.
fn object_type(statement: *mut sys::Node) -> Option<sys::ObjectType> {
    // SAFETY: a node begins with its tag; each cast is to what the tag says.
    unsafe {
        Some(match (*statement).type_ {
            sys::T_RenameStmt => node::<sys::RenameStmt>(statement).renameType,
            sys::T_CommentStmt => node::<sys::CommentStmt>(statement).objtype,
            sys::T_GrantStmt => node::<sys::GrantStmt>(statement).objtype,
            sys::T_AlterOwnerStmt => node::<sys::AlterOwnerStmt>(statement).objectType,
            _ => return None,
        })
    }
}

/// Checks a statement that may be about another database, which belongs to this server.
fn on_database(statement: *mut sys::Node) -> Result<Verdict> {
    // SAFETY: a statement, as the parser made it.
    let is_other = guard::call(false, |out, e| unsafe {
        pgr_shim_names_other_database(statement, out, e)
    })?;
    Ok(if is_other { Local } else { Schema })
}

/// Checks a statement about objects of this kind.
fn on_kind(kind: sys::ObjectType, temporary: bool) -> Verdict {
    match kind {
        sys::OBJECT_TABLESPACE => Local,
        _ => temporary_if(temporary),
    }
}

fn temporary_if(temporary: bool) -> Verdict {
    if temporary { Temporary } else { Schema }
}

/// CONCURRENTLY takes several transactions.
fn concurrently(verdict: Verdict) -> Verdict {
    match verdict {
        Schema => InSeveral,
        other => other,
    }
}

fn detaches_concurrently(command: &sys::AlterTableCmd) -> bool {
    // SAFETY: the command of this subtype has a PartitionCmd.
    command.subtype == sys::AT_DetachPartition
        && unsafe { (*command.def.cast::<sys::PartitionCmd>()).concurrent }
}

/// Checks an EXPLAIN. With ANALYZE it runs the explained statement.
fn explained(explain: &sys::ExplainStmt, context: sys::ProcessUtilityContext) -> Result<Verdict> {
    let query = explain.query;
    let runs = explain::has_option(explain.options, c"analyze")?;
    // SAFETY: an analyzed EXPLAIN holds a Query; the tag is looked at first.
    unsafe {
        if !runs || query.is_null() || (*query).type_ != sys::T_Query {
            return Ok(Allowed);
        }
        let inner = node::<sys::Query>(query).utilityStmt;
        if inner.is_null() {
            Ok(Allowed)
        } else {
            verdict(inner, context)
        }
    }
}

/// Checks a statement that creates this relation.
fn on_new(relation: *mut sys::RangeVar) -> Result<Verdict> {
    // SAFETY: such a statement names its relation; the schema is null or a C string.
    let temporary = unsafe {
        (*relation).relpersistence == TEMPORARY
            || (!(*relation).schemaname.is_null()
                && CStr::from_ptr((*relation).schemaname) == c"pg_temp")
    };
    Ok(temporary_if(temporary))
}

/// Checks a statement that creates a function or type with this name.
fn on_new_name(names: *const sys::List) -> Result<Verdict> {
    // SAFETY: a qualified name.
    let persistence = guard::call(0, |out, e| unsafe {
        pgr_shim_new_persistence(names, out, e)
    })?;
    Ok(temporary_if(persistence == TEMPORARY))
}

/// Whether objects of this kind can be in the session's temporary schema without being relations.
fn may_be_temporary(kind: sys::ObjectType) -> bool {
    matches!(
        kind,
        sys::OBJECT_FUNCTION
            | sys::OBJECT_PROCEDURE
            | sys::OBJECT_ROUTINE
            | sys::OBJECT_AGGREGATE
            | sys::OBJECT_TYPE
            | sys::OBJECT_DOMAIN
    )
}

/// Checks a statement that changes an object of this kind.
fn on_object(kind: sys::ObjectType, object: *mut sys::Node) -> Result<Verdict> {
    let temporary = may_be_temporary(kind) && all_objects_temporary(kind, std::iter::once(object))?;
    Ok(on_kind(kind, temporary))
}

/// Checks a statement that changes this relation. If the relation doesn't exist, the statement
/// itself reports it.
fn on_old(relation: *mut sys::RangeVar) -> Result<Verdict> {
    Ok(match persistence(relation)? {
        0 => Allowed,
        TEMPORARY => Temporary,
        _ => Schema,
    })
}

/// Checks a statement that restarts this sequence, or the sequence of an identity column of this
/// table.
fn on_restarted(relation: *mut sys::RangeVar) -> Result<Verdict> {
    Ok(match persistence(relation)? {
        0 | PERMANENT => Apart,
        _ => Local,
    })
}

/// Whether the relation exists since initdb. COPY has none if it copies the rows of a query.
fn is_system(relation: *const sys::RangeVar) -> Result<bool> {
    if relation.is_null() {
        return Ok(false);
    }
    // SAFETY: a range variable of the statement.
    let oid = guard::call(0, |out, e| unsafe {
        pgr_shim_named_relation(relation, out, e)
    })?;
    Ok(oid != 0 && oid < FIRST_NORMAL_OID)
}

fn persistence(relation: *const sys::RangeVar) -> Result<c_char> {
    // SAFETY: a range variable of the statement.
    guard::call(0, |out, e| unsafe {
        pgr_shim_persistence(relation, out, e)
    })
}

fn nodes(list: *const sys::List) -> impl Iterator<Item = *mut sys::Node> {
    // SAFETY: null or a list of nodes, which lives as long as the statement.
    let length = unsafe { pgr_shim_list_length(list) };
    // SAFETY: n is below the length.
    (0..length).map(move |n| unsafe { pgr_shim_list_nth(list, n) })
}

fn all_temporary(relations: *const sys::List) -> Result<bool> {
    for relation in nodes(relations) {
        if persistence(relation.cast::<sys::RangeVar>())? != TEMPORARY {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether all existing objects in the list belong only to the session.
fn all_objects_temporary(
    kind: sys::ObjectType,
    objects: impl Iterator<Item = *mut sys::Node>,
) -> Result<bool> {
    for object in objects {
        // SAFETY: an object of a statement about this kind.
        let found = guard::call(0, |out, e| unsafe {
            pgr_shim_object_persistence(kind, object, out, e)
        })?;
        if found != TEMPORARY && found != 0 {
            return Ok(false);
        }
    }
    Ok(true)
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

/// Refuses DROP DATABASE for the replicated database.
pub fn database(oid: u32, name: &CStr) -> Result<()> {
    let replicated = shmem::try_shared().map_or(0, |s| s.control().database.load(Ordering::SeqCst));
    if replicated != oid || oid == 0 {
        return Ok(());
    }
    let name = name.to_string_lossy();
    Err(
        PgError::new("55006", format!("database \"{name}\" is replicated")).hint(format!(
            "Run ALTER DATABASE \"{name}\" STOP REPLICATION in it first."
        )),
    )
}
