//! Checks the flags of `pgr run` against what the folder has. A request that it can't carry out is
//! refused. One that concerns only a new group may stay in a unit file, so the log tells of it.

use super::backup::RestoreSource;
use super::data::Data;
use super::log::say;
use super::options::Options;
use crate::environment::wrong;
use crate::new_member::during;
use crate::target::Answer;
use local_group::Result;
use pgr_core::datadir::group_file::{self, RESTORED, State};

pub fn note_restore(data: &Data, source: &RestoreSource) -> Result<()> {
    group_file::replace(&data.path, RESTORED, format!("{source}\n").as_bytes())
        .map_err(during(&format!("writing {RESTORED}")))
}

/// For a folder that had data before this start, or has got a copy.
pub fn check_restore(data: &Data, options: &Options) -> Result<()> {
    let Some((_, source)) = options.restore() else {
        return Ok(());
    };
    let group = State::read(&data.path).ok().flatten();
    let noted = std::fs::read_to_string(data.path.join(RESTORED)).ok();
    let news = why_not_restored(source, group.as_ref(), noted.as_deref());
    say(&news.map_err(|why| wrong(&data.path.display().to_string(), why))?);
    Ok(())
}

/// A line for the log, or a refusal. `noted` is the text of [`RESTORED`].
fn why_not_restored(
    source: &RestoreSource,
    group: Option<&State>,
    noted: Option<&str>,
) -> Answer<String> {
    let has = match (noted.map(str::trim_end), group) {
        (_, Some(group)) if source.is_of(group) => {
            format!("the present data of group {}", group.name)
        }
        (Some(noted), _) if noted != source.to_string() => format!("the restore of {noted}"),
        (Some(_), _) => {
            return Ok(format!(
                "this data is the restore of {source}, which is not repeated"
            ));
        }
        (None, _) => return Ok("warning: nothing is restored, because the folder has data".into()),
    };
    Err(format!(
        "it has {has}. To restore {source}, stop and empty all machines; to start this data, \
         leave out --restore and --restore-to"
    ))
}

/// For a member that is about to start, without having made the data of a new group.
pub fn tell_of_unused_scripts(options: &Options) {
    if let Some(news) = unused_scripts(options) {
        say(&news);
    }
}

fn unused_scripts(options: &Options) -> Option<String> {
    let is_shown = |entry: &std::fs::DirEntry| entry.file_name().as_encoded_bytes()[0] != b'.';
    let folder = options.init_scripts.as_ref()?;
    std::fs::read_dir(folder).ok()?.flatten().find(is_shown)?;
    Some(format!(
        "the scripts in {} don't run, because they are for new, empty data",
        folder.display()
    ))
}

/// For a server that is ready, with the name of its group if it has one.
pub fn tell_of_unused_flags(options: &Options, group: Option<&str>) {
    if let Some(news) = unused_flag(options, group) {
        say(&news);
    }
}

fn unused_flag(options: &Options, group: Option<&str>) -> Option<String> {
    match group {
        Some(name) if options.is_named && name != options.group => Some(format!(
            "warning: the group is {name} and not {}; --group names only a new one",
            options.group
        )),
        None if options.scheduled().is_some() => {
            Some("warning: this server takes no backups, because it is no member of a group".into())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::backup::{BackupPlan, Repository, Schedule};
    use super::*;
    use pgr_core::ids::{Gid, GroupId, Oid};
    use std::fs;

    #[test]
    fn a_restore_onto_data_is_refused_or_told_of() {
        let ask = |source: &str, group: &str, noted| {
            let source = RestoreSource {
                name: source.into(),
                goal: "7".parse().expect("a GID"),
            };
            let group = State {
                group: GroupId(0xa),
                name: group.into(),
                database: Oid(1),
                gid: Gid::ZERO,
                level: 0,
                has_column_versions: false,
            };
            why_not_restored(&source, Some(&group), noted)
        };
        let refusal = |source, group, noted| ask(source, group, noted).unwrap_err();
        for source in ["main", "main-000000000000000a-m1-1"] {
            let why = refusal(source, "main", None);
            assert!(why.starts_with("it has the present data of group main. To restore main"));
        }
        let why = refusal("main", "copy", Some("main to GID 6\n"));
        assert!(why.starts_with("it has the restore of main to GID 6. To restore main to GID 7,"));
        assert_eq!(
            ask("main", "copy", Some("main to GID 7\n")).as_deref(),
            Ok("this data is the restore of main to GID 7, which is not repeated")
        );
        assert_eq!(
            ask("main", "other", None).as_deref(),
            Ok("warning: nothing is restored, because the folder has data")
        );
    }

    #[test]
    fn scripts_that_do_not_run_are_told_of_unless_all_are_hidden() {
        let folder = std::env::temp_dir().join(format!("pgr-scripts-{}", std::process::id()));
        let options = Options {
            init_scripts: Some(folder.clone()),
            ..Options::default()
        };
        fs::create_dir_all(&folder).expect("a folder");
        let news = [".keep", "1.sql"].map(|name| {
            fs::write(folder.join(name), "").expect(name);
            unused_scripts(&options)
        });
        fs::remove_dir_all(&folder).expect("its removal");
        let folder = folder.display();
        let told =
            format!("the scripts in {folder} don't run, because they are for new, empty data");
        assert_eq!(news, [None, Some(told)]);
    }

    #[test]
    fn a_name_that_the_user_has_given_in_vain_is_told_of() {
        let news = |is_named, group| {
            let options = Options {
                group: "main".into(),
                is_named,
                ..Options::default()
            };
            unused_flag(&options, Some(group))
        };
        assert_eq!(
            news(true, "shop").as_deref(),
            Some("warning: the group is shop and not main; --group names only a new one")
        );
        assert_eq!([news(true, "main"), news(false, "shop")], [None, None]);
    }

    #[test]
    fn a_server_without_a_group_tells_that_it_takes_no_backups() {
        let news = |schedule, group| {
            let plan = BackupPlan {
                repository: Repository {
                    folder: None,
                    config: None,
                },
                schedule,
                restore: None,
            };
            let options = Options {
                backups: Some(plan),
                ..Options::default()
            };
            unused_flag(&options, group)
        };
        let hourly = Some(Schedule {
            interval: 3600,
            anchor: 0,
            retention: 86_400,
        });
        assert_eq!(
            news(hourly, None).as_deref(),
            Some("warning: this server takes no backups, because it is no member of a group")
        );
        assert_eq!([news(hourly, Some("main")), news(None, None)], [None, None]);
    }
}
