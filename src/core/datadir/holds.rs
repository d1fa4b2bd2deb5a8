//! The copies that this member has given, and whose servers still need the group log.

use super::group_file::{self, DIR};
use super::missing::found;
use crate::codec::Codec;
use std::path::Path;
use std::{fs, io};

const FILE: &str = "holds";

/// Reads them. A file that can't be read has none, which may cost another copy.
#[must_use]
pub fn read<Holds: Codec + Default>(data_dir: &Path) -> Holds {
    let bytes = fs::read(data_dir.join(DIR).join(FILE)).unwrap_or_default();
    Holds::decoded(&bytes).unwrap_or_default()
}

/// Replaces them.
pub fn write(data_dir: &Path, holds: &impl Codec) -> io::Result<()> {
    group_file::replace(&data_dir.join(DIR), FILE, &holds.encoded())
}

/// Removes those of a group that has ended.
pub fn forget(data_dir: &Path) -> io::Result<()> {
    found(fs::remove_file(data_dir.join(DIR).join(FILE))).map(drop)
}
