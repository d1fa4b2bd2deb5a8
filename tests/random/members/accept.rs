//! A member that comes by ACCEPT REPLICATION, so that its database and roles have other OIDs.

use local_group::{Result, Server};
use support::{TIMEOUT, TestGroup};

/// Adds such a member, with these lines in its configuration. The server creates these roles for
/// itself first, so they have other OIDs than in the group.
pub fn add_member(group: &mut TestGroup, configuration: &str, roles: &[&str]) -> Result<()> {
    let (provider, number) = (group.member(1)?.clone(), group.servers.len() + 1);
    let server = Server {
        number,
        data: group.dir.join(format!("m{number}")),
        log: group.dir.join(format!("m{number}.log")),
        port: provider.port + number as u16 - 1,
        ..provider.clone()
    };
    group.servers.push(server.clone());
    server.initdb_once(group.initdb_template())?;
    server.configure(&format!(
        "port = {}\nlisten_addresses = '127.0.0.1'\nunix_socket_directories = ''
        replication_gcs = '{};seeds={}'
        replication_provider = 'host=127.0.0.1 port={} user=postgres'\n{configuration}\n",
        server.port,
        group.tcp_gcs(&server),
        group.group_address(&provider),
        provider.port
    ))?;
    server.start(TIMEOUT)?;
    let (database, name) = (&group.database, &group.group);
    // The first role takes the OID that the database has on the other members.
    for role in ["past_role"].iter().chain(roles) {
        server.execute(
            "postgres",
            "creating a role",
            &format!("CREATE ROLE {role}"),
        )?;
    }
    let create = format!("CREATE DATABASE {database} TEMPLATE template0 STRATEGY file_copy");
    server.execute("postgres", "creating the database", &create)?;
    let accept = format!("ALTER DATABASE {database} ACCEPT REPLICATION FROM GROUP {name}");
    server.execute(database, "accepting", &accept)?;
    group.await_online(number);
    Ok(())
}
