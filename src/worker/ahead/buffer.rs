//! The rows of one node, between its child and itself.

use super::forecast::Forecast;
use super::{order, values};
use crate::capture::row_locks;
use crate::locks::ahead::{Ahead, Choice, EARLY_MAX, SerialKey};
use crate::locks::key::Lock;
use crate::pg::group_locks::{self, Place};
use crate::pg::guard::Result;
use crate::pg::plan_rows::{self, Node, NodeFacts, Query, Rows, Serial};
use crate::pg::relation::Tuple;
use crate::pg::{shmem, sys, transaction};
use crate::worker::locks::early;
use crate::worker::locks::session::{self, Asker};
use crate::worker::sequence;
use std::collections::{BTreeSet, VecDeque};

/// After a lock that was not free, the next request is for at least so many rows.
const WINDOW_MIN: usize = 8;
/// SKIP LOCKED offers so many candidates beyond its LIMIT at first, and then so many times as many.
const SPARE_CANDIDATES: usize = 64;
const SPARE_GROWTH: usize = 8;

pub(super) struct Buffer {
    query: Query,
    rows: Rows,
    /// The columns that get their values only when a row is handed out.
    open: Vec<Serial>,
    /// SKIP LOCKED, where a row that has changed since the snapshot may be skipped, too.
    skips: bool,
    waiting: VecDeque<Tuple>,
    is_drained: bool,
    handed_out: usize,
    /// So many of the waiting rows were asked for, in this generation of early locks.
    asked: usize,
    generation: u64,
    /// Most rows of the next request.
    window: usize,
    spare: usize,
}

impl Buffer {
    /// `None` if the node must get each row when it needs it. `is_bounded`: a LIMIT has told how
    /// many it takes.
    pub fn new(node: Node, facts: &NodeFacts, is_bounded: bool) -> Result<Option<Buffer>> {
        let query = node.query();
        if !facts.has_tables {
            return Ok(None);
        }
        let Some(plan) = query.facts()? else {
            return Ok(None);
        };
        let mut open = Vec::new();
        let all: Vec<u32> = facts.serials().iter().map(|s| s.sequence).collect();
        if facts.locks_only && plan.may_stop && !is_bounded {
            return Ok(None);
        }
        for serial in facts.serials() {
            let is_alone = all
                .iter()
                .filter(|other| **other == serial.sequence)
                .count()
                == 1;
            if is_alone && sequence::may_draw_ahead(serial.sequence, serial.is_identity)? {
                open.push(*serial);
            }
        }
        let opened: Vec<u32> = open.iter().map(|s| s.sequence).collect();
        if !order::is_free(&plan.calls, facts, &opened) {
            return Ok(None);
        }
        Ok(Some(Buffer {
            query,
            rows: node.rows(&open)?,
            open,
            skips: facts.skips && transaction::is_read_committed(),
            waiting: VecDeque::new(),
            is_drained: false,
            handed_out: 0,
            asked: 0,
            generation: 0,
            window: EARLY_MAX,
            spare: SPARE_CANDIDATES,
        }))
    }

    pub fn rescan(&mut self) {
        self.waiting.clear();
        (self.is_drained, self.handed_out, self.asked) = (false, 0, 0);
    }

    /// The next row; null at the end. The node returns at most `bound` rows.
    pub fn next(&mut self, bound: Option<usize>) -> Result<*mut sys::TupleTableSlot> {
        // The node may have dropped some of those that it has got.
        let needed = bound.map_or(EARLY_MAX, |bound| bound.saturating_sub(self.handed_out));
        let needed = needed.clamp(1, EARLY_MAX);
        if self.asked > 0 && self.generation != early::generation() {
            self.window = WINDOW_MIN.max(self.window / 2);
            self.asked = 0;
        }
        while self.asked == 0 {
            if self.waiting.is_empty() {
                self.fill(needed)?;
            }
            if self.waiting.is_empty() {
                return Ok(std::ptr::null_mut());
            }
            self.asked = match self.skips {
                true => self.choose(needed)?,
                false => self.ask()?,
            };
            self.generation = early::generation();
        }
        (self.asked, self.handed_out) = (self.asked - 1, self.handed_out + 1);
        let row = self.waiting.pop_front().expect("it was asked for");
        self.rows.hand_out(row)
    }

    fn fill(&mut self, needed: usize) -> Result<()> {
        self.rows.reset();
        let mut count = needed;
        if self.skips {
            count = EARLY_MAX.min(needed + self.spare);
            self.spare = EARLY_MAX.min(self.spare * SPARE_GROWTH);
        }
        let mut room = plan_rows::work_memory();
        while !self.is_drained && self.waiting.len() < count && room > 0 {
            let row = self.rows.read()?;
            self.is_drained = row.is_none();
            room = room.saturating_sub(row.map_or(0, Tuple::bytes));
            self.waiting.extend(row);
        }
        Ok(())
    }

    fn asker(&self) -> Asker {
        Asker::Query(self.query)
    }

    /// Whether the first row is of a table whose locks this member grants, and which is unlikely to
    /// need any of another member.
    fn is_at_home(&self) -> Result<bool> {
        let targets = self.rows.targets(self.waiting[0])?;
        let [target] = &targets[..] else {
            return Ok(false);
        };
        let Some(relation) = row_locks::shared(target.table())? else {
            return Ok(false);
        };
        let is_away = |s: &Serial| session::is_away(values::space(s.sequence));
        Ok(!session::is_away(row_locks::space(&relation))
            && !self.open.iter().any(is_away)
            && !target.has_triggers())
    }

    /// The locks of up to `most` waiting rows; where those of each row end; and the locks of AFTER
    /// triggers.
    fn forecast(&self, most: usize) -> Result<(Vec<Lock>, Vec<usize>, Vec<Lock>)> {
        let known = |s: &Serial| early::values(values::space(s.sequence));
        let columns: Vec<Vec<i64>> = self.open.iter().map(known).collect();
        let (mut forecast, mut ends) = (Forecast::new(self.query), Vec::new());
        for (nth, row) in self.waiting.iter().take(most).enumerate() {
            let values: Vec<i64> = columns.iter().map_while(|c| c.get(nth).copied()).collect();
            forecast.add(self.rows, *row, &values)?;
            ends.push(forecast.locks().len());
            // A value that is still to come may be a key.
            if forecast.room() <= (self.open.len() - values.len()) * ends.len() {
                break;
            }
        }
        let (locks, later) = forecast.finish()?;
        Ok((locks, ends, later))
    }

    /// The sequences of the open columns, each with the key that its values are.
    fn sequences(&self) -> Result<Vec<(u32, Option<SerialKey>)>> {
        let targets = self.rows.targets(self.waiting[0])?;
        let relation = targets
            .first()
            .map_or(Ok(None), |t| row_locks::shared(t.table()))?;
        let key = |s: &Serial| row_locks::serial_key(relation.as_ref()?, s.column as u16 - 1);
        Ok(self.open.iter().map(|s| (s.sequence, key(s))).collect())
    }

    /// Asks for the first waiting rows. Returns how many go out before the next request.
    fn ask(&mut self) -> Result<usize> {
        if shmem::board().serves_all() || self.is_at_home()? {
            return Ok(self.waiting.len());
        }
        let (mut locks, mut ends, later) = self.forecast(self.window)?;
        let request = Ahead {
            locks: [&locks[..], &later[..]].concat(),
            ..Ahead::default()
        };
        let sequences = if self.open.is_empty() {
            Vec::new()
        } else {
            self.sequences()?
        };
        if values::ask(self.asker(), request, &sequences, ends.len())?.is_none() {
            return Ok(ends.len());
        }
        // Keys of several columns, and those with another home, need the values first.
        if !self.open.is_empty() && !early::missing(locks.iter().copied()).contains(&true) {
            (locks, ends, _) = self.forecast(ends.len())?;
            early::ask_for_locks(self.asker(), &locks)?;
        }
        let missing = early::missing(locks.into_iter());
        let covered = match missing.iter().position(|is_missing| *is_missing) {
            Some(first) => ends.partition_point(|end| *end <= first) + 1,
            None => ends.len(),
        };
        self.window = (2 * covered).clamp(WINDOW_MIN, EARLY_MAX);
        Ok(covered)
    }

    /// The same for SKIP LOCKED. It drops the rows that are skipped.
    fn choose(&mut self, needed: usize) -> Result<usize> {
        if shmem::board().serves_all() || self.is_at_home()? {
            return Ok(self.waiting.len().min(needed));
        }
        let seen = shmem::order().shown();
        self.drop_changed()?;
        let (locks, ends, _) = self.forecast(EARLY_MAX)?;
        // A row of a join may be skipped when some of its locks are taken already.
        if !ends.iter().copied().eq(1..=self.waiting.len()) {
            return Ok(self.waiting.len().min(needed));
        }
        let missing = early::missing(locks.iter().copied());
        let own = missing
            .iter()
            .take(needed)
            .filter(|is_missing| !**is_missing);
        let limit = (needed - own.count()) as u32;
        let request = Ahead {
            locks: locks.clone(),
            choice: Some(Choice { limit, seen }),
            draws: Vec::new(),
        };
        let grant = if limit == 0 {
            None
        } else {
            early::ask(self.asker(), request)?
        };
        let Some(grant) = grant else {
            return Ok(self.waiting.len().min(needed));
        };
        let (busy, changed) = (
            BTreeSet::from_iter(grant.busy),
            BTreeSet::from_iter(grant.changed),
        );
        let missing = early::missing(locks.iter().copied());
        let all = std::mem::take(&mut self.waiting)
            .into_iter()
            .zip(locks)
            .zip(missing);
        let (mut decided, mut is_open) = (0, false);
        for ((row, lock), is_missing) in all {
            if busy.contains(&lock) || changed.contains(&lock) && !self.is_current(row)? {
                continue;
            }
            is_open |= is_missing && !changed.contains(&lock);
            decided += usize::from(!is_open);
            self.waiting.push_back(row);
        }
        // A home that has moved has told nothing. Then the first row is asked for in the usual way.
        let has_news = !busy.is_empty() || !changed.is_empty();
        Ok(if has_news { decided } else { decided.max(1) })
    }

    /// Drops the rows that another transaction has changed since the statement began. They were
    /// locked at some moment of it, so it may skip them.
    fn drop_changed(&mut self) -> Result<()> {
        for row in std::mem::take(&mut self.waiting) {
            if self.is_current(row)? {
                self.waiting.push_back(row);
            }
        }
        Ok(())
    }

    fn is_current(&self, row: Tuple) -> Result<bool> {
        for target in self.rows.targets(row)? {
            let (tid, command) = (target.tid, self.query.command());
            let is_key_share = target.mode == sys::LockTupleKeyShare;
            if !group_locks::is_live(target.table(), Place { tid, command }, is_key_share)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
