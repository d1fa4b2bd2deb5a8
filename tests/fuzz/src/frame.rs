//! Frames between members, and what they carry. An input has the pieces that one connection
//! delivers after their authentication.

use crate::allocation::at_most;
use bytes::Bytes;
use pgr_core::certifier::reports::{DigestPoint, Report};
use pgr_core::coordinator::cancel;
use pgr_core::coordinator::message;
use pgr_core::gcs::Chunks;
use pgr_core::gcs::egcs::codec::CodecError;
use pgr_core::gcs::egcs::log::{Checkpoint, Entry, EntryKind, Seen};
use pgr_core::gcs::egcs::members::{JoinReply, JoinRequest};
use pgr_core::gcs::egcs::store;
use pgr_core::gcs::egcs::wire::{Assembly, Change, Frame, decode_batch, encode_batch};
use pgr_core::ids::{Gid, GroupId, Incarnation, MemberId, MessageId};
use pgr_core::locks::ahead::{Ahead, Choice, Draw, Grant};
use pgr_core::locks::directory::{Claim, Order};
use pgr_core::locks::enclosed::Decision;
use pgr_core::locks::frame as locks;
use pgr_core::locks::key::{Held, Lock, Mode, Space};
use pgr_core::locks::loan::{Loan, Return};
use pgr_core::locks::survey::Findings;
use raft::eraftpb::{Message, MessageType};

/// First bytes of pieces.
const WHOLE: u8 = 0;
const PART: u8 = 1;

/// Memory for decoding so many bytes. An empty message of four bytes takes the most: a [`Chunks`],
/// in a vector that doubles.
fn bound(bytes: usize) -> usize {
    2048 + size_of::<Chunks>() * bytes
}

pub fn check(input: &[u8]) -> bool {
    let (mut assembly, mut received, mut frames) = (Assembly::default(), 0, 0);
    for piece in crate::parts(input).map(Bytes::copy_from_slice) {
        if check_direct(&piece) {
            frames += 1;
            continue;
        }
        received += piece.len();
        let frame = match at_most(bound(received), || assembly.take(piece.clone())) {
            Ok(Some(frame)) => frame,
            Ok(None) => continue,
            Err(_) => return false,
        };
        let encoded = frame.encode().joined();
        if piece[0] == WHOLE {
            assert_eq!(encoded, piece);
        }
        check_contents(&frame);
        assert_eq!(Assembly::default().take(encoded), Ok(Some(frame)));
        frames += 1;
    }
    frames > 0
}

/// Whether a piece is a frame of the lock manager, or about a cancel request.
fn check_direct(piece: &[u8]) -> bool {
    let again = at_most(bound(piece.len()), || {
        let of_locks = locks::Frame::decode(piece).map(|frame| frame.encode().into());
        let of_cancel =
            |(ticket, request): (_, Option<_>)| cancel::encode(ticket, request.as_ref());
        of_locks.or_else(|| cancel::decode(piece).map(of_cancel))
    });
    again.inspect(|again| assert_eq!(again, piece)).is_some()
}

fn check_contents(frame: &Frame) {
    match frame {
        Frame::Raft(message) => message
            .entries
            .iter()
            .map(store::from_raft)
            .for_each(check_entry),
        Frame::Forward { payloads, .. } => payloads.iter().for_each(|p| check_payload(&p.joined())),
        Frame::Join { request, .. } => {
            round_trip(request, JoinRequest::decode, JoinRequest::encode);
        }
        Frame::JoinReply { reply, .. } => {
            round_trip(reply, JoinReply::decode, JoinReply::encode);
        }
        _ => {}
    }
}

fn check_entry(entry: Entry) {
    match entry.kind {
        EntryKind::Change => {
            round_trip(&entry.data, Change::decode, |change| change.encode().into());
        }
        // The first entry of a leader has not even a count.
        EntryKind::Batch if entry.data.is_empty() => {}
        EntryKind::Batch => {
            let batch = round_trip(&entry.data, decode_batch, |batch| encoded_batch(batch));
            batch
                .iter()
                .flatten()
                .for_each(|(_, payload)| check_payload(payload));
        }
    }
}

fn check_payload(payload: &Bytes) {
    // A shared buffer gets its counter at the first clone.
    let payload = payload.clone();
    let _refused_or_not = at_most(bound(payload.len()), || message::parse(&payload));
    let sent = Chunks::from(payload.clone());
    if let Some(revised) = message::decided(&sent, |_, _| Decision::Granted { version: 1 }) {
        assert!(message::is_delivery_of(&sent, &revised.joined()));
    }
    std::hint::black_box(message::capabilities(&payload));
    std::hint::black_box(message::role(&payload));
}

/// Bytes are refused, or they are what the encoder writes for their value.
fn round_trip<T>(
    bytes: &Bytes,
    decode: impl Fn(Bytes) -> Result<T, CodecError>,
    encode: impl Fn(&T) -> Bytes,
) -> Option<T> {
    let value = at_most(bound(bytes.len()), || decode(bytes.clone())).ok()?;
    assert_eq!(encode(&value), bytes);
    Some(value)
}

fn encoded_batch(batch: &[(MessageId, Bytes)]) -> Bytes {
    let chunked = |(id, payload): &(MessageId, Bytes)| (*id, Chunks::from(payload.clone()));
    encode_batch(&batch.iter().map(chunked).collect::<Vec<_>>()).into()
}

pub fn seeds() -> Vec<Vec<u8>> {
    let pieces: Vec<Bytes> = frames().iter().map(|f| f.encode().joined()).collect();
    let mut seeds: Vec<_> = pieces.iter().map(|piece| crate::join([piece])).collect();
    // The encoder makes parts only of frames that are too long for a fuzzer.
    let (first, second) = pieces[0][1..].split_at(pieces[0].len() / 2);
    let part = |nth: u32, bytes: &[u8]| {
        let header = [7, nth, 2].map(u32::to_le_bytes);
        [&[PART], header.as_flattened(), bytes].concat()
    };
    seeds.push(crate::join([part(0, first), part(1, second)]));
    let findings = Findings {
        gids: vec![Gid(1)],
        ..Findings::default()
    };
    let ticket = locks::Ticket { slot: 1, number: 2 };
    let lock = Lock::new(Space(20, 7), 1, Mode::Write);
    let request = Ahead {
        locks: vec![lock],
        choice: Some(Choice {
            limit: 1,
            seen: Gid(1),
        }),
        draws: vec![Draw {
            sequence: lock.key.space,
            count: 2,
            after: Gid(1),
            key: None,
        }],
    };
    let grant = Grant {
        busy: vec![lock],
        ..Grant::default()
    };
    let loan = Loan {
        tables: vec![lock.key.space],
        listed: vec![lock.key.id],
        filters: vec![Default::default()],
        values: vec![Default::default()],
        ..Loan::default()
    };
    let (slot, round) = (1, 3);
    let returned = Return {
        held: vec![Held { slot, round, lock }],
        ..Return::default()
    };
    let messages = vec![
        (1, locks::Message::Loan { loan }),
        (1, locks::Message::Return { loan: returned }),
        (1, locks::Message::Findings { id: 1, findings }),
        (1, locks::Message::Search { ticket }),
        (
            1,
            locks::Message::Ahead {
                ticket,
                round: 3,
                request,
            },
        ),
        (1, locks::Message::Grant { ticket, grant }),
    ];
    let frame = locks::Frame {
        messages,
        ..locks::Frame::default()
    };
    seeds.push(crate::join([
        frame.encode(),
        cancel::encode(1, None).into(),
    ]));
    seeds
}

fn frames() -> Vec<Frame> {
    let (member, incarnation, address) = (MemberId(2), Incarnation(3), "127.0.0.2:7502");
    let mut checkpoint = Checkpoint::birth(member, address, Gid(5), Bytes::from_static(b"state"));
    let joined = checkpoint.members[0].clone();
    checkpoint.guest = Some(joined.clone());
    checkpoint.seen.push(Seen {
        member,
        incarnation,
        number: 4,
    });
    let report = Report {
        horizon: Gid(1),
        committed: Gid(3),
        flushed: Gid(2),
    };
    let (gid, digest) = (Gid(3), 0xfeed);
    let enclosure = message::enclosure(vec![Lock::new(Space(20, 7), 1, Mode::Write)]);
    let payloads = [
        message::status(report, DigestPoint { gid, digest }),
        message::enclosing(report, Claim::default(), enclosure.into()).joined(),
        message::level(report, 26),
        message::applied(report, 1, 2),
        message::swap(report, b"content"),
        message::locks(report, Order::Enter {}),
    ];
    let id = |number| MessageId {
        member,
        incarnation,
        number,
    };
    let batch: Vec<_> = (1..).map(id).zip(payloads.clone()).collect();
    let change = |change: Change| (EntryKind::Change, change.encode().into());
    let contents = [
        (EntryKind::Batch, encoded_batch(&batch)),
        change(Change::Add(joined.clone())),
        change(Change::Move(member, address.into())),
        change(Change::Promote(member)),
    ];

    let raft = |kind| {
        let mut message = Message::default();
        message.set_msg_type(kind);
        (message.term, message.log_term, message.index) = (2, 1, 1);
        Box::new(message)
    };
    let mut append = raft(MessageType::MsgAppend);
    for (index, (kind, data)) in (2..).zip(contents) {
        append.entries.push(store::to_raft(&Entry {
            index,
            term: 2,
            kind,
            data,
        }));
    }
    let (mut snapshot, mut state) = (raft(MessageType::MsgSnapshot), Vec::new());
    checkpoint.encode(&mut state);
    snapshot.mut_snapshot().data = state.into();
    let request = JoinRequest {
        group: GroupId(77),
        nonce: 9,
        gid,
        address: address.into(),
        fingerprint: "18.6".into(),
        replaces: Some(member),
    };
    let reply = |reply: JoinReply| Frame::JoinReply {
        connection: 1,
        reply: reply.encode(),
    };
    vec![
        Frame::Raft(append),
        Frame::Raft(snapshot),
        Frame::Raft(raft(MessageType::MsgHeartbeat)),
        Frame::Raft(raft(MessageType::MsgReadIndexResp)),
        Frame::Forward {
            incarnation,
            first: 1,
            payloads: payloads.map(Chunks::from).into(),
        },
        Frame::Gap {
            incarnation,
            next: 2,
        },
        Frame::Join {
            connection: 1,
            request: request.encode(),
        },
        reply(JoinReply::Retry("later".into())),
        reply(JoinReply::Accepted {
            member,
            members: vec![joined],
        }),
        Frame::Remove(member),
        Frame::Move(address.into()),
        Frame::Gone,
    ]
}
