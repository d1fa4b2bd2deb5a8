//! Members on the loopback interface, in one thread and on both backends. The tests decide when a
//! tick passes.

use super::*;
use crate::gcs::MemberInfo;
use crate::gcs::egcs::auth::{self, HEADER_BYTES, NONCE_BYTES};
use crate::ids::GroupId;
use crate::limits::{HANDSHAKE_TICKS, SECRET_BYTES, SILENCE_TICKS};
use crate::runtime::backend::Completion;
use crate::runtime::choice::{Choice, open};
use bytes::BytesMut;
use std::io::{Read, Write};
use std::time::{Duration, Instant};

struct End {
    peers: Peers,
    backend: Box<dyn Backend>,
    inputs: Vec<Input>,
    notices: Vec<Notice>,
}

fn local(member: u16, incarnation: u32) -> Local {
    Local {
        group: GroupId(5),
        member: MemberId(member),
        incarnation: Incarnation(incarnation),
        kind: 1,
        fingerprint: String::new(),
        secrets: vec![[9; SECRET_BYTES]],
        takes_previous: false,
    }
}

impl End {
    fn new(local: Local, choice: Choice) -> End {
        let (backend, _) = open(choice).unwrap();
        let any = "127.0.0.1:0".parse().unwrap();
        End::on(local, any, backend)
    }

    fn on(local: Local, listen: SocketAddr, backend: Box<dyn Backend>) -> End {
        let credentials = Credentials::of_secrets(&local.secrets).unwrap();
        let peers = Peers::new(local, credentials, listen, &*backend).unwrap();
        End {
            peers,
            backend,
            inputs: Vec::new(),
            notices: Vec::new(),
        }
    }

    fn address(&self) -> SocketAddr {
        self.peers.listeners.main()
    }

    fn turn(&mut self) {
        self.peers.drive(&mut *self.backend);
        let mut done: Vec<Completion> = Vec::new();
        self.backend
            .wait(Duration::from_millis(1), &mut done)
            .unwrap();
        for c in done {
            self.peers
                .completed(c.token, c.outcome, &mut *self.backend, &mut self.inputs);
        }
        self.notices.extend(self.peers.notices());
    }

    fn tick(&mut self) {
        self.peers.tick(&mut *self.backend, &mut self.inputs);
    }

    fn send(&mut self, to: u16, bytes: impl Into<Bytes>) {
        self.peers.send(
            MemberId(to),
            bytes.into().into(),
            &mut *self.backend,
            &mut self.inputs,
        );
    }

    fn frames(&self, from: u16) -> Vec<&Bytes> {
        let of = |i: &'_ Input| matches!(i, Input::Frame { from: f, .. } if f.0 == from);
        self.inputs
            .iter()
            .filter(|i| of(i))
            .map(|i| match i {
                Input::Frame { bytes, .. } => bytes,
                _ => unreachable!(),
            })
            .collect()
    }

    fn ups(&self, of: u16) -> usize {
        self.inputs
            .iter()
            .filter(|i| matches!(i, Input::PeerUp(m) if m.0 == of))
            .count()
    }

    fn downs(&self, of: u16) -> usize {
        self.inputs
            .iter()
            .filter(|i| matches!(i, Input::PeerDown(m) if m.0 == of))
            .count()
    }
}

fn each(body: fn(Choice)) {
    body(Choice::Poll);
    match open(Choice::Uring) {
        Ok(_) => body(Choice::Uring),
        Err(e) => eprintln!("skipped: io_uring can't be had here ({e}): only poll was tested"),
    }
}

fn group(n: u16, choice: Choice) -> Vec<End> {
    let mut ends: Vec<End> = (1..=n).map(|m| End::new(local(m, 1), choice)).collect();
    introduce(&mut ends);
    ends
}

fn introduce(ends: &mut [End]) {
    let members = ends.iter().map(|e| MemberInfo {
        id: e.peers.local.member,
        address: e.address().to_string(),
        voter: true,
    });
    let view = View {
        seq: 1,
        members: members.collect(),
    };
    for end in ends {
        end.peers.set_view(&view);
    }
}

/// Runs all members until a condition holds.
fn until(ends: &mut [End], what: &str, holds: impl Fn(&[End]) -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !holds(ends) {
        assert!(Instant::now() < deadline, "never: {what}");
        ends.iter_mut().for_each(End::turn);
    }
}

fn connect_all(ends: &mut [End]) {
    ends.iter_mut().for_each(End::tick);
    until(ends, "all are connected", |ends| {
        ends.iter().all(|e| e.peers.up.len() == ends.len() - 1)
    });
}

/// A peer that the test controls byte by byte.
struct Stranger {
    stream: TcpStream,
    channel: Channel,
    content: BytesMut,
}

impl Stranger {
    fn dial(local: Local, end: &mut End) -> Result<Stranger, io::Error> {
        let mut stranger = Stranger {
            stream: TcpStream::connect(end.address())?,
            channel: Channel::dial(&Credentials::of_secrets(&local.secrets).unwrap())?,
            content: BytesMut::new(),
        };
        stranger.stream.set_nonblocking(true)?;
        let (mut shake, hello) = Handshake::dial(local, MemberId(0), [4; NONCE_BYTES]);
        stranger.until(end, |s| s.channel.is_up())?;
        shake.bind(stranger.channel.binding().expect("it is up"));
        stranger.channel.seal(&[hello.into()], &mut stranger.stream);
        let reply = stranger.read(shake.wants(), end)?;
        let proof = shake.take(&reply, || 0).map_err(io::Error::other)?.reply;
        stranger.channel.seal(&[proof.into()], &mut stranger.stream);
        Ok(stranger)
    }

    /// Talks with the other end, which runs in the same thread, until a condition holds.
    fn until(&mut self, end: &mut End, holds: impl Fn(&Stranger) -> bool) -> io::Result<()> {
        let (deadline, mut buffer) = (Instant::now() + Duration::from_secs(30), [0; 4096]);
        while !holds(self) {
            assert!(Instant::now() < deadline, "nothing came");
            self.channel.seal(&[], &mut self.stream);
            end.turn();
            match self.stream.read(&mut buffer) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(n) => (self.channel.open(&buffer[..n], &mut self.content))
                    .map_err(io::Error::other)?,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    fn read(&mut self, bytes: usize, end: &mut End) -> io::Result<BytesMut> {
        self.until(end, |s| s.content.len() >= bytes)?;
        Ok(self.content.split_to(bytes))
    }

    /// The encrypted bytes of a frame.
    fn frame(&mut self, payload: &[u8]) -> Vec<u8> {
        self.sealed(&[&auth::header(payload.len()), payload].concat())
    }

    fn sealed(&mut self, content: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        self.channel
            .seal(&[Bytes::copy_from_slice(content)], &mut out);
        out
    }
}

#[test]
fn who_replays_old_views_does_not_dial_a_member_that_is_connected() {
    each(|choice| {
        let mut ends = group(2, choice);
        connect_all(&mut ends);
        introduce(&mut ends[1..]);
        introduce(&mut ends);
        let next_connection = ends[1].peers.next;
        (1..SILENCE_TICKS).for_each(|_| ends[1].tick());
        assert!(ends[1].peers.connected(MemberId(1)));
        assert_eq!(ends[1].peers.next, next_connection);
    });
}

#[test]
fn members_connect_once_and_frames_keep_their_order() {
    each(|choice| {
        let mut ends = group(3, choice);
        connect_all(&mut ends);
        let big = Bytes::from(vec![7; 5 << 20]);
        for i in 0..200u16 {
            for (from, to) in [(0, 2), (0, 3), (1, 1), (1, 3), (2, 1), (2, 2)] {
                ends[from].send(to, i.to_le_bytes().to_vec());
            }
            if i == 100 {
                ends[0].send(2, big.clone());
            }
        }
        until(&mut ends, "all frames came", |ends| {
            ends[1].frames(1).len() == 201
                && ends
                    .iter()
                    .all(|e| e.frames(1).len() + e.frames(2).len() + e.frames(3).len() >= 400)
        });
        let small: Vec<u16> = ends[1]
            .frames(1)
            .iter()
            .filter(|f| f.len() == 2)
            .map(|f| u16::from_le_bytes([f[0], f[1]]))
            .collect();
        assert_eq!(small, (0..200).collect::<Vec<u16>>());
        assert_eq!(ends[1].frames(1)[101], &big);
        for end in &ends {
            assert_eq!(end.peers.conns.len(), 2, "one connection a peer");
            assert!(end.inputs.iter().all(|i| !matches!(i, Input::PeerDown(_))));
        }
    });
}

#[test]
fn when_both_dial_one_connection_stays() {
    each(|choice| {
        let mut ends = group(2, choice);
        // Both members dial at the same time, because the higher one has waited long enough.
        for _ in 0..11 {
            ends[1].tick();
        }
        ends[0].tick();
        assert!(ends.iter().all(|e| e.peers.conns.len() == 1));
        until(&mut ends, "one is left", |ends| {
            ends.iter()
                .all(|e| e.peers.up.len() == 1 && e.peers.conns.len() == 1)
        });
        ends[0].send(2, &b"hello"[..]);
        ends[1].send(1, &b"there"[..]);
        until(&mut ends, "it works both ways", |ends| {
            ends[0].frames(2).len() == 1 && ends[1].frames(1).len() == 1
        });
        let conn = ends[0].peers.conns.values().next().unwrap();
        assert_eq!(conn.dialled(), Some(MemberId(2)), "the lower one's");
    });
}

#[test]
fn a_wrong_secret_gets_nowhere() {
    each(|choice| {
        let mut wrong = local(2, 1);
        wrong.secrets[0][0] ^= 1;
        let mut ends = vec![End::new(local(1, 1), choice), End::new(wrong, choice)];
        introduce(&mut ends);
        for _ in 0..40 {
            ends.iter_mut().for_each(End::tick);
            ends.iter_mut().for_each(End::turn);
        }
        until(&mut ends, "both dialled", |ends| {
            ends.iter().all(|e| !e.notices.is_empty())
        });
        let reasons = [
            "the other end does not know the group's secret",
            "the other end has another secret",
        ];
        for end in &ends {
            assert!(end.inputs.is_empty(), "{:?}", end.inputs);
            let said = |n: &Notice| matches!(n, Notice::Refused(why) if reasons.iter().any(|r| why.ends_with(r)));
            assert!(end.notices.iter().all(said), "{:?}", end.notices);
        }
    });
}

#[test]
fn changed_and_repeated_frames_end_the_connection() {
    each(|choice| {
        for forge in [
            (|f, _| f[8] ^= 1) as fn(&mut Vec<u8>, &mut Stranger),
            |f, _| f.extend_from_within(..),
            |f, stranger| f.extend(stranger.sealed(&u32::MAX.to_le_bytes())),
        ] {
            let mut end = End::new(local(1, 1), choice);
            let mut stranger = Stranger::dial(local(2, 1), &mut end).unwrap();
            let good = stranger.frame(b"good");
            let mut bad = stranger.frame(b"bad");
            forge(&mut bad, &mut stranger);
            stranger.stream.write_all(&good).unwrap();
            let mut ends = [end];
            until(&mut ends, "the first is there", |e| {
                e[0].frames(2).len() == 1
            });
            stranger.stream.write_all(&bad).unwrap();
            until(&mut ends, "it is dropped", |e| e[0].downs(2) == 1);
            let frames = ends[0].frames(2);
            assert_eq!(frames[0], &b"good"[..]);
            assert!(frames[1..].iter().all(|f| &f[..] == b"bad") && frames.len() <= 2);
            assert_eq!(ends[0].peers.conns.len(), 0);
        }
    });
}

#[test]
fn a_flood_of_strangers_is_bounded_and_members_still_connect() {
    each(|choice| {
        let mut ends = group(2, choice);
        let mut flood = Vec::new();
        for i in 0..100 {
            flood.push(TcpStream::connect(ends[1].address()).unwrap());
            if i % 10 == 0 {
                ends[1].turn();
            }
            assert!(ends[1].peers.conns.len() <= HALF_OPEN_MAX);
        }
        connect_all(&mut ends);
        assert!(ends[1].peers.half_open.len() <= HALF_OPEN_MAX);
        // These connections send nothing, so they are closed.
        for _ in 0..=HANDSHAKE_TICKS {
            ends[1].tick();
        }
        assert_eq!(ends[1].peers.half_open.len(), 0);
        drop(flood);
    });
}

#[test]
fn servers_that_ask_to_join_get_their_answer() {
    each(|choice| {
        let mut end = End::new(local(1, 1), choice);
        let mut joiner = Stranger::dial(local(0, 0), &mut end).unwrap();
        let request = joiner.frame(b"please");
        joiner.stream.write_all(&request).unwrap();
        let mut ends = [end];
        until(&mut ends, "the request is there", |e| {
            !e[0].inputs.is_empty()
        });
        let [mut end] = ends;
        let Input::Join { connection, bytes } = &end.inputs[0] else {
            panic!("{:?}", end.inputs)
        };
        assert_eq!(&bytes[..], b"please");
        let connection = *connection;
        let answer = Bytes::from_static(b"welcome");
        end.peers
            .reply(connection, answer, &mut *end.backend, &mut end.inputs);
        let reply = joiner.read(HEADER_BYTES + 7, &mut end).unwrap();
        assert_eq!(reply[..], [&auth::header(7), &b"welcome"[..]].concat());
        // The server is not a member. Nothing can be sent to it as to a member, and its connection
        // is closed when it is silent.
        assert!(!end.peers.connected(MemberId(0)));
        for _ in 0..=SILENCE_TICKS {
            end.tick();
        }
        assert_eq!(end.peers.conns.len(), 0);
    });
}

#[test]
fn a_new_life_takes_over_and_a_former_one_is_refused() {
    each(|choice| {
        let mut end = End::new(local(1, 1), choice);
        let third = Stranger::dial(local(2, 3), &mut end).unwrap();
        let mut ends = [end];
        until(&mut ends, "the third life is up", |e| e[0].ups(2) == 1);
        let [mut end] = ends;
        let fourth = Stranger::dial(local(2, 4), &mut end).unwrap();
        let mut ends = [end];
        until(&mut ends, "the fourth life is up", |e| e[0].ups(2) == 2);
        let [mut end] = ends;
        assert_eq!((end.downs(2), end.peers.conns.len()), (1, 1));
        let former = Stranger::dial(local(2, 3), &mut end).unwrap();
        let mut ends = [end];
        until(&mut ends, "the former life is told", |e| {
            e[0].peers.superseded.len() == 1
        });
        let [mut end] = ends;
        (0..SUPERSEDED_TICKS).for_each(|_| end.tick());
        assert_eq!((end.ups(2), end.downs(2), end.peers.conns.len()), (2, 1, 1));
        drop((third, fourth, former));
    });
}

#[test]
fn silence_ends_a_connection_and_life_signs_keep_it() {
    each(|choice| {
        let mut ends = group(2, choice);
        connect_all(&mut ends);
        for _ in 0..3 * SILENCE_TICKS {
            ends.iter_mut().for_each(End::tick);
            // Both ends run until the data of the tick has arrived.
            for _ in 0..4 {
                ends.iter_mut().for_each(End::turn);
            }
        }
        assert!(ends.iter().all(|e| e.peers.up.len() == 1));
        assert_eq!((ends[0].downs(2), ends[1].downs(1)), (0, 0));
        for _ in 0..=SILENCE_TICKS {
            ends[0].tick();
        }
        assert_eq!(ends[0].downs(2), 1);
        until(&mut ends, "the other notices", |e| e[1].downs(1) == 1);
    });
}

#[test]
fn who_does_not_read_is_dropped() {
    each(|choice| {
        let mut end = End::new(local(1, 1), choice);
        let stranger = Stranger::dial(local(2, 1), &mut end).unwrap();
        let mut ends = [end];
        until(&mut ends, "it is up", |e| e[0].ups(2) == 1);
        let [mut end] = ends;
        end.peers
            .conns
            .values_mut()
            .for_each(|c| c.bound_queue(32 << 20));
        for _ in 0..64 {
            end.send(2, vec![0; 1 << 20]);
            end.turn();
        }
        assert_eq!((end.downs(2), end.peers.conns.len()), (1, 0));
        drop(stranger);
    });
}
