//! One member's engine: Raft, the queues around it, and the interface to the coordinator.
//!
//! Inputs only change the state. [`Gcs::drain`] then lets Raft and the queues produce the outputs.
//! So inputs that arrive together lead to one log entry and one write.

use super::Config;
use super::barrier::Barrier;
use super::kind::ByLibrary;
use super::log::{Checkpoint, HardState, Record};
use super::order::Order;
use super::outbox::{Outbox, Proposals};
use super::quorum::Quorum;
use super::reader::LogReader;
use super::recover::{CheckpointMark, Recovered};
use super::store::Store;
use super::wire::{self, Assembly, Frame};
use crate::gcs::{
    Backlog, Chunks, Event, Gcs, Input, Leadership, LogSize, MemberInfo, Output, Position, Refused,
    Retention, View,
};
use crate::ids::{Gid, MemberId, MessageId};
use crate::limits::{
    CHANGESET_BYTES_MAX, ELECTION_TICKS, FRAME_PART_BYTES, HEARTBEAT_TICKS, LOG_RECORD_BYTES_MAX,
    PIPELINE_ENTRIES_MAX,
};
use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};
use raft::{RawNode, StateRole};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Ticks between attempts for requests that may get lost.
pub(super) const RETRY_TICKS: usize = 5;
/// Maximum size of the entries in one Raft message.
const APPEND_BYTES_MAX: u64 = FRAME_PART_BYTES as u64;
/// Maximum number of Raft messages in flight to one member.
const APPENDS_MAX: usize = 2 * PIPELINE_ENTRIES_MAX;
/// Maximum size of the entries that are delivered together.
const DELIVER_BYTES_MAX: u64 = 64 << 10;

/// Reason why a member can't start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data is older than the oldest checkpoint of the log.
    #[error("the data has GIDs up to {recovered}, the group log begins at GID {oldest}")]
    TooOld {
        /// Last GID of the data.
        recovered: Gid,
        /// GID of the oldest checkpoint.
        oldest: Gid,
    },
    /// The checkpoint to start from can't be read.
    #[error("cannot read a checkpoint: {0}")]
    Io(std::io::Error),
    /// Raft refuses to start.
    #[error("cannot start Raft: {0}")]
    Raft(raft::Error),
}

/// State of the engine. It works only while `Running`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Life {
    Running,
    Removed,
    Failed,
}

/// Work that continues when an append is durable.
pub(super) struct Waiting {
    pub ticket: u64,
    /// Number of Raft's `Ready`, 0 for none.
    pub ready: u64,
    /// Messages to send when the append is durable.
    pub messages: Vec<Message>,
    pub then: AfterAppend,
}

/// What else to do when an append is durable.
pub(super) enum AfterAppend {
    Nothing,
    /// The checkpoint, whose state has so many bytes, can be used.
    Mark(CheckpointMark, usize),
    /// The coordinator restarts from another member's checkpoint.
    Restore(Box<Checkpoint>, CheckpointMark),
}

/// State of a connection to another member.
#[derive(Default)]
pub(super) struct Peer {
    pub up: bool,
    /// Whether its host has not answered since the last tick.
    pub is_unreachable: bool,
    pub assembly: Assembly,
    /// Ticks since a snapshot was sent to it.
    pub snapshot_ticks: usize,
    /// Whether it was told of a gap, or of its removal, since the last tick.
    pub told: bool,
    /// Ticks since it was removed from the group.
    pub gone_ticks: usize,
    /// Whether it wants no vote. It says so before anything else on a connection.
    pub abstains: bool,
    /// Whether its release knows [`Frame::Stored`]. It says so at the beginning of a connection.
    pub counts_stored: bool,
}

/// One member's engine.
pub struct Node {
    pub(super) config: Config,
    pub(super) raft: RawNode<Store>,
    pub(super) life: Life,
    pub(super) out: Vec<Output>,
    pub(super) order: Order,
    pub(super) view: View,
    pub(super) outbox: Outbox,
    pub(super) proposals: Proposals,
    pub(super) quorum: Quorum,
    /// See [`Gcs::hold`].
    pub(super) holds: bool,
    /// See [`Gcs::pause`].
    pub(super) pauses: bool,
    pub(super) retention: Retention,
    /// The arguments of the last [`Gcs::stable`].
    pub(super) stable: Option<(Gid, Gid)>,
    /// Members, and other servers that are connected. The next tick drops the rest.
    pub(super) peers: BTreeMap<MemberId, Peer>,
    /// Requests to join that arrived here, by connection, with their age in ticks.
    pub(super) joins: BTreeMap<u64, (Bytes, usize)>,
    /// Members to be removed, as requested here or by another member.
    pub(super) removals: BTreeSet<MemberId>,
    pub(super) waiting: VecDeque<Waiting>,
    pub(super) ticket: u64,
    pub(super) durable: u64,
    /// Raft's newest hard state. The next field has the one in the log.
    pub(super) hard_state: HardState,
    pub(super) hard_state_logged: HardState,
    /// Ticket of the append that makes the current term and vote durable.
    pub(super) term_ticket: u64,
    /// Messages of a leader whose term is not durable yet.
    pub(super) held: Vec<Message>,
    /// Bytes of the entries in the log. Other members never need its other records.
    pub(super) log_bytes: u64,
    /// Commit index that the followers were told. Used by the leader.
    pub(super) announced: u64,
    /// Term and leader to which own messages were last sent.
    pub(super) sent_to: (u64, u64),
    /// Term whose leader was told, since the last tick, that this member has the log up to this
    /// index.
    pub(super) acknowledged: (u64, u64),
    pub(super) frames: u32,
    pub(super) primary: bool,
    pub(super) catching_up: CatchUp,
    pub(super) barrier: Option<Barrier>,
    /// Whether this member goes on alone.
    pub(super) abandons: bool,
    /// Whether this member wants no vote.
    pub(super) abstains: bool,
    /// See [`Gcs::require_collations`].
    pub(super) collations: ByLibrary<bool>,
    /// Ticks since the start.
    pub(super) ticks: usize,
    /// Ticks since the last message of the leader.
    pub(super) silence: usize,
    /// Ticks since the last delivery of an own message.
    pub(super) stalled: usize,
    /// Tick from which the leadership may be handed over again.
    pub(super) next_transfer: usize,
    pub(super) rng: u64,
    /// Term and role for which the election timeout was drawn.
    pub(super) timeout_for: (u64, StateRole),
    pub(super) timeout: usize,
}

/// Progress towards [`Event::CaughtUp`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CatchUp {
    /// The group's commit index is not known yet. The tick at which it was last requested.
    Asking(Option<usize>),
    /// The member has caught up when it has delivered this index.
    Until(u64),
    Done,
}

impl Node {
    /// Starts a member from its log. If the log has a checkpoint, [`Event::Restore`] and
    /// [`Event::View`] are the first events. The log of a member that has just joined has none; the
    /// leader sends one.
    pub fn new(
        config: Config,
        recovered: Recovered,
        reader: Box<dyn LogReader>,
    ) -> Result<Self, StartError> {
        let start = recovered
            .marks
            .iter()
            .rev()
            .find(|m| m.gid <= config.recovered);
        let checkpoint = match (start, recovered.marks.first()) {
            (Some(mark), _) => reader.checkpoint(*mark).map_err(StartError::Io)?,
            (None, Some(oldest)) => {
                return Err(StartError::TooOld {
                    recovered: config.recovered,
                    oldest: oldest.gid,
                });
            }
            (None, None) => Checkpoint {
                next_member: 1,
                ..Checkpoint::default()
            },
        };
        let raft_config = raft::Config {
            id: u64::from(config.me.0),
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied: checkpoint.index,
            max_size_per_msg: APPEND_BYTES_MAX,
            max_inflight_msgs: APPENDS_MAX,
            check_quorum: true,
            pre_vote: true,
            batch_append: true,
            skip_bcast_commit: true,
            // With any limit, Raft counts these bytes.
            max_uncommitted_size: raft::NO_LIMIT - 1,
            max_committed_size_per_ready: DELIVER_BYTES_MAX,
            ..raft::Config::default()
        };
        let hard_state = recovered.hard_state;
        let log_bytes = recovered.log_bytes;
        let store = Store::new(reader, recovered, &checkpoint);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raft = RawNode::new(&raft_config, store, &logger).map_err(StartError::Raft)?;
        let rng = config.seed
            ^ (u64::from(config.me.0) << 32)
            ^ u64::from(config.incarnation.0).rotate_left(48);
        let mut node = Self {
            order: Order::new(&checkpoint),
            quorum: Quorum::new(raft.raft.raft_log.last_index()),
            view: View::default(),
            raft,
            life: Life::Running,
            out: Vec::new(),
            outbox: Outbox::default(),
            proposals: Proposals::default(),
            holds: false,
            pauses: false,
            retention: Retention::of(config.keep_bytes),
            stable: None,
            peers: BTreeMap::new(),
            joins: BTreeMap::new(),
            removals: BTreeSet::new(),
            waiting: VecDeque::new(),
            ticket: 0,
            durable: 0,
            hard_state,
            hard_state_logged: hard_state,
            term_ticket: 0,
            held: Vec::new(),
            log_bytes,
            announced: 0,
            sent_to: (0, 0),
            acknowledged: (0, 0),
            frames: 0,
            primary: false,
            catching_up: CatchUp::Asking(None),
            barrier: None,
            abandons: false,
            abstains: false,
            collations: [true; 2],
            ticks: 0,
            silence: ELECTION_TICKS,
            stalled: 0,
            next_transfer: 0,
            rng,
            timeout_for: (u64::MAX, StateRole::Follower),
            timeout: ELECTION_TICKS,
            config,
        };
        if checkpoint.index > 0 {
            node.restored(checkpoint);
        }
        // A lone voter need not wait for others.
        let r = &node.raft.raft;
        if r.promotable() && r.prs().conf().voters().ids().len() == 1 && node.may_campaign() {
            node.raft.campaign().map_err(StartError::Raft)?;
        }
        Ok(node)
    }

    /// Makes this a member without a vote. Must be called before the first input.
    pub fn abstain(&mut self) {
        self.abstains = true;
    }

    /// Tells that an earlier incarnation has delivered this entry. The log alone may not show that
    /// it is committed.
    pub fn recall(&mut self, delivered: Position) {
        let log = &mut self.raft.raft.raft_log;
        if delivered.term != 0 && log.match_term(delivered.index, delivered.term) {
            log.commit_to(delivered.index);
        }
    }

    /// Restarts the coordinator's state from this checkpoint. `order` is at the same position.
    pub(super) fn restored(&mut self, checkpoint: Checkpoint) {
        self.emit(Event::Restore {
            seq: checkpoint.seq,
            gid: checkpoint.gid,
            state: checkpoint.state,
        });
        self.membership_changed();
    }

    pub(super) fn membership_changed(&mut self) {
        self.view = self.order.view();
        let members = self.order.members().clone();
        self.raft.mut_store().set_members(members);
        self.emit(Event::View(self.view.clone()));
    }

    pub(super) fn emit(&mut self, event: Event) {
        self.out.push(Output::Event(event));
    }

    pub(super) fn fail(&mut self, why: impl Into<String>) {
        self.end_life(Life::Failed, Event::Fatal(why.into()));
    }

    pub(super) fn lose_log(&mut self, why: String) {
        self.end_life(Life::Failed, Event::LostLog(why));
    }

    pub(super) fn removed(&mut self) {
        self.end_life(Life::Removed, Event::Removed);
    }

    fn end_life(&mut self, life: Life, event: Event) {
        if self.life == Life::Running {
            self.life = life;
            self.emit(event);
        }
    }

    pub(super) fn is_leader(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    /// The leader, if it is known and not this member.
    pub(super) fn other_leader(&self) -> Option<MemberId> {
        let id = u16::try_from(self.raft.raft.leader_id).ok()?;
        (id != 0 && id != self.config.me.0).then_some(MemberId(id))
    }

    /// The value of [`Event::Primary`], unless this member is not heard. A leader is primary once
    /// an entry of its own term is committed. It steps down after an election timeout without
    /// hearing from a majority.
    pub(super) fn is_primary(&self) -> bool {
        match self.raft.raft.state {
            _ if self.life != Life::Running => false,
            StateRole::Leader => self.raft.raft.commit_to_current_term(),
            StateRole::Follower => self.raft.raft.leader_id != 0 && self.silence < ELECTION_TICKS,
            StateRole::Candidate | StateRole::PreCandidate => false,
        }
    }

    /// Appends records to the log and returns the ticket.
    pub(super) fn append(&mut self, records: Vec<Record>) -> u64 {
        self.log_bytes += records
            .iter()
            .filter(|r| matches!(r, Record::Entry(_)))
            .map(|r| super::segment::record_bytes(r.size_hint()) as u64)
            .sum::<u64>();
        self.ticket += 1;
        self.out.push(Output::Append {
            ticket: self.ticket,
            records,
        });
        self.ticket
    }

    pub(super) fn send(&mut self, to: MemberId, frame: &Frame) {
        self.frames = self.frames.wrapping_add(1);
        for bytes in wire::pieces(frame, self.frames) {
            self.out.push(Output::Send { to, bytes });
        }
    }

    /// Whether a message only tells the leader again that this member has the log. Raft answers
    /// every announcement of a commit index in this way. Each tick forgets what was told, because
    /// an answer can be lost with its connection.
    fn is_known(&mut self, m: &Message) -> bool {
        let is_answer = m.get_msg_type() == MessageType::MsgAppendResponse && !m.reject;
        if !is_answer || m.to != self.raft.raft.leader_id {
            return false;
        }
        let (term, index) = self.acknowledged;
        if term == m.term && m.index <= index {
            return true;
        }
        self.acknowledged = (m.term, m.index);
        false
    }

    /// Sends a Raft message. If its entries don't fit a frame, it is split into several messages
    /// with the same effect.
    pub(super) fn send_raft(&mut self, mut m: Message) {
        let Ok(to) = u16::try_from(m.to) else { return };
        if !wire::is_sent(&m) {
            return;
        }
        if m.get_msg_type() == MessageType::MsgAppend {
            // Raft doesn't use this field here. It tells the receiver which index it has
            // acknowledged.
            m.commit_term = self.raft.raft.prs().get(m.to).map_or(0, |p| p.matched);
        }
        let is_for_reader = m.get_msg_type() == MessageType::MsgReadIndexResp;
        if self.is_known(&m) || is_for_reader && !self.bound_answer(MemberId(to), &mut m) {
            return;
        }
        while m.entries.len() > 1 {
            let mut bytes = 0;
            let fits = m.entries.iter().take_while(|e| {
                bytes += e.data.len();
                bytes <= LOG_RECORD_BYTES_MAX
            });
            let n = fits.count().max(1);
            if n == m.entries.len() {
                break;
            }
            let mut entries: Vec<_> = m.take_entries().into();
            let rest = entries.split_off(n);
            let (index, log_term) = entries.last().map_or((0, 0), |e| (e.index, e.term));
            let mut head = m.clone();
            head.set_entries(entries.into());
            self.send(MemberId(to), &Frame::Raft(Box::new(head)));
            (m.index, m.log_term) = (index, log_term);
            m.set_entries(rest.into());
        }
        self.send(MemberId(to), &Frame::Raft(Box::new(m)));
    }
}

/// Maximum size of a message: a changeset and the coordinator's envelope.
pub(super) fn message_bytes_max() -> usize {
    CHANGESET_BYTES_MAX + (LOG_RECORD_BYTES_MAX - CHANGESET_BYTES_MAX) / 2
}

impl Gcs for Node {
    fn multicast(&mut self, payload: Chunks) -> Result<MessageId, Refused> {
        if payload.len() > message_bytes_max() {
            return Err(Refused::TooBig);
        }
        if !self.is_primary() || !self.order.members().contains_key(&self.config.me) {
            return Err(Refused::NotPrimary);
        }
        if !self.outbox.has_room(payload.len()) {
            return Err(Refused::Busy);
        }
        if self.outbox.is_empty() {
            self.stalled = 0;
        }
        Ok(MessageId {
            member: self.config.me,
            incarnation: self.config.incarnation,
            number: self.outbox.push(payload),
        })
    }

    fn backlog(&self) -> Backlog {
        let own = self.outbox.backlog();
        if !self.is_leader() {
            return own;
        }
        let all = self.proposals.backlog();
        Backlog {
            waiting: own.waiting + all.waiting,
            bytes: own.bytes + all.bytes,
            ..all
        }
    }

    fn answers_missing(&self) -> usize {
        let raft = &self.raft.raft;
        let (log, next) = (&raft.raft_log, raft.raft_log.committed + 1);
        // A committed entry is delivered as soon as this member's own write has ended.
        if !self.is_leader() || log.last_index() < next || log.persisted < log.committed {
            return 0;
        }
        let voters = self.view.members.iter().filter(|m| m.voter);
        let has_it =
            |m: &&MemberInfo| (raft.prs().get(m.id.0.into())).is_some_and(|p| p.matched >= next);
        raft::majority(voters.clone().count()).saturating_sub(voters.filter(has_it).count())
    }

    fn hold(&mut self, holds: bool) {
        self.holds = holds;
    }

    fn step(&mut self, input: Input) {
        if self.life != Life::Running {
            return;
        }
        match input {
            Input::Tick => self.tick(),
            Input::PeerUp(id) => self.peer_up(id),
            Input::PeerDown(id) => self.peer_down(id),
            Input::Unreachable(id) => self.peers.entry(id).or_default().is_unreachable = true,
            Input::Frame { from, bytes } => self.frame(from, bytes),
            Input::Durable { ticket } => self.made_durable(ticket),
            Input::Join { connection, bytes } => self.join(connection, bytes),
        }
    }

    fn drain(&mut self, out: &mut Vec<Output>) {
        if self.life == Life::Running {
            self.pump();
        }
        let primary = self.is_primary() && !self.is_unheard();
        if primary != self.primary {
            self.primary = primary;
            self.emit(Event::Primary(primary));
        }
        out.append(&mut self.out);
    }

    fn read_barrier(&mut self, number: u64) {
        self.barrier = Some(Barrier::new(number));
    }

    fn checkpoint(&mut self, seq: u64, gid: Gid, state: Bytes, refers_to: Option<u64>) {
        if self.life != Life::Running {
            return;
        }
        let Some(mut checkpoint) = self.order.checkpoint(seq, gid, state) else {
            return;
        };
        checkpoint.refers_to = refers_to;
        let mark = CheckpointMark::of(&checkpoint, self.log_bytes);
        let then = AfterAppend::Mark(mark, checkpoint.state.len());
        let ticket = self.append(vec![Record::Checkpoint(checkpoint)]);
        self.waiting.push_back(Waiting {
            ticket,
            ready: 0,
            messages: Vec::new(),
            then,
        });
    }

    fn stable(&mut self, own: Gid, all: Gid) {
        if self.life == Life::Running {
            self.raft.mut_store().set_everywhere(all);
            self.stable = Some((own, all));
            self.compact();
        }
    }

    fn retain(&mut self, retention: Retention) {
        if self.life == Life::Running {
            self.retention = retention;
            self.compact();
        }
    }

    fn log_size(&self) -> LogSize {
        let first = self.raft.store().marks().front();
        LogSize {
            kept: self.log_bytes - first.map_or(0, |mark| mark.log_bytes),
            written: self.log_bytes,
        }
    }

    fn pause(&mut self, pauses: bool) {
        self.pauses = pauses;
    }

    fn remove(&mut self, member: MemberId) {
        if self.life == Life::Running {
            self.removals.insert(member);
            self.retry_removals();
        }
    }

    fn hand_over(&mut self, to: &[MemberId]) {
        if self.leads() {
            self.transfer_to(to);
        }
    }

    fn settle_at(&mut self, address: &str) {
        let me = self.config.me;
        let known = self.order.members().get(&me);
        if self.life != Life::Running || known.is_none_or(|m| m.address == address) {
            return;
        }
        if self.is_leader() {
            self.move_member(me, address.to_owned());
        } else if let Some(leader) = self.other_leader() {
            self.send(leader, &Frame::Move(address.to_owned()));
        }
    }

    fn abandon(&mut self) {
        self.abandons = true;
    }

    fn view(&self) -> &View {
        &self.view
    }

    fn leads(&self) -> bool {
        self.is_leader() && self.is_primary()
    }

    fn revise(&mut self, revise: impl FnMut(MessageId, &Chunks) -> Option<Chunks>) {
        self.proposals.revise(revise);
    }

    fn require_collations(&mut self, used: ByLibrary<bool>) {
        self.collations = used;
    }

    fn leadership(&self) -> Leadership {
        let leader = self.other_leader().unwrap_or(self.config.me);
        Leadership {
            term: self.raft.raft.term,
            leader: self.is_primary().then_some(leader),
        }
    }

    fn delivered(&self) -> Position {
        if self.abandons {
            // What is delivered now may never be committed.
            return Position::default();
        }
        let index = self.order.index();
        let term = self.raft.raft.raft_log.term(index).unwrap_or(0);
        Position { index, term }
    }
}
