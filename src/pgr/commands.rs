//! The commands of `pgr`, one function for each.

use crate::arguments::{AnyGroup, Command, NewServer, OneServer};
use crate::connect::alter;
use crate::console::{print_report, programs, progress};
use crate::environment::wrong;
use crate::members::Entry;
use crate::new_member::{self, Request};
use crate::sessions::Departure;
use crate::target::TargetServer;
use crate::{
    demo, diagnostics, drain, health, interrupt, log, moving, patience, restart, shrink, wait,
};
use local_group::server::StopMode;
use local_group::{LocalGroup, Result, Server, UpOptions, status, verify};
use nix::sys::signal::Signal;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

const START_TIMEOUT: Duration = Duration::from_secs(300);

pub fn run(command: Command) -> Result<ExitCode> {
    use Command::{Demo, Health, Run};
    if !matches!(command, Run(_) | Health { .. } | Demo { .. }) {
        patience::watch();
    }
    match command {
        Command::Backup(action) => crate::run::backup(action)?,
        Command::Run(flags) => crate::run::run(*flags)?,
        Command::ArchiveWal { place, file } => crate::run::archive_wal(place, &file)?,
        Command::Wait {
            server,
            members,
            timeout,
        } => {
            wait::wait(&target(server)?, members, Duration::from_secs(timeout))?;
        }
        Command::Drain {
            server, undo: true, ..
        } => drain::undo(&target(server)?)?,
        Command::Drain {
            server,
            grace,
            timeout,
            force,
            ..
        } => {
            let [grace, timeout] = [grace, timeout].map(Duration::from_secs);
            interrupt::watch()?;
            drain::drain(&target(server)?, grace, timeout, force)?;
            interrupt::settle();
        }
        Command::Config(action) => crate::config::run(action)?,
        Command::Restart(flags) => restart::restart(&flags)?,
        Command::Up {
            members,
            dir,
            port,
            db,
            init,
            pgbench_scale,
            config,
        } => {
            let mut options = UpOptions::new(programs()?);
            options.members = members;
            options.port = port;
            options.group.clone_from(&db);
            options.database = db;
            options.init = init;
            options.pgbench_scale = pgbench_scale;
            options.configuration = config.join("\n");
            let group = LocalGroup::up(&dir.dir, &options, &mut progress())?;
            outln!(
                "The group is online. Connect with\n{}",
                group.how_to_connect()
            );
        }
        Command::Join {
            dir,
            from,
            listen,
            server,
            no_vote,
        } => match from.zip(listen) {
            Some((from, listen)) => {
                new_member::join(&request(from, dir.dir, listen, server), !no_vote)?
            }
            None => drop(LocalGroup::open(&dir.dir)?.join(&mut progress())?),
        },
        Command::Witness {
            dir,
            from,
            listen,
            server,
        } => new_member::witness(&request(from, dir, listen, server))?,
        Command::Status { group, json } => {
            return match folder(&group)? {
                Some(group) => Ok(super::status::of_folder(&group, json)),
                None => super::status::of_member(enter(group.dir, group.connection)?, json),
            };
        }
        Command::Report(server) => diagnostics::print(enter(server.dir, server.connection)?)?,
        Command::Leave { connection } => alter(&connection, "STOP REPLICATION")?,
        Command::Remove { connection, member } => {
            alter(&connection, &format!("REMOVE MEMBER NUMBER {member}"))?;
        }
        Command::Shrink { peers, connection } => shrink::shrink(&peers, connection.as_deref())?,
        Command::Leader { connection, member } => {
            alter(&connection, &format!("SET LEADER NUMBER {member}"))?;
        }
        Command::Verify { group, timeout } => {
            let timeout = Duration::from_secs(timeout);
            let report = match folder(&group)? {
                Some(group) => verify::verify(&group, timeout)?,
                None => {
                    let ways = enter(group.dir, group.connection)?.ways;
                    verify::compare_databases(|name| ways.reach(name), &[], timeout)?
                }
            };
            return Ok(print_report(&report));
        }
        Command::Move {
            step,
            from,
            to,
            timeout,
            run_as_owner,
        } => moving::run(step, &from, &to, Duration::from_secs(timeout), run_as_owner)?,
        Command::Kill(m) => LocalGroup::open(&m.dir.dir)?.member(m.member)?.kill()?,
        Command::Stop(m) => stop(LocalGroup::open(&m.dir.dir)?.member(m.member)?)?,
        Command::Start(m) => {
            let group = LocalGroup::open(&m.dir.dir)?;
            let server = group.member(m.member)?;
            if server.pid().is_some() {
                outln!("member {} is running already", m.member);
            } else {
                server.start(START_TIMEOUT)?;
            }
            status::wait_started(server, START_TIMEOUT, |failure| {
                outln!(
                    "member {} has failed, and tries to recover: {failure}",
                    m.member
                );
            })?;
            // The member may be online for a moment before it drains.
            let drains = (server.open("postgres"))
                .and_then(|mut session| session.query_one(&format!("SHOW {}", drain::SETTING)));
            if drains.is_ok_and(|row| row.text(0) == "on") {
                let (number, data) = (m.member, server.data.display());
                outln!("member {number} is drained; `pgr drain --undo -D {data}` ends that");
            }
        }
        Command::Pause(m) => LocalGroup::open(&m.dir.dir)?
            .member(m.member)?
            .signal_all(Signal::SIGSTOP)?,
        Command::Resume(m) => LocalGroup::open(&m.dir.dir)?
            .member(m.member)?
            .signal_all(Signal::SIGCONT)?,
        Command::Down { dir, purge } => {
            let group = LocalGroup::open(&dir.dir)?;
            if purge {
                group.purge()?;
            } else {
                group.stop_all(StopMode::Fast)?;
            }
        }
        Command::Demo { time, port, dir } => return demo::run(time, port, dir),
        Command::Health { listen, connection } => health::serve(&listen, &connection)?,
        Command::Log { dir, check } => log::check(&dir, !check)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn stop(server: &Server) -> Result<()> {
    let login = Some("user=postgres dbname=postgres");
    let target = TargetServer::new(Some(server.data.clone()), login)?.in_one_session();
    if let Some(departure) = Departure::ask(&target) {
        departure.see_off(&target, departure.deadline(), |news| outln!("{news}"));
    }
    server.stop(StopMode::Fast)
}

fn target(server: OneServer) -> Result<TargetServer> {
    TargetServer::new(server.dir, server.connection.as_deref())
}

/// The group of `pgr up`, if the user has named one.
fn folder(group: &AnyGroup) -> Result<Option<LocalGroup>> {
    match (
        group.dir.as_deref().filter(|dir| LocalGroup::is_in(dir)),
        &group.connection,
    ) {
        (Some(_), Some(_)) => Err(wrong(
            "-D",
            "the folder of a group takes no connection string",
        )),
        (dir, _) => dir.map(LocalGroup::open).transpose(),
    }
}

fn enter(dir: Option<PathBuf>, connection: Option<String>) -> Result<Entry> {
    Entry::open(&TargetServer::with_password(dir, connection.as_deref())?)
}

fn request(from: String, data: PathBuf, listen: String, server: NewServer) -> Request {
    Request {
        from,
        data,
        listen,
        advertise: server.advertise,
        port: server.port,
        config: server.config,
    }
}
