//! Recognizes the statements that helpers carry out on all members: those about databases, and the
//! ends of prepared transactions.

use super::nodes::{node, nodes};
use crate::commands::start_stop;
use crate::pg::commit_gid::{self, Commit};
use crate::pg::guard::Result;
use crate::pg::sys;
use crate::pg::{backend, decoding, shmem};
use crate::process::databases::has_group;
use crate::process::group_time;
use crate::utility::databases::{self, Statement};
use crate::worker::two_phase;
use pgr_core::ids::Gid;
use std::ffi::CStr;

/// Returns true if the statement is such a one, and is done.
pub(super) fn run(statement: *mut sys::Node, text: &CStr, top_level: bool) -> Result<bool> {
    // SAFETY: a node begins with its tag; each cast is to what the tag says. The grammar demands
    // the names.
    unsafe {
        let has = |options, name: &CStr| {
            let mut all = nodes(options).map(|option| node::<sys::DefElem>(option));
            all.any(|option| CStr::from_ptr(option.defname) == name)
        };
        let about = match (*statement).type_ {
            sys::T_CreatedbStmt => {
                let create = node::<sys::CreatedbStmt>(statement);
                Statement::Create(
                    create,
                    CStr::from_ptr(create.dbname),
                    has(create.options, c"template"),
                )
            }
            sys::T_DropdbStmt => {
                let drop = node::<sys::DropdbStmt>(statement);
                Statement::Drop(CStr::from_ptr(drop.dbname), has(drop.options, c"force"))
            }
            sys::T_RenameStmt
                if node::<sys::RenameStmt>(statement).renameType == sys::OBJECT_DATABASE =>
            {
                let rename = node::<sys::RenameStmt>(statement);
                Statement::Rename(
                    CStr::from_ptr(rename.subname),
                    CStr::from_ptr(rename.newname),
                )
            }
            sys::T_TransactionStmt => {
                let end = node::<sys::TransactionStmt>(statement);
                let title = match end.kind {
                    sys::TRANS_STMT_COMMIT_PREPARED => c"COMMIT PREPARED",
                    sys::TRANS_STMT_ROLLBACK_PREPARED => c"ROLLBACK PREPARED",
                    _ => return Ok(false),
                };
                start_stop::not_in_block(top_level, title)?;
                let commits = end.kind == sys::TRANS_STMT_COMMIT_PREPARED;
                return two_phase::finish(
                    CStr::from_ptr(end.gid),
                    commits,
                    backend::is_superuser(),
                );
            }
            _ => return Ok(false),
        };
        databases::run(about, &*statement, text, top_level)
    }
}

/// Lets recovery to a time stop before this server drops a database or tablespace of its own. It
/// would pass the commit, as it does all commits beside the order.
pub(super) fn mark_local_drop(statement: *mut sys::Node) -> Result<()> {
    // SAFETY: PostgreSQL passes a statement.
    let tag = unsafe { (*statement).type_ };
    if !matches!(tag, sys::T_DropdbStmt | sys::T_DropTableSpaceStmt)
        || shmem::try_shared().is_none()
        || !has_group()
        || decoding::is_in_recovery()
    {
        return Ok(());
    }
    if tag == sys::T_DropdbStmt {
        // SAFETY: the cast is to what the tag says, and the grammar demands a name.
        let name = unsafe { CStr::from_ptr((*statement.cast::<sys::DropdbStmt>()).dbname) };
        if crate::pg::names::plain(sys::DatabaseRelationId, name)?.is_none() {
            return Ok(());
        }
    }
    commit_gid::mark(Commit {
        gid: Gid::ZERO,
        time: group_time::recovery_target() + 1,
    })
}
