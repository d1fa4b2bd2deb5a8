//! Plays a script. After each step, every session has answered, waits, or stands at the gate.

use super::client::{Client, Reply};
use super::gate::Gate;
use super::script::{AWAY, Role, Script, Step};
use super::site::Site;
use crate::members::Checked;
use crate::overlap::waits::End;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Between two looks at the sessions.
const MIN_PAUSE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// Shows what the subject has left in its session, and how many values it has taken.
pub const EPILOGUE: [&str; 2] = [
    "SELECT current_setting('harness.last'), random(); SELECT lastval(); SELECT currval('s')",
    "SELECT nextval('s'), nextval(to_regclass('t_id_seq')), nextval(to_regclass('u_id_seq'))",
];

#[derive(Clone, PartialEq)]
pub enum Status {
    Answered(Vec<Reply>),
    /// For the other session, which is idle or at the gate.
    Waits,
    AtGate,
    Hangs,
}

#[derive(PartialEq)]
pub struct Turn {
    pub step: Step,
    /// Of the sessions that had a request under way.
    pub statuses: BTreeMap<Role, Status>,
}

impl Turn {
    pub fn shows(&self, role: Role, status: &Status) -> bool {
        self.statuses.get(&role) == Some(status)
    }
}

#[derive(Default)]
pub struct Record {
    pub turns: Vec<Turn>,
    /// For each server. Empty if the script has not come to its end.
    pub tables: Vec<Vec<String>>,
    /// The round trips of the subject's steps, for the locks of rows.
    pub trips: u64,
}

struct Actor {
    client: Client,
    member: usize,
    is_busy: bool,
}

struct Stage<'a> {
    site: &'a mut Site,
    gate: Gate,
    actors: BTreeMap<Role, Actor>,
    /// The turns of the reference, if this is the group.
    expected: Option<&'a [Turn]>,
    record: &'a mut Record,
}

/// After an error, `record` has the turns up to there, and the site is of no more use.
pub fn play(
    site: &mut Site,
    script: &Script,
    expected: Option<&[Turn]>,
    record: &mut Record,
) -> Checked {
    let mut stage = Stage {
        gate: site.set_up(script)?,
        site,
        actors: BTreeMap::new(),
        expected,
        record,
    };
    let send = |role, text: &str| Step::Send(role, text.to_owned());
    let mut steps = script.steps.clone();
    // Whatever shrinking has removed, no session waits for ever.
    steps.push(Step::OpenGate);
    stage.enter(Role::Subject, AWAY)?;
    if let Some(member) = script.rival_member {
        stage.enter(Role::Rival, member)?;
        steps.push(send(Role::Rival, "ROLLBACK"));
    }
    steps.push(send(Role::Subject, "ROLLBACK"));

    stage.run(vec![send(Role::Subject, &script.prelude)])?;
    let before = stage.trips()?;
    stage.run(steps)?;
    stage.record.trips = stage.trips()? - before;
    stage.run(EPILOGUE.map(|sql| send(Role::Subject, sql)).to_vec())?;
    stage.record.tables = stage.site.tables()?;
    Ok(())
}

impl Stage<'_> {
    fn enter(&mut self, role: Role, member: usize) -> Checked {
        let actor = Actor {
            client: self.site.connect(role, member)?,
            member,
            is_busy: false,
        };
        self.actors.insert(role, actor);
        Ok(())
    }

    fn actor(&mut self, role: Role) -> &mut Actor {
        self.actors.get_mut(&role).expect("a role of the script")
    }

    fn trips(&mut self) -> Checked<u64> {
        if self.expected.is_none() {
            return Ok(0);
        }
        let sql = crate::away::row_trips("session_round_trips");
        let count = self.actor(Role::Subject).client.rows(&sql)?.concat();
        Ok(count.parse().expect("a count"))
    }

    /// Takes the steps in their order, but puts off those of a session that is busy.
    fn run(&mut self, mut steps: Vec<Step>) -> Checked {
        while !steps.is_empty() {
            let next = steps.iter().position(|step| match step {
                Step::Send(role, _) => !self.actors[role].is_busy,
                Step::OpenGate => true,
            });
            self.take(steps.remove(next.ok_or("no session can go on")?))?;
        }
        Ok(())
    }

    fn take(&mut self, step: Step) -> Checked {
        match &step {
            Step::Send(role, text) => {
                let actor = self.actor(*role);
                actor.is_busy = true;
                actor.client.send(text)?;
            }
            Step::OpenGate => self.gate.open(),
        }
        let after = |fault| format!("{fault}\nafter {step}");
        let statuses = self.settle().map_err(after)?;
        let mut outcome = match statuses.values().any(|status| *status == Status::Hangs) {
            true => Err("a statement neither ends nor waits".to_owned()),
            false => Ok(()),
        };
        if self.expected.is_some() && self.actors.values().any(|actor| actor.is_busy) {
            outcome = self.site.send_bystander().and(outcome);
        }
        let outcome = outcome.map_err(after);
        self.record.turns.push(Turn { step, statuses });
        outcome
    }

    /// A member may show a wait whose release is on its way. So a wait that the reference did not
    /// have counts only if it outlasts the test's timeout.
    fn may_wait(&self, role: Role) -> bool {
        let done = &self.record.turns;
        let expected = self.expected.filter(|turns| turns.starts_with(done));
        let turn = expected.and_then(|turns| turns.get(done.len()));
        turn.is_none_or(|turn| turn.shows(role, &Status::Waits))
    }

    fn settle(&mut self) -> Checked<BTreeMap<Role, Status>> {
        let (begun, mut statuses) = (Instant::now(), BTreeMap::new());
        loop {
            let is_late = begun.elapsed() > super::timeout();
            let pause = (begun.elapsed() / 4).clamp(MIN_PAUSE, MAX_PAUSE);
            // Answers are taken first, so a session counts as resting only if it was before the
            // look at the waits.
            let (mut resting, mut running) = (Vec::new(), Vec::new());
            for (role, actor) in &mut self.actors {
                if !actor.is_busy {
                    resting.push(actor.client.pid);
                } else if *role == Role::Subject && self.gate.holds() {
                    statuses.insert(*role, Status::AtGate);
                    resting.push(actor.client.pid);
                } else if let Some(replies) = actor.client.answer(pause)? {
                    statuses.insert(*role, Status::Answered(replies));
                    actor.is_busy = false;
                    resting.push(actor.client.pid);
                } else {
                    running.push((*role, actor.member, actor.client.pid));
                }
            }
            let mut is_settled = true;
            for (role, member, pid) in running {
                let waits = (is_late || self.may_wait(role))
                    && self.site.waits(member)?.end(pid, &resting) == End::Rest;
                statuses.insert(role, if waits { Status::Waits } else { Status::Hangs });
                is_settled &= waits;
            }
            if is_settled || is_late {
                return Ok(statuses);
            }
        }
    }
}
