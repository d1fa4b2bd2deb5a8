//! `pgr backup list`: the backups, and the times to which they can restore their group.

use super::continuity::unbroken_runs;
use super::moment::Moment;
use super::reach::{Reader, segment};
use super::repository::Repository;
use super::restore::is_meant;
use super::stanza::{Backup, Stanza};
use crate::new_member::{during, empty};
use crate::report::cell;
use crate::status::print_table;
use local_group::Result;
use std::path::Path;

/// The group whose backup is the newest in the repository.
pub fn newest_group(repository: &Repository) -> Result<String> {
    let stop = |stanza: Stanza| Some((stanza.backups.last()?.stop, stanza.name.group));
    let newest = repository.stanzas()?.into_iter().filter_map(stop).max();
    let none = || during("reading the repository")("it has no backups");
    newest.map(|(_, group)| group).ok_or_else(none)
}

/// Prints the stanzas of a group, or all. It fails if there is no backup, a stanza can't be read,
/// or its last backup is damaged. The folder `scratch` is empty before and after.
pub fn list(repository: &Repository, group: Option<&str>, scratch: &Path) -> Result<()> {
    let mut all = repository.stanzas()?;
    all.retain(|stanza| group.is_none_or(|group| is_meant(&stanza.name, group)));
    all.sort_by_key(|stanza| (stanza.name.group.clone(), stanza.name.created));
    let mut failure = (all.iter().all(|stanza| stanza.backups.is_empty()))
        .then(|| "it has no such backups".to_owned());
    for stanza in &all {
        let name = &stanza.name;
        outln!(
            "group {}, member {}, stanza {name}",
            name.group,
            name.member
        );
        let printed = match &stanza.trouble {
            Some(why) => Err(why.clone()),
            None => print_stanza(repository, stanza, scratch).map_err(|e| e.to_string()),
        };
        if let Err(why) = printed {
            outln!("can't be read: {why}");
            failure = Some(format!("stanza {name} can't be read"));
        } else if stanza.backups.last().is_some_and(|last| last.is_damaged) {
            failure = Some(format!("the last backup of stanza {name} is damaged"));
        }
        outln!();
    }
    failure.map_or(Ok(()), |why| Err(during("reading the repository")(why)))
}

fn print_stanza(repository: &Repository, stanza: &Stanza, scratch: &Path) -> Result<()> {
    if stanza.backups.is_empty() {
        outln!("has no backup");
        return Ok(());
    }
    let row = |backup: &Backup| {
        let kind = if backup.is_full { "full" } else { "diff" };
        let end = Moment::of_seconds(backup.stop).to_string();
        vec![
            backup.label.clone(),
            kind.into(),
            end,
            cell(backup.gid_after),
        ]
    };
    let mut table = vec![["backup", "type", "end", "GID"].map(String::from).to_vec()];
    table.extend(stanza.backups.iter().map(row));
    print_table(&table);
    let mut whole = Vec::new();
    for backup in &stanza.backups {
        match repository.has_files(stanza, backup)? {
            true if backup.is_damaged => outln!("backup {} has a damaged page", backup.label),
            true => whole.push(backup),
            false => outln!("files of backup {} are gone", backup.label),
        }
    }
    for run in unbroken_runs(repository.archived(stanza, "")?) {
        let begins_here = |backup: &&Backup| {
            (run.iter()).any(|file| segment(file) == Some(&backup.first_segment))
        };
        let Some(first) = whole.iter().copied().find(begins_here) else {
            continue;
        };
        let last = Reader {
            repository,
            stanza,
            scratch,
        }
        .last_commit(&run, first);
        empty(scratch, None).map_err(during("emptying the scratch folder"))?;
        match last?.filter(|last| last.time > first.earliest()) {
            Some(last) => outln!(
                "restores to any time from {} until before {}, and to GID {}",
                first.earliest(),
                last.time,
                last.gid
            ),
            None => outln!("restores only the state of {}", first.earliest()),
        }
    }
    for period in stanza.backups.iter().filter_map(|b| b.misdated.as_ref()) {
        let [from, until] = [period.start, period.end].map(Moment::of_seconds);
        outln!("restores to no time from {from} until {until}, because a clock was wrong");
    }
    Ok(())
}
