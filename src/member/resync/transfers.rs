//! The copies that this member gives and takes: bytes between a process here and another member.

use super::socket::ToProcess;
use crate::pg::background::Background;
use crate::pg::{backend, elog, guc, shmem, slots, sys};
use crate::process::{founding, membership};
use bytes::Bytes;
use pgr_core::coordinator::Stats;
use pgr_core::datadir::group_file::State;
use pgr_core::datadir::holds;
use pgr_core::group_state::GroupState;
use pgr_core::health::retention::{Holds, Taker};
use pgr_core::ids::{Gid, MemberId, Oid};
use pgr_core::limits::COPIES_MAX;
use pgr_core::moving::transfer::{Frame, OFFER, Receiving, Sending};
use pgr_core::shmem::clock;
use std::fmt;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;

/// Why a receiver closes a transfer that has worked.
const WHOLE: &str = "it is whole";
/// `pgr join` has a slot whose name begins like this, until its server has joined.
const JOIN_SLOT: &[u8] = b"pgr_join_";

/// The other end of a transfer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TransferEnd {
    /// Both servers are members.
    Member(MemberId),
    /// One of them is a guest of the other, on the connection with this number.
    Guest(u64),
}

impl fmt::Display for TransferEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TransferEnd::Member(member) => write!(f, "member {member}"),
            TransferEnd::Guest(_) => f.write_str("a server that joins"),
        }
    }
}

/// That end, and the number of the transfer.
type Peer = (TransferEnd, u64);

struct Giving {
    peer: Peer,
    process: ToProcess,
    window: Sending,
    /// Whether the connection of a guest is gone.
    is_cut_off: bool,
}

struct Taking {
    peer: Peer,
    process: ToProcess,
    window: Receiving,
}

impl Taking {
    /// Returns whether the copy is whole.
    fn pump(&mut self, out: &mut Vec<Frame>) -> Result<bool, String> {
        let passed_on = self.window.pump(&mut self.process);
        if self.window.is_done() {
            self.process.end_input();
        }
        match self.process.answer()? {
            Some(reason) if reason.is_empty() => Ok(true),
            Some(reason) => Err(reason),
            None => {
                out.extend(passed_on?);
                Ok(false)
            }
        }
    }
}

/// What this server tells a guest, if it can give a copy.
fn state() -> Result<State, String> {
    match shmem::group().state() {
        _ if founding::is_under_way() => Err("it still adds its databases to the group".into()),
        GroupState::Online => Ok(membership::state_at(
            Oid(shmem::group().database.load(SeqCst)),
            shmem::order().shown(),
        )),
        other => Err(format!("its state is {}", other.name())),
    }
}

/// A GID that the copy in this place has, once its files are read.
fn copy_gid(place: usize) -> Option<Gid> {
    let stored = shmem::server().copy_gids[place].load(SeqCst);
    stored.checked_sub(1).map(Gid)
}

/// The copies that this server gives, and the one that it takes.
#[derive(Default)]
pub struct Transfers {
    giving: [Option<Giving>; COPIES_MAX],
    taking: Option<Taking>,
    /// How the last copy that this member took has ended.
    outcome: Option<Result<(), String>>,
    holds: Holds,
    /// While `pgr join` runs: the GID when it began.
    backup: Option<Gid>,
    frames: Vec<(MemberId, Bytes)>,
    guest_frames: Vec<(u64, Bytes)>,
}

impl Transfers {
    /// Begins an incarnation. The copies of earlier ones go on holding the log.
    pub fn restored() -> Transfers {
        Transfers {
            holds: holds::read(Path::new(shmem::DATA_DIR)),
            ..Transfers::default()
        }
    }

    fn send(&mut self, (to, transfer): Peer, frame: &Frame) {
        match to {
            TransferEnd::Member(to) => self.frames.push((to, frame.encode(transfer))),
            TransferEnd::Guest(to) => self.guest_frames.push((to, frame.encode(transfer))),
        }
    }

    /// Begins to take a copy that has `gid`.
    pub fn take(&mut self, provider: TransferEnd, gid: Gid) -> Result<(), String> {
        let peer = (provider, backend::now().cast_unsigned());
        self.taking = Some(Taking {
            peer,
            process: ToProcess::start(Background::Receiver, 0)?,
            window: Receiving::default(),
        });
        self.send(peer, &Frame::Request(gid));
        self.send(peer, &OFFER);
        Ok(())
    }

    /// Ends the copy that this member takes, if there is one.
    pub fn end_taking(&mut self, outcome: Result<(), String>) {
        if let Some(Taking { peer, .. }) = self.taking.take() {
            let reason = outcome.clone().err().unwrap_or_else(|| WHOLE.into());
            self.send(peer, &Frame::Close(reason));
            self.outcome = Some(outcome);
        }
    }

    /// How far the copy is that this server takes; `None` if it takes none.
    pub fn progress(&self) -> Option<String> {
        Some(self.taking.as_ref()?.window.progress())
    }

    /// Takes out how that copy has ended.
    pub fn take_outcome(&mut self) -> Option<Result<(), String>> {
        self.outcome.take()
    }

    fn give(&mut self, peer: Peer, gid: Gid) -> Result<(), String> {
        if shmem::group().has_ended() || shmem::order().shown() < gid {
            return Err(format!("the other member has failed, or lacks GID {gid}"));
        }
        match peer.0 {
            // Members take turns, so an earlier one has given up.
            TransferEnd::Member(_) => self.end_givings(
                |giving| matches!(giving.peer.0, TransferEnd::Member(_)),
                "another request has come",
            ),
            TransferEnd::Guest(_) => drop(state()?),
        }
        if self.giving.iter().all(Option::is_some) {
            self.end_givings(|giving| giving.is_cut_off, "the connection was lost");
        }
        let place = self.giving.iter().position(Option::is_none);
        let place =
            place.ok_or_else(|| format!("the other member gives {COPIES_MAX} copies already"))?;
        shmem::server().copy_sizes[place].store(0, SeqCst);
        shmem::server().copy_gids[place].store(0, SeqCst);
        self.giving[place] = Some(Giving {
            peer,
            process: ToProcess::start(Background::Sender, place as u32)?,
            window: Sending::default(),
            is_cut_off: false,
        });
        elog::log(
            sys::LOG,
            &format!("replication group: sending the data to {}", peer.0),
        );
        Ok(())
    }

    fn end_givings(&mut self, is_meant: impl Fn(&Giving) -> bool, reason: &str) {
        for place in 0..COPIES_MAX {
            if self.giving[place].as_ref().is_some_and(&is_meant) {
                self.end_giving(place, reason.into());
            }
        }
    }

    fn end_giving(&mut self, place: usize, reason: String) {
        if let Some(Giving {
            peer,
            window,
            is_cut_off,
            ..
        }) = self.giving[place].take()
        {
            // The last word of a guest may have been lost with its connection.
            let is_whole = reason == WHOLE || is_cut_off && window.has_ended();
            if let Some(gid) = copy_gid(place).filter(|_| is_whole) {
                let taker = match peer.0 {
                    TransferEnd::Member(member) => Taker::Member(member),
                    TransferEnd::Guest(_) => Taker::Newcomer,
                };
                self.holds.add(gid, taker);
            }
            let news = format!(
                "replication group: the copy for {} has ended: {reason}",
                peer.0
            );
            elog::log(sys::LOG, &news);
            self.send(peer, &Frame::Close(reason));
        }
    }

    fn with_giving(
        &mut self,
        place: usize,
        work: impl FnOnce(&mut Giving, &mut Vec<Frame>) -> Result<(), String>,
    ) {
        let Some(giving) = &mut self.giving[place] else {
            return;
        };
        let (peer, mut frames) = (giving.peer, Vec::new());
        match work(giving, &mut frames) {
            Ok(()) => frames.iter().for_each(|frame| self.send(peer, frame)),
            Err(reason) => self.end_giving(place, reason),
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
    pub fn frame(&mut self, from: TransferEnd, bytes: Bytes) {
        let Some((transfer, frame)) = Frame::decode(bytes) else {
            return;
        };
        let peer = (from, transfer);
        // A guest that has lost its connection goes on with another one.
        let is_same = |giving: &Giving| match (giving.peer.0, from) {
            (TransferEnd::Guest(_), TransferEnd::Guest(_)) => giving.peer.1 == transfer,
            _ => giving.peer == peer,
        };
        if let Some(place) = (self.giving.iter()).position(|g| g.as_ref().is_some_and(is_same)) {
            return self.with_giving(place, |giving, _| {
                (giving.peer, giving.is_cut_off) = (peer, false);
                giving.window.take(frame, clock::now())
            });
        }
        if self.taking.as_ref().is_some_and(|t| t.peer == peer) {
            return self.with_taking(|taking, _| taking.window.take(frame).map(|()| false));
        }
        let answer = match frame {
            _ if matches!(from, TransferEnd::Member(id) if shmem::reports().members.get().iter().all(|m| m.id != id)) => {
                Ok(())
            }
            Frame::Describe => state()
                .map(|state| self.send(peer, &Frame::Data(0, state.encode().to_vec().into()))),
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
        let rate = guc::copy_max_rate();
        for place in 0..COPIES_MAX {
            self.with_giving(place, |giving, out| {
                let size = shmem::server().copy_sizes[place].load(SeqCst);
                out.extend((size > 0).then_some(Frame::Size(size)));
                giving.window.tick(rate).map(|frame| out.push(frame))
            });
        }
        self.with_taking(|taking, out| {
            out.extend(taking.window.tick(rate)?);
            Ok(false)
        });
    }

    /// Counts a tick. Returns the lowest GID after which a copy of this server needs the group log.
    pub fn hold_log(&mut self, stats: &Stats) -> Option<Gid> {
        // Before that, the list of members may be one of the past.
        if stats.state == GroupState::Online
            && self.holds.tick(&stats.members)
            && let Err(error) = holds::write(Path::new(shmem::DATA_DIR), &self.holds)
        {
            let text =
                format!("replication group: could not store which copies keep the log: {error}");
            elog::log(sys::LOG, &text);
        }
        let is_of_join = |slot: &slots::LocalSlot| slot.name.as_bytes().starts_with(JOIN_SLOT);
        if slots::all().iter().any(is_of_join) {
            self.backup.get_or_insert_with(|| shmem::order().shown());
        } else {
            self.backup = None;
        }
        let places = (0..COPIES_MAX).filter(|place| self.giving[*place].is_some());
        let others = self.holds.gid().into_iter().chain(self.backup);
        places.filter_map(copy_gid).chain(others).min()
    }

    /// Takes out the frames for connections of guests. Ends the copies of those that are gone, and
    /// can't go on.
    pub fn guest_frames(&mut self, is_connected: &dyn Fn(u64) -> bool) -> Vec<(u64, Bytes)> {
        for giving in self.giving.iter_mut().flatten() {
            giving.is_cut_off =
                matches!(giving.peer.0, TransferEnd::Guest(id) if !is_connected(id));
        }
        let is_over = |giving: &Giving| giving.is_cut_off && !giving.window.can_resume();
        self.end_givings(is_over, "the connection was lost");
        std::mem::take(&mut self.guest_frames)
    }

    /// Moves what can be moved, and returns the frames for other members.
    pub fn pump(&mut self) -> Vec<(MemberId, Bytes)> {
        for place in 0..COPIES_MAX {
            self.with_giving(place, |giving, out| {
                giving.window.pump(&mut giving.process, clock::now(), out)
            });
        }
        self.with_taking(Taking::pump);
        std::mem::take(&mut self.frames)
    }
}
