//! One life of a member: its coordinator, its stamps, and what it shows.

use super::Plant;
use bytes::Bytes;
use pgr_core::certifier::parameters::GroupParameters;
use pgr_core::certifier::replicated::Replicated;
use pgr_core::coordinator::message::Capabilities;
use pgr_core::coordinator::{Config, Coordinator, Effect, Event, GcsCommand, Notice, Outcome};
use pgr_core::gcs::{self, MemberInfo, View};
use pgr_core::group_state::{GroupState, MemberRole};
use pgr_core::ids::{Gid, GroupId, Incarnation, MemberId, MessageId};
use pgr_core::locks::directory::Directory;
use pgr_core::release;
use pgr_core::replica::late_writers::LateWriters;
use pgr_core::shmem::stamps::{Head, KeyCell, RelationCell, Stamps};
use std::collections::{BTreeMap, VecDeque};

pub const GROUP: GroupId = GroupId(1);
pub const MEMBERS: usize = 3;

/// A position of the order, its GID, and the state there.
pub type Checkpoint = (u64, Gid, Bytes);

/// Keys have different cells here, so that no collision hides a fault.
#[derive(Default)]
pub struct Memory(Head, [RelationCell; 3], Vec<KeyCell>);

impl Memory {
    pub fn new() -> Memory {
        let keys = std::iter::repeat_with(KeyCell::default).take(251);
        Memory(Head::default(), Default::default(), keys.collect())
    }

    pub fn stamps(&self) -> Stamps<'_> {
        Stamps {
            head: &self.0,
            relations: &self.1,
            keys: &self.2,
        }
    }
}

/// What all members of a group are started with.
#[derive(Clone, Copy)]
pub struct Setup {
    pub parameters: GroupParameters,
    pub non_voter: Option<MemberId>,
}

pub struct Member {
    setup: Setup,
    pub core: Coordinator,
    pub late_writers: LateWriters,
    pub memory: Memory,
    pub directory: Directory,
    pub visible: Gid,
    /// No snapshot outlives its server, so none is older than this GID.
    pub recovered: Gid,
    /// The number of messages that it has delivered.
    pub seq: u64,
    /// What it has multicast, and the order does not have yet.
    pub outbox: VecDeque<(MessageId, Bytes)>,
    pub checkpoints: Vec<Checkpoint>,
    /// By ticket.
    pub outcomes: BTreeMap<u64, Outcome>,
    pub plant: Plant,
    /// Whether the message that it delivers now is a schema change or a decision.
    pub is_special: (bool, bool),
    sent: u64,
}

impl Member {
    /// Begins at the last of the `checkpoints`, with data up to `visible`.
    pub fn start(
        (me, incarnation): (MemberId, Incarnation),
        setup: Setup,
        checkpoints: Vec<Checkpoint>,
        visible: Gid,
        plant: Plant,
    ) -> Member {
        let (seq, gid, state) = checkpoints.last().expect("that of the birth").clone();
        let config = Config {
            me,
            incarnation,
            group: GROUP,
            recovered: visible,
            helpers: 1,
            pool: 1,
            joining: false,
            capabilities: Capabilities {
                level: release::CURRENT,
                changeset_kb: 0,
            },
            level: 0,
            minor: 0,
            parameters: setup.parameters,
        };
        let mut member = Member {
            setup,
            core: Coordinator::new(config),
            late_writers: LateWriters::default(),
            memory: Memory::new(),
            directory: Directory::default(),
            visible,
            recovered: visible,
            seq,
            outbox: VecDeque::new(),
            checkpoints,
            outcomes: BTreeMap::new(),
            plant,
            is_special: (false, false),
            sent: 0,
        };
        if !member.votes() {
            member.core.start_as(MemberRole::NonVoter);
        }
        let info = |id| MemberInfo {
            id: MemberId(id as u16),
            address: String::new(),
            voter: setup.non_voter != Some(MemberId(id as u16)),
        };
        let members = (1..=MEMBERS).map(info).collect();
        member.gcs(gcs::Event::Restore { seq, gid, state });
        member.gcs(gcs::Event::View(View { seq, members }));
        member.gcs(gcs::Event::Primary(true));
        member
    }

    pub fn is_online(&self) -> bool {
        self.core.state() == GroupState::Online
    }

    pub fn last_gid(&self) -> Gid {
        self.core.digest().0
    }

    pub fn votes(&self) -> bool {
        self.setup.non_voter != Some(self.core.identity().0)
    }

    /// Its read lease, or 0.
    pub fn lease(&self) -> u64 {
        let token = self.directory.fencing_tokens.get(&self.core.identity().0);
        token.map_or(0, |token| token.lease)
    }

    /// The certifier's floor at its last checkpoint. The present one is not lower.
    pub fn floor(&self) -> Gid {
        let state = &self.checkpoints.last().expect("that of the birth").2;
        let state = Replicated::decode(state, &self.setup.parameters);
        state.expect("a checkpoint").floor()
    }

    /// Its fencing token, or 0.
    pub fn token(&self) -> u64 {
        let (me, incarnation) = self.core.identity();
        let token = self.directory.fencing_tokens.get(&me);
        let own = token.filter(|token| token.incarnation == incarnation);
        own.map_or(0, |token| token.since)
    }

    pub fn gcs(&mut self, event: gcs::Event) {
        self.step(Event::Gcs(event));
    }

    /// Does what a replica does in a turn.
    pub fn step(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.core.step(event, &mut effects);
        while !effects.is_empty() {
            for effect in std::mem::take(&mut effects) {
                if let Some(event) = self.carry_out(effect) {
                    self.core.step(event, &mut effects);
                }
            }
        }
        if self.is_online() {
            (self.late_writers).settle(self.core.committed(), self.memory.stamps());
            let is_hasty = self.plant == Plant::OldPreparedWritersAreOverlooked;
            if self.core.has_only_current_writers() || is_hasty {
                self.memory.stamps().name_all_after(self.last_gid());
            }
            let answers = self.late_writers.answers().into_iter();
            (self.outcomes).extend(answers.map(|((_, ticket), outcome)| (ticket, outcome)));
        }
    }

    fn carry_out(&mut self, effect: Effect) -> Option<Event> {
        match effect {
            Effect::Gcs(GcsCommand::Multicast { token, payload }) => {
                let (member, incarnation) = self.core.identity();
                self.sent += 1;
                let id = MessageId {
                    member,
                    incarnation,
                    number: self.sent,
                };
                self.outbox.push_back((id, payload.joined()));
                let result = Ok(id);
                return Some(Event::Sent { token, result });
            }
            Effect::Gcs(GcsCommand::Checkpoint {
                seq, gid, state, ..
            }) => self.checkpoints.push((seq, gid, state)),
            Effect::Verdict {
                ticket, outcome, ..
            } => drop(self.outcomes.insert(ticket, outcome)),
            Effect::Directory(directory, _) => self.directory = *directory,
            Effect::Notice(notice) => return self.notice(notice),
            Effect::Fail(reason, _) => panic!("{reason}"),
            _ => {}
        }
        None
    }

    fn notice(&mut self, notice: Notice) -> Option<Event> {
        let (is_schema, is_decision) = self.is_special;
        let mut forgets = None;
        let notice = match (self.plant, notice) {
            (Plant::WritersAreNotStamped, Notice::Used(..)) => return None,
            (Plant::SchemaChangesAreNotStamped, Notice::Used(..)) if is_schema => return None,
            (Plant::PreparedReadsCountAtPrepare, Notice::Used(..)) if is_decision => return None,
            (Plant::NotesEndAtTheVerdict, Notice::Closed(question, _)) => {
                Notice::Closed(question, None)
            }
            (Plant::LateForeignCommitsAreNotNoted, Notice::Opened { question, .. })
                if question > self.seq =>
            {
                return None;
            }
            (Plant::LateForeignCommitsEndAtTheVerdict, Notice::Closed(question, _))
                if question > self.seq =>
            {
                Notice::Closed(question, None)
            }
            (Plant::RestartForgetsLateWriters, Notice::Opened { .. }) if self.token() == 0 => {
                return None;
            }
            (_, mut notice) => {
                if let Notice::Opened {
                    question,
                    footprint,
                    ..
                } = &mut notice
                {
                    forgets = (self.plant == Plant::NotesAreDropped).then_some(*question);
                    if self.plant == Plant::LateWritersAreNotCompared {
                        footprint.read.clear();
                    }
                    if self.plant == Plant::AnswersEndAtTheFloor {
                        footprint.snapshot = footprint.snapshot.max(self.floor());
                    }
                }
                notice
            }
        };
        let stamps = self.memory.stamps();
        let answer = self.late_writers.follow(notice, stamps);
        if let Some(question) = forgets {
            (self.late_writers).follow(Notice::Closed(question, None), stamps);
        }
        let is_ignored = match self.plant {
            Plant::MembersWithoutALeaseAreNotAsked => self.votes() && self.lease() == 0,
            Plant::MembersWithoutAVoteAreNotAsked => !self.votes(),
            plant => plant == Plant::ObjectionsAreIgnored,
        };
        answer.map(|(question, objection)| Event::Answer {
            question,
            objection: objection.filter(|_| !is_ignored),
        })
    }
}
