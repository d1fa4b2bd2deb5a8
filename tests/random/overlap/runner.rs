//! Lets the group follow the record of the reference, beside a bystander on each member.

use super::differences::{self, Difference};
use super::ending::Ending;
use super::oracle::{Record, Turn};
use super::script::{Action, BORROWS, Name, Place, Script, under_loan};
use super::site::{DATABASES, MEMBERS, Site};
use super::stage::{Pace, Stage, Status, Statuses};
use crate::away::{self, Writes};
use crate::members::{Checked, Fault, checks};
use crate::{HOME, show};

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
    Agrees(Ending),
    Differs(Failure),
}

/// The terms of a run.
#[derive(Clone, Copy)]
pub struct Terms<'a> {
    /// The seed's line in `endings.txt`.
    pub stored: Option<&'a str>,
    /// How long to wait before the run fails.
    pub pace: Pace,
}

impl Terms<'_> {
    pub fn accepts(&self, verdict: &Verdict) -> bool {
        matches!(verdict, Verdict::Agrees(end) if self.stored.is_none_or(|line| end.fits(line)))
    }
}

/// An error is a fault whatever the reference does, and leaves the group unusable.
pub fn follow(
    site: &Site,
    script: &Script,
    record: &Record,
    terms: Terms,
    writes: &mut Writes,
) -> Checked<Verdict> {
    site.set_up(script)?;
    let verdict = play(site, script, &record.turns, terms, writes)?;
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
        Verdict::Agrees(Ending::Complete) if record.turns.iter().any(|t| t.is_race) => {
            ("member 1", &*states[0])
        }
        Verdict::Agrees(Ending::Complete) => ("one server", &*record.state),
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

fn play(
    site: &Site,
    script: &Script,
    turns: &[Turn],
    terms: Terms,
    writes: &mut Writes,
) -> Checked<Verdict> {
    let names = Vec::from_iter(script.sessions.keys().copied());
    let mut sessions = script.sessions.clone();
    let place = |member| Place {
        member,
        database: DATABASES[0].to_owned(),
    };
    sessions.extend(BYSTANDERS.into_iter().zip((1..).map(place)));
    let mut stage = Stage::new(site, &sessions)?;
    let borrows = script.setup.iter().any(|sql| sql == BORROWS);
    for (count, turn) in (1..).zip(turns) {
        let (step, expected) = (&turn.step, &turn.statuses);
        let action = match &step.action {
            // On a slow machine, a timeout could also end a wait that would have passed.
            Action::Impatient(sql) if expected[&step.session].kind() != "55P03" => {
                &Action::Run(sql.clone())
            }
            Action::Run(sql) if borrows && (away::is_write(sql) || sql.contains(" FOR ")) => {
                &Action::Run(under_loan(sql, count))
            }
            action => action,
        };
        let member = sessions[&step.session].member;
        let is_write = member != HOME && step.sql().is_some_and(away::is_write);
        let trips = is_write.then(|| site.row_trips(member)).transpose()?;
        stage.begin(step.session, action)?;
        let may_wait = |name| expected.get(&name) == Some(&Status::Waits);
        let mut found = stage.settle(&names, may_wait, Pace::BRISK)?;
        let mut verdict = compare(script, &turns[..count], &found, &stage);
        // A slow machine must not fail a run, so what has not ended gets more time.
        if verdict.as_ref().is_some_and(|v| !terms.accepts(v)) {
            found.extend(stage.settle(&names, may_wait, terms.pace)?);
            verdict = compare(script, &turns[..count], &found, &stage);
        }
        if let Some(before) = trips
            && found[&step.session].has_written()
        {
            writes.count(before, site.row_trips(member)?);
        }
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
        if let Some(fault) = disturbed_bystander(&mut stage, terms.pace)? {
            let turns = Some(count);
            return Ok(Verdict::Differs(Failure { fault, turns }));
        }
        if let Some(verdict) = verdict {
            return Ok(verdict);
        }
    }
    Ok(Verdict::Agrees(Ending::Complete))
}

/// Judges the last of the turns. `None` if the comparison goes on.
fn compare(script: &Script, turns: &[Turn], found: &Statuses, stage: &Stage) -> Option<Verdict> {
    let step = turns.len();
    let early = |rule| Verdict::Agrees(Ending::Early { step, rule });
    let Some(difference) = Difference::find(script, turns, found, stage) else {
        let elsewhere = |(name, wait)| differences::waits_elsewhere(turns, name, &wait);
        return stage.busy().into_iter().find_map(elsewhere).map(early);
    };
    let failure = || Failure {
        fault: difference.to_string(),
        turns: Some(step),
    };
    Some(
        difference
            .excuse()
            .map_or_else(|| Verdict::Differs(failure()), early),
    )
}

/// Each one needs a fresh snapshot, a value of a sequence, a row lock and a commit.
fn disturbed_bystander(stage: &mut Stage<'_>, pace: Pace) -> Checked<Option<Fault>> {
    for name in BYSTANDERS {
        let sql = format!(
            "INSERT INTO harness.bystander VALUES ({name})
             ON CONFLICT (member) DO UPDATE SET visit = excluded.visit"
        );
        stage.begin(name, &Action::Run(sql))?;
    }
    let statuses = stage.settle(&BYSTANDERS, |_| false, pace)?;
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
