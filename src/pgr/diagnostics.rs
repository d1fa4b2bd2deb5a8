//! `pgr report`: what a maintainer needs to know about a group, as one text.
//!
//! Invariant: it prints only what is listed here. Statements, logs and the column `failure` are
//! missing because they can quote rows.

use crate::members::Entry;
use crate::new_member::during;
use crate::report::Report;
use crate::status::{TIMEOUT, print_survey, print_table};
use crate::survey::{Configuration, Survey};
use crate::target::Answer;
use local_group::libpq::{self, Connection};
use local_group::{Result, scope};
use std::fmt::Write as _;

/// Headings, each with the text after FROM.
const SECTIONS: &[(&str, &str)] = &[
    ("server", "(SELECT postgres_r_version(), version(), pg_postmaster_start_time() AS started, now(), timeline_id FROM pg_control_checkpoint())"),
    ("group", "pg_stat_get_replication_group()"),
    ("members", "pg_stat_get_replication_members()"),
    ("health", "pg_stat_get_replication_health()"),
    ("leases", "pg_stat_get_replication_leases()"),
    ("group log", "pg_stat_get_replication_log()"),
    ("blockers", "pg_stat_get_replication_blockers()"),
    ("round trips", "pg_stat_get_replication_round_trips()"),
    ("lock waits", "pg_stat_get_replication_lock_waits()"),
    ("open transactions", "pg_stat_get_replication_open_transactions()"),
    ("failover slots", "pg_stat_get_replication_failover_slots()"),
    ("slots", "(SELECT slot_name, plugin, slot_type, database, active, wal_status, invalidation_reason FROM pg_replication_slots)"),
    ("archiver", "pg_stat_archiver"),
    ("databases", "(SELECT datname, numbackends, xact_commit, xact_rollback, deadlocks, checksum_failures FROM pg_stat_database)"),
    ("processes", "(SELECT backend_type, state, wait_event_type, wait_event, count(*), min(xact_start) AS oldest_transaction
        FROM pg_stat_activity GROUP BY 1, 2, 3, 4 ORDER BY 1, 2, 3, 4)"),
];

/// Each database shows its own.
const CONFLICTS: &str = "SELECT to_jsonb(r) FROM (SELECT current_database(), * FROM pg_stat_get_replication_conflicts()) r";

const LEFT_OUT: &str = "(left out)";

pub fn print(entry: Entry) -> Result<()> {
    let Entry { mut session, ways } = entry;
    let mut report = Report::ask(&mut session).map_err(during("asking the server"))?;
    report.failure = report.failure.map(|_| LEFT_OUT.into());
    outln!("pgr {}\n{}", env!("CARGO_PKG_VERSION"), report.summary());
    print_table(&report.table());
    let survey = Survey::take(&mut session, &report, &ways, TIMEOUT);
    let mut findings = survey.findings();
    findings.problems.splice(0..0, report.problems());
    print_survey(&survey, &findings);
    let mut members = ways.ask_others(&report, TIMEOUT, describe);
    members.insert(
        report.member_id,
        describe(&mut session, &report).map_err(libpq::Error::new),
    );
    for (id, text) in members {
        let text = text.unwrap_or_else(|why| format!("not reached: {}", why.message));
        outln!("\n# member {id}\n{}", text.trim_end());
    }
    Ok(())
}

/// A section that fails has the error in place of its rows.
fn describe(server: &mut Connection, _: &Report) -> Answer<String> {
    let mut text = String::new();
    let mut section = |heading: &str, lines: libpq::Result<Vec<String>>| {
        let _ = writeln!(text, "\n## {heading}");
        let lines = lines.unwrap_or_else(|e| vec![format!("error: {e}")]);
        text.extend(lines.into_iter().map(|line| line + "\n"));
    };
    server.hide_other_members().map_err(|e| e.to_string())?;
    for (heading, source) in SECTIONS {
        let sql = format!("SELECT to_jsonb(r) - 'failure' FROM {source} r");
        section(heading, texts(server, &sql));
    }
    let conflicts = scope::in_all(server, |database| texts(database, CONFLICTS));
    section("conflicts", conflicts);
    let configuration = Configuration::ask(server).map_err(|e| e.to_string())?;
    let changed = configuration
        .settings
        .iter()
        .filter(|(_, setting)| !setting.is_default);
    let lines = changed.map(|(name, setting)| {
        format!(
            "{name} = {}",
            if setting.may_be_shown {
                &setting.value
            } else {
                LEFT_OUT
            }
        )
    });
    section(
        "settings that differ from their defaults",
        Ok(lines.collect()),
    );
    if let Some(rules) = configuration.rules {
        section("pg_hba.conf", Ok(rules.hba));
        section("pg_ident.conf", Ok(rules.ident));
    }
    Ok(text)
}

fn texts(server: &mut Connection, sql: &str) -> libpq::Result<Vec<String>> {
    let rows = server.query(sql)?;
    Ok(rows.iter().map(|row| row.text(0).into()).collect())
}
