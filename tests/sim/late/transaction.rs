//! A SERIALIZABLE transaction, which does with the stamps what `src/worker/readers.rs` does.

use super::Plant;
use super::judge::{Committed, Item};
use super::member::{GROUP, Member};
use pgr_core::certifier::pins::{self, PinStep};
use pgr_core::changeset::encode::Builder;
use pgr_core::changeset::header::{FLAG_STRICT, Header};
use pgr_core::changeset::{Key, LockMode};
use pgr_core::codec::Codec;
use pgr_core::coordinator::{Event, Outcome};
use pgr_core::ids::{FIRST_NORMAL_OID, Gid, Oid};
use pgr_core::locks::directory::Claim;
use pgr_core::shmem::stamps::{ReadCheck, SnapshotBounds};
use pgr_core::writeset::footprint::Access;
use pgr_core::writeset::hash::{KeyHash, What};
use pgr_core::writeset::key::KEY_CHECK_FROM_LOCK;
use pgr_core::writeset::range::{ENTRY, SEARCH};
use pgr_core::writeset::read_set::ReadSet;
use pgr_core::writeset::table_mode::{self, TableKey};
use std::collections::VecDeque;

pub const TABLES: [u32; 3] = [FIRST_NORMAL_OID, FIRST_NORMAL_OID + 1, FIRST_NORMAL_OID + 2];
/// Release 0.5.0 has no keys for the index entries of this table, as for those of GIN.
pub const INVERTED: u32 = TABLES[0];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Writer,
    Prepared,
    /// It pins its keys, commits on a foreign server, and then sends its changeset.
    Foreign,
    /// The same once its keys are pinned.
    Pinned,
    Reader,
    Importer,
    Deferrable,
    /// It replaces the index of a table.
    Schema,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    Read(Item),
    Write(Item),
    Pause,
    /// Looks for a note on what was stamped; `None` stands for everything.
    Check(Option<Access>),
    AwaitAnswer,
}

/// How a step has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    GoesOn,
    Uncovered,
    MetLateWriter,
}

pub struct Transaction {
    /// Also its ticket.
    pub xid: u64,
    pub kind: Kind,
    pub steps: VecDeque<Step>,
    /// What it has really done.
    pub truth: Committed,
    pub bounds: SnapshotBounds,
    pub stamps: bool,
    pub is_sent: bool,
    /// Whether release 0.5.0 runs it.
    pub is_old: bool,
    pub reads: ReadSet,
    pub keys: Vec<Key>,
}

/// The key of a row in the index that the schema change with this GID has made.
fn entry(table: u32, index: Gid, row: u64) -> u64 {
    KeyHash::new(table, What::Prefix(index.0)).add(row).finish()
}

impl Transaction {
    /// A schema change waits for it then. A reader may have lost its lock with a subtransaction.
    pub fn has_written(&self, table: u32) -> bool {
        self.truth.written.iter().any(|item| item.0 == table)
    }

    pub fn add_table_keys(&mut self, relation: u32, keys: &[TableKey], lock_gid: Gid) {
        self.keys
            .extend(keys.iter().map(|&(what, mode, flags)| Key {
                hash: KeyHash::new(relation, what).finish(),
                lock_gid,
                relation,
                mode,
                flags,
            }));
    }

    /// Takes its next step. `index` is the GID of the last schema change of the step's table.
    pub fn step(&mut self, slot: u32, member: &mut Member, index: Gid) -> Progress {
        let (plant, stamps) = (member.plant, member.memory.stamps());
        let is_covered = stamps.covers(self.bounds) || plant == Plant::AbsentMembersServeReaders;
        match self.steps.pop_front().expect("a step") {
            Step::Read(_) | Step::Check(None) if self.stamps && !is_covered => {
                return Progress::Uncovered;
            }
            Step::Read(item) => self.read(item, member, index),
            Step::Write(item) => self.write(item, member, index),
            Step::Pause => {}
            Step::Check(read) => {
                if read.is_none() && plant != Plant::DeferrableDoesNotStamp {
                    stamps.stamp_everything(self.bounds.high);
                }
                let skips = match read {
                    None => Plant::DeferrableDoesNotCheck,
                    Some(_) if self.kind == Kind::Writer => Plant::LateWritersAreNotCompared,
                    Some(_) => Plant::ReadersDoNotCheck,
                };
                if plant != skips && stamps.is_noted(read, self.bounds) {
                    let SnapshotBounds { low, high, .. } = self.bounds;
                    let check = ReadCheck { read, low, high };
                    member.late_writers.check((slot, self.xid), check);
                    member.step(Event::Lagging(false));
                    let is_answered = member.outcomes.contains_key(&self.xid);
                    if is_answered || plant != Plant::ReadersDoNotWaitForVerdicts {
                        self.steps.push_front(Step::AwaitAnswer);
                    } else {
                        member.late_writers.check((slot, 0), check);
                    }
                }
                self.stamps &= read.is_some();
            }
            Step::AwaitAnswer => match member.outcomes.remove(&self.xid) {
                None => self.steps.push_front(Step::AwaitAnswer),
                Some(Outcome::BarrierReached { .. }) => {}
                Some(_) => return Progress::MetLateWriter,
            },
        }
        Progress::GoesOn
    }

    fn read(&mut self, item: Item, member: &Member, index: Gid) {
        let (table, own) = (item.0, KeyHash::new(item.0, What::Relation).finish());
        self.truth.read.push(item);
        let is_named_after = |gid| member.memory.stamps().are_all_named_after(gid);
        let is_named = match member.plant {
            _ if table != INVERTED => true,
            Plant::SearchesNarrowBesideOldWriters => true,
            Plant::OldSnapshotsNarrow => is_named_after(member.last_gid()),
            _ => is_named_after(self.bounds.low),
        };
        let has_index =
            index <= self.truth.snapshot || member.plant == Plant::NewIndexesAreSearchedByKeys;
        match item.1.filter(|_| is_named && has_index) {
            Some(row) => self.reads.key(table, own, entry(table, index, row), SEARCH),
            None => self.reads.whole(table, own),
        }
        let stamp = match (member.plant, self.kind) {
            (Plant::ReadersDoNotStamp, _) | (Plant::ImportersDoNotStamp, Kind::Importer) => Gid(0),
            (Plant::LateWritersAreNotCompared, Kind::Writer) => Gid(0),
            (Plant::ReadersStampTheLowerBound, _) => self.bounds.low,
            _ => self.bounds.high,
        };
        for read in self.reads.news().iter().filter(|_| self.stamps) {
            let read = Access::of(read).expect("the key of a table");
            member.memory.stamps().stamp(read, stamp);
            self.steps.push_front(Step::Check(Some(read)));
        }
        self.reads.clear_news();
    }

    fn write(&mut self, item: Item, member: &Member, index: Gid) {
        let (relation, row, now) = (item.0, item.1.expect("a row"), member.visible);
        self.truth.written.push(item);
        self.add_table_keys(relation, &[table_mode::WRITER], now);
        let key = |hash, mode, flags, lock_gid| Key {
            hash,
            lock_gid,
            relation,
            mode,
            flags,
        };
        // The first committer wins.
        let own = KeyHash::new(relation, What::Row).add(row).finish();
        let own = key(own, LockMode::Update, KEY_CHECK_FROM_LOCK, self.bounds.low);
        self.keys.push(own);
        if relation != INVERTED || !self.is_old {
            (self.keys).push(key(entry(relation, index, row), ENTRY, 0, now));
        }
    }
}

/// Has a member multicast a changeset for this process slot and ticket.
pub fn multicast(
    member: &mut Member,
    (worker, xid): (u32, u64),
    kind: (u16, u8),
    keys: impl Iterator<Item = Key>,
    step: Option<PinStep>,
) {
    let changeset = encode(member, xid, kind, keys, step);
    let claim = Claim {
        fencing_token: member.token(),
        ..Claim::default()
    };
    member.step(Event::Multicast {
        worker,
        ticket: xid,
        changeset: changeset.into(),
        claim: Some(claim),
        encloses: false,
    });
}

pub fn encode(
    member: &Member,
    xid: u64,
    (flags, isolation): (u16, u8),
    keys: impl Iterator<Item = Key>,
    step: Option<PinStep>,
) -> Vec<u8> {
    let mut builder = Builder::new(Vec::new(), Vec::new());
    keys.for_each(|key| builder.key(key).expect("room"));
    if let Some(step) = step {
        (builder.message(pins::PREFIX, &step.encoded())).expect("room");
    }
    let (origin, incarnation) = member.core.identity();
    let (header, keys, entries) = builder.finish(Header {
        flags: flags | FLAG_STRICT,
        group: GROUP,
        origin,
        incarnation,
        isolation,
        xid,
        snapshot_gid: member.visible,
        commit_ts: 0,
        database: Oid(5),
    });
    [&header[..], &keys, &entries].concat()
}
