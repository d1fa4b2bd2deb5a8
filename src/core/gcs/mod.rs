//! Group communication: one total order of messages for all members. See `README.md`.
//!
//! An engine does no I/O, reads no clock and owns no thread. The coordinator's event loop, or the
//! simulation, passes [`Input`]s to it and carries out its [`Output`]s.
//!
//! [`Event::Deliver`] makes the same promises with every engine. All members get the same messages
//! in the same order, without gaps, and each [`MessageId`] exactly once. A delivered message is on
//! stable storage of a majority of the members and of this member. Messages are delivered only in
//! the primary component.

use crate::ids::{Gid, MemberId, MessageId};
use bytes::Bytes;

mod chunks;
pub mod egcs;
pub mod options;
pub mod side;
pub mod streams;

pub use chunks::Chunks;

/// A member of the group, as the group log describes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberInfo {
    /// The member's number.
    pub id: MemberId,
    /// Address at which it listens, `host:port`.
    pub address: String,
    /// Whether it votes. A member that does not is a learner, which is still catching up.
    pub voter: bool,
}

/// The membership at a position of the total order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct View {
    /// Position in the total order from which the membership is valid.
    pub seq: u64,
    /// The members, sorted by number.
    pub members: Vec<MemberInfo>,
}

/// Inputs of the engine.
#[derive(Debug)]
pub enum Input {
    /// One tick of [`TICK_MS`] has passed.
    Tick,
    /// The connection to a member is up and authenticated. Either side may have opened it.
    PeerUp(MemberId),
    /// The connection to a member is gone. Frames sent to it may be lost.
    PeerDown(MemberId),
    /// The host of a connected member does not answer. That holds for the next tick.
    Unreachable(MemberId),
    /// A frame from an authenticated member, in the order of sending.
    Frame {
        /// The sender.
        from: MemberId,
        /// Content that nobody has checked yet. The engine checks every length.
        bytes: Bytes,
    },
    /// All appends up to this ticket ([`Output::Append`]) are on stable storage.
    Durable {
        /// Ticket of the newest durable append.
        ticket: u64,
    },
    /// A server that is not a member yet asks to join. It has authenticated as member 0.
    Join {
        /// Number that the caller gave to the connection. The answer repeats it.
        connection: u64,
        /// An [`egcs::members::JoinRequest`] that nobody has checked yet.
        bytes: Bytes,
    },
}

/// Length of a tick in milliseconds.
pub const TICK_MS: u64 = 100;

/// What the engine asks the event loop to do, in order.
#[derive(Debug)]
pub enum Output {
    /// Send a frame to a member. Frames stay in order, and are dropped if there is no connection.
    Send {
        /// The receiver.
        to: MemberId,
        /// The frame.
        bytes: Chunks,
    },
    /// Write records to the group log, sync it, and report [`Input::Durable`]. Appends are written
    /// in the order of tickets. One sync may cover many of them.
    Append {
        /// Number of the append. It increases by one each time.
        ticket: u64,
        /// The records to write.
        records: Vec<egcs::log::Record>,
    },
    /// Answer to [`Input::Join`]. The connection can be closed after it.
    JoinReply {
        /// Number of the connection, from [`Input::Join`].
        connection: u64,
        /// An [`egcs::members::JoinReply`].
        bytes: Bytes,
    },
    /// The group log may be cut before this index. Older segments can be removed.
    Compact {
        /// Lowest index that is still needed.
        first_index: u64,
    },
    /// An event for the coordinator.
    Event(Event),
}

/// Events of the total order for the coordinator.
#[derive(Clone, Debug)]
pub enum Event {
    /// The next message of the total order.
    Deliver(Delivery),
    /// The membership from this position of the total order on.
    View(View),
    /// Whether this member can have messages ordered now, because it knows a leader that a majority
    /// follows.
    Primary(bool),
    /// This member has delivered everything that the group had committed when the member started or
    /// joined. A member opens to clients only after this event.
    CaughtUp,
    /// Everything that the group had acknowledged is delivered, as of the call of
    /// [`Gcs::read_barrier`] with this number.
    ReadBarrier(u64),
    /// A checkpoint of the coordinator's state, which replaces the state before the next delivery.
    /// A member that starts gets it as the first event, from its own log. A member also gets one if
    /// it has joined, or lags behind the logs of the others. If the checkpoint's GID is above that
    /// of the member's data, the coordinator refuses it and the member fails.
    Restore {
        /// Position of the checkpoint in the total order.
        seq: u64,
        /// Last GID of the state.
        gid: Gid,
        /// The state that was passed to [`Gcs::checkpoint`].
        state: Bytes,
    },
    /// This member was removed from the group.
    Removed,
    /// Everything in this member's log is delivered, after [`Gcs::abandon`].
    Abandoned,
    /// This member has forgotten what it had told the others, so it must never vote under its
    /// number again.
    LostLog(String),
    /// The engine can't continue. This member leaves the group.
    Fatal(String),
}

/// An ordered message.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// Position in the total order. It has no gaps and is the same on every member.
    pub seq: u64,
    /// Index of the log entry that contains the message. Several messages can share an entry.
    pub index: u64,
    /// Sender and number of the message.
    pub id: MessageId,
    /// The bytes that were multicast.
    pub payload: Bytes,
}

/// Reason why a multicast was refused. Nothing was sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refused {
    /// Too many messages are in flight. Try again after the next delivery.
    Busy,
    /// The message is larger than [`crate::limits::CHANGESET_BYTES_MAX`] and its envelope.
    TooBig,
    /// This member knows no leader that a majority follows.
    NotPrimary,
}

/// Messages on their way into the order: this member's, and on the leader those of all.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Backlog {
    /// Number of those that were not passed on yet.
    pub waiting: usize,
    /// Number of those that were, and are not delivered.
    pub under_way: usize,
    /// At least the size of those that wait.
    pub bytes: usize,
    /// Whether they go to the leader next, and not into the log.
    pub is_forwarded: bool,
}

/// Who leads, as far as a member knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Leadership {
    /// Rises with each election.
    pub term: u64,
    /// The leader that a majority follows.
    pub leader: Option<MemberId>,
}

/// An entry of the group log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Position {
    /// Its index.
    pub index: u64,
    /// Its term. With the index, it names the same entry on every member.
    pub term: u64,
}

/// Why a delivered message can't be read again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadError {
    /// The log has been cut after the entry with this index.
    NotInLog(u64),
    /// Any other error, as text.
    Other(String),
}

impl std::fmt::Display for ReadError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            ReadError::NotInLog(index) => write!(f, "entry {index} is not in the group log"),
            ReadError::Other(text) => f.write_str(text),
        }
    }
}

impl From<std::io::Error> for ReadError {
    fn from(error: std::io::Error) -> ReadError {
        ReadError::Other(error.to_string())
    }
}

/// How much of the log is kept for other servers. It is cut at the last checkpoint before that.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention {
    /// Bytes that are kept at most for members that lag.
    pub bytes: u64,
    /// Bytes that are kept even if nobody is known to need them: a base backup may join later.
    pub unasked_bytes: u64,
    /// The GID of a copy that is going to join, and the bytes that are kept at most for it.
    pub copy: Option<(Gid, u64)>,
    /// The GID after which only one server has the data. All that follows is kept.
    pub irreplaceable: Option<Gid>,
}

impl Retention {
    /// Keeps so many bytes for members, and half of them in any case.
    #[must_use]
    pub const fn of(bytes: u64) -> Retention {
        Retention {
            bytes,
            unasked_bytes: bytes / 2,
            copy: None,
            irreplaceable: None,
        }
    }
}

/// Bytes of entries, without checkpoints.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogSize {
    /// Those in the log.
    pub kept: u64,
    /// Those that it has ever had, from an arbitrary starting point.
    pub written: u64,
}

/// An engine for group communication.
pub trait Gcs {
    /// Queues a message for the total order, and returns its id with the next number of this
    /// incarnation. The engine sends an accepted message again until it is delivered, even if the
    /// leader or connections change.
    fn multicast(&mut self, payload: Chunks) -> Result<MessageId, Refused>;
    /// Asks for [`Event::ReadBarrier`] with this number. A later call replaces an earlier one.
    /// There is no answer while this member knows no leader.
    fn read_barrier(&mut self, number: u64);
    /// Shows `revise` each message that this member has taken as the leader since the
    /// last call. What it returns is ordered in that message's place, under the same id. A
    /// message may also be ordered without having been shown.
    fn revise(&mut self, revise: impl FnMut(MessageId, &Chunks) -> Option<Chunks>);

    /// The messages that are not delivered yet.
    fn backlog(&self) -> Backlog;
    /// How many answers and ends of writes must still come before this member can commit an entry.
    /// Fewer change nothing.
    fn answers_missing(&self) -> usize;
    /// Whether messages wait from now on, so that more of them share an entry of the log.
    fn hold(&mut self, holds: bool);
    /// Passes an input to the engine. [`Gcs::drain`] returns the effects.
    fn step(&mut self, input: Input);
    /// Appends outputs to `out`. Must be called again until there are none.
    fn drain(&mut self, out: &mut Vec<Output>);
    /// Stores the coordinator's state after exactly the deliveries up to `seq`. `gid` is the last
    /// GID of the state. A restart replays from a checkpoint, and a new member starts from one.
    /// Whoever needs the checkpoint also needs the log from the entry that it `refers_to`.
    fn checkpoint(&mut self, seq: u64, gid: Gid, state: Bytes, refers_to: Option<u64>);
    /// Reports which GIDs are durable in PostgreSQL's WAL: on this member, and on all members. A
    /// restart begins at the newest checkpoint at or below `own`.
    fn stable(&mut self, own: Gid, all: Gid);
    /// Sets how much of the log is kept for others.
    fn retain(&mut self, retention: Retention);
    /// How long the log is.
    fn log_size(&self) -> LogSize;
    /// Whether deliveries wait in the log from now on. That holds only while this member follows a
    /// leader, because one that leads or wants to lead needs them.
    fn pause(&mut self, pauses: bool);
    /// Asks the group to remove a member, for STOP REPLICATION or by an administrator.
    fn remove(&mut self, member: MemberId);
    /// If this member leads, lets one of these members lead instead, as soon as one is in step. To
    /// be repeated at each tick.
    fn hand_over(&mut self, to: &[MemberId]);
    /// Has the others reach this member at `address`, if they know another one. To be repeated at
    /// each tick until [`Event::View`] shows it. All members must be able to read this change.
    fn settle_at(&mut self, address: &str);
    /// This member goes on alone, because the majority is lost for good. It delivers its whole log,
    /// including messages of which it can't know whether a majority had them: one of them may have
    /// been acknowledged. It takes no part in the group any more.
    fn abandon(&mut self);
    /// The current membership.
    fn view(&self) -> &View;
    /// Whether this member is the leader, which does what only one member should do. While members
    /// fail or return, there may be no leader, or two for a moment.
    fn leads(&self) -> bool;
    /// Sets the collation libraries whose versions must be equal on a server that joins. At first
    /// these are both.
    fn require_collations(&mut self, used: egcs::kind::ByLibrary<bool>);
    /// The leader and its term.
    fn leadership(&self) -> Leadership;
    /// The last entry that was delivered, as long as all of those are committed.
    fn delivered(&self) -> Position;
}
