//! What the user has asked of backups and of a restore.

use super::moment::{Moment, Seconds, TimeOfDay};
use super::repository::Repository;
use super::stanza::{Backup, Name};
use crate::arguments::Backups;
use crate::environment::{given, wrong};
use crate::run::log::say;
use local_group::Result;
use pgr_core::datadir::group_file::State;
use std::fmt;
use std::str::FromStr;

const DAY: i64 = 86_400;

#[derive(Clone)]
pub struct BackupPlan {
    pub repository: Repository,
    /// `None` if the repository is only read.
    pub schedule: Option<Schedule>,
    pub restore: Option<RestoreSource>,
}

/// What to restore.
#[derive(Clone)]
pub struct RestoreSource {
    /// That of a group, or of one stanza.
    pub name: String,
    pub goal: Goal,
}

impl RestoreSource {
    /// Whether this names that group, or one of its stanzas.
    pub fn is_of(&self, group: &State) -> bool {
        group.name == self.name
            || Name::parse(&self.name).is_some_and(|stanza| stanza.group_id == group.group.0)
    }
}

impl fmt::Display for RestoreSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.name, self.goal)
    }
}

/// In seconds.
#[derive(Clone, Copy)]
pub struct Schedule {
    pub interval: i64,
    /// Intervals are counted from this time of the first day of 1970.
    pub anchor: i64,
    pub retention: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Goal {
    Latest,
    Time(Moment),
    Gid(u64),
}

/// A duration, or `off`.
struct Interval(Option<Seconds>);

impl BackupPlan {
    /// `None` if the user has named no repository. `group` is the name of a new group.
    pub fn of(flags: Backups, group: &str) -> Result<Option<BackupPlan>> {
        let interval: Option<Interval> = option(
            "--backup-interval",
            flags.backup_interval,
            "PGR_BACKUP_INTERVAL",
        )?;
        let anchor: Option<TimeOfDay> =
            option("--backup-time", flags.backup_time, "PGR_BACKUP_TIME")?;
        let retention: Option<Seconds> = option(
            "--backup-retention",
            flags.backup_retention,
            "PGR_BACKUP_RETENTION",
        )?;
        let source: Option<String> = option("--restore", flags.restore, "PGR_RESTORE")?;
        let goal: Option<Goal> = option("--restore-to", flags.restore_to, "PGR_RESTORE_TO")?;
        if goal.is_some() && source.is_none() {
            return Err(wrong("--restore-to", "it needs --restore"));
        }
        if source.as_deref() == Some(group) {
            let why = "the restored group is a new one; give it another name with --group";
            return Err(wrong("--restore", why));
        }
        let Some(repository) = Repository::of(
            given(flags.place.backup_dir, "PGR_BACKUP_DIR")?,
            given(flags.place.backup_config, "PGR_BACKUP_CONFIG")?,
        )?
        else {
            if interval.is_some() || anchor.is_some() || retention.is_some() || source.is_some() {
                let why = "name the repository with --backup-dir or --backup-config";
                return Err(wrong("the options for backups", why));
            }
            return Ok(None);
        };
        let interval = interval.map_or(Some(Seconds(DAY)), |given| given.0);
        if interval.is_none() && (anchor.is_some() || retention.is_some()) {
            say(
                "warning: with the interval off, the time and the retention of backups don't count",
            );
        }
        Ok(Some(BackupPlan {
            repository,
            schedule: interval.map(|interval| Schedule {
                interval: interval.0,
                anchor: anchor.map_or(0, |given| given.0),
                retention: retention.map_or(14 * DAY, |given| given.0),
            }),
            restore: source.map(|name| RestoreSource {
                name,
                goal: goal.unwrap_or(Goal::Latest),
            }),
        }))
    }
}

/// Quotes around a value are dropped: `docker --env-file` keeps them.
fn option<T: FromStr<Err: fmt::Display>>(
    flag: &str,
    text: Option<String>,
    variable: &str,
) -> Result<Option<T>> {
    let name = if text.is_some() { flag } else { variable };
    let parse = |text: String| {
        let bare = text.trim().trim_matches(['"', '\'']);
        (bare.parse()).map_err(|e| wrong(name, format!("\"{text}\": {e}")))
    };
    given(text, variable)?.map(parse).transpose()
}

/// The backups that these methods take are those of one stanza, from the oldest.
impl Schedule {
    /// When the next backup is due. It has not begun in the interval of the last one.
    pub fn due(self, backups: &[Backup], now: i64) -> i64 {
        let turn = |time: i64| (time - self.anchor).div_euclid(self.interval);
        match backups.last() {
            Some(last) if turn(last.start) == turn(now) => {
                (turn(now) + 1) * self.interval + self.anchor
            }
            _ => now,
        }
    }

    /// Only a full backup lets earlier ones expire.
    pub fn wants_full(self, backups: &[Backup], now: i64) -> bool {
        let is_young = |backup: &Backup| now - backup.start < self.retention / 2;
        !(backups.iter()).any(|backup| backup.is_full && is_young(backup))
    }

    /// How many full backups it takes to restore any time within the retention. `None` if the
    /// stanza does not reach back so far. A damaged backup replaces no older one.
    pub fn fulls_needed(self, backups: &[Backup], now: i64) -> Option<usize> {
        let mut fulls = backups.iter().rev().filter(|backup| backup.is_full);
        let newer =
            fulls.position(|backup| !backup.is_damaged && backup.stop < now - self.retention)?;
        Some(newer + 1)
    }
}

impl FromStr for Interval {
    type Err = &'static str;

    fn from_str(text: &str) -> std::result::Result<Interval, Self::Err> {
        if text.eq_ignore_ascii_case("off") {
            return Ok(Interval(None));
        }
        text.parse().map(|seconds| Interval(Some(seconds)))
    }
}

impl FromStr for Goal {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Goal, String> {
        match text.parse() {
            _ if text.eq_ignore_ascii_case("latest") => Ok(Goal::Latest),
            Ok(gid) => Ok(Goal::Gid(gid)),
            Err(_) => (text.parse().map(Goal::Time))
                .map_err(|why| format!("it is neither latest, a GID nor a time; {why}")),
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Goal::Latest => f.write_str("its latest state"),
            Goal::Time(moment) => moment.fmt(f),
            Goal::Gid(gid) => write!(f, "GID {gid}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn over_two_months_every_time_within_the_retention_can_be_restored() {
        let schedule = Schedule {
            interval: DAY,
            anchor: 2 * 3600,
            retention: 14 * DAY,
        };
        let (begun, mut backups, mut taken) = (1000 * DAY + 12 * 3600, Vec::new(), 0);
        for now in (begun..begun + 60 * DAY).step_by(3600) {
            if schedule.due(&backups, now) <= now {
                assert!(now == begun || now % DAY == schedule.anchor);
                backups.push(Backup {
                    is_full: schedule.wants_full(&backups, now),
                    start: now,
                    stop: now + 600,
                    ..Backup::default()
                });
                taken += 1;
            }
            let fulls = |all: &[Backup]| all.iter().filter(|backup| backup.is_full).count();
            if let Some(needed) = schedule.fulls_needed(&backups, now) {
                while fulls(&backups) > needed || !backups[0].is_full {
                    backups.remove(0);
                }
            }
            assert!(backups[0].stop <= (now - schedule.retention).max(begun + 600));
            assert!(fulls(&backups) <= 4 && backups.len() <= 23);
        }
        assert_eq!(taken, 61);
        // A clock that was set back does not stop them.
        assert_eq!(schedule.due(&backups, begun), begun);
    }
}
