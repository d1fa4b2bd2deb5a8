//! Values of sequences that the group has made durable, and that their home hands out in order.
//!
//! Every member learns of these values when it applies the request for them. Only the home knows
//! how many are used. So it tells its successor, and a successor that is not told drops all it has.
//!
//! A home that stops in order has no successor to tell. It keeps what it has not handed out, and
//! puts that back after its restart. A stock takes values back only if no later ones are used.

use super::ahead::Values;
use super::key::{Key, Space};
use crate::codec::fields;
use crate::ids::Gid;
use crate::limits::SEQUENCE_STOCKS_MAX;
use crate::sequence::Range;

/// Stands in a request for values in place of the slot of a session: they are for the home.
pub const FOR_HOME: u32 = u32::MAX;

const WAYS: usize = 8;

/// The unused values of one sequence.
#[derive(Clone, Copy, Default, Debug)]
#[repr(C)]
pub(super) struct Stock {
    /// The sequence; [`Space::DEFAULT`] while the cell is free.
    space: Space,
    /// Epoch in which this member, as the home, knows how many values are used; 0 for none.
    epoch: u64,
    /// The values are consecutive, and the first of them came with this GID.
    since: Gid,
    /// GID of the last change.
    until: Gid,
    /// The next value. It wraps around at the end of its type, where none is left.
    next: i64,
    step: i64,
    count: u64,
    /// `Stocks::clock` at the last use.
    used: u64,
}

impl Stock {
    fn skip(&mut self, count: u64) {
        self.next = (self.next).wrapping_add(self.step.wrapping_mul(count.cast_signed()));
        self.count -= count;
    }
}

/// How far a home has handed out a sequence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cursor {
    /// The sequence.
    pub space: Space,
    /// The home has handed out no value that came with a later GID.
    pub until: Gid,
    /// The first value that it has not handed out.
    pub next: i64,
}

fields!(Cursor { space, until, next });

/// What a member keeps over an orderly stop. It may be used only once.
#[derive(Default, Debug)]
pub struct Saved {
    /// The stocks hold for a server that has applied exactly this GID.
    pub(super) gid: Gid,
    pub(super) stocks: Vec<Stock>,
    /// Values that nobody has got, and that no stock has.
    pub(super) unused: Vec<Values>,
}

fields!(Saved {
    gid,
    stocks,
    unused
});
fields!(Stock {
    space,
    epoch,
    since,
    until,
    next,
    step,
    count,
    used
});

/// The stocks of all sequences. One that is not used for long gives way, which leaves a gap.
#[derive(Debug)]
#[repr(C)]
pub struct Stocks {
    clock: u64,
    /// GID of the last setval or restart of any sequence.
    last_set: Gid,
    cells: [Stock; SEQUENCE_STOCKS_MAX],
}

impl Default for Stocks {
    fn default() -> Stocks {
        Stocks {
            clock: 0,
            last_set: Gid::ZERO,
            cells: [Stock::default(); SEQUENCE_STOCKS_MAX],
        }
    }
}

impl Stocks {
    fn ways(&mut self, space: Space) -> &mut [Stock] {
        let first = Key::whole(space).bucket(SEQUENCE_STOCKS_MAX / WAYS) * WAYS;
        &mut self.cells[first..first + WAYS]
    }

    fn cell(&mut self, space: Space) -> &mut Stock {
        self.clock += 1;
        let used = self.clock;
        let own_or_oldest =
            (self.ways(space).iter_mut()).min_by_key(|c| (c.space != space, c.used));
        let cell = own_or_oldest.expect("a bucket has cells");
        if cell.space != space {
            *cell = Stock {
                space,
                ..Stock::default()
            };
        }
        cell.used = used;
        cell
    }

    /// Adds the values that the request with this GID has made durable.
    pub fn extend(&mut self, space: Space, gid: Gid, range: Range) {
        let cell = self.cell(space);
        // A session reports its restart of the sequence before earlier requests are applied.
        if gid < cell.since {
            return;
        }
        if (
            cell.next
                .wrapping_add(cell.step.wrapping_mul(cell.count.cast_signed())),
            cell.step,
        ) != (range.first, range.step)
        {
            (cell.since, cell.next, cell.step, cell.count) = (gid, range.first, range.step, 0);
        }
        cell.count += range.count;
        cell.until = gid;
    }

    /// Drops the values of a sequence that was set at this GID.
    pub fn set(&mut self, space: Space, gid: Gid) {
        self.last_set = self.last_set.max(gid);
        let cell = self.cell(space);
        (cell.since, cell.until, cell.step, cell.count) = (gid, gid, 0, 0);
    }

    /// Drops everything. Called when a new group begins, whose first GID is 1.
    pub fn clear(&mut self) {
        self.last_set = Gid::ZERO;
        self.cells.fill(Stock::default());
    }

    /// Drops the values of a database, whose number a new one gets.
    pub fn forget_database(&mut self, database: u32) {
        let cells = self
            .cells
            .iter_mut()
            .filter(|cell| cell.space.1 == database);
        cells.for_each(|cell| *cell = Stock::default());
    }

    /// The GID that a home must show before it answers a session of this member.
    #[must_use]
    pub fn last_set(&self) -> Gid {
        self.last_set
    }

    /// Whether a setval may have ended the run of these values. They were drawn when
    /// [`Stocks::last_set`] was `last_set`.
    pub fn may_be_set(&mut self, values: &Values, last_set: Gid) -> bool {
        let is_same_run =
            |cell: &Stock| cell.space == values.sequence && cell.since <= values.since;
        self.last_set > last_set && !self.ways(values.sequence).iter().any(is_same_run)
    }

    /// Hands out the next value, if this member knows it in this epoch.
    pub(super) fn next(&mut self, space: Space, epoch: u64) -> Option<i64> {
        let cell = self.cell(space);
        (cell.epoch == epoch && cell.count > 0).then(|| {
            let value = cell.next;
            cell.skip(1);
            value
        })
    }

    /// Hands out up to `count` values, if this member knows them in this epoch.
    pub(super) fn draw(&mut self, sequence: Space, epoch: u64, count: u32) -> Values {
        let cell = self.cell(sequence);
        let left = if cell.epoch == epoch { cell.count } else { 0 };
        let values = Values {
            sequence,
            first: cell.next,
            step: cell.step,
            count: left.min(count.into()) as u32,
            since: cell.since,
        };
        cell.skip(values.count.into());
        values
    }

    /// Takes back values that nobody has seen, if they are still the last ones handed out.
    pub(super) fn put_back(&mut self, values: Values, epoch: u64) {
        let cell = self.cell(values.sequence);
        if (cell.epoch, cell.since, cell.step) == (epoch, values.since, values.step)
            && cell.next == values.nth(values.count)
        {
            cell.next = values.first;
            cell.count += u64::from(values.count);
        }
    }

    /// Ends the handing out of all sequences, and returns their unused values in place of a cursor.
    /// `epoch_of` gives the epoch in which this member is the home of one.
    pub(super) fn withdraw(&mut self, epoch_of: impl Fn(Space) -> u64) -> Vec<Values> {
        let unused = |cell: Stock| {
            Some(Values {
                sequence: cell.space,
                first: cell.next,
                step: cell.step,
                count: u32::try_from(cell.count).ok().filter(|count| *count > 0)?,
                since: cell.since,
            })
        };
        let own = self.end_epochs(|cell| cell.epoch == epoch_of(cell.space));
        own.filter_map(unused).collect()
    }

    /// Ends the handing out of those stocks for which `ends` holds, and returns them.
    fn end_epochs(&mut self, ends: impl Fn(&Stock) -> bool) -> impl Iterator<Item = Stock> {
        let ending = (self.cells.iter_mut()).filter(move |cell| cell.epoch != 0 && ends(cell));
        ending.map(|cell| {
            cell.epoch = 0;
            *cell
        })
    }

    /// The stocks that there are.
    pub(super) fn save(&self) -> Vec<Stock> {
        Vec::from_iter(self.cells.iter().filter(|cell| cell.step != 0).copied())
    }

    /// Reverses [`Stocks::save`]. No epoch outlasts a stop.
    pub(super) fn restore(&mut self, stocks: Vec<Stock>) {
        for stock in stocks {
            let cell = self.cell(stock.space);
            (*cell, cell.epoch, cell.used) = (stock, 0, cell.used);
        }
    }

    /// Whether there is a stock of a sequence. This displaces no other one.
    pub(super) fn has(&mut self, space: Space) -> bool {
        self.ways(space).iter().any(|cell| cell.space == space)
    }

    /// The next value, if all from there to `last` are unused.
    pub(super) fn peek(&mut self, space: Space, last: i64) -> Option<i64> {
        let mut rest = *self.cell(space);
        let next = rest.next;
        rest.skip(rest.count.checked_sub(1)?);
        (rest.next == last).then_some(next)
    }

    /// Whether this member knows in this epoch how many values are used.
    pub(super) fn is_known(&mut self, space: Space, epoch: u64) -> bool {
        self.cell(space).epoch == epoch
    }

    /// Begins to hand out a sequence. This member shows `visible`, which is beyond all values that
    /// earlier homes had.
    pub(super) fn take_over(
        &mut self,
        space: Space,
        epoch: u64,
        from: Option<Cursor>,
        visible: Gid,
    ) {
        let cell = self.cell(space);
        let used = match from {
            Some(cursor) if cell.since > cursor.until => Some(0),
            Some(cursor) => (cursor.next.checked_sub(cell.next))
                .filter(|way| way.checked_rem(cell.step) == Some(0))
                .and_then(|way| u64::try_from(way / cell.step).ok()),
            None => None,
        };
        cell.skip(used.map_or(cell.count, |used| used.min(cell.count)));
        (cell.epoch, cell.until) = (epoch, cell.until.max(visible));
    }

    /// Ends the handing out of the sequences for which `has_moved` holds.
    pub(super) fn hand_over(&mut self, has_moved: impl Fn(Space) -> bool) -> Vec<Cursor> {
        let moved = self.end_epochs(|cell| has_moved(cell.space));
        // A cell that never had values knows no next one.
        let used = moved.filter(|cell| cell.step != 0);
        used.map(
            |Stock {
                 space, until, next, ..
             }| Cursor { space, until, next },
        )
        .collect()
    }
}
