//! Warns of queries that rely on transaction ids. Each member has its own, so such a query gives
//! wrong results without an error once its client comes to another member.

use crate::pg::guard::Result;
use crate::pg::{elog, sys};

/// Called before a query is planned. Returns whether the client was warned.
pub fn warn(uses: sys::PgrXidUses) -> Result<bool> {
    // If a query takes a snapshot and uses only catalogs or temporary tables, it can compare the
    // snapshot only with ids of this member, which is harmless.
    let compares_snapshot = uses.takes_snapshot && (uses.has_shared_tables || !uses.has_tables);
    let (detail, hint) = if uses.reads_xmin {
        (
            c"The query reads xmin of a replicated table. On another member, a row's current version does not match, and an old one may.",
            c"Turn \"replication_group_xids\" on for this database, or use a version column.",
        )
    } else if uses.stores_xid || compares_snapshot {
        (
            c"The query stores a transaction ID, or gets a snapshot to compare IDs with. A reader that does so skips rows of other members.",
            c"Turn \"replication_group_xids\" on for this database, or use a failover slot.",
        )
    } else {
        return Ok(false);
    };
    let message = c"transaction IDs differ between the members of a replication group";
    elog::warn(message, detail, hint).map(|()| true)
}

/// Called before a query is planned that reads both `xmin` and a snapshot, with ids of the group.
pub fn warn_of_horizon() -> Result<()> {
    elog::warn(
        c"a snapshot lists only the open transactions that have asked for their IDs",
        c"The query compares xmin with a snapshot. A reader that does so may pass rows whose writers commit later.",
        c"Turn \"replication_early_xids\" on for this database.",
    )
}
