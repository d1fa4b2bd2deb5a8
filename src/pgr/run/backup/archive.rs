//! The server's `archive_command`. The stanza changes while the server runs, so the command is
//! `pgr archive-to-pgbackrest`, which looks it up for each file.

use super::repository::{PROGRAM, Repository};
use super::request;
use super::stanza::Current;
use crate::arguments::BackupPlace;
use crate::console::programs;
use crate::environment::wrong;
use crate::new_member::during;
use local_group::Result;
use pgr_core::datadir::group_file::{self, State};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;

/// pgBackRest takes no backup unless it finds its own name in `archive_command`.
const COMMAND: &str = "archive-to-pgbackrest";
/// A setting that tells clients that this member is to take backups.
const IS_ON: &str = "--pgr.backups=on";

/// Runs in the data directory.
///
/// A file without a stanza counts as archived. No backup needs it, because the first one of a
/// stanza begins after [`Current`] is written.
pub fn push(place: BackupPlace, file: &Path) -> Result<()> {
    let step = "archiving WAL";
    let repository = Repository::of(place.backup_dir, place.backup_config)?
        .ok_or_else(|| wrong(COMMAND, "it needs --backup-dir or --backup-config"))?;
    let data = std::env::current_dir().map_err(during(step))?;
    let group = State::read(&data).map_err(during(&format!("reading {}", group_file::NAME)))?;
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let Some(current) = Current::read(&data)?.filter(|current| {
        name.starts_with(&current.timeline)
            && group.is_some_and(|state| state.group.0 == current.name.group_id)
    }) else {
        return Ok(());
    };
    let mut command = repository.command("archive-push", Some(&current.name));
    let error = command.arg("--pg1-path").arg(&data).arg(file).exec();
    Err(during(&format!("starting {PROGRAM}"))(error))
}

/// Bounds what the loss of all machines costs. As the first line of `postgresql.conf`, it gives way
/// to any other value of the member or of the group.
pub fn set_default_timeout(data: &Path) -> std::io::Result<()> {
    const LINE: &[u8] = b"archive_timeout = 60\t# the default with backups by pgr run\n";
    let path = data.join("postgresql.conf");
    let old = std::fs::read(&path)?;
    if old.starts_with(LINE) {
        return Ok(());
    }
    let metadata = std::fs::symlink_metadata(&path)?;
    if metadata.is_symlink() {
        return Err(std::io::Error::other("it is a link, and stays as it is"));
    }
    group_file::replace_with_mode(&path, &[LINE, &old].concat(), metadata.mode())
}

/// Arguments for a server that archives.
pub fn server_arguments(repository: &Repository) -> Result<Vec<String>> {
    let mut words = vec![
        programs()?.join("pgr").display().to_string(),
        COMMAND.into(),
    ];
    for (flag, path) in [("dir", &repository.folder), ("config", &repository.config)] {
        words.extend((path.iter()).map(|path| format!("--backup-{flag}={}", path.display())));
    }
    Ok(vec![
        IS_ON.into(),
        format!("--{}=on", request::SETTING),
        "--archive_mode=on".into(),
        "--archive_library=".into(),
        format!("--archive_command={} %p", shell_command(&words)?),
    ])
}

/// The words as a command in a setting, where `%` begins a placeholder.
pub fn shell_command(words: &[String]) -> Result<String> {
    let command = shlex::try_join(words.iter().map(String::as_str));
    Ok((command.map_err(during("quoting a command"))?).replace('%', "%%"))
}

impl Current {
    /// Whether the last server of this data directory has archived its WAL. A base backup has no
    /// such record, so a copy never continues the stanza of its original.
    pub fn is_unbroken(data: &Path) -> bool {
        let started = std::fs::read_to_string(data.join("postmaster.opts"));
        started.is_ok_and(|arguments| arguments.contains(&format!("\"{IS_ON}\"")))
    }
}
