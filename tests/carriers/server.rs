//! A carrier, driven as the tunnel drives it. One thread drives all, so a call that waits for
//! another server hangs.

use bytes::Bytes;
use nix::poll::{PollFd, PollFlags, poll};
use pgr_core::gcs::options;
use pgr_core::transport::carrier::{Arrival, Carrier, systems};
use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

pub const TIMEOUT: Duration = Duration::from_secs(90);
/// A time limit that is meant to pass.
pub const SHORT: Duration = Duration::from_millis(100);

pub struct Server {
    pub carrier: Box<dyn Carrier + Send>,
    pub unsent: VecDeque<Vec<u8>>,
    pub messages: Vec<(u32, Bytes)>,
    pub present: Vec<u32>,
    pub gone: Vec<u32>,
    pub lost: Option<String>,
}

impl Server {
    pub fn try_join(gcs: &str, timeout: Duration) -> io::Result<Server> {
        let options = options::parse(gcs).expect("valid").expect("not empty");
        let mut server = Server {
            carrier: systems::join_within(&options.network, timeout)?,
            unsent: VecDeque::new(),
            messages: Vec::new(),
            present: Vec::new(),
            gone: Vec::new(),
            lost: None,
        };
        server.receive()?;
        assert!(server.present.contains(&server.carrier.me()));
        Ok(server)
    }

    pub fn join(gcs: &str) -> Server {
        Server::try_join(gcs, TIMEOUT).expect(gcs)
    }

    pub fn messages_of(&self, node: u32) -> impl Iterator<Item = &Bytes> {
        self.messages
            .iter()
            .filter(move |m| m.0 == node)
            .map(|m| &m.1)
    }

    fn receive(&mut self) -> io::Result<()> {
        let mut arrived = Vec::new();
        self.carrier.receive(&mut arrived)?;
        for arrival in arrived {
            match arrival {
                Arrival::Message(from, message) => {
                    assert!(self.present.contains(&from));
                    self.messages.push((from, message));
                }
                Arrival::Servers(present, gone) => {
                    self.present = present.into_iter().collect();
                    self.gone.extend(gone);
                }
            }
        }
        Ok(())
    }

    fn step(&mut self, is_ready: bool) -> io::Result<()> {
        if is_ready {
            self.receive()?;
        }
        while let Some(message) = self.unsent.front()
            && self.carrier.multicast(message)?
        {
            self.unsent.pop_front();
        }
        Ok(())
    }
}

/// Why a server can't join.
pub fn refusal(gcs: &str, timeout: Duration) -> String {
    Server::try_join(gcs, timeout)
        .err()
        .expect("a refusal")
        .to_string()
}

#[track_caller]
pub fn run_until(servers: &mut [Server], mut is_done: impl FnMut(&mut [Server]) -> bool) {
    let begun = Instant::now();
    while !is_done(servers) {
        let states = servers.iter().map(|s| {
            (
                &s.present,
                &s.gone,
                s.unsent.len(),
                s.messages.len(),
                &s.lost,
            )
        });
        assert!(begun.elapsed() < TIMEOUT, "{:?}", Vec::from_iter(states));
        let live: Vec<_> = servers.iter_mut().filter(|s| s.lost.is_none()).collect();
        let mut fds: Vec<_> = live
            .iter()
            .map(|s| PollFd::new(s.carrier.fd(), PollFlags::POLLIN))
            .collect();
        let is_busy = live.iter().any(|s| !s.unsent.is_empty());
        let _ = poll(&mut fds, if is_busy { 1u8 } else { 100 });
        let ready: Vec<bool> = fds.iter().map(|fd| fd.any() == Some(true)).collect();
        for (server, is_ready) in live.into_iter().zip(ready) {
            server.lost = server.step(is_ready).err().map(|e| e.to_string());
        }
    }
}
