//! Streams of bytes between servers, on top of a system that carries messages to all of them.
//!
//! The system is taken at its word for nothing. A message that gets lost, changes, or comes twice
//! or late ends the stream at the latest when its reader can't authenticate what it reads. Each
//! stream has a window, so a slow reader holds up nobody else.

use bytes::{Buf, Bytes};
use std::collections::{BTreeMap, VecDeque};

/// Number of a server in the system.
pub type Node = u32;

/// Most bytes that one message carries. Ensemble has the lowest limit, 32 kB.
pub const CHUNK_BYTES: usize = 30 << 10;
/// Most bytes of a stream that its reader has not taken yet.
const WINDOW_BYTES: usize = 1 << 20;
/// A reader tells the other end when it has taken this many more bytes.
const TAKEN_BYTES: usize = WINDOW_BYTES / 4;

const OPEN: u8 = 1;
const DATA: u8 = 2;
const TAKEN: u8 = 3;
const CLOSE: u8 = 4;
/// Kind, receiver, number of the stream, and whether the sender has opened it.
pub const HEADER_BYTES: usize = 10;

/// A stream, as one end names it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct StreamId {
    /// The server at the other end.
    pub peer: Node,
    opened_here: bool,
    number: u32,
}

/// What a message means for this end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// The other end has opened a stream.
    Opened(StreamId),
    /// It has sent these bytes. [`Streams::taken`] must follow.
    Data(StreamId, Bytes),
    /// It has closed the stream, or does not know it.
    Closed(StreamId),
}

struct Stream {
    /// Bytes that may be sent.
    window: usize,
    /// Received bytes that were not taken yet.
    held: usize,
    /// Bytes that were taken since the other end was told.
    taken: usize,
}

/// All streams of a server.
pub struct Streams {
    me: Node,
    next: u32,
    streams: BTreeMap<StreamId, Stream>,
    messages: VecDeque<Vec<u8>>,
}

impl Streams {
    /// Without any stream. `first` numbers the first one that is opened here; a server that starts
    /// again must not repeat the numbers of its last streams.
    #[must_use]
    pub fn new(me: Node, first: u32) -> Streams {
        Streams {
            me,
            next: first,
            streams: BTreeMap::new(),
            messages: VecDeque::new(),
        }
    }

    /// Opens a stream to a server.
    pub fn open(&mut self, peer: Node) -> StreamId {
        let (number, opened_here) = (self.next, true);
        self.next = self.next.wrapping_add(1);
        let id = StreamId {
            peer,
            opened_here,
            number,
        };
        self.add(id);
        self.say(OPEN, id, &[]);
        id
    }

    fn add(&mut self, id: StreamId) {
        let stream = Stream {
            window: WINDOW_BYTES,
            held: 0,
            taken: 0,
        };
        self.streams.insert(id, stream);
    }

    /// How many bytes [`Streams::send`] takes now.
    #[must_use]
    pub fn room(&self, id: StreamId) -> usize {
        self.streams
            .get(&id)
            .map_or(0, |s| s.window.min(CHUNK_BYTES))
    }

    /// Sends bytes, not more than there is room for.
    pub fn send(&mut self, id: StreamId, bytes: &[u8]) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.window -= bytes.len();
            self.say(DATA, id, bytes);
        }
    }

    /// Notes that received bytes have been passed on.
    pub fn taken(&mut self, id: StreamId, bytes: usize) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        stream.held -= bytes;
        stream.taken += bytes;
        if stream.taken >= TAKEN_BYTES {
            let taken = std::mem::take(&mut stream.taken) as u32;
            self.say(TAKEN, id, &taken.to_le_bytes());
        }
    }

    /// Closes a stream.
    pub fn close(&mut self, id: StreamId) {
        if self.streams.remove(&id).is_some() {
            self.say(CLOSE, id, &[]);
        }
    }

    /// Ends all streams to a server that is gone, and returns them.
    pub fn gone(&mut self, peer: Node) -> Vec<StreamId> {
        let ended: Vec<StreamId> = (self.streams.keys().copied())
            .filter(|id| id.peer == peer)
            .collect();
        self.streams.retain(|id, _| id.peer != peer);
        ended
    }

    /// Handles a message that the system has delivered.
    pub fn received(&mut self, from: Node, mut message: Bytes) -> Option<Event> {
        if from == self.me || message.len() < HEADER_BYTES {
            return None;
        }
        let (kind, to) = (message.get_u8(), message.get_u32_le());
        let (number, opened_there) = (message.get_u32_le(), message.get_u8() == 1);
        let id = StreamId {
            peer: from,
            opened_here: !opened_there,
            number,
        };
        if to != self.me {
            return None;
        }
        let Some(stream) = self.streams.get_mut(&id) else {
            if kind == OPEN && opened_there {
                self.add(id);
                return Some(Event::Opened(id));
            }
            if kind != CLOSE {
                self.say(CLOSE, id, &[]);
            }
            return None;
        };
        match kind {
            DATA if stream.held + message.len() <= WINDOW_BYTES => {
                stream.held += message.len();
                Some(Event::Data(id, message))
            }
            TAKEN if message.len() == 4 => {
                let taken = message.get_u32_le() as usize;
                stream.window = stream.window.saturating_add(taken).min(WINDOW_BYTES);
                None
            }
            CLOSE => {
                self.streams.remove(&id);
                Some(Event::Closed(id))
            }
            // The other end breaks the rules, or the system does.
            _ => {
                self.close(id);
                Some(Event::Closed(id))
            }
        }
    }

    /// The next message for all servers.
    #[must_use]
    pub fn message(&self) -> Option<&[u8]> {
        self.messages.front().map(Vec::as_slice)
    }

    /// Number of messages that wait for the system.
    #[must_use]
    pub fn messages(&self) -> usize {
        self.messages.len()
    }

    /// Notes that the system has accepted that message.
    pub fn sent(&mut self) {
        self.messages.pop_front();
    }

    fn say(&mut self, kind: u8, id: StreamId, content: &[u8]) {
        let mut message = Vec::with_capacity(HEADER_BYTES + content.len());
        message.push(kind);
        message.extend_from_slice(&id.peer.to_le_bytes());
        message.extend_from_slice(&id.number.to_le_bytes());
        message.push(id.opened_here.into());
        message.extend_from_slice(content);
        self.messages.push_back(message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Delivers the next message of `from` to all. Returns what it means for the others.
    fn deliver(all: &mut [Streams], from: usize) -> Vec<Event> {
        let message = all[from].message().map(Bytes::copy_from_slice);
        let Some(message) = message else {
            return Vec::new();
        };
        all[from].sent();
        let node = all[from].me;
        let events = all.iter_mut();
        events
            .filter_map(|s| s.received(node, message.clone()))
            .collect()
    }

    fn three() -> Vec<Streams> {
        (1..=3).map(|me| Streams::new(me, 7)).collect()
    }

    fn opened(all: &mut [Streams]) -> (StreamId, StreamId) {
        let here = all[0].open(2);
        match deliver(all, 0)[..] {
            [Event::Opened(there)] => (here, there),
            ref other => panic!("{other:?}"),
        }
    }

    #[test]
    fn both_ends_talk_and_nobody_else_hears_them() {
        let mut all = three();
        let (here, there) = opened(&mut all);
        assert_eq!((here.peer, there.peer), (2, 1));
        all[0].send(here, b"one");
        all[1].send(there, b"two");
        let data = |id, text: &'static [u8]| [Event::Data(id, Bytes::from_static(text))];
        assert_eq!(deliver(&mut all, 0), data(there, b"one"));
        assert_eq!(deliver(&mut all, 1), data(here, b"two"));
        // A stream of the same number that the other end opens is another one.
        let other = all[1].open(1);
        assert_ne!(deliver(&mut all, 1), [Event::Opened(here)]);
        all[1].close(other);
        assert_eq!(deliver(&mut all, 1).len(), 1);
        all[0].close(here);
        assert_eq!(deliver(&mut all, 0), [Event::Closed(there)]);
        assert_eq!((all[0].room(here), all[1].room(there)), (0, 0));
    }

    #[test]
    fn a_reader_that_takes_nothing_stops_the_writer() {
        let mut all = three();
        let (here, there) = opened(&mut all);
        let mut sent = 0;
        while all[0].room(here) > 0 {
            let chunk = vec![0; all[0].room(here)];
            all[0].send(here, &chunk);
            sent += chunk.len();
            std::assert_matches!(deliver(&mut all, 0)[..], [Event::Data(..)]);
        }
        assert_eq!(sent, WINDOW_BYTES);
        all[1].taken(there, TAKEN_BYTES - 1);
        assert!(all[1].message().is_none());
        all[1].taken(there, 1);
        assert!(deliver(&mut all, 1).is_empty());
        assert_eq!(all[0].room(here), CHUNK_BYTES);
    }

    #[test]
    fn a_server_that_is_gone_or_has_forgotten_ends_its_streams() {
        let mut all = three();
        let (here, _) = opened(&mut all);
        assert_eq!(all[0].gone(3), []);
        assert_eq!(all[0].gone(2), [here]);
        let (here, _) = opened(&mut all);
        all[1] = Streams::new(2, 100);
        all[0].send(here, b"lost");
        assert!(deliver(&mut all, 0).is_empty());
        assert_eq!(deliver(&mut all, 1), [Event::Closed(here)]);
    }

    proptest! {
        #[test]
        fn whatever_is_delivered_is_survived(
            messages in prop::collection::vec((1u32..4, prop::collection::vec(any::<u8>(), 0..20)), 0..50),
        ) {
            let mut all = three();
            let (_, there) = opened(&mut all);
            for (from, mut message) in messages {
                // Some name the open stream.
                if message.len() > HEADER_BYTES && message[9] % 2 == 0 {
                    let head = [[2, 0, 0, 0], [7, 0, 0, 0]].concat();
                    message[1..9].copy_from_slice(&head);
                    message[9] = 1;
                    message[0] %= 5;
                }
                if let Some(Event::Data(id, bytes)) = all[1].received(from, message.into()) {
                    all[1].taken(id, bytes.len());
                }
                prop_assert!(all[1].room(there) <= CHUNK_BYTES);
            }
        }
    }
}
