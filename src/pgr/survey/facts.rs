//! What one server says about itself. Any role may ask; what it may not see stays unknown.

use super::archive::Backlog;
use super::backups::Backups;
use super::configuration::Configuration;
use super::disk::Disk;
use super::secrets::Secrets;
use crate::report::Report;
use crate::target::Answer;
use local_group::libpq::{Connection, Error, Result, Row};
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

const SERVER: &str = "SELECT to_regproc('postgres_r_version') IS NOT NULL,
        (SELECT system_identifier FROM pg_control_system()),
        current_setting('archive_mode') <> 'off',
        last_failed_time > coalesce(last_archived_time, '-infinity')
            OR (SELECT bool_and(setting = '') FROM pg_settings WHERE name IN ('archive_command', 'archive_library')),
        to_regproc('pg_stat_get_replication_failover_slots') IS NOT NULL,
        to_regproc('pg_stat_get_replication_log') IS NOT NULL,
        to_regproc('pg_stat_get_replication_clock') IS NOT NULL,
        nullif(current_setting('pgr.machine', true), ''),
        substring(current_setting('server_version') FROM '^[0-9.]+'),
        to_regproc('pg_stat_get_replication_versions') IS NOT NULL,
        NOT EXISTS (SELECT FROM pg_shdepend WHERE (refclassid, deptype) = ('pg_database'::regclass, 'w')),
        to_regproc('pg_stat_get_replication_early_xids') IS NOT NULL
    FROM pg_stat_archiver";

/// Data of stock PostgreSQL lacks the function until an upgrade has completed its catalogs.
const RELEASE: &str = "SELECT substring(postgres_r_version() FROM '^Postgres-R ([^,]*)')";

const VERSIONS: &str = "SELECT * FROM pg_stat_get_replication_versions()";

/// WAL counts as `extended` when it is beyond `max_wal_size`.
const SLOTS: &str = "SELECT slot_name, invalidation_reason IS NOT NULL, NOT active AND wal_status IN ('extended', 'unreserved')
    FROM pg_replication_slots WHERE NOT temporary ORDER BY 1";

const FAILOVER_SLOTS: &str = "SELECT slot_name, state FROM pg_stat_get_replication_failover_slots() WHERE state <> 'ready' ORDER BY 1";

const EARLY_XIDS: &str =
    "SELECT datname FROM pg_database d WHERE pg_stat_get_replication_early_xids(oid)
    OR EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) stored
        WHERE setdatabase = d.oid AND stored ~* '^replication_early_xids=(on|t|y|1)')";

const ABSENCE: &str = "SELECT max_absence_seconds FROM pg_stat_get_replication_log()";

const COMMIT_LEAD: &str =
    "SELECT extract(epoch FROM last_commit_time - group_time) FROM pg_stat_get_replication_clock()";

const IS_FULL: &str = "SELECT count(*) >= current_setting('max_connections')::int
        - current_setting('superuser_reserved_connections')::int - current_setting('reserved_connections')::int
    FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";

#[derive(Default)]
pub struct Facts {
    pub release: String,
    /// Such as "18.7", without what a build has appended.
    pub postgresql_version: String,
    /// The same of all members, as far as they have told this one. Witnesses let nobody ask them.
    pub announced: BTreeMap<u16, Option<String>>,
    /// Members that were copied from each other have the same.
    pub system_id: String,
    pub configuration: Configuration,
    /// A witness has no data, so its configuration may differ.
    pub is_witness: bool,
    /// The result of a login over TCP, if the facts came another way and that was tried.
    pub login: Option<Result<()>>,
    pub archiving: Archiving,
    pub backlog: Option<Backlog>,
    pub backups: Backups,
    pub secrets: Secrets,
    /// Whether only roles with reserved connections get in.
    pub is_full: bool,
    /// Whether the group has been upgraded, and does not replicate new databases.
    pub keeps_new_databases: bool,
    /// The databases whose writers get their ids early.
    pub early_xids: Vec<String>,
    /// The node of Kubernetes on which it runs.
    pub machine: Option<String>,
    /// By how many seconds the time of the last commit is ahead of its clock.
    pub commit_lead: Option<f64>,
    pub disk: Option<Disk>,
    /// How many seconds of the group log it keeps for a member that is away, at the present rate.
    pub max_absence: Option<f64>,
    pub clock: Clock,
    pub slots: Vec<Slot>,
    /// Names and states of the failover slots whose consumers can't go on at this member.
    pub unready_slots: Vec<(String, String)>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Archiving {
    #[default]
    Off,
    On,
    /// The last attempt has failed, or WAL piles up.
    Failing,
    /// No attempt has failed, but the role may not see whether WAL piles up.
    Unknown,
}

/// Whether the rules of access have let a failed login come as far as its password. `None` if the
/// error does not tell.
pub(super) fn admits(error: &Error) -> Option<bool> {
    let asks = error.needs_password || error.is_any(&["28P01"]);
    (asks || error.is_any(&["28000"])).then_some(asks)
}

impl Archiving {
    pub fn name(self) -> Option<&'static str> {
        match self {
            Archiving::Off => Some("off"),
            Archiving::On => Some("on"),
            Archiving::Failing => Some("failing"),
            Archiving::Unknown => None,
        }
    }
}

/// In seconds.
#[derive(Clone, Copy, Default)]
pub struct Clock {
    /// What the server's clock has shown, since 1970.
    pub time: f64,
    /// How far that is ahead of this machine's clock.
    pub offset: f64,
    /// How wrong the offset may be, because the question took time.
    pub error: f64,
}

pub struct Slot {
    pub name: String,
    /// It was invalidated.
    pub is_lost: bool,
    /// It has no consumer, and keeps more WAL than `max_wal_size`.
    pub is_idle: bool,
}

impl Facts {
    /// `report` is that of the same server.
    pub fn ask(server: &mut Connection, report: &Report) -> Answer<Facts> {
        Facts::query(server, report).map_err(|e| e.to_string())
    }

    fn query(server: &mut Connection, report: &Report) -> Result<Facts> {
        let is_witness = report.state == "witness";
        let row = server.query_one(SERVER)?;
        let mut announced = BTreeMap::from_iter(report.members.iter().map(|m| (m.id, None)));
        if row.is_true(9) {
            let rows = server.query(VERSIONS)?;
            let version = |row: &Row| Some((row.number(0)?, Some(row.text(1).into())));
            announced.extend(rows.iter().filter_map(version));
        }
        let slots = server.query(SLOTS)?.into_iter().map(|row| Slot {
            name: row.text(0).into(),
            is_lost: row.is_true(1),
            is_idle: row.is_true(2),
        });
        let mut unready_slots = Vec::new();
        if row.is_true(4) && !is_witness {
            let rows = server.query(FAILOVER_SLOTS)?;
            unready_slots.extend(
                rows.iter()
                    .map(|row| (row.text(0).into(), row.text(1).into())),
            );
        }
        let release = row.is_true(0).then(|| server.query_one(RELEASE));
        let absence = row.is_true(5).then(|| server.query_opt(ABSENCE));
        let lead = row.is_true(6).then(|| server.query_opt(COMMIT_LEAD));
        let early = row
            .is_true(11)
            .then(|| server.query(EARLY_XIDS))
            .transpose()?;
        let backlog = Backlog::ask(server)?;
        server.hide_other_members()?;
        Ok(Facts {
            backlog,
            early_xids: Vec::from_iter(early.iter().flatten().map(|row| row.text(0).into())),
            secrets: Secrets::ask(server)?,
            is_full: server.query_one(IS_FULL)?.is_true(0),
            keeps_new_databases: report.state == "online" && row.is_true(9) && row.is_true(10),
            machine: row.get(7).map(Into::into),
            commit_lead: lead.transpose()?.flatten().and_then(|row| row.number(0)),
            max_absence: absence.transpose()?.flatten().and_then(|row| row.number(0)),
            release: (release.transpose()?).map_or("unknown".into(), |row| row.text(0).into()),
            postgresql_version: row.text(8).into(),
            announced,
            system_id: row.text(1).into(),
            configuration: Configuration::ask(server)?,
            is_witness,
            login: None,
            archiving: match backlog.map(Backlog::is_stuck) {
                _ if !row.is_true(2) => Archiving::Off,
                _ if row.is_true(3) => Archiving::Failing,
                Some(true) => Archiving::Failing,
                Some(false) => Archiving::On,
                None => Archiving::Unknown,
            },
            backups: Backups::ask(server)?,
            disk: Disk::ask(server)?,
            clock: clock(server)?,
            slots: slots.collect(),
            unready_slots,
        })
    }
}

fn clock(server: &mut Connection) -> Result<Clock> {
    let now = || (SystemTime::now().duration_since(UNIX_EPOCH)).map_or(0.0, |t| t.as_secs_f64());
    let before = now();
    let row = server.query_one("SELECT extract(epoch FROM clock_timestamp())")?;
    let (time, error) = (row.number(0).unwrap_or_default(), (now() - before) / 2.0);
    Ok(Clock {
        time,
        offset: time - before - error,
        error,
    })
}
