//! Lets no command wait without a word. A server that stands still enforces no timeout, and some
//! work takes hours by right.

use nix::sys::signal::{SigSet, SigmaskHow};
use std::io::Write as _;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(30);

static REASON: Mutex<Option<String>> = Mutex::new(None);

/// Notes what the command waits for.
pub fn waits_for(reason: Option<&str>) {
    *REASON.lock().unwrap_or_else(PoisonError::into_inner) = reason.map(Into::into);
}

/// Tells the user now and then that the command still runs.
pub fn watch() {
    let begun = Instant::now();
    // The thread inherits this mask, so it takes no signal that another one is to serve.
    let Ok(usual) = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK) else {
        return;
    };
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(INTERVAL);
            let reason = REASON
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .clone();
            let reason = reason.map(|why| format!(": {why}")).unwrap_or_default();
            let seconds = begun.elapsed().as_secs();
            // The terminal may be gone.
            let _ = writeln!(
                std::io::stderr(),
                "pgr: still at it after {seconds} s{reason}"
            );
        }
    });
    let _ = usual.thread_set_mask();
}
