//! The present coordinator, as a member that restarts and reads its log. Helpers commit at once.

use crate::recording::{Checkpoint, Decision, Log};
use pgr_core::coordinator::{Config, Coordinator, Effect, Event, GcsCommand, Notice};
use pgr_core::gcs;
use pgr_core::ids::{Gid, GroupId, Incarnation, MemberId};
use pgr_core::shmem::imsg::message::ToHelper;
use std::collections::VecDeque;

pub struct Member(Coordinator);

impl Member {
    /// One whose data has all GIDs up to `recovered`.
    pub fn new(log: &Log, recovered: Gid) -> Member {
        let mut member = Member(Coordinator::new(Config {
            me: MemberId(1),
            incarnation: Incarnation(u32::MAX),
            group: GroupId(77),
            recovered,
            helpers: 1,
            pool: 1,
            joining: false,
            capabilities: Default::default(),
            level: log.level,
            minor: 0,
            parameters: log.parameters,
        }));
        member.step(Event::HelperReady { helper: 1 });
        member
    }

    /// One that begins at a checkpoint.
    pub fn restored(log: &Log, checkpoint: &Checkpoint) -> Member {
        let Checkpoint { seq, gid, state } = checkpoint.clone();
        let mut member = Member::new(log, gid);
        member.step(Event::Gcs(gcs::Event::Restore { seq, gid, state }));
        member
    }

    /// Handles the next event of the order.
    pub fn decide(&mut self, event: gcs::Event) -> Vec<Decision> {
        let (_, before) = self.0.digest();
        let mut decisions = self.step(Event::Gcs(event));
        let (_, digest) = self.0.digest();
        decisions.extend((digest != before).then_some(Decision::Digest(digest as u16)));
        decisions
    }

    fn step(&mut self, event: Event) -> Vec<Decision> {
        let (mut events, mut decisions) = (VecDeque::from([event]), Vec::new());
        while let Some(event) = events.pop_front() {
            let mut out = Vec::new();
            self.0.step(event, &mut out);
            decisions.extend(
                out.into_iter()
                    .filter_map(|effect| carry_out(effect, &mut events)),
            );
        }
        decisions
    }
}

fn carry_out(effect: Effect, answers: &mut VecDeque<Event>) -> Option<Decision> {
    match effect {
        Effect::ToHelper {
            helper,
            message: ToHelper::Apply(request),
        } => {
            let (gid, depends_on, time) = (request.gid, request.depends_on, request.time);
            answers.push_back(Event::Progress {
                last_committed: gid,
                flushed: gid,
                horizon: gid,
            });
            answers.push_back(Event::HelperApplied { helper, gid });
            Some(Decision::Commit {
                gid,
                depends_on,
                time,
            })
        }
        Effect::MoveHelper {
            helper,
            database: 1..,
        } => {
            answers.push_back(Event::HelperReady { helper });
            None
        }
        Effect::Gcs(GcsCommand::Checkpoint {
            seq, gid, state, ..
        }) => Some(Decision::Checkpoint(Checkpoint { seq, gid, state })),
        Effect::Notice(Notice::Opened { question, .. }) => Some(Decision::Opened(question)),
        Effect::Notice(Notice::Closed(question, _)) => Some(Decision::Closed(question)),
        Effect::Fail(reason, _) | Effect::StoppedApplying(reason) => {
            panic!("the member fails: {reason}")
        }
        _ => None,
    }
}
