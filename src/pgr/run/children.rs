//! The processes that `pgr run` starts, and the signals that end them.
//!
//! Whoever waits for one reaps all that have ended, also strangers, as a container's first process
//! must. So no other module may wait for a process. A thread must outlive those that it starts.

use super::log::{NOTIFY_SOCKET, notify, say};
use crate::new_member::during;
use local_group::{LocalGroupError, Result};
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigHandler, SigSet, Signal, kill, killpg, signal};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpid, getppid};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitCode, ExitStatus};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A postmaster, which ends its own children.
    Server,
    /// Any other program.
    Step,
}

struct Children {
    running: BTreeMap<Pid, Kind>,
    ended: BTreeMap<Pid, ExitStatus>,
    is_stopping: bool,
}

static CHILDREN: Mutex<Children> = Mutex::new(Children {
    running: BTreeMap::new(),
    ended: BTreeMap::new(),
    is_stopping: false,
});
static ONE_HAS_ENDED: Condvar = Condvar::new();

fn children() -> MutexGuard<'static, Children> {
    CHILDREN.lock().unwrap_or_else(PoisonError::into_inner)
}

pub fn is_stopping() -> bool {
    children().is_stopping
}

/// Takes the signals in a thread. No other thread may exist yet. `before_stop` returns the signal
/// for the server. A second signal does not wait for it. Without any child, a signal ends this
/// process with `code`.
pub fn serve_signals(
    before_reload: impl Fn() + Send + 'static,
    before_stop: impl Fn() -> Signal + Send + Sync + 'static,
    code: ExitCode,
) -> Result<()> {
    use Signal::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM};
    let signals = SigSet::from_iter([SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM]);
    signals.thread_block().map_err(during("blocking signals"))?;
    let before_stop = Arc::new(before_stop);
    std::thread::spawn(move || {
        while let Ok(signal) = signals.wait() {
            match signal {
                SIGCHLD => {
                    let _waiter_sleeps = children();
                    ONE_HAS_ENDED.notify_all();
                }
                SIGHUP => {
                    before_reload();
                    pass_on(SIGHUP, None);
                }
                _ => match (begin_stop(code), signal) {
                    (_, SIGQUIT) => pass_on(SIGQUIT, Some(SIGTERM)),
                    (false, _) => pass_on(SIGINT, Some(SIGTERM)),
                    (true, _) => {
                        let before_stop = Arc::clone(&before_stop);
                        std::thread::spawn(move || pass_on(before_stop(), Some(SIGTERM)));
                    }
                },
            }
        }
    });
    Ok(())
}

/// Returns whether this is the first request.
fn begin_stop(code: ExitCode) -> bool {
    say("stopping");
    notify("STOPPING=1");
    let mut children = children();
    if children.running.is_empty() {
        crate::console::exit(code);
    }
    !std::mem::replace(&mut children.is_stopping, true)
}

fn pass_on(to_server: Signal, to_steps: Option<Signal>) {
    for (pid, kind) in &children().running {
        // It may have ended. Its id is not given away before it is reaped.
        let _ = match kind {
            Kind::Server => kill(*pid, to_server),
            Kind::Step => killpg(*pid, to_steps),
        };
    }
}

/// A process. It ends in order when this is dropped, and at once when `pgr` is killed.
pub struct Child(Pid);

impl Child {
    #[expect(unsafe_code, reason = "system calls between fork and exec")]
    pub fn start(step: &str, command: &mut Command, kind: Kind) -> Result<Child> {
        let parent = getpid();
        let prepare = move || {
            set_pdeathsig(if kind == Kind::Server {
                Signal::SIGQUIT
            } else {
                Signal::SIGKILL
            })?;
            if getppid() != parent {
                return Err(io::ErrorKind::Interrupted.into());
            }
            // A shell ignores SIGINT and SIGQUIT for a command with `&`, and exec keeps that.
            // A stop would be lost until the server has its handlers. A reload, however, must not
            // end it meanwhile.
            let stops = [Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM];
            let reload = (kind == Kind::Server).then_some((Signal::SIGHUP, SigHandler::SigIgn));
            for (which, action) in stops
                .map(|stop| (stop, SigHandler::SigDfl))
                .into_iter()
                .chain(reload)
            {
                // SAFETY: neither action runs any code.
                unsafe { signal(which, action) }?;
            }
            Ok(SigSet::empty().thread_set_mask()?)
        };
        // SAFETY: the closure only makes system calls; it neither allocates nor locks.
        unsafe { command.pre_exec(prepare) };
        command.process_group(0).env_remove(NOTIFY_SOCKET);
        let mut children = children();
        if children.is_stopping {
            return Err(LocalGroupError::new(step, "pgr is stopping"));
        }
        let pid = Pid::from_raw(command.spawn().map_err(during(step))?.id().cast_signed());
        children.running.insert(pid, kind);
        Ok(Child(pid))
    }

    pub fn send(&self, signal: Signal) {
        if children().running.contains_key(&self.0) {
            // It may have ended. Its id is not given away before it is reaped.
            let _ = kill(self.0, signal);
        }
    }

    /// How it has ended, if it does so within this time.
    pub fn end_within(&self, time: Duration) -> Option<ExitStatus> {
        let runs = |children: &mut Children| {
            children.reap();
            children.running.contains_key(&self.0)
        };
        let waited = ONE_HAS_ENDED.wait_timeout_while(children(), time, runs);
        let (children, _) = waited.unwrap_or_else(PoisonError::into_inner);
        children.ended.get(&self.0).copied()
    }

    pub fn end(&self) -> ExitStatus {
        loop {
            if let Some(status) = self.end_within(Duration::from_secs(3600)) {
                return status;
            }
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        if self.end_within(Duration::ZERO).is_none() {
            let _ = kill(self.0, Signal::SIGINT);
            self.end();
        }
        children().ended.remove(&self.0);
    }
}

impl Children {
    fn reap(&mut self) {
        loop {
            let (pid, status) = match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::Exited(pid, code)) => (pid, code << 8),
                Ok(WaitStatus::Signaled(pid, signal, _)) => (pid, signal as i32),
                _ => return,
            };
            if self.running.remove(&pid).is_some() {
                self.ended.insert(pid, ExitStatus::from_raw(status));
            }
        }
    }
}

/// Runs a program, whose errors the user sees.
pub fn run(step: &str, command: &mut Command) -> Result<()> {
    match Child::start(step, command.stdout(io::stderr()), Kind::Step)?.end() {
        status if status.success() => Ok(()),
        status => Err(LocalGroupError::new(step, status)),
    }
}

/// What a program has left.
pub struct Captured {
    pub status: ExitStatus,
    pub stdout: File,
    pub stderr: String,
}

/// Runs a program. It is killed if it takes longer than `limit`.
pub fn capture(step: &str, command: &mut Command, limit: Option<Duration>) -> Result<Captured> {
    let open = || {
        let file = File::from(memfd_create("output", MFdFlags::MFD_CLOEXEC)?);
        io::Result::Ok((file.try_clone()?, file))
    };
    let (to_stdout, mut stdout) = open().map_err(during(step))?;
    let (to_stderr, mut errors) = open().map_err(during(step))?;
    let command = command.stdout(to_stdout).stderr(to_stderr);
    let child = Child::start(step, command, Kind::Step)?;
    if let Some(limit) = limit.filter(|limit| child.end_within(*limit).is_none()) {
        child.send(Signal::SIGKILL);
        let why = format!("it has not ended within {} s", limit.as_secs());
        return Err(LocalGroupError::new(step, why));
    }
    let (status, mut text) = (child.end(), Vec::new());
    (stdout.rewind().and_then(|()| errors.rewind()))
        .and_then(|()| errors.read_to_end(&mut text))
        .map_err(during(step))?;
    Ok(Captured {
        status,
        stdout,
        stderr: String::from_utf8_lossy(&text).trim().into(),
    })
}

/// Runs a program, and returns its output. If it fails, the error has its messages.
pub fn output(step: &str, command: &mut Command) -> Result<File> {
    checked(step, capture(step, command, None)?)
}

/// The output of a program, unless it has failed.
pub fn checked(step: &str, ended: Captured) -> Result<File> {
    if ended.status.success() {
        return Ok(ended.stdout);
    }
    let why = match ended.stderr {
        // pgBackRest complains of its options there.
        none if none.is_empty() => io::read_to_string(ended.stdout.take(4096)).unwrap_or_default(),
        errors => errors,
    };
    Err(match why.trim() {
        "" => LocalGroupError::new(step, ended.status),
        why => LocalGroupError::new(step, why),
    })
}
