//! The scheduled backups of one member. Their scheduler in `pgr run` keeps a session, and tells its
//! state in that session's `application_name`.

use local_group::libpq::{Connection, Result};

/// Any role can choose its `application_name`, so only a superuser's counts.
const TOLD: &str = r"SELECT current_setting('pgr.backups', true) = 'on', s[1], nullif(s[2], '0'), s[3],
        now() > pg_postmaster_start_time() + '10 min', s[1] <> 'running' AND now() > state_change + '3 min'
    FROM (SELECT) one LEFT JOIN (
        SELECT regexp_match(application_name, '^pgr backups: (\w+) last=(\d+) every=(\d+)$') s, state_change
        FROM pg_stat_activity a JOIN pg_roles r ON r.oid = a.usesysid
        WHERE r.rolsuper AND application_name ^@ 'pgr backups: ' LIMIT 1) told ON true";

/// A backup is overdue this long after two intervals.
const SLACK_SECONDS: f64 = 3600.0;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum BackupState {
    #[default]
    Off,
    /// The scheduler has not connected yet.
    Unknown,
    Ok,
    Running,
    /// The member is not online, or has no data.
    Waiting,
    /// The last attempt has failed, or the archive has a gap since the last backup.
    Failing,
}

impl BackupState {
    pub fn name(self) -> Option<&'static str> {
        match self {
            BackupState::Unknown => None,
            BackupState::Off => Some("off"),
            BackupState::Ok => Some("ok"),
            BackupState::Running => Some("running"),
            BackupState::Waiting => Some("waiting"),
            BackupState::Failing => Some("failing"),
        }
    }
}

/// Times are in seconds. `now` is the time of the member's own clock.
#[derive(Clone, Copy, Default)]
pub struct Backups {
    pub state: BackupState,
    /// The end of the last complete backup, since 1970.
    pub last: Option<f64>,
    pub interval: Option<f64>,
}

impl Backups {
    pub fn ask(server: &mut Connection) -> Result<Backups> {
        use BackupState::{Failing, Running, Unknown, Waiting};
        server.hide_other_members()?;
        let row = server.query_one(TOLD)?;
        if !row.is_true(0) {
            return Ok(Backups::default());
        }
        let mut states = [BackupState::Ok, Running, Waiting, Failing].into_iter();
        // A scheduler that has not connected for so long can't, and takes no backups.
        let silent = if row.is_true(4) { Failing } else { Unknown };
        let told = states.find(|state| state.name() == row.get(1));
        Ok(Backups {
            // It tells its state every few seconds, unless the repository hangs.
            state: if row.is_true(5) {
                Failing
            } else {
                told.unwrap_or(silent)
            },
            last: row.number(2),
            interval: row.number(3),
        })
    }

    pub fn is_overdue(self, now: f64) -> bool {
        let due = (self.last.zip(self.interval)).map(|(last, interval)| last + 2.0 * interval);
        self.state != BackupState::Waiting && due.is_some_and(|due| now > due + SLACK_SECONDS)
    }

    /// How old the last backup is, for a user.
    fn age(self, now: f64) -> String {
        match self.last.map(|last| (now - last) as u64 / 60) {
            None => "none".into(),
            Some(minutes @ ..120) => format!("{minutes} min ago"),
            Some(minutes @ ..2880) => format!("{} h ago", minutes / 60),
            Some(minutes) => format!("{} days ago", minutes / 1440),
        }
    }

    /// The cell of a table.
    pub fn cell(self, now: f64) -> String {
        match (self.state, self.state.name()) {
            (_, None) => "-".into(),
            (BackupState::Off, Some(name)) => name.into(),
            (BackupState::Ok, _) => self.age(now),
            (_, Some(name)) => format!("{} ({name})", self.age(now)),
        }
    }

    /// The end of a sentence about the member.
    pub fn problem(self, now: f64) -> Option<String> {
        if self.state == BackupState::Failing {
            return Some("fails to take backups; the log of its pgr run has the reason".into());
        }
        (self.is_overdue(now)).then(|| format!("has taken its last backup {}", self.age(now)))
    }
}

#[cfg(test)]
mod tests {
    use super::BackupState::{Failing, Off, Running, Unknown, Waiting};
    use super::*;

    #[test]
    fn a_backup_is_a_problem_if_it_fails_or_two_are_missing() {
        const NOW: f64 = 1e9;
        for (state, hours, cell, is_problem) in [
            (Off, None, "off", false),
            (Unknown, None, "-", false),
            (Running, None, "none (running)", false),
            (BackupState::Ok, Some(-1.0), "0 min ago", false),
            (BackupState::Ok, Some(1.5), "90 min ago", false),
            (BackupState::Ok, Some(48.9), "2 days ago", false),
            (Running, Some(49.1), "2 days ago (running)", true),
            (Waiting, Some(72.0), "3 days ago (waiting)", false),
            (Failing, Some(25.0), "25 h ago (failing)", true),
            (Failing, None, "none (failing)", true),
        ] {
            let backups = Backups {
                state,
                last: hours.map(|hours: f64| NOW - 3600.0 * hours),
                interval: Some(86_400.0),
            };
            assert_eq!(backups.cell(NOW), cell);
            assert_eq!(backups.problem(NOW).is_some(), is_problem, "{cell}");
        }
    }
}
