//! Streaming: helpers begin to apply large transactions of other members before the changesets
//! come.
//!
//! This state is not replicated, and no verdict depends on it. A streamed transaction has no GID
//! yet. It gives way to all others, and its helper may give up at any time. Then a helper begins
//! again once the transaction is twice as long, so that the wasted work stays in proportion.
//! Otherwise the transaction is applied like any other after its changeset has passed.
//!
//! If the origin rolls back a part that was already applied, the helper must also begin again. It
//! does so at once, unless the wasted work is longer than the transaction, and the origin waits for
//! it.
//!
//! A schema change is one transaction that all later ones wait for. So it may take any helper, and
//! the next one that is free if all are busy. If none becomes free soon, another streamed
//! transaction gives way: the origin must learn whether this member can build its indexes.
//!
//! The position of its first fragment identifies a transaction.

use super::dispatch::{Dispatch, Helper};
use super::event::{Effect, GcsCommand};
use crate::bounds;
use crate::certifier::open_transactions::{FragmentPosition, Fragments};
use crate::changeset::fragment::{Counted, begins_schema_change};
use crate::ids::{Gid, MemberId};
use crate::limits::STREAM_REPORT_TICKS;
use crate::shmem::imsg::message::ToHelper;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A fragment that was ordered.
#[derive(Debug)]
struct Recent {
    number: u32,
    base: Gid,
    bytes: Bytes,
}

/// A transaction that a helper streams.
#[derive(Debug)]
struct StreamedApply {
    helper: u32,
    origin: MemberId,
    /// The fragments that the helper got, and how much of each counted.
    given: Vec<Counted>,
    /// Whether the helper waits for the next fragment, which is not ordered yet.
    waits: bool,
    /// Number of ordered fragments.
    ordered: u32,
    /// Number of applied fragments, and ticks since the origin was told.
    applied: u32,
    silent: u32,
    /// Whether the helper had to wait, and has not caught up yet. The origin doesn't
    /// wait for such a helper.
    behind: bool,
    /// The newest fragments, so that a helper that keeps up needs no reads of the log.
    recent: VecDeque<Recent>,
    /// Set once the changeset has passed.
    gid: Option<Gid>,
    /// Whether the helper was told to stop.
    ended: bool,
    /// Whether it must stop because the origin has rolled back some of the fragments that it got.
    taken_back: bool,
}

/// Wasted work on a transaction.
#[derive(Clone, Copy, Debug, Default)]
struct GivenUp {
    /// Number of fragments that were applied in vain.
    in_vain: u32,
    /// Number of ordered fragments at which a helper may begin again.
    again: u32,
}

/// A schema change that waits for a helper, or a transaction whose helper is starting.
#[derive(Clone, Copy, Debug)]
struct Awaited {
    origin: MemberId,
    database: u32,
    /// Number of ordered fragments.
    ordered: u32,
    /// Ticks since the last of them.
    ticks: u32,
}

/// How far a transaction is applied before its changeset comes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StreamingState {
    /// A helper streams it.
    Begun,
    /// It will get the next free helper.
    Awaited,
    /// It is applied at its turn.
    No,
}

/// All transactions that helpers stream.
#[derive(Debug, Default)]
pub struct StreamedApplies {
    applies: BTreeMap<u64, StreamedApply>,
    awaited: BTreeMap<u64, Awaited>,
    given_up: BTreeMap<u64, GivenUp>,
    /// The open transactions that were seen to change the schema.
    schema_changes: BTreeSet<u64>,
    /// Log positions of the fragments that are being read. Each has its transaction, its index for
    /// the helper, and how much of it counts.
    reading: BTreeMap<u64, (u64, u32, Counted)>,
}

impl StreamedApplies {
    /// What becomes of the transaction with this first fragment.
    pub(super) fn early(&self, first: u64) -> StreamingState {
        if self.applies.contains_key(&first) {
            StreamingState::Begun
        } else if self.awaited.contains_key(&first) {
            StreamingState::Awaited
        } else {
            StreamingState::No
        }
    }

    /// Whether a transaction waits for a helper of this database.
    pub(super) fn lacks_helper(&self, database: u32) -> bool {
        self.awaited
            .values()
            .any(|awaited| awaited.database == database)
    }

    /// Whether a helper streams the transaction with this GID.
    pub(super) fn has(&self, gid: Gid) -> bool {
        self.applies.values().any(|b| b.gid == Some(gid))
    }
}

impl Dispatch {
    /// Handles a fragment of another member's transaction, the last one of `fragments`.
    ///
    /// The helper that waits for the fragment gets it. If no helper streams the transaction and
    /// `may_begin` is true, a free one begins, or else the next one that gets free. One helper
    /// is always kept for the next GID.
    pub fn stream_fragment(
        &mut self,
        (origin, database): (MemberId, u32),
        fragments: &Fragments,
        base: Gid,
        bytes: Bytes,
        may_begin: bool,
        out: &mut Vec<Effect>,
    ) {
        let Some(first) = fragments.first() else {
            return;
        };
        let counted = &fragments.counted;
        let ordered = fragments.places.len() as u32;
        let number = ordered - 1;
        let is_known = self.streamed.schema_changes.contains(&first);
        if !is_known && begins_schema_change(&bytes) {
            self.streamed.schema_changes.insert(first);
        }
        if let Some(awaited) = self.streamed.awaited.get_mut(&first) {
            (awaited.ordered, awaited.ticks) = (ordered, 0);
            return;
        }
        if self.streamed.early(first) == StreamingState::No {
            let again = self.streamed.given_up.get(&first).map(|g| g.again);
            if !may_begin || again.is_some_and(|a| ordered < a) {
                return;
            }
            let Some(helper) = self.free_for_stream(database) else {
                let awaited = Awaited {
                    origin,
                    database,
                    ordered,
                    ticks: 0,
                };
                self.streamed.awaited.insert(first, awaited);
                return;
            };
            self.begin_stream(helper, first, origin, ordered, out);
        }
        let Some(apply) = self.streamed.applies.get_mut(&first) else {
            return;
        };
        apply.ordered = ordered;
        if apply.ended {
            return;
        }
        if !counted.starts_with(&apply.given) {
            apply.ended = true;
            apply.taken_back = true;
            out.push(end(apply.helper, first));
            return;
        }
        let (nth, last) = match counted.last() {
            Some(last) if last.number == number => (counted.len() - 1, *last),
            // The fragment has no entries.
            _ => return,
        };
        if apply.waits {
            debug_assert_eq!(nth, apply.given.len(), "what it waits for");
            apply.waits = false;
            apply.give(nth as u32, last, first, base, bytes, out);
            return;
        }
        if bounds::STREAM_KEPT_MAX.is_reached_by(apply.recent.len()) {
            apply.recent.pop_front();
        }
        apply.recent.push_back(Recent {
            number,
            base,
            bytes,
        });
    }

    fn free_for_stream(&self, database: u32) -> Option<u32> {
        let is_free = |h: &usize| matches!(self.helpers[*h], Helper::Free);
        let free = self.pool.of(database).rfind(is_free);
        free.filter(|_| self.pool.is_settled(database, Gid::UNPLACED))
            .map(|h| h as u32)
    }

    fn summon_for_stream(&mut self, database: u32, out: &mut Vec<Effect>) -> bool {
        self.pool.is_settled(database, Gid::UNPLACED) && self.summon(database, false, out)
    }

    /// Gives free helpers to the transactions that wait for one.
    pub(super) fn begin_awaited(&mut self, out: &mut Vec<Effect>) {
        let mut all = Vec::from_iter(std::mem::take(&mut self.streamed.awaited));
        all.sort_by_key(|(first, _)| !self.streamed.schema_changes.contains(first));
        for (first, awaited) in all {
            let Awaited {
                origin,
                database,
                ordered,
                ..
            } = awaited;
            if let Some(helper) = self.free_for_stream(database) {
                self.begin_stream(helper, first, origin, ordered, out);
            } else {
                self.summon_for_stream(database, out);
                self.streamed.awaited.insert(first, awaited);
            }
        }
    }

    /// Called at each tick. Stops the shortest streamed transaction of rows for each schema change
    /// that has waited a while for a helper of its database.
    pub fn make_way_for_schema_changes(&mut self, out: &mut Vec<Effect>) {
        let StreamedApplies {
            applies,
            awaited,
            schema_changes,
            ..
        } = &mut self.streamed;
        let is_due = |awaited: &&Awaited| awaited.ticks == STREAM_REPORT_TICKS / 2;
        let waiting = schema_changes.iter().filter_map(|first| awaited.get(first));
        for Awaited { database, .. } in waiting.filter(is_due) {
            let may_stop = |(first, apply): &(&u64, &mut StreamedApply)| {
                let is_of_database = self.pool.of(*database).any(|h| h as u32 == apply.helper);
                is_of_database
                    && !apply.ended
                    && apply.gid.is_none()
                    && !schema_changes.contains(first)
            };
            let candidates = applies.iter_mut().filter(may_stop);
            if let Some((first, apply)) = candidates.min_by_key(|(_, apply)| apply.given.len()) {
                apply.ended = true;
                out.push(end(apply.helper, *first));
            }
        }
    }

    fn begin_stream(
        &mut self,
        helper: u32,
        first: u64,
        origin: MemberId,
        ordered: u32,
        out: &mut Vec<Effect>,
    ) {
        self.helpers[helper as usize] = Helper::Streaming(first);
        self.streamed.applies.insert(
            first,
            StreamedApply {
                helper,
                origin,
                given: Vec::new(),
                waits: false,
                ordered,
                applied: 0,
                silent: 0,
                behind: false,
                recent: VecDeque::new(),
                gid: None,
                ended: false,
                taken_back: false,
            },
        );
        let message = ToHelper::StreamBegin { first, origin };
        out.push(Effect::ToHelper { helper, message });
    }

    /// Handles a helper's request for fragment `nth` of those that count. The helper has applied
    /// all fragments before it. Returns the number of applied fragments if the origin must learn
    /// it.
    pub fn stream_fragment_requested(
        &mut self,
        helper: u32,
        first: u64,
        nth: u32,
        fragments: Option<&Fragments>,
        out: &mut Vec<Effect>,
    ) -> Option<u32> {
        if !self.is_streaming(helper, first) {
            return None;
        }
        let goes_on = |b: &&mut StreamedApply| !b.ended && b.given.len() == nth as usize;
        let apply = self.streamed.applies.get_mut(&first).filter(goes_on)?;
        let wanted = fragments.and_then(|f| {
            let counted = f.counted.get(nth as usize)?;
            Some((*counted, f.places[counted.number as usize]))
        });
        let applied = wanted.map_or(apply.ordered, |(counted, _)| counted.number);
        apply.waits = wanted.is_none();
        if let Some((counted, FragmentPosition { seq, index, id })) = wanted {
            apply.recent.retain(|r| r.number >= counted.number);
            let recent = apply.recent.pop_front_if(|r| r.number == counted.number);
            if let Some(Recent { base, bytes, .. }) = recent {
                apply.give(nth, counted, first, base, bytes, out);
            } else {
                apply.given.push(counted);
                self.streamed.reading.insert(seq, (first, nth, counted));
                out.push(Effect::Gcs(GcsCommand::Read { seq, index, id }));
            }
        }
        apply.behind &=
            apply.ordered.saturating_sub(applied) > bounds::STREAM_KEPT_MAX.get() as u32;
        (apply.applied, apply.silent) = (applied, 0);
        (!apply.behind).then_some(applied)
    }

    /// Counts a tick. Returns the transactions whose origins wait for a busy helper and have heard
    /// nothing for a while, each with the number of applied fragments; `None` ends that wait.
    pub fn streams_to_report(&mut self) -> Vec<(u64, Option<u32>)> {
        let mut due = Vec::new();
        // All helpers may have idle transactions. So an origin waits for one only in proportion to
        // the time for which its transaction would hold up all others.
        for (first, awaited) in self.streamed.awaited.iter_mut() {
            awaited.ticks = awaited.ticks.saturating_add(1);
            let round = awaited.ticks / STREAM_REPORT_TICKS;
            if awaited.ticks.is_multiple_of(STREAM_REPORT_TICKS) && round <= awaited.ordered + 1 {
                due.push((
                    *first,
                    (round <= awaited.ordered).then_some(awaited.ordered - 1),
                ));
            }
        }
        for (first, apply) in &mut self.streamed.applies {
            apply.silent += 1;
            let is_awaited = !apply.behind && !apply.waits && !apply.ended && apply.gid.is_none();
            if is_awaited && apply.silent >= STREAM_REPORT_TICKS {
                apply.silent = 0;
                due.push((*first, Some(apply.applied)));
            }
        }
        due
    }

    /// Records that a helper can't continue for now. Returns whether to tell the origin not to
    /// wait.
    pub fn stream_blocked(&mut self, helper: u32, first: u64) -> bool {
        let is_streaming = self.is_streaming(helper, first);
        if is_streaming && let Some(apply) = self.streamed.applies.get_mut(&first) {
            return !std::mem::replace(&mut apply.behind, true);
        }
        false
    }

    /// Sends a fragment that was read from the log to its helper.
    pub fn stream_fragment_read(
        &mut self,
        seq: u64,
        base: Gid,
        bytes: Bytes,
        out: &mut Vec<Effect>,
    ) {
        if let Some((first, nth, counted)) = self.streamed.reading.remove(&seq)
            && let Some(apply) = self.streamed.applies.get(&first)
        {
            out.push(apply.fragment(nth, counted, first, base, bytes));
        }
    }

    /// Handles a helper that has rolled back its streamed transaction. It is free now, or begins
    /// again. `is_open` tells whether the transaction still has no changeset.
    ///
    /// Returns whether to tell the origin not to wait for this member.
    pub fn stream_ended(
        &mut self,
        helper: u32,
        first: u64,
        is_open: bool,
        out: &mut Vec<Effect>,
    ) -> bool {
        if !self.is_streaming(helper, first) {
            return false;
        }
        self.helpers[helper as usize] = Helper::Free;
        let Some(apply) = self.forget(first) else {
            return true;
        };
        let again = self.streamed.given_up.get(&first).map_or(0, |g| g.again);
        let anew = apply.taken_back && is_open && apply.ordered >= again;
        if anew {
            self.begin_stream(helper, first, apply.origin, apply.ordered, out);
        }
        !anew
    }

    /// Records that no helper streams the transaction any longer.
    pub(super) fn forget_stream(&mut self, first: u64) {
        self.forget(first);
    }

    fn forget(&mut self, first: u64) -> Option<StreamedApply> {
        let apply = self.streamed.applies.remove(&first)?;
        self.streamed.reading.retain(|_, read| read.0 != first);
        let given_up = self.streamed.given_up.entry(first).or_default();
        given_up.in_vain = given_up.in_vain.saturating_add(apply.given.len() as u32);
        given_up.again = if apply.taken_back {
            given_up.in_vain
        } else {
            apply.ordered.saturating_mul(2)
        };
        Some(apply)
    }

    /// Records the GID of a streamed transaction whose changeset has passed. Its helper gets the
    /// changeset at its turn.
    pub fn stream_passed(&mut self, first: u64, gid: Gid) {
        if let Some(apply) = self.streamed.applies.get_mut(&first) {
            apply.gid = Some(gid);
        }
    }

    /// The helper that streams the transaction with this GID, as far as known.
    pub(super) fn streaming_helper(&self, gid: Gid) -> Option<u32> {
        let mut applies = self.streamed.applies.values();
        applies.find(|b| b.gid == Some(gid)).map(|b| b.helper)
    }

    /// Records that the helper got the changeset and will commit it.
    pub(super) fn stream_taken(&mut self, gid: Gid) {
        self.streamed.applies.retain(|_, b| b.gid != Some(gid));
    }

    /// Stops helpers whose transactions have ended without passing. `is_open` tells whether a
    /// transaction is still open.
    pub fn settle_streams(&mut self, is_open: impl Fn(u64) -> bool, out: &mut Vec<Effect>) {
        for (&first, apply) in &mut self.streamed.applies {
            if apply.gid.is_none() && !apply.ended && !is_open(first) {
                apply.ended = true;
                out.push(end(apply.helper, first));
            }
        }
        self.streamed.given_up.retain(|first, _| is_open(*first));
        self.streamed.awaited.retain(|first, _| is_open(*first));
        self.streamed.schema_changes.retain(|first| is_open(*first));
    }

    fn is_streaming(&self, helper: u32, first: u64) -> bool {
        matches!(self.helpers[helper as usize], Helper::Streaming(at) if at == first)
    }
}

impl StreamedApply {
    /// Sends the helper the fragment that it waits for.
    fn give(
        &mut self,
        nth: u32,
        counted: Counted,
        first: u64,
        base: Gid,
        bytes: Bytes,
        out: &mut Vec<Effect>,
    ) {
        self.given.push(counted);
        out.push(self.fragment(nth, counted, first, base, bytes));
    }

    fn fragment(
        &self,
        nth: u32,
        counted: Counted,
        first: u64,
        base: Gid,
        fragment: Bytes,
    ) -> Effect {
        let message = ToHelper::StreamFragment {
            first,
            nth,
            bytes: counted.bytes,
            base,
            fragment,
        };
        let helper = self.helper;
        Effect::ToHelper { helper, message }
    }
}

fn end(helper: u32, first: u64) -> Effect {
    let message = ToHelper::StreamEnd { first };
    Effect::ToHelper { helper, message }
}
