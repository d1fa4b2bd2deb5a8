//! Each member stores its rows in other places. So a client that splits a table by `ctid` over
//! several connections loses rows, unless all of them lead to one member.

use super::state;
use crate::pg::guard::{PgError, Result};
use crate::pg::{elog, relation, snapshots};
use std::ffi::CStr;

const HINT: &CStr = c"Keep all connections of this client on one member. Port 5433 of the load balancer of Postgres-R does that.";

/// Called when TABLESAMPLE with REPEATABLE is planned for a replicated table. Warns once.
pub fn warn_of_sample() -> Result<()> {
    if state::session(|s| std::mem::replace(&mut s.knows_of_samples, true)) {
        return Ok(());
    }
    elog::warn(
        c"a repeatable sample has other rows on each member of a replication group",
        c"TABLESAMPLE chooses rows by their places, and each member stores them in other places.",
        c"Filter by a hash of the key, or keep all connections of this client on one member.",
    )
}

/// Called before a query is planned that searches a table by values of `ctid` from outside the
/// query, such as constants or parameters. Fails under a snapshot of another member, and otherwise
/// warns if `warns` is set. Returns whether the client was warned.
pub fn check_search(table: u32, warns: bool) -> Result<bool> {
    if snapshots::is_remote() {
        let name = relation::name_of(table).unwrap_or_default();
        let message =
            format!("cannot search table \"{name}\" by ctid with a snapshot of another member");
        return Err(PgError::new("0A000", message)
            .detail("Each member of a replication group stores the rows in other places.")
            .hint(HINT.to_string_lossy()));
    }
    if warns {
        elog::warn(
            c"a range of ctid has other rows on each member of a replication group",
            c"A client that reads such ranges on different members misses some rows, and gets others twice.",
            HINT,
        )?;
    }
    Ok(warns)
}
