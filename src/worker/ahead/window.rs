//! The next rows of one node, as a private copy of its plan yields them, and their locks.
//!
//! Nothing tells the library which row the executor is working on. It finds that out when the
//! executor needs a lock that the session lacks, by looking for that lock's key among the foreseen
//! ones. If the key is not there, it goes by the number of rows that the heap's hooks have
//! reported.

use super::forecast::{Forecast, Foreseen};
use super::values;
use crate::pg::guard::Result;
use crate::pg::plan_rows::{self, Query, Rows, Serial};
use crate::pg::relation::Tuple;
use crate::worker::locks::locker::LOCKER;
use pgr_core::locks::key::Lock;
use std::collections::VecDeque;

pub(super) struct Window {
    query: Query,
    pub rows: Rows,
    /// The serial columns whose values are asked for together with the locks.
    pub open: Vec<Serial>,
    /// The number of further rows that the executor is sure to look for. The copy of the plan
    /// searches only briefly for rows beyond these.
    pub needed: usize,
    /// Whether the locks of further rows go before those of parents and cascades, if not all fit.
    pub takes_all: bool,
    waiting: VecDeque<Tuple>,
    is_drained: bool,
    /// The number of rows that the copy has yielded before the first one in `waiting`.
    passed: usize,
    /// The locks of the first waiting rows.
    pub foreseen: Foreseen,
}

impl Window {
    pub fn new(query: Query, rows: Rows, open: Vec<Serial>) -> Window {
        Window {
            query,
            rows,
            open,
            needed: 0,
            takes_all: false,
            waiting: VecDeque::new(),
            is_drained: false,
            passed: 0,
            foreseen: Foreseen::default(),
        }
    }

    /// The number of the first waiting row, from 0.
    pub fn start(&self) -> usize {
        self.passed
    }

    /// Whether the row with this number comes after all that were foreseen, and may exist.
    pub fn ends_before(&self, row: usize) -> bool {
        let foreseen = self.foreseen.rows();
        row >= self.passed + foreseen && !(self.is_drained && foreseen == self.waiting.len())
    }

    /// Moves on to the row with this number, and foresees the locks of up to `count` rows. Like
    /// `seek` and `foresee`, it must run within `guess::attempt`.
    pub fn move_to(&mut self, row: usize, count: usize) -> Result<()> {
        loop {
            let past = self.waiting.len().min(row.saturating_sub(self.passed));
            self.waiting
                .drain(..past)
                .for_each(|row| self.rows.free(row));
            self.passed += past;
            self.fill(count)?;
            if self.passed >= row || self.waiting.is_empty() {
                return self.foresee(count);
            }
        }
    }

    /// Moves on to the row that needs one of the `missing` locks. If there is none, it stops where
    /// the row with number `reached` is among the foreseen ones. Returns whether it has found one.
    pub fn seek(&mut self, missing: &[Lock], reached: usize, count: usize) -> Result<bool> {
        let mut is_fresh = false;
        loop {
            match self.foreseen.row_of(missing) {
                Some(0) if is_fresh => return Ok(true),
                Some(row) => return self.move_to(self.passed + row, count).map(|()| true),
                None if !self.ends_before(reached) => return Ok(false),
                None => self.move_to(self.passed + self.foreseen.rows(), count)?,
            }
            is_fresh = true;
        }
    }

    fn fill(&mut self, count: usize) -> Result<()> {
        let used: usize = self.waiting.iter().map(|row| row.bytes()).sum();
        let room = plan_rows::work_memory().saturating_sub(used);
        if !self.is_drained && self.waiting.len() < count {
            let [count, needed] =
                [count, self.needed].map(|n| n.saturating_sub(self.waiting.len()));
            let (rows, is_drained) = self.rows.read(count, needed, room)?;
            self.waiting.extend(rows);
            self.is_drained = is_drained;
        }
        Ok(())
    }

    /// Foresees the locks of up to `count` waiting rows, with the values that the session has now.
    pub fn foresee(&mut self, count: usize) -> Result<()> {
        self.foreseen = self.forecast(count, Forecast::new(self.query))?;
        Ok(())
    }

    /// Whether the executor fails on a unique value before it needs this foreseen lock.
    pub fn fails_before(&self, lock: Lock) -> Result<bool> {
        let mut forecast = Forecast::new(self.query);
        forecast.seek_duplicate();
        Ok(self
            .forecast(self.foreseen.rows(), forecast)?
            .fails_before(lock))
    }

    fn forecast(&self, count: usize, mut forecast: Forecast) -> Result<Foreseen> {
        let known = |serial: &Serial| LOCKER.prefetched_values(values::space(serial.sequence));
        let columns: Vec<Vec<i64>> = self.open.iter().map(known).collect();
        for (nth, row) in self.waiting.iter().take(count).enumerate() {
            let values: Vec<i64> = columns.iter().map_while(|c| c.get(nth).copied()).collect();
            forecast.add(&self.rows, *row, (&self.open, &values))?;
            // Leave room in the request for the sequence values that are not drawn yet. Each may be
            // a key, and need a lock.
            let room = match self.takes_all {
                true => forecast.room_for_rows(),
                false => forecast.room(),
            };
            if room <= (self.open.len() - values.len()) * (nth + 1) {
                break;
            }
        }
        forecast.finish()
    }

    /// The first waiting row.
    pub fn first(&self) -> Option<Tuple> {
        self.waiting.front().copied()
    }
}
