//! `pgr status`: the members as a table or as JSON. The exit code says whether all are sound.

use super::inspection::{self, Inspection};
use super::members::{Entry, Ways};
use super::report::{Member, Report, cell, time_cell, yes_or_no};
use super::survey::{Facts, Findings, Survey};
use local_group::libpq::Connection;
use local_group::status::{GroupState, group_state};
use local_group::{LocalGroup, LocalGroupError, Result, Server};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

/// How long the other members may take to answer.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// How long the other members may take to search each of their databases.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);

/// Prints the group as one member knows it.
pub fn of_member(entry: Entry, json: bool) -> Result<ExitCode> {
    let (mut member, ways) = (entry.session, entry.ways);
    let report = Report::ask(&mut member);
    let report = report.map_err(|why| LocalGroupError::new("asking the server", why))?;
    let (mut problems, own) = (report.problems(), Inspection::of(&mut member, &report));
    let survey = Survey::take(&mut member, &report, &ways, TIMEOUT);
    let others = inspect_others(&ways, &report, &survey);
    problems.extend(inspection::problems(&Vec::from_iter(
        own.iter().chain(&others),
    )));
    let local = own.unwrap_or_default().local;
    let mut findings = survey.findings();
    findings.problems.splice(0..0, problems);
    findings.notes.extend(report.notes());
    if json {
        let member = |m: &Member| {
            let own = json!({
                "member_id": m.id,
                "address": m.address,
                "connected": m.is_connected,
                "state": m.state,
                "last_committed_gid": m.last_committed_gid,
                "round_trip_seconds": m.round_trip_seconds,
            });
            joined([own, health_fields(m), survey.fields(m.id)])
        };
        let group = json!({
            "group": report.group,
            "database": report.database,
            "databases": report.databases,
            "member_id": report.member_id,
            "state": report.state,
            "failure": report.failure,
            "leader": report.leader().map(|m| m.id),
            "problems": findings.problems,
            "notes": findings.notes,
            "not_replicated": local,
            "members": Value::from_iter(report.members.iter().map(member)),
        });
        outln!("{group:#}");
    } else {
        outln!("{}", report.summary());
        print_table(&report.table());
        print_survey(&survey, &findings);
        local
            .iter()
            .for_each(|what| outln!("not replicated: {what}"));
    }
    Ok(ExitCode::from(u8::from(!findings.problems.is_empty())))
}

/// It finds the other members as `pgr verify` does. The survey tells of those that it has missed.
fn inspect_others(ways: &Ways, report: &Report, survey: &Survey) -> Vec<Inspection> {
    let ask = |member: &mut Connection, own: &Report| Ok(Inspection::of(member, own));
    let answers = ways.ask_others(report, SEARCH_TIMEOUT, ask).into_iter();
    let has_answered = |id| survey.0.get(&id).is_some_and(|facts| facts.is_ok());
    let found = answers.filter_map(|(id, answer)| {
        answer.unwrap_or_else(|why| {
            has_answered(id).then(|| Inspection::unanswered(id, &why.message))
        })
    });
    found.collect()
}

fn health_fields(m: &Member) -> Value {
    json!({
        "role": m.role,
        "is_leader": m.is_leader,
        "leader_priority": m.leader_priority,
        "term": m.term,
        "elections": m.elections,
        "lag_seconds": m.lag_seconds,
        "flush_seconds": m.flush_seconds,
        "has_lease": m.has_lease,
        "lease_reason": m.lease_reason,
        "promise_seconds": m.promise_seconds,
        "delay_seconds": m.delay_seconds,
        "late_fraction": m.late_fraction,
    })
}

/// One object with the fields of all these.
fn joined(objects: impl IntoIterator<Item = Value>) -> Value {
    let fields = objects.into_iter().flat_map(|object| match object {
        Value::Object(fields) => fields,
        other => unreachable!("{other} is no object"),
    });
    Value::Object(fields.collect())
}

/// A server of a local group, with its answers or the state that stands for them.
struct Local<'a> {
    server: &'a Server,
    said: std::result::Result<(Report, GroupState), String>,
    inspection: Option<Inspection>,
}

impl Local<'_> {
    const HEADINGS: [&'static str; 18] = [
        "member",
        "port",
        "state",
        "committed",
        "ordered",
        "queue",
        "voters",
        "commits",
        "applied",
        "conflicts",
        "errors",
        "leader",
        "elections",
        "lag",
        "round trip",
        "flush",
        "lease",
        "delay",
    ];

    fn ask<'a>(server: &'a Server, survey: &mut Survey) -> Local<'a> {
        let mut inspection = None;
        let mut ask = || {
            let mut member = server.open("postgres").map_err(|e| e.to_string())?;
            let report = Report::ask(&mut member)?;
            inspection = Inspection::of(&mut member, &report);
            (survey.0).insert(
                report.member_id,
                Facts::ask(&mut member, &report).map_err(local_group::libpq::Error::new),
            );
            Ok((report, group_state(server).map_err(|e| e.cause)?))
        };
        let said = match server.pid() {
            None => Err("down".into()),
            Some(_) => ask().map_err(|why: String| format!("unknown: {why}")),
        };
        Local {
            server,
            said,
            inspection,
        }
    }

    /// The longest round trip to another member.
    fn round_trip(report: &Report) -> Option<f64> {
        (report.members.iter().filter_map(|m| m.round_trip_seconds)).reduce(f64::max)
    }

    fn cells(&self) -> Vec<String> {
        let mut cells = vec![self.server.number.to_string(), self.server.port.to_string()];
        let (report, g) = match &self.said {
            Ok(said) => said,
            Err(state) => {
                cells.push(state.clone());
                return cells;
            }
        };
        let own = report.own();
        cells.extend([
            g.state.clone(),
            g.last_committed_gid.to_string(),
            g.last_ordered_gid.to_string(),
            g.apply_queue.to_string(),
            format!("{}/{}", g.voters, g.members),
            g.commits.to_string(),
            g.applied.to_string(),
            (g.certification_failures + g.local_victims).to_string(),
            g.helper_errors.to_string(),
            cell(own.and_then(|m| m.is_leader).map(yes_or_no)),
            cell(own.and_then(|m| m.elections)),
            time_cell(own.and_then(|m| m.lag_seconds)),
            time_cell(Self::round_trip(report)),
            time_cell(own.and_then(|m| m.flush_seconds)),
            cell(own.map(Member::lease_cell)),
            time_cell(own.and_then(|m| m.delay_seconds)),
        ]);
        cells
    }

    fn json(&self, survey: &Survey) -> Value {
        let state = self
            .said
            .as_ref()
            .map_or_else(|state| state, |(_, g)| &g.state);
        let mut objects = vec![json!({
            "member": self.server.number,
            "port": self.server.port,
            "state": state,
        })];
        if let Ok((report, g)) = &self.said {
            let nothing = Inspection::default();
            let inspection = self.inspection.as_ref().unwrap_or(&nothing);
            objects.push(json!({
                "group": g.group,
                "database": g.database,
                "member_id": g.member,
                "last_committed_gid": g.last_committed_gid,
                "last_ordered_gid": g.last_ordered_gid,
                "apply_queue": g.apply_queue,
                "members": g.members,
                "voters": g.voters,
                "commits": g.commits,
                "applied": g.applied,
                "certification_failures": g.certification_failures,
                "local_victims": g.local_victims,
                "helper_errors": g.helper_errors,
                "not_replicated": inspection.local,
                "invalid_indexes": inspection.invalid,
                "failure": g.failure,
                "round_trip_seconds": Self::round_trip(report),
            }));
            objects.extend(report.own().map(health_fields));
            objects.push(survey.fields(report.member_id));
        }
        joined(objects)
    }
}

/// Prints what each member of a local group says of itself.
pub fn of_folder(group: &LocalGroup, json: bool) -> ExitCode {
    let mut survey = Survey(BTreeMap::new());
    let members = Vec::from_iter(
        group
            .servers
            .iter()
            .map(|server| Local::ask(server, &mut survey)),
    );
    let (mut problems, mut unreached) = (BTreeSet::new(), Vec::new());
    let inspections = Vec::from_iter(members.iter().flat_map(|member| &member.inspection));
    problems.extend(inspection::problems(&inspections));
    for member in &members {
        match &member.said {
            Ok((report, _)) => problems.extend(report.problems()),
            Err(_) => unreached.push(member.server.number.to_string()),
        }
    }
    if !unreached.is_empty() {
        problems.insert(format!("not reached: member {}", unreached.join(", ")));
    }
    let mut findings = survey.findings();
    findings.problems.splice(0..0, problems);
    let first = members.iter().find_map(|member| member.said.as_ref().ok());
    (findings.notes).extend(first.iter().flat_map(|(report, _)| report.notes()));
    if json {
        outln!(
            "{:#}",
            Value::from_iter(members.iter().map(|member| member.json(&survey)))
        );
        (findings.problems.iter()).for_each(|problem| eprintln!("{problem}"));
    } else {
        let mut table = vec![Local::HEADINGS.map(String::from).to_vec()];
        table.extend(members.iter().map(Local::cells));
        print_table(&table);
        print_survey(&survey, &findings);
        let local = BTreeSet::from_iter(inspections.iter().flat_map(|one| &one.local));
        local
            .iter()
            .for_each(|what| outln!("not replicated: {what}"));
    }
    ExitCode::from(u8::from(!findings.problems.is_empty()))
}

pub fn print_survey(survey: &Survey, findings: &Findings) {
    outln!();
    print_table(&survey.table());
    for problem in &findings.problems {
        outln!("{problem}");
    }
    for note in &findings.notes {
        outln!("note: {note}");
    }
}

pub fn print_table(rows: &[Vec<String>]) {
    let width = |column: usize| {
        rows.iter()
            .filter_map(|row| row.get(column))
            .map(String::len)
            .max()
    };
    for row in rows {
        let pad = |(i, cell): (usize, &String)| format!("{cell:0$}", width(i).unwrap_or_default());
        let cells: Vec<String> = row.iter().enumerate().map(pad).collect();
        outln!("{}", cells.join("  ").trim_end());
    }
}
