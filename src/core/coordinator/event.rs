//! The interface of the coordinator's core: events, effects and statistics.

use super::message::Capabilities;
use crate::certifier::open_transactions::OpenStats;
use crate::certifier::parameters::GroupParameters;
use crate::certifier::pins::Refusal;
use crate::certifier::reports::Role;
use crate::changeset::LockMode;
use crate::changeset::fragment::FragmentsOf;
use crate::gcs::{self, Chunks, MemberInfo, Refused, View};
use crate::group_state::GroupState;
use crate::ids::{Gid, GroupId, Incarnation, MemberId, MessageId};
use crate::locks::directory::{Claim, Directory, Order};
use crate::locks::key::{Owner, Space};
use crate::shmem::imsg::message::ToHelper;
use crate::writeset::footprint::{Access, Footprint};
use crate::writeset::read_set::Detail;
use bytes::Bytes;

/// Configuration of a core. It doesn't change while the core exists.
#[derive(Clone, Debug)]
pub struct Config {
    /// Number of this member.
    pub me: MemberId,
    /// This member's incarnation. It must be durable before the member sends anything.
    pub incarnation: Incarnation,
    /// Id of the group.
    pub group: GroupId,
    /// Last GID of this copy's data after WAL redo. All transactions up to it are committed here.
    pub recovered: Gid,
    /// Number of ordinary helpers, at least 1. Their numbers begin at 1. One more helper, number 0,
    /// commits only the next GID.
    pub helpers: u32,
    /// Number of helpers for further databases. They follow the others, and so does one more that
    /// commits only the next GID.
    pub pool: u32,
    /// True for a new member, which opens when it becomes a voter. False for a member that
    /// restarts.
    pub joining: bool,
    /// Capabilities of this member.
    pub capabilities: Capabilities,
    /// The [level](crate::release) of the group, as this server has stored it.
    pub level: u8,
    /// The minor release of this server's PostgreSQL.
    pub minor: u8,
    /// Parameters of the group and of this member.
    pub parameters: GroupParameters,
}

/// Why a helper failed to apply a changeset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// Memory, a lock table or a disk was full. The changeset is tried again until it succeeds.
    Lack,
    /// Another attempt may succeed. The number of attempts is limited.
    Error,
    /// No other attempt can succeed.
    Fatal,
}

/// What lets a member that has failed take part again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecoveryAction {
    /// The cause may pass, so the member can try again by itself.
    Time,
    /// An administrator must look at it, and restart the server.
    Restart,
    /// Its data may be wrong. It needs a new copy.
    Resync,
    /// Its data is right, but it has forgotten votes or entries. It must join under a new number.
    Rejoin,
}

/// An event for [`super::Coordinator::step`].
#[derive(Debug)]
pub enum Event {
    /// The next event of the group communication engine.
    Gcs(gcs::Event),
    /// The answer to [`GcsCommand::Multicast`]. It comes before any other event.
    Sent {
        /// Token of the command.
        token: u64,
        /// Result of [`gcs::Gcs::multicast`].
        result: Result<MessageId, Refused>,
    },
    /// A worker multicasts its changeset, or a changeset that no transaction of its own commits.
    Multicast {
        /// Process slot of the worker.
        worker: u32,
        /// Number of the multicast. A slot never uses a number twice.
        ticket: u64,
        /// The complete changeset.
        changeset: Chunks,
        /// What it says about its locks, if it belongs to a transaction.
        claim: Option<Claim>,
        /// Whether an [enclosure](super::message::enclosure) precedes the changeset.
        encloses: bool,
    },
    /// A worker sends a fragment ahead of its changeset. The answer is [`Outcome::Fragment`]. All
    /// fragments come before [`Event::Multicast`].
    Fragment {
        /// Process slot of the worker.
        worker: u32,
        /// Number of the multicast that follows.
        ticket: u64,
        /// Number of its database.
        database: u32,
        /// The fragment.
        fragment: Chunks,
    },
    /// A worker has sent fragments, and no changeset follows.
    DropFragments {
        /// Process slot of the worker.
        worker: u32,
        /// Ticket of the fragments.
        ticket: u64,
    },
    /// A worker has rolled back or exited between [`Event::Multicast`] and its commit. If the
    /// changeset passes, a helper commits it.
    ///
    /// A current [`Event::Progress`] must come first, because the worker may still have committed.
    Abandon {
        /// Process slot of the worker.
        worker: u32,
        /// Ticket of the multicast.
        ticket: u64,
    },
    /// A reader waits until everything that the group has acknowledged is visible here. The answer
    /// is [`Outcome::BarrierReached`] or [`Outcome::NotPrimary`].
    ReadBarrier {
        /// Process slot of the reader.
        worker: u32,
        /// Number of the wait; no multicast has the same.
        ticket: u64,
    },
    /// A session waits until all earlier messages of this member are ordered. The answer is that of
    /// [`Event::ReadBarrier`].
    OrderBarrier {
        /// Process slot of the session.
        worker: u32,
        /// Number of the wait; no multicast has the same.
        ticket: u64,
    },
    /// A session asks for versions of columns. The answer is [`Outcome::ColumnVersions`] or
    /// [`Outcome::NotPrimary`].
    ColumnVersions {
        /// Process slot of the session.
        worker: u32,
        /// Number of the wait; no multicast has the same.
        ticket: u64,
        /// They must be higher than this one.
        highest: u64,
    },
    /// A writer waits until its commit is visible on all members. The answer is
    /// [`Outcome::BarrierReached`], or [`Outcome::NotPrimary`] if this member fails or leaves.
    AwaitVisibleEverywhere {
        /// Process slot of the writer.
        worker: u32,
        /// Number of the wait; no multicast has the same.
        ticket: u64,
        /// GID of the commit.
        gid: Gid,
    },
    /// A session asks for a prepared transaction that holds a key. The answer is
    /// [`Outcome::Conflict`] with its GID, or [`Outcome::BarrierReached`] with the last GID.
    NextHolder {
        /// Process slot of the session.
        worker: u32,
        /// Number of the wait; no multicast has the same.
        ticket: u64,
        /// The key, and the mode in which the session wants it.
        key: (u64, LockMode),
        /// Only transactions with a higher GID count.
        after: Gid,
    },
    /// This member's answer to [`Notice::Opened`].
    Answer {
        /// The question.
        question: u64,
        /// The relation by which the writer fails, if it does.
        objection: Option<u32>,
    },
    /// A helper has started and is free.
    HelperReady {
        /// Number of the helper, from 0 to [`Config::helpers`].
        helper: u32,
    },
    /// A helper asks for a fragment of the changeset that it applies. The answer is
    /// [`ToHelper::Fragment`].
    FragmentWanted {
        /// Number of the helper.
        helper: u32,
        /// GID of the changeset.
        gid: Gid,
        /// Index of the fragment among those that count, from 0.
        nth: u32,
    },
    /// A helper asks for a fragment of the transaction that it streams. The answer is
    /// [`ToHelper::StreamFragment`], as soon as the fragment is ordered.
    StreamFragmentRequest {
        /// Number of the helper.
        helper: u32,
        /// Position of the transaction's first fragment.
        first: u64,
        /// Index of the fragment among those that count, from 0.
        nth: u32,
    },
    /// A helper can't continue to stream its transaction now, or not before its turn. The origin
    /// must not wait for it.
    StreamBlocked {
        /// Number of the helper.
        helper: u32,
        /// Position of the transaction's first fragment.
        first: u64,
    },
    /// A helper has rolled back the transaction that it streamed.
    StreamEnded {
        /// Number of the helper.
        helper: u32,
        /// Position of the transaction's first fragment.
        first: u64,
    },
    /// A helper has committed a changeset, which is now visible.
    HelperApplied {
        /// Number of the helper.
        helper: u32,
        /// GID of the changeset.
        gid: Gid,
    },
    /// A helper waits long for a lock, and has dropped the changesets that were behind.
    HelperBlocked {
        /// Number of the helper.
        helper: u32,
        /// GID of the changeset that it applies.
        gid: Gid,
        /// The first and the last GID that it has dropped, with all that it had between them.
        dropped: Option<(Gid, Gid)>,
    },
    /// A helper has failed to apply a changeset and has rolled it back.
    HelperFailed {
        /// Number of the helper.
        helper: u32,
        /// GID of the changeset.
        gid: Gid,
        /// Whether another attempt is useful.
        failure: Failure,
        /// Reason for the log and the statistics view.
        reason: String,
    },
    /// A helper process has ended. A current [`Event::Progress`] must come first.
    HelperGone {
        /// Number of the helper.
        helper: u32,
    },
    /// New positions of this member. None of them ever falls.
    Progress {
        /// All GIDs up to this one are visible here.
        last_committed: Gid,
        /// All GIDs up to this one are in flushed WAL.
        flushed: Gid,
        /// The lower of `last_committed` and the lowest `lock_gid` of an active transaction. The
        /// caller must read them in this order.
        horizon: Gid,
    },
    /// The result of [`GcsCommand::Read`].
    LogRead {
        /// Position of the delivery.
        seq: u64,
        /// The payload as it was delivered, or the error.
        payload: Result<Bytes, gcs::ReadError>,
    },
    /// [`gcs::TICK_MS`] has passed.
    Tick,
    /// Comes once a tick. True if this member leads, and has no connection with a member of the
    /// [previous release](crate::release::PREVIOUS).
    LeadsOwnRelease(bool),
    /// This failed member claims the turn to resync, or gives it back; see
    /// [`crate::moving::resync`].
    ClaimResync(bool),
    /// This member can't keep up with the others, or can again.
    Lagging(bool),
    /// This member has no room for the log that the transaction keeps whose first fragment has this
    /// position.
    NoRoomFor(u64),
    /// The majority is lost for good, and this server goes on alone.
    AbandonGroup,
    /// An administrator removes another member, which is not running.
    RemoveMember(MemberId),
    /// A message of a hot swap for all members. It is dropped unless this member is online or
    /// passive.
    Swap(Bytes),
    /// An order of the lock manager. It is dropped unless this member is online.
    Locks(Order),
    /// The member leaves the group. The core refuses new multicasts and waits for those in flight.
    StopGroup,
}

/// An action for the event loop. Effects must be carried out in order.
#[derive(Debug)]
pub enum Effect {
    /// A command for the engine.
    Gcs(GcsCommand),
    /// The answer to a worker.
    Verdict {
        /// Process slot of the worker.
        worker: u32,
        /// Ticket of the multicast or wait.
        ticket: u64,
        /// The result.
        outcome: Outcome,
    },
    /// A message to a helper: work for a free helper, more small changesets for a busy one, or a
    /// fragment that it asked for.
    ToHelper {
        /// Number of the helper, from 0.
        helper: u32,
        /// The message, with the bytes of its changeset or fragment.
        message: ToHelper<Bytes>,
    },
    /// A helper of the pool must end if it runs, and then start in another database.
    MoveHelper {
        /// Number of the helper.
        helper: u32,
        /// Number of the database; 0 if it is not to start again.
        database: u32,
    },
    /// A SERIALIZABLE transaction has searched a relation by parts of an index. If writers on this
    /// member name their new entries in that detail, they don't conflict with such searches.
    Searched {
        /// OID of the relation.
        relation: u32,
        /// The detail in which writers should name their entries.
        detail: Detail,
    },
    /// Something has happened that concerns late writers.
    Notice(Notice),
    /// The multicast of this process slot and ticket has opened a question.
    Late((u32, u64)),
    /// The group's state on this server has changed.
    SetState(GroupState),
    /// The membership has changed.
    SetView(View),
    /// A message of a hot swap was delivered: its position, its sender and its content.
    Swap(u64, MemberId, Bytes),
    /// A changeset may change catalogs.
    CatalogsChange {
        /// Its GID.
        gid: Gid,
        /// Whether it changes what a login reads, such as a role.
        logins: bool,
    },
    /// The group has dropped these fragments of this member, because a member had no room for them.
    /// This comes before any answer that says so.
    DroppedForRoom(FragmentsOf),
    /// Columns get versions, and the group has handed them out up to this one.
    HasColumnVersions(u64),
    /// The directory of locks has changed, after this GID.
    Directory(Box<Directory>, Gid),
    /// A changeset has passed.
    Passed {
        /// Its GID.
        gid: Gid,
        /// Its member.
        origin: MemberId,
        /// What it says about its locks.
        claim: Option<Claim>,
    },
    /// A session has got its id, and asks for a value of this sequence next.
    WillDraw(Owner, Space),
    /// A message that has enclosed locks was delivered. If its changeset has passed,
    /// [`Effect::Passed`] has come before.
    Enclosed {
        /// The message.
        id: MessageId,
        /// Whether it has.
        has_passed: bool,
    },
    /// This member can't apply a changeset, for this reason. It goes on voting, but its state is
    /// [`GroupState::Failed`]. Its helpers and the sessions of its database must end.
    StoppedApplying(String),
    /// This member can't continue and accepts no more writes. The text is the reason, for
    /// administrators. The state is [`GroupState::Failed`], and the core ignores all later events
    /// except for refusing requests.
    Fail(String, RecoveryAction),
}

/// What the total order says about late writers (`certifier/README.md`). Readers must be able to
/// know of it before any later GID is visible.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Notice {
    /// A checkpoint at this GID has replaced the state. Its open questions follow.
    Restored(Gid),
    /// Other members are asked from here on.
    Roster {
        /// Whether late writers can pass at all.
        is_on: bool,
        /// Whether this incarnation is among those members.
        is_asked: bool,
        /// The last GID so far.
        last_gid: Gid,
    },
    /// The transaction with this GID has used these keys; `None` stands for all.
    Used(Gid, Option<Vec<Access>>),
    /// A changeset is late.
    Opened {
        /// The question about it.
        question: u64,
        /// What it has done.
        footprint: Footprint,
        /// Whether [`Event::Answer`] must follow.
        is_asked: bool,
    },
    /// The writer of this question has passed with a GID, or has failed.
    Closed(u64, Option<Gid>),
}

impl Effect {
    /// The answer to a worker's request.
    pub(super) fn verdict((worker, ticket): (u32, u64), outcome: Outcome) -> Effect {
        Effect::Verdict {
            worker,
            ticket,
            outcome,
        }
    }
}

/// A command for the engine.
#[derive(Clone, Debug)]
pub enum GcsCommand {
    /// Calls [`gcs::Gcs::multicast`]. The answer is [`Event::Sent`], before any other event.
    Multicast {
        /// Number of the command. The answer repeats it.
        token: u64,
        /// The message.
        payload: Chunks,
    },
    /// Calls [`gcs::Gcs::read_barrier`].
    ReadBarrier(u64),
    /// Calls [`gcs::Gcs::checkpoint`].
    Checkpoint {
        /// Position of the last delivery that the state contains. It is the last one in its log
        /// entry.
        seq: u64,
        /// Last GID of the state.
        gid: Gid,
        /// The encoded state.
        state: Bytes,
        /// Index of the oldest log entry that the state refers to.
        refers_to: Option<u64>,
    },
    /// Calls [`gcs::Gcs::stable`].
    Stable {
        /// Last GID in the flushed WAL of this member.
        own: Gid,
        /// Last GID in the flushed WAL of all members.
        all: Gid,
    },
    /// Calls [`gcs::Gcs::abandon`].
    Abandon,
    /// Calls [`gcs::Gcs::remove`].
    Remove(MemberId),
    /// Calls [`gcs::Gcs::hand_over`].
    HandOver(Vec<MemberId>),
    /// Reads a delivered payload again from the log. The answer is [`Event::LogRead`].
    Read {
        /// Position of the delivery.
        seq: u64,
        /// Index of its log entry.
        index: u64,
        /// Id of the message in the entry.
        id: MessageId,
    },
}

/// Result of a multicast or a wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The transaction passed certification and commits at its turn.
    Pass {
        /// GID of the transaction.
        gid: Gid,
        /// Time of its commit.
        time: i64,
    },
    /// The transaction conflicts with one that was ordered before it (40001).
    Conflict {
        /// Relation of the conflicting key, for the DETAIL.
        relation: u32,
        /// GID of the other transaction.
        gid: Gid,
        /// Member on which the other transaction ran.
        origin: MemberId,
    },
    /// Another member has a lock that the changeset has enclosed (40001).
    Locked {
        /// The relation of that lock, for the DETAIL.
        relation: u32,
    },
    /// The changeset was skipped, because the leader has not granted the locks that it has
    /// enclosed. The worker may ask for them, and send it again.
    AskFirst,
    /// The transaction is a late writer, and has a second conflict (40001).
    Dependent {
        /// Relation of that conflict; 0 if one could only not be ruled out.
        relation: u32,
    },
    /// The transaction had to be compared with keys that the certifier has dropped (40001).
    BelowFloor,
    /// The member has lost its fencing token, and so the locks of the transaction (40001).
    Fenced,
    /// The changeset does not agree with the prepared transactions.
    Refused(Refusal),
    /// The result for one fragment. It may come after the worker has multicast the changeset.
    Fragment {
        /// True if the fragment is ordered and waits for its changeset. Otherwise it was not sent,
        /// or the group did not keep it. If it counts, the changeset will fail.
        kept: bool,
    },
    /// The group did not keep the fragments of the transaction (40001).
    FragmentsLost,
    /// Nothing was sent, because the majority is missing for longer than an election takes, or the
    /// group is not open here. It may be starting or leaving.
    NotPrimary,
    /// Nothing was sent, because the message is too large for the engine.
    TooBig,
    /// Nothing was sent, because the changeset can't be decoded or names another origin.
    Malformed,
    /// Nothing was sent, because the worker gave up before.
    Withdrawn,
    /// A helper has committed the transaction in place of its worker.
    Replayed {
        /// GID of the transaction.
        gid: Gid,
    },
    /// The wait is over. For a changeset without a transaction of its own, a helper commits it.
    BarrierReached {
        /// Highest GID that any acknowledged transaction can have, or the GID that all members
        /// show, or the GID of the changeset.
        gid: Gid,
    },
    /// The session has got a range of versions for columns.
    ColumnVersions {
        /// The first of them.
        first: u64,
    },
    /// The message was sent, but this member failed or left and will not learn the verdict (PR003).
    Unknown,
}

/// Statistics for `pg_stat_replication_group`; see [`super::Coordinator::stats`].
#[derive(Clone, Debug, Default)]
pub struct Stats {
    /// State of the group on this server.
    pub state: GroupState,
    /// Reason if the state is [`GroupState::Failed`].
    pub failure: Option<String>,
    /// Set if this member is passive.
    pub passive: Option<PassiveStats>,
    /// Last GID of the order that was delivered here.
    pub last_ordered: Gid,
    /// Its time, as a `TimestampTz`; 0 if it has none.
    pub last_commit_time: i64,
    /// Number of the messages of the order that were delivered here.
    pub delivered: u64,
    /// Number of changesets in the queue and in helpers.
    pub apply_queue: usize,
    /// Bytes of the changesets that wait in memory.
    pub apply_queue_bytes: usize,
    /// Number of own multicasts without a verdict.
    pub in_flight: usize,
    /// Number of own changesets that passed certification.
    pub passed: u64,
    /// Number of own changesets that failed certification.
    pub certification_failures: u64,
    /// How often transactions of all members have met.
    pub contention: Contention,
    /// Number of changesets of other members that helpers have committed.
    pub applied: u64,
    /// Number of own changesets that helpers have committed in place of their workers.
    pub replays: u64,
    /// Transactions of all members whose fragments wait for their changeset.
    pub open_transactions: Vec<OpenStats>,
    /// Number of failures of helpers, including those with a later success.
    pub helper_errors: u64,
    /// The [level](crate::release) of the group.
    pub level: u8,
    /// What an administrator must do about an upgrade, so that this member opens.
    pub upgrade_step: Option<&'static str>,
    /// Capabilities that all members have.
    pub common: Capabilities,
    /// One row for each member, sorted by number.
    pub members: Vec<MemberStats>,
}

/// State of a member that votes and applies nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PassiveStats {
    /// The GID that a new copy must have.
    pub needs: Gid,
    /// Whether its log may still reach back to its data, so that it can try again.
    pub has_log: bool,
    /// Whether its current claim of the turn is in the total order.
    pub is_claim_ordered: bool,
}

/// Counts of the changesets of all members.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Contention {
    /// Those that have got a verdict.
    pub certified: u64,
    /// Those that have failed, or depend on a transaction that was committed while theirs ran.
    pub contended: u64,
}

/// Statistics for `pg_stat_replication_members`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberStats {
    /// Number, address and role of the member.
    pub info: MemberInfo,
    /// Whether it applies changesets.
    pub role: Role,
    /// The minor release of PostgreSQL that it has last announced; 0 if none.
    pub minor: u8,
    /// Last GID that is visible there, as last reported.
    pub last_committed: Gid,
    /// Last GID in its flushed WAL, as last reported.
    pub flushed: Gid,
    /// Lowest GID that its transactions can still be compared with, as last reported. The certifier
    /// keeps all keys above it.
    pub horizon: Gid,
}

impl Failure {
    /// Another attempt can't help if data is damaged. A lack of resources (class 53) passes.
    #[must_use]
    pub fn of(sqlstate: &str) -> Failure {
        match sqlstate {
            "XX001" | "XX002" => Failure::Fatal,
            lack if lack.starts_with("53") => Failure::Lack,
            _ => Failure::Error,
        }
    }
}
