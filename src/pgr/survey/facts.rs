//! What one server says about itself. Any role may ask; what it may not see stays unknown.

use super::configuration::Configuration;
use crate::report::Report;
use crate::target::Answer;
use local_group::libpq::{Connection, Result, Row};
use nix::sys::statvfs::statvfs;
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

const SERVER: &str = "SELECT substring(postgres_r_version() FROM '^Postgres-R ([^,]*)'),
        (SELECT system_identifier FROM pg_control_system()),
        current_setting('archive_mode') <> 'off',
        last_failed_time > coalesce(last_archived_time, '-infinity')
            OR (SELECT bool_and(setting = '') FROM pg_settings WHERE name IN ('archive_command', 'archive_library')),
        to_regproc('pg_stat_get_replication_failover_slots') IS NOT NULL
    FROM pg_stat_archiver";

/// WAL counts as `extended` when it is beyond `max_wal_size`.
const SLOTS: &str = "SELECT slot_name, invalidation_reason IS NOT NULL, NOT active AND wal_status IN ('extended', 'unreserved')
    FROM pg_replication_slots WHERE NOT temporary ORDER BY 1";

const FAILOVER_SLOTS: &str = "SELECT slot_name, state FROM pg_stat_get_replication_failover_slots() WHERE state <> 'ready' ORDER BY 1";

/// A row only if the client's end of the connection is on the server's machine.
const PLACE: &str = "SELECT setting, extract(epoch FROM pg_postmaster_start_time()), host(inet_server_addr()), current_setting('port')
    FROM pg_settings
    WHERE name = 'data_directory' AND coalesce(inet_server_addr() = inet_client_addr() OR inet_server_addr() << '127.0.0.0/8', true)";

#[derive(Default)]
pub struct Facts {
    pub release: String,
    /// Members that were copied from each other have the same.
    pub system_id: String,
    pub configuration: Configuration,
    /// A witness has no data, so its configuration may differ.
    pub is_witness: bool,
    pub archiving: Archiving,
    /// Known only on the server's machine, because SQL does not tell it.
    pub disk: Option<Disk>,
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
    /// The last attempt has failed, or WAL piles up for lack of a command.
    Failing,
}

impl Archiving {
    pub fn name(self) -> &'static str {
        match self {
            Archiving::Off => "off",
            Archiving::On => "on",
            Archiving::Failing => "failing",
        }
    }
}

/// In bytes.
#[derive(Clone, Copy)]
pub struct Disk {
    pub free: u64,
    pub size: u64,
}

impl Disk {
    pub fn percent_free(self) -> u64 {
        self.free / (self.size / 100).max(1)
    }
}

impl fmt::Display for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.free >> 20 {
            megabytes @ ..10_240 => write!(f, "{megabytes} MB")?,
            megabytes => write!(f, "{} GB", megabytes >> 10)?,
        }
        write!(f, " ({} %)", self.percent_free())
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
        Facts::query(server, report.state == "witness").map_err(|e| e.to_string())
    }

    fn query(server: &mut Connection, is_witness: bool) -> Result<Facts> {
        let row = server.query_one(SERVER)?;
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
        Ok(Facts {
            release: row.text(0).into(),
            system_id: row.text(1).into(),
            configuration: Configuration::ask(server)?,
            is_witness,
            archiving: match (row.is_true(2), row.is_true(3)) {
                (false, _) => Archiving::Off,
                (true, false) => Archiving::On,
                (true, true) => Archiving::Failing,
            },
            disk: local_data(server)?.and_then(|data| fuller_disk(&data)),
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

/// The data directory, if the server runs on this machine. A proxy or a container can make another
/// server seem near. So both ends must agree on the address, and the folder on the server's start.
fn local_data(server: &mut Connection) -> Result<Option<PathBuf>> {
    // The postmaster writes its file before it loads libraries, and notes its start after that.
    const START_SECONDS: Range<f64> = 0.0..5.0;
    let used = server.same_server();
    let is_direct =
        |place: &Row| place.get(2) == used.get("hostaddr") && place.get(3) == used.get("port");
    Ok(server
        .query_opt(PLACE)?
        .filter(is_direct)
        .and_then(|place| {
            let data = PathBuf::from(place.text(0));
            let running = std::fs::read_to_string(data.join("postmaster.pid")).ok()?;
            let written: f64 = running.lines().nth(2)?.trim().parse().ok()?;
            START_SECONDS
                .contains(&(place.number::<f64>(1)? - written))
                .then_some(data)
        }))
}

/// The disk of the data or that of WAL.
fn fuller_disk(data: &Path) -> Option<Disk> {
    let disks = [data.to_owned(), data.join("pg_wal")].map(|folder| statvfs(&folder).ok());
    let disks = disks.into_iter().flatten().map(|disk| Disk {
        free: disk.blocks_available() * disk.fragment_size(),
        size: disk.blocks() * disk.fragment_size(),
    });
    disks.min_by_key(|disk| disk.percent_free())
}
