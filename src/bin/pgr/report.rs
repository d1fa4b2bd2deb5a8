//! What a member says about itself and its group, and what is wrong by that.

use super::connect::NO_GROUP;
use postgres_r::local_group::libpq::{self, Connection, Row};

/// A group, as one member knows it.
pub struct Report {
    pub group: String,
    pub database: String,
    /// Number of the member that was asked.
    pub member_id: u16,
    pub state: String,
    pub failure: Option<String>,
    pub members: Vec<Member>,
}

/// A member. `None` stands for what is unknown.
pub struct Member {
    pub id: u16,
    pub address: String,
    pub role: String,
    pub is_connected: bool,
    pub last_committed_gid: Option<u64>,
}

impl Member {
    const COLUMNS: &str = "member_id, address, role, connected, last_committed_gid";

    fn of(row: &Row) -> Member {
        Member {
            id: row.number(0).unwrap_or_default(),
            address: row.text(1).into(),
            role: row.text(2).into(),
            is_connected: row.is_true(3),
            last_committed_gid: row.number(4),
        }
    }

    fn problem(&self) -> Option<&'static str> {
        if !self.is_connected {
            return Some("is not connected");
        }
        (self.role == "learner").then_some("has not finished joining")
    }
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
        let columns = Member::COLUMNS;
        let members = server.query(&format!(
            "SELECT {columns} FROM pg_stat_get_replication_members() ORDER BY 1"
        ))?;
        Ok(Some(Report {
            group: row.text(0).into(),
            database: row.text(1).into(),
            member_id: row.number(2).unwrap_or_default(),
            state: row.text(3).into(),
            failure: row.get(4).map(Into::into),
            members: members.iter().map(Member::of).collect(),
        }))
    }

    /// What needs attention, in a sentence each.
    pub fn problems(&self) -> Vec<String> {
        let (me, state) = (self.member_id, &self.state);
        let own = match &self.failure {
            Some(failure) => Some(format!("member {me} is {state}: {failure}")),
            None => (state != "online").then(|| format!("member {me} is {state}")),
        };
        let is_told = own.is_some();
        let others = (self.members.iter())
            .filter(|m| m.id != me || !is_told)
            .filter_map(|m| Some(format!("member {} {}", m.id, m.problem()?)));
        own.into_iter().chain(others).collect()
    }

    /// One sentence about the group.
    pub fn summary(&self) -> String {
        format!(
            "group {}, database {}, as member {} knows it",
            self.group, self.database, self.member_id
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
            "committed",
        ];
        let row = |m: &Member| {
            let own_state = (m.id == self.member_id).then_some(&self.state);
            vec![
                m.id.to_string(),
                m.address.clone(),
                m.role.clone(),
                cell(Some(yes_or_no(m.is_connected))),
                cell(own_state),
                cell(m.last_committed_gid),
            ]
        };
        let rows = self.members.iter().map(row);
        [headings.map(String::from).to_vec()]
            .into_iter()
            .chain(rows)
            .collect()
    }
}

fn yes_or_no(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}

/// A value in a table, or a dash for an unknown one.
fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".into(), |value| value.to_string())
}
