//! `pg_group.database`: the replicated databases, for a server that has not read its catalogs yet.
//!
//! The catalogs decide. After a crash, or in a base backup, the file may lack the newest databases,
//! and have some that were dropped. It never has one that belongs to this server alone.
//!
//! The first line is `group TAG all` or `group TAG some`. Each other one has the numbers of an
//! [`Entry`]. Any other content is ignored.

use super::group_file::{DATABASES, replace};
use crate::ids::GroupId;
use std::fmt::Write as _;
use std::path::Path;
use std::{fs, io};

/// A replicated database.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry {
    /// Its OID on this server.
    pub oid: u32,
    /// The [`checksum`] of its name; 0 if that is unknown.
    pub name: u32,
    /// Whether its removal has begun, so that no process can enter it.
    pub is_invalid: bool,
}

/// Content of the file.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct List {
    /// What the marks of the group have in the catalogs; 0 without a group.
    pub tag: u32,
    /// Whether the group replicates new databases.
    pub is_whole: bool,
    /// The databases.
    pub entries: Vec<Entry>,
}

/// Stands for the name of a database, which may have any encoding.
#[must_use]
pub fn checksum(name: &[u8]) -> u32 {
    crc32fast::hash(name).max(1)
}

impl List {
    /// The list of a group that has only the database with this OID.
    #[must_use]
    pub fn of_one(group: GroupId, oid: u32) -> List {
        let entries = vec![Entry {
            oid,
            name: 0,
            is_invalid: false,
        }];
        List {
            tag: (group.0 as u32).max(1),
            is_whole: false,
            entries,
        }
    }

    /// Reads the list of a group. `founding` is the database that its state names.
    #[must_use]
    pub fn read(data_dir: &Path, group: GroupId, founding: u32) -> List {
        let mut one = List::of_one(group, founding);
        let content = fs::read(data_dir.join(DATABASES)).unwrap_or_default();
        match List::decode(&content) {
            Some(list) if list.tag == one.tag => return list,
            None if !content.is_empty() => one.entries[0].name = checksum(&content),
            _ => {}
        }
        one
    }

    /// Replaces the file, unless it has this content.
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        let text = self.encode();
        if fs::read(data_dir.join(DATABASES)).is_ok_and(|stored| stored == text.as_bytes()) {
            return Ok(());
        }
        replace(data_dir, DATABASES, text.as_bytes())
    }

    fn encode(&self) -> String {
        let mut text = format!(
            "group {} {}\n",
            self.tag,
            if self.is_whole { "all" } else { "some" }
        );
        for entry in &self.entries {
            let _ = writeln!(
                text,
                "{} {} {}",
                entry.oid,
                entry.name,
                u8::from(entry.is_invalid)
            );
        }
        text
    }

    fn decode(content: &[u8]) -> Option<List> {
        let mut lines = str::from_utf8(content).ok()?.strip_suffix('\n')?.lines();
        let (tag, extent) = lines.next()?.strip_prefix("group ")?.split_once(' ')?;
        let entry = |line: &str| {
            let mut numbers = line.split(' ').map(|word| word.parse::<u32>().ok());
            let mut next = || numbers.next().flatten();
            Some(Entry {
                oid: next()?,
                name: next()?,
                is_invalid: next()? != 0,
            })
        };
        Some(List {
            tag: tag.parse().ok()?,
            is_whole: extent == "all",
            entries: lines.map(entry).collect::<Option<_>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_of_an_earlier_release_or_group_lists_only_the_founding_database() {
        let dir = std::env::temp_dir().join(format!("pgr-list-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let read = |group| List::read(&dir, GroupId(group), 9);
        assert_eq!(read(7), List::of_one(GroupId(7), 9));
        fs::write(dir.join(DATABASES), "group 7 all").unwrap();
        assert_eq!(read(7).entries[0].name, checksum(b"group 7 all"));

        let entries = vec![Entry {
            oid: 3,
            name: 4,
            is_invalid: true,
        }];
        let list = List {
            tag: 7,
            is_whole: true,
            entries,
        };
        list.write(&dir).unwrap();
        assert_eq!(
            fs::read(dir.join(DATABASES)).unwrap(),
            b"group 7 all\n3 4 1\n"
        );
        assert_eq!((read(7), read(8)), (list, List::of_one(GroupId(8), 9)));
        fs::remove_dir_all(&dir).unwrap();
    }
}
