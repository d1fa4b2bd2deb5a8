//! `pgr restart`: restarts all members in turn, from any machine.
//!
//! SQL can't start a server. So the command leaves the file [`RESTART`] in a member's data
//! directory, and the `pgr run` of that member does the rest.
//!
//! Invariant: it asks a member to restart only while that is drained, and after the one before it
//! is online again. It keeps no state, so it can be interrupted and repeated.

use crate::arguments::Restart;
use crate::members::{self, Entry};
use crate::new_member::during;
use crate::report::{Member, Report};
use crate::sessions::{self, Departure};
use crate::status::TIMEOUT;
use crate::survey::{Backlog, Configuration, Secrets};
use crate::target::{Answer, RESTART, SUPERVISED, TargetServer};
use crate::{drain, interrupt, wait};
use local_group::libpq::{Connection, Conninfo, Error};
use local_group::{LocalGroupError, Result};
use std::time::Duration;

/// An archive gets this long to show that it works.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(30);

/// A member that can be restarted.
struct Ready {
    server: Conninfo,
    is_pending: bool,
    is_drained: bool,
}

pub fn restart(flags: &Restart) -> Result<()> {
    interrupt::watch()?;
    let target =
        TargetServer::with_password(flags.server.dir.clone(), flags.server.connection.as_deref())?;
    let turns = plan(&target, flags)?;
    if !flags.force {
        check_archives(&turns)?;
    }
    for (id, member) in &turns {
        take_turn(*id, member, flags)
            .map_err(|e| LocalGroupError::of((*id).into(), e.step, e.cause))?;
    }
    // The next command may ask another member, which has not heard of the last one yet.
    for (_, member) in &turns {
        let is_sound =
            |session: &mut Connection| Report::ask(session)?.problems().pop().map_or(Ok(()), Err);
        if let Err(problem) = wait::until(member, TIMEOUT, is_sound) {
            outln!("{problem}");
            break;
        }
    }
    outln!("members restarted: {}", turns.len());
    Ok(())
}

/// Checks all members before it touches one. Returns those to restart, in their order.
fn plan(target: &TargetServer, flags: &Restart) -> Result<Vec<(u16, TargetServer)>> {
    let step = "checking the group";
    let Entry { mut session, ways } = Entry::open(target)?;
    let report = Report::ask(&mut session).map_err(during(step))?;
    if !flags.force && report.members.iter().filter(|m| m.votes()).count() < 3 {
        let why = "with fewer than three voters, each restart interrupts all writes (see --force)";
        return Err(during(step)(why));
    }
    let mut answers = ways.ask_others(&report, TIMEOUT, check);
    answers.insert(
        report.member_id,
        check(&mut session, &report).map_err(Error::new),
    );
    let mut turns = Vec::new();
    for member in &report.members {
        let id = member.id;
        if member.role == "witness" {
            outln!("member {id} is a witness, and is left out");
            continue;
        }
        let answer = answers
            .remove(&id)
            .unwrap_or_else(|| Err(Error::new("it is not connected")));
        let ready = answer.map_err(|why| LocalGroupError::of(id.into(), step, why.message))?;
        if ready.is_pending || !flags.pending {
            turns.push((member, ready));
        }
    }
    // A command that was killed has left its member drained. The lead should move only once.
    turns.sort_by_key(|(member, ready)| (!ready.is_drained, member.is_leader));
    let way = |(member, ready): (&Member, Ready)| {
        let way = match member.id == report.member_id && target.is_local() {
            true => target.clone(),
            // The user may have named a balancer, which leads elsewhere the next time.
            false => TargetServer::at(members::look(&ways.like, member).unwrap_or(ready.server)),
        };
        (member.id, way.of_member(member.id).in_one_session())
    };
    Ok(turns.into_iter().map(way).collect())
}

/// A server shuts down only when it has archived all its WAL, or has failed to. So each member gets
/// a segment to archive.
fn check_archives(members: &[(u16, TargetServer)]) -> Result<()> {
    const FAILURES: &str = "SELECT failed_count FROM pg_stat_archiver
        WHERE current_setting('archive_mode') <> 'off'
            AND current_setting('archive_command') || current_setting('archive_library') <> ''";
    const SWITCH: &str = "SELECT pg_create_restore_point('pgr restart'); SELECT pg_switch_wal()";
    let failures = |session: &mut Connection| {
        let row = session.query_opt(FAILURES).map_err(|e| e.message)?;
        Answer::Ok(row.and_then(|row| row.number::<u64>(0)))
    };
    for (id, member) in members {
        let begin = move |session: &mut Connection| {
            let before = failures(session)?;
            let switched = before.map(|_| session.execute(SWITCH)).transpose();
            switched.map(|_| before).map_err(|e| e.message)
        };
        let outcome = wait::until(member, Duration::ZERO, begin).and_then(|before| {
            wait::until(member, ARCHIVE_TIMEOUT, move |session| {
                let backlog = Backlog::ask(session).map_err(|e| e.message)?;
                match backlog.map_or(0, |backlog| backlog.files) {
                    files if files > 0 && before.is_some() && failures(session)? == before => {
                        Err(format!(
                            "its shutdown would wait for its archive, which has not taken {files} files of WAL (see --force)"
                        ))
                    }
                    _ => Ok(()),
                }
            })
        });
        outcome.map_err(|why| LocalGroupError::of((*id).into(), "checking the group", why))?;
    }
    Ok(())
}

fn check(session: &mut Connection, report: &Report) -> Answer<Ready> {
    let sql = format!(
        "SELECT current_setting('is_superuser')::bool, current_setting('{SUPERVISED}', true) = 'on'"
    );
    let row = session.query_one(&sql).map_err(|e| e.message)?;
    if !row.is_true(0) {
        return Err("only a superuser can restart it".into());
    }
    if !row.is_true(1) {
        return Err("it does not run under a `pgr run` that can restart it".into());
    }
    let is_drained = report.state.starts_with("drain");
    if !is_drained && report.state != "online" {
        return Err(format!("it is {}", report.state));
    }
    let configuration = Configuration::ask(session).map_err(|e| e.message)?;
    if let Some(place) = configuration.errors.first() {
        return Err(format!(
            "it would not start again: there is an error in {place}"
        ));
    }
    let secrets = Secrets::ask(session).map_err(|e| e.message)?;
    if let Some(problem) = secrets.problem() {
        return Err(format!("it might not get in again: {problem}"));
    }
    Ok(Ready {
        server: session.same_server(),
        is_pending: !configuration.pending_restart.is_empty(),
        is_drained,
    })
}

fn take_turn(id: u16, member: &TargetServer, flags: &Restart) -> Result<()> {
    let [grace, timeout] = [flags.grace, flags.timeout].map(Duration::from_secs);
    let force = flags.force;
    let limit = timeout.min(sessions::PLANNED);
    if drain::step_back(member, grace, limit, force)?.is_some() {
        outln!("member {id} is drained");
    }
    if let Some(departure) = Departure::ask(member) {
        departure.see_off(member, limit, |news| outln!("member {id}: {news}"));
    }
    let ask = move |session: &mut Connection| request(session, id, force);
    let outcome = interrupt::hold(|| wait::until(member, Duration::ZERO, ask))
        .map_err(during("asking for the restart"))
        .and_then(|before| {
            let is_back = move |session: &mut Connection| {
                if started(session)? == before {
                    return Err("its server has not stopped".into());
                }
                wait::online(session)
            };
            wait::until(member, timeout, is_back)
                .map_err(during("waiting until it is online again"))
        });
    if outcome.is_err() {
        // If its server still runs, that should take clients again.
        let _ = interrupt::undo();
    }
    interrupt::settle();
    outcome.map(|_| outln!("member {id} is online again"))
}

/// Returns the time of the start of the server that is to end.
fn request(session: &mut Connection, id: u16, force: bool) -> Answer<String> {
    let report = Report::ask(session)?;
    if (report.member_id, &*report.state) != (id, "drained") {
        return Err(format!(
            "member {} answers, and is {}",
            report.member_id, report.state
        ));
    }
    // Another member may have failed while this one has waited for its transactions.
    if !force && !drain::others_are_a_majority(&report) {
        return Err("the other members are no longer a majority".into());
    }
    let before = started(session)?;
    let copy = format!(
        "SELECT format('COPY (SELECT) TO %L', current_setting('data_directory') || '/{RESTART}')"
    );
    let copy = session.query_one(&copy).map_err(|e| e.message)?;
    match session.execute(copy.text(0)) {
        // The shutdown may be quicker than the answer.
        Err(e) if e.code.as_deref().is_some_and(|code| code != "57P01") => Err(e.message),
        _ => Ok(before),
    }
}

fn started(session: &mut Connection) -> Answer<String> {
    let row = session.query_one("SELECT extract(epoch FROM pg_postmaster_start_time())");
    row.map(|row| row.text(0).into()).map_err(|e| e.message)
}
