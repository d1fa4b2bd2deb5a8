//! Chooses between io_uring and poll.

use super::backend::Backend;
use super::poll::Poll;
use super::uring::Uring;
use std::io;

/// Selection of a backend.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Choice {
    /// Uses io_uring if the kernel and the container allow it, otherwise poll.
    #[default]
    Auto,
    /// Requires io_uring.
    Uring,
    /// Uses poll.
    Poll,
}

/// Environment variable that overrides [`Choice::Auto`]. Its values are `io_uring` and `poll`.
pub const BACKEND_ENV: &str = "PGR_IO_BACKEND";

impl Choice {
    /// Reads [`BACKEND_ENV`]. Any other value means [`Choice::Auto`].
    #[must_use]
    pub fn from_env() -> Choice {
        match std::env::var(BACKEND_ENV).as_deref() {
            Ok("io_uring") => Choice::Uring,
            Ok("poll") => Choice::Poll,
            _ => Choice::Auto,
        }
    }
}

/// Opens a backend. The process and thread that will use it must call this function, after the
/// fork. If io_uring is not available, the second value is the reason, for one line in the server's
/// log.
///
/// # Errors
/// If [`Choice::Uring`] was requested and io_uring is not available.
pub fn open(choice: Choice) -> io::Result<(Box<dyn Backend>, Option<io::Error>)> {
    match choice {
        Choice::Poll => Ok((Box::new(Poll::new()), None)),
        Choice::Uring => Ok((Box::new(Uring::new()?), None)),
        Choice::Auto => match Uring::new() {
            Ok(ring) => Ok((Box::new(ring), None)),
            Err(why) => Ok((Box::new(Poll::new()), Some(why))),
        },
    }
}
