//! Joining a group. The server asks one seed after the other until one accepts it or refuses it for
//! good. It has no other work meanwhile, so this code simply waits, one tick at a time.

use super::conn::take_frame;
use super::nonce::Nonces;
use super::start::Site;
use super::start_error::StartError;
use super::{rejoin, resolve};
use crate::datadir::group_file::State;
use crate::gcs::TICK_MS;
use crate::gcs::egcs::auth::{self, Handshake, Local, Session};
use crate::gcs::egcs::members::{Identity, JoinReply, JoinRequest};
use crate::gcs::egcs::recover;
use crate::gcs::egcs::secret::{AuthError, Secret};
use crate::gcs::egcs::tls::{Channel, Credentials, Trust};
use crate::ids::{Gid, GroupId, Incarnation, MemberId};
use crate::limits::{FRAME_BYTES_MAX, KEEPALIVE_TICKS, SECRET_BYTES};
use crate::moving::transfer::{Frame, GUEST_PREFIX};
use crate::release;
use bytes::{Bytes, BytesMut};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(TICK_MS);
/// Ticks that a seed may take to connect, and for each answer in the handshake.
const CONNECT_TICKS: u32 = 10;
/// Ticks that a seed may take to answer the request. A seed gives up earlier by itself.
const ANSWER_TICKS: u32 = 300;
/// Maximum size of an answer. [`crate::limits::MEMBERS_MAX`] members with their addresses need
/// less.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// Ticks between two rounds over the seeds.
const PAUSE_TICKS: u32 = 5;

/// Returns the addresses to ask. A system may take a while to find the other servers.
pub type Seeds<'a> = &'a dyn Fn() -> Vec<String>;

/// Reason why the server did not become a member.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The group will never accept this copy or this build. The text is the reason.
    #[error("the group refused this server: {0}")]
    Refused(String),
    /// The copy ends at this GID, which is too early. A newer one can join.
    #[error(
        "the group refused this server: the copy ends at GID {0}, and the group log does not reach back to it; take a new copy"
    )]
    Outdated(Gid),
    /// The caller has ended the attempt.
    #[error("stopped while joining")]
    Stopped,
    /// The server's own files can't be used.
    #[error(transparent)]
    Start(StartError),
}

impl<E: Into<StartError>> From<E> for JoinError {
    fn from(e: E) -> JoinError {
        JoinError::Start(e.into())
    }
}

/// Makes this server a member. Its copy must have all GIDs of the group up to `gid`. Afterwards
/// [`restart`](super::start::restart) starts the member.
///
/// An interrupted attempt continues with the same nonce, so the server can't become two members.
///
/// `go_on` is called at about every tick, and returns `false` to end the attempt. Its argument is
/// the reason why the last seed did not help, if there is a new one.
pub fn join(
    site: &Site,
    seeds: Seeds<'_>,
    group: GroupId,
    gid: Gid,
    go_on: &mut dyn FnMut(Option<&str>) -> bool,
) -> Result<MemberId, JoinError> {
    let disk = site.disk()?;
    let known = Identity::load(&disk)?.filter(|i| i.group == group);
    let identity = match known {
        Some(member) if member.member.0 != 0 => return Ok(member.member),
        // An earlier request for another address is not continued.
        Some(asking) if asking.address == site.address => asking,
        _ => {
            let nonce = request_nonce()?;
            let (member, incarnation) = (MemberId(0), Incarnation(0));
            Identity {
                group,
                member,
                incarnation,
                nonce,
                address: site.address.clone(),
            }
        }
    };
    // The nonce must be durable before it is sent.
    identity.store(&disk)?;
    // A new copy may have replaced the data of a member that was about to join again.
    let former = rejoin::pending(&site.dir).filter(|p| p.group == group);
    enter(site, seeds, identity, former.map(|p| p.member), gid, go_on)
}

/// Makes this server, which was the member `former`, a new one; see [`rejoin`]. Otherwise as
/// [`join`].
pub fn again(
    site: &Site,
    seeds: Seeds<'_>,
    group: GroupId,
    former: Option<&Identity>,
    gid: Gid,
    go_on: &mut dyn FnMut(Option<&str>) -> bool,
) -> Result<MemberId, JoinError> {
    let fresh = Identity {
        group,
        member: former.map_or(MemberId(0), |former| former.member),
        incarnation: Incarnation(0),
        nonce: request_nonce()?,
        address: site.address.clone(),
    };
    // A request whose member has lived must not be repeated: the server would be that member again,
    // with an empty log.
    let is_same =
        |p: &Identity| former.is_some() && (p.member, &p.address) == (fresh.member, &fresh.address);
    let request = rejoin::pending(&site.dir).filter(is_same).unwrap_or(fresh);
    rejoin::store(&site.dir, &request)?;
    let moved = former.filter(|former| !former.address.eq_ignore_ascii_case(&site.address));
    enter(
        site,
        seeds,
        request,
        moved.map(|former| former.member),
        gid,
        go_on,
    )
}

/// Asks the group until it accepts `identity`, and stores that with its new number and an empty
/// log.
fn enter(
    site: &Site,
    seeds: Seeds<'_>,
    mut identity: Identity,
    replaces: Option<MemberId>,
    gid: Gid,
    go_on: &mut dyn FnMut(Option<&str>) -> bool,
) -> Result<MemberId, JoinError> {
    let (group, disk) = (identity.group, site.disk()?);
    let request = JoinRequest {
        group,
        nonce: identity.nonce,
        gid,
        address: site.address.clone(),
        fingerprint: site.fingerprint.clone(),
        replaces,
    };
    let nonces = Nonces::new().map_err(no_randomness)?;
    let mut asking = Asking::new(site, group, nonces, go_on);
    asking.request = request.encode();
    asking.local.takes_previous = release::may_have_previous(site.level);
    loop {
        for seed in &asking.seeds(seeds)? {
            match asking.ask(seed) {
                Ok(JoinReply::Accepted { member, .. }) => {
                    // A former identity must not outlast its log.
                    identity.member = MemberId(0);
                    identity.store(&disk)?;
                    recover::create_empty(&site.fresh_log()?, group, member)?;
                    identity.member = member;
                    identity.store(&disk)?;
                    return Ok(member);
                }
                Ok(JoinReply::Refused(why)) => return Err(JoinError::Refused(why)),
                Ok(JoinReply::Outdated) => return Err(JoinError::Outdated(gid)),
                Ok(JoinReply::Retry(why)) => asking.report(&format!("{seed}: {why}"))?,
                Err(Ask::Stopped) => return Err(JoinError::Stopped),
                Err(Ask::Failed(e)) => asking.report(&format!("{seed}: {e}"))?,
            }
        }
        asking.pause()?;
    }
}

/// Asks members for the group's secret. `site` has the trust of an invitation, which ends at
/// `until`. `go_on` is as for [`join`].
pub fn secrets(
    site: &Site,
    seeds: Seeds<'_>,
    group: GroupId,
    until: u32,
    go_on: &mut dyn FnMut(Option<&str>) -> bool,
) -> Result<Vec<Secret>, JoinError> {
    let mut asking = Asking::new(site, group, Nonces::new().map_err(no_randomness)?, go_on);
    asking.local.incarnation = Incarnation(until);
    loop {
        for seed in &asking.seeds(seeds)? {
            match asking.ask_secrets(seed) {
                Ok(secrets) => return Ok(secrets),
                Err(Ask::Stopped) => return Err(JoinError::Stopped),
                Err(Ask::Failed(e)) => asking.report(&format!("{seed}: {e}"))?,
            }
        }
        asking.pause()?;
    }
}

/// The number by which the group recognizes a repeated request to join.
fn request_nonce() -> Result<u128, StartError> {
    let nonce = Nonces::new().and_then(|mut nonces| nonces.number());
    nonce.map_err(no_randomness)
}

fn no_randomness(error: io::Error) -> StartError {
    StartError::Io("read randomness".into(), error)
}

/// Whether a member of this group answers at an address. A server that knows no secret any more
/// can't tell the group from another one.
pub fn answers(site: &Site, address: &str, group: GroupId) -> bool {
    let Ok(nonces) = Nonces::new() else {
        return false;
    };
    let go_on = &mut |_: Option<&str>| true;
    match Asking::new(site, group, nonces, go_on).connect(address) {
        Ok(_) => true,
        Err(Ask::Stopped) => false,
        Err(Ask::Failed(e)) => {
            let why = e.get_ref().and_then(|e| e.downcast_ref::<AuthError>());
            matches!(
                why,
                Some(AuthError::Secret | AuthError::Refused | AuthError::Dates)
            )
        }
    }
}

/// Completes a handshake with a member, and ends the connection.
///
/// # Errors
/// If nobody answers at the address, or somebody else.
pub fn greet(site: &Site, address: SocketAddr, group: GroupId, member: MemberId) -> io::Result<()> {
    let go_on = &mut |_: Option<&str>| true;
    match Asking::new(site, group, Nonces::new()?, go_on).connect_to(address) {
        Ok((_, session)) if session.peer == member => Ok(()),
        Ok((_, session)) => Err(io::Error::other(format!(
            "member {} answers there",
            session.peer
        ))),
        Err(Ask::Failed(e)) => Err(e),
        Err(Ask::Stopped) => Err(ErrorKind::Interrupted.into()),
    }
}

/// The connection of a server that takes a copy before it joins.
pub struct Guest {
    wire: Wire,
}

impl Guest {
    /// Longest wait of [`Guest::receive`]. The caller also has a process to serve.
    const TIMEOUT: Duration = Duration::from_millis(1);
    /// How long a member may take to describe its group.
    const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

    /// Connects to a member. `go_on` is as for [`join`].
    pub fn connect(
        site: &Site,
        seed: &str,
        group: GroupId,
        go_on: &mut dyn FnMut(Option<&str>) -> bool,
    ) -> io::Result<Guest> {
        Guest::open(Asking::new(site, group, Nonces::new()?, go_on), seed)
    }

    /// Connects to a member of any group. The caller needs no server.
    pub fn visit(trust: &Trust, address: &str) -> io::Result<Guest> {
        let asking = Asking {
            local: Local {
                group: GroupId::ANY,
                member: MemberId(0),
                incarnation: Incarnation(0),
                kind: 0,
                fingerprint: String::new(),
                secrets: trust.secrets.clone(),
                takes_previous: true,
            },
            credentials: trust.credentials.clone(),
            nonces: Nonces::new()?,
            request: Bytes::new(),
            go_on: &mut |_| true,
        };
        Guest::open(asking, address)
    }

    fn open(mut asking: Asking<'_>, seed: &str) -> io::Result<Guest> {
        let (wire, _) = asking.connect(seed).map_err(|ask| match ask {
            Ask::Failed(e) => e,
            Ask::Stopped => ErrorKind::Interrupted.into(),
        })?;
        wire.tcp.set_read_timeout(Some(Guest::TIMEOUT))?;
        Ok(Guest { wire })
    }

    /// Asks the member about its group. It answers only if it can give a copy.
    pub fn describe(&mut self, go_on: &mut dyn FnMut(Option<&str>) -> bool) -> io::Result<State> {
        self.send(&Frame::Describe.encode(0))?;
        let begun = Instant::now();
        while begun.elapsed() < Guest::ANSWER_TIMEOUT {
            if !go_on(None) {
                return Err(ErrorKind::Interrupted.into());
            }
            if let Some(bytes) = self.receive()? {
                let answer = match Frame::decode(bytes) {
                    Some((_, Frame::Data(_, state))) => {
                        State::decode(&state).map_err(|e| e.to_string())
                    }
                    Some((_, Frame::Close(why))) => Err(why),
                    _ => Err("it does not describe its group".into()),
                };
                return answer.map_err(io::Error::other);
            }
        }
        Err(io::Error::other("it does not answer"))
    }

    /// Sends the frame of a transfer.
    pub fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        self.wire.send_frame(&[&GUEST_PREFIX, frame].concat())
    }

    /// Returns the next frame, if one comes at once.
    pub fn receive(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            let frame = take_frame(&mut self.wire.inbox, FRAME_BYTES_MAX);
            if let Some(frame) = frame.map_err(io::Error::other)? {
                return Ok(Some(frame).filter(|frame| !frame.is_empty()));
            }
            match self.wire.receive() {
                Err(e)
                    if matches!(
                        e.kind(),
                        ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted
                    ) =>
                {
                    return Ok(None);
                }
                received => received?,
            }
        }
    }
}

/// Reason why a seed gave no answer.
enum Ask {
    Failed(io::Error),
    Stopped,
}

impl From<io::Error> for Ask {
    fn from(e: io::Error) -> Ask {
        Ask::Failed(e)
    }
}

struct Asking<'a> {
    local: Local,
    credentials: Credentials,
    nonces: Nonces,
    request: Bytes,
    go_on: &'a mut dyn FnMut(Option<&str>) -> bool,
}

impl<'a> Asking<'a> {
    fn new(
        site: &Site,
        group: GroupId,
        nonces: Nonces,
        go_on: &'a mut dyn FnMut(Option<&str>) -> bool,
    ) -> Asking<'a> {
        Asking {
            local: Local {
                group,
                member: MemberId(0),
                incarnation: Incarnation(0),
                kind: site.kind(),
                fingerprint: site.fingerprint.clone(),
                secrets: site.trust.secrets.clone(),
                takes_previous: true,
            },
            credentials: site.trust.credentials.clone(),
            nonces,
            request: Bytes::new(),
            go_on,
        }
    }

    fn seeds(&mut self, seeds: Seeds<'_>) -> Result<Vec<String>, JoinError> {
        let seeds = seeds();
        if seeds.is_empty() {
            self.report("the engine knows no other server in this group")?;
        }
        Ok(seeds)
    }

    fn report(&mut self, problem: &str) -> Result<(), JoinError> {
        if (self.go_on)(Some(problem)) {
            Ok(())
        } else {
            Err(JoinError::Stopped)
        }
    }

    fn tick(&mut self) -> Result<(), Ask> {
        if (self.go_on)(None) {
            Ok(())
        } else {
            Err(Ask::Stopped)
        }
    }

    /// Waits before the next round over the seeds.
    fn pause(&mut self) -> Result<(), JoinError> {
        for _ in 0..PAUSE_TICKS {
            std::thread::sleep(TICK);
            self.tick().map_err(|_| JoinError::Stopped)?;
        }
        Ok(())
    }

    fn connect(&mut self, seed: &str) -> Result<(Wire, Session), Ask> {
        self.tick()?;
        self.connect_to(resolve::first(seed)?)
    }

    fn connect_to(&mut self, address: SocketAddr) -> Result<(Wire, Session), Ask> {
        let channel = Channel::dial(&self.credentials)?;
        let tcp = TcpStream::connect_timeout(&address, TICK * CONNECT_TICKS)?;
        tcp.set_nodelay(true)?;
        tcp.set_read_timeout(Some(TICK))?;
        tcp.set_write_timeout(Some(TICK * CONNECT_TICKS))?;
        let mut wire = Wire {
            tcp,
            channel,
            inbox: BytesMut::new(),
        };
        let session = self.shake(&mut wire)?;
        Ok((wire, session))
    }

    fn ask(&mut self, seed: &str) -> Result<JoinReply, Ask> {
        let (mut wire, _) = self.connect(seed)?;
        wire.send_frame(&self.request)?;
        let reply = JoinReply::decode(self.answer(&mut wire)?);
        Ok(reply.map_err(|e| io::Error::other(e.to_string()))?)
    }

    /// A member sends the secrets as soon as it knows the invitation.
    fn ask_secrets(&mut self, seed: &str) -> Result<Vec<Secret>, Ask> {
        let (mut wire, _) = self.connect(seed)?;
        let answer = self.answer(&mut wire)?;
        let (secrets, rest) = answer.as_chunks::<SECRET_BYTES>();
        if secrets.is_empty() || !rest.is_empty() {
            return Err(io::Error::from(ErrorKind::InvalidData).into());
        }
        Ok(secrets.to_vec())
    }

    fn answer(&mut self, wire: &mut Wire) -> Result<Bytes, Ask> {
        loop {
            let frame = |wire: &mut Wire| take_frame(&mut wire.inbox, ANSWER_BYTES_MAX).transpose();
            let payload = self.wait(wire, ANSWER_TICKS, true, frame)?;
            let payload = payload.map_err(io::Error::other)?;
            if !payload.is_empty() {
                return Ok(payload);
            }
        }
    }

    fn shake(&mut self, wire: &mut Wire) -> Result<Session, Ask> {
        let nonce = self.nonces.fresh()?;
        let (mut handshake, hello) = Handshake::dial(self.local.clone(), MemberId(0), nonce);
        wire.send(&[])?;
        handshake.bind(self.wait(wire, CONNECT_TICKS, false, |wire| wire.channel.binding())?);
        wire.send(&hello)?;
        loop {
            let message = self.read(wire, handshake.wants())?;
            // Any incarnation of a seed is accepted, because an earlier one only knows less than a
            // later one.
            let progress = handshake.take(&message, || 0).map_err(io::Error::other)?;
            wire.send(&progress.reply)?;
            if let Some(session) = progress.session {
                return Ok(session);
            }
        }
    }

    /// Returns the next `len` bytes from the other end.
    fn read(&mut self, wire: &mut Wire, len: usize) -> Result<Bytes, Ask> {
        self.wait(wire, CONNECT_TICKS, false, |wire| {
            (wire.inbox.len() >= len).then(|| wire.inbox.split_to(len).freeze())
        })
    }

    /// Receives until `found` has a result. If it `keeps_alive`, it sends empty frames meanwhile.
    fn wait<T>(
        &mut self,
        wire: &mut Wire,
        ticks: u32,
        keeps_alive: bool,
        mut found: impl FnMut(&mut Wire) -> Option<T>,
    ) -> Result<T, Ask> {
        let mut waited = 0;
        loop {
            if let Some(found) = found(wire) {
                return Ok(found);
            }
            match wire.receive() {
                Ok(()) => {}
                Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                    waited += 1;
                    if waited > ticks {
                        return Err(io::Error::from(ErrorKind::TimedOut).into());
                    }
                    if keeps_alive && waited % KEEPALIVE_TICKS == 0 {
                        wire.send_frame(&[])?;
                    }
                }
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(e.into()),
            }
            self.tick()?;
        }
    }
}

/// A connection to a seed.
struct Wire {
    tcp: TcpStream,
    channel: Channel,
    /// Content that was received and not read yet.
    inbox: BytesMut,
}

impl Wire {
    fn receive(&mut self) -> io::Result<()> {
        let mut buf = [0; 16 << 10];
        let n = self.tcp.read(&mut buf)?;
        if n == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let opened = self.channel.open(&buf[..n], &mut self.inbox);
        // An answer of the protocol, or the reason why this end refuses.
        self.send(&[])?;
        opened.map_err(io::Error::other)
    }

    fn send(&mut self, content: &[u8]) -> io::Result<()> {
        let mut sealed = Vec::new();
        (self.channel).seal(&[Bytes::copy_from_slice(content)], &mut sealed);
        self.tcp.write_all(&sealed)
    }

    fn send_frame(&mut self, payload: &[u8]) -> io::Result<()> {
        self.send(&[&auth::header(payload.len()), payload].concat())
    }
}
