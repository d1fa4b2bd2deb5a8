//! What a member says about itself and its group, and what is wrong by that.

use super::connect::NO_GROUP;
use local_group::libpq::{self, Connection, Row};
use local_group::scope;

/// A member counts as stuck if it is further behind than this.
const LAG_SECONDS_MAX: f64 = 60.0;

/// Commits count as waiting for a member if this part of its promises comes late.
const LATE_FRACTION_MAX: f64 = 0.5;

/// Most databases that a summary names.
const NAMES_MAX: usize = 5;

/// A group, as one member knows it.
#[derive(Default)]
pub struct Report {
    pub group: String,
    pub database: String,
    /// All that are replicated.
    pub databases: Vec<String>,
    /// Number of the member that was asked.
    pub member_id: u16,
    pub state: String,
    pub failure: Option<String>,
    pub members: Vec<Member>,
}

/// A member. `None` stands for what is unknown.
#[derive(Default)]
pub struct Member {
    pub id: u16,
    pub address: String,
    pub role: String,
    pub is_connected: bool,
    pub last_committed_gid: Option<u64>,
    pub state: Option<String>,
    pub is_leader: Option<bool>,
    pub leader_priority: Option<i32>,
    pub term: Option<u64>,
    pub elections: Option<u64>,
    pub lag_seconds: Option<f64>,
    pub round_trip_seconds: Option<f64>,
    pub flush_seconds: Option<f64>,
    pub has_lease: Option<bool>,
    /// Why it has no lease.
    pub lease_reason: Option<String>,
    pub promise_seconds: Option<f64>,
    pub delay_seconds: Option<f64>,
    pub late_fraction: Option<f64>,
}

/// Text after FROM with a row for each member. Until an upgrade has completed the catalogs, the
/// columns of health or of leases may be NULL.
pub fn members_source(server: &mut Connection) -> libpq::Result<String> {
    let exists = "SELECT to_regproc('pg_stat_get_replication_health') IS NOT NULL,
        to_regproc('pg_stat_get_replication_leases') IS NOT NULL";
    let exists = server.query_one(exists)?;
    let health = if exists.is_true(0) {
        "pg_stat_get_replication_health() h"
    } else {
        "jsonb_to_recordset('[]') h(member_id int4, state text, is_leader bool, leader_priority int4, term int8, elections int8,
            lag_seconds float8, round_trip_seconds float8, flush_seconds float8)"
    };
    let leases = if exists.is_true(1) {
        "pg_stat_get_replication_leases() l"
    } else {
        "jsonb_to_recordset('[]') l(member_id int4, has_lease bool, reason text,
            promise_seconds float8, delay_seconds float8, late_fraction float8)"
    };
    Ok(format!(
        "pg_stat_get_replication_members() m LEFT JOIN {health} USING (member_id)
            LEFT JOIN {leases} USING (member_id)"
    ))
}

impl Member {
    const COLUMNS: &str = "member_id, address, role, connected, last_committed_gid, state, is_leader, leader_priority, term,
        elections, lag_seconds, round_trip_seconds, flush_seconds,
        has_lease, reason, promise_seconds, delay_seconds, late_fraction";

    fn of(row: &Row) -> Member {
        Member {
            id: row.number(0).unwrap_or_default(),
            address: row.text(1).into(),
            role: row.text(2).into(),
            is_connected: row.is_true(3),
            last_committed_gid: row.number(4),
            state: row.get(5).map(Into::into),
            is_leader: row.get(6).map(|_| row.is_true(6)),
            leader_priority: row.number(7),
            term: row.number(8),
            elections: row.number(9),
            lag_seconds: row.number(10),
            round_trip_seconds: row.number(11),
            flush_seconds: row.number(12),
            has_lease: row.get(13).map(|_| row.is_true(13)),
            lease_reason: row.get(14).map(Into::into),
            promise_seconds: row.number(15),
            delay_seconds: row.number(16),
            late_fraction: row.number(17),
        }
    }

    /// Whether it has a read lease, or why not.
    pub fn lease_cell(&self) -> String {
        match &self.lease_reason {
            Some(reason) => format!("no:{reason}"),
            None => cell(self.has_lease.map(yes_or_no)),
        }
    }

    /// What its promises cost the commits of the others, or would cost them.
    fn note(&self) -> Option<String> {
        let (id, delay) = (self.id, time_cell(self.delay_seconds));
        if self.lease_reason.as_deref() == Some("late") {
            let by =
                (self.delay_seconds).map_or(String::new(), |_| format!(" by {delay} on average"));
            return Some(format!(
                "member {id} has no read lease, because its promises come late{by}; its statements ask the leader"
            ));
        }
        (self.has_lease? && self.late_fraction? >= LATE_FRACTION_MAX)
            .then(|| format!("commits wait for member {id}, {delay} longer than for a majority"))
    }

    /// Whether it counts in majorities.
    pub fn votes(&self) -> bool {
        matches!(&*self.role, "voter" | "witness")
    }

    fn problem(&self) -> Option<String> {
        if !self.is_connected {
            return Some("is not connected".into());
        }
        // A member that is online may be known as `recovering` for a moment more. A long recovery
        // shows as lag.
        if let Some(
            state @ ("stalled" | "failed" | "no_quorum" | "lagging" | "draining" | "drained"),
        ) = self.state.as_deref()
        {
            return Some(format!("is {state}"));
        }
        if self.role == "learner" {
            return Some("has not finished joining".into());
        }
        let lag = self.lag_seconds.filter(|lag| *lag > LAG_SECONDS_MAX)?;
        Some(format!("is {lag:.0} s behind"))
    }
}

fn is_sound(state: &str) -> bool {
    matches!(state, "online" | "witness")
}

impl Report {
    /// Asks a member. The error is a text for the user.
    pub fn ask(server: &mut Connection) -> Result<Report, String> {
        let report = Report::query(server).map_err(|e| e.to_string())?;
        report.ok_or_else(|| NO_GROUP.into())
    }

    /// Asks a server. `None` if it belongs to no group.
    pub fn query(server: &mut Connection) -> libpq::Result<Option<Report>> {
        let sql = "SELECT group_name, database, member_id, state, nullif(failure, '') FROM pg_stat_get_replication_group()";
        let Some(row) = server.query_opt(sql)? else {
            return Ok(None);
        };
        let (columns, source) = (Member::COLUMNS, members_source(server)?);
        let members = server.query(&format!("SELECT {columns} FROM {source} ORDER BY 1"))?;
        let databases = scope::databases(server)?.into_iter();
        Ok(Some(Report {
            group: row.text(0).into(),
            database: row.text(1).into(),
            databases: databases
                .filter(|d| d.is_replicated)
                .map(|d| d.name)
                .collect(),
            member_id: row.number(2).unwrap_or_default(),
            state: row.text(3).into(),
            failure: row.get(4).map(Into::into),
            members: members.iter().map(Member::of).collect(),
        }))
    }

    /// The row of the member that was asked.
    pub fn own(&self) -> Option<&Member> {
        self.members.iter().find(|m| m.id == self.member_id)
    }

    /// The other members that have joined, are connected, and are online or witnesses.
    pub fn others_in_service(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|m| {
            m.id != self.member_id
                && m.problem().is_none()
                && m.state.as_deref().is_some_and(is_sound)
        })
    }

    pub fn leader(&self) -> Option<&Member> {
        self.members.iter().find(|m| m.is_leader == Some(true))
    }

    /// What needs attention, in a sentence each.
    pub fn problems(&self) -> Vec<String> {
        let (me, state) = (self.member_id, &self.state);
        let own = match &self.failure {
            Some(failure) => Some(format!("member {me} is {state}: {failure}")),
            None => (!is_sound(state)).then(|| format!("member {me} is {state}")),
        };
        let is_told = own.is_some();
        let others = (self.members.iter())
            .filter(|m| m.id != me || !is_told)
            .filter_map(|m| Some(format!("member {} {}", m.id, m.problem()?)));
        own.into_iter().chain(others).collect()
    }

    /// What may be intended, in a sentence each.
    pub fn notes(&self) -> impl Iterator<Item = String> {
        self.members.iter().filter_map(Member::note)
    }

    /// One sentence about the group.
    pub fn summary(&self) -> String {
        let leader = (self.leader()).map_or("no leader is known".into(), |m| {
            format!("the leader is member {}", m.id)
        });
        let databases = match self.databases.len() {
            0 | 1 => format!("database {}", self.database),
            2..=NAMES_MAX => format!("databases {}", self.databases.join(", ")),
            many => format!("{many} databases"),
        };
        format!(
            "group {}, {databases}, as member {} knows it: {leader}",
            self.group, self.member_id
        )
    }

    /// The members as cells of a table. The first row has the headings.
    pub fn table(&self) -> Vec<Vec<String>> {
        let headings = [
            "member",
            "address",
            "role",
            "connected",
            "state",
            "leader",
            "priority",
            "term",
            "elections",
            "committed",
            "lag",
            "round trip",
            "flush",
            "lease",
            "delay",
        ];
        let row = |m: &Member| {
            let own_state = (m.id == self.member_id).then_some(&self.state);
            vec![
                m.id.to_string(),
                m.address.clone(),
                m.role.clone(),
                cell(Some(yes_or_no(m.is_connected))),
                cell(own_state.or(m.state.as_ref())),
                cell(m.is_leader.map(yes_or_no)),
                cell(m.leader_priority),
                cell(m.term),
                cell(m.elections),
                cell(m.last_committed_gid),
                time_cell(m.lag_seconds),
                time_cell(m.round_trip_seconds),
                time_cell(m.flush_seconds),
                m.lease_cell(),
                time_cell(m.delay_seconds),
            ]
        };
        let rows = self.members.iter().map(row);
        [headings.map(String::from).to_vec()]
            .into_iter()
            .chain(rows)
            .collect()
    }
}

pub fn yes_or_no(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}

/// A value in a table, or a dash for an unknown one.
pub fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".into(), |value| value.to_string())
}

pub fn time_cell(seconds: Option<f64>) -> String {
    cell(seconds.map(|seconds| match seconds {
        ..1.0 => format!("{:.1} ms", seconds * 1000.0),
        _ => format!("{seconds:.1} s"),
    }))
}
