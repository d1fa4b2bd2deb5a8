//! `pg_stat_tmp/replication_failed`: the member is failed now.
//!
//! A closed database refuses every login with one SQLSTATE, on which clients rely to try another
//! member. This file tells the cases apart for a program that can't log in. It need not be durable,
//! and base backups leave out what its folder has.

use super::missing::found;
use std::path::Path;
use std::{fs, io};

const PATH: &str = "pg_stat_tmp/replication_failed";

/// Makes or removes the file.
pub fn set(data_dir: &Path, is_failed: bool) -> io::Result<()> {
    match is_failed {
        true => fs::write(data_dir.join(PATH), []),
        false => found(fs::remove_file(data_dir.join(PATH))).map(drop),
    }
}

/// Whether the file is there.
#[must_use]
pub fn is_set(data_dir: &Path) -> bool {
    data_dir.join(PATH).exists()
}
