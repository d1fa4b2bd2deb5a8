//! The log as Raft sees it. The tail is in memory; older entries are read from the segments.

use super::compaction::Marks;
use super::log::{self, Checkpoint, EntryKind, Member};
use super::reader::LogReader;
use super::recover::{CheckpointMark, Recovered};
use crate::ids::{Gid, MemberId};
use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};

/// State of the log in memory. It may contain entries that are not durable yet; Raft tracks that.
pub struct Store {
    reader: Box<dyn LogReader>,
    hard_state: HardState,
    conf_state: ConfState,
    /// Index and term of the entry before the first one.
    base: (u64, u64),
    /// Index and term of each entry above `base` at which the term changes.
    terms: VecDeque<(u64, u64)>,
    last: u64,
    /// The last entries, without gaps.
    cache: VecDeque<Entry>,
    cache_bytes: usize,
    /// Older entries that were read ahead of their delivery.
    window: RefCell<VecDeque<Entry>>,
    /// Durable checkpoints, oldest first.
    marks: VecDeque<CheckpointMark>,
    /// The current members. A snapshot is made for one of them.
    members: BTreeMap<MemberId, Member>,
    /// Last GID that all members are known to have.
    everywhere: Gid,
    /// Raft gets no entries while this is set. It then delivers none, and asks again later.
    pub(super) withholds: bool,
}

/// Raft's configuration for the members of a checkpoint.
pub fn conf_state(checkpoint: &Checkpoint) -> ConfState {
    let ids = |voter| {
        let all = checkpoint.members.iter().chain(&checkpoint.guest);
        let of_kind = all.filter(move |m| m.voter == voter);
        of_kind.map(|m| u64::from(m.id.0)).collect::<Vec<u64>>()
    };
    ConfState::from((ids(true), ids(false)))
}

/// Converts our entry to Raft's. The content of a membership change is in `context`, because Raft
/// reads `data` only where the change was proposed.
pub fn to_raft(e: &log::Entry) -> Entry {
    let mut out = Entry {
        index: e.index,
        term: e.term,
        ..Entry::default()
    };
    match e.kind {
        EntryKind::Batch => out.data = e.data.clone(),
        EntryKind::Change => {
            out.set_entry_type(EntryType::EntryConfChange);
            out.context = e.data.clone();
        }
    }
    out
}

/// Converts Raft's entry to ours.
pub fn from_raft(e: &Entry) -> log::Entry {
    let (kind, data) = match e.get_entry_type() {
        EntryType::EntryNormal => (EntryKind::Batch, &e.data),
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
            (EntryKind::Change, &e.context)
        }
    };
    log::Entry {
        index: e.index,
        term: e.term,
        kind,
        data: data.clone(),
    }
}

fn entry_bytes(e: &Entry) -> usize {
    e.data.len() + e.context.len() + 32
}

impl Store {
    /// The recovered log. `start` is the checkpoint from which this member continues.
    pub fn new(reader: Box<dyn LogReader>, recovered: Recovered, start: &Checkpoint) -> Self {
        let mut terms: VecDeque<_> = recovered.terms.into();
        let base = terms.pop_front().unwrap_or((0, 0));
        let cache: VecDeque<Entry> = recovered.tail.iter().map(to_raft).collect();
        let mut hard_state = HardState::default();
        hard_state.term = recovered.hard_state.term;
        hard_state.vote = recovered.hard_state.vote;
        hard_state.commit = recovered.hard_state.commit;
        let mut store = Self {
            reader,
            hard_state,
            conf_state: conf_state(start),
            base,
            terms,
            last: recovered.last_index,
            cache_bytes: cache.iter().map(entry_bytes).sum(),
            cache,
            window: RefCell::default(),
            marks: VecDeque::new(),
            members: BTreeMap::new(),
            everywhere: Gid::ZERO,
            withholds: false,
        };
        (recovered.marks.into_iter()).for_each(|mark| store.add_mark(mark));
        store
    }

    /// Durable checkpoints, oldest first.
    pub fn marks(&self) -> &VecDeque<CheckpointMark> {
        &self.marks
    }

    /// Adds a checkpoint that has become durable. It is useless if the log was restored since, or
    /// if a restart has taken an earlier one again. So the marks stay in order.
    pub fn add_mark(&mut self, mark: CheckpointMark) {
        let is_newer = |last: &CheckpointMark| (mark.index, mark.gid) > (last.index, last.gid);
        if mark.index >= self.base.0 && self.marks.back().is_none_or(is_newer) {
            self.marks.push_back(mark);
        }
    }

    /// Sets the members that may need snapshots.
    pub fn set_members(&mut self, members: BTreeMap<MemberId, Member>) {
        self.members = members;
    }

    /// Sets the last GID that all members have.
    pub fn set_everywhere(&mut self, gid: Gid) {
        self.everywhere = gid;
    }

    /// Appends entries that Raft accepted. They supersede all entries from the first one's index
    /// on.
    pub fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first().map(|e| e.index) else {
            return;
        };
        assert!(
            first > self.base.0 && first <= self.last + 1,
            "Raft appends without gaps"
        );
        while self.cache.back().is_some_and(|e| e.index >= first) {
            self.cache_bytes -= self.cache.pop_back().map_or(0, |e| entry_bytes(&e));
        }
        while self.terms.back().is_some_and(|t| t.0 >= first) {
            self.terms.pop_back();
        }
        self.window.get_mut().clear();
        for e in entries {
            let term = self.terms.back().map_or(self.base.1, |t| t.1);
            if e.term != term {
                self.terms.push_back((e.index, e.term));
            }
            self.cache_bytes += entry_bytes(e);
            self.cache.push_back(e.clone());
            self.last = e.index;
        }
    }

    /// Restarts the log after a checkpoint of another member.
    pub fn restore(&mut self, checkpoint: &Checkpoint) {
        self.base = (checkpoint.index, checkpoint.term);
        self.last = checkpoint.index;
        self.terms.clear();
        self.cache.clear();
        self.cache_bytes = 0;
        self.window.get_mut().clear();
        self.marks.clear();
    }

    /// Removes committed and durable entries up to `index` from memory while it has more than
    /// `bytes`. Returns whether it has removed any.
    pub fn trim(&mut self, index: u64, bytes: usize) -> bool {
        let before = self.cache.len();
        while self.cache_bytes > bytes && self.cache.front().is_some_and(|e| e.index <= index) {
            self.cache_bytes -= self.cache.pop_front().map_or(0, |e| entry_bytes(&e));
        }
        self.cache.len() < before
    }

    /// Frees what was read from the segments, unless an entry after `index` is only there.
    pub fn release_read(&mut self, index: u64) {
        if self.in_memory(index + 1) {
            self.window.get_mut().clear();
            self.reader.release();
        }
    }

    /// Drops older checkpoints than this one, and the entries that it includes.
    pub fn compact(&mut self, mark: CheckpointMark) {
        while self.marks.front().is_some_and(|m| m.index < mark.index) {
            self.marks.pop_front();
        }
        if mark.index <= self.base.0 {
            return;
        }
        while self.terms.front().is_some_and(|t| t.0 <= mark.index) {
            self.terms.pop_front();
        }
        while self.cache.front().is_some_and(|e| e.index <= mark.index) {
            self.cache_bytes -= self.cache.pop_front().map_or(0, |e| entry_bytes(&e));
        }
        self.base = (mark.index, mark.term);
    }

    /// Whether the entry is in memory.
    pub fn in_memory(&self, index: u64) -> bool {
        index > self.last || self.cache.front().is_some_and(|e| e.index <= index)
    }

    /// Reads an older entry into memory. Raft can't handle a failed read of an entry that it
    /// delivers.
    pub fn preload(&self, index: u64) -> std::io::Result<()> {
        if self.in_memory(index) || self.in_window(index) {
            return Ok(());
        }
        let term = self.term(index).map_err(std::io::Error::other)?;
        let read = self.reader.entries(index, term, self.cache_first())?;
        let right = |e: &log::Entry| self.term(e.index) == Ok(e.term);
        let window = read.iter().take_while(|e| right(e)).map(to_raft).collect();
        self.window.replace(window);
        Ok(())
    }

    fn in_window(&self, index: u64) -> bool {
        let window = self.window.borrow();
        window.front().is_some_and(|e| e.index <= index)
            && window.back().is_some_and(|e| e.index >= index)
    }

    fn cache_first(&self) -> u64 {
        self.cache.front().map_or(self.last + 1, |e| e.index)
    }

    /// The newest checkpoint from which a copy with this GID can start.
    pub fn mark_for(&self, gid: Gid) -> Option<CheckpointMark> {
        self.marks.iter().rev().find(|m| m.gid <= gid).copied()
    }

    fn snapshot_for(&self, to: MemberId) -> Option<Checkpoint> {
        let member = self.members.get(&to)?;
        // The receiver's log will begin at this checkpoint, and the receiver may become leader. So
        // the checkpoint must be old enough for the member that lags most. A member with an unknown
        // GID gets the oldest checkpoint, and refuses it if it is newer than its data.
        let gid = member.gid.min(self.everywhere);
        let mark = Marks(&self.marks).for_copy(gid)?;
        let mut checkpoint = self.reader.checkpoint(mark).ok()?;
        // Raft accepts a snapshot only if its configuration contains the receiver.
        let there = checkpoint.members.iter().any(|m| m.id == to);
        checkpoint.guest = (!there).then(|| Member {
            voter: false,
            ..member.clone()
        });
        Some(checkpoint)
    }
}

/// A Raft snapshot that contains a checkpoint.
pub fn to_snapshot(checkpoint: &Checkpoint) -> Snapshot {
    let mut data = Vec::new();
    checkpoint.encode(&mut data);
    let mut snapshot = Snapshot {
        data: Bytes::from(data),
        ..Snapshot::default()
    };
    let meta = snapshot.mut_metadata();
    meta.index = checkpoint.index;
    meta.term = checkpoint.term;
    meta.set_conf_state(conf_state(checkpoint));
    snapshot
}

fn take(entries: &VecDeque<Entry>, low: u64, high: u64, max: Option<u64>) -> Vec<Entry> {
    let Some(first) = entries.front().map(|e| e.index) else {
        return Vec::new();
    };
    let from = usize::try_from(low - first).unwrap_or(usize::MAX);
    let mut bytes = 0;
    let mut run = Vec::new();
    for e in entries.iter().skip(from).take_while(|e| e.index < high) {
        bytes += entry_bytes(e) as u64;
        if !run.is_empty() && max.is_some_and(|max| bytes > max) {
            break;
        }
        run.push(e.clone());
    }
    run
}

impl Storage for Store {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let state = RaftState::new(self.hard_state.clone(), self.conf_state.clone());
        Ok(state)
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.base.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        assert!(high <= self.last + 1, "Raft asks for what was appended");
        if self.withholds {
            return Ok(Vec::new());
        }
        let max = max_size.into();
        if let Err(e) = self.preload(low) {
            return Err(Error::Store(if context.can_async() {
                StorageError::LogTemporarilyUnavailable
            } else {
                StorageError::Other(Box::new(e))
            }));
        }
        if self.in_memory(low) {
            return Ok(take(&self.cache, low, high, max));
        }
        Ok(take(&self.window.borrow(), low, high, max))
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index < self.base.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        if index > self.last {
            return Err(Error::Store(StorageError::Unavailable));
        }
        let n = self.terms.partition_point(|t| t.0 <= index);
        Ok(if n == 0 {
            self.base.1
        } else {
            self.terms[n - 1].1
        })
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last)
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let unavailable = Error::Store(StorageError::SnapshotTemporarilyUnavailable);
        let to = u16::try_from(to).map(MemberId);
        match to.ok().and_then(|to| self.snapshot_for(to)) {
            Some(c) if c.index >= request_index => Ok(to_snapshot(&c)),
            _ => Err(unavailable),
        }
    }
}
