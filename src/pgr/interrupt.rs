//! Lets a command take back what it has begun when a signal ends it.

use crate::new_member::during;
use local_group::Result;
use nix::sys::signal::{SigSet, Signal, raise};
use std::io::Write as _;
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};

type Undo = Box<dyn FnOnce() -> Result<()> + Send>;

static UNDO: Mutex<Option<Undo>> = Mutex::new(None);

fn pending() -> MutexGuard<'static, Option<Undo>> {
    UNDO.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Takes the signals in a thread. No other thread may exist yet.
pub fn watch() -> Result<()> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    // A blocked signal arrives even if it is ignored, as SIGHUP is under nohup.
    let all = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP].into_iter();
    let signals = SigSet::from_iter(all.filter(|signal| !is_ignored(&status, *signal)));
    signals.thread_block().map_err(during("blocking signals"))?;
    std::thread::spawn(move || {
        let Ok(signal) = signals.wait() else { return };
        // The lock is kept to the end, so the command begins nothing more.
        let mut pending = pending();
        if let Some(Err(error)) = pending.take().map(|undo| undo()) {
            // The terminal may be gone.
            let _ = writeln!(std::io::stderr(), "pgr: {error}");
        }
        let _ = signals.thread_unblock().and_then(|()| raise(signal));
        // The first process of a container survives that.
        crate::console::exit(ExitCode::FAILURE)
    });
    Ok(())
}

fn is_ignored(status: &str, signal: Signal) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (signal as u32 - 1) & 1 == 1)
}

/// Runs `change`, and from then on `undo` at a signal. A signal meanwhile waits for the change.
pub fn begin<T>(
    change: impl FnOnce() -> T,
    undo: impl FnOnce() -> Result<()> + Send + 'static,
) -> T {
    let mut pending = pending();
    *pending = Some(Box::new(undo));
    change()
}

/// Runs a step that must not overlap with the undoing. A signal meanwhile waits for it.
pub fn hold<T>(step: impl FnOnce() -> T) -> T {
    let _pending = pending();
    step()
}

/// Lets the change stay at a signal.
pub fn settle() {
    *pending() = None;
}

/// Takes the change back now, if there is one.
pub fn undo() -> Result<()> {
    let mut pending = pending();
    pending.take().map_or(Ok(()), |undo| undo())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_that_nohup_ignores_stays_ignored() {
        let status = "SigBlk:\t0000000000000002\nSigIgn:\t0000000000001001\n";
        assert!(is_ignored(status, Signal::SIGHUP) && !is_ignored(status, Signal::SIGINT));
        assert!(!is_ignored("", Signal::SIGHUP));
    }
}
