//! Finds GIDs in a member's WAL.
//!
//! A commit record carries its GID. The records of PREPARE, ROLLBACK PREPARED and of a
//! non-transactional message don't, so each is preceded by a label, a record that only names the
//! GID. It is followed by the commit of an empty transaction with the same GID.

use super::position::Lsn;
use crate::ids::Gid;
use std::collections::HashMap;

/// A record of WAL.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Record {
    /// The commit of the transaction with this GID. The XID is given for COMMIT PREPARED.
    Commit(Gid, Option<u32>),
    /// The next PREPARE, ROLLBACK PREPARED or message of this XID has this GID.
    Label(u32, Gid),
    /// PREPARE of this XID. The flag says whether the transaction is in the slot's database.
    Prepare(u32, bool),
    /// ROLLBACK PREPARED of this XID. The flag says whether the transaction is in the slot's
    /// database.
    Rollback(u32, bool),
    /// A non-transactional logical decoding message, with the XID of its writer or 0. The flag says
    /// whether it is in the slot's database.
    Message(u32, bool),
    /// Anything else.
    Other,
}

/// What a record means to a consumer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Event {
    /// The record commits a transaction at the first GID. The second is the GID of its PREPARE, if
    /// the reader has seen one.
    Commit(Gid, Option<Gid>),
    /// The record prepares a transaction at this GID.
    Prepare(Gid),
    /// The record rolls a prepared transaction back at the first GID. The second is the GID of its
    /// PREPARE, if the reader has seen that.
    Rollback(Gid, Option<Gid>),
    /// The record is the non-transactional message with this GID.
    Message(Gid),
    /// The record has no GID, but may have output, which no position stands for. So no slot may
    /// move past the record before a later GID is confirmed.
    Local,
    /// The record has no output of its own.
    Silent,
}

impl Event {
    /// The place of the record in the group's order.
    #[must_use]
    pub const fn gid(self) -> Option<Gid> {
        match self {
            Event::Commit(gid, _)
            | Event::Prepare(gid)
            | Event::Rollback(gid, _)
            | Event::Message(gid) => Some(gid),
            Event::Local | Event::Silent => None,
        }
    }
}

/// Turns consecutive records into events.
#[derive(Debug, Default)]
pub struct Labels {
    /// The XID and GID of the last label, until its record comes. Only the process whose turn it is
    /// in the commit order writes a label, so at most one is pending.
    last: Option<(u32, Gid)>,
    prepared: HashMap<u32, Gid>,
}

impl Labels {
    /// The event of the next record.
    pub fn read(&mut self, record: Record) -> Event {
        let mut label = |xid| self.last.take_if(|(of, _)| *of == xid).map(|(_, gid)| gid);
        // A reader that begins between a label and its record misses the label. It can't tell that
        // record from one of a transaction that is not replicated.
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
            Record::Message(xid, is_ours) => label(xid).map_or(unlabelled(is_ours), Event::Message),
            Record::Other => Event::Silent,
        }
    }
}

/// A place in WAL, and the last GID before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WalPoint {
    /// The end of a record.
    pub lsn: Lsn,
    /// The last GID before `lsn`.
    pub gid: Gid,
}

/// Searches for the last place from which a consumer misses nothing.
#[derive(Debug)]
pub struct WalSearch {
    labels: Labels,
    consumed: Gid,
    confirmed: Gid,
    not_before: Lsn,
    found: WalPoint,
    /// Whether an `Event::Local` that the consumer still needs follows `found`, which must then
    /// stay where it is.
    is_pinned: bool,
}

impl WalSearch {
    /// Begins a search for a consumer that has all transactions up to `consumed`, and all WAL
    /// before `not_before`. The GIDs after `consumed`, up to `confirmed`, have no output.
    #[must_use]
    pub fn new(consumed: Gid, confirmed: Gid, not_before: Lsn) -> WalSearch {
        let confirmed = confirmed.max(consumed);
        WalSearch {
            labels: Labels::default(),
            consumed,
            confirmed,
            not_before,
            found: WalPoint {
                lsn: not_before,
                gid: confirmed,
            },
            is_pinned: false,
        }
    }

    /// Takes the next record, which ends at `end`. Returns the result of the search once it is
    /// known to lie before this record.
    pub fn read(&mut self, record: Record, end: Lsn) -> Option<WalPoint> {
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

    /// The result of the search if the WAL has ended before `read` returned one. `logged` is a GID
    /// whose commit record was written before the search began.
    #[must_use]
    pub fn at_end(self, logged: Gid) -> WalPoint {
        WalPoint {
            gid: self.found.gid.max(logged),
            ..self.found
        }
    }
}
