//! Checks the flags of `pgr run` against what the folder has. A request that it can't carry out is
//! refused. One that concerns only a new group may stay in a unit file, so the log tells of it.

use super::backup::RestoreSource;
use super::data::Data;
use super::log::say;
use super::options::Options;
use crate::environment::wrong;
use crate::new_member::during;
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
    let has = match (noted.as_deref().map(str::trim_end), group) {
        (_, Some(group)) if source.is_of(&group) => {
            format!("the present data of group {}", group.name)
        }
        (Some(noted), _) if noted != source.to_string() => format!("the restore of {noted}"),
        (Some(_), _) => {
            say(&format!(
                "this data is the restore of {source}, which is not repeated"
            ));
            return Ok(());
        }
        (None, _) => {
            say("warning: nothing is restored, because the folder has data");
            return Ok(());
        }
    };
    let why = format!(
        "it has {has}. To restore {source}, stop and empty all machines; to start this data, \
         leave out --restore and --restore-to"
    );
    Err(wrong(&data.path.display().to_string(), why))
}

/// For a member that is about to start, without having made the data of a new group.
pub fn tell_of_unused_scripts(options: &Options) {
    let is_shown = |entry: &std::fs::DirEntry| entry.file_name().as_encoded_bytes()[0] != b'.';
    if let Some(folder) = &options.init_scripts
        && std::fs::read_dir(folder).is_ok_and(|all| all.flatten().any(|entry| is_shown(&entry)))
    {
        let folder = folder.display();
        say(&format!(
            "the scripts in {folder} don't run, because they are for new, empty data"
        ));
    }
}

/// For a server that is ready, with the name of its group if it has one.
pub fn tell_of_unused_flags(options: &Options, group: Option<&str>) {
    match group {
        Some(name) if options.is_named && name != options.group => say(&format!(
            "warning: the group is {name} and not {}; --group names only a new one",
            options.group
        )),
        None if options.scheduled().is_some() => {
            say("warning: this server takes no backups, because it is no member of a group");
        }
        _ => {}
    }
}
