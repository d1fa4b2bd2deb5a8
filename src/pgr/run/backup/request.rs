//! `pgr backup now`. SQL can't take such a backup. So the command leaves a file in the member's
//! data directory, and the scheduler of its `pgr run` answers in another one.

use crate::members::Entry;
use crate::new_member::during;
use crate::patience;
use crate::survey::{BackupState, Backups};
use crate::target::{Answer, TargetServer};
use crate::wait::pause_after;
use local_group::Result;
use local_group::libpq::Connection;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// A setting that is on in a server whose `pgr run` looks for requests.
pub const SETTING: &str = "pgr.backup_requests";
/// The beginnings of the files' names, which end with the request's id. Backups leave them out.
const ASKED: &str = "pgsql_tmp.backup_asked.";
const ANSWERED: &str = "pgsql_tmp.backup_answered.";
const FULL: &str = "full";
const FAILED: &str = "failed: ";

/// The requests that wait in a data directory. One backup that begins after them serves all.
pub struct Requests {
    files: Vec<(PathBuf, PathBuf)>,
    pub is_full: bool,
}

impl Requests {
    pub fn find(data: &Path) -> Option<Requests> {
        let files = fs::read_dir(data).ok()?.flatten().filter_map(|file| {
            let id = file.file_name().to_str()?.strip_prefix(ASKED)?.to_owned();
            Some((file.path(), data.join(format!("{ANSWERED}{id}"))))
        });
        let files = Vec::from_iter(files);
        let is_full = |(asked, _): &(PathBuf, _)| asked.extension().is_some_and(|e| e == FULL);
        (!files.is_empty()).then(|| Requests {
            is_full: files.iter().any(is_full),
            files,
        })
    }

    /// Also removes the answers that their commands have had time to read.
    pub fn answer(self, data: &Path, outcome: Answer<String>) {
        let text = outcome.unwrap_or_else(|why| format!("{FAILED}{why}"));
        for file in fs::read_dir(data).into_iter().flatten().flatten() {
            let age = file.metadata().and_then(|file| file.modified());
            let is_old = age.is_ok_and(|time| time.elapsed().is_ok_and(|age| age.as_secs() > 60));
            if is_old && file.file_name().to_string_lossy().starts_with(ANSWERED) {
                let _ = fs::remove_file(file.path());
            }
        }
        for (asked, answered) in self.files {
            // The command notices a request that is gone without an answer.
            let _ = fs::write(answered, &text);
            let _ = fs::remove_file(asked);
        }
    }
}

/// Returns when the backup is complete.
pub fn ask_for_backup(target: &TargetServer, is_full: bool) -> Result<()> {
    let news = await_backup(&mut Entry::open(target)?.session, is_full);
    outln!("{}", news.map_err(during("taking a backup"))?);
    Ok(())
}

fn await_backup(member: &mut Connection, is_full: bool) -> Answer<String> {
    let sql = format!(
        "SELECT current_setting('is_superuser')::bool, current_setting('{SETTING}', true) = 'on', gen_random_uuid()"
    );
    let row = member.query_one(&sql).map_err(|e| e.message)?;
    if !row.is_true(0) {
        return Err("only a superuser can ask for one".into());
    }
    if !row.is_true(1) {
        return Err(
            "this member does not run under a `pgr run` of 0.6.0 or later that takes backups"
                .into(),
        );
    }
    let id = format!("{}.{}", row.text(2), if is_full { FULL } else { "any" });
    let copy = format!(
        "SELECT format('COPY (SELECT) TO %L', current_setting('data_directory') || '/{ASKED}{id}')"
    );
    let copy = member.query_one(&copy).map_err(|e| e.message)?;
    member.execute(copy.text(0)).map_err(|e| e.message)?;
    let waits = format!("SELECT FROM pg_stat_file('{ASKED}{id}', true) WHERE size IS NOT NULL");
    let begun = Instant::now();
    while member.query_opt(&waits).map_err(|e| e.message)?.is_some() {
        patience::waits_for(Some(
            match Backups::ask(member).map_err(|e| e.message)?.state {
                BackupState::Waiting => "the backup begins when the member is online",
                BackupState::Running => "a backup is running",
                _ => "the member has not finished the backup; its log says more",
            },
        ));
        std::thread::sleep(pause_after(begun));
    }
    let answer = format!("SELECT pg_read_file('{ANSWERED}{id}', true)");
    let answer = member.query_one(&answer).map_err(|e| e.message)?;
    let answer = answer
        .get(0)
        .ok_or("the member has not answered; its log says why")?;
    match answer.strip_prefix(FAILED) {
        Some(why) => Err(why.into()),
        None => Ok(answer.into()),
    }
}
