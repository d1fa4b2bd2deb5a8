//! How long this thread waits for a processor, by the scheduler's statistics.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

/// The waits of the thread that has made this value. A kernel without these statistics shows none.
pub struct RunQueue {
    file: Option<File>,
    last: Option<(Instant, Duration)>,
}

impl RunQueue {
    /// Begins to watch the calling thread.
    #[must_use]
    pub fn open() -> RunQueue {
        RunQueue {
            file: File::open("/proc/thread-self/schedstat").ok(),
            last: None,
        }
    }

    /// The part of the time since the last call in which the thread was ready and did not run.
    pub fn share(&mut self, now: Instant) -> Option<f64> {
        let mut line = [0; 64];
        let length = self.file.as_ref()?.read_at(&mut line, 0).ok()?;
        // Nanoseconds on a processor, nanoseconds in a run queue, time slices.
        let waited = str::from_utf8(&line[..length]).ok()?.split(' ').nth(1)?;
        let waited = Duration::from_nanos(waited.parse().ok()?);
        let (then, before) = self.last.replace((now, waited))?;
        (now > then).then(|| waited.saturating_sub(before).div_duration_f64(now - then))
    }
}
