//! Fresh reads. A member with a read lease promises that its statements see a GID, and a commit is
//! acknowledged when all such members have promised its GID.
//!
//! A member promises what it shows. If it is slow to apply, its promises have been late, or nobody
//! reads there, it promises what it has only delivered. Then its statements wait until it shows
//! that.
//!
//! The origin of a commit always gets the promises. The others need them only when a session has
//! met the commit. They get them unasked while commits are rare, and for a while after a request.
//!
//! Why a read under a lease misses no acknowledged commit: a member relies on its lease for
//! `READ_LEASE` from the moment at which it *asked* for a read barrier, if that barrier was reached
//! with the lease intact. So a revocation was ordered after this moment. A member that delivers the
//! revocation acknowledges nothing for a fifth longer than `READ_LEASE`. Until the revocation, it
//! waits for the promise. This assumes only that the speeds of two clocks differ by less than a
//! fifth.

use super::{Manager, Output};
use crate::ids::{Gid, MemberId};
use crate::limits::{READ_LEASE, REVOKE_TICKS, outlasting};
use crate::locks::directory::{Directory, Order};
use crate::locks::frame::{Frame, Ticket};
use crate::locks::link;
use crate::locks::request::Answer;
use crate::locks::server::Server;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

/// Frames go through the leader when none has come directly for so many ticks.
const RELAY_TICKS: u32 = 3;
/// A member that has asked for a promise gets all later ones for so many ticks.
const FOLLOW_TICKS: u32 = 5;
/// So many promises of a tick go to all members.
const TOLD_TO_ALL_MAX: u32 = 16;

/// Another member.
#[derive(Debug, Default)]
pub(super) struct Peer {
    /// What it has promised.
    promised: Gid,
    /// The oldest GID for which sessions here wait for it, and for how many ticks they have.
    lag: (Gid, u32),
    /// GIDs whose promise it waits for.
    owed: BTreeSet<Gid>,
    /// The GID that the next frame asks for.
    pub wanted: Gid,
    /// The last GID that was asked for since the last tick.
    asked: Gid,
    /// Ticks for which it still gets all promises.
    follows: u32,
    /// Whether it needs a frame, even without a message.
    pub is_due: bool,
    /// Ticks since a frame has come over its own connection.
    silence: u32,
    /// Ticks for which it is still believed not to hear this member over that connection.
    unheard: u32,
}

impl Peer {
    pub fn is_cut_off(&self) -> bool {
        self.silence >= RELAY_TICKS || self.unheard > 0
    }
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub peers: BTreeMap<MemberId, Peer>,
    /// What this member has promised.
    pub promised: Gid,
    /// The last promise that went to those who listen, and how many have in this tick.
    told: (Gid, u32),
    /// Sessions by the GID that they wait for. Number 0 wants only to be woken.
    waiting: BTreeMap<(Gid, u32), u64>,
    /// Until then, a member may rely on a lease that it has lost.
    pub frozen_until: Duration,
    /// Whether a statement has relied on the lease in the last tick.
    had_readers: bool,
    /// The last lease that this member has given back.
    pub returned: u64,
}

impl State {
    pub fn awaits_apply(&self) -> bool {
        self.peers.values().any(|peer| !peer.owed.is_empty())
    }

    fn listens(&self, peer: &Peer) -> bool {
        self.told.1 < TOLD_TO_ALL_MAX || peer.follows > 0
    }
}

impl<S: Server> Manager<S> {
    /// The other members that have a lease, with these.
    fn lessees(&self) -> impl Iterator<Item = (MemberId, u64)> + use<'_, S> {
        let others = self
            .directory
            .fencing_tokens
            .iter()
            .filter(|(m, _)| **m != self.me);
        others
            .map(|(member, t)| (*member, t.lease))
            .filter(|(_, lease)| *lease != 0)
    }

    /// What the other members have promised.
    pub fn promised(&self) -> impl Iterator<Item = (MemberId, Gid)> + use<'_, S> {
        (self.promises.peers.iter()).map(|(member, peer)| (*member, peer.promised))
    }

    /// Whether this member does without a lease by its own wish. One member must keep its lease,
    /// because singletons run on such a member.
    pub(super) fn declines_lease(&self) -> bool {
        let declines = |member| self.around.declining.contains(&member);
        declines(self.me) && (self.lessees()).any(|(other, _)| !declines(other) || other < self.me)
    }

    /// Resets what an earlier incarnation has promised.
    pub(super) fn forget_promises(&mut self) {
        let lock_state = self.server.lock_state();
        lock_state.has_lease.store(false, SeqCst);
        lock_state.must_see.store(0, SeqCst);
        lock_state.inherited.store(self.server.visible().0, SeqCst);
    }

    pub(super) fn follow_leases(&mut self, old: &Directory) {
        if self.directory.revoked > old.version {
            self.promises.frozen_until = self.server.now() + outlasting(READ_LEASE);
        }
        // A new lease begins with the promise of all that was ordered before.
        let before = |member| old.fencing_tokens.get(&member).map_or(0, |t| t.lease);
        let is_next = self.directory.version == old.version + 1;
        let new: Vec<_> = self
            .lessees()
            .filter(|(m, lease)| is_next && before(*m) != *lease)
            .collect();
        for (member, _) in new {
            self.promises.peers.entry(member).or_default().promised = self.last_gid;
        }
        let lease = self
            .own_fencing_token()
            .map_or(0, |fencing_token| fencing_token.lease);
        if lease != before(self.me) {
            self.promise_delivered();
            self.ticks.lease_changed();
        }
        self.server
            .lock_state()
            .has_lease
            .store(lease != 0 && lease != self.promises.returned, SeqCst);
    }

    /// Gives the lease back. Statements stop to rely on it first, so nobody must wait for its end.
    pub(super) fn return_lease(&mut self, lease: u64) {
        self.promises.returned = lease;
        self.server.lock_state().has_lease.store(false, SeqCst);
        self.order(Order::Return { lease });
    }

    /// Lets each member with a fencing token hear of this one.
    pub(super) fn tick_links(&mut self) {
        for (member, link) in &mut self.links {
            link.tick();
            let peer = self.promises.peers.entry(*member).or_default();
            (peer.is_due, peer.silence) = (true, peer.silence.saturating_add(1));
            peer.unheard = peer.unheard.saturating_sub(1);
            if peer.silence == RELAY_TICKS {
                link.rewind();
            }
            if peer.is_cut_off() {
                // It shows when the connection works again.
                let probe = Frame {
                    from: self.me,
                    to: *member,
                    sent: (peer.silence >= RELAY_TICKS).into(),
                    ..Frame::default()
                };
                self.out.push(Output::Frame(*member, probe.encode()));
            }
        }
    }

    fn promise_delivered(&mut self) {
        self.server
            .lock_state()
            .must_see
            .store(self.last_gid.0, SeqCst);
        self.promises.promised = self.promises.promised.max(self.last_gid);
    }

    /// The members that get this one's next promise unasked.
    fn listeners(&self) -> impl Iterator<Item = MemberId> {
        let has_lease = self.own_fencing_token().is_some_and(|own| own.lease != 0);
        let peers = self.promises.peers.iter().filter(move |(member, peer)| {
            has_lease && self.links.contains_key(member) && self.promises.listens(peer)
        });
        peers.map(|(member, _)| *member)
    }

    /// Whether there is a promise to tell as soon as the server shows another GID.
    pub(super) fn owes_listeners(&self) -> bool {
        self.promises.promised < self.last_gid && self.listeners().next().is_some()
    }

    fn tell_listeners(&mut self) {
        let (told, count) = self.promises.told;
        if told < self.promises.promised {
            for member in SmallVec::<MemberId, 8>::from_iter(self.listeners()) {
                self.promises.peers.entry(member).or_default().is_due = true;
            }
            self.promises.told = (self.promises.promised, count.saturating_add(1));
        }
    }

    /// Handles a commit whose session waits for the promises.
    pub(super) fn awaited(&mut self, gid: Gid, origin: MemberId, slot: u32) {
        if origin != self.me {
            if (self.own_fencing_token()).is_some_and(|own| own.lease != 0 || self.around.is_timed)
            {
                self.promises
                    .peers
                    .entry(origin)
                    .or_default()
                    .owed
                    .insert(gid);
            }
        } else if self.acknowledge() < gid && slot < self.server.slots() {
            self.promises.waiting.insert((gid, slot), 0);
        }
    }

    /// Lets a session wait for the promises of any GID that this member has delivered.
    pub(super) fn spread(&mut self, ticket: Ticket, gid: Gid) {
        if !self.has_begun() {
            return self.answer(ticket, Answer::Granted { gid });
        }
        if self.server.visible() < gid {
            self.promise_delivered();
        }
        let number = self.promises.waiting.entry((gid, ticket.slot)).or_default();
        *number = ticket.number.max(*number);
        self.ask_for_promises();
    }

    fn ask_for_promises(&mut self) {
        let Some(((gid, _), _)) = self.promises.waiting.last_key_value() else {
            return;
        };
        for (member, _) in self.lessees().collect::<Vec<_>>() {
            let peer = self.promises.peers.entry(member).or_default();
            if peer.promised.max(peer.asked) < *gid {
                (peer.wanted, peer.asked, peer.is_due) = (*gid, *gid, true);
            }
        }
    }

    pub(super) fn heard(&mut self, via: MemberId, frame: &Frame) {
        if !self.has_begun() {
            return;
        }
        let peer = self.promises.peers.entry(frame.from).or_default();
        if via == frame.from {
            peer.silence = 0;
        }
        if frame.says_unheard()
            && std::mem::replace(&mut peer.unheard, RELAY_TICKS) == 0
            && let Some(link) = self.links.get_mut(&frame.from)
        {
            link.rewind();
        }
        peer.is_due |= link::is_full(frame);
        peer.promised = peer.promised.max(frame.promised);
        if frame.wanted != Gid::ZERO {
            peer.owed.insert(frame.wanted);
            peer.follows = FOLLOW_TICKS;
        }
    }

    /// Publishes the GID that statements on all members see, and returns it.
    fn acknowledge(&mut self) -> Gid {
        let lock_state = self.server.lock_state();
        let frozen_until = self.promises.frozen_until;
        if frozen_until != Duration::ZERO && self.server.now() < frozen_until {
            return lock_state.acknowledged();
        }
        self.promises.frozen_until = Duration::ZERO;
        let promised = |(member, _)| {
            self.promises
                .peers
                .get(&member)
                .map_or(Gid::ZERO, |p| p.promised)
        };
        let gid = self.lessees().map(promised).fold(self.last_gid, Gid::min);
        Gid(lock_state.acknowledged.fetch_max(gid.0, SeqCst)).max(gid)
    }

    fn release_waiting(&mut self, until: Gid) {
        while let Some(first) = self
            .promises
            .waiting
            .first_entry()
            .filter(|w| w.key().0 <= until)
        {
            match first.remove_entry() {
                ((_, slot), 0) => self.out.push(Output::Wake(slot)),
                ((gid, slot), number) => {
                    self.answer(Ticket { slot, number }, Answer::Granted { gid })
                }
            }
        }
    }

    /// Makes the promises that others wait for, and ends the waits for theirs.
    pub(super) fn keep_promises(&mut self) {
        let visible = self.server.visible();
        let is_behind = visible < self.promises.promised;
        let has_readers =
            self.promises.had_readers || self.server.lock_state().has_readers.load(Relaxed);
        self.promises.promised = self.promises.promised.max(visible);
        if self.promises.awaits_apply() && (is_behind || !has_readers || self.around.promises_early)
        {
            self.promise_delivered();
        }
        debug_assert!(
            self.promises.promised
                <= visible.max(Gid(self.server.lock_state().must_see.load(SeqCst))),
            "statements need not see {}, which is promised",
            self.promises.promised
        );
        for peer in self.promises.peers.values_mut() {
            while peer
                .owed
                .first()
                .is_some_and(|gid| *gid <= self.promises.promised)
            {
                peer.owed.pop_first();
                peer.is_due = true;
            }
        }
        self.tell_listeners();
        let gid = self.acknowledge();
        self.release_waiting(gid);
    }

    pub(super) fn tick_promises(&mut self) {
        self.promises.had_readers = self.server.lock_state().has_readers.swap(false, Relaxed);
        if self.promises.awaits_apply() {
            self.promise_delivered();
        }
        self.promises.told.1 = 0;
        for peer in self.promises.peers.values_mut() {
            (peer.asked, peer.follows) = (Gid::ZERO, peer.follows.saturating_sub(1));
        }
        self.ask_for_promises();
        for (member, lease) in self.lessees().collect::<Vec<_>>() {
            let peer = self.promises.peers.entry(member).or_default();
            let unpromised = (Gid(peer.promised.0.saturating_add(1)), 0);
            let oldest = self.promises.waiting.range(unpromised..).next();
            peer.lag = match oldest {
                Some(((gid, _), _)) if *gid == peer.lag.0 => (*gid, peer.lag.1.saturating_add(1)),
                oldest => (oldest.map_or(Gid::ZERO, |((gid, _), _)| *gid), 0),
            };
            if peer.lag.1 >= REVOKE_TICKS {
                self.order(Order::Revoke { member, lease });
            }
        }
    }
}
