//! Recognizes the statements that helpers carry out on all members: those about databases, and the
//! ends of prepared transactions.

use super::nodes::{node, nodes};
use crate::commands::start_stop;
use crate::pg::backend;
use crate::pg::guard::Result;
use crate::pg::sys;
use crate::utility::databases::{self, Statement};
use crate::worker::two_phase;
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
