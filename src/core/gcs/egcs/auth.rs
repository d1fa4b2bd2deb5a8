//! Who is at the other end of a connection between members, and frames.
//!
//! ```text
//! dialer → acceptor   Hello: sender, receiver, incarnation, kind, nonce
//! dialer ← acceptor   Hello likewise, proof over both
//! dialer → acceptor   proof over both
//! then each frame     length | payload
//! ```
//!
//! Connections are encrypted ([`super::tls`]), and all of this is their content. Proofs use the
//! group's secret as their key, and cover a value that only the two ends of the encrypted
//! connection know. So nobody is in between.
//!
//! A copy that knows no secret has an [invitation]. It names the end of that in
//! place of an incarnation, and both ends use its key in place of the secret.

use super::invitation;
use super::secret::{AuthError, Secret};
use super::tls::Binding;
use crate::ids::{GroupId, Incarnation, MemberId};
use crate::limits::FRAME_BYTES_MAX;

/// Size of a nonce, which comes from the system's randomness for each connection.
pub const NONCE_BYTES: usize = 32;
/// Size of the header of a frame, which is the length of its payload.
pub const HEADER_BYTES: usize = 4;
const MAC_BYTES: usize = 32;
const HELLO_BYTES: usize = 8 + 8 + 2 + 2 + 4 + 8 + NONCE_BYTES;
const MAGIC: u64 = 0x3148_5455_4150_4745;

/// This end of a connection.
#[derive(Clone)]
pub struct Local {
    /// The group's id.
    pub group: GroupId,
    /// This member's number. 0 for a server that wants to become a member.
    pub member: MemberId,
    /// This member's incarnation. For a server that has an invitation, when that ends, in seconds
    /// since 1970.
    pub incarnation: Incarnation,
    /// What the other end must have; see [`super::kind`].
    pub kind: u64,
    /// [`super::Config::fingerprint`].
    pub fingerprint: String,
    /// The group's secret. While the group changes it, others are accepted, too.
    pub secrets: Vec<Secret>,
    /// Whether the other end may be of the [previous release](crate::release::PREVIOUS).
    pub takes_previous: bool,
}

/// An authenticated connection.
pub struct Session {
    /// The member at the other end. 0 for a server that asks to join.
    pub peer: MemberId,
    /// The incarnation of that member. For a server that asks to join: 0, or when its invitation
    /// ends.
    pub incarnation: Incarnation,
}

/// The header of a frame with a payload of this size.
#[must_use]
pub fn header(len: usize) -> [u8; HEADER_BYTES] {
    assert!(len <= FRAME_BYTES_MAX, "frames are bounded");
    (len as u32).to_le_bytes()
}

/// Reverses [`header`]. A size above `max` is refused before memory is allocated for the payload.
pub fn length(header: [u8; HEADER_BYTES], max: usize) -> Result<usize, AuthError> {
    Some(u32::from_le_bytes(header) as usize)
        .filter(|len| *len <= max.min(FRAME_BYTES_MAX))
        .ok_or(AuthError::TooLong)
}

/// Result of a handshake message.
pub struct Progress {
    /// Bytes to send, if not empty.
    pub reply: Vec<u8>,
    /// The connection, if the handshake is complete after the reply.
    pub session: Option<Session>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Awaits {
    /// Acceptor: waits for the dialer's hello.
    Hello,
    /// Dialer: waits for the acceptor's hello and proof.
    HelloAndProof,
    /// Acceptor: waits for the dialer's proof.
    Proof,
    /// The handshake is over, with or without success.
    Nothing,
}

/// One end of a handshake.
pub struct Handshake {
    local: Local,
    awaits: Awaits,
    /// The member that the dialer wants to reach, 0 for any.
    wanted: MemberId,
    nonce: [u8; NONCE_BYTES],
    /// What only the two ends of an encrypted connection know.
    binding: Option<Binding>,
    /// Number of the secret for the proofs. The acceptor uses its first one.
    secret: usize,
    /// Both hellos. The dialer's is first.
    transcript: Vec<u8>,
    peer: (MemberId, Incarnation),
}

struct Hello {
    group: GroupId,
    from: MemberId,
    to: MemberId,
    incarnation: Incarnation,
    kind: u64,
}

impl Handshake {
    /// Begins as the dialer, to a given member or to any (0). Also returns the first bytes to send.
    pub fn dial(local: Local, wanted: MemberId, nonce: [u8; NONCE_BYTES]) -> (Self, Vec<u8>) {
        let mut h = Self {
            local,
            awaits: Awaits::HelloAndProof,
            wanted,
            nonce,
            binding: None,
            secret: 0,
            transcript: Vec::with_capacity(2 * HELLO_BYTES),
            peer: (MemberId(0), Incarnation(0)),
        };
        let hello = h.hello(wanted);
        h.transcript.extend_from_slice(&hello);
        (h, hello)
    }

    /// Begins as the acceptor.
    pub fn accept(local: Local, nonce: [u8; NONCE_BYTES]) -> Self {
        Self {
            local,
            awaits: Awaits::Hello,
            wanted: MemberId(0),
            nonce,
            binding: None,
            secret: 0,
            transcript: Vec::with_capacity(2 * HELLO_BYTES),
            peer: (MemberId(0), Incarnation(0)),
        }
    }

    /// Binds the handshake to the encrypted connection on which it takes place. Must come before
    /// the first message from the other end.
    pub fn bind(&mut self, binding: Binding) {
        self.binding = Some(binding);
    }

    /// The member that the other end says it is.
    #[must_use]
    pub fn claimed(&self) -> MemberId {
        self.peer.0
    }

    /// Exact size of the next message from the other end.
    pub fn wants(&self) -> usize {
        match self.awaits {
            Awaits::Hello => HELLO_BYTES,
            Awaits::HelloAndProof => HELLO_BYTES + MAC_BYTES,
            Awaits::Proof => MAC_BYTES,
            Awaits::Nothing => 0,
        }
    }

    /// Processes a message of [`Handshake::wants`] bytes. `now` is in seconds since 1970, for
    /// invitations. After an error, the caller must close the connection.
    pub fn take(&mut self, message: &[u8], now: fn() -> u32) -> Result<Progress, AuthError> {
        let awaits = std::mem::replace(&mut self.awaits, Awaits::Nothing);
        let (hello, proof) = match awaits {
            Awaits::Hello => (Some(message), None),
            Awaits::HelloAndProof => {
                let (hello, proof) = message
                    .split_at_checked(HELLO_BYTES)
                    .ok_or(AuthError::Protocol)?;
                (Some(hello), Some(proof))
            }
            Awaits::Proof => (None, Some(message)),
            Awaits::Nothing => return Err(AuthError::Protocol),
        };
        if let Some(bytes) = hello {
            let hello = Hello::decode(bytes)?;
            self.peer = (hello.from, hello.incarnation);
            self.check(&hello, awaits, now)?;
            if hello.is_invited() {
                let until = hello.incarnation.0;
                let keys = self.local.secrets.iter().map(|s| invitation::key(s, until));
                self.local.secrets = keys.collect();
            }
            self.transcript.extend_from_slice(bytes);
        }
        match awaits {
            Awaits::Hello => {
                let mut reply = self.hello(self.peer.0);
                self.transcript.extend_from_slice(&reply);
                reply.extend_from_slice(self.proof("acceptor").as_bytes());
                self.awaits = Awaits::Proof;
                Ok(Progress {
                    reply,
                    session: None,
                })
            }
            Awaits::HelloAndProof => {
                self.find_secret(proof)?;
                Ok(Progress {
                    reply: self.proof("dialer").as_bytes().to_vec(),
                    session: Some(self.session()),
                })
            }
            Awaits::Proof | Awaits::Nothing => {
                self.verify("dialer", proof)?;
                Ok(Progress {
                    reply: Vec::new(),
                    session: Some(self.session()),
                })
            }
        }
    }

    fn hello(&self, to: MemberId) -> Vec<u8> {
        let mut out = Vec::with_capacity(HELLO_BYTES + MAC_BYTES);
        out.extend_from_slice(&MAGIC.to_le_bytes());
        out.extend_from_slice(&self.local.group.0.to_le_bytes());
        out.extend_from_slice(&self.local.member.0.to_le_bytes());
        out.extend_from_slice(&to.0.to_le_bytes());
        out.extend_from_slice(&self.local.incarnation.0.to_le_bytes());
        out.extend_from_slice(&self.local.kind.to_le_bytes());
        out.extend_from_slice(&self.nonce);
        out
    }

    fn check(&self, hello: &Hello, awaits: Awaits, now: fn() -> u32) -> Result<(), AuthError> {
        let me = self.local.member;
        let takes_any = [(hello.from, hello.group), (me, self.local.group)]
            .contains(&(MemberId(0), GroupId::ANY));
        if hello.group != self.local.group && !takes_any {
            return Err(AuthError::Group);
        }
        let addressed = match awaits {
            Awaits::Hello => hello.to == me || hello.to.0 == 0,
            _ => {
                let right = self.wanted.0 == 0 || hello.from == self.wanted;
                hello.to == me && right && hello.from.0 != 0
            }
        };
        // Two servers that are not members have no reason to connect.
        if !addressed || hello.from == me {
            return Err(AuthError::Member);
        }
        if self.binding.is_some_and(|b| b.is_previous) && !self.local.takes_previous {
            return Err(AuthError::Release);
        }
        if hello.is_invited() && hello.incarnation.0 < now() {
            return Err(AuthError::Ended);
        }
        // A server that asks to join is not refused here. The reply to its request says what
        // differs.
        let members = hello.from.0 != 0 && me.0 != 0;
        if members
            && hello.kind != self.local.kind
            && !super::kind::satisfies(&self.local.fingerprint, hello.kind)
        {
            return Err(AuthError::Kind);
        }
        Ok(())
    }

    fn mac(&self, purpose: &str) -> blake3::Hash {
        let mut h = blake3::Hasher::new_keyed(&self.local.secrets[self.secret]);
        h.update(&(purpose.len() as u64).to_le_bytes());
        h.update(purpose.as_bytes());
        h.update(&self.transcript);
        if let Some(binding) = &self.binding {
            h.update(&binding.key);
        }
        h.finalize()
    }

    fn proof(&self, side: &str) -> blake3::Hash {
        self.mac(&format!("postgres-r proof v1 {side}"))
    }

    /// Finds the secret that the acceptor has used.
    fn find_secret(&mut self, proof: Option<&[u8]>) -> Result<(), AuthError> {
        let mut found = Err(AuthError::Secret);
        for secret in 0..self.local.secrets.len() {
            self.secret = secret;
            found = self.verify("acceptor", proof);
            if found.is_ok() {
                break;
            }
        }
        found
    }

    fn verify(&self, side: &str, proof: Option<&[u8]>) -> Result<(), AuthError> {
        let proof: [u8; MAC_BYTES] = proof
            .and_then(|p| p.try_into().ok())
            .ok_or(AuthError::Protocol)?;
        // This comparison takes constant time.
        if self.proof(side) == blake3::Hash::from_bytes(proof) {
            Ok(())
        } else {
            Err(AuthError::Secret)
        }
    }

    fn session(&self) -> Session {
        let (peer, incarnation) = self.peer;
        Session { peer, incarnation }
    }
}

impl Hello {
    fn is_invited(&self) -> bool {
        self.from.0 == 0 && self.incarnation.0 != 0
    }

    fn decode(bytes: &[u8]) -> Result<Self, AuthError> {
        use super::codec::{CodecError, Fields};
        let parse = || {
            let mut f = Fields::new(bytes::Bytes::copy_from_slice(bytes));
            let magic = f.get::<u64>()?;
            let hello = Self {
                group: GroupId(f.get::<u64>()?),
                from: MemberId(f.get::<u16>()?),
                to: MemberId(f.get::<u16>()?),
                incarnation: Incarnation(f.get::<u32>()?),
                kind: f.get::<u64>()?,
            };
            let whole = magic == MAGIC && f.left() == NONCE_BYTES;
            whole.then_some(hello).ok_or(CodecError::Value)
        };
        parse().map_err(|_| AuthError::Protocol)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gcs::egcs::kind::kind;
    use crate::limits::SECRET_BYTES;

    fn local(member: u16, incarnation: u32) -> Local {
        Local {
            group: GroupId(9),
            member: MemberId(member),
            incarnation: Incarnation(incarnation),
            kind: kind("a build"),
            fingerprint: String::new(),
            secrets: vec![[3; SECRET_BYTES]],
            takes_previous: false,
        }
    }

    fn shake(dialer: Local, wanted: u16, acceptor: Local) -> Result<(Session, Session), AuthError> {
        let (mut d, hello) = Handshake::dial(dialer, MemberId(wanted), [1; NONCE_BYTES]);
        let mut a = Handshake::accept(acceptor, [2; NONCE_BYTES]);
        assert_eq!(hello.len(), a.wants());
        let reply = a.take(&hello, || 0)?.reply;
        assert_eq!(reply.len(), d.wants());
        let Progress { reply, session } = d.take(&reply, || 0)?;
        assert_eq!(reply.len(), a.wants());
        let other = a.take(&reply, || 0)?.session;
        Ok((session.unwrap(), other.unwrap()))
    }

    /// The dialler's result, if both ends are told this by their connections.
    fn bound(ends: [Local; 2], bindings: [Binding; 2]) -> Result<Progress, AuthError> {
        let [dialer, acceptor] = ends;
        let (mut d, hello) = Handshake::dial(dialer, MemberId(2), [1; NONCE_BYTES]);
        let mut a = Handshake::accept(acceptor, [2; NONCE_BYTES]);
        d.bind(bindings[0]);
        a.bind(bindings[1]);
        let reply = a.take(&hello, || 0)?.reply;
        d.take(&reply, || 0)
    }

    #[test]
    fn a_handshake_belongs_to_its_encrypted_connection() {
        let with = |keys: [u8; 2]| {
            let bindings = keys.map(|key| Binding {
                key: [key; 32],
                is_previous: false,
            });
            bound([local(1, 1), local(2, 1)], bindings).err()
        };
        // Somebody in between has two connections.
        assert_eq!(
            [with([1, 2]), with([1, 1])],
            [Some(AuthError::Secret), None]
        );
    }

    #[test]
    fn each_end_refuses_the_previous_release_once_the_group_has_left_it() {
        let with = |takes: [bool; 2]| {
            let ends = [1, 2].map(|n| Local {
                takes_previous: takes[n - 1],
                ..local(n as u16, 1)
            });
            bound(
                ends,
                [Binding {
                    key: [1; 32],
                    is_previous: true,
                }; 2],
            )
            .err()
        };
        assert_eq!(with([true, true]), None);
        assert_eq!(
            [with([true, false]), with([false, true])],
            [Some(AuthError::Release); 2]
        );
    }

    #[test]
    fn a_frame_has_a_bounded_length() {
        assert_eq!(length(header(5), 5), Ok(5));
        assert_eq!(length(header(5), 4), Err(AuthError::TooLong));
        assert_eq!(
            length(u32::MAX.to_le_bytes(), usize::MAX),
            Err(AuthError::TooLong)
        );
    }

    #[test]
    fn members_and_joiners_connect() {
        for (from, life, wanted) in [(1, 4, 2), (1, 4, 0), (0, 0, 0), (0, 0, 2)] {
            let (d, a) = shake(local(from, life), wanted, local(2, 7)).unwrap();
            assert_eq!((a.peer, a.incarnation), (MemberId(from), Incarnation(life)));
            assert_eq!((d.peer, d.incarnation), (MemberId(2), Incarnation(7)));
        }
    }

    #[test]
    fn an_invitation_counts_until_its_end() {
        let guest = |until, key_until| Local {
            secrets: vec![invitation::key(&[3; SECRET_BYTES], key_until)],
            ..local(0, until)
        };
        let (_, host) = shake(guest(9, 9), 0, local(2, 7)).unwrap();
        assert_eq!((host.peer, host.incarnation), (MemberId(0), Incarnation(9)));
        let refused = |guest: Local| shake(guest, 0, local(2, 7)).err();
        // Its end can't be moved.
        assert_eq!(refused(guest(10, 9)), Some(AuthError::Secret));
        assert_eq!(refused(guest(0, 9)), Some(AuthError::Secret));
        let (_, hello) = Handshake::dial(guest(9, 9), MemberId(0), [1; NONCE_BYTES]);
        let mut host = Handshake::accept(local(2, 7), [2; NONCE_BYTES]);
        let late = host.take(&hello, || 10);
        assert_eq!(late.err(), Some(AuthError::Ended));
    }

    #[test]
    fn strangers_are_refused() {
        let refused = |d: Local, wanted, a: Local| shake(d, wanted, a).err().unwrap();
        let mut other = local(1, 1);
        other.group = GroupId(8);
        assert_eq!(refused(other, 2, local(2, 1)), AuthError::Group);
        let mut other = local(1, 1);
        other.secrets[0][31] ^= 1;
        assert_eq!(refused(other, 2, local(2, 1)), AuthError::Secret);
        assert_eq!(refused(local(1, 1), 3, local(2, 1)), AuthError::Member);
        assert_eq!(refused(local(2, 1), 0, local(2, 1)), AuthError::Member);
        assert_eq!(refused(local(0, 0), 0, local(0, 0)), AuthError::Member);
    }

    #[test]
    fn members_of_another_kind_are_refused_and_servers_that_ask_to_join_are_heard() {
        let other = |member| Local {
            kind: kind("another build"),
            ..local(member, member.into())
        };
        for (dialer, acceptor) in [(other(1), local(2, 1)), (local(1, 1), other(2))] {
            let refused = shake(dialer, 2, acceptor).err();
            assert_eq!(refused, Some(AuthError::Kind));
        }
        assert!(shake(other(0), 2, local(2, 1)).is_ok());
    }

    #[test]
    fn a_group_may_change_its_secret() {
        let knows = |member, secrets: &[u8]| Local {
            secrets: secrets.iter().map(|s| [*s; SECRET_BYTES]).collect(),
            ..local(member, 1)
        };
        // Each step is done on one member after the other.
        let steps: [&[u8]; 4] = [&[1], &[1, 2], &[2, 1], &[2]];
        for pair in steps.windows(2) {
            for [a, b] in [[pair[0], pair[1]], [pair[1], pair[0]]] {
                assert!(shake(knows(1, a), 2, knows(2, b)).is_ok(), "{a:?} {b:?}");
            }
        }
        let strangers = shake(knows(1, &[1]), 2, knows(2, &[2]));
        assert_eq!(strangers.err(), Some(AuthError::Secret));
    }

    #[test]
    fn dialer_without_the_secret_is_refused_by_the_acceptor() {
        let mut wrong = local(1, 1);
        wrong.secrets = vec![[4; SECRET_BYTES]];
        let (_, hello) = Handshake::dial(wrong, MemberId(2), [1; NONCE_BYTES]);
        let mut a = Handshake::accept(local(2, 1), [2; NONCE_BYTES]);
        let reply = a.take(&hello, || 0).unwrap().reply;
        // Sending the acceptor's own proof back does not help.
        let echo = a.take(&reply[HELLO_BYTES..], || 0);
        assert_eq!(echo.err(), Some(AuthError::Secret));
        assert_eq!(a.wants(), 0);
    }

    #[test]
    fn handshake_recorded_earlier_is_refused() {
        let (mut d, hello) = Handshake::dial(local(1, 1), MemberId(2), [1; NONCE_BYTES]);
        let mut a = Handshake::accept(local(2, 1), [2; NONCE_BYTES]);
        let reply = a.take(&hello, || 0).unwrap().reply;
        let proof = d.take(&reply, || 0).unwrap().reply;
        let mut later = Handshake::accept(local(2, 1), [5; NONCE_BYTES]);
        later.take(&hello, || 0).unwrap();
        let replayed = later.take(&proof, || 0);
        assert_eq!(replayed.err(), Some(AuthError::Secret));
    }
}
