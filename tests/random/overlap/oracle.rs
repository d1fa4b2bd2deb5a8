//! Runs a script on the reference, and records what the group must do.

use super::script::{Action, Name, Script, Step};
use super::site::Site;
use super::stage::{Pace, Stage, Status, Statuses};
use crate::members::Checked;

pub const DEADLOCK: &str = "40P01";

/// A step that ran, and where the sessions stood after it.
pub struct Turn {
    pub step: Step,
    pub statuses: Statuses,
    /// It woke several sessions, so the scheduler had a say in all that follows.
    pub is_race: bool,
    /// The sessions that waited for a table or another object, or may have before they failed.
    pub for_tables: Vec<Name>,
    /// While there are such sessions: a prepared transaction has a table that it has not written.
    pub has_prepared_reader: bool,
}

impl Turn {
    /// Why the scheduler may decide what comes of this step, or of a later one.
    pub fn race(&self) -> Option<&'static str> {
        let waits = |name: &&Name| self.statuses[name] == Status::Waits;
        if self.is_race {
            Some("one server wakes several sessions at once")
        } else if self.statuses.values().any(|s| s.kind() == DEADLOCK) {
            Some("timers choose the victim of a deadlock")
        } else if self.for_tables.iter().filter(waits).count() > 1 {
            Some("members race for a table that several sessions wait for")
        } else {
            None
        }
    }
}

impl PartialEq for Turn {
    fn eq(&self, other: &Turn) -> bool {
        self.step == other.step && self.statuses == other.statuses
    }
}

pub struct Record {
    pub turns: Vec<Turn>,
    pub state: Vec<String>,
}

pub fn record(site: &Site, script: &Script) -> Checked<Record> {
    let turns = site.set_up(script).and_then(|()| play(site, script));
    site.end_sessions()?;
    let state = site.state(1, script);
    site.clean(script)?;
    Ok(Record {
        turns: turns?,
        state: state?,
    })
}

/// The statements of a session that waits are put off, and all sessions commit at the end. So any
/// part of a script is a script.
fn play(site: &Site, script: &Script) -> Checked<Vec<Turn>> {
    let names = Vec::from_iter(script.sessions.keys().copied());
    let mut left = script.steps.clone();
    for &session in &names {
        let ends = ["COMMIT", "SELECT pg_advisory_unlock_all()"];
        left.extend(ends.map(|sql| Step {
            session,
            action: Action::Run(sql.to_owned()),
        }));
    }
    let mut stage = Stage::new(site, &script.sessions)?;
    let mut turns = Vec::new();
    while let Some(&Step { session, .. }) = left.first() {
        let before = stage.busy();
        let can_run = |step: &Step| step.sql().is_none() || !before.contains_key(&step.session);
        let step = match left.iter().position(can_run) {
            Some(at) => left.remove(at),
            None if site.prepared()?.is_some() => Step {
                session,
                action: Action::Decide,
            },
            None => return Err("sessions wait for nobody".to_owned()),
        };
        if step.action == Action::Cancel && !before.contains_key(&step.session) {
            continue;
        }
        stage.begin(step.session, &step.action)?;
        let must_end = matches!(step.action, Action::Cancel | Action::Impatient(_));
        let may_wait = |name| !must_end || name != step.session;
        let statuses = stage.settle(&names, may_wait, Pace::CAREFUL)?;
        let after = stage.busy();
        if after
            .keys()
            .any(|name| !may_wait(*name) || statuses[name] != Status::Waits)
        {
            return Err(format!("no rest after {step}\n{:?}", stage.waits));
        }
        let woken = before.iter().filter(|(name, old)| match after.get(name) {
            Some(new) => new.event != old.event || !new.blockers.is_subset(&old.blockers),
            None => may_wait(**name),
        });
        let is_for_table = |name: &Name| match after.get(name) {
            Some(wait) => ["relation", "object"]
                .iter()
                .any(|kind| wait.event.contains(kind)),
            None => ["55P03", DEADLOCK].contains(&statuses[name].kind()),
        };
        let for_tables = Vec::from_iter(statuses.keys().copied().filter(is_for_table));
        turns.push(Turn {
            is_race: woken.count() > 1,
            has_prepared_reader: !for_tables.is_empty() && site.has_prepared_reader()?,
            for_tables,
            step,
            statuses,
        });
    }
    Ok(turns)
}
