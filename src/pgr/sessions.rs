//! Lets the clients of a member go before its server is stopped, so that no transaction is cut.

use crate::target::{Answer, TargetServer};
use crate::{drain, wait};
use local_group::libpq::Connection;
use std::time::Duration;

/// How long open transactions get on a member that was drained for its stop.
pub const PLANNED: Duration = Duration::from_secs(60);
/// How long they get otherwise. A container is killed ten seconds after its signal.
const UNPLANNED: Duration = Duration::from_secs(3);

/// The function is missing until an upgrade has completed the catalogs.
const MEMBER: &str = "SELECT state IN ('draining', 'drained'),
        (SELECT setting FROM pg_settings WHERE name = 'replication_pool_timeout'),
        to_regproc('pg_replication_end_sessions') IS NOT NULL
    FROM pg_stat_get_replication_group()";

/// The server spares the sessions of `pgr` by the same rule.
const CLIENTS: &str = "SELECT format('%s at %s', pid, backend_start) FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND application_name !~ '^pgr( |$)'";

/// What a member says about its stop.
pub struct Departure {
    is_drained: bool,
    pool_timeout: Duration,
    can_end_sessions: bool,
}

impl Departure {
    /// `None` if the server takes no session, or is no member. It then has no clients to care for.
    pub fn ask(target: &TargetServer) -> Option<Departure> {
        let ask = |session: &mut Connection| session.query_opt(MEMBER).map_err(|e| e.message);
        let row = wait::until(target, Duration::ZERO, ask).ok()??;
        Some(Departure {
            is_drained: row.is_true(0),
            pool_timeout: Duration::from_secs(row.number(1).unwrap_or(0)),
            can_end_sessions: row.is_true(2),
        })
    }

    /// Lets a drain count only on this condition.
    pub fn planned_if(self, condition: bool) -> Departure {
        let is_drained = self.is_drained && condition;
        Departure { is_drained, ..self }
    }

    /// How long open transactions get.
    pub fn deadline(&self) -> Duration {
        if self.is_drained { PLANNED } else { UNPLANNED }
    }

    /// Gives pools their time to leave. That helps only if new connections go elsewhere.
    fn await_pools(&self, target: &TargetServer) -> Answer<()> {
        if !self.is_drained || self.pool_timeout.is_zero() {
            return Ok(());
        }
        wait::until(target, self.pool_timeout, |session| {
            match clients(session)?.len() {
                0 => Ok(()),
                count => Err(format!("{count} sessions have not left by themselves")),
            }
        })
    }

    /// Ends each session between two transactions. Until the shared session of `target` ends, no
    /// client can begin another one. The error tells what the stop is going to cut.
    fn end_sessions(&self, target: &TargetServer, deadline: Duration) -> Answer<()> {
        if !self.can_end_sessions {
            return drain::await_transactions(target, deadline);
        }
        let present = wait::until(target, Duration::ZERO, |session| {
            (session.execute("SELECT pg_replication_end_sessions()")).map_err(|e| e.message)?;
            clients(session)
        })?;
        wait::until(target, deadline, move |session| {
            let is_old = |one: &&String| present.contains(one);
            match clients(session)?.iter().filter(is_old).count() {
                0 => Ok(()),
                count => Err(format!("{count} transactions are still open")),
            }
        })
    }

    /// Lets the pools leave, ends the other sessions, and tells of those who have stayed.
    pub fn see_off(&self, target: &TargetServer, deadline: Duration, tell: impl Fn(&str)) {
        if let Err(why) = self.await_pools(target) {
            tell(&format!("replication_pool_timeout is over: {why}"));
        }
        if let Err(why) = self.end_sessions(target, deadline) {
            tell(&format!("the stop cuts transactions: {why}"));
        }
    }
}

fn clients(session: &mut Connection) -> Answer<Vec<String>> {
    let rows = (session.hide_other_members()).and_then(|()| session.query(CLIENTS));
    let rows = rows.map_err(|e| e.message)?;
    Ok(Vec::from_iter(rows.iter().map(|row| row.text(0).into())))
}
