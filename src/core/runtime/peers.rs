//! All connections of this member: the listening socket, members that it dials, members that dial
//! it, and servers that ask to join. Two members have at most one connection that is up.

use super::backend::{Backend, ConnId, Outcome, Token};
use super::conn::{Arrived, Closed, Conn};
use super::dial::Dials;
use super::listeners::Listeners;
use super::nonce::Nonces;
use crate::gcs::egcs::auth::{Handshake, Local};
use crate::gcs::egcs::kind::{self, ByLibrary};
use crate::gcs::egcs::members::JoinReply;
use crate::gcs::egcs::secret::AuthError;
use crate::gcs::egcs::tls::{Channel, Credentials, Trust};
use crate::gcs::egcs::wire::Frame;
use crate::gcs::{Chunks, Input, View};
use crate::ids::{Incarnation, MemberId};
use crate::limits::HALF_OPEN_MAX;
use crate::release;
use crate::transport::net;
use bytes::Bytes;
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::time::{SystemTime, UNIX_EPOCH};

/// An event of a connection for the server's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A member is connected.
    Up(MemberId),
    /// The connection to a member has ended, for this reason.
    Down(MemberId, String),
    /// A server with an invitation got the group's secret. The text is its address.
    Invited(String),
    /// A connection was refused before the other end was authenticated. The text names that end and
    /// the reason.
    Refused(String),
}

/// Seconds since 1970.
pub fn now() -> u32 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs() as u32)
}

/// Maximum number of notices that are kept. Many unknown clients must not fill the memory or the
/// server's log.
const NOTICES_MAX: usize = 16;
/// Ticks for which an earlier incarnation stays connected, so that it learns what it is.
const SUPERSEDED_TICKS: u32 = 10;

/// All connections of this member.
pub struct Peers {
    local: Local,
    credentials: Credentials,
    nonces: Nonces,
    /// Where other members connect.
    pub listeners: Listeners,
    conns: BTreeMap<ConnId, Conn>,
    next: ConnId,
    /// For each member, its connection that is up.
    up: BTreeMap<MemberId, ConnId>,
    /// Accepted connections that are not authenticated yet, oldest first.
    half_open: VecDeque<ConnId>,
    /// Connections of servers that ask to join, oldest first.
    joining: VecDeque<ConnId>,
    /// Connections of earlier incarnations, which are only told so, with the ticks until they are
    /// closed.
    superseded: BTreeMap<ConnId, u32>,
    dials: Dials,
    /// Newest known incarnation of each member. Earlier ones are refused.
    lives: BTreeMap<MemberId, Incarnation>,
    notices: Vec<Notice>,
}

impl Peers {
    /// Listens on an address.
    ///
    /// # Errors
    /// If the address can't be used, or the system has no random numbers.
    pub fn new(
        local: Local,
        credentials: Credentials,
        listen: SocketAddr,
        backend: &dyn Backend,
    ) -> io::Result<Peers> {
        Ok(Peers {
            dials: Dials::new(local.member),
            credentials,
            local,
            nonces: Nonces::new()?,
            listeners: Listeners::new(listen, backend.nonblocking_sockets())?,
            conns: BTreeMap::new(),
            next: 1,
            up: BTreeMap::new(),
            half_open: VecDeque::new(),
            joining: VecDeque::new(),
            superseded: BTreeMap::new(),
            lives: BTreeMap::new(),
            notices: Vec::new(),
        })
    }

    /// Replaces the connections that this member has dialled, because it has moved.
    pub fn dial_again(&mut self) {
        self.dials.again();
    }

    /// The connected members whose hosts don't answer.
    pub fn unreachable(&self) -> Vec<MemberId> {
        let is_unreachable =
            |(_, id): &(&MemberId, &ConnId)| self.conns.get(id).is_some_and(Conn::is_unreachable);
        self.up
            .iter()
            .filter(is_unreachable)
            .map(|(member, _)| *member)
            .collect()
    }

    /// Whether a connection with a member has lost packets since the last call.
    pub fn have_lost_packets(&mut self) -> bool {
        let has_lost = |id: &&ConnId| self.conns.get_mut(id).is_some_and(Conn::has_retransmitted);
        // Each connection must be asked, because that resets its count.
        self.up.values().filter(has_lost).count() > 0
    }

    /// Whether the member is connected.
    pub fn connected(&self, member: MemberId) -> bool {
        self.up.contains_key(&member)
    }

    /// Whether a member of the [previous release](release::PREVIOUS) is connected.
    pub fn meet_previous_release(&self) -> bool {
        let mut up = self.up.values().filter_map(|id| self.conns.get(id));
        up.any(Conn::is_of_previous_release)
    }

    /// Follows the level of the group. Connections with a release that is kept out end.
    pub fn set_level(&mut self, level: u8, backend: &mut dyn Backend, inputs: &mut Vec<Input>) {
        self.local.takes_previous = release::may_have_previous(level);
        let is_out = |conn: &Conn| conn.is_of_previous_release() && !self.local.takes_previous;
        let out = self.conns.iter().filter(|(_, conn)| is_out(conn));
        for id in Vec::from_iter(out.map(|(id, _)| *id)) {
            self.close(id, &AuthError::Release.into(), backend, inputs);
        }
    }

    /// Replaces secrets and certificates, for connections that begin from now on.
    pub fn set_trust(&mut self, trust: Trust) {
        self.local.secrets = trust.secrets;
        self.credentials = trust.credentials;
    }

    /// Sets what other members must have, for connections that begin from now on.
    pub fn set_needs(&mut self, collations: ByLibrary<bool>) {
        self.local.kind = kind::needs(&self.local.fingerprint, collations);
    }

    /// Sets the membership.
    pub fn set_view(&mut self, view: &View) {
        self.dials.set_view(view);
    }

    /// Takes out the notices since the last call, for the server's log.
    pub fn notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }

    /// Queues a frame for a member. If the member is not connected, the frame is dropped.
    pub fn send(
        &mut self,
        to: MemberId,
        bytes: Chunks,
        backend: &mut dyn Backend,
        inputs: &mut Vec<Input>,
    ) {
        if let Some(&id) = self.up.get(&to) {
            self.send_on(id, bytes, backend, inputs);
        }
    }

    /// Whether a server that is no member has this connection.
    pub fn has_guest(&self, id: ConnId) -> bool {
        self.joining.contains(&id)
    }

    /// Queues the answer to a server that asked to join.
    pub fn reply(
        &mut self,
        id: ConnId,
        bytes: Bytes,
        backend: &mut dyn Backend,
        inputs: &mut Vec<Input>,
    ) {
        if self.has_guest(id) {
            let bytes = match self.conns[&id].is_of_previous_release() {
                true => JoinReply::for_previous_release(bytes),
                false => bytes,
            };
            self.send_on(id, bytes.into(), backend, inputs);
        }
    }

    fn send_on(
        &mut self,
        id: ConnId,
        bytes: Chunks,
        backend: &mut dyn Backend,
        inputs: &mut Vec<Input>,
    ) {
        let conn = self.conns.get_mut(&id).expect("a connection that is up");
        if let Err(why) = conn.send(bytes) {
            self.close(id, &why, backend, inputs);
        }
    }

    /// Begins all possible operations on all connections. Called once in each turn, so that the
    /// frames of a turn are sent together.
    pub fn drive(&mut self, backend: &mut dyn Backend) {
        self.listeners.drive(backend);
        for conn in self.conns.values_mut() {
            conn.drive(backend);
        }
    }

    /// Handles the result of an operation on a connection or on the listening socket.
    pub fn completed(
        &mut self,
        token: Token,
        outcome: Outcome,
        backend: &mut dyn Backend,
        inputs: &mut Vec<Input>,
    ) {
        let (id, result) = match (token, outcome) {
            (Token::Listener(number), Outcome::Accepted(result)) => {
                self.listeners.completed(number, result.is_err());
                if let Ok(stream) = result {
                    self.accepted(stream, backend, inputs);
                }
                return;
            }
            (Token::Dial(id), Outcome::Connected(result)) => {
                (id, self.conns.get_mut(&id).map(|c| c.connected(result)))
            }
            (Token::Send(id), Outcome::Sent(result)) => {
                (id, self.conns.get_mut(&id).map(|c| c.sent(result)))
            }
            (Token::Recv(id), Outcome::Received { buf, result }) => {
                let mut arrived = SmallVec::new();
                let conn = self.conns.get_mut(&id);
                let end = conn.map(|c| c.received(buf, result, now, &mut arrived));
                for what in arrived {
                    self.arrived(id, what, backend, inputs);
                }
                (id, end)
            }
            (token, outcome) => unreachable!("{token:?} ended with {outcome:?}"),
        };
        // If the connection is unknown, it was closed before this operation ended.
        if let Some(Err(why)) = result {
            self.close(id, &why, backend, inputs);
        }
    }

    /// Counts a tick: dials members, sends keep-alives, and closes silent connections.
    pub fn tick(&mut self, backend: &mut dyn Backend, inputs: &mut Vec<Input>) {
        self.listeners.tick();
        let mut ended = Vec::new();
        for (id, conn) in &mut self.conns {
            if let Err(why) = conn.tick() {
                ended.push((*id, why));
            }
        }
        for (id, ticks) in &mut self.superseded {
            *ticks -= 1;
            if *ticks == 0 {
                ended.push((*id, Closed::End));
            }
        }
        for (id, why) in ended {
            self.close(id, &why, backend, inputs);
        }
        let mut now = Vec::new();
        self.dials.tick(&mut now);
        for (member, address) in now {
            // It was connected before a view had it. A second connection would be refused, again
            // and again.
            if member < self.local.member && self.connected(member) {
                self.dials.up(member);
            } else if self.dial(member, address, backend).is_err() {
                self.dials.failed(member);
            }
        }
    }

    /// Closes all connections.
    pub fn close_all(&mut self, backend: &mut dyn Backend) {
        for (_, conn) in std::mem::take(&mut self.conns) {
            conn.close(backend);
        }
        self.up.clear();
        self.half_open.clear();
        self.joining.clear();
        self.superseded.clear();
        self.listeners.keep(&[]);
        self.listeners.drive(backend);
    }

    /// Whether the kernel has accepted everything that was queued.
    pub fn flushed(&self) -> bool {
        self.conns
            .values()
            .all(|c| c.peer().is_none() || c.flushed())
    }

    fn dial(
        &mut self,
        member: MemberId,
        address: SocketAddr,
        backend: &mut dyn Backend,
    ) -> io::Result<()> {
        let socket = Rc::new(net::unconnected(
            address,
            self.listeners.main(),
            backend.nonblocking_sockets(),
        )?);
        let shake = Handshake::dial(self.local.clone(), member, self.nonces.fresh()?);
        let channel = Channel::dial(&self.credentials)?;
        let id = self.number();
        let conn = Conn::dial(id, socket, address, member, channel, shake, backend);
        self.conns.insert(id, conn);
        Ok(())
    }

    fn accepted(&mut self, stream: TcpStream, backend: &mut dyn Backend, inputs: &mut Vec<Input>) {
        let prepared = net::prepare(&stream, backend.nonblocking_sockets());
        let nonce = prepared.and_then(|()| self.nonces.fresh());
        let (Ok(nonce), Ok(channel)) = (nonce, Channel::accept(&self.credentials)) else {
            return;
        };
        // The oldest connection must go. So a flood keeps out an honest peer only if it is faster
        // than that peer's handshake.
        bound(&mut self.half_open, HALF_OPEN_MAX - 1)
            .into_iter()
            .for_each(|id| self.close(id, &Closed::Full, backend, inputs));
        let id = self.number();
        let handshake = Handshake::accept(self.local.clone(), nonce);
        self.conns
            .insert(id, Conn::accepted(id, Rc::new(stream), channel, handshake));
        self.half_open.push_back(id);
    }

    fn number(&mut self) -> ConnId {
        self.next += 1;
        self.next - 1
    }

    fn arrived(
        &mut self,
        id: ConnId,
        what: Arrived,
        backend: &mut dyn Backend,
        inputs: &mut Vec<Input>,
    ) {
        // The connection may have been replaced by another one in this turn. Then its messages are
        // ignored.
        let Some((peer, incarnation)) = self.conns.get(&id).and_then(Conn::peer) else {
            return;
        };
        match what {
            Arrived::Authenticated => self.authenticated(id, peer, incarnation, backend, inputs),
            Arrived::Frame(_) if self.superseded.contains_key(&id) => {}
            Arrived::Frame(bytes) if peer.0 == 0 => inputs.push(Input::Join {
                connection: id,
                bytes,
            }),
            Arrived::Frame(bytes) => inputs.push(Input::Frame { from: peer, bytes }),
        }
    }

    fn authenticated(
        &mut self,
        id: ConnId,
        peer: MemberId,
        incarnation: Incarnation,
        backend: &mut dyn Backend,
        inputs: &mut Vec<Input>,
    ) {
        self.half_open.retain(|h| *h != id);
        if peer.0 == 0 {
            bound(&mut self.joining, HALF_OPEN_MAX - 1)
                .into_iter()
                .for_each(|old| self.close(old, &Closed::Full, backend, inputs));
            self.joining.push_back(id);
            if incarnation.0 != 0 {
                let host = self.conns.get(&id).map(Conn::description);
                self.note(Notice::Invited(host.unwrap_or_default()));
                // Its handshake has used this one. Any other may be newer than the invitation.
                let secret = self.local.secrets[0].to_vec();
                self.send_on(id, secret.into(), backend, inputs);
            }
            return;
        }
        if self
            .lives
            .get(&peer)
            .is_some_and(|known| *known > incarnation)
        {
            let who = self
                .conns
                .get(&id)
                .map(Conn::description)
                .unwrap_or_default();
            self.note(Notice::Refused(format!(
                "{who}: {}",
                AuthError::Incarnation
            )));
            self.superseded.insert(id, SUPERSEDED_TICKS);
            return self.send_on(id, Frame::Superseded.encode(), backend, inputs);
        }
        if let Some(&old) = self.up.get(&peer) {
            let newer_life = self
                .lives
                .get(&peer)
                .is_none_or(|known| *known < incarnation);
            if !newer_life && !self.replaces(id, old) {
                return self.close(id, &Closed::End, backend, inputs);
            }
            self.close(old, &Closed::End, backend, inputs);
        }
        self.lives.insert(peer, incarnation);
        self.up.insert(peer, id);
        self.dials.up(peer);
        inputs.push(Input::PeerUp(peer));
        self.note(Notice::Up(peer));
    }

    /// Whether a new connection replaces an older one to the same peer. Both ends must keep the
    /// same one, even if they see the two in different orders.
    ///
    /// The connection that the lower number has dialled stays. If one end has dialled both, the
    /// later one stays, because that end has given up the earlier one.
    fn replaces(&self, new: ConnId, old: ConnId) -> bool {
        let dialled_here = |id| self.conns.get(&id).is_some_and(|c| c.dialled().is_some());
        let (new_here, old_here) = (dialled_here(new), dialled_here(old));
        if new_here == old_here {
            return true;
        }
        let peer = self.conns.get(&new).and_then(Conn::peer);
        let lower_here = peer.is_some_and(|(peer, _)| self.local.member < peer);
        new_here == lower_here
    }

    fn close(
        &mut self,
        id: ConnId,
        why: &Closed,
        backend: &mut dyn Backend,
        inputs: &mut Vec<Input>,
    ) {
        let Some(conn) = self.conns.remove(&id) else {
            return;
        };
        self.half_open.retain(|h| *h != id);
        self.joining.retain(|j| *j != id);
        self.superseded.remove(&id);
        let peer = conn.peer().map(|(peer, _)| peer);
        let was_up = peer.filter(|p| self.up.get(p) == Some(&id));
        if let Some(peer) = was_up {
            self.up.remove(&peer);
            self.dials.down(peer);
            inputs.push(Input::PeerDown(peer));
            self.note(Notice::Down(peer, why.to_string()));
        } else if let Some(member) = conn.dialled() {
            self.dials.failed(member);
        }
        if let (None, Closed::Auth(e)) = (peer, why) {
            let who = format!("{}: {e}", conn.description());
            self.note(Notice::Refused(who));
        }
        conn.close(backend);
    }

    fn note(&mut self, notice: Notice) {
        if self.notices.len() < NOTICES_MAX {
            self.notices.push(notice);
        }
    }
}

/// Removes the oldest connections until at most `max` are left, and returns the removed ones.
fn bound(ids: &mut VecDeque<ConnId>, max: usize) -> Vec<ConnId> {
    let over = ids.len().saturating_sub(max);
    ids.drain(..over).collect()
}

#[cfg(test)]
#[path = "peers_tests.rs"]
mod tests;
