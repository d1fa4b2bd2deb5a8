//! The repository, through the commands of pgBackRest.

use super::stanza::{Backup, Name, Stanza};
use crate::environment::wrong;
use crate::new_member::during;
use crate::run::children;
use crate::run::log::tell;
use local_group::Result;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead as _, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

pub const PROGRAM: &str = "pgbackrest";
/// The first version that knows PostgreSQL 18.
const VERSION_MIN: [u32; 2] = [2, 55];

/// Keys of a backup's annotations.
pub const GID_BEFORE: &str = "gid-before";
pub const GID_AFTER: &str = "gid-after";
/// These are in seconds of the group's time.
pub const TIME_BEFORE: &str = "time-before";
pub const LAST_COMMIT: &str = "last-commit";
pub const MISDATED: &str = "misdated";

/// How long a command may take that reads or writes little.
const SHORT: Duration = Duration::from_secs(150);
/// pgBackRest writes such a line to standard output, before it knows where its log is to go.
const EARLY_WARNING: &[u8] = b"P00   WARN: ";

/// The warnings of the last run of each command. One about the configuration would otherwise fill
/// the log.
static WARNED: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

/// The status of a stanza that `info` could not read.
const UNREADABLE: u64 = 99;

#[derive(Clone)]
pub struct Repository {
    pub folder: Option<PathBuf>,
    pub config: Option<PathBuf>,
}

impl Repository {
    pub fn of(folder: Option<PathBuf>, config: Option<PathBuf>) -> Result<Option<Repository>> {
        // pgBackRest refuses relative paths, and doubled slashes.
        let absolute = |flag, path: Option<PathBuf>| match path.map(std::path::absolute) {
            None => Ok(None),
            Some(Ok(path)) if path.to_str().is_some() => Ok(Some(path.components().collect())),
            Some(Ok(_)) => Err(wrong(flag, "it is not in UTF-8")),
            Some(Err(e)) => Err(wrong(flag, e)),
        };
        let folder = absolute("--backup-dir", folder)?;
        let config = absolute("--backup-config", config)?;
        Ok((folder.is_some() || config.is_some()).then_some(Repository { folder, config }))
    }

    /// The arguments of a command. It writes only warnings and errors, and those to stderr.
    pub fn arguments(&self, command: &str, stanza: Option<&Name>) -> Vec<String> {
        let config = |file: &PathBuf| format!("--config={}", file.display());
        let mut all = vec![
            command.into(),
            self.config.as_ref().map_or("--no-config".into(), config),
            "--log-level-console=off".into(),
            "--log-level-stderr=warn".into(),
            "--log-level-file=off".into(),
        ];
        all.extend((self.folder.iter()).map(|at| format!("--repo1-path={}", at.display())));
        all.extend(stanza.map(|name| format!("--stanza={name}")));
        all
    }

    pub fn command(&self, command: &str, stanza: Option<&Name>) -> Command {
        let mut program = Command::new(PROGRAM);
        (program.args(self.arguments(command, stanza)))
            .env_remove("PGBACKREST_STANZA")
            .stdin(Stdio::null());
        program
    }

    /// Runs a command for a stanza in the first repository of the configuration.
    pub fn run(&self, command: &str, stanza: &Name, arguments: &[&str]) -> Result<File> {
        let mut program = self.command(command, Some(stanza));
        output(command, program.arg("--repo=1").args(arguments))
    }

    /// The stanzas that `pgr run` has made, of all groups.
    pub fn stanzas(&self) -> Result<Vec<Stanza>> {
        let step = "reading the repository";
        check_version()?;
        if let Some(folder) = &self.folder {
            // pgBackRest would take a missing mount for an empty repository.
            std::fs::read_dir(folder).map_err(during(&format!("reading {}", folder.display())))?;
        }
        let mut info = self.command("info", None);
        let info = output("info", info.args(["--repo=1", "--output=json"]))?;
        let all: Vec<Value> =
            serde_json::from_reader(io::BufReader::new(info)).map_err(during(step))?;
        if let Some(whole) = all.iter().find(|stanza| stanza["name"] == "[invalid]") {
            return Err(during(step)(trouble(whole).unwrap_or_default()));
        }
        Ok(all.iter().filter_map(stanza).collect())
    }

    /// The files in a folder of a stanza's archive, such as `/0000000100000000`, or with `""` in
    /// all. They are sorted, and their paths begin in that folder.
    pub fn archived(&self, stanza: &Stanza, folder: &str) -> Result<Vec<String>> {
        let path = format!("{}{folder}", stanza.archive_path());
        let listed = self.run("repo-ls", &stanza.name, &["--recurse", "--sort=asc", &path])?;
        let files = io::BufReader::new(listed).lines();
        (files.collect::<io::Result<_>>()).map_err(during(&format!("listing {path}")))
    }

    /// Whether the files of a backup, and of those that it rests on, are there by their size. Only
    /// a restore shows that they are right.
    pub fn has_files(&self, stanza: &Stanza, backup: &Backup) -> Result<bool> {
        let path = format!("backup/{}/{}", stanza.name, backup.label);
        let listed = self.run(
            "repo-ls",
            &stanza.name,
            &["--recurse", "--output=json", &path],
        )?;
        let files: BTreeMap<String, Value> = serde_json::from_reader(io::BufReader::new(listed))
            .map_err(during(&format!("listing {path}")))?;
        let bytes: u64 = files
            .values()
            .filter_map(|file| file["size"].as_u64())
            .sum();
        let prior = |label: &String| stanza.backups.iter().find(|old| old.label == *label);
        match backup.prior.as_ref().map(prior) {
            _ if bytes < backup.bytes => Ok(false),
            None => Ok(true),
            Some(prior) => prior.map_or(Ok(false), |prior| self.has_files(stanza, prior)),
        }
    }

    /// `data` is any data directory; pgBackRest only asks for one.
    pub fn delete(&self, stanza: &Name, data: &Path) -> Result<()> {
        // This command concerns only the machine, and refuses a repository.
        let mut machine = self.clone();
        machine.folder = None;
        output("stop", &mut machine.command("stop", Some(stanza)))?;
        let data = format!("--pg1-path={}", data.display());
        (self.run("stanza-delete", stanza, &["--force", &data])).map(drop)
    }
}

/// Runs a command, and passes its warnings on to the log.
pub fn output(command: &str, program: &mut Command) -> Result<File> {
    let step = format!("running {PROGRAM} {command}");
    let is_long = ["backup", "restore", "expire", "stanza-delete", "repo-get"].contains(&command);
    let mut ended = children::capture(&step, program, (!is_long).then_some(SHORT))?;
    let mut warnings = take_warnings(&mut ended.stdout).map_err(during(&step))?;
    if ended.status.success() {
        warnings += &ended.stderr;
    }
    let mut warned = WARNED.lock().unwrap_or_else(PoisonError::into_inner);
    if warned.insert(command.into(), warnings.clone()).as_ref() != Some(&warnings) {
        (warnings.lines()).for_each(|line| tell(&format!("{PROGRAM} {command}: {line}")));
    }
    drop(warned);
    children::checked(&step, ended)
}

/// Reads the warnings at the beginning, and leaves the file at what follows them.
fn take_warnings(output: &mut File) -> io::Result<String> {
    let (mut warnings, mut reader) = (Vec::new(), io::BufReader::new(&*output));
    loop {
        let mut start = Vec::new();
        (reader.by_ref().take(EARLY_WARNING.len() as u64)).read_to_end(&mut start)?;
        if start != EARLY_WARNING {
            break;
        }
        warnings.extend(start);
        reader.read_until(b'\n', &mut warnings)?;
    }
    output.seek(io::SeekFrom::Start(warnings.len() as u64))?;
    Ok(String::from_utf8_lossy(&warnings).into())
}

fn check_version() -> Result<()> {
    let [major, minor] = VERSION_MIN;
    let refuse = |found: &str| {
        let why = format!("backups need pgBackRest {major}.{minor} or later in PATH: {found}");
        wrong(PROGRAM, why)
    };
    let said = output("version", Command::new(PROGRAM).arg("version"));
    let said = io::read_to_string(said.map_err(|e| refuse(&e.cause))?).unwrap_or_default();
    let numbers = said.split(|c: char| !c.is_ascii_digit());
    let version = Vec::from_iter(numbers.filter_map(|number| number.parse::<u32>().ok()));
    if version[..] < VERSION_MIN[..] {
        return Err(refuse(&format!("this is {}", said.trim())));
    }
    Ok(())
}

fn trouble(stanza: &Value) -> Option<String> {
    let message = stanza["repo"][0]["status"]["message"].as_str();
    (stanza["status"]["code"] == UNREADABLE).then(|| message.unwrap_or_default().into())
}

fn stanza(info: &Value) -> Option<Stanza> {
    let backups = info["backup"].as_array().into_iter().flatten();
    Some(Stanza {
        name: Name::parse(info["name"].as_str()?)?,
        archive: info["archive"][0]["id"].as_str().map(Into::into),
        system_id: info["db"][0]["system-id"].as_u64(),
        backups: backups.filter_map(backup).collect(),
        trouble: trouble(info),
    })
}

fn backup(info: &Value) -> Option<Backup> {
    let note = |key: &str| info["annotation"][key].as_str();
    let gid = |key: &str| note(key)?.parse().ok();
    let time = |key: &str| note(key)?.parse::<i64>().ok();
    let own_start = info["timestamp"]["start"].as_i64()?;
    let start = time(TIME_BEFORE).unwrap_or(own_start);
    let period = |text: &str| {
        let (from, until) = text.split_once(' ')?;
        Some(from.parse().ok()?..until.parse().ok()?)
    };
    Some(Backup {
        label: info["label"].as_str()?.into(),
        is_full: info["type"] == "full",
        // pgBackRest exits with 0 all the same.
        is_damaged: info["error"] == true,
        start,
        stop: start + (info["timestamp"]["stop"].as_i64()? - own_start),
        own_start,
        bytes: info["info"]["repository"]["delta"].as_u64().unwrap_or(0),
        prior: info["prior"].as_str().map(Into::into),
        last_commit: time(LAST_COMMIT),
        misdated: note(MISDATED).and_then(period),
        first_segment: info["archive"]["start"].as_str()?.into(),
        gid_before: gid(GID_BEFORE).unwrap_or(0),
        gid_after: gid(GID_AFTER),
    })
}
