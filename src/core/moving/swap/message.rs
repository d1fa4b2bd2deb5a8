//! Formats of a hot swap: its ordered messages, and what a member keeps of it over restarts.

use crate::gcs::egcs::codec::{CodecError, Fields, put_bytes, put_count};
use crate::ids::MemberId;
use crate::limits::{MEMBERS_MAX, SWAP_TEXT_BYTES_MAX};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The new `replication_gcs` of each member.
pub type Settings = BTreeMap<MemberId, String>;
/// Names a swap: the position of its [`Message::Prepare`] in the order.
pub type SwapId = u64;

/// An ordered message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// Members are to try new settings, beside those that they use.
    Prepare {
        /// Tells the sender which of its statements this is.
        token: u64,
        /// The members that must answer. The others are away.
        asked: BTreeSet<MemberId>,
        /// The settings of all members.
        settings: Settings,
    },
    /// The sender has joined its new network, and has this address there.
    Joined(SwapId, String),
    /// The sender has reached all others there.
    Reached(SwapId),
    /// The sender can't take part, for this reason. Nothing changes.
    Refuse(SwapId, String),
    /// The decision. It is repeated for members that may have missed it.
    Switch(SwapId, Settings),
    /// The sender uses its new setting, and the group knows its address.
    Moved(SwapId),
}

const PREPARE: u8 = 1;
const JOINED: u8 = 2;
const REACHED: u8 = 3;
const REFUSE: u8 = 4;
const SWITCH: u8 = 5;
const MOVED: u8 = 6;

impl Message {
    /// Kind, a number of eight bytes, and the other fields.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let (kind, number) = match self {
            Message::Prepare { token, .. } => (PREPARE, token),
            Message::Joined(id, _) => (JOINED, id),
            Message::Reached(id) => (REACHED, id),
            Message::Refuse(id, _) => (REFUSE, id),
            Message::Switch(id, _) => (SWITCH, id),
            Message::Moved(id) => (MOVED, id),
        };
        let mut out = vec![kind];
        out.extend_from_slice(&number.to_le_bytes());
        match self {
            Message::Prepare {
                asked, settings, ..
            } => {
                put_members(&mut out, asked.iter());
                put_settings(&mut out, settings);
            }
            Message::Joined(_, text) | Message::Refuse(_, text) => {
                let end = text.floor_char_boundary(SWAP_TEXT_BYTES_MAX);
                put_bytes(&mut out, &text.as_bytes()[..end]);
            }
            Message::Switch(_, settings) => put_settings(&mut out, settings),
            Message::Reached(_) | Message::Moved(_) => {}
        }
        out.into()
    }

    /// Reads what [`Message::encode`] has written.
    pub fn decode(bytes: Bytes) -> Result<Message, CodecError> {
        let mut f = Fields::new(bytes);
        let message = match (f.get::<u8>()?, f.get::<u64>()?) {
            (PREPARE, token) => Message::Prepare {
                token,
                asked: members(&mut f)?,
                settings: settings(&mut f)?,
            },
            (JOINED, id) => Message::Joined(id, f.string(SWAP_TEXT_BYTES_MAX)?),
            (REACHED, id) => Message::Reached(id),
            (REFUSE, id) => Message::Refuse(id, f.string(SWAP_TEXT_BYTES_MAX)?),
            (SWITCH, id) => Message::Switch(id, settings(&mut f)?),
            (MOVED, id) => Message::Moved(id),
            _ => return Err(CodecError::Value),
        };
        f.end().map(|()| message)
    }
}

/// Name of the file with a [`Record`], in the directory of a member.
pub const RECORD_FILE: &str = "swap";
const RECORD_VERSION: u8 = 1;

/// The last swap that was decided, as far as a member knows, and the networks in which others may
/// still look for it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Record {
    /// 0 if there was none.
    pub id: SwapId,
    /// What was decided.
    pub settings: Settings,
    /// Members that have not said [`Message::Moved`].
    pub pending: BTreeSet<MemberId>,
    /// Whether this member has yet to take its setting.
    pub is_due: bool,
    /// Earlier values of this member's `replication_gcs`.
    pub former: BTreeSet<String>,
}

impl Record {
    /// A version, the fields, and a checksum.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![RECORD_VERSION];
        out.extend_from_slice(&self.id.to_le_bytes());
        put_settings(&mut out, &self.settings);
        put_members(&mut out, self.pending.iter());
        out.push(self.is_due.into());
        for setting in &self.former {
            put_bytes(&mut out, setting.as_bytes());
        }
        out.extend_from_slice(&crc32fast::hash(&out).to_le_bytes());
        out
    }

    /// Reads what [`Record::encode`] has written.
    pub fn decode(bytes: &[u8]) -> Result<Record, CodecError> {
        let (body, crc) = bytes.split_last_chunk().ok_or(CodecError::Short)?;
        let mut f = Fields::new(Bytes::copy_from_slice(body));
        if *crc != crc32fast::hash(body).to_le_bytes() || f.get::<u8>()? != RECORD_VERSION {
            return Err(CodecError::Value);
        }
        let mut record = Record {
            id: f.get::<u64>()?,
            settings: settings(&mut f)?,
            pending: members(&mut f)?,
            is_due: f.bool()?,
            former: BTreeSet::new(),
        };
        while f.left() > 0 {
            record.former.insert(f.string(body.len())?);
        }
        Ok(record)
    }
}

fn put_members<'a>(out: &mut Vec<u8>, members: impl ExactSizeIterator<Item = &'a MemberId>) {
    put_count(out, members.len());
    out.extend(members.flat_map(|member| member.0.to_le_bytes()));
}

fn members(f: &mut Fields) -> Result<BTreeSet<MemberId>, CodecError> {
    (0..f.count(MEMBERS_MAX, 2)?)
        .map(|_| f.get::<u16>().map(MemberId))
        .collect()
}

fn put_settings(out: &mut Vec<u8>, settings: &Settings) {
    put_members(out, settings.keys());
    for setting in settings.values() {
        put_bytes(out, setting.as_bytes());
    }
}

fn settings(f: &mut Fields) -> Result<Settings, CodecError> {
    let members = members(f)?.into_iter();
    members
        .map(|member| Ok((member, f.string(SWAP_TEXT_BYTES_MAX)?)))
        .collect()
}
