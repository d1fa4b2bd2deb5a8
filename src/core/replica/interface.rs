//! What goes into a replica, and what comes out.

use crate::changeset::fragment::FragmentsOf;
use crate::coordinator::{self, Outcome, RecoveryAction, Stats, WorkerTicket};
use crate::gcs::egcs::kind::ByLibrary;
use crate::gcs::side::Side;
use crate::gcs::{MemberInfo, View};
use crate::group_state::GroupState;
use crate::health::retention::Space as DiskSpace;
use crate::health::vitals::{Time, Vitals};
use crate::ids::{Gid, MemberId, MessageId};
use crate::locks::ahead::{Ahead, Grant};
use crate::locks::frame::Ticket;
use crate::locks::key::Space;
use crate::locks::request::{Answer, Question};
use crate::locks::survey::Findings;
use crate::shmem::cancels::{Cancels, Request};
use crate::shmem::control::Reports;
use crate::shmem::imsg::message::ToHelper;
use crate::shmem::stamps::{ReadCheck, Stamps};
use crate::writeset::read_set::Detail;
use bytes::Bytes;
use std::time::Duration;

/// The shared memory and the clocks of a replica's server. No method waits for long.
pub trait Server: crate::locks::server::Server {
    /// The clock by which all processes of the server measure their waits for disks.
    fn monotonic(&self) -> Time;
    /// Where the server's other processes read the state of the group.
    fn reports(&self) -> &Reports;
    /// Where they post cancel requests for sessions of other members.
    fn cancels(&self) -> &Cancels;
    /// Where its SERIALIZABLE readers stamp what they read.
    fn stamps(&self) -> Stamps<'_>;
}

/// An event for [`Replica::step`](super::Replica::step).
#[derive(Debug)]
pub enum Event {
    /// An event for the coordinator: of the engine, a worker, a helper or an administrator.
    Core(coordinator::Event),
    /// A session asks the lock manager.
    Question(Ticket, Question),
    /// A session asks for locks and values ahead of their use, and may name a relation whose home
    /// should come to this member.
    Ahead(Ticket, Ahead, Option<Space>),
    /// A SERIALIZABLE reader has found a note. The answer is an [`Effect::Verdict`], which comes
    /// only while the member is online.
    CheckRead(WorkerTicket, ReadCheck),
    /// Another member has sent a frame beside the total order.
    Frame(Side, MemberId, Bytes),
    /// A connection with this member has been opened. The engine has sent nothing over it yet.
    Connected(MemberId),
    /// An administrator wants this member to lead.
    SetLeader(MemberId),
}

impl From<coordinator::Event> for Event {
    fn from(event: coordinator::Event) -> Event {
        Event::Core(event)
    }
}

/// What a server knows of itself at a tick, and its settings.
#[derive(Clone, Copy, Default)]
pub struct Condition {
    /// Its part of what the member tells the others of its health.
    pub vitals: Vitals,
    /// The last GID that is in its flushed WAL.
    pub flushed: Gid,
    /// For how long its group log has waited for the disk.
    pub log_waits: Option<Duration>,
    /// The lag below which it keeps other voters, by slowing its own commits.
    pub lag_bound: Option<Duration>,
    /// `replication_join_timeout`.
    pub join_timeout: Option<Duration>,
    /// `replication_idle_transaction_log_size`.
    pub idle_log_bytes: Option<u64>,
    /// The room for its log, once that is known.
    pub space: Option<DiskSpace>,
    /// `replication_read_lease`; `None` for `auto`.
    pub wants_lease: Option<bool>,
    /// `replication_drain`.
    pub drains: bool,
    /// Whether homes stay where they are, however their relations are used.
    pub leaves_homes: bool,
}

/// What a replica is told every [`TICK_MS`](crate::gcs::TICK_MS).
pub struct Tick<'a> {
    /// The statistics of its own coordinator, which the caller has needed, too.
    pub stats: &'a Stats,
    /// Whether there is a connection with a member.
    pub connected: &'a dyn Fn(MemberId) -> bool,
    /// The members whose hosts don't answer.
    pub unreachable: &'a [MemberId],
    /// Whether its connections have lost packets since the last tick.
    pub has_lost_packets: bool,
    /// Whether it has a connection with a member of the
    /// [previous release](crate::release::PREVIOUS).
    pub meets_previous_release: bool,
    /// The condition of its server.
    pub condition: Condition,
}

/// How the server wants an incarnation to end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stop {
    /// The server shuts down. The member first gives up its locks, and then its lead.
    Shutdown,
    /// Another incarnation follows. The member first gives up its lead.
    Restart,
    /// The server can't serve another turn.
    AtOnce,
}

/// Which of the work that only one member does is this member's, while it is online.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Placement {
    /// The workers of subscriptions.
    pub subscriptions: bool,
    /// The workers in `replication_singleton_workers`.
    pub singletons: bool,
}

/// The level of a message in the server's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Severity {
    /// PostgreSQL's LOG.
    Log,
    /// PostgreSQL's WARNING.
    Warning,
}

/// What the event loop or the server must do for a replica.
#[derive(Debug)]
pub enum Effect {
    /// Sends a frame to a member, beside the total order.
    Send(MemberId, Bytes),
    /// Reads a delivered payload from the log again; see [`coordinator::GcsCommand::Read`].
    Read {
        /// Position of the delivery.
        seq: u64,
        /// Index of its log entry.
        index: u64,
        /// Id of the message in the entry.
        id: MessageId,
    },
    /// Answers a worker.
    Verdict {
        /// Process slot of the worker.
        worker: u32,
        /// Ticket of its multicast or wait.
        ticket: u64,
        /// The result.
        outcome: Outcome,
    },
    /// Answers an [`Event::Question`].
    Answer(Ticket, Answer),
    /// Answers an [`Event::Ahead`].
    Grant(Ticket, Grant),
    /// Answers a question that was put to all members.
    Findings(Ticket, Findings),
    /// Wakes the process in this slot, because something that it reads in shared memory has
    /// changed.
    Wake(u32),
    /// Sends a message to the helper with this number.
    ToHelper(u32, ToHelper<Bytes>),
    /// See [`coordinator::Effect::MoveHelper`].
    MoveHelper {
        /// Number of the helper.
        helper: u32,
        /// Number of the database; 0 if the helper is not to start again.
        database: u32,
    },
    /// Starts a process for the job slot with this number. The lock manager asks again if none
    /// comes.
    StartMaintenanceWorker(usize),
    /// Cancels the query of a process, or ends its session.
    Signal {
        /// That process.
        pid: i32,
        /// Whether the session ends.
        terminates: bool,
    },
    /// Serves a client's cancel request that has reached another member.
    Cancel(Request),
    /// Aborts this transaction if it is idle, because it keeps too much of the log.
    AbortIdle(FragmentsOf),
    /// See [`coordinator::Effect::Late`].
    Late(WorkerTicket),
    /// See [`coordinator::Effect::DroppedForRoom`].
    DroppedForRoom(FragmentsOf),
    /// See [`coordinator::Effect::HasColumnVersions`].
    HasColumnVersions(u64),
    /// A SERIALIZABLE transaction has searched this relation; see
    /// [`coordinator::Effect::Searched`].
    Searched(u32, Detail),
    /// See [`coordinator::Effect::CatalogsChange`].
    CatalogsChange(Gid, bool),
    /// The group's state on this server has changed. The placement holds from the same moment.
    State(GroupState, Placement),
    /// The placement may have changed.
    Placement(Placement),
    /// The membership has changed.
    View(View),
    /// Stores where the other members are, in case this one loses its log.
    Remember(Vec<MemberInfo>),
    /// For each collation library, whether the members have different versions of it.
    Collations(ByLibrary<bool>),
    /// A message of a hot swap was delivered: its position, its sender and its content.
    Swap(u64, MemberId, Bytes),
    /// A member has sent a frame that belongs to a copy of the data.
    Transfer(MemberId, Bytes),
    /// Writes a message into the server's log.
    Log(Severity, String),
    /// This member's disks have stopped taking writes, or take them again.
    Stalled(bool),
    /// This member can't keep up with the others, or can again.
    Lagging(bool),
    /// See [`coordinator::Effect::StoppedApplying`].
    StoppedApplying(String),
    /// No member has reached this server in time, so the incarnation must end with this error.
    GiveUp(String),
    /// See [`coordinator::Effect::Fail`].
    Fail(String, RecoveryAction),
}
