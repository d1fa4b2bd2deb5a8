//! The server of a data directory, as a child of `pgr run`.

use super::children::{Child, Kind, is_stopping, output};
use super::data::PRIVATE;
use super::log::{say, tell};
use super::options::Options;
use super::watch::Watch;
use super::{backup, secret, tls};
use crate::drain;
use crate::new_member::{during, program};
use crate::sessions::Departure;
use crate::survey::Disk;
use crate::target::{Answer, Kept, RESTART, SUPERVISED, TargetServer};
use crate::wait::{POLL_INTERVAL, pause_after};
use local_group::libpq::{Connection, Ping};
use local_group::{LocalGroupError, Result};
use nix::sys::signal::Signal;
use nix::unistd::{AccessFlags, access};
use std::cell::Cell;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

/// Where the clients of Debian and Red Hat look for a socket. Ours look in `/tmp`.
const SYSTEM_SOCKETS: &str = "/var/run/postgresql";
/// How often the user's files are read while the server runs.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
/// The log tells of a stop each time that it has taken so long.
const SLOW_STOP: Duration = Duration::from_secs(20);

/// Lifts the limits that the configuration of restored data sets for clients.
pub const UNRESTRAINED: &str = "SET statement_timeout = 0; SET transaction_timeout = 0;
    SET default_transaction_read_only = off";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Clients,
    /// The server lacks the group's roles and databases. A client would take its errors for final,
    /// and try no other host. Its WAL must not reach an archive either.
    Setup,
}

pub struct Server {
    child: Child,
    watch: Watch,
    target: TargetServer,
    data: PathBuf,
    purpose: Purpose,
    is_restarting: Cell<bool>,
}

fn postgres(options: &Options) -> Result<Command> {
    let mut command = program("postgres")?;
    command.arg("-D").arg(&options.data).args(&options.server);
    for name in [secret::VARIABLE, "POSTGRES_PASSWORD", "PGPASSWORD"] {
        command.env_remove(name);
    }
    Ok(command)
}

/// The value that a server would start with.
pub fn setting(options: &Options, name: &str) -> Result<String> {
    let step = "reading the server's configuration";
    let mut value = Vec::new();
    (output(step, postgres(options)?.args(["-C", name]))?.read_to_end(&mut value))
        .map_err(during(step))?;
    Ok(String::from_utf8_lossy(&value).trim_end().into())
}

fn unarchived(data: &Path) -> usize {
    let files = std::fs::read_dir(data.join("pg_wal/archive_status")).into_iter();
    let is_ready = |file: &std::fs::DirEntry| file.path().extension().is_some_and(|e| e == "ready");
    files.flatten().flatten().filter(is_ready).count()
}

/// The id of a killed postmaster, if it seems alive: nobody has reaped it yet, or a thread of ours
/// has its id in a new container.
fn dead_postmaster(data: &Path) -> Option<String> {
    let file = std::fs::read_to_string(data.join("postmaster.pid")).ok()?;
    let pid: u32 = file.lines().next()?.parse().ok()?;
    let is_zombie = std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.is_empty());
    (is_zombie || Path::new(&format!("/proc/self/task/{pid}")).exists()).then(|| pid.to_string())
}

/// Lets the member hand over its duties, and its clients go. Returns the signal that stops its
/// server. The shared session of `target` must last until then.
///
/// That is a fast shutdown, unless the server restarts after a crash or with a new copy. It then
/// has no clients, and a fast shutdown would wait for its recovery to notice the signal.
pub fn prepare_stop(target: &TargetServer) -> Signal {
    // The handover drains the member, too, but only an earlier drain shows that there is time.
    // `pgr restart` has seen the clients off before it has asked.
    let departure = Departure::ask(target).map(|departure| departure.planned_if(is_stopping()));
    if let Err(why) = drain::before_stop(target) {
        say(&format!("stopping without a complete handover: {why}"));
    }
    if let Some(departure) = departure {
        departure.see_off(target, departure.deadline(), say);
    }
    match target.entrance().map(|ready| Connection::ping(&ready)) {
        Ok(Ok(Ping::Closed | Ping::Silent)) => Signal::SIGQUIT,
        _ => Signal::SIGINT,
    }
}

/// The options of a server that is going to open a copy or a backup. That may have prepared
/// transactions, and the group's `max_prepared_transactions` comes only with it.
pub fn with_room_for_prepared(options: &Options) -> Result<Options> {
    const NAME: &str = "max_prepared_transactions";
    let room = setting(options, NAME)?.parse().unwrap_or(0).max(5000);
    let mut options = options.clone();
    options.server.push(format!("--{NAME}={room}"));
    Ok(options)
}

impl Server {
    pub fn start(
        options: &Options,
        watch: &Watch,
        target: &TargetServer,
        purpose: Purpose,
    ) -> Result<Server> {
        let mut command = postgres(options)?;
        let sockets = setting(options, "unix_socket_directories")?;
        if purpose == Purpose::Setup {
            command.args([PRIVATE, "--archive_mode=off", "--restart_after_crash=on"]);
        } else {
            command.arg(format!("--{SUPERVISED}=on"));
            command.args((options.machine.iter()).map(|name| format!("--pgr.machine={name}")));
            watch.store_certificates()?;
            command.args(options.tls.iter().flat_map(|_| tls::arguments()));
            if let Some(plan) = options.scheduled() {
                for name in ["archive_command", "archive_library"] {
                    if !setting(options, name)?.is_empty() {
                        say(&format!(
                            "warning: the backups of pgr take the place of {name}"
                        ));
                    }
                }
                if let Err(error) = backup::set_default_timeout(&options.data) {
                    say(&format!(
                        "warning: set archive_timeout yourself; postgresql.conf: {error}"
                    ));
                }
                command.args(backup::server_arguments(&plan.repository)?);
            } else if options.restore().is_some() {
                // The restored configuration may name an archive of the original.
                command.arg("--archive_mode=off");
            }
        }
        command.stdout(std::io::stderr());
        if sockets == "/tmp" && access(SYSTEM_SOCKETS, AccessFlags::W_OK).is_ok() {
            command.arg(format!("--unix_socket_directories=/tmp,{SYSTEM_SOCKETS}"));
        }
        if let Some(pid) = dead_postmaster(&options.data) {
            // The server takes lock files with this id for stale.
            command.env("PG_GRANDPARENT_PID", pid);
        }
        Ok(Server {
            child: Child::start("starting the server", &mut command, Kind::Server)?,
            watch: watch.clone(),
            target: target.clone().in_one_session(),
            data: options.data.clone(),
            purpose,
            is_restarting: Cell::new(false),
        })
    }

    /// How it has ended, if it does so within this time. Otherwise it gets what has changed in the
    /// user's files, or stops for a restart.
    fn attend(&self, time: Duration) -> Option<ExitStatus> {
        if let Some(status) = self.child.end_within(time) {
            return Some(status);
        }
        if self.watch.refresh() {
            self.child.send(Signal::SIGHUP);
        }
        if self.purpose == Purpose::Setup {
            return None;
        }
        Disk::note(&self.data);
        self.watch.note_refusals();
        if self.data.join(RESTART).exists() && !self.is_restarting.replace(true) {
            say("restarting the server, as pgr restart has asked");
            self.child.send(prepare_stop(&self.target));
        }
        None
    }

    /// Asks until the answer is good, and logs the bad ones.
    pub fn until<T>(&self, ask: impl Fn(&mut Connection) -> Answer<T>) -> Result<T> {
        let mut session = Kept::default();
        self.poll(|| session.or_open(|| self.target.open_any()).and_then(&ask))
    }

    fn poll<T>(&self, mut ask: impl FnMut() -> Answer<T>) -> Result<T> {
        let begun = Instant::now();
        loop {
            if let Some(status) = self.attend(pause_after(begun)) {
                return Err(LocalGroupError::new("the server has ended", status));
            }
            if !is_stopping() {
                match ask() {
                    Ok(answer) => return Ok(answer),
                    Err(why) => say(&why),
                }
            }
        }
    }

    /// Waits until the server takes a connection.
    pub fn session(&self) -> Result<Connection> {
        self.until(|_| self.target.open_any())
    }

    /// Waits until the server takes a connection or refuses the login, which is final. This is for
    /// a server that the user can't reach.
    pub fn session_or_refusal(&self) -> Result<Answer<Connection>> {
        self.poll(
            || match Connection::open_at_once(&self.target.entrance()?) {
                Err(error) if !error.refuses_login() => Err(error.message),
                outcome => Ok(outcome.map_err(|error| error.message)),
            },
        )
    }

    /// Waits until the server has removed a file.
    pub fn until_gone(&self, file: &Path) -> Result<()> {
        while file.exists() {
            if let Some(status) = self.attend(POLL_INTERVAL) {
                return Err(LocalGroupError::new("the server has ended", status));
            }
        }
        Ok(())
    }

    /// A fast shutdown.
    pub fn stop(self) -> Result<()> {
        self.child.send(Signal::SIGINT);
        match self.end() {
            status if status.success() => Ok(()),
            status => Err(LocalGroupError::new("stopping the server", status)),
        }
    }

    pub fn end(self) -> ExitStatus {
        let mut told = Instant::now();
        loop {
            if let Some(status) = self.attend(WATCH_INTERVAL) {
                return status;
            }
            if !is_stopping() && !self.is_restarting.get() {
                told = Instant::now();
            } else if told.elapsed() >= SLOW_STOP {
                told = Instant::now();
                tell(&format!(
                    "the server has not stopped yet, and {} files of WAL wait to be archived; SIGQUIT stops it at once",
                    unarchived(&self.data)
                ));
            }
        }
    }
}
