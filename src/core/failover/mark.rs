//! The mark that makes one of PostgreSQL's slots this member's copy of a failover slot. It is a
//! file in the slot's folder, so it comes and goes with the slot, and base backups leave it out.

use crate::codec::{Codec, fields};
use crate::datadir::group_file;
use crate::datadir::missing::found;
use crate::ids::{Gid, GroupId};
use std::io;
use std::path::Path;

const NAME: &str = "group";
const VERSION: u8 = 1;

/// What a member knows of its copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlotMark {
    /// The group that has the slot.
    pub group: GroupId,
    /// See [`Slot::id`](super::registry::Slot::id).
    pub id: Gid,
    /// The copy can decode the transactions after this GID.
    pub since: Gid,
    /// The [`Slot::two_phase`](super::registry::Slot::two_phase) that the copy follows.
    pub two_phase: Gid,
    /// Whether the slot was created on this member.
    pub is_original: bool,
}

fields!(GroupId { 0 });
fields!(SlotMark {
    group,
    id,
    since,
    two_phase,
    is_original
});

impl SlotMark {
    /// Reads the mark in a slot's folder, if there is one.
    pub fn read(folder: &Path) -> io::Result<Option<SlotMark>> {
        let Some(bytes) = found(std::fs::read(folder.join(NAME)))? else {
            return Ok(None);
        };
        let mark = <(Vec<u8>, u32)>::decoded(&bytes)
            .filter(|(content, sum)| crc32fast::hash(content) == *sum)
            .and_then(|(content, _)| Codec::decoded(&content));
        match mark {
            Some((VERSION, mark)) => Ok(Some(mark)),
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, "it is damaged")),
        }
    }

    /// Writes the mark to a slot's folder durably, in place of any earlier one.
    pub fn write(self, folder: &Path) -> io::Result<()> {
        let content = (VERSION, self).encoded();
        let sum = crc32fast::hash(&content);
        group_file::replace(folder, NAME, &(content, sum).encoded())
    }
}
