//! Warns of queries that rely on a horizon of transaction ids.

use crate::pg::elog;
use crate::pg::guard::Result;

/// Called before a query is planned that reads both `xmin` and a snapshot.
pub fn warn_of_horizon() -> Result<()> {
    elog::warn(
        c"a snapshot lists only the open transactions that have asked for their IDs",
        c"The query compares xmin with a snapshot. A reader that does so may pass rows whose writers commit later.",
        c"Turn \"replication_early_xids\" on for this database.",
    )
}
