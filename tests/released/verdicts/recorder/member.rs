//! The release's coordinator, as a member that restarts and reads its log. All that goes in and
//! comes out is printed.

use crate::release::{LEVEL, RELEASE};
use bytes::Bytes;
#[cfg(since = "2")]
use pgr_core::coordinator::GroupParameters;
#[cfg(not(since = "2"))]
use pgr_core::coordinator::Pace as GroupParameters;
use pgr_core::coordinator::{Bounds, Config, Coordinator, Effect, Event, GcsCommand, Outcome};
use pgr_core::gcs::{self, Delivery, MemberInfo, View};
use pgr_core::ids::{Gid, GroupId, Incarnation, MemberId, MessageId};
#[cfg(all(since = "2", not(since = "3")))]
use pgr_core::imsg::message::ToHelper;
#[cfg(since = "3")]
use pgr_core::shmem::imsg::message::ToHelper;
use std::collections::VecDeque;

pub const GROUP: GroupId = GroupId(77);

#[derive(Clone, Copy)]
pub struct Parameters {
    pub checkpoint_messages: u64,
    pub checkpoint_bytes: u64,
    pub digest_gids: u64,
    pub keys_max: usize,
    pub admit: u64,
    pub all: u64,
    pub silent: u64,
}

pub struct Member {
    core: Coordinator,
    parameters: GroupParameters,
    pub seq: u64,
    index: u64,
    #[cfg(since = "3")]
    pub directory: crate::release::locks::Directory,
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

impl Member {
    pub fn new(name: &str, mut p: Parameters) -> Member {
        if RELEASE == 1 {
            // It has no additional checkpoints.
            p.checkpoint_bytes = 1 << 40;
        }
        println!(
            "log {name} {LEVEL} {} {} {} {} {} {} {}",
            p.checkpoint_messages,
            p.checkpoint_bytes,
            p.digest_gids,
            p.keys_max,
            p.admit,
            p.all,
            p.silent
        );
        let parameters = GroupParameters {
            checkpoint_messages: p.checkpoint_messages,
            #[cfg(since = "2")]
            checkpoint_bytes: p.checkpoint_bytes,
            digest_gids: p.digest_gids,
            keys_max: p.keys_max,
            open: Bounds {
                admit: p.admit,
                all: p.all,
                silent: p.silent,
                #[cfg(since = "6")]
                transactions: pgr_core::limits::OPEN_TRANSACTIONS_MAX,
            },
            ..GroupParameters::default()
        };
        let core = Coordinator::new(Config {
            me: MemberId(1),
            incarnation: Incarnation(u32::MAX),
            group: GROUP,
            recovered: Gid(0),
            helpers: 1,
            #[cfg(since = "3")]
            pool: 1,
            joining: false,
            #[cfg(since = "2")]
            capabilities: Default::default(),
            #[cfg(since = "2")]
            features: LEVEL,
            #[cfg(since = "2")]
            parameters,
            #[cfg(not(since = "2"))]
            pace: parameters,
        });
        let mut member = Member {
            core,
            parameters,
            seq: 0,
            index: 0,
            #[cfg(since = "3")]
            directory: Default::default(),
        };
        member.step(Event::HelperReady { helper: 1 }, 0);
        member
    }

    /// The last GID, and the digest.
    pub fn digest(&self) -> (Gid, u64) {
        self.core.digest()
    }

    #[cfg(since = "3")]
    pub fn begin_with_locks(&mut self) {
        let state = Bytes::from(pgr_core::coordinator::birth_with_locks(&self.parameters));
        println!("birth {}", hex(&state));
        let (seq, gid) = (0, Gid(0));
        self.step(Event::Gcs(gcs::Event::Restore { seq, gid, state }), 0);
    }

    /// `members` says of each whether it votes.
    pub fn view(&mut self, members: &[(u16, bool)]) {
        let word = |(id, voter): &(u16, bool)| format!(" {id}{}", if *voter { "" } else { "?" });
        println!("view{}", String::from_iter(members.iter().map(word)));
        let info = |&(id, voter): &(u16, bool)| MemberInfo {
            id: MemberId(id),
            address: String::new(),
            voter,
        };
        let (seq, members) = (self.seq, members.iter().map(info).collect());
        self.step(Event::Gcs(gcs::Event::View(View { seq, members })), 0);
        self.index += 1;
    }

    /// Returns the name of the verdict, if there is one. `time` is that in a changeset's header,
    /// which the helpers of releases before 0.5.0 take from there.
    pub fn deliver(
        &mut self,
        (member, incarnation): (u16, u32),
        begins_entry: bool,
        payload: Bytes,
        time: i64,
    ) -> Option<String> {
        let word = if begins_entry { "entry" } else { "and" };
        println!("{word} {member} {incarnation} {}", hex(&payload));
        self.seq += 1;
        self.index += u64::from(begins_entry);
        let id = MessageId {
            member: MemberId(member),
            incarnation: Incarnation(incarnation),
            number: self.seq,
        };
        let (seq, index, before) = (self.seq, self.index, self.digest());
        let delivery = Delivery {
            seq,
            index,
            id,
            payload,
        };
        let verdict = self.step(Event::Gcs(gcs::Event::Deliver(delivery)), time);
        let (gid, digest) = self.digest();
        assert_eq!(gid != before.0, verdict.as_deref() == Some("Pass"));
        if digest != before.1 {
            println!("= digest {:04x}", digest as u16);
        }
        verdict
    }

    fn step(&mut self, event: Event, time: i64) -> Option<String> {
        let (mut events, mut verdict) = (VecDeque::from([event]), None);
        while let Some(event) = events.pop_front() {
            let mut out = Vec::new();
            self.core.step(event, &mut out);
            for effect in out {
                verdict = self.carry_out(effect, time, &mut events).or(verdict);
            }
        }
        assert_eq!(self.core.stats().failure, None);
        verdict
    }

    fn carry_out(
        &mut self,
        effect: Effect,
        time: i64,
        events: &mut VecDeque<Event>,
    ) -> Option<String> {
        let mut commit = |helper, gid: Gid, depends_on: Gid, time: i64| {
            println!("= commit {gid} {depends_on} {time}");
            events.push_back(Event::Progress {
                last_committed: gid,
                flushed: gid,
                #[cfg(since = "2")]
                horizon: gid,
                #[cfg(not(since = "2"))]
                low: gid,
            });
            events.push_back(Event::HelperApplied { helper, gid });
            Some("Pass".to_string())
        };
        match effect {
            #[cfg(not(since = "2"))]
            Effect::Apply {
                helper,
                gid,
                depends_on,
                ..
            } => return commit(helper, gid, depends_on, time),
            #[cfg(since = "2")]
            Effect::ToHelper {
                helper,
                message: ToHelper::Apply(request),
            } => {
                #[cfg(since = "5")]
                let time = request.time;
                return commit(helper, request.gid, request.depends_on, time);
            }
            // `../record` makes the coordinator tell the verdicts of other members, too.
            Effect::Verdict { outcome, .. } => return Some(name(outcome)),
            Effect::Gcs(GcsCommand::Checkpoint {
                seq, gid, state, ..
            }) => {
                println!("= checkpoint {seq} {gid} {}", hex(&state));
            }
            #[cfg(since = "3")]
            Effect::MoveHelper {
                helper,
                database: 1..,
            } => events.push_back(Event::HelperReady { helper }),
            #[cfg(since = "3")]
            Effect::Directory(directory, _) => self.directory = *directory,
            #[cfg(since = "6")]
            Effect::Notice(pgr_core::coordinator::Notice::Opened { question, .. }) => {
                println!("= opened {question}");
                return Some("Late".to_string());
            }
            #[cfg(since = "6")]
            Effect::Notice(pgr_core::coordinator::Notice::Closed(question, _)) => {
                println!("= closed {question}");
            }
            _ => {}
        }
        None
    }
}

/// The name of the variant; for a refusal, that of its reason.
fn name(outcome: Outcome) -> String {
    let text = format!("{outcome:?}").replace("Refused(", "");
    text.chars().take_while(char::is_ascii_alphabetic).collect()
}
