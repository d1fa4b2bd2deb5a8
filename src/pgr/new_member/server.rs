//! Starts a new server, and waits until its group has taken it in.

use super::checks::{NewMemberPlan, is_wildcard};
use super::during;
use crate::console::programs;
use local_group::libpq::{Connection, Conninfo, Ping};
use local_group::scope::FOR_MAINTENANCE;
use local_group::{LocalGroupError, Result};
use pgr_core::datadir::failed;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// How long a new member may make no progress.
const TIMEOUT: Duration = Duration::from_secs(600);
const SEEDS_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The shortest time between two lines about progress.
const SAY_INTERVAL: Duration = Duration::from_secs(5);
/// The longest pause between two knocks at a closed database. Each one leaves lines in the server's
/// log.
const KNOCK_INTERVAL_MAX: Duration = Duration::from_secs(30);
const LOG_LINES_SHOWN: usize = 8;

/// A command with one of PostgreSQL's programs.
pub fn program(name: &str) -> Result<Command> {
    let mut command = Command::new(programs()?.join(name));
    command.stdin(Stdio::null());
    Ok(command)
}

/// Runs a program, whose errors the user sees.
pub fn run(step: &str, command: &mut Command) -> Result<()> {
    let status = command.status().map_err(during(step))?;
    status
        .success()
        .then_some(())
        .ok_or_else(|| LocalGroupError::new(step, status))
}

/// Starts the server. It keeps its output open, so a pipe would never end.
pub fn start(plan: &NewMemberPlan) -> Result<()> {
    let known = fs::metadata(&plan.log).map_or(0, |log| log.len() as usize);
    let mut command = program("pg_ctl")?;
    command
        .args(["start", "-w", "-t", "86400", "-D"])
        .arg(&plan.data)
        .arg("-l")
        .arg(&plan.log);
    // The server would keep a password of the user in its environment.
    command
        .env_remove("PGPASSWORD")
        .current_dir("/")
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    run("running pg_ctl start", &mut command).map_err(|error| with_log(error, plan, known))?;
    plan.folder.keep()
}

/// Adds the end of the log, from a byte on.
fn with_log(error: LocalGroupError, plan: &NewMemberPlan, from: usize) -> LocalGroupError {
    let log = fs::read(&plan.log).unwrap_or_default();
    let log = String::from_utf8_lossy(log.get(from..).unwrap_or_default());
    let lines: Vec<&str> = log.lines().collect();
    let log = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n");
    LocalGroupError { log, ..error }
}

/// The ways to a running server as this user: its socket, then its addresses.
fn entrances(plan: &NewMemberPlan, user: &Conninfo) -> Result<Vec<Conninfo>> {
    let running = fs::read_to_string(plan.data.join("postmaster.pid"));
    let running = running
        .map_err(|e| with_log(LocalGroupError::new("looking for the server", e), plan, 0))?;
    let line = |number| running.lines().nth(number).unwrap_or_default().trim();
    let (port, socket) = (line(3).parse().unwrap_or(plan.port), line(4));
    let addresses = [line(5)]
        .into_iter()
        .chain(plan.client_hosts.iter().map(String::as_str));
    let mut hosts = vec![socket];
    hosts.extend(addresses.map(|host| if is_wildcard(host) { "localhost" } else { host }));
    hosts.retain(|host| !host.is_empty());
    hosts.dedup();
    Ok(hosts.iter().map(|host| user.at_own(host, port)).collect())
}

/// Waits until the server is online. An error has the server's reason.
pub fn await_state(
    plan: &NewMemberPlan,
    user: &Conninfo,
    database: &str,
    wanted: &str,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    let entrances = entrances(plan, user)?;
    let open = |entrance: &Conninfo| {
        FOR_MAINTENANCE.into_iter().find_map(|name| {
            let mut session =
                Connection::open_at_once(&entrance.clone().with("dbname", name)).ok()?;
            session.execute(STATE).ok().map(|()| session)
        })
    };
    let outcome = match (entrances.iter().find_map(open), entrances.first()) {
        (Some(mut session), _) => watch(&mut session, wanted, say),
        (None, Some(entrance)) => knock(&plan.data, &entrance.clone().with("dbname", database)),
        (None, None) => Err("the server listens for no clients".into()),
    };
    outcome.map_err(|why| {
        let why = format!(
            "{why}\npgr has not stopped the server. See {}",
            plan.log.display()
        );
        LocalGroupError::new("joining the group", why)
    })
}

const STATE: &str = "SELECT state, failure, last_committed_gid, last_ordered_gid FROM pg_stat_get_replication_group()";

fn watch(
    session: &mut Connection,
    wanted: &str,
    say: &mut dyn FnMut(&str),
) -> std::result::Result<(), String> {
    let (mut said, mut said_at) = (String::new(), Instant::now());
    loop {
        let row = session.query_opt(STATE).map_err(|e| e.to_string())?;
        let Some(row) = row else {
            // A witness first asks its seeds for the group.
            if said_at.elapsed() > SEEDS_TIMEOUT {
                return Err("the server has found no group at its seeds".into());
            }
            std::thread::sleep(POLL_INTERVAL);
            continue;
        };
        let failure = row
            .get(1)
            .map_or_else(String::new, |failure| format!(": {failure}"));
        let now = match row.text(0) {
            state if state == wanted => return Ok(()),
            "failed" => return Err(format!("the server has failed{failure}")),
            state => format!(
                "the server is {state}, at GID {} of {}{failure}",
                row.text(2),
                row.text(3)
            ),
        };
        if now != said && said_at.elapsed() > SAY_INTERVAL {
            say(&now);
            (said, said_at) = (now, Instant::now());
        } else if said_at.elapsed() > TIMEOUT {
            return Err(format!("no progress for {} s: {now}", TIMEOUT.as_secs()));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// For a server that does not let this user in. A closed database gives its reason before it asks
/// who connects.
fn knock(data: &Path, database: &Conninfo) -> std::result::Result<(), String> {
    let begun = Instant::now();
    loop {
        std::thread::sleep(
            begun
                .elapsed()
                .clamp(Duration::from_secs(1), KNOCK_INTERVAL_MAX),
        );
        let ping = Connection::ping(database).map_err(|e| e.message)?;
        if ping == Ping::Open {
            return Ok(());
        }
        let is_over = failed::is_set(data) || ping == Ping::Silent || begun.elapsed() > TIMEOUT;
        if is_over && let Err(refusal) = Connection::open(database) {
            return Err(refusal.message);
        }
    }
}
