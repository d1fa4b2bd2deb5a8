//! `pgr drain`: prepares a member for a restart that the others don't notice.

use crate::new_member::during;
use crate::report::{Member, Report};
use crate::target::{Answer, TargetServer};
use crate::{interrupt, wait};
use local_group::Result;
use local_group::libpq::Connection;
use std::sync::mpsc;
use std::time::{Duration, Instant};

pub const SETTING: &str = "replication_drain";

/// A container is killed ten seconds after the signal, and the shutdown needs some of them.
const BEFORE_STOP: Duration = Duration::from_secs(4);

const TRANSACTIONS: &str = "SELECT format('%s at %s', pid, xact_start) FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND xact_start IS NOT NULL AND pid <> pg_backend_pid()";

const NO_MAJORITY: &str =
    "the members in service would be no majority without this one (see --force)";

/// How a handover ends.
#[derive(PartialEq, Eq, Debug)]
enum Handover {
    Done,
    /// Another member drains at the same time, the group can spare only one, and that one goes
    /// first.
    GiveWay,
}

/// Ends when the member can be stopped. After a failure or a signal it is in service as before.
///
/// The drain is then left to [`interrupt::undo`] and to signals, until [`interrupt::settle`].
pub fn drain(target: &TargetServer, grace: Duration, timeout: Duration, force: bool) -> Result<()> {
    let (begun, target) = (Instant::now(), target.clone().in_one_session());
    if let Some(id) = step_back(&target, grace, timeout, force)? {
        let left = timeout.saturating_sub(begun.elapsed());
        if let Err(why) = await_transactions(&target.of_member(id), left) {
            outln!("a stop would have to wait for transactions: {why}");
        }
        outln!("member {id} is drained");
    }
    Ok(())
}

/// The same without the wait for open transactions. Returns the member's number, unless it has no
/// duties.
pub fn step_back(
    target: &TargetServer,
    grace: Duration,
    timeout: Duration,
    force: bool,
) -> Result<Option<u16>> {
    let (begun, target) = (Instant::now(), target.clone().in_one_session());
    let left = || timeout.saturating_sub(begun.elapsed());
    let spare = move |session: &mut Connection| match Report::ask(session)? {
        report if force || others_are_a_majority(&report) => Ok(report),
        _ => Err(NO_MAJORITY.into()),
    };
    let await_turn = |target: &TargetServer| {
        wait::until(target, left(), spare).map_err(during("checking the group"))
    };
    let report = await_turn(&target)?;
    let (id, was_drained) = (report.member_id, report.state.starts_with("drain"));
    if !has_duties(&report) {
        outln!(
            "member {id} is {}, and has nothing to hand over",
            report.state
        );
        return Ok(None);
    }
    let target = target.of_member(id);
    let look = || {
        wait::until(&target, left(), move |session| {
            handover(&Report::ask(session)?, force, was_drained)
        })
    };
    loop {
        let (turn_on, own) = (
            |session: &mut Connection| set(session, "on"),
            target.clone(),
        );
        let outcome = interrupt::begin(
            || wait::until(&target, Duration::ZERO, turn_on),
            move || if was_drained { Ok(()) } else { undo(&own) },
        );
        let outcome = outcome.and_then(|()| look()).and_then(|first| {
            if first == Handover::GiveWay {
                return Ok(first);
            }
            // No balancer says that it has noticed. Meanwhile news of another drain arrives.
            std::thread::sleep(grace);
            look()
        });
        if outcome == Ok(Handover::Done) {
            break;
        }
        match (outcome, interrupt::undo()) {
            (Err(why), Err(also)) => return Err(during("draining")(format!("{why}; {also}"))),
            (outcome, undone) => undone.and(outcome.map_err(during("draining")))?,
        };
        outln!("member {id} stays in service until another drain has ended");
        await_turn(&target)?;
    }
    Ok(Some(id))
}

/// Of members that drain at once, the one with the lowest number goes first. A drain from before
/// this command is not the command's to end.
fn handover(report: &Report, force: bool, was_drained: bool) -> Answer<Handover> {
    let goes_first = |m: &Member| {
        m.id < report.member_id && m.state.as_ref().is_some_and(|s| s.starts_with("drain"))
    };
    if force || others_are_a_majority(report) {
        is_drained(report).map(|()| Handover::Done)
    } else if !was_drained && report.members.iter().any(goes_first) {
        Ok(Handover::GiveWay)
    } else {
        Err(NO_MAJORITY.into())
    }
}

pub fn undo(target: &TargetServer) -> Result<()> {
    wait::until(target, Duration::ZERO, |session| set(session, "DEFAULT"))
        .map_err(during("ending the drain"))
}

/// Hands over as much as a short time allows, if there is somebody to take it.
pub fn before_stop(target: &TargetServer) -> Answer<()> {
    let (target, (sender, outcome)) = (target.clone(), mpsc::channel());
    let hand_over = move || {
        let is_useful = |session: &mut Connection| {
            Report::ask(session).is_ok_and(|report| {
                has_duties(&report)
                    && others_are_a_majority(&report)
                    && is_drained(&report).is_err()
            })
        };
        if let Ok(mut session) = target.open()
            && is_useful(&mut session)
        {
            set(&mut session, "on")?;
            while is_useful(&mut session) {
                std::thread::sleep(wait::POLL_INTERVAL);
            }
        }
        Ok(())
    };
    std::thread::spawn(move || sender.send(hand_over()));
    outcome
        .recv_timeout(BEFORE_STOP)
        .map_err(|_| "it takes too long")?
}

fn has_duties(report: &Report) -> bool {
    matches!(
        &*report.state,
        "online" | "lagging" | "draining" | "drained"
    )
}

pub fn others_are_a_majority(report: &Report) -> bool {
    let votes = |m: &&Member| m.votes();
    2 * report.others_in_service().filter(votes).count()
        > report.members.iter().filter(votes).count()
}

fn is_drained(report: &Report) -> Answer<()> {
    match &*report.state {
        "drained" => Ok(()),
        state => Err(format!("the member is still {state}")),
    }
}

fn set(session: &mut Connection, value: &str) -> Answer<()> {
    (session.execute(&format!("ALTER SYSTEM SET {SETTING} = {value}")))
        .and_then(|()| session.execute("SELECT pg_reload_conf()"))
        .map_err(|e| e.to_string())
}

/// Waits for those that are open now. A pool may begin new ones for ever.
pub fn await_transactions(target: &TargetServer, timeout: Duration) -> Answer<()> {
    let open = |session: &mut Connection| {
        let rows = (session.hide_other_members())
            .and_then(|()| session.query(TRANSACTIONS))
            .map_err(|e| e.to_string())?;
        Ok(Vec::from_iter(
            rows.iter().map(|row| row.text(0).to_owned()),
        ))
    };
    let early = wait::until(target, timeout, open)?;
    wait::until(target, timeout, move |session| {
        match open(session)?
            .iter()
            .filter(|one| early.contains(one))
            .count()
        {
            0 => Ok(()),
            count => Err(format!("{count} still open")),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(own: u16, states: &[&str]) -> Report {
        let member = |(id, state): (u16, &&str)| Member {
            id,
            role: "voter".into(),
            is_connected: true,
            state: Some((*state).into()),
            ..Member::default()
        };
        Report {
            member_id: own,
            state: states[usize::from(own) - 1].into(),
            members: (1..).zip(states).map(member).collect(),
            ..Report::default()
        }
    }

    #[test]
    fn of_two_drains_only_the_one_with_the_higher_number_gives_way() {
        let both = ["draining", "online", "drained"];
        assert_eq!(
            handover(&report(1, &both), false, false),
            Err(NO_MAJORITY.into())
        );
        assert_eq!(
            handover(&report(3, &both), false, false),
            Ok(Handover::GiveWay)
        );
        assert!(handover(&report(3, &both), false, true).is_err());
        assert_eq!(handover(&report(3, &both), true, false), Ok(Handover::Done));
        let five = ["drained", "drained", "online", "online", "online"];
        assert_eq!(
            handover(&report(2, &five), false, false),
            Ok(Handover::Done)
        );
        assert!(handover(&report(3, &["failed", "online", "drained"]), false, false).is_err());
    }
}
