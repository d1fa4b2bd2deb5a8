//! Chooses the backups from which a group can be restored, and fetches one.

use super::archive::shell_command;
use super::moment::Moment;
use super::plan::{BackupPlan, Goal, RestoreSource};
use super::reach::{Commit, Reader};
use super::repository::{PROGRAM, Repository};
use super::stanza::{Backup, Name, Stanza, groups_since, spelled};
use crate::new_member::{during, empty};
use crate::run::children::is_stopping;
use crate::run::log::say;
use crate::target::Answer;
use local_group::Result;
use local_group::libpq::Connection;
use pgr_core::datadir::group_file::State;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

/// A backup whose archive leads to the goal.
pub struct Restore<'a> {
    repository: &'a Repository,
    goal: Goal,
    stanza: Stanza,
    /// The other stanzas of its group.
    others: Vec<Stanza>,
    backup: Backup,
    /// The archive has this GID.
    gid: u64,
    /// Its last commit, unless there was none since the backup has begun.
    last: Option<Commit>,
}

impl<'a> Restore<'a> {
    /// All ways to the goal, from the newest backup; at least one. `source` names a group or a
    /// stanza. The folder `scratch` is empty before and after.
    pub fn choose(
        repository: &'a Repository,
        source: &str,
        goal: Goal,
        scratch: &Path,
    ) -> Result<Vec<Restore<'a>>> {
        let step = format!("restoring {source} to {goal}");
        let all = repository.stanzas()?;
        let is_skipped = |stanza: &&Stanza| is_meant(&stanza.name, source) && goal != Goal::Latest;
        for stanza in all.iter().filter(is_skipped) {
            if let Some(why) = &stanza.trouble {
                say(&format!("skipping stanza {}: {why}", stanza.name));
            }
        }
        let starts = starts(&all, source, goal).map_err(during(&step))?;
        let (mut ways, mut damage) = (Vec::new(), None);
        for (stanza, backup) in starts {
            let reader = Reader {
                repository,
                stanza,
                scratch,
            };
            let last = (repository.archived(stanza, ""))
                .and_then(|files| reader.last_commit(&files, backup));
            empty(scratch, None).map_err(during(&step))?;
            let last = match last {
                Ok(last) => last,
                Err(error) if is_stopping() => return Err(error),
                Err(error) if goal == Goal::Latest => {
                    return Err(during(&step)(unreadable(&stanza.name, error)));
                }
                // Every stanza that reaches a target has the same commits up to it.
                Err(error) => {
                    say(&format!("skipping stanza {}: {error}", stanza.name));
                    damage = Some(error);
                    continue;
                }
            };
            let is_other = |other: &&Stanza| {
                other.name.group_id == stanza.name.group_id
                    && other.name != stanza.name
                    && other.archive.is_some()
            };
            ways.push(Restore {
                repository,
                goal,
                stanza: stanza.clone(),
                others: all.iter().filter(is_other).cloned().collect(),
                backup: backup.clone(),
                gid: last.as_ref().map_or(backup.gid_before, |last| last.gid),
                last,
            });
        }
        let ways = arriving(ways).map_err(|why| damage.unwrap_or_else(|| during(&step)(why)))?;
        sound(ways, source).map_err(during(&step))
    }

    /// Fails if the last state of this group is not the last one of its data, because another group
    /// has gone on from there.
    pub fn check_is_last(&self, source: &str) -> Result<()> {
        if self.goal != Goal::Latest || self.stanza.name.to_string() == source {
            return Ok(());
        }
        let last_commit = self.last.as_ref().map(|last| last.time);
        let Some(groups) = successors(&self.repository.stanzas()?, &self.stanza, last_commit)
        else {
            return Ok(());
        };
        Err(during(&format!("restoring {source}"))(format!(
            "its data has gone on under another name, with later commits: {groups}. Restore that \
             group, or name a time, or the stanza {} to get this state",
            self.stanza.name
        )))
    }

    /// The way from the backup before this one, if that leads as far. The folder `scratch` must not
    /// exist.
    pub fn older(&self, scratch: &Path) -> Result<Option<Restore<'a>>> {
        let earlier = self
            .stanza
            .backups
            .iter()
            .take_while(|old| old.label != self.backup.label);
        let Some(backup) = earlier.filter(|old| !old.is_damaged).last() else {
            return Ok(None);
        };
        let files = self.repository.archived(&self.stanza, "")?;
        let last = self.read(&self.stanza, scratch, |reader| {
            reader.last_commit(&files, backup)
        })?;
        let gid = last.as_ref().map_or(backup.gid_before, |last| last.gid);
        Ok((gid >= self.gid).then(|| Restore {
            stanza: self.stanza.clone(),
            others: self.others.clone(),
            backup: backup.clone(),
            gid,
            last,
            ..*self
        }))
    }

    /// Fills an empty folder. Returns the arguments with which a server recovers from it.
    /// `wal` and `tablespaces` are other places for these.
    pub fn fetch(
        &self,
        folder: &Path,
        wal: Option<&Path>,
        tablespaces: Option<&Path>,
    ) -> Result<Vec<String>> {
        let place = format!("--pg1-path={}", folder.display());
        let set = format!("--set={}", self.backup.label);
        let link = wal.map(|wal| format!("--link-map=pg_wal={}", wal.display()));
        // The settings of recovery stay out of the files, where they would outlast it.
        let mut arguments = vec!["--type=none", &place, &set];
        let map = tablespaces.map(|place| format!("--tablespace-map-all={}", place.display()));
        arguments.extend([link.as_deref(), map.as_deref()].into_iter().flatten());
        self.repository
            .run("restore", &self.stanza.name, &arguments)?;
        std::fs::write(folder.join("recovery.signal"), "")
            .map_err(during("asking for recovery"))?;
        let mut get = vec![PROGRAM.into()];
        get.extend(
            self.repository
                .arguments("archive-get", Some(&self.stanza.name)),
        );
        get.push(place);
        let mut all = vec![
            format!("--restore_command={} %f %p", shell_command(&get)?),
            "--recovery_target_timeline=current".into(),
            "--recovery_target_inclusive=on".into(),
            "--recovery_target_action=promote".into(),
            // Otherwise settings such as max_connections would have to match the original's.
            "--hot_standby=off".into(),
            // With this, the server parts from the group of the backup when recovery ends.
            "--replication_gcs=".into(),
        ];
        match self.goal {
            Goal::Latest => {}
            Goal::Time(time) => all.push(format!("--recovery_target_time={time}")),
            Goal::Gid(gid) => all.push(format!("--recovery_target_gid={gid}")),
        }
        Ok(all)
    }

    /// Fails if recovery has ended before or after the goal. The folder `scratch` must not exist.
    pub fn check(&self, recovered: &mut Connection, scratch: &Path) -> Result<()> {
        let step = "checking the restored data";
        if let Goal::Time(target) = self.goal
            && let Some(next) = self.next_commit(recovered, scratch)?
        {
            if next.time <= target {
                let why = format!(
                    "recovery has ended short of its target, before GID {} of {}, because this \
                     member was behind when it committed something of its own; restore to a GID",
                    next.gid, next.time
                );
                return Err(during(step)(why));
            }
            self.check_backup(next.gid.saturating_sub(1), target, scratch)?;
        }
        let invalid = "SELECT datname FROM pg_database WHERE datconnlimit = -2";
        if let Some(row) = recovered.query(invalid).map_err(during(step))?.first() {
            let why = format!("database {} is half dropped at the target", row.text(0));
            // Only the WAL of this release, and of a replicated database, has a mark before a drop.
            if let Goal::Time(_) = self.goal {
                let cure =
                    "restore to a GID, or to a time before the last commit ahead of its drop";
                return Err(during(step)(format!("{why}; {cure}")));
            }
            say(&format!("warning: {why}"));
        }
        // Without a target, PostgreSQL takes a missing segment for the end of the archive.
        let (Goal::Latest, Some(Commit { lsn, gid, .. })) = (self.goal, &self.last) else {
            return Ok(());
        };
        let sql = format!("SELECT pg_last_wal_replay_lsn() > '{lsn}'");
        if recovered.query_one(&sql).map_err(during(step))?.is_true(0) {
            return Ok(());
        }
        let why = format!("recovery has ended before GID {gid}, so the archive has a gap");
        Err(during(step)(why))
    }

    /// Fails if the backup itself has a commit after the target. `last` is the GID of the data.
    ///
    /// Recovery sees only the commits since the backup has begun. Their times rise with their GIDs,
    /// so one that it has applied vouches for all earlier ones.
    fn check_backup(&self, last: u64, target: Moment, scratch: &Path) -> Result<()> {
        if last == 0 || self.backup.gid_after.is_some_and(|after| after < last) {
            return Ok(());
        }
        match self.commit(last, scratch)? {
            Some(Commit { time, .. }) if time > target => {
                return Err(during("checking the restored data")(format!(
                    "recovery has ended past its target, after GID {last} of {time}, because a \
                     wrong clock has dated the backup; restore to a GID"
                )));
            }
            None if self.backup.last_commit.is_none() => say(&format!(
                "warning: no archive has the time of GID {last}, the last of this restore. If the \
                 clock of the backup's machine was behind, that may be after the target"
            )),
            _ => {}
        }
        Ok(())
    }

    /// A commit has one time on all members. A stanza that has begun later lacks it.
    fn commit(&self, gid: u64, scratch: &Path) -> Result<Option<Commit>> {
        for stanza in [&self.stanza].into_iter().chain(&self.others) {
            match self.read(stanza, scratch, |reader| reader.commit(gid)) {
                Ok(None) => {}
                Err(error) if !is_stopping() => {
                    say(&format!(
                        "looking for GID {gid} in stanza {}: {error}",
                        stanza.name
                    ));
                }
                outcome => return outcome,
            }
        }
        Ok(None)
    }

    /// The first replicated commit that recovery has not applied.
    fn next_commit(&self, recovered: &mut Connection, scratch: &Path) -> Result<Option<Commit>> {
        let step = "finding the end of recovery";
        let sql = "SELECT pg_walfile_name(lsn), lsn FROM pg_last_wal_replay_lsn() lsn";
        let end = recovered.query_one(sql).map_err(during(step))?;
        self.read(&self.stanza, scratch, |reader| {
            reader.next_commit(end.text(0), end.text(1))
        })
    }

    /// Each stanza gets an empty folder, because segments of two members can have the same name.
    fn read<T>(
        &self,
        stanza: &Stanza,
        scratch: &Path,
        work: impl FnOnce(&Reader) -> Result<T>,
    ) -> Result<T> {
        let step = format!("using {}", scratch.display());
        (DirBuilder::new().mode(0o700).create(scratch)).map_err(during(&step))?;
        let outcome = work(&Reader {
            repository: self.repository,
            stanza,
            scratch,
        });
        std::fs::remove_dir_all(scratch).map_err(during(&step))?;
        outcome
    }
}

impl fmt::Display for Restore<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "backup {} of stanza {} to ",
            self.backup.label, self.stanza.name
        )?;
        match (self.goal, &self.last) {
            (Goal::Latest, Some(last)) => write!(f, "its end, GID {} of {}", last.gid, last.time),
            (Goal::Latest, None) => write!(f, "its end, GID {}", self.gid),
            (goal, _) => goal.fmt(f),
        }
    }
}

fn unreadable(stanza: &Name, why: impl fmt::Display) -> String {
    format!(
        "stanza {stanza} may have more than others, but can't be read; to do without it, name \
         another stanza in --restore: {why}"
    )
}

/// Names the groups that have begun with the data of this stanza's group after its last backup and
/// its last commit. A group gets a new name when it has lost its majority, and its command line
/// keeps the old one.
fn successors(all: &[Stanza], of: &Stanza, last_commit: Option<Moment>) -> Option<String> {
    let own = all
        .iter()
        .filter(|stanza| stanza.name.group == of.name.group);
    let end = own
        .flat_map(|stanza| &stanza.backups)
        .map(|backup| backup.stop)
        .max()?;
    let has_begun_later = |group: &str| {
        let stanzas = all.iter().filter(|stanza| stanza.name.group == group);
        // A stanza's time is rounded down.
        let begun = stanzas.map(|stanza| stanza.name.created + 1).min();
        begun > Some(end) && begun.map(Moment::of_seconds) > last_commit
    };
    let follows = |stanza: &&Stanza| {
        stanza.name.group != of.name.group
            && stanza.system_id == of.system_id
            && has_begun_later(&stanza.name.group)
    };
    groups_since(&Vec::from_iter(all.iter().filter(follows).cloned()), 0)
}

/// Keeps the ways from sound backups. A damaged one serves only if the user names its stanza.
fn sound<'a>(mut ways: Vec<Restore<'a>>, source: &str) -> Answer<Vec<Restore<'a>>> {
    let why = ways.first().map(|way| {
        format!(
            "only a backup with a damaged page leads there, {} of stanza {}; to get all else that it has, name that stanza",
            way.backup.label, way.stanza.name
        )
    });
    ways.retain(|way| !way.backup.is_damaged || way.stanza.name.to_string() == source);
    why.filter(|_| ways.is_empty()).map_or(Ok(ways), Err)
}

pub fn is_meant(name: &Name, source: &str) -> bool {
    name.group == spelled(source) || name.to_string() == source
}

/// Whether a running group is the one that this restore has formed under `name`.
///
/// With that name, the repository is not read: a wiped member must be able to return while it is
/// out of reach.
pub fn is_restored(
    plan: &BackupPlan,
    source: &RestoreSource,
    name: &str,
    group: &State,
) -> Result<bool> {
    let is_source = source.is_of(group);
    if is_source || group.name == name {
        return Ok(!is_source);
    }
    let is_renamed = plan.schedule.is_some()
        && is_successor(
            &plan.repository.stanzas()?,
            &source.name,
            name,
            group.group.0,
        );
    if is_renamed {
        say(&format!(
            "warning: nothing is restored, because group {} has followed the restored group {name}",
            group.name
        ));
    }
    Ok(is_renamed)
}

/// Whether the group with this id can be that of `name`, renamed after a lost majority. Its
/// archives begin when the backups under that name have ended, which began after those of `source`.
fn is_successor(all: &[Stanza], source: &str, name: &str, id: u64) -> bool {
    let is_former = |stanza: &Name| stanza.group == spelled(name);
    let begun = |is_wanted: &dyn Fn(&Name) -> bool| {
        let wanted = all.iter().filter(|stanza| is_wanted(&stanza.name));
        wanted.map(|stanza| stanza.name.created).min()
    };
    let former = all.iter().filter(|stanza| is_former(&stanza.name));
    let ended = former
        .flat_map(|stanza| &stanza.backups)
        .map(|backup| backup.stop)
        .max();
    begun(&|stanza| is_meant(stanza, source)).is_some_and(|first| Some(first) < begun(&is_former))
        && ended.is_some()
        && ended <= begun(&|stanza| stanza.group_id == id)
}

/// Each stanza's last backup before the goal, from the newest. A sound one goes before a later one.
fn starts<'a>(
    all: &'a [Stanza],
    source: &str,
    goal: Goal,
) -> Answer<Vec<(&'a Stanza, &'a Backup)>> {
    let meant = Vec::from_iter(all.iter().filter(|stanza| is_meant(&stanza.name, source)));
    let backups = || meant.iter().flat_map(|stanza| &stanza.backups);
    // Every stanza that reaches a target has the same commits up to it.
    for stanza in meant
        .iter()
        .filter(|_| goal == Goal::Latest || backups().next().is_none())
    {
        if let Some(why) = &stanza.trouble {
            return Err(unreadable(&stanza.name, why));
        }
    }
    for period in backups().filter_map(|backup| backup.misdated.as_ref()) {
        let [from, until] = [period.start, period.end].map(Moment::of_seconds);
        if matches!(goal, Goal::Time(time) if (from..until).contains(&time)) {
            return Err(format!(
                "a wrong clock has dated the commits after {from} as of {until}, so the restore \
                 would end short of its target; restore to a GID"
            ));
        }
    }
    let Some(oldest) = backups().min_by_key(|backup| backup.earliest()) else {
        let usable = all.iter().filter(|stanza| !stanza.backups.is_empty());
        let groups = BTreeSet::from_iter(usable.map(|stanza| &*stanza.name.group));
        return Err(match Vec::from_iter(groups).join(", ") {
            none if none.is_empty() => "the repository has no backups".into(),
            groups => format!("the repository has only backups of {groups}"),
        });
    };
    let is_before = |backup: &&Backup| match goal {
        Goal::Latest => true,
        Goal::Time(time) => backup.earliest() <= time,
        Goal::Gid(gid) => backup.gid_after.is_some_and(|after| after < gid),
    };
    let start = |stanza: &'a Stanza| {
        let before = stanza.backups.iter().filter(is_before);
        Some((stanza, before.max_by_key(|backup| !backup.is_damaged)?))
    };
    let mut starts = Vec::from_iter(meant.iter().copied().filter_map(start));
    starts.sort_by_key(|(_, backup)| Reverse(backup.stop));
    // GIDs begin anew when a group takes over the name of its predecessor.
    let newest = starts.iter().max_by_key(|(stanza, _)| stanza.name.created);
    let Some(id) = newest.map(|(stanza, _)| stanza.name.group_id) else {
        let gid = oldest.gid_after.map(|gid| format!(", or GID {}", gid + 1));
        let (time, gid) = (oldest.earliest(), gid.unwrap_or_default());
        return Err(format!(
            "the earliest that the backups allow is {time}{gid}"
        ));
    };
    starts.retain(|(stanza, _)| stanza.name.group_id == id);
    Ok(starts)
}

/// Keeps the ways whose archive leads far enough.
fn arriving(mut ways: Vec<Restore>) -> Answer<Vec<Restore>> {
    let end = ways.iter().map(|way| way.gid).max().unwrap_or_default();
    let mut commits = ways.iter().filter_map(|way| way.last.as_ref());
    let time = commits.find(|last| last.gid == end).map(|last| last.time);
    ways.retain(|way| match way.goal {
        Goal::Latest => way.gid == end,
        Goal::Gid(gid) => way.gid >= gid,
        // Recovery knows that it has all commits up to a time when it meets a later one.
        Goal::Time(time) => way.last.as_ref().is_some_and(|last| last.time > time),
    });
    if ways.is_empty() {
        let time = time.map(|time| format!(" of {time}")).unwrap_or_default();
        return Err(format!(
            "the archives have no later commit than GID {end}{time}. If the group still runs, \
             try again in a minute, or after SELECT pg_switch_wal(). Otherwise leave out \
             --restore-to, and you get all that they have"
        ));
    }
    Ok(ways)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each backup is given by its end, and the GID by then.
    fn stanza(name: &str, backups: &[(i64, u64)]) -> Stanza {
        let backup = |(stop, gid): &(i64, u64)| Backup {
            stop: *stop,
            gid_after: Some(*gid),
            ..Backup::default()
        };
        Stanza {
            name: Name::parse(name).expect(name),
            archive: None,
            system_id: Some(1),
            backups: backups.iter().map(backup).collect(),
            trouble: None,
        }
    }

    #[test]
    fn a_newer_backup_does_not_win_over_a_longer_archive() {
        let repository = Repository {
            folder: None,
            config: None,
        };
        let gids = |goal| {
            let way = |gid: u64| Restore {
                repository: &repository,
                goal,
                stanza: stanza("main-000000000000000a-m1-1", &[]),
                others: Vec::new(),
                backup: Backup::default(),
                gid,
                last: Some(Commit {
                    gid,
                    time: Moment::of_seconds(gid.cast_signed()),
                    lsn: String::new(),
                }),
            };
            let ways = arriving([10, 30, 20].map(way).into())?;
            Ok::<_, String>(Vec::from_iter(ways.iter().map(|way| way.gid)))
        };
        assert_eq!(gids(Goal::Latest), Ok(vec![30]));
        assert_eq!(gids(Goal::Gid(20)), Ok(vec![30, 20]));
        assert_eq!(gids(Goal::Time(Moment::of_seconds(20))), Ok(vec![30]));
        assert!(gids(Goal::Gid(31)).is_err_and(|why| why.contains("than GID 30 of 1970")));
    }

    #[test]
    fn only_a_group_that_has_begun_after_the_restored_one_can_be_its_successor() {
        let all = [
            stanza("live-000000000000000a-m1-1", &[(10, 5)]),
            stanza("live-000000000000000a-m2-50", &[]),
            stanza("restored-000000000000000b-m1-20", &[(21, 0), (30, 9)]),
            stanza("renamed-000000000000000c-m1-40", &[]),
        ];
        let found = [0xa, 0xc, 0xd].map(|id| is_successor(&all, "live", "restored", id));
        assert_eq!(found, [false, true, false]);
        assert!(!is_successor(&all, "live", "unused", 0xc));
        assert!(!is_successor(&all, "misspelled", "restored", 0xc));
        assert!(!is_successor(&all, "restored", "live", 0xc));
    }

    #[test]
    fn a_group_has_gone_on_only_in_one_that_has_begun_with_its_data_after_its_end() {
        let mut all = [
            stanza("main-000000000000000a-m1-1", &[(10, 5), (30, 50)]),
            stanza("trial-000000000000000b-m1-20", &[(21, 0)]),
            stanza("trial-000000000000000b-m2-60", &[(61, 0)]),
            stanza("next-000000000000000c-m1-40", &[(41, 0)]),
        ];
        let found = |all: &[Stanza], of: usize, commit: i64| {
            successors(all, &all[of], Some(Moment::of_seconds(commit)))
        };
        let next = "next (last backup 1970-01-01 00:00:41+00)";
        assert_eq!(found(&all, 0, 40).as_deref(), Some(next));
        assert_eq!([found(&all, 0, 45), found(&all, 3, 0)], [None, None]);
        all[3].system_id = Some(2);
        assert_eq!(found(&all, 0, 40), None);
    }

    #[test]
    fn a_restore_starts_before_its_goal_and_stays_in_one_group() {
        let mut all = [
            stanza("main-000000000000000a-m1-1", &[(10, 5), (30, 50)]),
            stanza("main-000000000000000a-m2-2", &[(11, 6), (20, 40)]),
            stanza("main-000000000000000b-m1-40", &[(41, 7)]),
            stanza("trial-000000000000000c-m1-50", &[(51, 0)]),
        ];
        let ends = |all: &[Stanza], source, goal| {
            let found = starts(all, source, goal)?;
            Ok::<_, String>(Vec::from_iter(found.iter().map(|(_, backup)| backup.stop)))
        };
        let at = |seconds| Goal::Time(Moment::of_seconds(seconds));
        assert_eq!(ends(&all, "main", Goal::Latest), Ok(vec![41]));
        assert_eq!(ends(&all, "main", at(31)), Ok(vec![30, 20]));
        assert_eq!(ends(&all, "main", at(30)), Ok(vec![20, 10]));
        assert_eq!(ends(&all, "main", Goal::Gid(6)), Ok(vec![10]));
        let second = "main-000000000000000a-m2-2";
        assert_eq!(ends(&all, second, Goal::Gid(45)), Ok(vec![20]));
        let why = |all: &[Stanza], source, goal| ends(all, source, goal).unwrap_err();
        assert!(why(&all, "main", at(10)).ends_with("1970-01-01 00:00:11+00, or GID 6"));
        assert!(why(&all, "mian", Goal::Latest).ends_with("only backups of main, trial"));
        all[0].backups[1].is_damaged = true;
        assert_eq!(ends(&all, "main", at(31)), Ok(vec![20, 10]));
        all[0].trouble = Some("damaged".into());
        assert!(why(&all, "main", Goal::Latest).contains("can't be read"));
        assert_eq!(ends(&all, second, Goal::Latest), Ok(vec![20]));
        all[0].backups.clear();
        assert_eq!(ends(&all, "main", at(31)), Ok(vec![20]));
        all[1].backups[1].last_commit = Some(35);
        assert_eq!(ends(&all, "main", at(31)), Ok(vec![11]));
        all[1].backups[0].misdated = Some(15..35);
        assert!(why(&all, "main", at(31)).contains("would end short of its target"));
        assert_eq!(ends(&all, "main", at(14)), Ok(vec![11]));
    }
}
