//! The time limit of joining, over all its phases.

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::io::{self, ErrorKind};
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

#[derive(Clone, Copy)]
pub struct Deadline {
    begun: Instant,
    timeout: Duration,
}

impl Deadline {
    pub fn after(timeout: Duration) -> Deadline {
        Deadline {
            begun: Instant::now(),
            timeout,
        }
    }

    /// The time that is left. Fails if there is none.
    pub fn left(self) -> io::Result<Duration> {
        let left = self.timeout.saturating_sub(self.begun.elapsed());
        if left.is_zero() {
            let message = format!("timed out after {} s", self.timeout.as_secs_f32());
            return Err(io::Error::new(ErrorKind::TimedOut, message));
        }
        Ok(left)
    }

    /// Waits until `fd` may be readable. Fails if no time was left.
    pub fn wait(self, fd: BorrowedFd<'_>) -> io::Result<()> {
        let timeout =
            PollTimeout::try_from(self.left()?.as_millis() + 1).unwrap_or(PollTimeout::MAX);
        match poll(&mut [PollFd::new(fd, PollFlags::POLLIN)], timeout) {
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(e) => Err(e.into()),
        }
    }
}
