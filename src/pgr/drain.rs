//! `pgr drain`: prepares a member for a restart that the others don't notice.

use crate::new_member::during;
use crate::report::{Member, Report};
use crate::target::{Answer, Target};
use crate::wait;
use local_group::Result;
use local_group::libpq::Connection;
use std::sync::mpsc;
use std::time::{Duration, Instant};

pub const SETTING: &str = "replication_drain";

/// A container is killed ten seconds after the signal, and the shutdown needs some of them.
const BEFORE_STOP: Duration = Duration::from_secs(4);

const TRANSACTIONS: &str = "SELECT format('%s at %s', pid, xact_start) FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND xact_start IS NOT NULL AND pid <> pg_backend_pid()";

/// Ends when the member can be stopped. After a failure it is in service as before.
pub fn drain(target: &Target, grace: Duration, timeout: Duration, force: bool) -> Result<()> {
    let begun = Instant::now();
    let left = || timeout.saturating_sub(begun.elapsed());
    let spare = move |session: &mut Connection| {
        let report = Report::ask(session)?;
        if force || others_are_a_majority(&report) {
            return Ok(report);
        }
        Err("the members in service would be no majority without this one (see --force)".into())
    };
    let report = wait::until(target, left(), spare).map_err(during("checking the group"))?;
    if !has_duties(&report) {
        println!(
            "member {} is {}, and has nothing to hand over",
            report.member_id, report.state
        );
        return Ok(());
    }
    wait::until(target, Duration::ZERO, |session| set(session, "on"))
        .map_err(during("draining"))?;
    // Another member may have begun to drain at the same time.
    if let Err(why) = wait::until(target, left(), move |session| is_drained(&spare(session)?)) {
        if !report.state.starts_with("drain") {
            undo(target)?;
        }
        return Err(during("draining")(why));
    }
    // No balancer says that it has noticed.
    std::thread::sleep(grace);
    if let Err(why) = await_transactions(target, left()) {
        println!("a stop would end transactions: {why}");
    }
    println!("member {} is drained", report.member_id);
    Ok(())
}

pub fn undo(target: &Target) -> Result<()> {
    wait::until(target, Duration::ZERO, |session| set(session, "DEFAULT"))
        .map_err(during("ending the drain"))
}

/// Hands over as much as a short time allows, if there is somebody to take it.
pub fn before_stop(target: &Target) -> Answer<()> {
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
fn await_transactions(target: &Target, timeout: Duration) -> Answer<()> {
    let open = |session: &mut Connection| {
        let rows = session.query(TRANSACTIONS).map_err(|e| e.to_string())?;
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
