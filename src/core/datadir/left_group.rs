//! `pg_group.left`: the group that this server has left while other members went on.
//!
//! The formerly replicated database refuses writes until its owner declares it independent. Clients
//! that still connect here take it for a member, and their commits would exist nowhere else.

use super::group_file::replace;
use super::missing::found;
use crate::ids::{GroupId, Oid};
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::Path;

/// File name in the data directory.
pub const NAME: &str = "pg_group.left";

/// Content of the file: the lines `group`, `database` and `member`, each with a value, and
/// then the name up to the end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Left {
    /// Random id of the group.
    pub group: GroupId,
    /// The formerly replicated database.
    pub database: Oid,
    /// Addresses of the other members.
    pub members: Vec<String>,
    /// Name of the group, chosen by its administrator.
    pub name: String,
}

impl Left {
    fn encode(&self) -> String {
        let mut text = format!(
            "group {:016x}\ndatabase {}\n",
            self.group.0, self.database.0
        );
        for member in &self.members {
            let _ = writeln!(text, "member {member}");
        }
        text + "name " + &self.name
    }

    fn decode(text: &str) -> Option<Left> {
        let (lines, name) = text
            .split_once("\nname ")
            .or_else(|| Some(("", text.strip_prefix("name ")?)))?;
        let value = |key: &'static str| {
            (lines.lines()).filter_map(move |l| l.strip_prefix(key)?.strip_prefix(' '))
        };
        Some(Left {
            group: GroupId(u64::from_str_radix(value("group").next()?, 16).ok()?),
            database: Oid(value("database").next()?.parse().ok()?),
            members: value("member").map(str::to_owned).collect(),
            name: name.to_owned(),
        })
    }

    /// Reads the file of a data directory. Returns `None` if it does not exist.
    pub fn read(data_dir: &Path) -> io::Result<Option<Left>> {
        let decode = |text: String| {
            Left::decode(&text).ok_or_else(|| io::Error::other("the file is damaged"))
        };
        found(fs::read_to_string(data_dir.join(NAME)))?
            .map(decode)
            .transpose()
    }

    /// Replaces the file.
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        replace(data_dir, NAME, self.encode().as_bytes())
    }
}

/// Removes the file, because the database is independent now.
pub fn remove(data_dir: &Path) -> io::Result<()> {
    super::group_file::remove_file(data_dir, NAME)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_is_read_whatever_the_group_is_called() {
        for name in ["app", "two\nname lines", ""] {
            let left = Left {
                group: GroupId(7),
                database: Oid(16384),
                members: vec!["127.0.0.1:7501".into(), "[::1]:7502".into()],
                name: name.into(),
            };
            assert_eq!(Left::decode(&left.encode()), Some(left));
        }
        assert_eq!(Left::decode(""), None);
        assert_eq!(Left::decode("group 7\nname app"), None);
    }
}
