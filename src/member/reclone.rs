//! Takes a new copy of the data from another member, because this server's own can't be used any
//! more.

use crate::datadir::group_file::DIR;
use crate::datadir::new_copy::{self, Terms, conninfo};
use crate::pg::{elog, shmem, sys};
use crate::transport::quiet_thread;
use nix::libc;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// How often the progress is read, and how often it is logged.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Why there is no new copy.
pub enum NoCopy {
    /// The caller did not want to wait any longer.
    Stopped,
    Failed(String),
}

impl<E: std::fmt::Display> From<E> for NoCopy {
    fn from(error: E) -> Self {
        NoCopy::Failed(error.to_string())
    }
}

/// Copies a member, which the connection string names. The next start of this server uses the copy.
/// `go_on` is called again and again with how much has been copied, in percent.
pub fn take(provider: &str, go_on: &mut dyn FnMut(u32) -> bool) -> Result<(), NoCopy> {
    let data_dir = Path::new(shmem::DATA_DIR);
    check_replaceable(data_dir)?;
    let lock = new_copy::lock(data_dir)?;
    new_copy::discard(data_dir)?;
    let folder = new_copy::folder(data_dir);
    let said = data_dir.join(DIR).join("copy.log");
    let mut child = start(provider, &folder, &said)?;
    let (mut looked, mut logged) = (Instant::now(), Instant::now());
    let mut percent = 0;
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if looked.elapsed() >= PROGRESS_INTERVAL {
            looked = Instant::now();
            percent = progress(&said).unwrap_or(percent);
        }
        if logged.elapsed() >= LOG_INTERVAL {
            logged = Instant::now();
            let news = format!("replication group: {percent} % of a new copy is here");
            elog::log(sys::LOG, &news);
        }
        if !go_on(percent) {
            child.kill()?;
            child.wait()?;
            return Err(NoCopy::Stopped);
        }
    };
    if !status.success() {
        let said = fs::read_to_string(&said).unwrap_or_default();
        let errors = said.lines().filter(|line| line.contains("error: "));
        return Err(errors.collect::<Vec<_>>().join("; ").into());
    }
    if let Err(obstacle) = check_replaceable(data_dir) {
        new_copy::discard(data_dir)?;
        return Err(obstacle);
    }
    drop(lock);
    Ok(new_copy::complete(data_dir, Terms::default())?)
}

fn check_replaceable(data_dir: &Path) -> Result<(), NoCopy> {
    // pg_basebackup would write them to the provider's locations.
    let has_tablespaces = !new_copy::tablespaces(data_dir)?.is_empty();
    let obstacle = new_copy::obstacle(data_dir, Terms::default())?;
    match obstacle.or(has_tablespaces.then_some("it has tablespaces")) {
        Some(why) => Err(format!("this server must be replaced by hand, because {why}").into()),
        None => Ok(()),
    }
}

/// Removes a copy that is not wanted any more. A thread does that, because the member must go on
/// voting.
pub fn discard() {
    let data_dir = Path::new(shmem::DATA_DIR);
    if !new_copy::has_remains(data_dir) {
        return;
    }
    let begun = new_copy::withdraw(data_dir).and_then(|()| {
        let lock = new_copy::lock(data_dir)?;
        // What the thread leaves is removed before the next copy.
        quiet_thread::spawn("pgr discard", move || {
            drop((new_copy::discard(data_dir), lock))
        })
    });
    if let Err(e) = begun {
        elog::log(
            sys::WARNING,
            &format!("could not remove an unused copy of the data: {e}"),
        );
    }
}

fn start(provider: &str, folder: &Path, said: &Path) -> std::io::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?.with_file_name("pg_basebackup"));
    let (provider, password) = conninfo::split_password(provider);
    command
        .envs(password.map(|password| ("PGPASSWORD", OsString::from_vec(password))))
        .arg("--pgdata")
        .arg(folder)
        .arg("--dbname")
        .arg(provider)
        .args([
            "--checkpoint=fast",
            "--no-password",
            "--no-manifest",
            "--progress",
        ])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(File::create(said)?);
    // SAFETY: a system call, between fork and exec.
    unsafe { command.pre_exec(|| Ok(set_pdeathsig(Signal::SIGTERM)?)) };
    command.spawn()
}

/// The last percentage that pg_basebackup has printed.
fn progress(said: &Path) -> Option<u32> {
    let said = fs::read_to_string(said).ok()?;
    let (before, _) = said.rsplit_once("%)")?;
    before.rsplit_once('(')?.1.trim().parse().ok()
}

/// Ends this process as if it had crashed, so the postmaster begins anew with all others.
pub fn restart_server() -> ! {
    let news = "replication group: the server restarts with a new copy of its data";
    elog::log(sys::LOG, news);
    // SAFETY: nothing of this process is needed any more.
    unsafe { libc::_exit(2) }
}
