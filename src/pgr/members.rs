//! Finds all members of a group from a connection to one of them.

use super::connect::connect_by;
use super::new_member::during;
use super::report::{Member, Report};
use super::target::Target;
use local_group::libpq::{Connection, Conninfo};
use local_group::verify::Members;
use local_group::{LocalGroupError, Result};
use std::collections::BTreeMap;

/// A session on the member that the user has named, and the ways to the others.
pub struct Entry {
    pub session: Connection,
    pub ways: Ways,
}

impl Entry {
    /// On a terminal, this asks for a password that is missing.
    pub fn open(target: &Target) -> Result<Entry> {
        let entrance = target.entrance().map_err(during("connecting"))?;
        let session = connect_by(&entrance, Connection::open_at_once)?;
        let ways = Ways::of(target, &session);
        Ok(Entry { session, ways })
    }
}

/// Where members take clients. The group itself knows only their addresses for each other.
#[derive(Clone)]
pub struct Ways {
    /// The servers that the user has named.
    named: Vec<Conninfo>,
    /// The options for any other member. It is looked for on the host of its address.
    pub like: Conninfo,
}

impl From<&Connection> for Ways {
    fn from(session: &Connection) -> Ways {
        let mut like = session.same_server();
        let password = like.get("password").unwrap_or_default();
        let mut all = session.conninfo().with("password", password);
        // The others need not be asked at once only because this session is.
        if like.get("options") == Some(local_group::AT_ONCE) {
            [like, all] = [like, all].map(|used| used.with("options", ""));
        }
        Ways {
            named: all.servers(),
            like,
        }
    }
}

impl Ways {
    pub fn of(target: &Target, session: &Connection) -> Ways {
        let mut ways = Ways::from(session);
        // The way to a data directory's server drops the user's demands on TLS. Others keep them.
        if target.is_local() {
            let [port, password] =
                ["port", "password"].map(|key| ways.like.get(key).unwrap_or_default());
            ways.like =
                (target.conninfo.clone().with("port", port)).with_default("password", password);
        }
        ways
    }

    /// Connects to a database, by default the group's first, on every member that has data.
    pub fn reach(&self, database: Option<&str>) -> Result<Members> {
        let (mut found, mut failures, mut group) = (BTreeMap::new(), Vec::new(), None);
        for server in &self.named {
            match ask(server) {
                Ok(report) => {
                    found.insert(report.member_id, server.clone());
                    group.get_or_insert(report);
                }
                Err(why) => failures.push(why),
            }
        }
        let group = group
            .ok_or_else(|| LocalGroupError::new("looking for the members", failures.join("; ")))?;
        let mut members = Members::default();
        for member in group.members.iter().filter(|m| m.role != "witness") {
            let server = (found.remove(&member.id)).map_or_else(|| look(&self.like, member), Ok);
            let client = server.and_then(|server| {
                Connection::open(&server.with("dbname", database.unwrap_or(&group.database)))
                    .map_err(|e| e.to_string())
            });
            members.add(member.id.into(), client);
        }
        Ok(members)
    }
}

/// Looks for a member on the host of its address.
pub fn look(like: &Conninfo, member: &Member) -> std::result::Result<Conninfo, String> {
    let address = &*member.address;
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let (host, port) = (
        host.trim_matches(['[', ']']),
        like.get("port").unwrap_or("5432"),
    );
    let server = like.at(host, port);
    let found = ask(&server)
        .map_err(|why| format!("{host}, port {port}: {why}"))?
        .member_id;
    if found == member.id {
        return Ok(server);
    }
    Err(format!(
        "{host}, port {port}, is member {found}; name the hosts and ports of all members"
    ))
}

fn ask(server: &Conninfo) -> std::result::Result<Report, String> {
    Report::ask(&mut Connection::open(server).map_err(|e| e.to_string())?)
}
