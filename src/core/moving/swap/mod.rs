//! Hot swap: a running group moves to another engine, or to other settings of the same. See
//! `README.md`.

pub mod message;
pub mod plan;
#[cfg(test)]
mod tests;

use crate::ids::MemberId;
use crate::limits::SWAP_TICKS;
use message::{Message, Record, Settings, SwapId};
use std::collections::{BTreeMap, BTreeSet};
use std::task::Poll;

/// Ticks after which a message that may have been lost or missed is sent again.
const REPEAT_TICKS: u32 = 30;

/// The result of work that takes several ticks, or the reason why it has failed.
pub type Attempt<T> = Poll<Result<T, String>>;

/// A member's server. Work goes on as long as its method is called at each tick.
pub trait Server {
    /// The members of the group, and whether this one is connected with each. It is with itself.
    fn members(&self) -> BTreeMap<MemberId, bool>;
    /// Joins the network of this member's setting, beside the others that it is in. Returns its
    /// address there.
    fn join(&mut self, settings: &Settings) -> Attempt<String>;
    /// Finds out whether the other members answer in that network.
    fn reach(
        &mut self,
        id: SwapId,
        settings: &Settings,
        addresses: &BTreeMap<MemberId, String>,
    ) -> Attempt<()>;
    /// Whether the group knows the address that this member uses.
    fn is_settled(&self) -> bool;
}

/// How far the swap is that this member has begun.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Progress {
    /// Members try their settings.
    Preparing,
    /// All can use them. [`Swap::decide`] may follow.
    Prepared,
    /// Nothing changes, for this reason.
    Refused(String),
    /// Members move.
    Switching,
    /// The group has moved. These members have not yet.
    Switched(BTreeSet<MemberId>),
    /// The decision was sent, and not delivered in time.
    Unknown,
}

/// Settings that are tried.
#[derive(Debug)]
struct Trial {
    id: SwapId,
    from: MemberId,
    asked: BTreeSet<MemberId>,
    settings: Settings,
    addresses: BTreeMap<MemberId, String>,
    reached: BTreeSet<MemberId>,
    said_joined: bool,
    said_reached: bool,
    ticks: u32,
}

/// The swap that this member has begun.
#[derive(Debug)]
struct Own {
    token: u64,
    id: Option<SwapId>,
    asked: BTreeSet<MemberId>,
    progress: Progress,
    ticks: u32,
}

/// One member's part in swaps.
#[derive(Debug)]
pub struct Swap {
    me: MemberId,
    /// The server stores it when it changes, and takes its setting while [`Record::is_due`].
    pub record: Record,
    trial: Option<Trial>,
    own: Option<Own>,
    /// Ticks until this member may speak of the record again.
    quiet: u32,
    messages: Vec<Message>,
}

impl Swap {
    /// Begins an incarnation with what the last one has stored.
    #[must_use]
    pub fn new(me: MemberId, record: Record) -> Swap {
        Swap {
            me,
            record,
            trial: None,
            own: None,
            quiet: 0,
            messages: Vec::new(),
        }
    }

    /// Takes out the messages to multicast. Any of them may get lost.
    pub fn messages(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.messages)
    }

    /// Has the members that are there try new settings.
    pub fn begin(&mut self, token: u64, settings: Settings, server: &dyn Server) {
        let connected = server
            .members()
            .into_iter()
            .filter(|(_, is_connected)| *is_connected);
        let asked: BTreeSet<_> = connected.map(|(member, _)| member).collect();
        self.messages.push(Message::Prepare {
            token,
            asked: asked.clone(),
            settings,
        });
        self.own = Some(Own {
            token,
            id: None,
            asked,
            progress: Progress::Preparing,
            ticks: 0,
        });
    }

    /// Token and state of the swap that this member has begun.
    #[must_use]
    pub fn progress(&self) -> Option<(u64, &Progress)> {
        self.own.as_ref().map(|own| (own.token, &own.progress))
    }

    /// Lets the group move, if all members are prepared.
    pub fn decide(&mut self, server: &dyn Server) {
        let (Some(own), Some(trial)) = (&mut self.own, &self.trial) else {
            return;
        };
        if own.progress != Progress::Prepared || own.id != Some(trial.id) {
            return;
        }
        match server
            .members()
            .keys()
            .find(|m| !trial.settings.contains_key(m))
        {
            Some(new) => {
                own.progress =
                    Progress::Refused(format!("member {new} has joined the group meanwhile"))
            }
            None => {
                (own.progress, own.ticks) = (Progress::Switching, 0);
                self.messages
                    .push(Message::Switch(trial.id, trial.settings.clone()));
            }
        }
    }

    /// Nobody waits for the own swap any more. It does not happen, unless it was decided.
    pub fn end(&mut self) {
        self.own = None;
    }

    /// Handles a delivered message. A member that is not online may read old ones, and answers
    /// none.
    pub fn delivered(&mut self, seq: u64, from: MemberId, message: Message, is_online: bool) {
        match message {
            Message::Prepare {
                token,
                asked,
                settings,
            } if is_online && asked.contains(&self.me) => {
                if let Some(own) = self
                    .own
                    .as_mut()
                    .filter(|own| from == self.me && own.token == token)
                {
                    own.id = Some(seq);
                }
                if let Some(other) = self.trial.as_ref().filter(|trial| trial.from != from) {
                    let why = format!("member {} changes the engine, too", other.from);
                    return self.messages.push(Message::Refuse(seq, why));
                }
                self.trial = Some(Trial {
                    id: seq,
                    from,
                    asked,
                    settings,
                    addresses: BTreeMap::new(),
                    reached: BTreeSet::new(),
                    said_joined: false,
                    said_reached: false,
                    ticks: 0,
                });
            }
            Message::Joined(id, address) => {
                if let Some(trial) = self.trial.as_mut().filter(|trial| trial.id == id) {
                    trial.addresses.insert(from, address);
                }
            }
            Message::Reached(id) => {
                if let Some(trial) = self.trial.as_mut().filter(|trial| trial.id == id) {
                    trial.reached.insert(from);
                }
            }
            Message::Refuse(id, why) => {
                self.trial.take_if(|trial| trial.id == id);
                if let Some(own) = self.own.as_mut().filter(|own| own.id == Some(id))
                    && matches!(own.progress, Progress::Preparing | Progress::Prepared)
                {
                    own.progress = Progress::Refused(format!("member {from}: {why}"));
                }
            }
            Message::Switch(id, settings) if id > self.record.id => {
                self.trial.take_if(|trial| trial.id <= id);
                self.record.id = id;
                self.record.pending = settings.keys().copied().collect();
                self.record.is_due = settings.contains_key(&self.me);
                self.record.settings = settings;
                self.quiet = 0;
            }
            // The sender may have missed that this member has moved.
            Message::Switch(id, _)
                if is_online && id == self.record.id && !self.record.pending.contains(&self.me) =>
            {
                self.messages.push(Message::Moved(id));
            }
            Message::Moved(id) if id == self.record.id => {
                self.record.pending.remove(&from);
            }
            Message::Prepare { .. } | Message::Switch(..) | Message::Moved(_) => {}
        }
    }

    /// Counts a tick.
    pub fn tick(&mut self, server: &mut dyn Server, is_online: bool) {
        if let Err(why) = self.try_settings(server)
            && let Some(trial) = self.trial.take()
        {
            self.messages.push(Message::Refuse(trial.id, why));
        }
        if is_online && !self.record.pending.is_empty() {
            self.complete(server);
        }
        self.watch_own();
    }

    fn try_settings(&mut self, server: &mut dyn Server) -> Result<(), String> {
        let Some(trial) = &mut self.trial else {
            return Ok(());
        };
        trial.ticks += 1;
        let is_awaited = self
            .own
            .as_ref()
            .is_some_and(|own| own.id == Some(trial.id));
        if trial.from == self.me && !is_awaited || trial.ticks > 2 * SWAP_TICKS {
            return Err(format!("member {} has given up", trial.from));
        }
        let Poll::Ready(address) = server.join(&trial.settings)? else {
            return Ok(());
        };
        if let Some((other, _)) = trial
            .addresses
            .iter()
            .find(|(m, a)| **m != self.me && **a == address)
        {
            return Err(format!(
                "member {other} would have the same address, {address}"
            ));
        }
        if !std::mem::replace(&mut trial.said_joined, true) {
            self.messages.push(Message::Joined(trial.id, address));
        }
        if !trial.said_reached
            && trial.addresses.len() == trial.asked.len()
            && server
                .reach(trial.id, &trial.settings, &trial.addresses)?
                .is_ready()
        {
            trial.said_reached = true;
            self.messages.push(Message::Reached(trial.id));
        }
        Ok(())
    }

    /// Works towards the end of the swap that was decided.
    fn complete(&mut self, server: &dyn Server) {
        let (members, record) = (server.members(), &mut self.record);
        record.pending.retain(|member| members.contains_key(member));
        self.quiet = self.quiet.saturating_sub(1);
        if self.quiet > 0 || record.is_due || !server.is_settled() {
            return;
        }
        self.quiet = REPEAT_TICKS;
        if record.pending.contains(&self.me) {
            self.messages.push(Message::Moved(record.id));
        } else if record.pending.iter().any(|member| members[member]) {
            self.messages
                .push(Message::Switch(record.id, record.settings.clone()));
        }
    }

    fn watch_own(&mut self) {
        let Some(own) = &mut self.own else {
            return;
        };
        own.ticks += 1;
        let is_late = own.ticks > SWAP_TICKS;
        let trial = self.trial.as_ref().filter(|trial| own.id == Some(trial.id));
        own.progress = match own.progress {
            Progress::Preparing if trial.is_some_and(|t| t.reached == t.asked) => {
                Progress::Prepared
            }
            Progress::Preparing | Progress::Prepared if is_late => {
                Progress::Refused(match trial.and_then(Trial::silent) {
                    Some(member) => format!("member {member} has not answered in time"),
                    None => "the group has not answered in time".into(),
                })
            }
            Progress::Switching if own.id.is_some_and(|id| id <= self.record.id) => {
                if !is_late && !self.record.pending.is_disjoint(&own.asked) {
                    return;
                }
                Progress::Switched(self.record.pending.clone())
            }
            Progress::Switching if is_late => Progress::Unknown,
            _ => return,
        };
    }
}

impl Trial {
    /// A member for which the others wait.
    fn silent(&self) -> Option<&MemberId> {
        let not_joined = self.asked.iter().find(|m| !self.addresses.contains_key(m));
        not_joined.or_else(|| self.asked.difference(&self.reached).next())
    }
}
