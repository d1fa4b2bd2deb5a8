//! Drops a temporary schema whose OID another member has given to a new schema.
//!
//! A session empties its temporary schema by OID, at the first use and at its end. So no session
//! may know that OID when the new schema is committed.

use crate::pg::guard::{PgError, Result};
use crate::pg::{elog, local, relation, sys, transaction, victim};
use crate::process::wait::Wait;
use std::time::Duration;

/// The session may need a lock of this helper to end. It gets it when the helper rolls back and
/// tries again.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Drops both temporary schemas of the process slot to which this one belongs.
pub(super) fn remove(schema: u32) -> Result<()> {
    end_process(schema)?;
    // Until the commit, the next process in the slot can't look up the schema. One may have come
    // already.
    relation::lock(sys::NamespaceRelationId, sys::AccessExclusiveLock as i32)?;
    end_process(schema)?;
    transaction::next_command()?;
    local::drop_temporary_schemas(schema)
}

/// Ends the process that has the schema's slot now, and waits for its exit.
fn end_process(schema: u32) -> Result<()> {
    let Some(pid) = local::slot_process(schema)? else {
        return Ok(());
    };
    let message = format!(
        "terminating process {pid}, because a new schema of another member has the OID of its temporary one"
    );
    elog::log(sys::LOG, &message);
    victim::terminate(pid);
    let wait = Wait::on(sys::WAIT_EVENT_BACKEND_TERMINATION)
        .polling()
        .at_most(EXIT_TIMEOUT);
    if !wait.until(|| Ok(local::slot_process(schema)? != Some(pid)))? {
        return Err(PgError::new(
            "55006",
            format!("process {pid} still has temporary schema {schema}"),
        ));
    }
    Ok(())
}
