//! DROP INDEX of what a failed REINDEX CONCURRENTLY has left behind on another member.
//!
//! Only that member has the leftover in its catalogs. Behind a load balancer, a client finds it on
//! one connection and drops it on another.

use super::nodes::{node, nodes};
use crate::capture::maintenance::Message;
use crate::capture::scope::{self, Scope};
use crate::pg::guard::{PgError, Result};
use crate::pg::text::c_string;
use crate::pg::{elog, local, names, query, rebuild, relation, shmem, sys, transaction};
use crate::process::view::others;
use crate::worker::inquiry::{self, Silence};
use crate::worker::locks::maintenance_workers;
use pgr_core::ids::MemberId;
use pgr_core::locks::job::Work;
use std::ffi::CStr;

struct Leftover {
    member: MemberId,
    table: u32,
    /// The OID on that member.
    oid: u32,
}

/// Does the statement if it drops such a leftover, and returns whether it has.
pub(super) fn run(statement: *mut sys::Node, top_level: bool) -> Result<bool> {
    // SAFETY: a node begins with its tag; the cast is to what the tag says.
    let drop = unsafe {
        ((*statement).type_ == sys::T_DropStmt).then(|| node::<sys::DropStmt>(statement))
    };
    let Some(drop) = drop.filter(|drop| drop.removeType == sys::OBJECT_INDEX && can_ask()) else {
        return Ok(false);
    };
    for object in nodes(drop.objects) {
        // SAFETY: an index is named by a list of strings.
        let (list, name) = unsafe {
            let last = nodes(object.cast())
                .last()
                .map(|last| node::<sys::String>(last).sval);
            (
                node::<sys::List>(object),
                last.map_or(c"", |last| CStr::from_ptr(last)),
            )
        };
        if !rebuild::is_leftover_name(name) {
            continue;
        }
        if let Some(own) = names::listed_relation(list, 0)? {
            if local::is_leftover(own)? {
                warn_of_namesakes(list, name)?;
            }
            continue;
        }
        let found = find(list, name)?;
        let (Some(first), name) = (found.first(), name.to_string_lossy()) else {
            continue;
        };
        if top_level && !query::in_block() && nodes(drop.objects).count() == 1 {
            return found
                .iter()
                .try_for_each(|leftover| discard(leftover, &name))
                .map(|()| true);
        }
        // A rollback here could not undo the work of the other member.
        let message = format!("index \"{name}\" exists on member {} only", first.member);
        if !drop.missing_ok {
            return Err(PgError::new("0A000", message)
                .detail("REINDEX CONCURRENTLY has left it behind there.")
                .hint("Drop it in a statement of its own, outside of a transaction block."));
        }
        elog::log(
            sys::WARNING,
            &format!("{message}, and stays until a statement of its own drops it"),
        );
    }
    Ok(false)
}

/// Two attempts that fail on different members leave two indexes, as on one server, but with one
/// name. Each takes a statement.
fn warn_of_namesakes(list: &sys::List, name: &CStr) -> Result<()> {
    for Leftover { member, .. } in find(list, name)? {
        if member != shmem::group().me() {
            let message = format!(
                "member {member} has another index \"{}\"",
                name.to_string_lossy()
            );
            elog::warn(
                &c_string(&message)?,
                c"REINDEX CONCURRENTLY has left one behind there, too.",
                c"Run DROP INDEX again to drop that one.",
            )?;
        }
    }
    Ok(())
}

fn can_ask() -> bool {
    shmem::group().is_online() && !transaction::is_read_only()
}

/// The leftovers of this name, in the first schema of the search that has any.
fn find(list: &sys::List, name: &CStr) -> Result<Vec<Leftover>> {
    let whether = format!("it has index \"{}\"", name.to_string_lossy());
    for schema in names::searched_schemas(list)? {
        let name = name.to_bytes().to_vec();
        let sent = maintenance_workers::send(0, &Message::FindLeftover { schema, name })?;
        let poll = inquiry::ask(&sent, Silence::Consents(inquiry::LOOKUP_TIMEOUT, &whether))?;
        let found = poll.answers.into_iter().filter_map(|(member, answer)| {
            let [table, oid] = answer.value.map(|oid| oid as u32);
            (oid != 0).then_some(Leftover { member, table, oid })
        });
        let found = Vec::from_iter(found);
        if !found.is_empty() {
            return Ok(found);
        }
    }
    for member in others().iter().filter(|member| !member.answers()) {
        let message = format!(
            "member {} is away, and can't say whether {whether}",
            member.id
        );
        elog::log(sys::WARNING, &message);
    }
    Ok(Vec::new())
}

fn discard(&Leftover { member, table, oid }: &Leftover, name: &str) -> Result<()> {
    if !names::may_drop(table)? {
        return Err(PgError::new(
            "42501",
            format!("must be owner of index {name}"),
        ));
    }
    scope::within(Scope::Local, || {
        relation::lock(table, sys::ShareUpdateExclusiveLock as i32)
    })?;
    let job = maintenance_workers::delegate(Work::Discard {
        table,
        leftover: oid,
    })?;
    maintenance_workers::collect(&job)?.map_or(Ok(()), Err)?;
    if !maintenance_workers::finishers()?.contains(&member) {
        let message = format!("member {member}, which has index \"{name}\", is away or behind");
        return Err(PgError::new("55000", message).hint("Try again when it is online."));
    }
    Ok(())
}
