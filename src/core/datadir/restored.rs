//! What is left to do in data that was copied from a member, and has become independent.

use super::group_file::{remove_file, replace};
use std::io;
use std::path::Path;

/// A task, which an empty file stands for.
#[derive(Clone, Copy, Debug)]
pub enum Task {
    /// Disable all subscriptions. None runs until then.
    Subscriptions,
    /// Build the indexes that the database with this OID has set aside.
    Indexes(u32),
}

impl Task {
    fn file(self) -> String {
        match self {
            Task::Subscriptions => "pg_group.subscriptions".into(),
            Task::Indexes(database) => format!("pg_group.unbuilt.{database}"),
        }
    }

    /// Notes it durably.
    pub fn note(self, data_dir: &Path) -> io::Result<()> {
        replace(data_dir, &self.file(), b"")
    }

    /// Whether it is noted.
    #[must_use]
    pub fn is_due(self, data_dir: &Path) -> bool {
        data_dir.join(self.file()).exists()
    }

    /// Notes durably that it is done.
    pub fn end(self, data_dir: &Path) -> io::Result<()> {
        remove_file(data_dir, self.file())
    }
}
