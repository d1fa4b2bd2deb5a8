//! One connection, from dialling or accepting, through the handshake, to frames in both directions.
//!
//! Memory is allocated for bytes that have arrived, never for an announced length. Before the end
//! of the handshake, the other end can occupy memory for one handshake message, and later for one
//! frame. [`SEND_QUEUE_BYTES_MAX`] limits the data that waits to be sent.

use super::backend::{Backend, ConnId, Op, Token};
use crate::gcs::Chunks;
use crate::gcs::egcs::auth::{self, HEADER_BYTES, Handshake, Session};
use crate::gcs::egcs::secret::AuthError;
use crate::gcs::egcs::tls::Channel;
use crate::ids::{Incarnation, MemberId};
use crate::limits::{
    FRAME_BYTES_MAX, HANDSHAKE_TICKS, KEEPALIVE_TICKS, SEND_QUEUE_BYTES_MAX, SILENCE_TICKS,
};
use crate::transport::gather::{Gather, PIECES_MAX};
use crate::transport::net::{self, NoWait};
use bytes::{Buf, Bytes, BytesMut};
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::rc::Rc;
use std::{fmt, io};

/// Maximum number of bytes that one operation receives.
const RECV_BYTES: usize = 64 << 10;
/// Received payloads up to this size are copied. Otherwise a short one would keep a large buffer in
/// memory.
const COPY_BYTES_MAX: usize = 16 << 10;
/// Bytes after which no more is encrypted at once.
const SEAL_BYTES: usize = 256 << 10;

/// Reason for the end of a connection.
#[derive(Debug)]
pub enum Closed {
    /// The other end has closed it.
    End,
    /// The system reported an error.
    Io(io::Error),
    /// The other end violated the protocol or failed to authenticate.
    Auth(AuthError),
    /// Nothing came for [`SILENCE_TICKS`], or the handshake took [`HANDSHAKE_TICKS`].
    Silence,
    /// The other end doesn't read what is sent.
    Full,
}

impl fmt::Display for Closed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Closed::End => f.write_str("the other end closed the connection"),
            Closed::Io(e) => e.fmt(f),
            Closed::Auth(e) => e.fmt(f),
            Closed::Silence => f.write_str("the other end was silent for too long"),
            Closed::Full => f.write_str("the other end takes too little"),
        }
    }
}

impl From<AuthError> for Closed {
    fn from(e: AuthError) -> Closed {
        Closed::Auth(e)
    }
}

/// An event on a connection.
#[derive(Debug, PartialEq, Eq)]
pub enum Arrived {
    /// The other end has proved that it knows the secret. [`Conn::peer`] tells its identity.
    Authenticated,
    /// An authenticated peer has sent a frame.
    Frame(Bytes),
}

enum Stage {
    Shaking(Box<Handshake>),
    Up(Session),
}

/// One connection.
pub struct Conn {
    id: ConnId,
    socket: Rc<TcpStream>,
    /// Whether the socket is connected. Until then nothing is sent or received.
    connected: bool,
    channel: Channel,
    stage: Stage,
    is_previous: bool,
    dialled: Option<MemberId>,
    /// Address of the other end, if it was known in time.
    address: Option<SocketAddr>,
    inbox: BytesMut,
    outbox: VecDeque<Bytes>,
    /// Bytes in the outbox and in the pending send operation.
    out_bytes: usize,
    /// Bytes in the pending send operation; 0 if there is none.
    sending: usize,
    /// Bound of the send queue, which is [`SEND_QUEUE_BYTES_MAX`] outside of tests.
    out_bytes_max: usize,
    /// The receive buffer, unless an operation has it.
    buf: Option<Vec<u8>>,
    /// Until the connection is up: ticks since it was begun. Afterwards: ticks since anything
    /// arrived.
    silent: u32,
    /// Ticks since anything was sent.
    idle: u32,
    /// As of the last call of [`Conn::has_retransmitted`].
    retransmissions: u32,
}

impl Conn {
    /// Whether the other side is silent, and so is the kernel of its host.
    pub fn is_unreachable(&self) -> bool {
        self.silent > 1 && net::is_unanswered(&self.socket)
    }

    /// Whether the kernel has sent anything again since the last call.
    pub fn has_retransmitted(&mut self) -> bool {
        let count = net::retransmissions(&self.socket);
        std::mem::replace(&mut self.retransmissions, count) != count
    }

    /// Creates a connection to a member. The socket is not connected yet. `hello` is the first
    /// message of the handshake.
    pub fn dial(
        id: ConnId,
        socket: Rc<TcpStream>,
        address: SocketAddr,
        member: MemberId,
        channel: Channel,
        (handshake, hello): (Handshake, Vec<u8>),
        backend: &mut dyn Backend,
    ) -> Conn {
        let op = Op::Connect {
            socket: socket.clone(),
            address,
        };
        backend.submit(Token::Dial(id), op);
        let mut conn = Conn::new(id, socket, channel, handshake);
        conn.dialled = Some(member);
        conn.address = Some(address);
        conn.push(hello.into());
        conn
    }

    /// Creates a connection that the other end has dialled.
    pub fn accepted(
        id: ConnId,
        socket: Rc<TcpStream>,
        channel: Channel,
        handshake: Handshake,
    ) -> Conn {
        let mut conn = Conn::new(id, socket, channel, handshake);
        conn.connected = true;
        conn.address = conn.socket.peer_addr().ok();
        conn
    }

    fn new(id: ConnId, socket: Rc<TcpStream>, channel: Channel, handshake: Handshake) -> Conn {
        Conn {
            id,
            socket,
            connected: false,
            channel,
            stage: Stage::Shaking(Box::new(handshake)),
            is_previous: false,
            dialled: None,
            address: None,
            inbox: BytesMut::new(),
            outbox: VecDeque::new(),
            out_bytes: 0,
            sending: 0,
            out_bytes_max: SEND_QUEUE_BYTES_MAX,
            buf: Some(vec![0; RECV_BYTES]),
            silent: 0,
            idle: 0,
            retransmissions: 0,
        }
    }

    /// Identity of the other end, once it is authenticated. Member 0 is a server that asks to join.
    pub fn peer(&self) -> Option<(MemberId, Incarnation)> {
        match &self.stage {
            Stage::Up(session) => Some((session.peer, session.incarnation)),
            Stage::Shaking(_) => None,
        }
    }

    /// The member that this end has dialled, or `None` if the other end has dialled.
    pub fn dialled(&self) -> Option<MemberId> {
        self.dialled
    }

    /// Whether the other end is of the [previous release](crate::release::PREVIOUS).
    pub fn is_of_previous_release(&self) -> bool {
        self.is_previous
    }

    /// Names the other end for a message, as far as it is known.
    pub fn description(&self) -> String {
        let claimed = match &self.stage {
            Stage::Shaking(handshake) => handshake.claimed(),
            Stage::Up(session) => session.peer,
        };
        let member = self.dialled.unwrap_or(claimed);
        let address = self
            .address
            .map_or("an unknown address".into(), |a| a.to_string());
        match member.0 {
            0 => address,
            _ => format!("member {member} at {address}"),
        }
    }

    /// Handles the result of connecting.
    pub fn connected(&mut self, result: io::Result<()>) -> Result<(), Closed> {
        result.map_err(Closed::Io)?;
        self.connected = true;
        Ok(())
    }

    /// Handles received data. `now` is the time for invitations. Events are
    /// appended to `out`, including those before an error.
    pub fn received(
        &mut self,
        buf: Vec<u8>,
        result: io::Result<usize>,
        now: fn() -> u32,
        out: &mut SmallVec<Arrived, 4>,
    ) -> Result<(), Closed> {
        let n = result.map_err(Closed::Io)?;
        if n == 0 {
            return Err(Closed::End);
        }
        let opened = self.open(&buf[..n]);
        self.buf = Some(buf);
        opened?;
        loop {
            match &mut self.stage {
                Stage::Shaking(handshake) => {
                    if self.inbox.len() < handshake.wants() {
                        return Ok(());
                    }
                    let message = self.inbox.split_to(handshake.wants());
                    let progress = handshake.take(&message, now)?;
                    if !progress.reply.is_empty() {
                        self.push(progress.reply.into());
                    }
                    if let Some(session) = progress.session {
                        self.stage = Stage::Up(session);
                        out.push(Arrived::Authenticated);
                    }
                }
                Stage::Up(_) => {
                    self.silent = 0;
                    let Some(payload) = take_frame(&mut self.inbox, FRAME_BYTES_MAX)? else {
                        return Ok(());
                    };
                    // An empty frame only shows that the other end is alive.
                    if !payload.is_empty() {
                        out.push(Arrived::Frame(payload));
                    }
                }
            }
        }
    }

    /// Appends the content of received bytes to the inbox.
    fn open(&mut self, bytes: &[u8]) -> Result<(), Closed> {
        let channel = &mut self.channel;
        let opened = channel.open(bytes, &mut self.inbox);
        if opened.is_err() {
            // The reason for the other end. If it can't be sent at once, it is lost.
            channel.seal(&[], &mut NoWait(&self.socket));
        } else if let Stage::Shaking(handshake) = &mut self.stage
            && let Some(binding) = channel.binding()
        {
            handshake.bind(binding);
            self.is_previous = binding.is_previous;
        }
        Ok(opened?)
    }

    /// Queues a frame for an authenticated peer. [`Conn::drive`] sends it.
    pub fn send(&mut self, payload: Chunks) -> Result<(), Closed> {
        assert!(self.peer().is_some(), "frames are for authenticated peers");
        self.push(Bytes::from_owner(auth::header(payload.len())));
        payload.into_iter().for_each(|chunk| self.push(chunk));
        if self.out_bytes > self.out_bytes_max {
            return Err(Closed::Full);
        }
        Ok(())
    }

    fn push(&mut self, bytes: Bytes) {
        self.out_bytes += bytes.len();
        self.outbox.push_back(bytes);
    }

    /// Begins to receive, and to send what is queued, unless these operations are pending.
    pub fn drive(&mut self, backend: &mut dyn Backend) {
        if !self.connected {
            return;
        }
        if let Some(buf) = self.buf.take() {
            let socket = self.socket.clone();
            backend.submit(Token::Recv(self.id), Op::Recv { socket, buf });
        }
        while self.sending == 0 && self.has_output() {
            self.idle = 0;
            // The socket's buffer usually has room. Then there is no operation whose end wakes the
            // loop. After an error the operation fails, too, and reports it.
            let data = self.send_at_once();
            if data.left() > 0 {
                self.sending = data.left();
                self.out_bytes += self.sending;
                let socket = self.socket.clone();
                backend.submit(Token::Send(self.id), Op::Send { socket, data });
            }
        }
    }

    fn has_output(&self) -> bool {
        !self.outbox.is_empty() && self.channel.is_up() || self.channel.wants_write()
    }

    /// Sends the next bytes, and returns those of them that the socket does not take.
    fn send_at_once(&mut self) -> Gather {
        let (mut taken, mut bytes) = (SmallVec::<Bytes, 8>::new(), 0);
        while self.channel.is_up() && taken.len() < PIECES_MAX && bytes < SEAL_BYTES {
            let Some(piece) = self.outbox.pop_front() else {
                break;
            };
            bytes += piece.len();
            taken.push(piece);
        }
        self.out_bytes -= bytes;
        let channel = &mut self.channel;
        channel.seal(&taken, &mut NoWait(&self.socket));
        (channel.unwritten(bytes))
            .map_or_else(Gather::default, |rest| Gather::new(vec![rest.into()]))
    }

    /// Handles the result of sending.
    pub fn sent(&mut self, result: io::Result<()>) -> Result<(), Closed> {
        self.out_bytes -= std::mem::take(&mut self.sending);
        result.map_err(Closed::Io)
    }

    /// Lowers the bound of the send queue.
    #[cfg(test)]
    pub fn bound_queue(&mut self, bytes: usize) {
        self.out_bytes_max = bytes;
    }

    /// Whether the kernel has accepted everything that was queued.
    pub fn flushed(&self) -> bool {
        self.out_bytes == 0
    }

    /// Counts a tick.
    pub fn tick(&mut self) -> Result<(), Closed> {
        self.silent += 1;
        self.idle += 1;
        let up = matches!(self.stage, Stage::Up(_));
        if self.silent > if up { SILENCE_TICKS } else { HANDSHAKE_TICKS } {
            return Err(Closed::Silence);
        }
        if up && self.idle >= KEEPALIVE_TICKS && self.flushed() {
            self.send(Chunks::default())?;
        }
        Ok(())
    }

    /// Closes the connection. Buffers of pending operations live until those complete, and nothing
    /// reacts to their completions.
    pub fn close(self, backend: &mut dyn Backend) {
        // This fails if the other end has already closed the connection.
        let _ = self.socket.shutdown(Shutdown::Both);
        if !self.connected {
            backend.cancel(Token::Dial(self.id));
        }
        if self.buf.is_none() {
            backend.cancel(Token::Recv(self.id));
        }
        if self.sending > 0 {
            backend.cancel(Token::Send(self.id));
        }
    }
}

/// Takes the payload of the first frame out of what has arrived, if all of it has. It may have
/// up to `max` bytes.
pub(super) fn take_frame(inbox: &mut BytesMut, max: usize) -> Result<Option<Bytes>, AuthError> {
    let Some(header) = inbox.first_chunk() else {
        return Ok(None);
    };
    let len = auth::length(*header, max)?;
    if inbox.len() - HEADER_BYTES < len {
        return Ok(None);
    }
    inbox.advance(HEADER_BYTES);
    if len > COPY_BYTES_MAX {
        return Ok(Some(inbox.split_to(len).freeze()));
    }
    let payload = Bytes::copy_from_slice(&inbox[..len]);
    inbox.advance(len);
    Ok(Some(payload))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_past_the_bound_is_refused_by_its_header() {
        let mut inbox = BytesMut::from(&auth::header(3)[..]);
        assert_eq!(take_frame(&mut inbox, 2), Err(AuthError::TooLong));
        assert_eq!(take_frame(&mut inbox, 3), Ok(None));
        inbox.extend_from_slice(b"abcd");
        assert_eq!(take_frame(&mut inbox, 3), Ok(Some("abc".into())));
        assert_eq!(inbox, "d");
    }
}
