//! Encoding of frames between members, and of the data in log entries. Raft's messages are encoded
//! and decoded field by field, so that no library parses bytes from another member.

use super::codec::{CodecError, Fields, Writer, put_bytes, put_chunks, put_count};
use super::log::{Checkpoint, Entry, Member};
use super::store;
use crate::gcs::Chunks;
use crate::ids::{Incarnation, MemberId, MessageId};
use crate::limits::{
    ADDRESS_BYTES_MAX, BATCH_MESSAGES_MAX, CHECKPOINT_BYTES_MAX, FRAME_PART_BYTES,
    FRAME_WHOLE_BYTES_MAX, LOG_RECORD_BYTES_MAX,
};
use bytes::{Bytes, BytesMut};
use raft::eraftpb::{ConfChangeType, Message, MessageType};
use smallvec::SmallVec;
use std::slice;

/// Maximum size of the context of a heartbeat or a vote.
const CONTEXT_BYTES_MAX: usize = 64;
const ENTRIES_MAX: usize = 1 << 20;
/// Maximum size of a join request or its answer.
const JOIN_BYTES_MAX: usize = 64 << 10;

/// A message between two members.
#[derive(Clone, PartialEq, Debug)]
pub enum Frame {
    /// A Raft message. Its sender and receiver are those of the connection.
    Raft(Box<Message>),
    /// Messages for the total order, sent by their origin to the leader.
    Forward {
        /// The origin's incarnation.
        incarnation: Incarnation,
        /// Number of the first message.
        first: u64,
        /// The messages, with consecutive numbers.
        payloads: Vec<Chunks>,
    },
    /// Sent by the leader to an origin: messages are missing.
    Gap {
        /// The origin's incarnation.
        incarnation: Incarnation,
        /// Number of the next message that the leader expects.
        next: u64,
    },
    /// A request to join, passed on to the leader.
    Join {
        /// Number that the sender gave to the connection of the joining server.
        connection: u64,
        /// A [`super::members::JoinRequest`].
        request: Bytes,
    },
    /// The leader refuses the request to join.
    JoinReply {
        /// The number from [`Frame::Join`].
        connection: u64,
        /// A [`super::members::JoinReply`].
        reply: Bytes,
    },
    /// Sent to the leader: remove this member.
    Remove(MemberId),
    /// Sent to a server that was removed and may not know it.
    Gone,
    /// Sent to the leader: the sender is reached at this address from now on.
    Move(String),
    /// Comes before [`Frame::Gone`]: a member has this address.
    Occupied(String),
    /// The sender wants no vote.
    Abstain,
    /// Sent to a server whose member has had a later incarnation.
    Superseded,
    /// The sender has the leader's log on stable storage, up to an entry of the sender's term.
    Stored {
        /// That term.
        term: u64,
        /// Index of the entry.
        index: u64,
    },
}

impl Frame {
    /// Room for the fields of most frames, and for the contents that are too short to be shared.
    fn size_hint(&self) -> usize {
        let copied = Writer::copied;
        let contents: usize = match self {
            Self::Raft(m) => m.entries.iter().map(|e| copied(e.data.len())).sum(),
            Self::Forward { payloads, .. } => payloads.iter().map(|p| copied(p.len())).sum(),
            _ => 0,
        };
        contents + 2 * CONTEXT_BYTES_MAX
    }

    /// Encodes the frame as one piece. It shares the bytes of long messages and entries.
    pub fn encode(&self) -> Chunks {
        let mut writer = Writer::with_capacity(self.size_hint());
        let out = &mut writer.fields;
        out.push(WHOLE);
        match self {
            Self::Raft(m) => {
                out.push(1);
                encode_raft(m, &mut writer);
            }
            Self::Forward {
                incarnation,
                first,
                payloads,
            } => {
                out.push(2);
                out.extend_from_slice(&incarnation.0.to_le_bytes());
                out.extend_from_slice(&first.to_le_bytes());
                put_count(out, payloads.len());
                for p in payloads {
                    writer.share(p.as_slice());
                }
            }
            Self::Gap { incarnation, next } => {
                out.push(3);
                out.extend_from_slice(&incarnation.0.to_le_bytes());
                out.extend_from_slice(&next.to_le_bytes());
            }
            Self::Join {
                connection,
                request,
            } => {
                out.push(4);
                out.extend_from_slice(&connection.to_le_bytes());
                put_bytes(out, request);
            }
            Self::JoinReply { connection, reply } => {
                out.push(5);
                out.extend_from_slice(&connection.to_le_bytes());
                put_bytes(out, reply);
            }
            Self::Remove(member) => {
                out.push(6);
                out.extend_from_slice(&member.0.to_le_bytes());
            }
            Self::Occupied(address) => {
                out.push(12);
                put_bytes(out, address.as_bytes());
            }
            Self::Gone => out.push(7),
            Self::Abstain => out.push(9),
            Self::Superseded => out.push(10),
            Self::Stored { term, index } => {
                out.push(11);
                out.extend_from_slice(&term.to_le_bytes());
                out.extend_from_slice(&index.to_le_bytes());
            }
            Self::Move(address) => {
                out.push(8);
                put_bytes(out, address.as_bytes());
            }
        }
        writer.finish()
    }

    /// Decodes a frame from another member.
    pub fn decode(bytes: Bytes) -> Result<Self, CodecError> {
        let mut f = Fields::new(bytes);
        let frame = match f.get::<u8>()? {
            1 => Self::Raft(Box::new(decode_raft(&mut f)?)),
            2 => Self::Forward {
                incarnation: Incarnation(f.get::<u32>()?),
                first: f.get::<u64>()?,
                payloads: {
                    let n = f.count(BATCH_MESSAGES_MAX, 4)?;
                    (0..n)
                        .map(|_| f.bytes(LOG_RECORD_BYTES_MAX).map(Chunks::from))
                        .collect::<Result<_, _>>()?
                },
            },
            3 => Self::Gap {
                incarnation: Incarnation(f.get::<u32>()?),
                next: f.get::<u64>()?,
            },
            4 => Self::Join {
                connection: f.get::<u64>()?,
                request: f.bytes(JOIN_BYTES_MAX)?,
            },
            5 => Self::JoinReply {
                connection: f.get::<u64>()?,
                reply: f.bytes(JOIN_BYTES_MAX)?,
            },
            6 => Self::Remove(MemberId(f.get::<u16>()?)),
            7 => Self::Gone,
            8 => Self::Move(f.string(ADDRESS_BYTES_MAX)?),
            9 => Self::Abstain,
            12 => Self::Occupied(f.string(ADDRESS_BYTES_MAX)?),
            10 => Self::Superseded,
            11 => Self::Stored {
                term: f.get::<u64>()?,
                index: f.get::<u64>()?,
            },
            _ => return Err(CodecError::Value),
        };
        f.end()?;
        Ok(frame)
    }
}

/// The Raft messages that members exchange. The index is the type's number in a frame.
const TYPES: [MessageType; 13] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTransferLeader,
    MessageType::MsgTimeoutNow,
    MessageType::MsgReadIndex,
    MessageType::MsgReadIndexResp,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
];

/// Whether members exchange Raft messages of this type.
pub fn is_sent(m: &Message) -> bool {
    TYPES.contains(&m.get_msg_type())
}

fn encode_raft(m: &Message, writer: &mut Writer) {
    let out = &mut writer.fields;
    let ty = TYPES.iter().position(|t| *t == m.get_msg_type());
    out.push(ty.expect("only messages that are sent") as u8);
    out.push(u8::from(m.reject));
    for v in [
        m.term,
        m.log_term,
        m.index,
        m.commit,
        m.commit_term,
        m.reject_hint,
    ] {
        out.extend_from_slice(&v.to_le_bytes());
    }
    put_bytes(out, &m.context);
    if is_read(m.get_msg_type()) {
        put_bytes(out, m.entries.first().map_or(&[], |e| &e.data));
        return;
    }
    put_count(out, m.entries.len());
    for e in m.entries.iter().map(store::from_raft) {
        e.encode_head(&mut writer.fields);
        writer.share(slice::from_ref(&e.data));
    }
    writer.share(slice::from_ref(&m.get_snapshot().data));
}

fn is_read(ty: MessageType) -> bool {
    matches!(
        ty,
        MessageType::MsgReadIndex | MessageType::MsgReadIndexResp
    )
}

/// Decodes a message, and checks what Raft assumes about it.
fn decode_raft(f: &mut Fields) -> Result<Message, CodecError> {
    let ty = *TYPES
        .get(usize::from(f.get::<u8>()?))
        .ok_or(CodecError::Value)?;
    let mut m = Message::default();
    m.set_msg_type(ty);
    m.reject = f.bool()?;
    m.term = f.get::<u64>()?;
    m.log_term = f.get::<u64>()?;
    m.index = f.get::<u64>()?;
    m.commit = f.get::<u64>()?;
    m.commit_term = f.get::<u64>()?;
    m.reject_hint = f.get::<u64>()?;
    m.context = f.bytes(CONTEXT_BYTES_MAX)?;
    // Raft would accept a message with term 0 as one of this member itself.
    if (m.term == 0) != (ty == MessageType::MsgReadIndex) {
        return Err(CodecError::Value);
    }
    let limit = u64::MAX >> 1;
    if [m.term, m.log_term, m.index, m.commit, m.reject_hint]
        .iter()
        .any(|v| *v > limit)
    {
        return Err(CodecError::Value);
    }
    if is_read(ty) {
        let e = raft::eraftpb::Entry {
            data: f.bytes(CONTEXT_BYTES_MAX)?,
            ..Default::default()
        };
        m.set_entries(vec![e].into());
        return Ok(m);
    }
    let n = f.count(ENTRIES_MAX, 21)?;
    if n > 0 && ty != MessageType::MsgAppend {
        return Err(CodecError::Value);
    }
    let mut entries = Vec::with_capacity(n);
    let (mut index, mut term) = (m.index, m.log_term);
    for _ in 0..n {
        let e = Entry::decode(f)?;
        if e.index != index + 1 || e.term < term || e.term > m.term {
            return Err(CodecError::Value);
        }
        (index, term) = (e.index, e.term);
        entries.push(store::to_raft(&e));
    }
    m.set_entries(entries.into());
    let data = f.bytes(CHECKPOINT_BYTES_MAX + LOG_RECORD_BYTES_MAX)?;
    match (ty == MessageType::MsgSnapshot, data.is_empty()) {
        (true, false) => {
            let mut fields = Fields::new(data.clone());
            let checkpoint = Checkpoint::decode(&mut fields)?;
            fields.end()?;
            if checkpoint.index == 0 || checkpoint.term == 0 || checkpoint.term > m.term {
                return Err(CodecError::Value);
            }
            let mut snapshot = raft::eraftpb::Snapshot {
                data,
                ..Default::default()
            };
            let meta = snapshot.mut_metadata();
            meta.index = checkpoint.index;
            meta.term = checkpoint.term;
            meta.set_conf_state(store::conf_state(&checkpoint));
            m.set_snapshot(snapshot);
        }
        (false, true) => {}
        _ => return Err(CodecError::Value),
    }
    Ok(m)
}

/// Encodes messages as the data of an entry, which Raft needs in one piece.
pub fn encode_batch(messages: &[(MessageId, Chunks)]) -> Vec<u8> {
    let bytes: usize = messages.iter().map(|(_, p)| p.len() + 18).sum();
    let mut out = Vec::with_capacity(4 + bytes);
    put_count(&mut out, messages.len());
    for (id, payload) in messages {
        out.extend_from_slice(&id.member.0.to_le_bytes());
        out.extend_from_slice(&id.incarnation.0.to_le_bytes());
        out.extend_from_slice(&id.number.to_le_bytes());
        put_chunks(&mut out, payload.as_slice());
    }
    out
}

/// Decodes the messages of an entry.
pub fn decode_batch(data: Bytes) -> Result<Vec<(MessageId, Bytes)>, CodecError> {
    if data.is_empty() {
        return Ok(Vec::new());
    }
    let mut f = Fields::new(data);
    let n = f.count(BATCH_MESSAGES_MAX, 18)?;
    let mut messages = Vec::with_capacity(n);
    for _ in 0..n {
        let id = MessageId {
            member: MemberId(f.get::<u16>()?),
            incarnation: Incarnation(f.get::<u32>()?),
            number: f.get::<u64>()?,
        };
        messages.push((id, f.bytes(LOG_RECORD_BYTES_MAX)?));
    }
    f.end()?;
    Ok(messages)
}

/// A membership change. Only one is in progress at a time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Add a member, which is a learner at first.
    Add(Member),
    /// Let a learner vote.
    Promote(MemberId),
    /// Remove a member. A voter must be demoted first.
    Remove(MemberId),
    /// Take the vote from a voter that is to be removed. Later entries don't need its vote, and
    /// every member that has such an entry knows that. So the other members no longer need this one
    /// after its removal.
    Demote(MemberId),
    /// Reach a member at this address from now on.
    Move(MemberId, String),
}

impl Change {
    /// Encodes the change as the data of an entry.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Add(m) => {
                out.push(1);
                m.encode(&mut out);
            }
            Self::Promote(m) => {
                out.push(2);
                out.extend_from_slice(&m.0.to_le_bytes());
            }
            Self::Remove(m) => {
                out.push(3);
                out.extend_from_slice(&m.0.to_le_bytes());
            }
            Self::Demote(m) => {
                out.push(4);
                out.extend_from_slice(&m.0.to_le_bytes());
            }
            Self::Move(m, address) => {
                out.push(5);
                out.extend_from_slice(&m.0.to_le_bytes());
                put_bytes(&mut out, address.as_bytes());
            }
        }
        out
    }

    /// The member, and what the change means for Raft; `None` for nothing.
    pub fn in_raft(&self) -> (MemberId, Option<ConfChangeType>) {
        match self {
            Self::Add(m) => (m.id, Some(ConfChangeType::AddLearnerNode)),
            Self::Promote(id) => (*id, Some(ConfChangeType::AddNode)),
            Self::Remove(id) => (*id, Some(ConfChangeType::RemoveNode)),
            Self::Demote(id) => (*id, Some(ConfChangeType::AddLearnerNode)),
            Self::Move(id, _) => (*id, None),
        }
    }

    /// Decodes the data of an entry.
    pub fn decode(data: Bytes) -> Result<Self, CodecError> {
        let mut f = Fields::new(data);
        let change = match f.get::<u8>()? {
            1 => Self::Add(Member::decode(&mut f)?),
            2 => Self::Promote(MemberId(f.get::<u16>()?)),
            3 => Self::Remove(MemberId(f.get::<u16>()?)),
            4 => Self::Demote(MemberId(f.get::<u16>()?)),
            5 => Self::Move(MemberId(f.get::<u16>()?), f.string(ADDRESS_BYTES_MAX)?),
            _ => return Err(CodecError::Value),
        };
        f.end()?;
        Ok(change)
    }
}

const WHOLE: u8 = 0;
const PART: u8 = 1;

/// Splits a frame into pieces of at most [`FRAME_PART_BYTES`] and a small header.
pub fn pieces(frame: &Frame, number: u32) -> SmallVec<Chunks, 1> {
    let whole = frame.encode();
    if whole.len() <= FRAME_PART_BYTES {
        return SmallVec::from([whole]);
    }
    let parts = whole.skip(size_of_val(&WHOLE)).parts(FRAME_PART_BYTES);
    let count = parts.len() as u32;
    let with_header = |(i, part): (u32, Chunks)| {
        let mut header = vec![PART];
        for v in [number, i, count] {
            header.extend_from_slice(&v.to_le_bytes());
        }
        part.behind(header)
    };
    (0..).zip(parts).map(with_header).collect()
}

/// Joins the pieces of one member's frames. If a piece is lost, the whole frame is lost.
#[derive(Debug, Default)]
pub struct Assembly {
    number: u32,
    next: u32,
    parts: u32,
    bytes: BytesMut,
}

impl Assembly {
    /// Adds a piece. Returns the frame when it is complete.
    pub fn take(&mut self, piece: Bytes) -> Result<Option<Frame>, CodecError> {
        let mut f = Fields::new(piece);
        match f.get::<u8>()? {
            WHOLE => Frame::decode(f.rest()).map(Some),
            PART => {
                let (number, part, parts) = (f.get::<u32>()?, f.get::<u32>()?, f.get::<u32>()?);
                let chunk = f.rest();
                if part >= parts
                    || parts as usize > FRAME_WHOLE_BYTES_MAX / FRAME_PART_BYTES
                    || chunk.len() > FRAME_PART_BYTES
                {
                    return Err(CodecError::Value);
                }
                if part == 0 {
                    *self = Self {
                        number,
                        next: 0,
                        parts,
                        bytes: BytesMut::new(),
                    };
                }
                if (number, part, parts) != (self.number, self.next, self.parts) {
                    *self = Self::default();
                    return Ok(None);
                }
                self.bytes.extend_from_slice(&chunk);
                self.next += 1;
                if self.next < parts {
                    return Ok(None);
                }
                let whole = std::mem::take(self).bytes.freeze();
                Frame::decode(whole).map(Some)
            }
            _ => Err(CodecError::Value),
        }
    }
}
