//! Has a background process work in another database.

use crate::capture::scope::{self, Scope};
use crate::pg::background::Background;
use crate::pg::guard::{PgError, Result};
use crate::pg::{databases as pg, schema, shmem, sys};
use crate::process::databases;

/// No database has this OID. Its lock guards the one place for the answers of visitors.
const ANSWER_LOCK: u32 = 2;

/// What a visitor leaves in place of a SQLSTATE if it succeeds.
pub(super) const DONE: &str = "00000";

/// Has a process do its work in a database, and returns its answer.
pub fn run(work: Background, database: u32) -> Result<String> {
    scope::within(Scope::Local, || {
        schema::lock(pg::object(ANSWER_LOCK), sys::ExclusiveLock as i32)
    })?;
    let (sqlstate, message) = &shmem::applied().databases.answer;
    sqlstate.set("");
    databases::visit(work, database)?;
    let (sqlstate, message) = (sqlstate.get(), message.get());
    let name = pg::name(database)?.unwrap_or_default();
    let name = name.to_string_lossy();
    match sqlstate.as_str() {
        DONE => Ok(message),
        code => Err(PgError::new(if code == "0A000" { "0A000" } else { "55000" }, format!("cannot replicate database \"{name}\": {}", if code.is_empty() { "see the server's log" } else { &message }))
            .hint(format!("ALTER DATABASE \"{name}\" START REPLICATION in that database tells more. To leave it out, name it in \"replication_local_databases\"."))),
    }
}
