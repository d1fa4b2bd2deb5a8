//! Lets the group follow the record of the reference, beside a bystander on each member.

use super::differences::{self, Difference};
use super::oracle::{Record, Turn};
use super::script::{Action, Name, Place, Script};
use super::site::{DATABASES, MEMBERS, Site};
use super::stage::{Pace, Stage, Status};
use crate::members::{Checked, Fault, checks};
use crate::show;

const BYSTANDERS: [Name; MEMBERS] = ['1', '2', '3'];

pub struct Failure {
    pub fault: Fault,
    /// How many turns led to it. `None` if it showed after the last one.
    pub turns: Option<usize>,
}

impl Failure {
    pub fn kind(&self) -> &str {
        self.fault.lines().next().unwrap_or_default()
    }
}

pub enum Verdict {
    Same,
    /// The comparison ended early, for this reason.
    Excused(&'static str),
    Differs(Failure),
}

/// An error is a fault whatever the reference does, and leaves the group unusable.
pub fn follow(site: &Site, script: &Script, record: &Record, pace: Pace) -> Checked<Verdict> {
    site.set_up(script)?;
    let verdict = play(site, script, &record.turns, pace)?;
    site.end_sessions()?;
    let states = (1..=MEMBERS).map(|member| site.state(member, script));
    let states = states.collect::<Checked<Vec<_>>>()?;
    site.clean(script)?;
    let rows = |state: &Vec<String>| {
        Vec::from_iter(
            state
                .iter()
                .filter(|line| line.starts_with("row "))
                .cloned(),
        )
    };
    for (member, state) in (1..).zip(&states) {
        checks::same(
            "rows",
            ("member 1", &rows(&states[0])),
            (member, &rows(state)),
        )?;
    }
    let expected = match verdict {
        Verdict::Same if record.turns.iter().any(|t| t.is_race) => ("member 1", &*states[0]),
        Verdict::Same => ("one server", &*record.state),
        // Sessions were ended in the midst of their statements.
        _ => return Ok(verdict),
    };
    let differs =
        |(n, state): (usize, &Vec<_>)| checks::same("the end", expected, (n, state)).err();
    let fault = (1..).zip(&states).find_map(differs);
    Ok(fault.map_or(verdict, |fault| {
        Verdict::Differs(Failure { fault, turns: None })
    }))
}

fn play(site: &Site, script: &Script, turns: &[Turn], pace: Pace) -> Checked<Verdict> {
    let names = Vec::from_iter(script.sessions.keys().copied());
    let mut sessions = script.sessions.clone();
    let place = |member| Place {
        member,
        database: DATABASES[0].to_owned(),
    };
    sessions.extend(BYSTANDERS.into_iter().zip((1..).map(place)));
    let mut stage = Stage::new(site, &sessions, pace)?;
    for (count, turn) in (1..).zip(turns) {
        let (step, expected) = (&turn.step, &turn.statuses);
        let differs = |fault| {
            Ok(Verdict::Differs(Failure {
                fault,
                turns: Some(count),
            }))
        };
        let action = match &step.action {
            // On a slow machine, a timeout could also end a wait that would have passed.
            Action::Impatient(sql) if expected[&step.session].kind() != "55P03" => {
                &Action::Run(sql.clone())
            }
            action => action,
        };
        stage.begin(step.session, action)?;
        let found = stage.settle(&names, |name| expected.get(&name) == Some(&Status::Waits))?;
        show(&step.to_string());
        found
            .iter()
            .for_each(|(name, status)| show(&format!("-- {name} {status}")));
        if found
            .values()
            .any(|status| !matches!(status, Status::Answered(_)))
        {
            show(&format!("-- {:?}", stage.waits));
        }
        if let Some(fault) = disturbed_bystander(&mut stage)? {
            return differs(fault);
        }
        if let Some(difference) = Difference::find(script, &turns[..count], &found) {
            return match difference.excuse() {
                Some(reason) => Ok(Verdict::Excused(reason)),
                None => differs(difference.to_string()),
            };
        }
        let elsewhere = |(name, wait)| differences::waits_elsewhere(&turns[..count], name, &wait);
        if let Some(reason) = stage.busy().into_iter().find_map(elsewhere) {
            return Ok(Verdict::Excused(reason));
        }
    }
    Ok(Verdict::Same)
}

/// Each one needs a fresh snapshot, a value of a sequence, a row lock and a commit.
fn disturbed_bystander(stage: &mut Stage<'_>) -> Checked<Option<Fault>> {
    for name in BYSTANDERS {
        let sql = format!(
            "INSERT INTO harness.bystander VALUES ({name})
             ON CONFLICT (member) DO UPDATE SET visit = excluded.visit"
        );
        stage.begin(name, &Action::Run(sql))?;
    }
    let statuses = stage.settle(&BYSTANDERS, |_| false)?;
    let disturbed = statuses
        .iter()
        .filter(|(_, status)| status.kind() != "succeeds");
    let clearest = disturbed.min_by_key(|(_, status)| **status == Status::Hangs);
    Ok(clearest.map(|(name, status)| {
        format!(
            "a bystander: {}\nthat of member {name} {status}\n{:?}",
            status.kind(),
            stage.waits
        )
    }))
}
