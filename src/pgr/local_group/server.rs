//! One server: its data directory, programs and processes.

use super::libpq::{self, Connection, Conninfo, Libpq};
use super::{Account, LocalGroupError, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use postgres::error::SqlState;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// A PostgreSQL server of a group, running or not.
#[derive(Clone, Debug)]
pub struct Server {
    /// Number in the folder, from 1. This is not the member's number in the group, which rises with
    /// each join.
    pub number: usize,
    /// Data directory.
    pub data: PathBuf,
    /// Log file.
    pub log: PathBuf,
    /// Port for clients.
    pub port: u16,
    /// Folder of PostgreSQL's programs.
    pub bin: PathBuf,
    /// Account that runs the server.
    pub account: Account,
}

/// How a server is stopped.
#[derive(Clone, Copy, Debug)]
pub enum StopMode {
    /// Disconnects clients and writes a checkpoint.
    Fast,
    /// Ends all processes at once, without a checkpoint. The next start runs crash recovery.
    Immediate,
}

/// What [`Server::kill`] writes into the log, which would otherwise just break off.
pub const KILLED: &str = "pgr: all processes of this server were killed";

const COPYING: &str = "copying what initdb made";

impl Server {
    fn home(&self) -> &Path {
        self.data.parent().unwrap_or(&self.data)
    }

    /// A command with a program of this server's installation. It runs under the server's account.
    pub fn program(&self, name: &str) -> Command {
        self.account.command(self.bin.join(name), self.home())
    }

    /// Runs a program to its end, and returns its output. If it fails, the error has the output.
    pub fn run(&self, step: &str, name: &str, args: &[&str]) -> Result<String> {
        self.output(step, name, self.program(name).args(args))
    }

    pub(super) fn output(&self, step: &str, name: &str, command: &mut Command) -> Result<String> {
        let output = command
            .stdin(Stdio::null())
            .output()
            .map_err(|e| LocalGroupError::on(self, step, format!("{name}: {e}")))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let text = [output.stdout, output.stderr].concat();
        Err(LocalGroupError::on(
            self,
            step,
            format!("{name} failed: {}", String::from_utf8_lossy(&text)),
        ))
    }

    /// Runs initdb, with superuser `postgres` and trust for local connections.
    pub fn initdb(&self) -> Result<()> {
        self.initdb_with(&[])
    }

    fn initdb_with(&self, more: &[&str]) -> Result<()> {
        let data = self.data.display().to_string();
        let args = [
            "-D",
            &data,
            "-U",
            "postgres",
            "-A",
            "trust",
            "-E",
            "UTF8",
            "--locale=C.UTF-8",
            "--no-instructions",
            "--no-sync",
        ];
        self.run("initdb", "initdb", &[&args, more].concat())
            .map(drop)
    }

    /// Copies the result of an earlier initdb from `template`. Without one, runs initdb and keeps a
    /// copy there.
    pub fn initdb_once(&self, template: &Path) -> Result<()> {
        if template.exists() {
            return self.copy(COPYING, template, &self.data);
        }
        // Each copy contains whole WAL segments, so make them small.
        self.initdb_with(&["--wal-segsize=1"])?;
        // Other processes may do the same. The rename makes the template appear complete, and it
        // doesn't matter whose copy it is.
        let whole = self.home().join("template");
        self.copy(COPYING, &self.data, &whole)?;
        match std::fs::rename(&whole, template) {
            Err(e) if !template.exists() => Err(LocalGroupError::on(self, "keeping a template", e)),
            _ => Ok(()),
        }
    }

    /// Copies a folder.
    pub(super) fn copy(&self, step: &str, from: &Path, to: &Path) -> Result<()> {
        let mut copy = self.account.command("cp", self.home());
        copy.args(["-a", "--reflink=auto"]).args([from, to]);
        self.output(step, "cp", &mut copy).map(drop)
    }

    /// Appends lines to postgresql.conf. If a setting appears twice, the last line counts.
    pub fn configure(&self, lines: &str) -> Result<()> {
        use std::io::Write;
        let path = self.data.join("postgresql.conf");
        std::fs::OpenOptions::new()
            .append(true)
            .open(&path)
            .and_then(|mut f| f.write_all(lines.as_bytes()))
            .map_err(|e| LocalGroupError::on(self, format!("writing {}", path.display()), e))
    }

    /// Starts the server, and waits until it accepts connections. A replicated database may open
    /// later.
    pub fn start(&self, timeout: Duration) -> Result<()> {
        // A postmaster that has died leaves its PID file, and its successor takes it for a running
        // one until init has reaped it.
        wait_for(timeout, || {
            (!self.recorded_pid().is_some_and(is_zombie)).then_some(())
        });
        let seconds = timeout.as_secs().to_string();
        let (data, log) = (
            self.data.display().to_string(),
            self.log.display().to_string(),
        );
        // pg_ctl passes its standard output on to the postmaster. A pipe would never end, so use a
        // file.
        let answer = self.log.with_extension("start");
        let file =
            std::fs::File::create(&answer).map_err(|e| LocalGroupError::on(self, "starting", e))?;
        let copy = file
            .try_clone()
            .map_err(|e| LocalGroupError::on(self, "starting", e))?;
        let status = self
            .program("pg_ctl")
            .args(["start", "-w", "-t", &seconds, "-D", &data, "-l", &log])
            .stdin(Stdio::null())
            .stdout(file)
            .stderr(copy)
            .status()
            .map_err(|e| LocalGroupError::on(self, "starting", e))?;
        if status.success() {
            return Ok(());
        }
        Err(LocalGroupError::on(
            self,
            "starting",
            std::fs::read_to_string(&answer).unwrap_or_default(),
        ))
    }

    /// Stops the server, and waits until it is gone.
    pub fn stop(&self, mode: StopMode) -> Result<()> {
        let Some(_) = self.pid() else { return Ok(()) };
        let mode = match mode {
            StopMode::Fast => "fast",
            StopMode::Immediate => "immediate",
        };
        let data = self.data.display().to_string();
        self.run(
            "stopping",
            "pg_ctl",
            &["stop", "-w", "-t", "120", "-D", &data, "-m", mode],
        )
        .map(drop)
    }

    /// Stops the server as [`StopMode::Immediate`] does, but doesn't wait.
    pub(super) fn quit(&self) {
        // Paused processes can't react.
        let _ = self.signal_all(Signal::SIGCONT);
        if let Some(postmaster) = self.pid() {
            let _ = kill(postmaster, Signal::SIGQUIT);
        }
    }

    /// Waits until the server is gone.
    pub(super) fn await_end(&self) -> Result<()> {
        wait_for(Duration::from_secs(120), || {
            self.pid().is_none().then_some(())
        })
        .ok_or_else(|| LocalGroupError::on(self, "stopping", "it is still there after 120 s"))
    }

    /// Whether the server has joined its group without data.
    pub fn is_witness(&self) -> bool {
        self.data.join("pg_group.no_data").exists()
    }

    fn recorded_pid(&self) -> Option<Pid> {
        let text = std::fs::read_to_string(self.data.join("postmaster.pid")).ok()?;
        Some(Pid::from_raw(text.lines().next()?.trim().parse().ok()?))
    }

    /// PID of the postmaster, if it is running.
    pub fn pid(&self) -> Option<Pid> {
        let pid = self.recorded_pid()?;
        // The file may be outdated, and its PID may belong to another program.
        let command = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let data = self.data.display().to_string();
        let ours = command
            .split(|b| *b == 0)
            .any(|word| word == data.as_bytes());
        (ours && alive(pid)).then_some(pid)
    }

    /// PIDs of the postmaster and all its children.
    pub fn processes(&self) -> Vec<Pid> {
        let Some(postmaster) = self.pid() else {
            return Vec::new();
        };
        let mut all = vec![postmaster];
        for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
            let Some(pid) = entry
                .file_name()
                .to_str()
                .and_then(|n| n.parse::<i32>().ok())
            else {
                continue;
            };
            if parent(pid) == Some(postmaster.as_raw()) {
                all.push(Pid::from_raw(pid));
            }
        }
        all
    }

    /// Kills every process of the server (kill -9).
    pub fn kill(&self) -> Result<()> {
        let Some(postmaster) = self.pid() else {
            return Err(LocalGroupError::on(self, "killing", "it is not running"));
        };
        stop(postmaster);
        let processes = self.processes();
        for pid in processes.iter().rev() {
            let _ = kill(*pid, Signal::SIGKILL);
        }
        let deadline = Instant::now() + Duration::from_secs(30);
        // Wait until the PIDs are free. A new postmaster would take a zombie for a running one.
        while processes.iter().any(|p| kill(*p, None).is_ok()) {
            if Instant::now() > deadline {
                return Err(LocalGroupError::on(
                    self,
                    "killing",
                    "processes are still there after 30 s",
                ));
            }
            pause_briefly();
        }
        self.note(KILLED)
    }

    /// Adds a line to the server's log.
    pub fn note(&self, line: &str) -> Result<()> {
        use std::io::Write;
        let log = std::fs::File::options()
            .append(true)
            .create(true)
            .open(&self.log);
        log.and_then(|mut log| log.write_all(format!("{line}\n").as_bytes()))
            .map_err(|e| LocalGroupError::on(self, "writing its log", e))?;
        self.account.own(&self.log)
    }

    /// Pauses (SIGSTOP) or continues (SIGCONT) every process of the server.
    pub fn signal_all(&self, signal: Signal) -> Result<()> {
        let Some(postmaster) = self.pid() else {
            return Err(LocalGroupError::on(
                self,
                format!("sending {signal}"),
                "it is not running",
            ));
        };
        if signal == Signal::SIGSTOP {
            stop(postmaster);
        }
        for pid in self.processes() {
            let _ = kill(pid, signal);
        }
        Ok(())
    }

    /// Connection string for a database of this server.
    pub fn url(&self, database: &str) -> String {
        let database = match database.contains([' ', '\'', '\\']) {
            true => format!("'{}'", database.replace('\\', "\\\\").replace('\'', "\\'")),
            false => database.to_owned(),
        };
        format!(
            "host=127.0.0.1 port={} user=postgres dbname={database} connect_timeout=5",
            self.port
        )
    }

    /// Connects to a database as `postgres`.
    pub fn connect(&self, database: &str) -> Result<postgres::Client> {
        self.connect_with(database, "")
    }

    /// Connects to `postgres`, to ask the member about itself.
    pub(super) fn monitor(&self) -> Result<postgres::Client> {
        let options = format!(
            " options='{} -c search_path=pg_catalog,pg_temp'",
            super::AT_ONCE
        );
        // A restore drops it for a moment.
        match self.try_connect("postgres", &options) {
            Err(e) if e.code() == Some(&SqlState::INVALID_CATALOG_NAME) => {
                self.connect_with("template1", &options)
            }
            outcome => outcome.map_err(|e| self.refused("postgres", &e)),
        }
    }

    fn try_connect(
        &self,
        database: &str,
        more: &str,
    ) -> std::result::Result<postgres::Client, postgres::Error> {
        postgres::Client::connect(&(self.url(database) + more), postgres::NoTls)
    }

    fn connect_with(&self, database: &str, more: &str) -> Result<postgres::Client> {
        self.try_connect(database, more)
            .map_err(|e| self.refused(database, &e))
    }

    fn refused(&self, database: &str, error: &postgres::Error) -> LocalGroupError {
        let step = format!("connecting to database {database}");
        LocalGroupError::on(self, step, super::db_error(error))
    }

    /// Connects to a database with libpq, for code that also serves members on other machines.
    pub fn open(&self, database: &str) -> libpq::Result<Connection> {
        let conninfo = Conninfo::parse(Libpq::beside(&self.bin)?, &self.url("postgres"))?;
        let conninfo = conninfo.at_own("127.0.0.1", self.port);
        Connection::open(&conninfo.with("dbname", database))
    }

    /// Runs SQL that returns nothing.
    pub fn execute(&self, database: &str, step: &str, sql: &str) -> Result<()> {
        self.connect(database)?
            .batch_execute(sql)
            .map_err(|e| LocalGroupError::on(self, step, super::db_error(&e)))
    }

    /// Like [`Server::execute`], and returns the notices and warnings.
    pub fn notices_of(&self, database: &str, step: &str, sql: &str) -> Result<Vec<String>> {
        let failed = |e| LocalGroupError::on(self, step, super::db_error(&e));
        let (sender, notices) = std::sync::mpsc::channel();
        let mut config: postgres::Config = self.url(database).parse().map_err(failed)?;
        config.notice_callback(move |notice| drop(sender.send(notice.to_string())));
        let mut client = config.connect(postgres::NoTls).map_err(failed)?;
        client.batch_execute(sql).map_err(failed)?;
        Ok(notices.try_iter().collect())
    }

    /// The last lines of the server's log.
    pub fn log_tail(&self, lines: usize) -> String {
        let Ok(mut file) = std::fs::File::open(&self.log) else {
            return String::new();
        };
        let length = file.metadata().map_or(0, |m| m.len());
        let _ = file.seek(SeekFrom::Start(length.saturating_sub(16 << 10)));
        let mut bytes = Vec::new();
        let _ = file.read_to_end(&mut bytes);
        let text = String::from_utf8_lossy(&bytes);
        let all: Vec<&str> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }
}

/// Whether a process runs. A zombie counts as gone.
pub fn alive(pid: Pid) -> bool {
    stat(pid.as_raw(), 0).is_some_and(|state| state != "Z")
}

fn is_zombie(pid: Pid) -> bool {
    stat(pid.as_raw(), 0).is_some_and(|state| state == "Z")
}

/// Stops a postmaster, so that it starts no more processes and the list of them is complete. A
/// signal does not end a fork that has begun, so wait until it has stopped.
fn stop(postmaster: Pid) {
    let _ = kill(postmaster, Signal::SIGSTOP);
    wait_for(Duration::from_secs(30), || {
        let state = stat(postmaster.as_raw(), 0);
        state.is_none_or(|s| matches!(&*s, "T" | "Z")).then_some(())
    });
}

fn parent(pid: i32) -> Option<i32> {
    stat(pid, 1)?.parse().ok()
}

/// What the kernel says of a process behind its name: state, parent, … (proc_pid_stat(5)).
fn stat(pid: i32, field: usize) -> Option<String> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit(')').next()?.split_whitespace();
    fields.nth(field).map(str::to_owned)
}

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(120);

/// Sleeps between two checks of a condition that wakes nobody.
pub(crate) fn pause_briefly() {
    std::thread::sleep(PAUSE_MIN);
}

/// Polls until `condition` returns a value. `None` if the time is over. The pauses grow, because a
/// check often costs a server a new process.
pub fn wait_for<T>(timeout: Duration, condition: impl FnMut() -> Option<T>) -> Option<T> {
    poll(timeout, PAUSE_MAX, condition)
}

/// Like [`wait_for`] with short pauses throughout, for a caller that measures the time.
pub fn wait_closely<T>(timeout: Duration, condition: impl FnMut() -> Option<T>) -> Option<T> {
    poll(timeout, PAUSE_MIN, condition)
}

fn poll<T>(
    timeout: Duration,
    pause_max: Duration,
    mut condition: impl FnMut() -> Option<T>,
) -> Option<T> {
    let begun = Instant::now();
    loop {
        if let Some(value) = condition() {
            return Some(value);
        }
        if begun.elapsed() > timeout {
            return None;
        }
        std::thread::sleep((begun.elapsed() / 10).clamp(PAUSE_MIN, pause_max));
    }
}
