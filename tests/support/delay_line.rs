//! Does things a while after they were asked for. Any number of them may be under way.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

type Action = Box<dyn FnOnce() + Send>;

/// Clones share the delay and the thread, which ends with the last of them.
#[derive(Clone)]
pub struct DelayLine {
    micros: Arc<AtomicU64>,
    queue: Sender<(Instant, Action)>,
}

impl Default for DelayLine {
    fn default() -> DelayLine {
        DelayLine::new()
    }
}

impl DelayLine {
    /// Begins without a delay.
    pub fn new() -> DelayLine {
        let (queue, actions) = channel::<(Instant, Action)>();
        std::thread::spawn(move || {
            hurry();
            for (due, action) in actions {
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                action();
            }
        });
        let micros = Arc::default();
        DelayLine { micros, queue }
    }

    /// Sets the delay of what is asked for from now on.
    pub fn set(&self, delay: Duration) {
        self.micros.store(delay.as_micros() as u64, Relaxed);
    }

    /// Does something after the delay.
    pub fn run(&self, action: impl FnOnce() + Send + 'static) {
        match self.micros.load(Relaxed) {
            0 => action(),
            micros => {
                let due = Instant::now() + Duration::from_micros(micros);
                (self.queue.send((due, Box::new(action)))).expect("the thread runs");
            }
        }
    }
}

/// Keeps this thread, which stands for hardware, from waiting for busy servers.
#[allow(unsafe_code, reason = "nix has no setpriority")]
pub fn hurry() {
    // SAFETY: takes no pointer. On Linux it changes only the calling thread.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, -15) };
    nix::sys::prctl::set_timerslack(1000).expect("timer slack");
}
