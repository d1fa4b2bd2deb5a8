//! Threads beside the coordinator's loop. They have all signals blocked, and must use nothing of
//! the server.

use nix::sys::signal::{SigSet, SigmaskHow, pthread_sigmask};
use std::io;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::task::Poll;
use std::thread;

/// Starts a thread.
///
/// # Errors
/// If the system has no room for it.
pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let mut before = SigSet::empty();
    // A new thread inherits the signal mask of its creator.
    let all = Some(&SigSet::all());
    pthread_sigmask(SigmaskHow::SIG_SETMASK, all, Some(&mut before))?;
    let started = thread::Builder::new().name(name.into()).spawn(work);
    let restored = pthread_sigmask(SigmaskHow::SIG_SETMASK, Some(&before), None);
    assert!(restored.is_ok(), "a mask that was set can be set again");
    started.map(drop)
}

/// Work in such a thread, for whose result nobody waits.
#[derive(Debug)]
pub struct Task<T>(Receiver<Result<T, String>>);

impl<T: Send + 'static> Task<T> {
    /// Begins the work.
    pub fn spawn(name: &str, work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Task<T> {
        let (sender, receiver) = channel();
        let of_thread = sender.clone();
        // Sending fails if the task was dropped.
        if let Err(e) = spawn(name, move || drop(of_thread.send(work()))) {
            drop(sender.send(Err(format!("could not start a thread: {e}"))));
        }
        Task(receiver)
    }

    /// Returns the result, once.
    pub fn poll(&self) -> Poll<Result<T, String>> {
        match self.0.try_recv() {
            Ok(result) => Poll::Ready(result),
            Err(TryRecvError::Empty) => Poll::Pending,
            Err(TryRecvError::Disconnected) => Poll::Ready(Err("a thread has died".into())),
        }
    }
}
