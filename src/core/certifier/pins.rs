//! Keys that stay taken after their verdict, until a later changeset decides what becomes of them.
//!
//! A prepared transaction pins its keys until COMMIT PREPARED or ROLLBACK PREPARED. A transaction
//! that has written to foreign tables pins them while it commits there. A changeset that conflicts
//! with a pin fails, whatever its window. So the decision can always be carried out, and no helper
//! ever needs a lock of a prepared transaction.
//!
//! Only the reads of a foreign commit may be overwritten, because the foreign server may be the
//! group itself. That makes it a late writer (`README.md`).

use super::summary::UNKNOWN_RELATION;
use super::{Certifier, Source, Verdict};
use crate::changeset::decode::Changeset;
use crate::changeset::header::{
    FLAG_LOCKS_LISTED, FLAG_MAY_BE_LATE, FLAG_PINS, FLAG_PLAIN, FLAG_SCHEMA, Header,
    ISOLATION_SERIALIZABLE,
};
use crate::changeset::{Key, LockMode};
use crate::codec::{Codec, fields, variants};
use crate::ids::{FIRST_NORMAL_OID, Gid, Incarnation, MemberId};
use crate::limits::{FOREIGN_COMMIT_MICROS, PINNED_KEYS_MAX};
use crate::locks::key::Lock;
use crate::past::verdicts;
use crate::writeset::database::existence;
use crate::writeset::footprint::{Access, is_read};
use crate::writeset::key::{
    KEY_BLIND, KEY_LOCK_ONLY, KEY_PLAIN, KEY_READ, KEY_RELATION, KEY_WRITES_ONLY,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CStr;

/// Prefix of the message with a [`PinStep`]. No session can send one.
pub const PREFIX: &CStr = c"postgres_r pins";

/// No time of day ends such pins. Members count ticks, and send a message.
const NO_TIME: i64 = i64::MAX;

/// What a changeset does to pins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PinStep {
    /// PREPARE TRANSACTION.
    Prepare {
        /// The identifier, which is unique in the group.
        name: Vec<u8>,
        /// The role that may finish the transaction.
        owner: Vec<u8>,
        /// The lowest `max_prepared_transactions` that the origin knows of.
        limit: u32,
        /// The locks that the transaction holds on every member, beside those of its new rows.
        locks: Vec<Lock>,
    },
    /// COMMIT PREPARED or ROLLBACK PREPARED.
    Decide {
        /// The identifier.
        name: Vec<u8>,
        /// Whether the transaction commits.
        commits: bool,
    },
    /// The keys of a transaction that is about to commit on foreign servers.
    Hold {
        /// Its id on its member.
        xid: u64,
    },
    /// The changeset of that transaction.
    Use {},
    /// That transaction was rolled back.
    Release {
        /// Its id on its member.
        xid: u64,
    },
}

variants!(PinStep {
    1 => Prepare { name, owner, limit, locks },
    2 => Decide { name, commits },
    3 => Hold { xid },
    4 => Use {},
    5 => Release { xid },
});

impl PinStep {
    /// The step of a changeset, if it has one.
    #[must_use]
    pub fn of(changeset: &Changeset<'_>) -> Option<PinStep> {
        if changeset.header().flags & FLAG_PINS == 0 {
            return None;
        }
        changeset.message(PREFIX)
    }
}

/// Why a changeset fails because of pins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// A key of this relation is pinned.
    Pinned(u32),
    /// A prepared transaction has the name.
    NameInUse,
    /// As many transactions are prepared as the limit allows.
    TooMany,
    /// The pins would have more keys than the certifier keeps.
    TooLarge,
    /// No prepared transaction has the name.
    NotPrepared,
    /// The one with the name is newer than what the origin has seen.
    Unseen,
}

impl Refusal {
    /// The form for an imessage.
    #[must_use]
    pub fn to_bits(self) -> u64 {
        match self {
            Refusal::Pinned(relation) => u64::from(relation) << 8,
            Refusal::NameInUse => 1,
            Refusal::TooMany => 2,
            Refusal::TooLarge => 3,
            Refusal::NotPrepared => 4,
            Refusal::Unseen => 5,
        }
    }

    /// Reverses [`Refusal::to_bits`].
    #[must_use]
    pub fn from_bits(bits: u64) -> Refusal {
        match bits {
            1 => Refusal::NameInUse,
            2 => Refusal::TooMany,
            3 => Refusal::TooLarge,
            4 => Refusal::NotPrepared,
            5 => Refusal::Unseen,
            _ => Refusal::Pinned((bits >> 8) as u32),
        }
    }
}

/// A key without its window. Its flags are [`KEY_READ`], [`KEY_LOCK_ONLY`] or none, beside
/// [`KEY_PLAIN`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Pin {
    hash: u64,
    mode: LockMode,
    flags: u8,
}

fields!(Pin { hash, mode, flags });

/// What the certifier's summary must know of a pin's key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Place {
    relation: u32,
    is_exact: bool,
}

fields!(Place { relation, is_exact });

impl Place {
    /// That of a key which was pinned before there was a summary.
    const UNKNOWN: Place = Place {
        relation: UNKNOWN_RELATION,
        is_exact: false,
    };

    fn of(source: Source, key: &Key) -> Place {
        Place {
            relation: key.relation,
            is_exact: source.keeps_exact(key),
        }
    }
}

impl Pin {
    fn of(key: &Key) -> Option<Pin> {
        let flags = key.flags & (KEY_READ | KEY_LOCK_ONLY | KEY_PLAIN);
        (key.flags & KEY_BLIND == 0).then_some(Pin {
            hash: key.hash,
            mode: key.mode,
            flags,
        })
    }

    fn access((pin, place): (&Pin, &Place)) -> Access {
        Access {
            hash: pin.hash,
            mode: pin.mode,
            relation: place.relation,
        }
    }

    /// Whether a key with this hash must fail.
    ///
    /// A pinned transaction has its place in the serial order at its decision. So what it has read
    /// must stay as it is. Those who read what it has written come before it, unless they are
    /// pinned, too.
    fn refuses(self, key: &Key, header: &Header, is_pinned: bool) -> bool {
        let is_serializable = header.isolation == ISOLATION_SERIALIZABLE;
        let writes = |flags| flags & (KEY_READ | KEY_LOCK_ONLY) == 0;
        // On a row, these flags rely on the group's lock, which a pinned transaction may lack.
        let of_table = if verdicts::shares_unguarded_rows(header) {
            0
        } else {
            KEY_RELATION
        };
        let shares = KEY_WRITES_ONLY | KEY_LOCK_ONLY | of_table;
        self.mode.conflicts(key.mode)
            && match (self.flags & KEY_READ != 0, key.flags) {
                (_, flags) if flags & KEY_BLIND != 0 => false,
                (true, flags) => is_serializable && writes(flags),
                (_, flags) if flags & KEY_READ != 0 => {
                    is_pinned && writes(self.flags) && self.flags & KEY_PLAIN == 0
                }
                (_, flags) => writes(self.flags) || flags & shares != shares,
            }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Holder {
    Prepared {
        name: Vec<u8>,
    },
    /// The member may fail, and never send its changeset. `since` is [`NO_TIME`], or the time in a
    /// header ([`verdicts::pins_by_time`]).
    Committing {
        member: MemberId,
        incarnation: Incarnation,
        xid: u64,
        since: i64,
    },
    /// One that was prepared with [`FLAG_LOCKS_LISTED`].
    Listed {
        name: Vec<u8>,
    },
}

variants!(Holder {
    1 => Prepared { name },
    2 => Committing { member, incarnation, xid, since },
    3 => Listed { name },
});

impl Holder {
    /// The identifier of a prepared transaction.
    fn name(&self) -> Option<&Vec<u8>> {
        match self {
            Holder::Prepared { name } | Holder::Listed { name } => Some(name),
            Holder::Committing { .. } => None,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Pinned {
    holder: Holder,
    /// In ascending order.
    pins: Vec<Pin>,
}

fields!(Pinned { holder, pins });

impl Pinned {
    fn is_untimed(&self) -> bool {
        matches!(self.holder, Holder::Committing { since: NO_TIME, .. })
    }
}

/// All pins. Like the certifier, they depend on the total order alone.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Pins {
    /// By the GID of the changeset that made them.
    holders: BTreeMap<Gid, Pinned>,
    /// The GIDs of the holders by kind: prepared transactions by name, and those that commit on
    /// foreign servers. Each changeset looks at the latter.
    prepared: BTreeMap<Vec<u8>, Gid>,
    committing: BTreeSet<Gid>,
    /// The number of holders of each pin, and the sum of these.
    index: BTreeMap<Pin, u32>,
    count: usize,
    /// For each holder, the places of its pins in their order. Only with a summary.
    places: BTreeMap<Gid, Vec<Place>>,
    /// The foreign commits that may become late. One that has comes with the last GID before its
    /// reads were overwritten.
    yielding: BTreeMap<Gid, Option<Gid>>,
}

impl Pins {
    /// Whether nothing is pinned.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.holders.is_empty()
    }

    /// The lowest GID at which keys were pinned that still are.
    #[must_use]
    pub fn oldest(&self) -> Option<Gid> {
        self.holders.keys().next().copied()
    }

    /// Whether this changeset has pinned its keys before, so that they pass.
    #[must_use]
    pub fn is_held(&self, header: &Header, step: Option<&PinStep>) -> bool {
        step == Some(&PinStep::Use {}) && self.committing(header, header.xid).is_some()
    }

    /// Whether the transaction with this name was prepared with [`FLAG_LOCKS_LISTED`].
    #[must_use]
    pub fn is_listed(&self, name: &[u8]) -> bool {
        self.prepared(name)
            .is_some_and(|gid| matches!(self.holders[&gid].holder, Holder::Listed { .. }))
    }

    /// The lowest GID above `after` at which a transaction was prepared that has written or locked
    /// this key, in conflict with `mode`.
    #[must_use]
    pub fn next_holder(&self, hash: u64, mode: LockMode, after: Gid) -> Option<Gid> {
        let is_in_way = |pinned: &Pinned| {
            let from = pinned.pins.partition_point(|pin| pin.hash < hash);
            let mut same = pinned.pins[from..]
                .iter()
                .take_while(|pin| pin.hash == hash);
            pinned.holder.name().is_some()
                && same.any(|pin| pin.flags & KEY_READ == 0 && pin.mode.conflicts(mode))
        };
        let mut later = self.holders.range(after.next()..);
        later
            .find(|(_, pinned)| is_in_way(pinned))
            .map(|(gid, _)| *gid)
    }

    /// Whether nothing is pinned by a transaction from before the certifier had a summary.
    #[must_use]
    pub fn are_all_placed(&self) -> bool {
        self.places.len() == self.holders.len()
    }

    /// The keys that the transaction with this name has used, unless it is plain. `None` if their
    /// relations are not known.
    #[must_use]
    pub fn used_by(&self, name: &[u8]) -> Option<Vec<Access>> {
        let Some(gid) = self.prepared(name) else {
            return Some(Vec::new());
        };
        let pins = self.holders[&gid].pins.iter().zip(self.places.get(&gid)?);
        let counts = |(pin, place): &(&Pin, &Place)| {
            pin.flags & KEY_PLAIN == 0 && place.relation >= FIRST_NORMAL_OID
        };
        Some(pins.filter(counts).map(Pin::access).collect())
    }

    /// Makes all pinned reads of a table count for the `whole` of it.
    pub fn widen_reads(&mut self, whole: Access) {
        let wide = Pin {
            hash: whole.hash,
            mode: whole.mode,
            flags: KEY_READ,
        };
        for (gid, Pinned { pins, .. }) in &mut self.holders {
            // Each read of a table has the key of that.
            let of_table = |mode| Pin { mode, ..wide };
            let has_read =
                (LockMode::ALL.iter()).any(|m| pins.binary_search(&of_table(*m)).is_ok());
            if has_read && let Err(at) = pins.binary_search(&wide) {
                pins.insert(at, wide);
                let place = Place {
                    relation: whole.relation,
                    is_exact: true,
                };
                (self.places.entry(*gid)).and_modify(|places| places.insert(at, place));
                *self.index.entry(wide).or_default() += 1;
                self.count += 1;
            }
        }
    }

    /// GIDs of the commits on foreign servers that [`Pins::unpin`] can end, in ascending order.
    pub fn foreign_commits(&self) -> impl Iterator<Item = Gid> {
        self.committing
            .iter()
            .copied()
            .filter(|gid| self.holders[gid].is_untimed())
    }

    /// Ends the pins of one of them.
    pub fn unpin(&mut self, gid: Gid) {
        if self.holders.get(&gid).is_some_and(Pinned::is_untimed) {
            self.remove(gid);
        }
    }

    /// Certifies a changeset with these keys, and carries out its step if it passes.
    pub fn certify(
        &mut self,
        certifier: &mut Certifier,
        (header, step): (&Header, Option<&PinStep>),
        keys: impl Iterator<Item = Key> + Clone,
    ) -> Result<Verdict, Refusal> {
        let (origin, snapshot) = (header.origin, header.snapshot_gid);
        // The keys of a held transaction must equal its pins, whose changeset has no such flag.
        let is_plain =
            header.flags & FLAG_PLAIN != 0 && matches!(step, None | Some(PinStep::Prepare { .. }));
        let plain = if is_plain { KEY_PLAIN } else { 0 };
        let keys = keys.map(move |key| Key {
            flags: key.flags | plain,
            ..key
        });
        let source = Source {
            database: header.database_number(),
            is_schema: header.flags & FLAG_SCHEMA != 0,
        };
        if self.is_empty() && step.is_none() {
            return Ok(certifier.certify_from(source, origin, snapshot, keys));
        }
        let ended = match step {
            Some(PinStep::Use {}) => self.committing(header, header.xid),
            Some(PinStep::Release { xid }) => self.committing(header, *xid),
            Some(PinStep::Decide { name, .. }) => {
                let gid = self.prepared(name).ok_or(Refusal::NotPrepared)?;
                Some((gid <= snapshot).then_some(gid).ok_or(Refusal::Unseen)?)
            }
            _ => None,
        };
        let places = ended.and_then(|gid| self.places.remove(&gid));
        let own = ended.map_or_else(Vec::new, |gid| self.remove(gid));
        self.expire(header);
        let holder = self.admit(header, step)?;
        // What was pinned has passed already. It only makes its entries.
        let passed = |(pin, place): (Pin, Place)| Key {
            hash: pin.hash,
            lock_gid: snapshot,
            relation: place.relation,
            mode: pin.mode,
            flags: pin.flags | KEY_BLIND | if place.is_exact { KEY_RELATION } else { 0 },
        };
        let placed = |key: &Key| Some((Pin::of(key)?, Place::of(source, key)));
        let is_own = |(pin, _): &(Pin, Place)| own.binary_search(pin).is_ok();
        let keys = keys.map(|key| placed(&key).filter(is_own).map_or(key, passed));
        let may_be_late = header.flags & (FLAG_MAY_BE_LATE | FLAG_SCHEMA) == FLAG_MAY_BE_LATE;
        let may_overtake = may_be_late && (step.is_none() || holder.is_some());
        let overtaken = self.check(keys.clone(), header, holder.is_some(), may_overtake)?;
        let mut pins = BTreeMap::new();
        if holder.is_some() {
            let exists = existence(
                header.database_number(),
                snapshot,
                LockMode::KeyShare,
                KEY_LOCK_ONLY,
            );
            pins.extend(keys.clone().chain([exists]).filter_map(|key| placed(&key)));
        }
        // With the summary, the history's bound only costs precision, so tests may shrink it.
        let most = match certifier.summary {
            Some(_) => PINNED_KEYS_MAX,
            None => certifier.config.keys_max,
        };
        if self.count + pins.len() > most {
            return Err(Refusal::TooLarge);
        }
        let commits = matches!(step, Some(PinStep::Decide { commits: true, .. }));
        let places = (places.into_iter().flatten()).chain(std::iter::repeat(Place::UNKNOWN));
        let decided = own.iter().copied().zip(places);
        let decided = decided.filter(|_| commits).map(passed);
        let verdict = certifier.certify_from(source, origin, snapshot, keys.chain(decided));
        let Verdict::Pass { gid, .. } = verdict else {
            return Ok(verdict);
        };
        for late in &overtaken {
            let before = self.yielding.entry(*late).or_default();
            before.get_or_insert(Gid(gid.0 - 1));
        }
        if let Some(holder) = holder {
            // No writer that has made another one late becomes so itself.
            let yields = may_be_late && holder.name().is_none() && overtaken.is_empty();
            let (pins, places) = pins.into_iter().unzip();
            self.insert(gid, Pinned { holder, pins });
            if certifier.summary.is_some() {
                self.places.insert(gid, places);
                self.yielding.extend(yields.then_some((gid, None)));
            }
        }
        Ok(verdict)
    }

    /// The foreign commits that are late, each with the last GID before its reads were overwritten.
    pub fn late(&self) -> impl Iterator<Item = (Gid, Gid)> {
        (self.yielding.iter()).filter_map(|(gid, snapshot)| Some((*gid, (*snapshot)?)))
    }

    /// What one of them has written in the tables of users, in ascending order. A table that it has
    /// locked against writers counts as a whole, because its schema may change.
    #[must_use]
    pub fn written_by(&self, late: Gid) -> Vec<Access> {
        let pins = self.holders[&late].pins.iter().zip(&self.places[&late]);
        let is_write = |(pin, place): &(&Pin, &Place)| {
            let is_whole = place.is_exact && pin.mode == LockMode::Update;
            let spared = if is_whole {
                KEY_READ
            } else {
                KEY_READ | KEY_LOCK_ONLY
            };
            pin.flags & spared == 0 && place.relation >= FIRST_NORMAL_OID
        };
        pins.filter(is_write).map(Pin::access).collect()
    }

    /// Whether a foreign commit is late, or may become so.
    #[must_use]
    pub fn has_yielding(&self) -> bool {
        !self.yielding.is_empty()
    }

    /// Appends those, which a checkpoint has apart from the pins.
    pub fn put_yielding(&self, out: &mut Vec<u8>) {
        Vec::from_iter(self.yielding.clone()).put(out);
    }

    /// Reverses [`Pins::put_yielding`], after [`Pins::get_places`].
    pub fn get_yielding(&mut self, bytes: &mut &[u8]) -> Option<()> {
        self.yielding = BTreeMap::from_iter(Vec::<(Gid, Option<Gid>)>::get(bytes)?);
        let is_known = |gid| self.committing.contains(gid) && self.places.contains_key(gid);
        self.yielding.keys().all(is_known).then_some(())
    }

    /// Appends the places, which a checkpoint has apart from the pins.
    pub fn put_places(&self, out: &mut Vec<u8>) {
        Vec::from_iter(self.places.clone()).put(out);
    }

    /// Reverses [`Pins::put_places`].
    pub fn get_places(&mut self, bytes: &mut &[u8]) -> Option<()> {
        self.places = BTreeMap::from_iter(Vec::<(Gid, Vec<Place>)>::get(bytes)?);
        Some(())
    }

    /// Who would hold the keys of a changeset that passes.
    fn admit(&self, header: &Header, step: Option<&PinStep>) -> Result<Option<Holder>, Refusal> {
        match step {
            Some(PinStep::Prepare { name, .. }) if self.prepared(name).is_some() => {
                Err(Refusal::NameInUse)
            }
            Some(PinStep::Prepare { limit, .. }) if self.prepared.len() >= *limit as usize => {
                Err(Refusal::TooMany)
            }
            Some(PinStep::Prepare { name, .. }) if header.flags & FLAG_LOCKS_LISTED != 0 => {
                Ok(Some(Holder::Listed { name: name.clone() }))
            }
            Some(PinStep::Prepare { name, .. }) => {
                Ok(Some(Holder::Prepared { name: name.clone() }))
            }
            Some(&PinStep::Hold { xid }) => Ok(Some(Holder::Committing {
                member: header.origin,
                incarnation: header.incarnation,
                xid,
                since: if verdicts::pins_by_time(header) {
                    header.commit_ts
                } else {
                    NO_TIME
                },
            })),
            _ => Ok(None),
        }
    }

    /// Fails if a pin refuses a key. Returns the foreign commits whose reads the keys overwrite.
    fn check(
        &self,
        keys: impl Iterator<Item = Key> + Clone,
        header: &Header,
        is_pinned: bool,
        may_overtake: bool,
    ) -> Result<BTreeSet<Gid>, Refusal> {
        let mut overtaken = BTreeSet::new();
        for key in keys.clone() {
            let lowest = Pin {
                hash: key.hash,
                mode: LockMode::KeyShare,
                flags: 0,
            };
            let same = (self.index.range(lowest..)).take_while(|(pin, _)| pin.hash == key.hash);
            for (pin, holders) in same.filter(|(pin, _)| pin.refuses(&key, header, is_pinned)) {
                let has_it = |gid: &&Gid| self.holders[gid].pins.binary_search(pin).is_ok();
                let yielding = self.yielding.keys().filter(has_it);
                let is_of_reader = pin.flags & KEY_READ != 0 && key.relation >= FIRST_NORMAL_OID;
                if !(may_overtake && is_of_reader && yielding.clone().count() == *holders as usize)
                {
                    return Err(Refusal::Pinned(key.relation));
                }
                overtaken.extend(yielding);
            }
        }
        // A late one has its place in the serial order already, so nobody can come before it.
        let late = (self.late().map(|(gid, _)| gid)).chain(overtaken.iter().copied());
        for written in late
            .filter(|_| header.isolation == ISOLATION_SERIALIZABLE)
            .map(|gid| self.written_by(gid))
        {
            let precedes = |key: &Key| {
                is_read(key) && Access::of(key).is_some_and(|read| read.meets_any(&written))
            };
            if let Some(key) = keys.clone().find(precedes) {
                return Err(Refusal::Pinned(key.relation));
            }
        }
        Ok(overtaken)
    }

    fn find(&self, is_wanted: impl Fn(&Holder) -> bool) -> Option<Gid> {
        self.committing
            .iter()
            .copied()
            .find(|gid| is_wanted(&self.holders[gid].holder))
    }

    fn prepared(&self, wanted: &[u8]) -> Option<Gid> {
        self.prepared.get(wanted).copied()
    }

    fn committing(&self, header: &Header, wanted: u64) -> Option<Gid> {
        self.find(|holder| {
            matches!(holder, Holder::Committing { member, incarnation, xid, .. }
                if (*member, *incarnation, *xid) == (header.origin, header.incarnation, wanted))
        })
    }

    /// Ends the pins of commits whose members seem to have failed, as this header shows.
    fn expire(&mut self, header: &Header) {
        while let Some(gid) = self.find(|holder| {
            matches!(holder, Holder::Committing { member, incarnation, since, .. }
                if header.commit_ts.saturating_sub(*since) > FOREIGN_COMMIT_MICROS
                    || *member == header.origin && *incarnation < header.incarnation)
        }) {
            self.remove(gid);
        }
    }

    fn insert(&mut self, gid: Gid, pinned: Pinned) {
        for pin in &pinned.pins {
            *self.index.entry(*pin).or_default() += 1;
        }
        self.add_holder(gid, pinned);
    }

    /// Returns false if another holder has its GID or its name.
    fn add_holder(&mut self, gid: Gid, pinned: Pinned) -> bool {
        self.count += pinned.pins.len();
        let is_new = match pinned.holder.name() {
            Some(name) => self.prepared.insert(name.clone(), gid).is_none(),
            None => self.committing.insert(gid),
        };
        self.holders.insert(gid, pinned).is_none() && is_new
    }

    fn remove(&mut self, gid: Gid) -> Vec<Pin> {
        let Some(Pinned { holder, pins }) = self.holders.remove(&gid) else {
            return Vec::new();
        };
        self.committing.remove(&gid);
        self.places.remove(&gid);
        self.yielding.remove(&gid);
        if let Some(name) = holder.name() {
            self.prepared.remove(name);
        }
        for pin in &pins {
            if let Some(holders @ 2..) = self.index.remove(pin) {
                self.index.insert(*pin, holders - 1);
            }
        }
        self.count -= pins.len();
        pins
    }
}

impl Codec for Pins {
    fn put(&self, out: &mut impl bytes::BufMut) {
        (self.holders.len() as u32).put(out);
        for (gid, pinned) in &self.holders {
            gid.put(out);
            pinned.put(out);
        }
    }

    fn get(bytes: &mut &[u8]) -> Option<Pins> {
        let mut pins = Pins::default();
        for (gid, pinned) in Vec::<(Gid, Pinned)>::get(bytes)? {
            if !pinned.pins.is_sorted() || !pins.add_holder(gid, pinned) {
                return None;
            }
        }
        // Building the index from sorted pins is several times quicker than inserting them.
        let mut all: Vec<Pin> = pins
            .holders
            .values()
            .flat_map(|pinned| &pinned.pins)
            .copied()
            .collect();
        all.sort();
        pins.index = all
            .chunk_by(Pin::eq)
            .map(|same| (same[0], same.len() as u32))
            .collect();
        Some(pins)
    }
}

#[cfg(test)]
mod tests;
