//! How far an archive leads. Only its WAL can tell: a member that is cut off or behind may have
//! archived last, and still lack commits that others have.

use super::moment::Moment;
use super::repository::Repository;
use super::stanza::{Backup, Stanza};
use crate::new_member::{during, program};
use crate::run::children;
use local_group::Result;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;
use std::process::Command;

/// The length of a segment's name.
const NAME_BYTES: usize = 24;

/// The record of a replicated commit.
#[derive(PartialEq, Eq, Debug)]
pub struct Commit {
    pub gid: u64,
    pub time: Moment,
    pub lsn: String,
}

/// The last commit in these `files` of the archive since a backup has begun. Segments are put into
/// `scratch`.
pub fn last_commit(
    repository: &Repository,
    stanza: &Stanza,
    files: &[String],
    since: &Backup,
    scratch: &Path,
) -> Result<Option<Commit>> {
    let (step, folder) = (
        format!("reading the WAL of stanza {}", stanza.name),
        stanza.archive_path(),
    );
    // A record may go on in the next segment, so that one is kept.
    let mut next: Option<String> = None;
    for file in files.iter().rev() {
        let Some(name) = segment(file).filter(|name| **name >= *since.first_segment) else {
            continue;
        };
        let stored = repository.run("repo-get", &stanza.name, &[&format!("{folder}/{file}")])?;
        let mut content = unpacked(file, stored)?;
        File::create(scratch.join(name))
            .and_then(|mut copy| io::copy(&mut content, &mut copy))
            .map_err(during(&step))?;
        let mut dump = program("pg_waldump")?;
        dump.args(["--rmgr=Transaction", "--path"]).arg(scratch);
        dump.arg(name)
            .args(&next)
            .env("TZ", "UTC")
            .env("LC_ALL", "C");
        let dumped = children::capture(&step, &mut dump, None)?;
        if !dumped.status.success() && !is_end_of_wal(&dumped.stderr) {
            let why = format!("segment {name}: {} ({})", dumped.stderr, dumped.status);
            return Err(during(&step)(why));
        }
        let lines = BufReader::new(dumped.stdout)
            .split(b'\n')
            .map_while(io::Result::ok);
        let commits = lines.filter_map(|line| Commit::parse(&String::from_utf8_lossy(&line)));
        if let Some(commit) = commits.last() {
            return Ok(Some(commit));
        }
        if let Some(used) = next.replace(name.into()).filter(|used| used != name) {
            fs::remove_file(scratch.join(used)).map_err(during(&step))?;
        }
    }
    Ok(None)
}

/// Whether `pg_waldump` has failed only for want of records: no whole one begins in the segments,
/// or zeros follow the last one.
fn is_end_of_wal(error: &str) -> bool {
    error.contains("could not find a valid record after")
        || error.contains("invalid record length at") && error.ends_with("got 0")
}

/// The segment in a file of the archive, whose name goes on with a checksum.
pub fn segment(file: &str) -> Option<&str> {
    let (name, rest) = file.rsplit('/').next()?.split_once('-')?;
    (name.len() == NAME_BYTES && !rest.ends_with(".tmp")).then_some(name)
}

fn unpacked(file: &str, stored: File) -> Result<File> {
    let program = match file.rsplit_once('.') {
        None => return Ok(stored),
        Some((_, "gz")) => "gzip",
        Some((_, "bz2")) => "bzip2",
        Some((_, "zst")) => "zstd",
        Some((_, "lz4")) => "lz4",
        Some(_) => return Err(during(&format!("reading {file}"))("unknown compression")),
    };
    let step = format!("running {program}");
    children::output(&step, Command::new(program).arg("-dc").stdin(stored))
}

impl Commit {
    /// Reads a line of `pg_waldump`.
    fn parse(line: &str) -> Option<Commit> {
        let (head, text) = line.split_once(", desc: COMMIT")?;
        let (text, group) = text.rsplit_once("; group: ")?;
        let gid = group.split_once(", gid ")?.1;
        // That of a prepared transaction begins with its id.
        let time = text.split(';').next()?.rsplit(": ").next()?;
        Some(Commit {
            gid: gid
                .split(|c: char| !c.is_ascii_digit())
                .next()?
                .parse()
                .ok()?,
            time: time.trim().parse().ok()?,
            lsn: head.split_once("lsn: ")?.1.split_once(',')?.0.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_replicated_commits_count() {
        let head = "rmgr: Transaction len (rec/tot): 50/50, tx: 7, lsn: 0/03000148, prev 0/0300";
        let parse = |text: &str| Commit::parse(&format!("{head}, desc: {text}"));
        let (time, group) = (
            "2027-01-01 00:00:00.000000 UTC",
            "group: 00000000000000ab, gid 42",
        );
        let commit = Some(Commit {
            gid: 42,
            time: Moment::of_seconds(1_798_761_600),
            lsn: "0/03000148".into(),
        });
        assert_eq!(parse(&format!("COMMIT {time}; rels: a; {group}")), commit);
        assert_eq!(
            parse(&format!("COMMIT_PREPARED 7: {time}; {group}")),
            commit
        );
        assert_eq!(
            parse(&format!("COMMIT {time}; inval msgs: catcache 7")),
            None
        );
    }
}
