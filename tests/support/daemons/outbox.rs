//! What a fake has for one client. A thread writes it, so a slow client holds up no other.

use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

const BACKLOG_BYTES: usize = 256 << 10;

enum Job {
    Write(Vec<u8>),
    Wake(mpsc::Sender<()>),
}

#[derive(Clone)]
pub struct Outbox {
    jobs: mpsc::Sender<Job>,
    bytes: Arc<AtomicUsize>,
}

impl Outbox {
    pub fn new(socket: Arc<TcpStream>) -> Outbox {
        let (jobs, queue) = mpsc::channel();
        let bytes = Arc::new(AtomicUsize::new(0));
        let left = Arc::clone(&bytes);
        std::thread::spawn(move || {
            for job in queue {
                match job {
                    Job::Write(frame) => {
                        // The reader notices a broken connection.
                        let _ = socket.as_ref().write_all(&frame);
                        left.fetch_sub(frame.len(), Ordering::Relaxed);
                    }
                    Job::Wake(waiter) => drop(waiter),
                }
            }
        });
        Outbox { jobs, bytes }
    }

    pub fn push(&self, frame: Vec<u8>) {
        self.bytes.fetch_add(frame.len(), Ordering::Relaxed);
        self.jobs.send(Job::Write(frame)).expect("a writer");
    }

    /// Waits for a client that is behind, as Ensemble's daemon does before it reads.
    pub fn await_backlog(&self) {
        if self.bytes.load(Ordering::Relaxed) > BACKLOG_BYTES {
            let (waiter, woken) = mpsc::channel();
            self.jobs.send(Job::Wake(waiter)).expect("a writer");
            let _ = woken.recv();
        }
    }
}
