//! The free space of a server's disk. SQL does not tell it. So `pgr` measures it on the server's
//! machine, and `pgr run` notes it in a file for those who ask from elsewhere.

use local_group::libpq::{Connection, Result, Row};
use nix::sys::statvfs::statvfs;
use std::fmt;
use std::fs::{self, File};
use std::io::Write as _;
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Base backups leave out a file whose name begins like this.
const NOTE: &str = "pgsql_tmp.disk";
const NOTE_INTERVAL: Duration = Duration::from_secs(10);

pub(super) const MAY_READ_NOTE: &str =
    "SELECT has_function_privilege('pg_read_file(text, bool)', 'EXECUTE')
    AND has_function_privilege('pg_stat_file(text, bool)', 'EXECUTE')";

/// A row only if the client's end of the connection is on the server's machine.
const PLACE: &str = "SELECT setting, extract(epoch FROM pg_postmaster_start_time()), host(inet_server_addr()), current_setting('port')
    FROM pg_settings
    WHERE name = 'data_directory' AND coalesce(inet_server_addr() = inet_client_addr() OR inet_server_addr() << '127.0.0.0/8', true)";

/// In bytes.
#[derive(Clone, Copy)]
pub struct Disk {
    pub free: u64,
    pub size: u64,
}

impl Disk {
    /// `None` for a server on another machine, unless it runs under `pgr run` and the role may read
    /// files.
    pub fn ask(server: &mut Connection) -> Result<Option<Disk>> {
        if let Some(data) = local_data(server)? {
            return Ok(fuller_disk(&data));
        }
        if !server.query_one(MAY_READ_NOTE)?.is_true(0) {
            return Ok(None);
        }
        let row = server.query_opt(&format!(
            "SELECT s[1], s[2] FROM regexp_match(pg_read_file('{NOTE}', true), '^ *(\\d+) +(\\d+)') s
             WHERE (pg_stat_file('{NOTE}', true)).modification > now() - interval '1 min'"
        ))?;
        let numbers = row.and_then(|row| row.number(0).zip(row.number(1)));
        Ok(numbers.map(|(free, size)| Disk { free, size }))
    }

    /// Renews the note in a data directory, if that is due. A note that can't be written expires.
    pub fn note(data: &Path) {
        let file = data.join(NOTE);
        let written = fs::metadata(&file).and_then(|file| file.modified());
        if !written.is_ok_and(|time| time.elapsed().is_ok_and(|age| age < NOTE_INTERVAL))
            && let Some(Disk { free, size }) = fuller_disk(data)
        {
            // It is overwritten in place, which a full disk allows.
            let _ = (File::options().write(true).create(true).truncate(false))
                .mode(0o600)
                .open(file)
                .and_then(|mut file| file.write_all(format!("{free:20} {size:20}\n").as_bytes()));
        }
    }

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
            let running = fs::read_to_string(data.join("postmaster.pid")).ok()?;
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
