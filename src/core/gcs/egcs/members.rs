//! The identity file of a member, and the requests of servers that join.

use super::codec::{CodecError, Fields, put_bytes, put_count};
use super::disk::Disk;
use super::log::Member;
use crate::ids::{Gid, GroupId, Incarnation, MemberId};
use crate::limits::{ADDRESS_BYTES_MAX, MEMBERS_MAX};
use bytes::Bytes;
use std::io;

/// Name of the identity file.
pub const IDENTITY_FILE: &str = "identity";
const IDENTITY_NEW: &str = "identity.new";
const MAGIC: u64 = 0x3144_4947_5250_4745;
/// Size of the file without the address.
const IDENTITY_BYTES: usize = 8 + 8 + 2 + 2 + 4 + 16 + 4 + 4;
const IDENTITY_BYTES_MAX: usize = IDENTITY_BYTES + ADDRESS_BYTES_MAX;
/// Maximum size of a fingerprint or of a reason for a refusal.
const TEXT_BYTES_MAX: usize = 1024;

/// A server's identity in its group. It belongs to this server and its log. A copy of the data
/// directory does not contain it, and it must not be used without the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The group's id.
    pub group: GroupId,
    /// The member's number. 0 while the server has asked for a number and has no answer.
    pub member: MemberId,
    /// Number of starts.
    pub incarnation: Incarnation,
    /// Random number of this attempt to join.
    pub nonce: u128,
    /// Address at which the group reaches it, `host:port`.
    pub address: String,
}

/// The identity can't be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The file can't be read or written.
    #[error("file \"{IDENTITY_FILE}\": {0}")]
    Io(io::Error),
    /// The file does not have the content that was written.
    #[error("file \"{IDENTITY_FILE}\" is damaged")]
    Damaged,
}

impl From<io::Error> for IdentityError {
    fn from(e: io::Error) -> Self {
        Self::Io(e)
    }
}

impl Identity {
    /// The bytes of the file.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(IDENTITY_BYTES);
        out.extend_from_slice(&MAGIC.to_le_bytes());
        out.extend_from_slice(&self.group.0.to_le_bytes());
        out.extend_from_slice(&self.member.0.to_le_bytes());
        out.extend_from_slice(&[0; 2]);
        out.extend_from_slice(&self.incarnation.0.to_le_bytes());
        out.extend_from_slice(&self.nonce.to_le_bytes());
        put_bytes(&mut out, self.address.as_bytes());
        let crc = crc32fast::hash(&out);
        out.extend_from_slice(&crc.to_le_bytes());
        out
    }

    /// Parses the bytes of the file.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, crc) = bytes.split_last_chunk::<4>()?;
        if *crc != crc32fast::hash(body).to_le_bytes() {
            return None;
        }
        let mut f = Fields::new(Bytes::copy_from_slice(body));
        if f.get::<u64>().ok()? != MAGIC {
            return None;
        }
        let (group, member) = (
            GroupId(f.get::<u64>().ok()?),
            MemberId(f.get::<u16>().ok()?),
        );
        f.get::<u16>().ok()?;
        let identity = Self {
            group,
            member,
            incarnation: Incarnation(f.get::<u32>().ok()?),
            nonce: f.get::<u128>().ok()?,
            address: f.string(ADDRESS_BYTES_MAX).ok()?,
        };
        (f.left() == 0).then_some(identity)
    }

    /// Reads the identity file. Returns `None` if there is none.
    pub fn load(disk: &impl Disk) -> Result<Option<Self>, IdentityError> {
        if !disk.list()?.iter().any(|n| n == IDENTITY_FILE) {
            return Ok(None);
        }
        let bytes = disk.read(IDENTITY_FILE, 0, IDENTITY_BYTES_MAX + 1)?;
        Self::decode(&bytes).map(Some).ok_or(IdentityError::Damaged)
    }

    /// Writes the identity durably. After a crash, the file has either the old content or the new
    /// one.
    pub fn store(&self, disk: &impl Disk) -> Result<(), IdentityError> {
        let bytes = self.encode();
        disk.create(IDENTITY_NEW, bytes.len() as u64)?;
        disk.write_at(IDENTITY_NEW, 0, &bytes)?;
        disk.sync(IDENTITY_NEW)?;
        disk.rename(IDENTITY_NEW, IDENTITY_FILE)?;
        disk.sync_dir()?;
        Ok(())
    }

    /// Begins the next incarnation. It is durable before the member sends anything.
    pub fn next_life(&mut self, disk: &impl Disk) -> Result<(), IdentityError> {
        self.incarnation = Incarnation(self.incarnation.0 + 1);
        self.store(disk)
    }
}

/// Request of a server with a copy of the data to become a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinRequest {
    /// Id of the group that the copy belongs to.
    pub group: GroupId,
    /// Nonce from the identity file, durable there before the request.
    pub nonce: u128,
    /// Last GID of the copy.
    pub gid: Gid,
    /// Address at which the server listens, `host:port`.
    pub address: String,
    /// Versions and architecture, which must be equal on all members.
    pub fingerprint: String,
    /// The member that this server was at another address.
    pub replaces: Option<MemberId>,
}

/// The [previous release](crate::release::PREVIOUS) has no tag for [`JoinReply::Outdated`]. It
/// encodes that as a refusal with this end.
const OUTDATED: &str = "the group log does not reach back to it; take a new copy";

/// Answer to a [`JoinRequest`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum JoinReply {
    /// The server is a member now, as a learner.
    Accepted {
        /// Its number.
        member: MemberId,
        /// All members, including itself.
        members: Vec<Member>,
    },
    /// The server can't join with this copy or this build.
    Refused(String),
    /// The server can't join now. It should ask again, or ask another member.
    Retry(String),
    /// The group log does not reach back to this copy. A newer one can join.
    Outdated,
}

impl JoinRequest {
    /// Encodes the request.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.extend_from_slice(&self.group.0.to_le_bytes());
        out.extend_from_slice(&self.nonce.to_le_bytes());
        out.extend_from_slice(&self.gid.0.to_le_bytes());
        put_bytes(&mut out, self.address.as_bytes());
        put_bytes(&mut out, self.fingerprint.as_bytes());
        if let Some(member) = self.replaces {
            out.extend_from_slice(&member.0.to_le_bytes());
        }
        out.into()
    }

    /// Decodes a request.
    pub fn decode(bytes: Bytes) -> Result<Self, CodecError> {
        let mut f = Fields::new(bytes);
        let request = Self {
            group: GroupId(f.get::<u64>()?),
            nonce: f.get::<u128>()?,
            gid: Gid(f.get::<u64>()?),
            address: f.string(ADDRESS_BYTES_MAX)?,
            fingerprint: f.string(TEXT_BYTES_MAX)?,
            replaces: (f.left() > 0)
                .then(|| f.get::<u16>().map(MemberId))
                .transpose()?,
        };
        f.end()?;
        Ok(request)
    }
}

impl JoinReply {
    /// Encodes the answer.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Self::Accepted { member, members } => {
                out.push(0);
                out.extend_from_slice(&member.0.to_le_bytes());
                put_count(&mut out, members.len());
                for m in members {
                    m.encode(&mut out);
                }
            }
            Self::Refused(why) => {
                out.push(1);
                put_bytes(&mut out, bounded(why).as_bytes());
            }
            Self::Retry(why) => {
                out.push(2);
                put_bytes(&mut out, bounded(why).as_bytes());
            }
            Self::Outdated => out.push(3),
        }
        out.into()
    }

    /// Converts an encoded answer for a server of the [previous release](crate::release::PREVIOUS).
    pub fn for_previous_release(bytes: Bytes) -> Bytes {
        match Self::decode(bytes.clone()) {
            Ok(Self::Outdated) => {
                Self::Refused(format!("the copy is old, and {OUTDATED}")).encode()
            }
            _ => bytes,
        }
    }

    /// Decodes an answer.
    pub fn decode(bytes: Bytes) -> Result<Self, CodecError> {
        let mut f = Fields::new(bytes);
        let reply = match f.get::<u8>()? {
            0 => {
                let member = MemberId(f.get::<u16>()?);
                let n = f.count(MEMBERS_MAX, 31)?;
                let members = (0..n)
                    .map(|_| Member::decode(&mut f))
                    .collect::<Result<_, _>>()?;
                Self::Accepted { member, members }
            }
            1 => match f.string(TEXT_BYTES_MAX)? {
                why if why.ends_with(OUTDATED) => Self::Outdated,
                why => Self::Refused(why),
            },
            2 => Self::Retry(f.string(TEXT_BYTES_MAX)?),
            3 => Self::Outdated,
            _ => return Err(CodecError::Value),
        };
        f.end()?;
        Ok(reply)
    }
}

/// Shortens a text at a character boundary, to the size that a reader accepts.
fn bounded(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}
