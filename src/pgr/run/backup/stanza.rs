//! A stanza has the backups and the WAL of one member, without a gap.
//!
//! Invariant: only the data directory that has created a stanza writes to it, and only as long as
//! it stays in that group and on that timeline, and archives all its WAL. Otherwise it begins
//! another one.

use super::moment::Moment;
use crate::new_member::during;
use local_group::Result;
use pgr_core::datadir::group_file;
use pgr_core::datadir::missing::found;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::{fmt, fs};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Name {
    /// The group's name, as [`spelled`].
    pub group: String,
    /// Groups of the same name differ in this. Each counts its own GIDs.
    pub group_id: u64,
    pub member: u16,
    /// Seconds since 1970.
    pub created: i64,
}

/// A group's name in characters that every kind of repository takes.
pub fn spelled(group: &str) -> String {
    let spell = |byte: u8| match byte {
        b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' | b'_' | b'-' => char::from(byte).into(),
        _ => format!("_{byte:02x}"),
    };
    group.bytes().map(spell).collect()
}

impl Name {
    /// `None` for a stanza that somebody else has made.
    pub fn parse(text: &str) -> Option<Name> {
        let mut parts = text.rsplitn(4, '-');
        let name = Name {
            created: parts.next()?.parse().ok()?,
            member: parts.next()?.strip_prefix('m')?.parse().ok()?,
            group_id: u64::from_str_radix(parts.next()?, 16).ok()?,
            group: parts.next()?.into(),
        };
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (group, id) = (&self.group, self.group_id);
        write!(f, "{group}-{id:016x}-m{}-{}", self.member, self.created)
    }
}

/// What the repository says of a stanza.
#[derive(Clone)]
pub struct Stanza {
    pub name: Name,
    /// The folder of its WAL. `None` if its creation has not ended.
    pub archive: Option<String>,
    /// Groups that have followed each other, or were restored from each other, have the same.
    pub system_id: Option<u64>,
    /// From the oldest.
    pub backups: Vec<Backup>,
    /// Why it can't be read.
    pub trouble: Option<String>,
}

impl Stanza {
    /// Where the repository has its WAL.
    pub fn archive_path(&self) -> String {
        let id = self.archive.as_deref().unwrap_or_default();
        format!("archive/{}/{id}", self.name)
    }
}

/// Names each group whose last backup has ended after `since`, with that time, from the newest.
pub fn groups_since(all: &[Stanza], since: i64) -> Option<String> {
    let mut ends = BTreeMap::new();
    for stanza in all {
        for backup in stanza.backups.iter().filter(|backup| backup.stop > since) {
            let end = ends.entry(&stanza.name.group).or_insert(backup.stop);
            *end = backup.stop.max(*end);
        }
    }
    let mut groups = Vec::from_iter(ends);
    groups.sort_by_key(|(_, end)| -end);
    let text = |(group, end)| format!("{group} (last backup {})", Moment::of_seconds(end));
    (!groups.is_empty()).then(|| Vec::from_iter(groups.into_iter().map(text)).join(", "))
}

#[derive(Clone, Default)]
pub struct Backup {
    pub label: String,
    pub is_full: bool,
    /// Whether it has a page with a wrong checksum.
    pub is_damaged: bool,
    /// Seconds since 1970, rounded down. They are the group's time, if the backup knew that.
    pub start: i64,
    pub stop: i64,
    /// The start by the clock of its machine.
    pub own_start: i64,
    /// It has no commit with a later time. This is noted after its end.
    pub last_commit: Option<i64>,
    /// In this period after it, commits may have got times from its end.
    pub misdated: Option<Range<i64>>,
    pub first_segment: String,
    /// The size of its own files in the repository.
    pub bytes: u64,
    /// The label of the backup that has its other files.
    pub prior: Option<String>,
    /// It has this GID for sure.
    pub gid_before: u64,
    /// It has no higher one. This is noted after its end.
    pub gid_after: Option<u64>,
}

impl Backup {
    /// The first time to which it can restore.
    pub fn earliest(&self) -> Moment {
        Moment::of_seconds(self.stop.max(self.last_commit.unwrap_or(i64::MIN)) + 1)
    }
}

/// The file that names the stanza of a data directory.
pub struct Current {
    pub name: Name,
    /// As in the names of WAL files.
    pub timeline: String,
}

impl Current {
    pub const FILE: &str = "pgr.stanza";

    pub fn read(data: &Path) -> Result<Option<Current>> {
        let step = format!("reading {}", Current::FILE);
        let read = found(fs::read_to_string(data.join(Current::FILE)));
        let Some(text) = read.map_err(during(&step))? else {
            return Ok(None);
        };
        let current = text.trim().split_once(' ').and_then(|(name, timeline)| {
            let (name, timeline) = (Name::parse(name)?, timeline.into());
            Some(Current { name, timeline })
        });
        (current.map(Some)).ok_or_else(|| during(&step)("it is damaged; remove it"))
    }

    pub fn write(&self, data: &Path) -> Result<()> {
        let text = format!("{} {}\n", self.name, self.timeline);
        group_file::replace(data, Current::FILE, text.as_bytes())
            .map_err(during(&format!("writing {}", Current::FILE)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_keeps_its_parts_and_those_of_strangers_are_left_alone() {
        let name = Name {
            group: spelled("a-m1 /é"),
            group_id: 0xab,
            member: 4,
            created: 17,
        };
        let text = "a-m1_20_2f_c3_a9-00000000000000ab-m4-17";
        assert_eq!(name.to_string(), text);
        assert_eq!(Name::parse(text), Some(name));
        assert_eq!(Name::parse("main-db-m1-2"), None);
    }
}
