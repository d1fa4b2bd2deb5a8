//! The records of the group log and their encoding. [`super::segment`] defines how records are
//! stored in files.

use super::codec::{CodecError, Fields, put_bytes, put_count};
use crate::ids::{Gid, Incarnation, MemberId};
use crate::limits::{ADDRESS_BYTES_MAX, CHECKPOINT_BYTES_MAX, LOG_RECORD_BYTES_MAX, MEMBERS_MAX};
use bytes::Bytes;

/// A record of the log. It is written and read as a whole or not at all.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    /// A log entry. It supersedes all earlier entries with the same or a higher index.
    Entry(Entry),
    /// Raft's term, vote and commit index. It supersedes the previous hard state.
    HardState(HardState),
    /// The coordinator's state at a position that this log has reached.
    Checkpoint(Checkpoint),
    /// A checkpoint of another member, with the hard state that belongs to it. It supersedes
    /// everything before it. The next entry follows the checkpoint's index.
    Restore(Checkpoint, HardState),
}

/// An entry of the replicated log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// Position in the log, from 1 without gaps.
    pub index: u64,
    /// Term of the leader that proposed it.
    pub term: u64,
    /// Kind of the data.
    pub kind: EntryKind,
    /// Messages or a membership change. Empty in the first entry of a new leader.
    pub data: Bytes,
}

/// Content of an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EntryKind {
    /// Messages.
    Batch,
    /// A membership change.
    Change,
}

/// Raft's state that must be durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HardState {
    /// The newest known term.
    pub term: u64,
    /// Member that got this member's vote in the term, 0 for none.
    pub vote: u64,
    /// Commit index: entries up to it are known to be committed.
    pub commit: u64,
}

/// Everything that a member needs to continue after a position of the total order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Checkpoint {
    /// Last entry that is fully included.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// Messages of entry `index + 1` that are included too.
    pub skip: u32,
    /// Number of messages delivered so far.
    pub seq: u64,
    /// Last GID of the coordinator's state.
    pub gid: Gid,
    /// Number that the next member will get.
    pub next_member: u16,
    /// The members, sorted by number.
    pub members: Vec<Member>,
    /// The member that gets this checkpoint, if it was added only at a later position. Raft
    /// requires the receiver to be in the configuration.
    pub guest: Option<Member>,
    /// Last accepted message of each member, sorted by member.
    pub seen: Vec<Seen>,
    /// The coordinator's state.
    pub state: Bytes,
    /// The oldest entry that the state refers to.
    pub refers_to: Option<u64>,
}

/// A member in the group log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// The member's number.
    pub id: MemberId,
    /// Whether it votes. Otherwise it is a learner.
    pub voter: bool,
    /// Random number chosen by the joining server, so that a repeated request adds it only once.
    pub nonce: u128,
    /// Last GID of the copy with which it joined.
    pub gid: Gid,
    /// Address, `host:port`.
    pub address: String,
}

/// The last message of a member that was accepted into the total order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Seen {
    /// The member.
    pub member: MemberId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// Number of the message.
    pub number: u64,
}

const ENTRY: u8 = 1;
const HARD_STATE: u8 = 2;
const CHECKPOINT: u8 = 3;
const RESTORE: u8 = 4;

impl Record {
    /// Number of the kind, which is stored in the record's header.
    pub fn kind(&self) -> u8 {
        match self {
            Self::Entry(_) => ENTRY,
            Self::HardState(_) => HARD_STATE,
            Self::Checkpoint(_) => CHECKPOINT,
            Self::Restore(..) => RESTORE,
        }
    }

    /// Appends the payload to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Entry(e) => e.encode(out),
            Self::HardState(h) => h.encode(out),
            Self::Checkpoint(c) => c.encode(out),
            Self::Restore(c, h) => {
                h.encode(out);
                c.encode(out);
            }
        }
    }

    /// Size of the payload, or slightly more.
    pub fn size_hint(&self) -> usize {
        match self {
            Self::Entry(e) => 32 + e.data.len(),
            Self::HardState(_) => 24,
            Self::Checkpoint(c) | Self::Restore(c, _) => c.size_hint() + 24,
        }
    }

    /// Decodes a payload of this kind.
    pub fn decode(kind: u8, payload: Bytes) -> Result<Self, CodecError> {
        let mut f = Fields::new(payload);
        let record = match kind {
            ENTRY => Self::Entry(Entry::decode(&mut f)?),
            HARD_STATE => Self::HardState(HardState::decode(&mut f)?),
            CHECKPOINT => Self::Checkpoint(Checkpoint::decode(&mut f)?),
            RESTORE => {
                let h = HardState::decode(&mut f)?;
                Self::Restore(Checkpoint::decode(&mut f)?, h)
            }
            _ => return Err(CodecError::Value),
        };
        f.end()?;
        Ok(record)
    }
}

impl Entry {
    /// Appends index, term, kind and data.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_head(out);
        put_bytes(out, &self.data);
    }

    /// Appends index, term and kind.
    pub fn encode_head(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.index.to_le_bytes());
        out.extend_from_slice(&self.term.to_le_bytes());
        out.push(match self.kind {
            EntryKind::Batch => 0,
            EntryKind::Change => 1,
        });
    }

    /// Decodes what [`Entry::encode`] wrote.
    pub fn decode(f: &mut Fields) -> Result<Self, CodecError> {
        Ok(Self {
            index: f.get::<u64>()?,
            term: f.get::<u64>()?,
            kind: match f.get::<u8>()? {
                0 => EntryKind::Batch,
                1 => EntryKind::Change,
                _ => return Err(CodecError::Value),
            },
            data: f.bytes(LOG_RECORD_BYTES_MAX)?,
        })
    }
}

impl HardState {
    fn encode(&self, out: &mut Vec<u8>) {
        for v in [self.term, self.vote, self.commit] {
            out.extend_from_slice(&v.to_le_bytes());
        }
    }

    fn decode(f: &mut Fields) -> Result<Self, CodecError> {
        Ok(Self {
            term: f.get::<u64>()?,
            vote: f.get::<u64>()?,
            commit: f.get::<u64>()?,
        })
    }
}

impl Checkpoint {
    /// Added to the encoded `seq` if `refers_to` follows the state.
    const REFERS: u64 = 1 << 63;

    /// The first checkpoint of a group, whose only member votes.
    pub fn birth(member: MemberId, address: &str, gid: Gid, state: Bytes) -> Self {
        Self {
            index: 1,
            term: 1,
            gid,
            next_member: member.0 + 1,
            members: vec![Member {
                id: member,
                voter: true,
                nonce: 0,
                gid,
                address: address.to_owned(),
            }],
            state,
            ..Self::default()
        }
    }

    fn size_hint(&self) -> usize {
        let members = self.members.iter().chain(&self.guest);
        let members: usize = members.map(|m| 64 + m.address.len()).sum();
        72 + members + self.seen.len() * 16 + self.state.len()
    }

    /// Appends all fields. The bytes depend only on the value, so they are equal on all members.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(self.size_hint());
        let seq = self.seq | self.refers_to.map_or(0, |_| Self::REFERS);
        for v in [self.index, self.term, seq, self.gid.0] {
            out.extend_from_slice(&v.to_le_bytes());
        }
        out.extend_from_slice(&self.skip.to_le_bytes());
        out.extend_from_slice(&self.next_member.to_le_bytes());
        put_count(out, self.members.len());
        for m in &self.members {
            m.encode(out);
        }
        put_count(out, self.guest.iter().len());
        if let Some(m) = &self.guest {
            m.encode(out);
        }
        put_count(out, self.seen.len());
        for s in &self.seen {
            out.extend_from_slice(&s.member.0.to_le_bytes());
            out.extend_from_slice(&s.incarnation.0.to_le_bytes());
            out.extend_from_slice(&s.number.to_le_bytes());
        }
        put_bytes(out, &self.state);
        out.extend(self.refers_to.into_iter().flat_map(u64::to_le_bytes));
    }

    /// Decodes what [`Checkpoint::encode`] wrote.
    pub fn decode(f: &mut Fields) -> Result<Self, CodecError> {
        let (index, term, seq, gid) = (
            f.get::<u64>()?,
            f.get::<u64>()?,
            f.get::<u64>()?,
            Gid(f.get::<u64>()?),
        );
        let (skip, next_member) = (f.get::<u32>()?, f.get::<u16>()?);
        let n = f.count(MEMBERS_MAX, 31)?;
        let members = (0..n)
            .map(|_| Member::decode(f))
            .collect::<Result<Vec<_>, _>>()?;
        let guest = match f.count(1, 31)? {
            0 => None,
            _ => Some(Member::decode(f)?),
        };
        let n = f.count(usize::from(u16::MAX), 14)?;
        let seen = (0..n)
            .map(|_| {
                Ok(Seen {
                    member: MemberId(f.get::<u16>()?),
                    incarnation: Incarnation(f.get::<u32>()?),
                    number: f.get::<u64>()?,
                })
            })
            .collect::<Result<Vec<_>, CodecError>>()?;
        if !members.is_sorted_by(|a, b| a.id < b.id)
            || !seen.is_sorted_by(|a, b| a.member < b.member)
        {
            return Err(CodecError::Value);
        }
        let state = f.bytes(CHECKPOINT_BYTES_MAX)?;
        let refers_to = (seq & Self::REFERS != 0).then(|| f.get::<u64>());
        Ok(Self {
            index,
            term,
            skip,
            seq: seq & !Self::REFERS,
            gid,
            next_member,
            members,
            guest,
            seen,
            state,
            refers_to: refers_to.transpose()?,
        })
    }
}

impl Member {
    /// Appends all fields.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.id.0.to_le_bytes());
        out.push(u8::from(self.voter));
        out.extend_from_slice(&self.nonce.to_le_bytes());
        out.extend_from_slice(&self.gid.0.to_le_bytes());
        put_bytes(out, self.address.as_bytes());
    }

    /// Decodes what [`Member::encode`] wrote.
    pub fn decode(f: &mut Fields) -> Result<Self, CodecError> {
        Ok(Self {
            id: MemberId(f.get::<u16>()?),
            voter: f.bool()?,
            nonce: f.get::<u128>()?,
            gid: Gid(f.get::<u64>()?),
            address: f.string(ADDRESS_BYTES_MAX)?,
        })
    }
}
