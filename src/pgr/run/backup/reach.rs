//! How far an archive leads. Only its WAL can tell: a member that is cut off or behind may have
//! archived last, and still lack commits that others have.

use super::moment::Moment;
use super::records;
use super::repository::Repository;
use super::stanza::{Backup, Stanza};
use crate::new_member::{during, program};
use crate::run::children;
use local_group::Result;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::Command;

/// The length of a segment's name.
const NAME_BYTES: usize = 24;
const TIMELINE_BYTES: usize = 8;
const SEGMENT_BYTES_MIN: u64 = 1 << 20;

/// The record of a replicated commit.
#[derive(PartialEq, Eq, Debug)]
pub struct Commit {
    pub gid: u64,
    pub time: Moment,
    pub lsn: String,
}

/// Reads the WAL of a stanza. Segments are put into `scratch`.
pub struct Reader<'a> {
    pub repository: &'a Repository,
    pub stanza: &'a Stanza,
    pub scratch: &'a Path,
}

impl Reader<'_> {
    /// The last commit in these sorted `files` of the archive since a backup has begun.
    pub fn last_commit(&self, files: &[String], since: &Backup) -> Result<Option<Commit>> {
        let segments = segments(files, &since.first_segment);
        for at in (0..segments.len()).rev() {
            if let Some(commit) = self.commits(&segments[at..])?.pop() {
                return Ok(Some(commit));
            }
        }
        Ok(None)
    }

    /// The first commit that begins at this LSN or later. `first` is its segment on any timeline.
    pub fn next_commit(&self, first: &str, lsn: &str) -> Result<Option<Commit>> {
        let files = self.repository.archived(self.stanza, "")?;
        let mut segments = segments(&files, "");
        segments.retain(|(name, _)| name.get(TIMELINE_BYTES..) >= first.get(TIMELINE_BYTES..));
        for at in 0..segments.len() {
            let mut commits = self.commits(&segments[at..])?.into_iter();
            if let Some(commit) = commits.find(|commit| number(&commit.lsn) >= number(lsn)) {
                return Ok(Some(commit));
            }
        }
        Ok(None)
    }

    /// The commit with this GID, if the archive has it.
    pub fn commit(&self, gid: u64) -> Result<Option<Commit>> {
        let files = self.repository.archived(self.stanza, "")?;
        let segments = segments(&files, "");
        search(gid, segments.len(), |at| self.commits(&segments[at..]))
    }

    /// The commits from the first of these segments on. A record may go on in the second one, so
    /// that is read, too.
    fn commits(&self, segments: &[(&str, &str)]) -> Result<Vec<Commit>> {
        let step = format!("reading the WAL of stanza {}", self.stanza.name);
        let pair = &segments[..segments.len().min(2)];
        for old in fs::read_dir(self.scratch).map_err(during(&step))?.flatten() {
            if pair.iter().all(|(name, _)| old.file_name() != *name) {
                fs::remove_file(old.path()).map_err(during(&step))?;
            }
        }
        for (name, file) in pair
            .iter()
            .filter(|(name, _)| !self.scratch.join(name).exists())
        {
            let path = format!("{}/{file}", self.stanza.archive_path());
            let stored = self
                .repository
                .run("repo-get", &self.stanza.name, &[&path])?;
            let mut content = unpacked(file, stored)?;
            File::create(self.scratch.join(name))
                .and_then(|mut copy| io::copy(&mut content, &mut copy))
                .map_err(during(&step))?;
        }
        let Some(arguments) = self.whole_records(pair).map_err(during(&step))? else {
            return Ok(Vec::new());
        };
        let mut dump = program("pg_waldump")?;
        dump.args(["--rmgr=Transaction", "--path"])
            .arg(self.scratch);
        dump.args(arguments).env("TZ", "UTC").env("LC_ALL", "C");
        let dumped = children::capture(&step, &mut dump, None)?;
        if !dumped.status.success() {
            let why = format!(
                "segment {}: {} ({})",
                pair[0].0, dumped.stderr, dumped.status
            );
            return Err(during(&step)(why));
        }
        let lines = BufReader::new(dumped.stdout)
            .split(b'\n')
            .map_while(io::Result::ok);
        Ok(Vec::from_iter(lines.filter_map(|line| {
            Commit::parse(&String::from_utf8_lossy(&line))
        })))
    }

    /// The arguments with which `pg_waldump` reads the whole records of the first of these
    /// segments, and of the second if it is the next one. `None` if there are no such records.
    fn whole_records(&self, pair: &[(&str, &str)]) -> io::Result<Option<[String; 3]>> {
        let open = |name: &str| File::open(self.scratch.join(name));
        let first = open(pair[0].0)?;
        let bytes = first.metadata()?.len();
        let no_segment = || io::Error::other(format!("{} is no whole segment", pair[0].0));
        let (timeline, start) = place(pair[0].0, bytes).ok_or_else(no_segment)?;
        let whole = match pair.get(1) {
            Some((next, _)) if place(next, bytes) == Some((timeline, start + bytes)) => {
                records::whole(first.chain(open(next)?))?
            }
            _ => records::whole(first)?,
        };
        let lsn = |lsn: u64| format!("{:X}/{:X}", lsn >> 32, lsn as u32);
        Ok(whole.map(|whole| {
            [
                format!("--timeline={timeline}"),
                format!("--start={}", lsn(start + whole.start)),
                format!("--end={}", lsn(start + whole.end)),
            ]
        }))
    }
}

/// Bisects so many segments. GIDs rise along them, but some have no commit. `read` gives the
/// commits of one, and perhaps those of the next.
fn search(
    gid: u64,
    count: usize,
    mut read: impl FnMut(usize) -> Result<Vec<Commit>>,
) -> Result<Option<Commit>> {
    let (mut low, mut high) = (0, count);
    while low < high {
        let middle = low.midpoint(high);
        let (mut next, mut commits) = (middle, Vec::new());
        while commits.is_empty() && next < high {
            commits = read(next)?;
            next += 1;
        }
        match commits.last() {
            Some(last) if last.gid < gid => low = next,
            _ => high = middle,
        }
        if let Some(commit) = commits.into_iter().find(|commit| commit.gid == gid) {
            return Ok(Some(commit));
        }
    }
    Ok(None)
}

/// The names of the segments from `first` on, each with its file.
fn segments<'a>(files: &'a [String], first: &str) -> Vec<(&'a str, &'a str)> {
    let all = files
        .iter()
        .filter_map(|file| Some((segment(file)?, file.as_str())));
    let mut wanted = Vec::from_iter(all.filter(|(name, _)| *name >= first));
    wanted.dedup_by_key(|(name, _)| *name);
    wanted
}

fn number(lsn: &str) -> Option<[u32; 2]> {
    let (high, low) = lsn.split_once('/')?;
    Some([
        u32::from_str_radix(high, 16).ok()?,
        u32::from_str_radix(low, 16).ok()?,
    ])
}

/// The timeline of a segment of so many bytes, and the LSN at which it begins.
fn place(name: &str, bytes: u64) -> Option<(u64, u64)> {
    let part = |n: usize| u64::from_str_radix(name.get(n * 8..n * 8 + 8)?, 16).ok();
    let start = (part(1)? << 32).checked_add(part(2)?.checked_mul(bytes)?)?;
    (bytes >= SEGMENT_BYTES_MIN && bytes.is_power_of_two()).then_some((part(0)?, start))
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

    #[test]
    fn a_commit_is_found_among_segments_without_any_and_around_a_gap() {
        let segments: [&[u64]; 9] = [&[], &[2, 3], &[], &[], &[], &[4], &[7, 8], &[9], &[]];
        let commit = |gid: &u64| Commit {
            gid: *gid,
            time: Moment::of_seconds(0),
            lsn: String::new(),
        };
        let read = |at: usize| {
            let pair = segments[at..].iter().take(2).copied();
            Ok(Vec::from_iter(pair.flatten().map(commit)))
        };
        let found = (0..12).filter_map(|gid| search(gid, segments.len(), read).expect("no error"));
        assert_eq!(
            Vec::from_iter(found.map(|commit| commit.gid)),
            [2, 3, 4, 7, 8, 9]
        );
    }
}
