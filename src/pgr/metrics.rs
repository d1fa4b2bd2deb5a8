//! The statistics of a member in the text format of Prometheus.

use super::report::{Report, members_source};
use super::survey::{Archiving, Facts};
use local_group::libpq::{Connection, Result};
use pgr_core::group_state::GroupState;
use std::fmt::Write as _;

/// A metric: the end of its name, its SQL expression, and its help. A name that ends with `_total`
/// is a counter's.
type Metric = (&'static str, &'static str, &'static str);

#[rustfmt::skip]
const GROUP: &[Metric] = &[
    ("failure", "concat(failure) <> ''", "Whether the column failure has a text."),
    ("incarnation", "incarnation", "How often this member has started."),
    ("last_committed_gid", "last_committed_gid", "The position up to which this member shows all transactions."),
    ("last_ordered_gid", "last_ordered_gid", "The last position that the group has ordered."),
    ("flushed_gid", "flushed_gid", "The position up to which WAL is on disk."),
    ("apply_queue", "apply_queue", "Transactions that wait to be applied here."),
    ("in_flight", "in_flight", "Transactions of this member that wait for the group."),
    ("members", "members", "Members of the group."),
    ("voters", "voters", "Members that count in majorities."),
    ("commits_total", "commits", "Committed transactions of this member's clients."),
    ("applied_total", "applied", "Transactions of other members that were applied here."),
    ("certification_failures_total", "certification_failures", "Transactions that lost a conflict at COMMIT."),
    ("local_victims_total", "local_victims", "Transactions that lost a conflict before COMMIT."),
    ("replays_total", "replays", "Transactions that a helper committed in place of their session."),
    ("helper_errors_total", "helper_errors", "Failed attempts to apply a change."),
    ("trigger_errors_total", "trigger_errors", "Triggers that failed where changes are applied."),
    ("changeset_bytes_total", "changeset_bytes", "Bytes that this member's transactions have sent."),
];

#[rustfmt::skip]
const MEMBER: &[Metric] = &[
    ("is_self", "is_self", "Whether this is the member that was asked."),
    ("connected", "connected", "Whether the member is connected."),
    ("last_committed_gid", "last_committed_gid", "The position up to which the member shows all transactions."),
    ("flushed_gid", "flushed_gid", "The position up to which the member's WAL is on disk."),
    ("is_leader", "is_leader", "Whether the member leads."),
    ("leader_priority", "leader_priority", "The member's replication_leader_priority."),
    ("term", "term", "The term of the leader that the member knows."),
    ("elections_total", "elections", "Elections that the member has seen."),
    ("lag_seconds", "lag_seconds", "How far the member is behind."),
    ("round_trip_seconds", "round_trip_seconds", "Time of a message to the member and back."),
    ("flush_seconds", "flush_seconds", "Time that the member takes to flush the group log."),
];

#[rustfmt::skip]
const CONFLICTS: &[Metric] = &[
    ("local_victims_total", "local_victims", "Transactions that lost a conflict before COMMIT."),
    ("certification_failures_total", "certification_failures", "Transactions that lost a conflict at COMMIT."),
    ("below_floor_total", "below_floor", "Transactions that ran for longer than the group remembers."),
    ("replays_total", "replays", "Transactions that a helper committed in place of their session."),
    ("retries_total", "retries", "Transactions that the server retried."),
];

const STATE: Metric = (
    "state",
    "state = possible",
    "1 for the current state, 0 for the others.",
);
const ROLE: Metric = ("role", "1", "The member's role.");

/// All metrics, or `None` for a server without a group. They come from functions, because the views
/// are in the replicated database, which may be closed.
pub fn collect(server: &mut Connection) -> Result<Option<String>> {
    let (group, members) = ("pg_stat_get_replication_group()", members_source(server)?);
    let states = format!(
        "unnest('{{{}}}'::text[]) possible",
        GroupState::ALL.map(GroupState::name).join(",")
    );
    let (id, address, state) = (
        ("member_id", "member_id"),
        ("address", "address"),
        ("state", "possible"),
    );
    let mut text = family(server, "postgres_r", group, &[id], GROUP)?;
    if text.is_empty() {
        return Ok(None);
    }
    text += &family(
        server,
        "postgres_r",
        &format!("{group}, {states}"),
        &[id, state],
        &[STATE],
    )?;
    let prefix = "postgres_r_member";
    text += &family(server, prefix, &members, &[id, address], MEMBER)?;
    text += &family(
        server,
        prefix,
        &members,
        &[id, address, ("role", "role")],
        &[ROLE],
    )?;
    text += &family(
        server,
        prefix,
        &format!("{members}, {states}"),
        &[id, address, state],
        &[STATE],
    )?;
    let (conflicts, relation) = (
        "pg_stat_get_replication_conflicts()",
        ("relation", "relid::regclass"),
    );
    text += &family(
        server,
        "postgres_r_conflicts",
        conflicts,
        &[relation],
        CONFLICTS,
    )?;
    // The group's state matters most when these can't be had.
    if let Some(report) = Report::query(server)?
        && let Ok(facts) = Facts::ask(server, &report)
    {
        text += &of_facts(report.member_id, &facts);
    }
    Ok(Some(text))
}

/// The label `system_id` lets a query compare the members of one group.
fn of_facts(member_id: u16, facts: &Facts) -> String {
    let (configuration, slots) = (&facts.configuration, &facts.slots);
    let count = |count: usize| Some(count as f64);
    let flag = |is: bool| Some(f64::from(u8::from(is)));
    #[rustfmt::skip]
    let metrics = [
        ("release", Some(1.0), "The release of Postgres-R that the member runs."),
        ("settings_checksum", Some(configuration.settings_checksum().into()), "A checksum of the settings that members must have in common."),
        ("rules_checksum", configuration.rules_checksum().map(f64::from), "A checksum of pg_hba.conf and pg_ident.conf."),
        ("configuration_errors", configuration.rules.as_ref().and(count(configuration.errors.len())), "Lines of the configuration that would make a start fail."),
        ("pending_restart_settings", count(configuration.pending_restart.len()), "Settings that a restart would change."),
        ("archiving", flag(facts.archiving != Archiving::Off), "Whether archive_mode is on."),
        ("archiving_fails", flag(facts.archiving == Archiving::Failing), "Whether archiving fails, or lacks a command."),
        ("disk_free_bytes", facts.disk.map(|disk| disk.free as f64), "Free space on the disk of the data or of WAL, whichever is fuller."),
        ("disk_size_bytes", facts.disk.map(|disk| disk.size as f64), "The size of that disk."),
        ("clock_seconds", Some(facts.clock.time), "The server's clock, since 1970."),
        ("slots", count(slots.len()), "Replication slots."),
        ("slots_lost", count(slots.iter().filter(|slot| slot.is_lost).count()), "Slots that were invalidated."),
        ("slots_idle", count(slots.iter().filter(|slot| slot.is_idle).count()), "Slots without a consumer that keep more WAL than max_wal_size."),
        ("failover_slots_unready", count(facts.unready_slots.len()), "Failover slots whose consumers can't go on at this member."),
    ];
    let mut text = String::new();
    for (name, value, help) in metrics {
        let Some(value) = value else { continue };
        let mut labels = format!(
            "member_id=\"{member_id}\",system_id=\"{}\"",
            facts.system_id
        );
        if name == "release" {
            labels += &format!(",release=\"{}\"", facts.release);
        }
        let name = format!("postgres_r_{name}");
        let _ = writeln!(
            text,
            "# HELP {name} {help}\n# TYPE {name} gauge\n{name}{{{labels}}} {value}"
        );
    }
    text
}

/// Metrics with a sample for each row of `source`, but none for NULL. A label is a name and an SQL
/// expression.
fn family(
    server: &mut Connection,
    prefix: &str,
    source: &str,
    labels: &[(&str, &str)],
    metrics: &[Metric],
) -> Result<String> {
    let columns: Vec<&str> = (labels.iter().map(|l| l.1))
        .chain(metrics.iter().map(|m| m.1))
        .collect();
    let rows = server.query(&format!("SELECT {} FROM {source}", columns.join(", ")))?;
    let mut text = String::new();
    for (column, (name, _, help)) in (labels.len()..).zip(metrics) {
        if rows.iter().any(|row| row.get(column).is_some()) {
            let kind = if name.ends_with("_total") {
                "counter"
            } else {
                "gauge"
            };
            let _ = writeln!(
                text,
                "# HELP {prefix}_{name} {help}\n# TYPE {prefix}_{name} {kind}"
            );
        }
        for row in &rows {
            let value = match row.get(column) {
                None => continue,
                Some("t") => "1",
                Some("f") => "0",
                Some(number) => number,
            };
            let label = |(i, (label, _)): (usize, &(&str, &str))| {
                let value = row.text(i).replace('\\', "\\\\").replace('"', "\\\"");
                format!("{label}=\"{}\"", value.replace('\n', "\\n"))
            };
            let labels: Vec<String> = labels.iter().enumerate().map(label).collect();
            let _ = writeln!(text, "{prefix}_{name}{{{}}} {value}", labels.join(","));
        }
    }
    Ok(text)
}
