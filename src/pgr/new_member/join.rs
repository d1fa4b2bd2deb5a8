//! A new member that begins as a base backup.

use super::checks::NewMemberPlan;
use super::configuration::{self, Setting};
use super::folder::is_free;
use super::source::SourceServer;
use super::{Request, during, server};
use crate::console::progress;
use local_group::Result;
use local_group::libpq::Conninfo;
use local_group::scope::FOR_MAINTENANCE;
use nix::sys::memfd::{MFdFlags, memfd_create};
use pgr_core::datadir::group_file::INVITATION;
use pgr_core::datadir::join_signal;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::path::Path;

/// Settings that say what one member is to its group, with their defaults.
const OWN_SETTINGS: &str = "SELECT name, boot_val FROM pg_settings
    WHERE name IN ('replication_member_role', 'replication_leader_priority', 'replication_drain',
        'replication_read_lease')";

/// The source's tablespaces outside of its data directory.
const LOCATIONS: &str =
    "SELECT oid, l FROM pg_tablespace, pg_tablespace_location(oid) l WHERE l ^@ '/'";

/// The checkpoint of another backup can remove WAL before pg_basebackup has made its slot. This
/// one keeps it as long as the session lasts. It leaves a slot for each backup that has begun.
/// While a slot has such a name, the members also keep the group log.
const KEEP_WAL: &str = "SELECT pg_create_physical_replication_slot('pgr_join_' || pg_backend_pid(), true, true)
    WHERE (SELECT count(*) + count(*) FILTER (WHERE slot_name ^@ 'pgr_join_') + 2 FROM pg_replication_slots)
        <= current_setting('max_replication_slots')::int4";
/// This slot takes the other one's place, and keeps no WAL.
const KEEP_LOG: &str =
    "SELECT pg_create_physical_replication_slot('pgr_join_log_' || pg_backend_pid(), false, true)
    FROM pg_replication_slots WHERE active_pid = pg_backend_pid()";
const FREE_WAL: &str = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
    WHERE active_pid = pg_backend_pid() AND restart_lsn IS NOT NULL";

/// Copies a member, configures and starts the copy, and waits until it is in step.
pub fn join(request: &Request, votes: bool) -> Result<()> {
    let (plan, mut source) = NewMemberPlan::make(request)?;
    let mut say = progress();
    let database = source.application_database()?;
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
    let local = source
        .databases()?
        .into_iter()
        .filter(|d| d.is_local() && !FOR_MAINTENANCE.contains(&&*d.name));
    let others = Vec::from_iter(local.map(|database| database.name)).join(", ");
    if !others.is_empty() {
        say(&format!(
            "these databases are copied, but not replicated, so they will drift apart: {others}"
        ));
    }

    say("copying the data");
    let mappings = map_tablespaces(&mut source, &plan, &mut say)?;
    if source.query(KEEP_WAL)?.is_empty() {
        say("the source has too few free replication slots to keep the group log for this copy");
    }
    copy(&source.conninfo, &plan.data, &mappings)?;
    // If the session has ended meanwhile, so has the slot. Without a free one, the first one stays.
    let _ = source.query(KEEP_LOG).and_then(|_| source.query(FREE_WAL));
    for (name, content) in outside_files {
        say(&format!(
            "the source has {name} elsewhere; the copy has it in its data directory"
        ));
        configuration::write(&plan.data, name, content)?;
    }
    configuration::configure(&plan.data, &settings, &request.config)?;
    if !plan.data.join(&source.secret).exists() {
        // The session may have ended during the copy, and an invitation must be fresh.
        let invitation = SourceServer::connect(&request.from)?.invitation()?;
        configuration::write(&plan.data, INVITATION, invitation)?;
    }
    configuration::write(&plan.data, join_signal::NAME, "")?;
    say(&format!(
        "starting the server, with listen_addresses = '{}' and port {}",
        plan.client_hosts.join(","),
        plan.port
    ));
    server::start(&plan)?;
    say("joining the group");
    server::await_state(&plan, &source.conninfo, &database, "online", &mut say)?;
    say(&format!(
        "the new member is in step; its log is {}",
        plan.log.display()
    ));
    Ok(())
}

/// Options of pg_basebackup for the tablespaces whose locations this machine can't give them.
fn map_tablespaces(
    source: &mut SourceServer,
    plan: &NewMemberPlan,
    say: &mut dyn FnMut(&str),
) -> Result<Vec<String>> {
    let mut options = Vec::new();
    for row in source.query(LOCATIONS)? {
        let from = row.text(1);
        if fs::create_dir_all(from)
            .and_then(|()| is_free(Path::new(from)))
            .unwrap_or(false)
        {
            continue;
        }
        let to = plan.folder.spare().join(row.text(0)).display().to_string();
        say(&format!(
            "{from} is not free here, so its tablespace goes to {to}"
        ));
        options.push(format!(
            "-T{}={}",
            from.replace('=', "\\="),
            to.replace('=', "\\=")
        ));
    }
    Ok(options)
}

/// Takes a base backup. Everybody can read a command line, so secrets go through a service file in
/// memory.
fn copy(source: &Conninfo, data: &Path, options: &[String]) -> Result<()> {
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
        .arg(data)
        .args(options);
    server::run(step, &mut command)
}
