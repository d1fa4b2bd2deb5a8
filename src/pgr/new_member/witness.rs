//! A new member that votes and keeps the log, but has no data.

use super::checks::NewMemberPlan;
use super::configuration::{self, Setting};
use super::{Request, during, server};
use crate::console::progress;
use local_group::scope::FOR_MAINTENANCE;
use local_group::{Account, Result};
use pgr_core::datadir::group_file::INVITATION;
use postgres_protocol::escape::escape_identifier;
use std::io::Write as _;
use std::process::Stdio;

const SETTINGS: [(&str, &str); 5] = [
    ("replication_member_role", "witness"),
    ("shared_buffers", "16MB"),
    ("max_connections", "20"),
    ("min_wal_size", "32MB"),
    ("max_wal_size", "64MB"),
];

/// What a witness takes from the source.
const INHERITED: &str = "SELECT name, current_setting(name) FROM pg_settings
    WHERE (name ^@ 'replication_ssl_' OR name = 'replication_log_keep_size') AND source <> 'default'";

/// The server has the group's secret, so it trusts nobody. Its account and root come in by the
/// socket.
const HBA: &str = "local all all peer map=owner\nhost all all all scram-sha-256\n";

/// Makes a small server, and waits until it is a witness of the group.
pub fn witness(request: &Request) -> Result<()> {
    let (plan, mut source) = NewMemberPlan::make(request)?;
    let mut say = progress();
    let database = source.application_database()?;
    let superuser = source.value("SELECT rolname FROM pg_roles WHERE oid = 10")?;
    let invitation = source.invitation()?;
    let mut settings = plan.settings();
    settings.extend(SETTINGS.map(|(name, value)| Setting::new(name, value)));
    let inherited = source.query(INHERITED)?;
    settings.extend(
        inherited
            .iter()
            .map(|row| Setting::new(row.text(0), row.text(1))),
    );

    say("making a server without data");
    let mut initdb = server::program("initdb")?;
    initdb.args([
        "--auth=reject",
        "--locale=C",
        "-E",
        "UTF8",
        "-U",
        &superuser,
        "-D",
    ]);
    server::run(
        "running initdb",
        initdb.arg(&plan.data).stdout(Stdio::null()),
    )?;
    let owners = [&Account::for_dir(&plan.data)?.name, "root"];
    let map = owners.map(|owner| {
        format!(
            "owner {} {}\n",
            escape_identifier(owner),
            escape_identifier(&superuser)
        )
    });
    configuration::write(&plan.data, "pg_hba.conf", HBA)?;
    configuration::write(&plan.data, "pg_ident.conf", map.concat())?;
    let (owner, database) = (
        source.conninfo.split_secrets().0.with("user", superuser),
        &database,
    );
    // Statements about the group name one of its databases. Once it has joined, it can create none.
    if !FOR_MAINTENANCE.contains(&&**database) {
        create_database(&plan, database)?;
    }
    configuration::configure(&plan.data, &settings, &request.config)?;
    configuration::write(&plan.data, INVITATION, invitation)?;
    server::start(&plan)?;
    say("joining the group");
    server::await_state(&plan, &owner, database, "witness", &mut say)?;
    say(&format!(
        "the witness votes; its log is {}",
        plan.log.display()
    ));
    Ok(())
}

fn create_database(plan: &NewMemberPlan, name: &str) -> Result<()> {
    let step = "creating the empty database";
    let (statements, mut writer) = std::io::pipe().map_err(during(step))?;
    // Each character is an escape, because a line's end would end the statement.
    let name: String = name
        .chars()
        .map(|c| format!("\\+{:06X}", u32::from(c)))
        .collect();
    writeln!(writer, "CREATE DATABASE U&\"{name}\"").map_err(during(step))?;
    drop(writer);
    let mut alone = server::program("postgres")?;
    alone
        .args([
            "--single",
            "-c",
            "exit_on_error=on",
            "-c",
            "log_checkpoints=off",
            "-D",
        ])
        .arg(&plan.data);
    server::run(
        step,
        alone
            .arg("postgres")
            .stdin(statements)
            .stdout(Stdio::null()),
    )
}
