//! A new member that votes and keeps the log, but has no data.

use super::checks::Plan;
use super::configuration::{self, AUTO, Setting};
use super::{Request, during, server};
use crate::commands::progress;
use postgres_r::local_group::group::quote;
use postgres_r::local_group::libpq::{Connection, Conninfo};
use postgres_r::local_group::{Account, LocalGroupError, Result};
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

/// Options of a connection string that name files. The server has another working directory.
const FILE_OPTIONS: [&str; 6] = [
    "passfile",
    "sslcert",
    "sslkey",
    "sslrootcert",
    "sslcrl",
    "sslcrldir",
];

/// The server has the group's secret, so it trusts nobody. Its account and root come in by the
/// socket.
const HBA: &str = "local all all peer map=owner\nhost all all all scram-sha-256\n";

/// Makes a small server, and waits until it is a witness of the group.
pub fn witness(request: &Request) -> Result<()> {
    let (plan, mut source) = Plan::make(request)?;
    let mut say = progress();
    let superuser = source.value("SELECT rolname FROM pg_roles WHERE oid = 10")?;
    let provider = with_absolute_paths(source.conninfo.clone());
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
    let map = owners.map(|owner| format!("owner {} {}\n", quote(owner), quote(&superuser)));
    configuration::write(&plan.data, "pg_hba.conf", HBA)?;
    configuration::write(&plan.data, "pg_ident.conf", map.concat())?;
    configuration::configure(&plan.data, &settings, &request.config)?;

    // The provider's password stays on disk only as long as the statement needs it.
    let provider_line = Setting::new("replication_provider", provider.to_text());
    configuration::write(&plan.data, AUTO, provider_line.to_string())?;
    let (owner, report) = (
        provider.split_secrets().0.with("user", superuser),
        &source.report,
    );
    let accepted = server::control(&plan, "start").and_then(|()| {
        say("joining the group");
        accept(&plan, &owner, &report.database, &report.group)
    });
    configuration::write(&plan.data, AUTO, "")?;
    if let Err(error) = accepted {
        // It may never have started.
        let _ = server::control(&plan, "stop");
        let cause = format!(
            "{}\nThe server is stopped. Remove {} before you try again.",
            error.cause,
            plan.data.display()
        );
        return Err(LocalGroupError { cause, ..error });
    }
    server::control(&plan, "reload")?;
    server::await_state(&plan, &owner, &report.database, "witness", &mut say)?;
    say(&format!(
        "the witness votes; its log is {}",
        plan.log.display()
    ));
    Ok(())
}

fn with_absolute_paths(conninfo: Conninfo) -> Conninfo {
    FILE_OPTIONS.iter().fold(conninfo, |conninfo, keyword| {
        let path = conninfo.get(keyword).filter(|path| *path != "system");
        match path.and_then(|path| std::path::absolute(path).ok()) {
            Some(path) => conninfo.with(keyword, path.display()),
            None => conninfo,
        }
    })
}

fn accept(plan: &Plan, owner: &Conninfo, database: &str, group: &str) -> Result<()> {
    let step = "joining the group";
    let entrance = server::entrances(plan, owner)?.into_iter().next();
    let entrance =
        entrance.ok_or_else(|| LocalGroupError::new(step, "the server has no socket"))?;
    let run = |database: &str, sql: &str| {
        let session = Connection::open(&entrance.clone().with("dbname", database));
        session
            .and_then(|mut session| session.execute(sql))
            .map_err(during(step))
    };
    let (name, group) = (quote(database), quote(group));
    if database != "postgres" {
        run(
            "postgres",
            &format!("CREATE DATABASE {name} TEMPLATE template0"),
        )?;
    }
    run(
        database,
        &format!("ALTER DATABASE {name} ACCEPT REPLICATION FROM GROUP {group}"),
    )
}
