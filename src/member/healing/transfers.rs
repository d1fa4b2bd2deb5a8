//! The copies that this member gives and takes: bytes between a process here and another member.

use super::socket::ToProcess;
use crate::coordinator::transfer::{Frame, Receiving, Sending};
use crate::ids::{Gid, MemberId};
use crate::pg::healing::{RECEIVER, SENDER};
use crate::pg::{backend, elog, sys};
use crate::process::channel::control;
use crate::worker::commit;
use bytes::Bytes;
use std::io::{ErrorKind, Read};

/// The other member, and the number of the transfer.
type Peer = (MemberId, u64);

struct Giving {
    peer: Peer,
    process: ToProcess,
    window: Sending,
}

struct Taking {
    peer: Peer,
    process: ToProcess,
    window: Receiving,
    answer: Vec<u8>,
}

impl Taking {
    /// Returns whether the copy is whole.
    fn pump(&mut self, out: &mut Vec<Frame>) -> Result<bool, String> {
        let passed_on = self.window.pump(&mut self.process);
        if self.window.is_done() {
            self.process.end_input();
        }
        let read = self.process.read_to_end(&mut self.answer);
        match (self.answer.strip_suffix(b"\n"), read) {
            (Some([]), _) => Ok(true),
            (Some(reason), _) => Err(String::from_utf8_lossy(reason).into_owned()),
            (None, Err(e)) if e.kind() == ErrorKind::WouldBlock => {
                out.extend(passed_on?);
                Ok(false)
            }
            (None, _) => Err("its process has ended; see this server's log".into()),
        }
    }
}

/// At most one copy in each direction.
#[derive(Default)]
pub struct Transfers {
    giving: Option<Giving>,
    taking: Option<Taking>,
    /// How the last copy that this member took has ended.
    outcome: Option<Result<(), String>>,
    frames: Vec<(MemberId, Bytes)>,
}

impl Transfers {
    fn send(&mut self, (to, transfer): Peer, frame: &Frame) {
        self.frames.push((to, frame.encode(transfer)));
    }

    /// Begins to take a copy that has `gid`.
    pub fn take(&mut self, provider: MemberId, gid: Gid) -> Result<(), String> {
        let peer = (provider, backend::now().cast_unsigned());
        self.taking = Some(Taking {
            peer,
            process: ToProcess::start(RECEIVER)?,
            window: Receiving::default(),
            answer: Vec::new(),
        });
        self.send(peer, &Frame::Request(gid));
        Ok(())
    }

    /// Ends the copy that this member takes, if there is one.
    pub fn end_taking(&mut self, outcome: Result<(), String>) {
        if let Some(Taking { peer, .. }) = self.taking.take() {
            let reason = outcome
                .clone()
                .err()
                .unwrap_or_else(|| "it is whole".into());
            self.send(peer, &Frame::Close(reason));
            self.outcome = Some(outcome);
        }
    }

    /// Bytes of the copy that this member takes; `None` if it takes none.
    pub fn taken_bytes(&self) -> Option<u64> {
        self.taking.as_ref().map(|taking| taking.window.bytes())
    }

    /// Takes out how that copy has ended.
    pub fn take_outcome(&mut self) -> Option<Result<(), String>> {
        self.outcome.take()
    }

    fn give(&mut self, peer: Peer, gid: Gid) -> Result<(), String> {
        if commit::has_left_group() || control().visible.passed() < gid {
            return Err(format!("the other member has failed, or lacks GID {gid}"));
        }
        // Witnesses take turns, so an earlier one has given up.
        self.end_giving("another request has come".into());
        self.giving = Some(Giving {
            peer,
            process: ToProcess::start(SENDER)?,
            window: Sending::default(),
        });
        elog::log(
            sys::LOG,
            &format!("replication group: sending the data to member {}", peer.0),
        );
        Ok(())
    }

    fn end_giving(&mut self, reason: String) {
        if let Some(Giving { peer, .. }) = self.giving.take() {
            let news = format!(
                "replication group: the copy for member {} has ended: {reason}",
                peer.0
            );
            elog::log(sys::LOG, &news);
            self.send(peer, &Frame::Close(reason));
        }
    }

    fn with_giving(
        &mut self,
        work: impl FnOnce(&mut Giving, &mut Vec<Frame>) -> Result<(), String>,
    ) {
        let Some(giving) = &mut self.giving else {
            return;
        };
        let (peer, mut frames) = (giving.peer, Vec::new());
        match work(giving, &mut frames) {
            Ok(()) => frames.iter().for_each(|frame| self.send(peer, frame)),
            Err(reason) => self.end_giving(reason),
        }
    }

    /// `work` returns whether the copy is whole.
    fn with_taking(
        &mut self,
        work: impl FnOnce(&mut Taking, &mut Vec<Frame>) -> Result<bool, String>,
    ) {
        let Some(taking) = &mut self.taking else {
            return;
        };
        let (peer, mut frames) = (taking.peer, Vec::new());
        match work(taking, &mut frames) {
            Ok(false) => frames.iter().for_each(|frame| self.send(peer, frame)),
            outcome => self.end_taking(outcome.map(drop)),
        }
    }

    /// Handles a frame. A server that was removed from the group gets no answer.
    pub fn frame(&mut self, from: MemberId, bytes: Bytes) {
        let Some((transfer, frame)) = Frame::decode(bytes) else {
            return;
        };
        let peer = (from, transfer);
        if self.giving.as_ref().is_some_and(|g| g.peer == peer) {
            return self.with_giving(|giving, _| giving.window.take(frame));
        }
        if self.taking.as_ref().is_some_and(|t| t.peer == peer) {
            return self.with_taking(|taking, _| taking.window.take(frame).map(|()| false));
        }
        let answer = match frame {
            _ if control().members.get().iter().all(|m| m.id != from) => Ok(()),
            Frame::Request(gid) => self.give(peer, gid),
            Frame::Close(_) => Ok(()),
            _ => Err("the other member does not know of it any more".into()),
        };
        if let Err(reason) = answer {
            self.send(peer, &Frame::Close(reason));
        }
    }

    /// Counts a tick.
    pub fn tick(&mut self) {
        self.with_giving(|giving, out| giving.window.tick().map(|frame| out.push(frame)));
        self.with_taking(|taking, out| {
            out.push(taking.window.tick()?);
            Ok(false)
        });
    }

    /// Moves what can be moved, and returns the frames for other members.
    pub fn pump(&mut self) -> Vec<(MemberId, Bytes)> {
        self.with_giving(|giving, out| giving.window.pump(&mut giving.process, out));
        self.with_taking(Taking::pump);
        std::mem::take(&mut self.frames)
    }
}
