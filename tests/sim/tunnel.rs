//! Connections of members through a simulated system, with the production code of streams,
//! handshakes and frames. TLS does not replay from a seed, so a checksum of each frame and its
//! number stands for it.

use crate::model::GROUP;
use crate::scenario::Plant;
use crate::system::Client;
use crate::world::{Context, Happening, World};
use bytes::{Bytes, BytesMut};
use pgr_core::gcs::egcs::auth::{self, HEADER_BYTES, Handshake, Local, Session};
use pgr_core::gcs::egcs::secret::AuthError;
use pgr_core::gcs::egcs::wire::{self, Assembly, Frame};
use pgr_core::gcs::streams::{Event, Node, StreamId, Streams};
use pgr_core::gcs::{Input, TICK_MS};
use pgr_core::ids::{Incarnation, MemberId};
use pgr_core::limits::{KEEPALIVE_TICKS, SILENCE_TICKS};
use pgr_core::transport::carrier::Arrival;
use raft::eraftpb::{Message, MessageType};
use std::collections::{BTreeMap, BTreeSet};

const SEAL_BYTES: usize = 4;

/// The checksum of the next frame of a connection.
fn seal(frames: &mut u64, payload: &[u8]) -> [u8; SEAL_BYTES] {
    *frames += 1;
    crc32fast::hash(&[&frames.to_le_bytes(), payload].concat()).to_le_bytes()
}

struct Connection {
    handshake: Handshake,
    session: Option<Session>,
    received: BytesMut,
    unsent: Vec<u8>,
    /// The numbers of frames that were sent and received.
    frames: (u64, u64),
    heard_at: u64,
    spoke_at: u64,
}

impl Connection {
    fn new(handshake: Handshake, unsent: Vec<u8>, now: u64) -> Connection {
        Connection {
            handshake,
            session: None,
            received: BytesMut::new(),
            unsent,
            frames: (0, 0),
            heard_at: now,
            spoke_at: now,
        }
    }

    fn peer(&self) -> Option<MemberId> {
        self.session.as_ref().map(|session| session.peer)
    }

    fn send(&mut self, payload: &[u8], now: u64) {
        if self.session.is_some() {
            self.unsent.extend(auth::header(payload.len()));
            self.unsent.extend(seal(&mut self.frames.0, payload));
            self.unsent.extend_from_slice(payload);
            self.spoke_at = now;
        }
    }

    /// The next thing that was received as a whole.
    fn read(&mut self, ctx: &Context) -> Result<Option<Input>, AuthError> {
        while self.session.is_none() && self.received.len() >= self.handshake.wants() {
            let message = self.received.split_to(self.handshake.wants());
            let progress = self.handshake.take(&message, || 0)?;
            self.unsent.extend(progress.reply);
            self.session = progress.session;
            if let Some(peer) = self.peer() {
                return Ok(Some(Input::PeerUp(peer)));
            }
        }
        while let Some(session) = &self.session
            && let Some(header) = self.received.first_chunk()
            && let length = auth::length(*header, usize::MAX)?
            && self.received.len() >= HEADER_BYTES + SEAL_BYTES + length
        {
            let header = self.received.split_to(HEADER_BYTES + SEAL_BYTES);
            let bytes = self.received.split_to(length).freeze();
            let is_whole = header[HEADER_BYTES..] == seal(&mut self.frames.1, &bytes);
            if !is_whole && ctx.scenario.plant != Plant::TrustsMessages {
                return Err(AuthError::Mac);
            }
            self.heard_at = ctx.now;
            if !bytes.is_empty() {
                return Ok(Some(Input::Frame {
                    from: session.peer,
                    bytes,
                }));
            }
        }
        Ok(None)
    }
}

/// A member's side of the system.
pub struct Tunnel {
    pub client: Client,
    local: Local,
    streams: Streams,
    present: BTreeSet<Node>,
    connections: BTreeMap<StreamId, Connection>,
    /// For the member's engine.
    inputs: Vec<Input>,
}

fn nonce<const N: usize>(ctx: &mut Context) -> [u8; N] {
    std::array::from_fn(|_| ctx.rng.next_u64() as u8)
}

impl Tunnel {
    fn new(site: usize, member: MemberId, now: u64) -> Tunnel {
        let mut client = Client::default();
        client.number = now;
        Tunnel {
            client,
            local: Local {
                group: GROUP,
                member,
                incarnation: Incarnation(1),
                kind: 0,
                fingerprint: String::new(),
                secrets: vec![Default::default()],
                takes_previous: false,
            },
            streams: Streams::new(site as Node, now as u32),
            present: BTreeSet::new(),
            connections: BTreeMap::new(),
            inputs: Vec::new(),
        }
    }

    fn close(&mut self, ends: impl Fn(StreamId, &Connection) -> bool) {
        for (id, connection) in self.connections.extract_if(.., |id, c| ends(*id, c)) {
            self.streams.close(id);
            self.inputs.extend(connection.peer().map(Input::PeerDown));
        }
    }

    fn arrived(&mut self, ctx: &mut Context, arrival: Arrival) {
        match arrival {
            Arrival::Servers(present, gone) => {
                self.present = present;
                let ended: Vec<_> = gone
                    .into_iter()
                    .flat_map(|node| self.streams.gone(node))
                    .collect();
                self.close(|id, _| ended.contains(&id));
            }
            Arrival::Message(from, message) => match self.streams.received(from, message) {
                Some(Event::Opened(id)) => {
                    let handshake = Handshake::accept(self.local.clone(), nonce(ctx));
                    self.connections
                        .insert(id, Connection::new(handshake, Vec::new(), ctx.now));
                }
                Some(Event::Data(id, bytes)) => self.data(ctx, id, &bytes),
                Some(Event::Closed(id)) => self.close(|other, _| other == id),
                None => {}
            },
        }
    }

    fn data(&mut self, ctx: &Context, id: StreamId, mut bytes: &[u8]) {
        self.streams.taken(id, bytes.len());
        loop {
            let connection = self.connections.get_mut(&id).expect("an open stream");
            connection
                .received
                .extend_from_slice(std::mem::take(&mut bytes));
            match connection.read(ctx) {
                Ok(Some(input)) => {
                    if let Input::PeerUp(peer) = input {
                        self.close(|other, c| other != id && c.peer() == Some(peer));
                    }
                    self.inputs.push(input);
                }
                Ok(None) => return,
                Err(_) => return self.close(|other, _| other == id),
            }
        }
    }

    /// Ends silent connections, keeps the others alive, and dials servers with higher numbers.
    fn watch(&mut self, ctx: &mut Context, me: Node) {
        let now = ctx.now;
        let is_over = |since: u64, ticks: u32| now - since > u64::from(ticks) * TICK_MS;
        if ctx.scenario.plant != Plant::TrustsViews {
            self.close(|_, c| is_over(c.heard_at, SILENCE_TICKS));
        }
        for connection in self.connections.values_mut() {
            if is_over(connection.spoke_at, KEEPALIVE_TICKS) {
                connection.send(&[], now);
            }
        }
        for &node in self.present.range(me + 1..) {
            if self.connections.keys().all(|id| id.peer != node) {
                let (handshake, hello) =
                    Handshake::dial(self.local.clone(), MemberId(0), nonce(ctx));
                self.connections.insert(
                    self.streams.open(node),
                    Connection::new(handshake, hello, now),
                );
            }
        }
    }

    /// Takes out the messages for the system. As with a socket, their ends need not be those of
    /// frames.
    fn messages(&mut self, ctx: &mut Context) -> Vec<Bytes> {
        for (&id, connection) in &mut self.connections {
            while let most @ 1.. = self.streams.room(id).min(connection.unsent.len()) {
                let bytes = if ctx.rng.per_mille(100) {
                    ctx.rng.between(1, most as u64) as usize
                } else {
                    most
                };
                self.streams
                    .send(id, connection.unsent.drain(..bytes).as_slice());
            }
        }
        let mut messages = Vec::new();
        while let Some(message) = self.streams.message() {
            messages.push(Bytes::copy_from_slice(message));
            self.streams.sent();
        }
        messages
    }
}

impl World {
    pub fn watch_tunnels(&mut self) {
        for site in 0..self.servers.len() {
            let server = &self.servers[site];
            if server.running.is_none() {
                self.tunnels.remove(&site);
            } else if !self.paused.contains_key(&site) {
                let tunnel = self
                    .tunnels
                    .entry(site)
                    .or_insert_with(|| Tunnel::new(site, server.me(), self.ctx.now));
                tunnel.watch(&mut self.ctx, site as Node);
                self.flush(site);
            }
        }
        self.install_views();
    }

    /// A server's daemon ends, or drops it. It joins again by itself.
    pub fn lose_daemon(&mut self, site: usize) {
        if let Some(mut tunnel) = self.tunnels.remove(&site) {
            tunnel.close(|_, _| true);
            let life = self.servers[site].life;
            for input in tunnel.inputs {
                self.ctx.later(0, Happening::ToEngine { site, life, input });
            }
        }
    }

    pub fn arrival(&mut self, site: usize, client: u64, arrival: Arrival) {
        if let Some(tunnel) = self
            .tunnels
            .get_mut(&site)
            .filter(|t| t.client.number == client)
        {
            tunnel.arrived(&mut self.ctx, arrival);
            self.flush(site);
        }
    }

    pub fn send_through_tunnel(&mut self, site: usize, to: MemberId, frame: Bytes) {
        let mut connections = self
            .tunnels
            .get_mut(&site)
            .into_iter()
            .flat_map(|t| t.connections.values_mut());
        let Some(connection) = connections.find(|c| c.peer() == Some(to)) else {
            return;
        };
        connection.send(&frame, self.ctx.now);
        self.flush(site);
        if self.ctx.scenario.plant == Plant::TrustsDelivery
            && let Some(bytes) = acknowledgement(frame)
        {
            let (life, input) = (self.servers[site].life, Input::Frame { from: to, bytes });
            self.ctx.later(1, Happening::ToEngine { site, life, input });
        }
    }

    fn flush(&mut self, site: usize) {
        let tunnel = self.tunnels.get_mut(&site).expect("the caller has used it");
        for input in tunnel.inputs.drain(..) {
            self.servers[site].input(&mut self.ctx, input);
        }
        for message in tunnel.messages(&mut self.ctx) {
            self.multicast(site, &message);
        }
    }
}

/// What the receiver of entries answers when it has them.
fn acknowledgement(frame: Bytes) -> Option<Bytes> {
    let Ok(Some(Frame::Raft(append))) = Assembly::default().take(frame) else {
        return None;
    };
    let answer = Message {
        msg_type: MessageType::MsgAppendResponse,
        term: append.term,
        index: append.entries.last()?.index,
        ..Message::default()
    };
    wire::pieces(&Frame::Raft(Box::new(answer)), 0)
        .first()
        .map(|piece| piece.joined())
}
