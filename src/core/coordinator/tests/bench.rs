//! A test bench for the core. Its engine numbers the messages, and delivers them when a test says
//! so. Its workers and helpers do what a test tells them.

use crate::certifier::open_transactions::Bounds;
use crate::certifier::parameters::GroupParameters;
use crate::certifier::replicated::Birth;
use crate::certifier::reports::{DigestPoint, Report};
use crate::coordinator::message;
use crate::coordinator::{Config, Coordinator, Effect, Event, GcsCommand, Outcome};
use crate::gcs::{self, Delivery, MemberInfo, Refused, View};
use crate::group_state::GroupState;
use crate::ids::{Gid, GroupId, Incarnation, MemberId, MessageId};
use crate::release;
use crate::shmem::imsg::message::ToHelper;
use crate::writeset::key::{Key, LockMode};
use bytes::Bytes;
use std::collections::VecDeque;

pub const GROUP: GroupId = GroupId(77);
pub const ME: MemberId = MemberId(1);
pub const OTHER: MemberId = MemberId(2);
pub const LIFE: Incarnation = Incarnation(3);

pub const PARAMETERS: GroupParameters = GroupParameters {
    checkpoint_messages: 4,
    checkpoint_bytes: 1 << 20,
    digest_gids: 2,
    keys_max: 1000,
    quorum_ticks: 5,
    status_ticks: 2,
    queue_bytes: 1 << 20,
    backlog_max: 1000,
    small_max: 1,
    open: Bounds {
        admit: 20_000,
        all: 40_000,
        silent: 10_000,
        transactions: 256,
    },
};

/// The core, and the effects that no test has taken out yet.
pub struct Bench {
    pub core: Coordinator,
    pub effects: Vec<Effect>,
    /// Messages that the engine has accepted and not delivered.
    pub sent: VecDeque<(MessageId, Bytes)>,
    /// If set, the engine refuses messages with this answer.
    pub refuse: Option<Refused>,
    pub seq: u64,
    pub index: u64,
    pub position: u64,
    number: u64,
    foreign: u64,
}

pub fn config(recovered: u64) -> Config {
    Config {
        me: ME,
        incarnation: LIFE,
        group: GROUP,
        recovered: Gid(recovered),
        helpers: 2,
        pool: 2,
        joining: false,
        capabilities: Default::default(),
        level: release::CURRENT,
        minor: 0,
        parameters: PARAMETERS,
    }
}

/// Creates a changeset that writes one row.
pub fn writes(
    origin: MemberId,
    incarnation: Incarnation,
    snapshot: u64,
    row: u64,
    flags: u16,
) -> Vec<u8> {
    let key = Key {
        hash: row,
        lock_gid: Gid(snapshot),
        relation: 16384,
        mode: LockMode::Update,
        flags: 0,
    };
    super::super::testing::changeset(GROUP, origin, incarnation, Gid(snapshot), flags, &[key])
}

pub fn two_voters(seq: u64) -> View {
    let member = |id: MemberId| MemberInfo {
        id,
        address: format!("host{id}:1"),
        voter: true,
    };
    View {
        seq,
        members: vec![member(ME), member(OTHER)],
    }
}

impl Bench {
    /// A member of a group that this release has begun.
    pub fn new(config: Config) -> Bench {
        let birth = Birth::default().checkpoint(&config.parameters);
        Bench::born(config, birth)
    }

    /// A member of a group that has this first checkpoint.
    pub fn born(config: Config, state: Vec<u8>) -> Bench {
        let position = config.recovered.0;
        let mut b = Bench {
            core: Coordinator::new(config),
            effects: Vec::new(),
            sent: VecDeque::new(),
            refuse: None,
            seq: 0,
            index: 1,
            position,
            number: 0,
            foreign: 0,
        };
        let (seq, gid, state) = (0, Gid::ZERO, state.into());
        b.gcs(gcs::Event::Restore { seq, gid, state });
        b.effects.clear();
        b
    }

    /// Returns a bench in a group of two members that is online. Both ordinary helpers and helper 0
    /// are free.
    pub fn online() -> Bench {
        Bench::online_with(config(0))
    }

    pub fn online_with(config: Config) -> Bench {
        let mut b = Bench::new(config);
        b.gcs(gcs::Event::View(two_voters(0)));
        b.gcs(gcs::Event::Primary(true));
        b.gcs(gcs::Event::CaughtUp);
        for helper in 0..3 {
            b.step(Event::HelperReady { helper });
        }
        assert_eq!(b.core.state(), GroupState::Online);
        // The other member already knows the capabilities of this one.
        assert!(b.core.heard.take_new());
        b.effects.clear();
        b
    }

    pub fn step(&mut self, event: Event) {
        let mut out = Vec::new();
        self.core.step(event, &mut out);
        for effect in out {
            if let Effect::Gcs(GcsCommand::Multicast { token, payload }) = effect {
                let result = match self.refuse {
                    Some(refused) => Err(refused),
                    None => {
                        self.number += 1;
                        let id = MessageId {
                            member: ME,
                            incarnation: LIFE,
                            number: self.number,
                        };
                        self.sent.push_back((id, payload.joined()));
                        Ok(id)
                    }
                };
                self.step(Event::Sent { token, result });
            } else {
                self.effects.push(effect);
            }
        }
    }

    pub fn gcs(&mut self, event: gcs::Event) {
        self.step(Event::Gcs(event));
    }

    pub fn ticks(&mut self, n: u32) {
        for _ in 0..n {
            self.step(Event::Tick);
        }
    }

    /// Multicasts a write of `row` by a worker of this member.
    pub fn write(&mut self, worker: u32, ticket: u64, row: u64) {
        self.write_flagged(worker, ticket, row, 0);
    }

    pub fn write_flagged(&mut self, worker: u32, ticket: u64, row: u64, flags: u16) {
        let changeset = writes(ME, LIFE, self.position, row, flags).into();
        self.step(Event::Multicast {
            encloses: false,
            claim: None,
            worker,
            ticket,
            changeset,
        });
    }

    /// Delivers the oldest sent message, in a log entry of its own.
    pub fn deliver_own(&mut self) {
        let (id, payload) = self.sent.pop_front().expect("something was sent");
        self.deliver(id, payload);
    }

    /// Delivers the other member's write of `row`.
    pub fn deliver_other(&mut self, snapshot: u64, row: u64) {
        let changeset = writes(OTHER, Incarnation(1), snapshot, row, 0);
        self.deliver_changeset(OTHER, Incarnation(1), changeset);
    }

    pub fn deliver_changeset(
        &mut self,
        member: MemberId,
        incarnation: Incarnation,
        changeset: Vec<u8>,
    ) {
        let message = message::changeset(Report::default(), changeset.into());
        self.foreign += 1;
        self.deliver(
            MessageId {
                member,
                incarnation,
                number: self.foreign,
            },
            message.joined(),
        );
    }

    pub fn deliver_status(&mut self, member: MemberId, report: Report, point: DigestPoint) {
        self.foreign += 1;
        let id = MessageId {
            member,
            incarnation: Incarnation(1),
            number: self.foreign,
        };
        self.deliver(id, message::status(report, point));
    }

    /// Delivers a message in a log entry of its own.
    pub fn deliver(&mut self, id: MessageId, payload: Bytes) {
        self.seq += 1;
        self.index += 1;
        let (seq, index) = (self.seq, self.index);
        self.gcs(gcs::Event::Deliver(Delivery {
            seq,
            index,
            id,
            payload,
        }));
    }

    /// Reports that all GIDs up to this one are visible here.
    pub fn committed(&mut self, gid: u64) {
        self.position = gid;
        let gid = Gid(gid);
        self.step(Event::Progress {
            last_committed: gid,
            flushed: gid,
            horizon: gid,
        });
    }

    /// Takes out the answers to workers.
    pub fn verdicts(&mut self) -> Vec<(u32, u64, Outcome)> {
        let mut verdicts = Vec::new();
        self.effects.retain(|e| match e {
            Effect::Verdict {
                worker,
                ticket,
                outcome,
            } => {
                verdicts.push((*worker, *ticket, *outcome));
                false
            }
            _ => true,
        });
        verdicts
    }

    /// Takes out the changesets for helpers, as (helper, GID, depends on).
    pub fn applies(&mut self) -> Vec<(u32, u64, u64)> {
        let mut applies = Vec::new();
        self.effects.retain(|e| match e {
            Effect::ToHelper {
                helper,
                message: ToHelper::Apply(request),
            } => {
                applies.push((*helper, request.gid.0, request.depends_on.0));
                false
            }
            _ => true,
        });
        applies
    }

    pub fn applied(&mut self, helper: u32, gid: u64) {
        self.step(Event::HelperApplied {
            helper,
            gid: Gid(gid),
        });
    }

    /// Takes out the checkpoints.
    pub fn checkpoints(&mut self) -> Vec<(u64, Gid, Bytes)> {
        let mut checkpoints = Vec::new();
        self.effects.retain(|e| match e {
            Effect::Gcs(GcsCommand::Checkpoint {
                seq, gid, state, ..
            }) => {
                checkpoints.push((*seq, *gid, state.clone()));
                false
            }
            _ => true,
        });
        checkpoints
    }

    /// Returns the reason of the core's failure.
    pub fn failure(&self) -> String {
        let said = self.effects.iter().find_map(|e| match e {
            Effect::Fail(reason, _) | Effect::StoppedApplying(reason) => Some(reason.clone()),
            _ => None,
        });
        assert_eq!(self.core.state(), GroupState::Failed);
        assert_eq!(self.core.stats().failure, said);
        said.expect("it said why")
    }

    pub fn state(&self) -> GroupState {
        self.core.state()
    }
}

/// Size of a changeset that writes one row, with nothing committed before.
pub fn changeset_bytes() -> usize {
    writes(OTHER, LIFE, 0, 1, 0).len()
}
