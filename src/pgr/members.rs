//! Finds all members of a group from a connection string that names one of them, or more.

use super::connect::connect;
use super::report::{Member, Report};
use local_group::libpq::{Connection, Conninfo};
use local_group::verify::Members;
use local_group::{LocalGroupError, Result};
use std::collections::BTreeMap;

/// Connects to a database, by default the group's first, on every member that has data. Those that
/// the string doesn't name are looked for on the hosts of their addresses, at the same port.
pub fn reach(connection: &str, database: Option<&str>) -> Result<Members> {
    let named = connect(connection)?.conninfo().servers();
    let (mut found, mut failures, mut group) = (BTreeMap::new(), Vec::new(), None);
    for server in &named {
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
        let server = (found.remove(&member.id)).map_or_else(|| look(&named[0], member), Ok);
        let client = server.and_then(|server| {
            Connection::open(&server.with("dbname", database.unwrap_or(&group.database)))
                .map_err(|e| e.to_string())
        });
        members.add(member.id.into(), client);
    }
    Ok(members)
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
