//! The open sessions of a script. After each step they come to rest: each has answered, or waits.

use super::script::{Action, Name, Place};
use super::site::Site;
use super::waits::{End, Wait, Waits};
use crate::background::{Answer, Session};
use crate::members::Checked;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::{Duration, Instant};

/// Between two looks at the servers.
const MIN_PAUSE: Duration = Duration::from_millis(8);
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// A wait that is expected must last so long.
const EXPECTED_WAIT: Duration = Duration::from_millis(15);
const LOCK_TIMEOUT: Duration = Duration::from_millis(80);

/// The timeout of a statement that should end. No time makes it count as waiting, but a wait
/// that the servers show may be about to end, because a release is on its way.
#[derive(Clone, Copy)]
pub struct Pace {
    /// A wait that is not expected must last so long.
    unexpected: Duration,
    /// After this, a statement that neither ends nor waits for anybody hangs.
    hang: Duration,
}

impl Pace {
    /// Finds suspects.
    pub const BRISK: Pace = Pace {
        unexpected: Duration::from_millis(250),
        hang: Duration::from_secs(10),
    };
    /// Confirms them. It outlasts the five seconds after which a group repeats a search for a
    /// deadlock.
    pub const CAREFUL: Pace = Pace {
        unexpected: Duration::from_secs(12),
        hang: support::TIMEOUT,
    };
}

/// What a statement has come to.
#[derive(Clone)]
pub enum Status {
    Answered(Answer),
    Waits,
    Deadlocked,
    Hangs,
}

impl Status {
    /// Without rows and messages.
    pub fn kind(&self) -> &str {
        match self {
            Status::Answered(Answer::Failed(code, _)) => code,
            Status::Answered(_) => "succeeds",
            Status::Waits => "waits",
            Status::Deadlocked => "stays in a deadlock",
            Status::Hangs => "hangs",
        }
    }

    /// Whether a write has changed rows. Those that may find none have RETURNING.
    pub fn has_written(&self) -> bool {
        match self {
            Status::Answered(Answer::Done) => true,
            Status::Answered(Answer::Rows(rows)) => !rows.is_empty(),
            _ => false,
        }
    }

    /// Sorted, because each server has its own physical order.
    fn rows(&self) -> Vec<&str> {
        let Status::Answered(answer) = self else {
            return Vec::new();
        };
        let mut rows = Vec::from_iter(answer.value().split(", "));
        rows.sort_unstable();
        rows
    }
}

impl PartialEq for Status {
    fn eq(&self, other: &Status) -> bool {
        self.kind() == other.kind() && self.rows() == other.rows()
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Status::Answered(Answer::Failed(code, text)) => write!(f, "fails with {code} ({text})"),
            Status::Answered(Answer::Rows(rows)) => write!(f, "returns [{rows}]"),
            _ => write!(f, "{}", self.kind()),
        }
    }
}

/// Of the sessions that had a statement under way.
pub type Statuses = BTreeMap<Name, Status>;

struct Actor {
    session: Session,
    member: usize,
    /// For each answer to come, whether it is that of the script's statement.
    pending: VecDeque<bool>,
    answer: Option<Answer>,
}

impl Actor {
    fn send(&mut self, sql: &str, counts: bool) {
        self.session.send(sql);
        self.pending.push_back(counts);
    }

    fn receive(&mut self, timeout: Duration) {
        while !self.pending.is_empty()
            && let Some(answer) = self.session.answer(timeout)
        {
            if self.pending.pop_front() == Some(true) {
                self.answer = Some(answer);
            }
        }
    }
}

pub struct Stage<'a> {
    site: &'a Site,
    actors: BTreeMap<Name, Actor>,
    /// As last seen.
    pub waits: Waits,
}

impl<'a> Stage<'a> {
    pub fn new(site: &'a Site, sessions: &BTreeMap<Name, Place>) -> Checked<Self> {
        let mut actors = BTreeMap::new();
        for (name, place) in sessions {
            let actor = Actor {
                session: site.connect(place)?,
                member: place.member,
                pending: VecDeque::new(),
                answer: None,
            };
            actors.insert(*name, actor);
        }
        Ok(Stage {
            site,
            actors,
            waits: Waits::default(),
        })
    }

    /// The sessions that have not answered.
    pub fn busy(&self) -> BTreeMap<Name, Wait> {
        let busy = self
            .actors
            .iter()
            .filter(|(_, actor)| !actor.pending.is_empty());
        busy.map(|(name, actor)| (*name, self.waits.of(actor.session.pid)))
            .collect()
    }

    /// The sessions to which the chains of waits from this one lead.
    pub fn blockers(&self, session: Name) -> Vec<Name> {
        let pid = self.actors[&session].session.pid;
        let blocks = |(_, actor): &(&Name, &Actor)| self.waits.leads(pid, actor.session.pid);
        self.actors
            .iter()
            .filter(blocks)
            .map(|(name, _)| *name)
            .collect()
    }

    pub fn begin(&mut self, session: Name, action: &Action) -> Checked {
        let actor = self
            .actors
            .get_mut(&session)
            .expect("a session of the script");
        match action {
            Action::Run(sql) => actor.send(sql, true),
            Action::Impatient(sql) => {
                let timeout = LOCK_TIMEOUT.as_millis();
                actor.send(&format!("SET lock_timeout = {timeout}"), false);
                actor.send(sql, true);
                actor.send("RESET lock_timeout", false);
            }
            Action::Cancel => self.site.cancel(actor.member, actor.session.pid)?,
            Action::Decide => drop(self.site.decide(actor.member)?),
        }
        Ok(())
    }

    /// Returns when each of the `watched` sessions has answered, or waits. No answer comes twice.
    pub fn settle(
        &mut self,
        watched: &[Name],
        may_wait: impl Fn(Name) -> bool,
        pace: Pace,
    ) -> Checked<Statuses> {
        let begun = Instant::now();
        let (mut ends, mut since) = (BTreeMap::new(), begun);
        loop {
            let pause = (begun.elapsed() / 4).clamp(MIN_PAUSE, MAX_PAUSE);
            let lasted = since.elapsed();
            let now = self.look(watched, pause)?;
            let is_settled = |(name, end): (&Name, &End)| match end {
                End::Rest if may_wait(*name) => lasted >= EXPECTED_WAIT,
                End::Rest | End::Cycle => lasted >= pace.unexpected,
                End::Work => false,
            };
            let is_stuck = |(name, end): (&Name, &End)| !may_wait(*name) && is_settled((name, end));
            let is_over = now.iter().all(is_settled) || now.iter().any(is_stuck);
            if now != ends {
                (ends, since) = (now, Instant::now());
            } else if is_over || begun.elapsed() > pace.hang {
                break;
            }
        }
        let status = |(name, actor): (&Name, &mut Actor)| {
            let status = match ends.get(name) {
                None => Status::Answered(actor.answer.take()?),
                Some(End::Rest) => Status::Waits,
                Some(End::Cycle) => Status::Deadlocked,
                Some(End::Work) => Status::Hangs,
            };
            Some((*name, status))
        };
        let actors = self
            .actors
            .iter_mut()
            .filter(|(name, _)| watched.contains(name));
        Ok(actors.filter_map(status).collect())
    }

    /// Answers are taken first, so that a session counts as idle only if it was before the look.
    fn look(&mut self, watched: &[Name], pause: Duration) -> Checked<BTreeMap<Name, End>> {
        let (mut idle, mut busy) = (Vec::new(), Vec::new());
        for (name, actor) in &mut self.actors {
            let is_watched = watched.contains(name);
            actor.receive(if is_watched { pause } else { Duration::ZERO });
            if actor.pending.is_empty() {
                idle.push(actor.session.pid);
            } else if is_watched {
                busy.push((*name, actor.session.pid));
            }
        }
        if !busy.is_empty() {
            self.waits = self.site.waits()?;
        }
        Ok(busy
            .into_iter()
            .map(|(name, pid)| (name, self.waits.end(pid, &idle)))
            .collect())
    }
}
