//! Creates, drops and renames databases at their turn (`member/databases.rs`).
//!
//! The commit record follows the work on files. So after a crash a helper does it all again, and
//! removes what the first attempt has left.

use super::sequences::is_ours;
use super::{failover, postponed};
use crate::changeset::header::Header;
use crate::codec::Codec;
use crate::ids::Oid;
use crate::member::databases::{Change, Message, check_disks, close, lineage};
use crate::member::index_builder;
use crate::member::remote_catalogs::POWERLESS_ROLE;
use crate::pg::databases::{self as pg, Plan};
use crate::pg::group_locks::with_table;
use crate::pg::guard::{PgError, Result, internal};
use crate::pg::sequence::with_ranges;
use crate::pg::text::c_string;
use crate::pg::{elog, latch, names, roles, shmem, sys};
use crate::process::databases;
use crate::worker::inquiry;
use std::ffi::CStr;
use std::sync::atomic::Ordering;

/// Handles a message in the changeset with this header.
pub(super) fn handle(content: &[u8], header: &Header) -> Result<()> {
    let message = Message::decoded(content)
        .ok_or_else(|| internal("a message about a database is damaged"))?;
    if message.task == 0 {
        return make(&message, header).map(|()| databases::store_or_warn());
    }
    // A member that catches up can't send. The session does not wait for it.
    if header.origin != shmem::group().me() && shmem::group().is_open() {
        let objection = check(&message)
            .err()
            .map(|error| (error.sqlstate(), error.message()));
        inquiry::reply(Oid(message.task), shmem::order().shown(), objection);
    }
    Ok(())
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
        Change::Add { .. } | Change::AddFuture {} | Change::KeepOne {} => return Ok(()),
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
            owner, statement, ..
        } => {
            kind = "source database";
            pg::check_create(
                &c_string(statement)?,
                Plan {
                    database: 0,
                    template_id: used,
                    owner: role(owner)?,
                },
            )?;
            if pg::sessions(used) == 0 {
                return check_disks(used, statement);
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
        let name = used_name.to_string_lossy();
        return Err(PgError::new(
            "55006",
            format!("{kind} \"{name}\" is being accessed by other users"),
        ));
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
            close(template, session)?;
            pg::create(
                &c_string(statement)?,
                Plan {
                    database,
                    template_id: template,
                    owner: role(owner)?,
                },
            )?;
            latch::stop_point(c"replication-database-files");
            with_ranges(|ranges| ranges.forget_database(database));
            with_table(|table| table.head.stocks.forget_database(database));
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
            close(database, 0)?;
            postponed::forget(database)?;
            pg::remove(database)?;
            latch::stop_point(c"replication-database-files");
            failover::forget_database(databases::number(database))?;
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
                close(database, 0)?;
                failover::forget_database(database)?;
            }
            databases::keep_only_founding()?;
        }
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
