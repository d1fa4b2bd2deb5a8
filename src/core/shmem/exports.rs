//! Exported snapshots that all members have (`commands/exports.rs`): their names, the messages
//! about them, and the processes of this server that hold them.

use super::SlotNo;
use super::members::Text;
use super::row_check::Question;
use super::sync::{Array, AtomicU32, AtomicU64, Ordering::SeqCst};
use crate::codec::{fields, variants};
use crate::ids::{Gid, MemberId};
use crate::limits::EXPORTS_MAX;
use std::fmt;

/// What PostgreSQL tells an importer of the exporting transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SourceTransaction {
    /// Its `XactIsoLevel`.
    pub isolation: u8,
    /// Whether it is READ ONLY.
    pub is_read_only: bool,
}

fields!(SourceTransaction {
    isolation,
    is_read_only
});

/// A message about the export with an id, which is unique in the group and not 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Message {
    /// All members take their snapshots at this message's GID.
    Begin {
        /// The export.
        id: u64,
        /// Its transaction.
        source: SourceTransaction,
    },
    /// Its transaction has ended.
    End {
        /// The export.
        id: u64,
    },
    /// The exporter's member repeats [`Message::End`], if that was due.
    Ask {
        /// The export.
        id: u64,
        /// That member.
        member: MemberId,
    },
}

variants!(Message {
    1 => Begin { id, source },
    2 => End { id },
    3 => Ask { id, member },
});

/// The name that a client gets. Names of files consist of a server's own counters, so one alone
/// could match a stranger's snapshot on another member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Name<'a> {
    /// The file on the exporter's member.
    pub file: &'a str,
    /// That member.
    pub member: MemberId,
    /// GID at which the others have taken the same snapshot; 0 if they have not.
    pub gid: Gid,
}

impl Name<'_> {
    /// `None` for the name of a file, or any other text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Name<'_>> {
        let (rest, gid) = text.rsplit_once('-')?;
        let (file, member) = rest.rsplit_once('-')?;
        (file.split('-').count() == 3).then_some(Name {
            file,
            member: MemberId(u16::from_str_radix(member, 16).ok()?),
            gid: Gid(u64::from_str_radix(gid, 16).ok()?),
        })
    }
}

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:X}-{:X}", self.file, self.member.0, self.gid.0)
    }
}

/// An export as this server has it.
///
/// On the exporter's member, it belongs to the session. Elsewhere it belongs to the helper of
/// [`Message::Begin`], and then to whoever closes the question. The owner writes the fields, and
/// frees the place.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Export {
    /// 0 if the place is free.
    id: AtomicU64,
    /// GID of the snapshot, if a keeper has it or is to take it. Otherwise 0.
    pub gid: AtomicU64,
    /// The exporter's member.
    pub member: AtomicU32,
    /// Number of the database.
    pub database: AtomicU32,
    source: AtomicU32,
    /// Slot + 1 of the exporter or the keeper, once that has the snapshot.
    holder: AtomicU32,
    /// The id, when the group has said that the export has ended. Written by helpers.
    pub ended: AtomicU64,
    /// The keeper's file; empty until it has one.
    pub file: Text<4>,
    /// The helper's wait for the snapshot.
    pub question: Question,
}

impl Export {
    /// Its id.
    pub fn id(&self) -> u64 {
        self.id.load(SeqCst)
    }

    /// The exporting transaction.
    pub fn source(&self) -> SourceTransaction {
        let word = self.source.load(SeqCst);
        SourceTransaction {
            isolation: (word >> 1) as u8,
            is_read_only: word & 1 != 0,
        }
    }

    /// Sets that.
    pub fn set_source(&self, source: SourceTransaction) {
        let word = u32::from(source.isolation) << 1 | u32::from(source.is_read_only);
        self.source.store(word, SeqCst);
    }

    /// The process that has the snapshot.
    pub fn holder(&self) -> Option<SlotNo> {
        self.holder.load(SeqCst).checked_sub(1).map(SlotNo)
    }

    /// Sets that.
    pub fn set_holder(&self, slot: SlotNo) {
        self.holder.store(slot.0 + 1, SeqCst);
    }

    /// Gives the place back.
    pub fn free(&self) {
        self.holder.store(0, SeqCst);
        self.gid.store(0, SeqCst);
        self.file.set("");
        self.id.store(0, SeqCst);
    }
}

/// All exports of the group that this server has.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Exports(Array<Export, EXPORTS_MAX>);

impl Exports {
    /// Takes a place for an export. Returns its number, if one is free.
    pub fn claim(&self, id: u64) -> Option<usize> {
        (self.0.iter()).position(|place| place.id.compare_exchange(0, id, SeqCst, SeqCst).is_ok())
    }

    /// The place with a number.
    pub fn at(&self, number: usize) -> &Export {
        &self.0[number]
    }

    /// All places.
    pub fn all(&self) -> impl Iterator<Item = &Export> {
        self.0.iter()
    }

    /// The export with an id.
    pub fn find(&self, id: u64) -> Option<&Export> {
        self.0.iter().find(|place| place.id() == id)
    }

    /// The file of the snapshot that a keeper has taken at a GID above 0, until the export ends. It
    /// is empty for a moment at first.
    pub fn file(&self, member: MemberId, gid: Gid) -> Option<String> {
        let is_it = |place: &&Export| {
            place.gid.load(SeqCst) == gid.0
                && place.member.load(SeqCst) == u32::from(member.0)
                && place.ended.load(SeqCst) != place.id()
        };
        let place = self.0.iter().find(is_it)?;
        let file = place.file.get();
        // The place may have gone to another export meanwhile.
        is_it(&place).then_some(file)
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_file_is_not_taken_for_one_of_the_group() {
        let name = Name {
            file: "0000000A-0000001B-12",
            member: MemberId(26),
            gid: Gid(u64::MAX),
        };
        assert_eq!(Name::parse(&name.to_string()), Some(name));
        for other in [name.file, "", "-", "1-2-3-4", "1-2-3-10000-5", "1-2-3-4-"] {
            assert_eq!(Name::parse(other), None, "{other}");
        }
    }

    #[test]
    fn a_place_that_was_freed_has_nothing_of_its_last_export() {
        let exports = Exports::default();
        let places = (1..).map_while(|id| exports.claim(id));
        assert_eq!(places.count(), EXPORTS_MAX);
        let place = exports.find(3).expect("it was claimed");
        place.member.store(2, SeqCst);
        place.gid.store(7, SeqCst);
        place.file.set("1-2-3");
        assert_eq!(exports.file(MemberId(2), Gid(7)).as_deref(), Some("1-2-3"));
        assert_eq!(exports.file(MemberId(1), Gid(7)), None);
        place.free();
        assert_eq!(exports.claim(99), Some(2));
        assert_eq!(exports.file(MemberId(2), Gid(7)), None);
        assert_eq!(place.file.get(), "");
    }
}
