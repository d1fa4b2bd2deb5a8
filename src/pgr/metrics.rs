//! The statistics of a member in the text format of Prometheus.

use super::report::{Report, members_source};
use super::survey::{Archiving, BackupState, Facts};
use local_group::libpq::{Connection, Error, Result, Row};
use local_group::scope;
use pgr_core::group_state::GroupState;
use std::fmt::Write as _;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// The conflicts of databases that have not answered in this time are left out.
const CONFLICTS_TIMEOUT: Duration = Duration::from_millis(1500);

/// Without conflicts, or while the databases are closed, none needs to be entered.
const HAS_CONFLICTS: &str = "SELECT FROM pg_stat_get_replication_group()
    WHERE certification_failures + local_victims + replays > 0
        AND state IN ('online', 'no_quorum', 'stalled', 'lagging', 'draining', 'drained')";

/// A metric: the end of its name, its SQL expression, and its help. A name that ends with `_total`
/// is a counter's.
type Metric = (&'static str, &'static str, &'static str);

const FAILURE: Metric = (
    "failure",
    "concat(failure) <> ''",
    "Whether the column failure has a text.",
);

#[rustfmt::skip]
const GROUP: &[Metric] = &[
    FAILURE,
    ("incarnation", "incarnation", "How often this member has started."),
    ("last_committed_gid", "last_committed_gid", "The GID up to which this member shows all transactions."),
    ("last_ordered_gid", "last_ordered_gid", "The last GID that the group has ordered."),
    ("flushed_gid", "flushed_gid", "The GID up to which WAL is on disk."),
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
    ("last_committed_gid", "last_committed_gid", "The GID up to which the member shows all transactions."),
    ("flushed_gid", "flushed_gid", "The GID up to which the member's WAL is on disk."),
    ("is_leader", "is_leader", "Whether the member leads."),
    ("leader_priority", "leader_priority", "The member's replication_leader_priority."),
    ("term", "term", "The term of the leader that the member knows."),
    ("elections_total", "elections", "Elections that the member has seen."),
    ("lag_seconds", "lag_seconds", "How far the member is behind."),
    ("round_trip_seconds", "round_trip_seconds", "Time of a message to the member and back."),
    ("flush_seconds", "flush_seconds", "Time that the member takes to flush the group log."),
    ("has_lease", "has_lease", "Whether the member has a read lease, so that commits wait for its promises."),
    ("promise_seconds", "promise_seconds", "Mean time from the ordering of a recent commit until the member's promise."),
    ("delay_seconds", "delay_seconds", "Mean time by which those promises came after a majority's."),
    ("late_fraction", "late_fraction", "The part of those promises that came late."),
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
const NO_LEASE: Metric = ("no_lease", "1", "Why the member has no read lease.");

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
    text += &family(
        server,
        prefix,
        &format!("{members} WHERE NOT has_lease"),
        &[id, address, ("reason", "reason")],
        &[NO_LEASE],
    )?;
    if server.query_opt(HAS_CONFLICTS)?.is_some() {
        text += &of_conflicts(server);
    }
    // The group's state matters most when these can't be had.
    if let Some(report) = Report::query(server)?
        && let Ok(facts) = Facts::ask(server, &report)
    {
        text += &of_facts(report.member_id, &facts);
    }
    Ok(Some(text))
}

/// The metrics of a server that waits for its first copy, and so has no number yet.
pub fn of_newcomer() -> String {
    let mut text = heading("postgres_r_state", STATE.2);
    for state in GroupState::ALL {
        let (name, value) = (state.name(), u8::from(state == GroupState::Joining));
        let _ = writeln!(text, "postgres_r_state{{state=\"{name}\"}} {value}");
    }
    text + &heading("postgres_r_failure", FAILURE.2) + "postgres_r_failure 0\n"
}

/// Only its own database knows the name of a table. A thread enters them, because a login may wait.
fn of_conflicts(server: &Connection) -> String {
    let labels = [
        ("database", "current_database()"),
        ("relation", "relid::regclass"),
    ];
    let sql = query("pg_stat_get_replication_conflicts()", &labels, CONFLICTS);
    let (begun, way, (sender, answers)) = (Instant::now(), server.same_server(), mpsc::channel());
    std::thread::spawn(move || {
        scope::visit(&mut Connection::open_at_once(&way)?, |database| {
            (sender.send(database.query(&sql)?)).map_err(|_| Error::new("the time is over"))
        })
    });
    let next = || answers.recv_timeout(CONFLICTS_TIMEOUT.saturating_sub(begun.elapsed()));
    let rows = Vec::from_iter(std::iter::from_fn(|| next().ok()).flatten());
    samples(&rows, "postgres_r_conflicts", &labels, CONFLICTS)
}

/// The label `system_id` lets a query compare the members of one group.
fn of_facts(member_id: u16, facts: &Facts) -> String {
    let (configuration, slots) = (&facts.configuration, &facts.slots);
    let backups = facts.backups;
    let count = |count: usize| Some(count as f64);
    let flag = |is: bool| Some(f64::from(u8::from(is)));
    #[rustfmt::skip]
    let metrics = [
        ("release", Some(1.0), "The release of Postgres-R and the version of PostgreSQL that the member runs."),
        ("settings_checksum", Some(configuration.settings_checksum().into()), "A checksum of the settings that members must have in common."),
        ("rules_checksum", configuration.rules_checksum().map(f64::from), "A checksum of pg_hba.conf and pg_ident.conf."),
        ("configuration_errors", count(configuration.errors.len() + usize::from(configuration.refused.is_some())).filter(|_| configuration.rules.is_some() || !configuration.errors.is_empty()), "Lines of the configuration that would make a start fail."),
        ("pending_restart_settings", count(configuration.pending_restart.len()), "Settings that a restart would change."),
        ("archiving", flag(facts.archiving != Archiving::Off), "Whether archive_mode is on."),
        ("archiving_fails", flag(facts.archiving == Archiving::Failing).filter(|_| facts.archiving != Archiving::Unknown), "Whether archiving fails, hangs, or lacks a command."),
        ("archive_backlog", facts.backlog.map(|backlog| backlog.files as f64), "Files of WAL that wait to be archived."),
        ("backups", flag(backups.state != BackupState::Off), "Whether pgr run takes backups of this member."),
        ("backup_fails", flag(backups.state == BackupState::Failing), "Whether the last attempt to take a backup has failed."),
        ("backup_overdue", flag(backups.is_overdue(facts.clock.time)), "Whether the last backup is older than two intervals and an hour."),
        ("last_backup_timestamp_seconds", backups.last, "The end of this member's last backup, since 1970."),
        ("backup_interval_seconds", backups.interval, "The time between two backups."),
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
            let (release, version) = (&facts.release, &facts.postgresql_version);
            labels += &format!(",release=\"{release}\",postgresql_version=\"{version}\"");
        }
        let name = format!("postgres_r_{name}");
        let _ = writeln!(text, "{}{name}{{{labels}}} {value}", heading(&name, help));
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
    let rows = server.query(&query(source, labels, metrics))?;
    Ok(samples(&rows, prefix, labels, metrics))
}

fn query(source: &str, labels: &[(&str, &str)], metrics: &[Metric]) -> String {
    let columns: Vec<&str> = (labels.iter().map(|l| l.1))
        .chain(metrics.iter().map(|m| m.1))
        .collect();
    format!("SELECT {} FROM {source}", columns.join(", "))
}

fn heading(name: &str, help: &str) -> String {
    let kind = if name.ends_with("_total") {
        "counter"
    } else {
        "gauge"
    };
    format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")
}

/// `rows` are those of [`query`].
fn samples(rows: &[Row], prefix: &str, labels: &[(&str, &str)], metrics: &[Metric]) -> String {
    let mut text = String::new();
    for (column, (name, _, help)) in (labels.len()..).zip(metrics) {
        if rows.iter().any(|row| row.get(column).is_some()) {
            text += &heading(&format!("{prefix}_{name}"), help);
        }
        for row in rows {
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
    text
}
