//! The WAL that waits for a server's archive. An attempt that hangs never fails, so only this
//! shows that archiving works.

use local_group::libpq::{Connection, Result};

const MAY_LIST: &str = "SELECT has_function_privilege('pg_ls_archive_statusdir()', 'EXECUTE')
    AND current_setting('archive_mode') <> 'off'";

const WAITING: &str = "SELECT count(*), extract(epoch FROM clock_timestamp() - min(modification)),
        (SELECT extract(epoch FROM clock_timestamp() - last_archived_time) FROM pg_stat_archiver)
    FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'";

/// An archive hangs if it takes no file for so long.
const PAUSE_SECONDS_MAX: f64 = 30.0;
/// It does not keep up if a file waits for so long.
const WAIT_SECONDS_MAX: f64 = 300.0;

#[derive(Clone, Copy, Default)]
pub struct Backlog {
    pub files: u64,
    /// How many seconds the oldest one has waited.
    wait: f64,
    /// How many seconds ago the archive has taken one.
    pause: Option<f64>,
}

impl Backlog {
    /// `None` if the server does not archive, or the role is no monitor.
    pub fn ask(server: &mut Connection) -> Result<Option<Backlog>> {
        if !server.query_one(MAY_LIST)?.is_true(0) {
            return Ok(None);
        }
        let row = server.query_one(WAITING)?;
        Ok(Some(Backlog {
            files: row.number(0).unwrap_or_default(),
            wait: row.number(1).unwrap_or_default(),
            pause: row.number(2),
        }))
    }

    pub fn is_stuck(self) -> bool {
        let pause = self.pause.map_or(self.wait, |pause| pause.min(self.wait));
        pause > PAUSE_SECONDS_MAX || self.wait > WAIT_SECONDS_MAX
    }

    /// The end of a sentence.
    pub fn describe(self) -> Option<String> {
        let (files, wait) = (self.files, self.wait);
        (files > 0).then(|| format!("{files} files wait, the oldest for {wait:.0} s"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_is_stuck_if_files_wait_and_none_or_too_few_are_taken() {
        for (wait, pause, is_stuck) in [
            (0.0, None, false),
            (1.0, Some(86_400.0), false),
            (31.0, Some(86_400.0), true),
            (31.0, None, true),
            (200.0, Some(1.0), false),
            (301.0, Some(1.0), true),
        ] {
            let files = u64::from(wait > 0.0);
            assert_eq!(
                Backlog { files, wait, pause }.is_stuck(),
                is_stuck,
                "{wait}"
            );
        }
    }
}
