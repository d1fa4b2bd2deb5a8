//! A new member that begins as a base backup.

use super::checks::Plan;
use super::configuration::{self, Setting};
use super::{Request, during, server};
use crate::commands::progress;
use nix::sys::memfd::{MFdFlags, memfd_create};
use postgres_r::local_group::Result;
use postgres_r::local_group::libpq::Conninfo;
use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::path::Path;

/// Settings that say what one member is to its group, with their defaults.
const OWN_SETTINGS: &str = "SELECT name, boot_val FROM pg_settings WHERE name IN ('replication_member_role', 'replication_leader_priority')";

/// The source may be of a release without `pg_stat_replication_databases`.
const OTHER_DATABASES: &str = "SELECT string_agg(quote_ident(datname), ', ' ORDER BY datname) FROM pg_database, pg_stat_get_replication_group()
    WHERE NOT datistemplate AND datname NOT IN ('postgres', database)
    AND NOT EXISTS (SELECT FROM pg_shdepend WHERE (classid, objid, deptype) = (pg_database.tableoid, pg_database.oid, 'g'))";

/// Copies a member, configures and starts the copy, and waits until it is in step.
pub fn join(request: &Request, votes: bool) -> Result<()> {
    let (plan, mut source) = Plan::make(request)?;
    let mut say = progress();
    let outside_files = configuration::outside_files(&mut source)?;
    let mut settings = plan.settings();
    let defaults = source.query(OWN_SETTINGS)?;
    settings.extend(
        defaults
            .iter()
            .map(|row| Setting::new(row.text(0), row.text(1))),
    );
    if !votes {
        settings.push(Setting::new("replication_member_role", "non_voter"));
    }
    let others = source.value(OTHER_DATABASES)?;
    if !others.is_empty() {
        say(&format!(
            "these databases are copied, but not replicated, so they will drift apart: {others}"
        ));
    }

    say("copying the data");
    copy(&source.conninfo, &plan.data)?;
    for (name, content) in outside_files {
        say(&format!(
            "the source has {name} elsewhere; the copy has it in its data directory"
        ));
        configuration::write(&plan.data, name, content)?;
    }
    configuration::configure(&plan.data, &settings, &request.config)?;
    say(&format!(
        "starting the server, with listen_addresses = '{}' and port {}",
        plan.client_hosts.join(","),
        plan.port
    ));
    server::control(&plan, "start")?;
    say("joining the group");
    server::await_state(
        &plan,
        &source.conninfo,
        &source.report.database,
        "online",
        &mut say,
    )?;
    say(&format!(
        "the new member is in step; its log is {}",
        plan.log.display()
    ));
    Ok(())
}

/// Takes a base backup. Everybody can read a command line, so secrets go through a service file in
/// memory.
fn copy(source: &Conninfo, data: &Path) -> Result<()> {
    let step = "running pg_basebackup";
    let (public, secrets) = source.split_secrets();
    let mut command = server::program("pg_basebackup")?;
    let mut service = String::from("[pgr]\n");
    for (keyword, value) in secrets {
        match &*keyword {
            // A service file would cut spaces off its end.
            "password" => {
                command.env("PGPASSWORD", value);
            }
            _ => service += &format!("{keyword}={value}\n"),
        }
    }
    let mut file = File::from(memfd_create("service", MFdFlags::empty()).map_err(during(step))?);
    file.write_all(service.as_bytes()).map_err(during(step))?;
    command
        .env(
            "PGSERVICEFILE",
            format!("/proc/self/fd/{}", file.as_raw_fd()),
        )
        .env("PGSERVICE", "pgr")
        .args(["--progress", "-c", "fast", "-d", &public.to_text(), "-D"])
        .arg(data);
    server::run(step, &mut command)
}
