//! Creates, drops and renames databases at their turn (`member/databases.rs`).
//!
//! The commit record follows the work on files. So after a crash a helper does it all again, and
//! removes what the first attempt has left.

use super::sequences::is_ours;
use super::{current, failover, postponed};
use crate::member::databases::{Change, Message, UNDER_WAY, check_disks, close, lineage};
use crate::member::index_builder;
use crate::member::remote_catalogs::POWERLESS_ROLE;
use crate::member::template_copier::{self, Progress};
use crate::pg::databases::{self as pg, DatabasePlan};
use crate::pg::group_locks::with_table;
use crate::pg::guard::{PgError, Result, internal};
use crate::pg::sequence::with_ranges;
use crate::pg::text::c_string;
use crate::pg::{commit_gid, elog, latch, names, roles, shmem, sys};
use crate::process::databases;
use crate::worker::inquiry;
use pgr_core::changeset::header::Header;
use pgr_core::codec::Codec;
use pgr_core::ids::Oid;
use pgr_core::shmem::template_copies::CopyTarget;
use std::ffi::CStr;
use std::sync::atomic::Ordering;

/// Handles a message in the changeset with this header.
pub(super) fn handle(content: &[u8], header: &Header) -> Result<()> {
    let message = Message::decoded(content)
        .ok_or_else(|| internal("a message about a database is damaged"))?;
    if message.task == 0 {
        return make(&message, header).map(|()| databases::store_or_warn());
    }
    let is_remote = header.origin != shmem::group().me();
    let objection = match message.change {
        Change::CallOff { database } => {
            template_copier::call_off(database);
            return Ok(());
        }
        // A member that catches up can't send. The session does not wait for it.
        _ if !shmem::group().is_open() => return Ok(()),
        Change::Copy {
            database,
            template,
            ref statement,
        } if is_remote || is_ours(header) => {
            let session = (!is_remote).then_some(message.pid);
            copy(target(database, template, statement)?, session)?
        }
        _ if is_remote => check(&message).err().map(objection),
        _ => None,
    };
    if is_remote {
        inquiry::reply(Oid(message.task), shmem::order().shown(), objection);
    }
    Ok(())
}

fn objection(error: PgError) -> (String, String) {
    (error.sqlstate(), error.message())
}

fn target(database: u32, template: u32, statement: &[u8]) -> Result<CopyTarget> {
    Ok(CopyTarget {
        database,
        template,
        tablespace: pg::named_tablespace(&c_string(statement)?)?.unwrap_or(0),
    })
}

/// Begins a copy, unless there is one. Returns why it is not complete. `session` has asked for it,
/// and is a process of this server.
fn copy(target: CopyTarget, session: Option<i32>) -> Result<Option<(String, String)>> {
    if template_copier::progress(target.database).is_none() {
        // The checks of the session find out what has become of these databases.
        let (Some(name), None) = (pg::name(target.template)?, pg::name(target.database)?) else {
            return Ok(None);
        };
        if session.is_none() && pg::sessions(target.template) > 0 {
            return Ok(Some(objection(in_use("source database", &name))));
        }
        close_template(target.template, session.unwrap_or(0))?;
        template_copier::begin(target)?;
    }
    Ok(match template_copier::progress(target.database) {
        None | Some(Progress::Done) => None,
        Some(Progress::UnderWay) => Some((UNDER_WAY.into(), "it is under way".into())),
        Some(Progress::Failed(sqlstate, message)) => Some((sqlstate, message)),
    })
}

fn close_template(template: u32, session: i32) -> Result<()> {
    let spared = Vec::from_iter(template_copier::pids(template).chain([session]));
    close(template, &spared)
}

fn in_use(kind: &str, name: &CStr) -> PgError {
    let name = name.to_string_lossy();
    let message = format!("{kind} \"{name}\" is being accessed by other users");
    PgError::new("55006", message)
}

fn role(name: &[u8]) -> Result<u32> {
    Ok(roles::find(&c_string(name)?)?.unwrap_or(POWERLESS_ROLE))
}

fn check_lineage(message: &Message) -> Result<()> {
    if message.lineage != lineage() {
        return Err(PgError::new(
            "0A000",
            "this member has joined by ACCEPT REPLICATION, or the other one has, so they can share only one database",
        ));
    }
    Ok(())
}

fn check_oid(database: u32) -> Result<()> {
    match pg::name(database)? {
        Some(name) => Err(PgError::new(
            "22023",
            format!("database OID {database} is already in use by database {name:?}"),
        )),
        None => Ok(()),
    }
}

/// Fails if this member would not make the change without ending sessions or renaming a database.
fn check(message: &Message) -> Result<()> {
    check_lineage(message)?;
    let (used, name) = match &message.change {
        Change::Create {
            database, template, ..
        } => {
            check_oid(*database)?;
            (*template, None)
        }
        Change::Drop { database, .. } => (*database, None),
        Change::Rename { database, name } => (*database, Some(c_string(name)?)),
        _ => return Ok(()),
    };
    // If it is gone, the change fails certification.
    let Some(used_name) = pg::name(used)? else {
        return Ok(());
    };
    // So it does if another session has just given it that name.
    if let Some(name) = name.filter(|name| *name != used_name)
        && names::plain(sys::DatabaseRelationId, &name)?.is_some()
    {
        return Err(PgError::new(
            "42P04",
            format!("database \"{}\" already exists", name.to_string_lossy()),
        ));
    }
    let mut kind = "database";
    match &message.change {
        Change::Create {
            database,
            owner,
            statement,
            ..
        } => {
            kind = "source database";
            pg::check_create(
                &c_string(statement)?,
                DatabasePlan {
                    database: 0,
                    template_id: used,
                    owner: role(owner)?,
                },
            )?;
            if pg::sessions(used) == 0 && template_copier::progress(*database).is_none() {
                return check_disks(used, statement).map(drop);
            }
        }
        Change::Drop { .. } if pg::has_active_slots(used) => {
            let name = used_name.to_string_lossy();
            let message =
                format!("database \"{name}\" is used by an active logical replication slot");
            return Err(PgError::new("55006", message));
        }
        // The sessions end only when all members have agreed.
        Change::Drop { forced_by, .. } if !forced_by.is_empty() => {
            return pg::check_force(used, role(forced_by)?);
        }
        _ => {}
    }
    if pg::sessions(used) > 0 {
        return Err(in_use(kind, &used_name));
    }
    Ok(())
}

fn make(message: &Message, header: &Header) -> Result<()> {
    check_lineage(message)?;
    let session = if is_ours(header) { message.pid } else { 0 };
    match &message.change {
        &Change::Create {
            database,
            ref name,
            template,
            ref owner,
            ref statement,
        } => {
            check_oid(database)?;
            make_room(&c_string(name)?)?;
            close_template(template, session)?;
            let plan = DatabasePlan {
                database,
                template_id: template,
                owner: role(owner)?,
            };
            let has_files = template_copier::take(target(database, template, statement)?)?;
            pg::with_files(has_files, || pg::create(&c_string(statement)?, plan))?;
            latch::stop_point(c"replication-database-files");
            with_ranges(|ranges| ranges.forget_database(database));
            with_table(|table| table.forget_database(database));
            databases::add(database)?;
            // The template may have had an index that this member has not built yet.
            if shmem::chores().rebuilding.load(Ordering::SeqCst) != 0 {
                postponed::inherit(database, template)?;
                index_builder::begin(database)?;
            }
        }
        // A subscription may have come since the checks. All members have it, and the session
        // makes them again.
        &Change::Drop { database, .. } if pg::has_subscriptions(database)? => {}
        &Change::Drop { database, .. } => {
            databases::invalidate(database);
            close(database, &[])?;
            postponed::forget(database)?;
            let (_, commit) = current::positions().ok_or_else(|| internal("a drop has no GID"))?;
            commit_gid::mark(commit)?;
            pg::remove(database)?;
            latch::stop_point(c"replication-database-files");
            failover::forget_database(databases::number(database))?;
            crate::member::row_check::forget_database(databases::number(database));
            databases::remove(database)?;
        }
        &Change::Rename { database, ref name } => {
            let name = c_string(name)?;
            make_room(&name)?;
            pg::rename(database, &name)?;
            databases::publish(database)?;
        }
        &Change::Add { .. } if header.origin != shmem::group().me() => {
            return Err(PgError::new(
                "XX001",
                "this copy is older than a database that its group has added since",
            ));
        }
        &Change::Add { database } => databases::add(database)?,
        Change::AddFuture {} => databases::add_future()?,
        Change::KeepOne {} => {
            for database in databases::all()
                .into_iter()
                .filter(|oid| databases::number(*oid) != 0)
            {
                databases::invalidate(database);
                close(database, &[])?;
                failover::forget_database(database)?;
            }
            databases::keep_only_founding()?;
        }
        Change::Copy { .. } | Change::CallOff { .. } => {}
    }
    Ok(())
}

/// Renames a database of this server's own that has the name which a replicated one gets.
fn make_room(name: &CStr) -> Result<()> {
    let Some(own) = names::plain(sys::DatabaseRelationId, name)? else {
        return Ok(());
    };
    let aside = format!("own_database_{own}");
    let name = name.to_string_lossy();
    elog::log(
        sys::WARNING,
        &format!(
            "this server's own database \"{name}\" is renamed to \"{aside}\", because a replicated one gets its name"
        ),
    );
    pg::rename(own, &c_string(aside.as_bytes())?)
}
