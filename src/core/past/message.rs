//! The messages of the total order that only releases up to 0.6.0 send. Each has the envelope of
//! `coordinator/message.rs`.

use super::reservation::RELATIONS_MAX;
use crate::codec::Codec;
use crate::ids::MemberId;

const KIND_RESERVE: u8 = 3;
const KIND_RELEASE: u8 = 4;
/// The kind of all changes of the directory. These two tags are no longer among its orders.
const KIND_LOCKS: u8 = 10;
const TAG_SWITCH: u8 = 1;
const TAG_UPDATE: u8 = 10;
/// No member may skip this kind.
pub const KIND_RULES: u8 = 14;

/// The content of such a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// Reserves these relations for the sender, so that no other member may write them.
    Reserve(Vec<u32>),
    /// Ends the reservation of this member that was made at this position.
    Release(MemberId, u64),
    /// The group begins or ceases to lock across members.
    Switch(bool),
    /// The group gets this edition of the defaults.
    Update(u8),
    /// All members run 0.6.0, whose rules hold from here on.
    Rules,
}

impl Message {
    /// Decodes what follows the envelope. `None` if it is no such message.
    #[must_use]
    pub fn parse(kind: u8, content: &[u8]) -> Option<Message> {
        match (kind, content) {
            (KIND_RESERVE, _) if content.len() == 4 * RELATIONS_MAX => {
                let oids = content.as_chunks().0.iter().map(|b| u32::from_le_bytes(*b));
                Some(Message::Reserve(oids.filter(|oid| *oid != 0).collect()))
            }
            (KIND_RELEASE, _) => {
                let (member, position): (u64, u64) = Codec::decoded(content)?;
                // If the member's number is out of range, the message releases nothing.
                let member = u16::try_from(member).unwrap_or(u16::MAX);
                Some(Message::Release(MemberId(member), position))
            }
            (KIND_LOCKS, [TAG_SWITCH, is_on @ ..]) => bool::decoded(is_on).map(Message::Switch),
            (KIND_LOCKS, [TAG_UPDATE, edition]) => Some(Message::Update(*edition)),
            (KIND_RULES, []) => Some(Message::Rules),
            _ => None,
        }
    }

    /// The kind and the content, as those releases send them.
    #[cfg(test)]
    pub(crate) fn encode(&self) -> (u8, Vec<u8>) {
        match self {
            Message::Reserve(oids) => {
                let all = oids.iter().chain(&[0; RELATIONS_MAX]).take(RELATIONS_MAX);
                (
                    KIND_RESERVE,
                    all.flat_map(|oid| oid.to_le_bytes()).collect(),
                )
            }
            Message::Release(member, at) => (KIND_RELEASE, (u64::from(member.0), *at).encoded()),
            Message::Switch(is_on) => (KIND_LOCKS, vec![TAG_SWITCH, (*is_on).into()]),
            Message::Update(edition) => (KIND_LOCKS, vec![TAG_UPDATE, *edition]),
            Message::Rules => (KIND_RULES, Vec::new()),
        }
    }
}
