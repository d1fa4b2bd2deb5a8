//! Finds GIDs in a member's WAL.
//!
//! Commit records have their GID. The records of PREPARE and ROLLBACK PREPARED have none, so a
//! label is written before them, and an empty transaction with the same GID follows them.

use super::position::Lsn;
use crate::ids::Gid;
use std::collections::HashMap;

/// A record of WAL.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Record {
    /// The commit of the transaction with this GID. It has an XID if it was prepared.
    Commit(Gid, Option<u32>),
    /// The next PREPARE or ROLLBACK PREPARED of this XID has this GID.
    Label(u32, Gid),
    /// PREPARE of this XID, and whether that is in the slot's database.
    Prepare(u32, bool),
    /// ROLLBACK PREPARED, likewise.
    Rollback(u32, bool),
    /// A message in the slot's database that belongs to no transaction.
    Message,
    /// Anything else.
    Other,
}

/// What a record means to a consumer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Event {
    /// It commits a transaction at the first GID, which may have been prepared at the second one.
    Commit(Gid, Option<Gid>),
    /// It prepares a transaction at this GID.
    Prepare(Gid),
    /// It rolls one back, likewise.
    Rollback(Gid, Option<Gid>),
    /// It may have output that no position stands for. So no slot may pass it before a later GID is
    /// confirmed.
    Local,
    /// It has no output of its own.
    Silent,
}

impl Event {
    /// The place of the record in the group's order.
    #[must_use]
    pub const fn gid(self) -> Option<Gid> {
        match self {
            Event::Commit(gid, _) | Event::Prepare(gid) | Event::Rollback(gid, _) => Some(gid),
            Event::Local | Event::Silent => None,
        }
    }
}

/// Turns consecutive records into events.
#[derive(Debug, Default)]
pub struct Labels {
    /// Only the process that has the turn writes a label, so there is one at a time.
    last: Option<(u32, Gid)>,
    prepared: HashMap<u32, Gid>,
}

impl Labels {
    /// The event of the next record.
    pub fn read(&mut self, record: Record) -> Event {
        let mut label = |xid| self.last.take_if(|(of, _)| *of == xid).map(|(_, gid)| gid);
        // A reader that begins between a label and its record can't tell that from a local one.
        let unlabelled = |is_ours| if is_ours { Event::Local } else { Event::Silent };
        match record {
            Record::Commit(gid, xid) => {
                Event::Commit(gid, xid.and_then(|xid| self.prepared.remove(&xid)))
            }
            Record::Label(xid, gid) => {
                self.last = Some((xid, gid));
                Event::Silent
            }
            Record::Prepare(xid, is_ours) => label(xid).map_or(unlabelled(is_ours), |gid| {
                self.prepared.insert(xid, gid);
                Event::Prepare(gid)
            }),
            Record::Rollback(xid, is_ours) => label(xid).map_or(unlabelled(is_ours), |gid| {
                Event::Rollback(gid, self.prepared.remove(&xid))
            }),
            Record::Message => Event::Local,
            Record::Other => Event::Silent,
        }
    }
}

/// A place in WAL, and the last GID before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Place {
    /// The end of a record.
    pub lsn: Lsn,
    /// The GID.
    pub gid: Gid,
}

/// Searches for the last place from which a consumer misses nothing.
#[derive(Debug)]
pub struct Search {
    labels: Labels,
    consumed: Gid,
    confirmed: Gid,
    not_before: Lsn,
    found: Place,
    /// Whether local output lies behind that place.
    is_pinned: bool,
}

impl Search {
    /// For a consumer that has everything up to `consumed`, and everything before `not_before`. The
    /// GIDs from there to `confirmed` have no output.
    #[must_use]
    pub fn new(consumed: Gid, confirmed: Gid, not_before: Lsn) -> Search {
        let confirmed = confirmed.max(consumed);
        Search {
            labels: Labels::default(),
            consumed,
            confirmed,
            not_before,
            found: Place {
                lsn: not_before,
                gid: confirmed,
            },
            is_pinned: false,
        }
    }

    /// Takes the next record, which ends at `end`. Returns the place if it lies before that.
    pub fn read(&mut self, record: Record, end: Lsn) -> Option<Place> {
        let event = self.labels.read(record);
        match event.gid() {
            Some(gid) if end <= self.not_before => {
                self.consumed = self.consumed.max(gid);
                self.confirmed = self.confirmed.max(gid);
                self.found.gid = self.confirmed;
            }
            Some(gid) if gid <= self.consumed => self.is_pinned = false,
            Some(gid) if self.is_pinned || gid > self.confirmed => {
                self.found.gid = Gid(gid.0 - 1);
                return Some(self.found);
            }
            Some(_) => {}
            None => self.is_pinned |= event == Event::Local && end > self.not_before,
        }
        if !self.is_pinned {
            self.found.lsn = self.found.lsn.max(end);
        }
        None
    }

    /// The place if no record is left. The commit record of `logged` was written before the first
    /// one was read.
    #[must_use]
    pub fn at_end(self, logged: Gid) -> Place {
        Place {
            gid: self.found.gid.max(logged),
            ..self.found
        }
    }
}
