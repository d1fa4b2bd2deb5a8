//! The time by which backups are taken and deleted. No single machine's clock decides that.

use super::moment::now;
use local_group::libpq::{self, Connection};

const EXISTS: &str = "SELECT to_regproc('pg_stat_get_replication_clock') IS NOT NULL";
const TIMES: &str =
    "SELECT floor(extract(epoch FROM group_time)), floor(extract(epoch FROM majority_time)),
        floor(extract(epoch FROM last_commit_time))
    FROM pg_stat_get_replication_clock()";

/// Commit times that are further ahead of the clocks come from a wrong one.
const LEAD_SECONDS_MAX: i64 = 60;

/// In seconds since 1970.
#[derive(Clone, Copy)]
pub struct GroupClock {
    pub now: i64,
    /// A time that a majority's clocks have reached.
    pub reached: Option<i64>,
    pub last_commit: Option<i64>,
}

impl GroupClock {
    /// Until an upgrade has completed the catalogs, there is only this machine's clock.
    pub fn ask(member: &mut Connection) -> libpq::Result<GroupClock> {
        let exists = member.query_one(EXISTS)?.is_true(0);
        let Some(row) = exists
            .then(|| member.query_opt(TIMES))
            .transpose()?
            .flatten()
        else {
            return Ok(GroupClock {
                now: now(),
                reached: Some(now()),
                last_commit: None,
            });
        };
        Ok(GroupClock {
            now: row.number(0).unwrap_or_else(now),
            reached: row.number(1),
            last_commit: row.number(2),
        })
    }

    /// The time that commits get, if a wrong clock has moved it.
    pub fn misdating(self) -> Option<i64> {
        (self.last_commit).filter(|last| *last > self.now + LEAD_SECONDS_MAX)
    }
}
