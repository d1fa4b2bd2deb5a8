//! Format of the messages that coordinators multicast to each other.
//!
//! All integers are little endian. Each message begins with an envelope of [`ENVELOPE_BYTES`]:
//!
//! | field | type |
//! |---|---|
//! | kind | u8 |
//! | version | u8 |
//! | [`Capabilities`] and [`Role`] of the sender | level u8, role u8, size u32 |
//! | [`Report`] of the sender | three u64 |
//!
//! The content follows the envelope:
//!
//! | kind | content |
//! |---|---|
//! | changeset | the changeset |
//! | status | GID of the digest u64, digest u64 |
//! | unpin | GID of the changeset that has pinned its keys u64 |
//! | fragment | the fragment, as in [`crate::changeset::fragment`] |
//! | drop | worker u32, ticket u64 of the fragments that are not needed |
//! | applied | position of a transaction's first fragment u64, number of its fragments that were streamed u64 |
//! | swap | a message of a hot swap, as in [`crate::moving::swap::message`] |
//! | claimed changeset | a [`Claim`], then the changeset |
//! | changeset with locks | a [`Claim`], a [`Decision`], a list of locks, then the changeset |
//! | locks | an [`Order`] |
//! | fragment of a further database | OID of the database u32, then the fragment |
//! | no room | position of a transaction's first fragment u64 |
//! | answer | position of a late changeset u64; 0 u8, or 1 u8 and the OID of a relation u32 |
//! | late changeset, again | a [`Claim`], the position at which it has come first u64, then the changeset |
//! | minor release | that of the sender's PostgreSQL u8 |
//! | versions of columns | the highest one that a relation has u64 |
//! | level | that of the group from here on u8 |
//!
//! [`past::message`] has the kinds that are only in stored logs.

use crate::certifier::reports::{DigestPoint, Report, Role};
use crate::changeset;
use crate::changeset::fragment::{FRAGMENTS_OF_BYTES, FragmentHead, FragmentsOf, fragment_head};
use crate::codec::Codec;
use crate::gcs::Chunks;
use crate::ids::Gid;
use crate::locks::directory::{Claim, Order};
use crate::locks::enclosed::Decision;
use crate::locks::key::Lock;
use crate::past;
use bytes::Bytes;

/// Size of the envelope.
pub const ENVELOPE_BYTES: usize = 32;
/// Size of a status message.
pub const STATUS_BYTES: usize = ENVELOPE_BYTES + 16;

/// Version of these messages and of their content. Fragments have no version of their own.
pub const VERSION: u8 = changeset::header::VERSION;
const KIND_CHANGESET: u8 = 1;
const KIND_STATUS: u8 = 2;
const KIND_FRAGMENT: u8 = 5;
const KIND_DROP: u8 = 6;
const KIND_APPLIED: u8 = 7;
const KIND_SWAP: u8 = 8;
const KIND_CLAIMED: u8 = 9;
const KIND_LOCKS: u8 = 10;
const KIND_FRAGMENT_IN: u8 = 11;
const KIND_UNPIN: u8 = 12;
const KIND_ENCLOSING: u8 = 13;
const KIND_NO_ROOM: u8 = 15;
const KIND_ANSWER: u8 = 16;
const KIND_AGAIN: u8 = 17;
const KIND_MINOR: u8 = 18;
const KIND_COLUMN_VERSIONS: u8 = 19;
const KIND_LEVEL: u8 = 20;
/// A member skips a kind that it does not know, but stops at a version that it does not know. So
/// the kinds that no member may skip have this one.
const VERSION_UNSKIPPABLE: u8 = VERSION | 0x80;
const UNSKIPPABLE: [u8; 4] = [
    past::message::KIND_RULES,
    KIND_MINOR,
    KIND_COLUMN_VERSIONS,
    KIND_LEVEL,
];

const UNPIN_BYTES: usize = ENVELOPE_BYTES + 8;
const NO_ROOM_BYTES: usize = ENVELOPE_BYTES + 8;
const APPLIED_BYTES: usize = ENVELOPE_BYTES + 16;
const CLAIMED_BYTES: usize = ENVELOPE_BYTES + Claim::BYTES;
const AGAIN_BYTES: usize = CLAIMED_BYTES + 8;
const FRAGMENT_IN_BYTES: usize = ENVELOPE_BYTES + 4;
const DROP_BYTES: usize = ENVELOPE_BYTES + FRAGMENTS_OF_BYTES;

/// Capabilities of a member's release and of its configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Capabilities {
    /// The [level](crate::release) of the member's release.
    pub level: u8,
    /// Size of the largest changeset that the member has room for, in kilobytes; 0 if unknown.
    pub changeset_kb: u32,
}

/// The sender's part of the envelope.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Sender {
    /// Positions of the sender.
    pub report: Report,
    /// Capabilities of the sender.
    pub capabilities: Capabilities,
    /// Role of the sender.
    pub role: Role,
}

impl From<Report> for Sender {
    fn from(report: Report) -> Sender {
        Sender {
            report,
            ..Sender::default()
        }
    }
}

/// A decoded message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// The changeset of a transaction.
    Changeset(Report, Bytes),
    /// Positions and a digest without a changeset.
    Status(Report, DigestPoint),
    /// Ends the pins that a commit on foreign servers has had for too long, since this GID.
    Unpin(Report, Gid),
    /// A fragment of a transaction whose changeset follows later: its header, and the whole
    /// fragment.
    Fragment(Report, FragmentHead, Bytes),
    /// No changeset follows these fragments.
    Drop(Report, FragmentsOf),
    /// The sender has applied this many fragments of the transaction whose first fragment has this
    /// position.
    Applied(Report, u64, u32),
    /// A step of a hot swap.
    Swap(Report, Bytes),
    /// A change of the directory of locks.
    Locks(Report, Order),
    /// Servers below this level are kept out from here on.
    Level(Report, u8),
    /// A message that only earlier releases send.
    Past(Report, past::message::Message),
    /// Ends the transaction whose first fragment has this position, because the sender has no room
    /// for the log that it keeps.
    NoRoom(Report, u64),
    /// The sender's answer to a question about a late writer: the relation by which that fails, if
    /// it does.
    Answer(Report, u64, Option<u32>),
    /// The sender runs this minor release of PostgreSQL.
    Minor(Report, u8),
    /// A session of the sender asks for versions of columns above this one.
    ColumnVersions(Report, u64),
}

/// Reason why a message can't be decoded. It is the same on every member, so all of them skip the
/// message. A wrong version is the exception, because other members may be able to read it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MessageError {
    /// The message is too short or too long for its kind.
    #[error("group message of {0} bytes")]
    Length(usize),
    /// The message has another version.
    #[error("group message of version {0}, this server knows {VERSION}")]
    Version(u8),
    /// The kind is unknown.
    #[error("group message of unknown kind {0}")]
    Kind(u8),
}

/// Encodes [`Message::Changeset`].
#[must_use]
pub fn changeset(sender: impl Into<Sender>, changeset: Chunks) -> Chunks {
    enveloped(KIND_CHANGESET, sender, changeset)
}

/// Encodes [`Message::Changeset`] of a transaction that says something of its locks.
#[must_use]
pub fn claimed(sender: impl Into<Sender>, claim: Claim, changeset: Chunks) -> Chunks {
    with_claim(KIND_CLAIMED, sender, claim, changeset)
}

fn with_claim(kind: u8, sender: impl Into<Sender>, claim: Claim, content: Chunks) -> Chunks {
    let mut out = [0; CLAIMED_BYTES];
    envelope(&mut out, kind, sender);
    out[ENVELOPE_BYTES..].copy_from_slice(&claim.encode());
    content.behind(Bytes::from_owner(out))
}

/// Encodes [`Message::Changeset`] for a late writer to whose question all members have agreed.
#[must_use]
pub fn again(sender: impl Into<Sender>, claim: Claim, question: u64, changeset: Bytes) -> Chunks {
    let mut out = [0; AGAIN_BYTES];
    envelope(&mut out, KIND_AGAIN, sender);
    out[ENVELOPE_BYTES..CLAIMED_BYTES].copy_from_slice(&claim.encode());
    put(&mut out, CLAIMED_BYTES, question);
    Chunks::from(changeset).behind(Bytes::from_owner(out))
}

/// The question of a delivered changeset that comes for the second time.
#[must_use]
pub fn question(payload: &[u8]) -> Option<u64> {
    (payload.len() >= AGAIN_BYTES && payload[0] == KIND_AGAIN).then(|| get(payload, CLAIMED_BYTES))
}

/// Encodes [`Message::Answer`].
#[must_use]
pub fn answer(sender: impl Into<Sender>, question: u64, objection: Option<u32>) -> Bytes {
    let mut out = vec![0; ENVELOPE_BYTES];
    envelope(&mut out, KIND_ANSWER, sender);
    (question, objection).put(&mut out);
    Bytes::from(out)
}

/// What precedes a changeset that encloses these locks. The session writes it.
#[must_use]
pub fn enclosure(locks: Vec<Lock>) -> Vec<u8> {
    (Decision::Open {}, locks).encoded()
}

/// Encodes [`Message::Changeset`] from an [`enclosure`] that the changeset follows.
#[must_use]
pub fn enclosing(sender: impl Into<Sender>, claim: Claim, content: Chunks) -> Chunks {
    with_claim(KIND_ENCLOSING, sender, claim, content)
}

/// The decision and the locks of a changeset that encloses some, and where the changeset begins.
fn enclosed(payload: &[u8]) -> Option<(Decision, Vec<Lock>, usize)> {
    let rest = payload.get(CLAIMED_BYTES..);
    let mut rest = rest.filter(|_| payload[0] == KIND_ENCLOSING)?;
    let (decision, locks) = Codec::get(&mut rest)?;
    Some((decision, locks, payload.len() - rest.len()))
}

/// The leader's decision about the locks that a delivered changeset has enclosed.
#[must_use]
pub fn decision(payload: &[u8]) -> Option<Decision> {
    enclosed(payload).map(|(decision, ..)| decision)
}

/// If a message encloses locks, returns it with a decision in their place. It keeps its changeset
/// only if they are granted.
pub fn decided(
    payload: &Chunks,
    decide: impl FnOnce(Claim, Vec<Lock>) -> Decision,
) -> Option<Chunks> {
    let payload = (payload.first() == Some([KIND_ENCLOSING])).then(|| payload.joined())?;
    let (_, locks, at) = enclosed(&payload)?;
    let decision = decide(claim(&payload)?, locks);
    let mut head = payload[..CLAIMED_BYTES].to_vec();
    (decision, Vec::<Lock>::new()).put(&mut head);
    let changeset = matches!(decision, Decision::Granted { .. }).then(|| payload.slice(at..));
    Some(Chunks::from(changeset.unwrap_or_default()).behind(head))
}

/// Whether a delivered payload is the one that was sent, or that with the leader's decision.
#[must_use]
pub fn is_delivery_of(sent: &Chunks, delivered: &[u8]) -> bool {
    let revised = || {
        decided(sent, |_, _| {
            decision(delivered).unwrap_or(Decision::Open {})
        })
    };
    sent.equals(delivered) || revised().is_some_and(|revised| revised.equals(delivered))
}

/// Encodes [`Message::Locks`].
#[must_use]
pub fn locks(sender: impl Into<Sender>, order: Order) -> Bytes {
    let mut out = vec![0; ENVELOPE_BYTES];
    envelope(&mut out, KIND_LOCKS, sender);
    out.extend(order.encode());
    Bytes::from(out)
}

/// Encodes [`Message::Fragment`].
#[must_use]
pub fn fragment(sender: impl Into<Sender>, fragment: Chunks) -> Chunks {
    enveloped(KIND_FRAGMENT, sender, fragment)
}

/// Encodes [`Message::Fragment`] of the database with this number.
#[must_use]
pub fn fragment_in(sender: impl Into<Sender>, database: u32, content: Chunks) -> Chunks {
    if database == 0 {
        return fragment(sender, content);
    }
    let mut out = [0; FRAGMENT_IN_BYTES];
    envelope(&mut out, KIND_FRAGMENT_IN, sender);
    out[ENVELOPE_BYTES..].copy_from_slice(&database.to_le_bytes());
    content.behind(Bytes::from_owner(out))
}

/// The number of the database of a delivered fragment.
#[must_use]
pub fn database(payload: &[u8]) -> u32 {
    let number = payload.get(ENVELOPE_BYTES..).and_then(<[u8]>::first_chunk);
    let number = number.filter(|_| payload[0] == KIND_FRAGMENT_IN);
    number.map_or(0, |bytes| u32::from_le_bytes(*bytes))
}

fn enveloped(kind: u8, sender: impl Into<Sender>, content: Chunks) -> Chunks {
    let mut out = [0; ENVELOPE_BYTES];
    envelope(&mut out, kind, sender);
    content.behind(Bytes::from_owner(out))
}

/// Encodes [`Message::Drop`].
#[must_use]
pub fn drop_fragments(sender: impl Into<Sender>, of: FragmentsOf) -> Bytes {
    let mut out = vec![0; ENVELOPE_BYTES];
    envelope(&mut out, KIND_DROP, sender);
    out.extend_from_slice(&of.encode());
    Bytes::from(out)
}

/// Encodes [`Message::Swap`].
#[must_use]
pub fn swap(sender: impl Into<Sender>, content: &[u8]) -> Bytes {
    let mut out = vec![0; ENVELOPE_BYTES];
    envelope(&mut out, KIND_SWAP, sender);
    out.extend_from_slice(content);
    Bytes::from(out)
}

/// Encodes [`Message::Applied`].
#[must_use]
pub fn applied(sender: impl Into<Sender>, first: u64, fragments: u32) -> Bytes {
    let mut out = vec![0; APPLIED_BYTES];
    envelope(&mut out[..ENVELOPE_BYTES], KIND_APPLIED, sender);
    put(&mut out, ENVELOPE_BYTES, first);
    put(&mut out, ENVELOPE_BYTES + 8, fragments.into());
    Bytes::from(out)
}

/// Encodes [`Message::Status`].
#[must_use]
pub fn status(sender: impl Into<Sender>, point: DigestPoint) -> Bytes {
    let mut out = vec![0; STATUS_BYTES];
    envelope(&mut out[..ENVELOPE_BYTES], KIND_STATUS, sender);
    put(&mut out, ENVELOPE_BYTES, point.gid.0);
    put(&mut out, ENVELOPE_BYTES + 8, point.digest);
    Bytes::from(out)
}

/// Encodes [`Message::Unpin`].
#[must_use]
pub fn unpin(sender: impl Into<Sender>, gid: Gid) -> Bytes {
    let mut out = vec![0; UNPIN_BYTES];
    envelope(&mut out[..ENVELOPE_BYTES], KIND_UNPIN, sender);
    put(&mut out, ENVELOPE_BYTES, gid.0);
    Bytes::from(out)
}

/// Encodes [`Message::Level`].
#[must_use]
pub fn level(sender: impl Into<Sender>, level: u8) -> Bytes {
    enveloped(KIND_LEVEL, sender, level.encoded().into()).joined()
}

/// Encodes [`Message::Past`].
#[cfg(test)]
pub(super) fn past(sender: impl Into<Sender>, message: &past::message::Message) -> Bytes {
    let (kind, content) = message.encode();
    enveloped(kind, sender, content.into()).joined()
}

/// Encodes [`Message::Minor`].
#[must_use]
pub fn minor(sender: impl Into<Sender>, minor: u8) -> Bytes {
    enveloped(KIND_MINOR, sender, minor.encoded().into()).joined()
}

/// Encodes [`Message::ColumnVersions`].
#[must_use]
pub fn column_versions(sender: impl Into<Sender>, highest: u64) -> Bytes {
    enveloped(KIND_COLUMN_VERSIONS, sender, highest.encoded().into()).joined()
}

/// Encodes [`Message::NoRoom`].
#[must_use]
pub fn no_room(sender: impl Into<Sender>, first: u64) -> Bytes {
    let mut out = vec![0; NO_ROOM_BYTES];
    envelope(&mut out[..ENVELOPE_BYTES], KIND_NO_ROOM, sender);
    put(&mut out, ENVELOPE_BYTES, first);
    Bytes::from(out)
}

/// Decodes a delivered payload. A changeset in the result shares the payload's memory.
pub fn parse(payload: &Bytes) -> Result<Message, MessageError> {
    if payload.len() < ENVELOPE_BYTES {
        return Err(MessageError::Length(payload.len()));
    }
    if payload[1] != VERSION && payload[1] != version_of(payload[0]) {
        return Err(MessageError::Version(payload[1]));
    }
    let report = Report {
        horizon: Gid(get(payload, 8)),
        committed: Gid(get(payload, 16)),
        flushed: Gid(get(payload, 24)),
    };
    if let Some(message) = past::message::Message::parse(payload[0], &payload[ENVELOPE_BYTES..]) {
        return Ok(Message::Past(report, message));
    }
    match payload[0] {
        KIND_CHANGESET => Ok(Message::Changeset(report, payload.slice(ENVELOPE_BYTES..))),
        KIND_CLAIMED if claim(payload).is_some() => {
            Ok(Message::Changeset(report, payload.slice(CLAIMED_BYTES..)))
        }
        KIND_AGAIN if claim(payload).and(question(payload)).is_some() => {
            Ok(Message::Changeset(report, payload.slice(AGAIN_BYTES..)))
        }
        KIND_ANSWER => Codec::decoded(&payload[ENVELOPE_BYTES..])
            .map(|(question, objection)| Message::Answer(report, question, objection))
            .ok_or(MessageError::Length(payload.len())),
        KIND_MINOR => Codec::decoded(&payload[ENVELOPE_BYTES..])
            .map(|minor| Message::Minor(report, minor))
            .ok_or(MessageError::Length(payload.len())),
        KIND_COLUMN_VERSIONS => Codec::decoded(&payload[ENVELOPE_BYTES..])
            .map(|highest| Message::ColumnVersions(report, highest))
            .ok_or(MessageError::Length(payload.len())),
        KIND_ENCLOSING => (enclosed(payload).filter(|_| claim(payload).is_some()))
            .map(|(.., at)| Message::Changeset(report, payload.slice(at..)))
            .ok_or(MessageError::Length(payload.len())),
        KIND_LOCKS => Order::decode(&payload[ENVELOPE_BYTES..])
            .map(|order| Message::Locks(report, order))
            .ok_or(MessageError::Length(payload.len())),
        KIND_LEVEL => Codec::decoded(&payload[ENVELOPE_BYTES..])
            .map(|level| Message::Level(report, level))
            .ok_or(MessageError::Length(payload.len())),
        KIND_NO_ROOM if payload.len() == NO_ROOM_BYTES => {
            Ok(Message::NoRoom(report, get(payload, ENVELOPE_BYTES)))
        }
        KIND_SWAP => Ok(Message::Swap(report, payload.slice(ENVELOPE_BYTES..))),
        KIND_STATUS if payload.len() == STATUS_BYTES => {
            let point = DigestPoint {
                gid: Gid(get(payload, ENVELOPE_BYTES)),
                digest: get(payload, ENVELOPE_BYTES + 8),
            };
            Ok(Message::Status(report, point))
        }
        KIND_UNPIN if payload.len() == UNPIN_BYTES => {
            Ok(Message::Unpin(report, Gid(get(payload, ENVELOPE_BYTES))))
        }
        kind @ (KIND_FRAGMENT | KIND_FRAGMENT_IN) => {
            let at = if kind == KIND_FRAGMENT {
                ENVELOPE_BYTES
            } else {
                FRAGMENT_IN_BYTES
            };
            let fragment = payload.slice(at.min(payload.len())..);
            let head = fragment_head(&fragment).ok_or(MessageError::Length(payload.len()))?;
            Ok(Message::Fragment(report, head, fragment))
        }
        KIND_DROP if payload.len() == DROP_BYTES => {
            let mut of = [0; FRAGMENTS_OF_BYTES];
            of.copy_from_slice(&payload[ENVELOPE_BYTES..]);
            Ok(Message::Drop(report, FragmentsOf::decode(&of)))
        }
        KIND_APPLIED if payload.len() == APPLIED_BYTES => {
            let fragments = get(payload, ENVELOPE_BYTES + 8);
            let fragments = u32::try_from(fragments).unwrap_or(u32::MAX);
            Ok(Message::Applied(
                report,
                get(payload, ENVELOPE_BYTES),
                fragments,
            ))
        }
        KIND_STATUS | KIND_DROP | KIND_APPLIED | KIND_CLAIMED | KIND_UNPIN | KIND_NO_ROOM
        | KIND_AGAIN => Err(MessageError::Length(payload.len())),
        kind => Err(MessageError::Kind(kind)),
    }
}

/// The capabilities of the sender of a delivered payload.
#[must_use]
pub fn capabilities(payload: &[u8]) -> Capabilities {
    match payload {
        [_, VERSION | VERSION_UNSKIPPABLE, level, _, a, b, c, d, ..] => Capabilities {
            level: *level,
            changeset_kb: u32::from_le_bytes([*a, *b, *c, *d]),
        },
        _ => Capabilities::default(),
    }
}

/// What a delivered changeset says about its locks, if anything.
#[must_use]
pub fn claim(payload: &[u8]) -> Option<Claim> {
    let bytes = payload.get(ENVELOPE_BYTES..CLAIMED_BYTES)?;
    matches!(payload[0], KIND_CLAIMED | KIND_ENCLOSING | KIND_AGAIN)
        .then(|| Claim::decode(bytes))?
}

/// The role of the sender of a delivered payload.
#[must_use]
pub fn role(payload: &[u8]) -> Role {
    match payload {
        [_, VERSION | VERSION_UNSKIPPABLE, _, role, ..] => Role::from(*role),
        _ => Role::default(),
    }
}

fn version_of(kind: u8) -> u8 {
    match UNSKIPPABLE.contains(&kind) {
        true => VERSION_UNSKIPPABLE,
        false => VERSION,
    }
}

fn envelope(out: &mut [u8], kind: u8, sender: impl Into<Sender>) {
    let Sender {
        report,
        capabilities,
        role,
    } = sender.into();
    out.fill(0);
    out[0] = kind;
    out[1] = version_of(kind);
    out[2] = capabilities.level;
    out[3] = role as u8;
    out[4..8].copy_from_slice(&capabilities.changeset_kb.to_le_bytes());
    put(out, 8, report.horizon.0);
    put(out, 16, report.committed.0);
    put(out, 24, report.flushed.0);
}

fn put(out: &mut [u8], at: usize, value: u64) {
    out[at..at + 8].copy_from_slice(&value.to_le_bytes());
}

fn get(bytes: &[u8], at: usize) -> u64 {
    let mut word = [0; 8];
    word.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(word)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::MemberId;
    use crate::locks::key::{Mode, Space};
    use proptest::prelude::*;

    const REPORT: Report = Report {
        horizon: Gid(0x0102),
        committed: Gid(0x0304),
        flushed: Gid(0x0506),
    };

    #[test]
    fn golden_bytes_of_a_status() {
        let bytes = status(
            REPORT,
            DigestPoint {
                gid: Gid(64),
                digest: 0x1122_3344_5566_7788,
            },
        );
        #[rustfmt::skip]
        let golden: [u8; STATUS_BYTES] = [
            2, 4, 0, 0, 0, 0, 0, 0,
            2, 1, 0, 0, 0, 0, 0, 0,
            4, 3, 0, 0, 0, 0, 0, 0,
            6, 5, 0, 0, 0, 0, 0, 0,
            64, 0, 0, 0, 0, 0, 0, 0,
            0x88, 0x77, 0x66, 0x55, 0x44, 0x33, 0x22, 0x11,
        ];
        assert_eq!(&bytes[..], &golden);
    }

    #[test]
    fn golden_bytes_of_earlier_releases() {
        use past::message::Message::{Release, Reserve, Rules, Switch, Update};
        let relations = [&[1, 0, 0, 0, 4, 3, 2, 1][..], &[0; 24]].concat();
        let end = [5, 0, 0, 0, 0, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0];
        for (head, content, wanted) in [
            ([3, 4], &relations[..], Reserve(vec![1, 0x0102_0304])),
            ([4, 4], &end, Release(MemberId(5), 0x0102)),
            ([10, 4], &[1, 1], Switch(true)),
            ([10, 4], &[10, 3], Update(3)),
            ([14, 132], &[], Rules),
        ] {
            let envelope = &no_room(REPORT, 0)[2..ENVELOPE_BYTES];
            let bytes = Bytes::from([&head, envelope, content].concat());
            assert_eq!(parse(&bytes), Ok(Message::Past(REPORT, wanted)));
        }
    }

    #[test]
    fn golden_bytes_of_what_was_streamed() {
        let bytes = applied(REPORT, 0x0102, 3);
        assert_eq!(bytes[..2], [7, 4]);
        let golden = [2, 1, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(bytes[ENVELOPE_BYTES..], golden);
        assert_eq!(parse(&bytes), Ok(Message::Applied(REPORT, 0x0102, 3)));
    }

    #[test]
    fn golden_bytes_of_a_lack_of_room() {
        let bytes = no_room(REPORT, 0x0102);
        assert_eq!(bytes[..2], [15, 4]);
        assert_eq!(bytes[ENVELOPE_BYTES..], [2, 1, 0, 0, 0, 0, 0, 0]);
        assert_eq!(parse(&bytes), Ok(Message::NoRoom(REPORT, 0x0102)));
    }

    #[test]
    fn golden_bytes_of_a_minor_release_and_of_a_request_for_versions() {
        let bytes = minor(REPORT, 7);
        assert_eq!(
            (&bytes[..2], &bytes[ENVELOPE_BYTES..]),
            (&[18, 132][..], &[7][..])
        );
        assert_eq!(parse(&bytes), Ok(Message::Minor(REPORT, 7)));
        let bytes = column_versions(REPORT, 0x0102);
        assert_eq!(bytes[..2], [19, 132]);
        assert_eq!(bytes[ENVELOPE_BYTES..], [2, 1, 0, 0, 0, 0, 0, 0]);
        assert_eq!(parse(&bytes), Ok(Message::ColumnVersions(REPORT, 0x0102)));
    }

    #[test]
    fn golden_bytes_of_an_answer_and_of_a_changeset_that_comes_again() {
        let bytes = answer(REPORT, 0x0102, Some(3));
        assert_eq!(bytes[..2], [16, 4]);
        assert_eq!(
            bytes[ENVELOPE_BYTES..],
            [2, 1, 0, 0, 0, 0, 0, 0, 1, 3, 0, 0, 0]
        );
        assert_eq!(parse(&bytes), Ok(Message::Answer(REPORT, 0x0102, Some(3))));
        let bytes = again(REPORT, Claim::default(), 0x0102, "rows".into()).joined();
        assert_eq!(bytes[..2], [17, 4]);
        assert_eq!(bytes[CLAIMED_BYTES..], b"\x02\x01\0\0\0\0\0\0rows"[..]);
        assert_eq!(
            (claim(&bytes), question(&bytes)),
            (Some(Claim::default()), Some(0x0102))
        );
        assert_eq!(parse(&bytes), Ok(Message::Changeset(REPORT, "rows".into())));
    }

    #[test]
    fn what_a_member_can_read_stands_where_earlier_releases_wrote_zeros() {
        let capabilities = Capabilities {
            level: 7,
            changeset_kb: 0x0102_0304,
        };
        let sender = Sender {
            report: REPORT,
            role: Role::Passive,
            capabilities,
        };
        let bytes = status(sender, DigestPoint::default());
        assert_eq!(bytes[..8], [2, 4, 7, 1, 4, 3, 2, 1]);
        assert_eq!(role(&bytes), Role::Passive);
        assert_eq!(super::capabilities(&bytes), capabilities);
        let same = Message::Status(REPORT, DigestPoint::default());
        assert_eq!(parse(&bytes), Ok(same));
        let earlier = status(REPORT, DigestPoint::default());
        assert_eq!(super::capabilities(&earlier), Capabilities::default());
    }

    #[test]
    fn a_changeset_comes_back_as_a_slice() {
        let payload = changeset(REPORT, b"rows".to_vec().into()).joined();
        let Ok(Message::Changeset(report, bytes)) = parse(&payload) else {
            panic!("not a changeset")
        };
        assert_eq!((report, &bytes[..]), (REPORT, &b"rows"[..]));
        assert_eq!(bytes.as_ptr(), payload[ENVELOPE_BYTES..].as_ptr());
    }

    #[test]
    fn golden_bytes_of_a_claim_and_an_order() {
        let claimed = Claim {
            fencing_token: 0x0102,
            slot: 3,
            round: 4,
            is_covered: true,
            has_waited: false,
            is_awaited: true,
        };
        let bytes = super::claimed(REPORT, claimed, b"rows".to_vec().into()).joined();
        assert_eq!(bytes[..2], [9, 4]);
        let golden = b"\x02\x01\0\0\0\0\0\0\x03\0\0\0\x04\0\0\0\x01\0\x01rows";
        assert_eq!(bytes[ENVELOPE_BYTES..], golden[..]);
        assert_eq!(claim(&bytes), Some(claimed));
        assert_eq!(parse(&bytes), Ok(Message::Changeset(REPORT, "rows".into())));
        let order = Order::Expel {
            member: MemberId(5),
            fencing_token: 0x0102,
        };
        let bytes = locks(REPORT, order);
        assert_eq!(bytes[..2], [10, 4]);
        assert_eq!(bytes[ENVELOPE_BYTES..], [4, 5, 0, 2, 1, 0, 0, 0, 0, 0, 0]);
        assert_eq!(parse(&bytes), Ok(Message::Locks(REPORT, order)));
    }

    #[test]
    fn golden_bytes_of_changesets_that_enclose_locks() {
        let lock = Lock::new(Space(0x0102, 0), 3, Mode::Write);
        let content = [enclosure(vec![lock]), b"rows".to_vec()].concat();
        let sent = enclosing(REPORT, Claim::default(), content.into());
        let open = b"\0\x01\0\0\0\x02\x01\0\0\x03\0\0\0\0\0\0\0\x05rows";
        assert_eq!(sent.joined()[..2], [13, 4]);
        assert_eq!(sent.joined()[CLAIMED_BYTES..], open[..]);
        let granted = b"\x01\x03\x02\0\0\0\0\0\0\0\0\0\0rows";
        for (wanted, golden, rest) in [
            (Decision::Granted { version: 0x0203 }, &granted[..], "rows"),
            (
                Decision::Refused { relation: 9 },
                b"\x02\x09\0\0\0\0\0\0\0",
                "",
            ),
            (Decision::Open {}, b"\0\0\0\0\0", ""),
        ] {
            let decide = |_, locks: Vec<Lock>| {
                assert_eq!(locks, [lock]);
                wanted
            };
            let bytes = decided(&sent, decide).expect("it encloses locks").joined();
            assert_eq!(&bytes[CLAIMED_BYTES..], golden);
            assert_eq!(decision(&bytes), Some(wanted));
            assert_eq!(parse(&bytes), Ok(Message::Changeset(REPORT, rest.into())));
            assert!(is_delivery_of(&sent, &bytes));
        }
        let plain = claimed(REPORT, Claim::default(), granted.to_vec().into());
        assert_eq!(decision(&plain.joined()), None);
        assert!(!is_delivery_of(&sent, &plain.joined()));
    }

    #[test]
    fn what_is_no_message_says_why() {
        assert_eq!(
            parse(&Bytes::from_static(b"short")),
            Err(MessageError::Length(5))
        );
        let mut bytes = status(REPORT, DigestPoint::default()).to_vec();
        bytes.push(0);
        assert_eq!(
            parse(&Bytes::from(bytes.clone())),
            Err(MessageError::Length(STATUS_BYTES + 1))
        );
        bytes[0] = 21;
        assert_eq!(
            parse(&Bytes::from(bytes.clone())),
            Err(MessageError::Kind(21))
        );
        bytes[1] = 2;
        assert_eq!(parse(&Bytes::from(bytes)), Err(MessageError::Version(2)));
    }

    proptest! {
        #[test]
        fn garbage_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = decision(&[&[KIND_ENCLOSING], &bytes[..]].concat());
            let _ = parse(&Bytes::from(bytes));
        }

        #[test]
        fn status_round_trip(a: u64, b: u64, c: u64, gid: u64, digest: u64) {
            let report = Report { horizon: Gid(a), committed: Gid(b), flushed: Gid(c) };
            let point = DigestPoint { gid: Gid(gid), digest };
            prop_assert_eq!(parse(&status(report, point)), Ok(Message::Status(report, point)));
        }
    }
}
