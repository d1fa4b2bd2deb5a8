//! What one member knows of late writers: it answers the questions about them, and tells its
//! readers whether they have met one. `certifier/README.md` has the rule.

use crate::changeset::LockMode;
use crate::coordinator::{Notice, Outcome, WorkerTicket};
use crate::ids::Gid;
use crate::limits::LATE_KEYS_MAX;
use crate::shmem::stamps::{ReadCheck, Stamps};
use crate::writeset::footprint::{Access, Footprint};
use std::collections::{BTreeMap, VecDeque};

/// A late writer whose question is open, or that has passed.
#[derive(Debug)]
struct Writer {
    note: u64,
    snapshot: Gid,
    /// In ascending order.
    written: Vec<Access>,
}

/// The late writers that one incarnation has seen.
#[derive(Debug, Default)]
pub struct LateWriters {
    is_on: bool,
    /// By question.
    open: BTreeMap<u64, Writer>,
    /// With their GIDs, in ascending order.
    passed: VecDeque<(Gid, Writer)>,
    /// The snapshots of these writers, by key and GID.
    index: BTreeMap<(u64, LockMode, Gid), Gid>,
    /// The GIDs of those that may not be visible here, by the numbers of their notes.
    unsettled: BTreeMap<u64, Gid>,
    /// For each relation, the last of its late writers that `passed` has had no room for.
    forgotten: BTreeMap<u32, Gid>,
    /// Late writers up to this GID lie before the checkpoint from which the member has begun.
    unknown_up_to: Gid,
    /// Readers that have met an open question.
    waiting: Vec<(WorkerTicket, ReadCheck)>,
}

impl LateWriters {
    /// Follows the total order. If this member must answer a question, returns it with the relation
    /// by which the writer fails, if there is one.
    pub fn follow(&mut self, notice: Notice, stamps: Stamps<'_>) -> Option<(u64, Option<u32>)> {
        match notice {
            Notice::Restored(gid) => {
                self.open.clear();
                self.unknown_up_to = gid;
            }
            Notice::Roster {
                is_on,
                is_asked,
                last_gid,
            } => {
                self.is_on = is_on;
                if is_asked {
                    stamps.cover_all();
                } else if is_on {
                    stamps.cover_up_to(last_gid);
                }
                stamps.set_needed(is_on || stamps.is_needed());
            }
            Notice::Used(gid, Some(used)) => used.iter().for_each(|one| stamps.stamp(*one, gid)),
            Notice::Used(gid, None) => stamps.stamp_everything(gid),
            Notice::Opened {
                question,
                footprint,
                is_asked,
            } => {
                let note = stamps.note(&footprint.written);
                let answer = is_asked.then(|| (question, self.objection(&footprint, stamps)));
                let Footprint {
                    snapshot, written, ..
                } = footprint;
                let writer = Writer {
                    note,
                    snapshot,
                    written,
                };
                self.open.insert(question, writer);
                return answer;
            }
            Notice::Closed(question, gid) => {
                if let Some((writer, gid)) = self.open.remove(&question).zip(gid) {
                    self.pass(gid, writer);
                }
            }
        }
        None
    }

    /// The relation in which a late writer has written what was used after its snapshot, or has
    /// read what another late writer has written since.
    fn objection(&self, footprint: &Footprint, stamps: Stamps<'_>) -> Option<u32> {
        let snapshot = footprint.snapshot;
        let is_used = |written: &&Access| stamps.is_stamped_after(**written, snapshot);
        let is_overwritten = |read: &&Access| {
            let check = ReadCheck {
                read: Some(**read),
                low: snapshot,
                high: Gid::UNPLACED,
            };
            self.passed_in_way(check).is_some()
        };
        let found = footprint.written.iter().find(is_used);
        let found = found.or_else(|| footprint.read.iter().find(is_overwritten));
        found.map(|access| access.relation)
    }

    fn pass(&mut self, gid: Gid, writer: Writer) {
        let entry = |access: &Access, gid| (access.hash, access.mode, gid);
        let entries = writer.written.iter();
        (self.index).extend(entries.map(|access| (entry(access, gid), writer.snapshot)));
        self.unsettled.insert(writer.note, gid);
        self.passed.push_back((gid, writer));
        while self.index.len() + self.passed.len() > LATE_KEYS_MAX
            && let Some((gid, oldest)) = self.passed.pop_front()
        {
            for access in &oldest.written {
                self.index.remove(&entry(access, gid));
                self.forgotten.insert(access.relation, gid);
            }
        }
    }

    /// The GID of a late writer that the reader may not see, although it may see what has made that
    /// writer late.
    fn passed_in_way(&self, ReadCheck { read, low, high }: ReadCheck) -> Option<Gid> {
        let (forgotten, found) = match read {
            Some(read) => {
                let with_mode = |mode| {
                    let later = (read.hash, mode, low.next())..=(read.hash, mode, Gid::UNPLACED);
                    let mut later = self.index.range(later);
                    later.find_map(|(entry, snapshot)| (*snapshot < high).then_some(entry.2))
                };
                let found = read.rival_modes().find_map(with_mode);
                (self.forgotten.get(&read.relation), found)
            }
            None => {
                let mut later = self.passed.iter().rev().take_while(|(gid, _)| *gid > low);
                let found =
                    later.find_map(|(gid, writer)| (writer.snapshot < high).then_some(*gid));
                (self.forgotten.values().max(), found)
            }
        };
        let unknown = (forgotten.copied().unwrap_or_default()).max(self.unknown_up_to);
        found.or((unknown > low).then_some(unknown))
    }

    /// Takes a reader's request. [`LateWriters::answers`] returns the answer.
    pub fn check(&mut self, who: WorkerTicket, check: ReadCheck) {
        self.waiting.retain(|(other, _)| other.0 != who.0);
        self.waiting.push((who, check));
    }

    /// The answers to the readers that need not wait for an open question.
    pub fn answers(&mut self) -> Vec<(WorkerTicket, Outcome)> {
        let mut answers = Vec::new();
        for (who, check) in std::mem::take(&mut self.waiting) {
            let is_in_way = |writer: &Writer| {
                writer.snapshot < check.high
                    && check
                        .read
                        .is_none_or(|read| read.meets_any(&writer.written))
            };
            if let Some(gid) = self.passed_in_way(check) {
                let outcome = Outcome::Conflict {
                    relation: check.read.map_or(0, |read| read.relation),
                    gid,
                    origin: Default::default(),
                };
                answers.push((who, outcome));
            } else if self.open.values().any(is_in_way) {
                self.waiting.push((who, check));
            } else {
                answers.push((who, Outcome::BarrierReached { gid: check.low }));
            }
        }
        answers
    }

    /// Relieves readers of the notes whose writers have failed, or are `visible`. The member must
    /// be online: until then, its log may still bring questions that an earlier incarnation has
    /// answered.
    pub fn settle(&mut self, visible: Gid, stamps: Stamps<'_>) {
        while let Some(first) = self.unsettled.first_entry().filter(|e| *e.get() <= visible) {
            first.remove();
        }
        let open = self.open.values().map(|writer| writer.note);
        let first = open.chain(self.unsettled.keys().next().copied()).min();
        stamps.settle_before(first);
        if !self.is_on {
            stamps.cover_all();
            stamps.set_needed(first.is_some());
        }
    }
}
