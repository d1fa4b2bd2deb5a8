//! The trail of a decoding process: the GIDs that it has decoded and its consumer has not confirmed
//! yet, with their LSNs. It translates between the consumer's positions and this member's LSNs.

use super::position::{self, Lsn, Output};
use super::wal::{Event, Labels, Record, WalPoint};
use crate::ids::Gid;
use std::collections::VecDeque;

/// A trail that reaches this many steps forgets every second one. The only effect is that a
/// confirmation may move the slot less far than it could.
pub(super) const STEPS_MAX: usize = if cfg!(test) { 16 } else { 1 << 20 };

/// The stretch of WAL from the record of one GID to that of the next.
#[derive(Clone, Copy, Debug)]
struct Step {
    gid: Gid,
    /// The end of the commit record with this GID.
    from: Lsn,
    /// How far the slot may move when the consumer confirms `gid`: to the end of the records after
    /// `from` that have no output. `None` until a record with output has followed them.
    until: Option<Lsn>,
}

/// The steps from the last confirmed one on.
#[derive(Debug)]
pub struct Trail {
    labels: Labels,
    /// In the order of WAL; never empty.
    steps: VecDeque<Step>,
    /// The end of the last record that was read. At first, the LSN at which output starts.
    read: Lsn,
}

impl Trail {
    /// Creates the trail for a consumer whose output starts at this place.
    #[must_use]
    pub fn new(start: WalPoint) -> Trail {
        Trail {
            labels: Labels::default(),
            steps: VecDeque::from([Step {
                gid: start.gid,
                from: start.lsn,
                until: None,
            }]),
            read: start.lsn,
        }
    }

    /// Takes the record that is decoded next, which ends at `end`.
    pub fn read(&mut self, record: Record, end: Lsn) -> Output {
        let event = self.labels.read(record);
        let last = self.steps.back_mut().expect("a trail has a step");
        let passed = last.gid;
        // Decoding begins at the slot's `restart_lsn`. The records before the start of the output
        // add no steps.
        if end > self.read {
            match event.gid() {
                Some(gid) if gid <= passed => last.until = None,
                Some(gid) => {
                    last.until.get_or_insert(self.read);
                    self.push(gid, end);
                }
                None if event == Event::Local => _ = last.until.get_or_insert(self.read),
                None => {}
            }
            self.read = end;
        }
        let prepared = |output: Output, gid| Output {
            prepared: position::after(gid),
            ..output.prepared_at(gid)
        };
        match event {
            Event::Commit(gid, None) | Event::Rollback(gid, None) => Output::of(gid),
            Event::Commit(gid, Some(first)) => Output::of(gid).prepared_at(first),
            Event::Prepare(gid) => prepared(Output::of(gid), gid),
            Event::Rollback(gid, Some(first)) => prepared(Output::of(gid), first),
            Event::Message(gid) => Output::between(gid),
            Event::Local | Event::Silent => Output::between(passed),
        }
    }

    fn push(&mut self, gid: Gid, from: Lsn) {
        if self.steps.len() >= STEPS_MAX {
            let (last, mut numbers) = (self.steps.len() - 1, 0..);
            (self.steps).retain(|_| numbers.next().is_some_and(|n| n % 2 == 0 || n == last));
        }
        let until = None;
        self.steps.push_back(Step { gid, from, until });
    }

    /// The last GID whose output is complete when everything before `sent` is decoded.
    #[must_use]
    pub fn passed(&self, sent: Lsn) -> Gid {
        let after = self.steps.partition_point(|step| step.from <= sent);
        self.steps[after.saturating_sub(1)].gid
    }

    fn index(&self, gid: Gid) -> Option<usize> {
        (self.steps.partition_point(|step| step.gid <= gid)).checked_sub(1)
    }

    /// The LSN that a consumer has reached if it reports `gid`, for statistics and for the wait at
    /// shutdown. That is `sent` if the consumer has all GIDs before `sent`. `None` if `gid` is
    /// lower than what it has confirmed before.
    #[must_use]
    pub fn reached(&self, gid: Gid, sent: Lsn) -> Option<Lsn> {
        let step = self.steps[self.index(gid)?];
        Some(match step.until {
            Some(until) if step.gid < self.passed(sent) => until,
            _ => sent,
        })
    }

    /// Notes that the consumer has stored everything up to a GID. Returns how far the slot may
    /// move. It never passes what was decoded, whatever the consumer says.
    pub fn confirm(&mut self, gid: Gid, sent: Lsn) -> Option<WalPoint> {
        self.steps.drain(..self.index(gid)?);
        let step = self.steps[0];
        Some(WalPoint {
            lsn: step.until.unwrap_or(sent.max(step.from)),
            gid: step.gid,
        })
    }
}
