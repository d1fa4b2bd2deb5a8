//! The state of a group, as one of its servers reports it.

use super::server::wait_for;
use super::{LocalGroupError, Result, Server, db_error};
use postgres::Client;
use std::time::Duration;

/// A row of `pg_stat_replication_group`.
#[derive(Clone, Debug)]
pub struct GroupState {
    /// State of the member: `online`, `recovering` and others.
    pub state: String,
    /// Name of the group.
    pub group: String,
    /// Name of the replicated database.
    pub database: String,
    /// Number of the member in the group.
    pub member: i32,
    /// The last GID that is committed and visible on this member.
    pub last_committed_gid: i64,
    /// The last GID that this member has ordered and certified.
    pub last_ordered_gid: i64,
    /// Number of changesets that wait to be applied.
    pub apply_queue: i32,
    /// Number of members in the group.
    pub members: i32,
    /// Number of members that count in majorities.
    pub voters: i32,
    /// Number of committed transactions of this member.
    pub commits: i64,
    /// Number of applied transactions of other members.
    pub applied: i64,
    /// Number of this member's transactions that failed certification.
    pub certification_failures: i64,
    /// Number of this member's transactions that were aborted for one that the group had ordered.
    pub local_victims: i64,
    /// Number of changesets that a helper failed to apply.
    pub helper_errors: i64,
    /// Number of trigger failures while changes were applied.
    pub trigger_errors: u64,
    /// Total size of this member's changesets.
    pub changeset_bytes: u64,
    /// Why the member failed, if it did.
    pub failure: Option<String>,
    /// Whether it needs a new copy, and may not take one by itself.
    pub keeps_data: bool,
}

/// Asks a running server for the state of its group.
pub fn group_state(server: &Server) -> Result<GroupState> {
    Asked::new(server).state()
}

/// A server that is asked repeatedly. It keeps its connection, because a new one costs more than
/// the answer.
pub(crate) struct Asked<'a> {
    server: &'a Server,
    client: Option<Client>,
}

impl<'a> Asked<'a> {
    pub(crate) fn new(server: &'a Server) -> Self {
        Self {
            server,
            client: None,
        }
    }

    /// The current state. After an error, the next call connects again.
    pub(crate) fn state(&mut self) -> Result<GroupState> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => self.server.monitor()?,
        };
        let state = ask(self.server, &mut client)?;
        self.client = Some(client);
        Ok(state)
    }
}

fn ask(server: &Server, client: &mut Client) -> Result<GroupState> {
    let sql = "SELECT state, group_name::text, database::text, member_id, last_committed_gid, last_ordered_gid, \
               apply_queue, members, voters, commits, applied, certification_failures, local_victims, helper_errors, failure, trigger_errors, changeset_bytes, \
               current_setting('replication_keeps_data', true) = 'on' IS TRUE \
               FROM pg_stat_get_replication_group()";
    let row = client
        .query_opt(sql, &[])
        .map_err(|e| LocalGroupError::on(server, "asking for its state", db_error(&e)))?
        .ok_or_else(|| {
            LocalGroupError::on(server, "asking for its state", "it belongs to no group")
        })?;
    Ok(GroupState {
        state: row.get(0),
        group: row.get::<_, Option<String>>(1).unwrap_or_default(),
        database: row.get::<_, Option<String>>(2).unwrap_or_default(),
        member: row.get(3),
        last_committed_gid: row.get(4),
        last_ordered_gid: row.get(5),
        apply_queue: row.get(6),
        members: row.get(7),
        voters: row.get(8),
        commits: row.get(9),
        applied: row.get(10),
        certification_failures: row.get(11),
        local_victims: row.get(12),
        helper_errors: row.get(13),
        failure: row.get(14),
        trigger_errors: row.get::<_, i64>(15).cast_unsigned(),
        changeset_bytes: row.get::<_, i64>(16).cast_unsigned(),
        keeps_data: row.get(17),
    })
}

/// Waits until no memory for changesets is in use on a member.
pub fn wait_pool_free(server: &Server, timeout: Duration) -> Result<()> {
    let doing = "waiting until its imessage buffers are free";
    let sql = "SELECT pg_log_backend_memory_contexts(pid) FROM pg_stat_activity WHERE backend_type = 'replication helper' LIMIT 1";
    let log = || std::fs::read(&server.log).unwrap_or_default();
    let (known, mut last) = (log().len(), String::from("the log does not say"));
    wait_for(timeout, || {
        if let Err(e) = server.execute("postgres", doing, sql) {
            return Some(Err(e));
        }
        let log = log();
        let new = String::from_utf8_lossy(log.get(known..)?);
        last = new
            .rsplit_once("imessage buffers in use: ")?
            .1
            .lines()
            .next()?
            .to_owned();
        (last == "0 local, 0 remote").then_some(Ok(()))
    })
    .unwrap_or_else(|| Err(LocalGroupError::on(server, doing, last)))
}

/// Waits until a member accepts clients of its replicated database.
pub fn wait_online(server: &Server, timeout: Duration) -> Result<()> {
    wait_until(server, &["online"], timeout, |_| false)
}

/// Waits until a member is online, draining or drained. One that has failed gets time to repair
/// itself, and `tell` gets its first failure.
pub fn wait_started(server: &Server, timeout: Duration, tell: impl FnOnce(&str)) -> Result<()> {
    let mut tell = Some(tell);
    let states = ["online", "draining", "drained"];
    wait_until(server, &states, timeout, |failure| {
        if let Some(tell) = tell.take() {
            tell(failure);
        }
        true
    })
}

fn wait_until(
    server: &Server,
    states: &[&str],
    timeout: Duration,
    mut may_heal: impl FnMut(&str) -> bool,
) -> Result<()> {
    let (mut last, mut asked) = (String::new(), Asked::new(server));
    wait_for(timeout, || match asked.state() {
        Ok(g) if states.contains(&&*g.state) => Some(Ok(())),
        Ok(GroupState {
            state,
            failure: Some(failure),
            keeps_data: false,
            ..
        }) if state == "failed" && may_heal(&failure) => {
            last = format!("it is failed: {failure}");
            None
        }
        Ok(g) if g.state == "failed" || g.state == "left" => Some(Err(LocalGroupError::on(
            server,
            "waiting until it is online",
            format!("it is {}: {}", g.state, g.failure.unwrap_or_default()),
        ))),
        Ok(g) => {
            last = format!("it is {}", g.state);
            None
        }
        Err(e) => {
            last = e.cause;
            // The server has ended, so waiting is useless.
            server.pid().is_none().then(|| {
                Err(LocalGroupError::on(
                    server,
                    "waiting until it is online",
                    "the server is not running",
                ))
            })
        }
    })
    .unwrap_or_else(|| {
        Err(LocalGroupError::on(
            server,
            format!("waiting {} s until it is online", timeout.as_secs()),
            &last,
        ))
    })
}
