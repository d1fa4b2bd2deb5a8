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
use crate::sequence::Range;

/// Stands in a request for values in place of the slot of a session: they are for the home.
pub const FOR_HOME: u32 = u32::MAX;

/// If all cells are in use, the least recently used one of so many gives way.
const CANDIDATES: usize = 8;

/// The unused values of one sequence.
#[derive(Clone, Copy, Default, Debug)]
#[repr(C)]
pub(super) struct Stock {
    /// The sequence.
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
    /// `StockHead::clock` at the last use.
    used: u64,
}

impl Stock {
    /// How many values come before this one, if it is the next one or a later one.
    fn steps_to(&self, value: i64) -> Option<u64> {
        let way = value.checked_sub(self.next)?;
        (way.checked_rem(self.step)? == 0).then(|| u64::try_from(way / self.step).ok())?
    }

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

/// The part of [`Stocks`] that has a fixed size.
#[derive(Debug, Default)]
#[repr(C)]
pub struct StockHead {
    clock: u64,
    /// GID of the last setval or restart of any sequence.
    last_set: Gid,
    /// Number of cells in use. They are the first ones.
    used: usize,
    /// The first candidate to give way.
    hand: usize,
}

/// A stock, and the next one with the same hash.
#[derive(Clone, Copy, Default, Debug)]
#[repr(C)]
pub struct StockCell {
    stock: Stock,
    /// Number of a cell, from 1; 0 for none.
    chained: u32,
    /// `since` and `next` of the stock when SQL last showed where the sequence stands.
    shown: (Gid, i64),
}

/// The stocks of all sequences. If there are more than cells, one that is not used for long gives
/// way, which leaves a gap. Memory of cells that were never needed is not touched.
#[derive(Debug)]
pub struct Stocks<'a> {
    /// The part of a fixed size.
    pub head: &'a mut StockHead,
    /// Number of the first cell for each hash. The length is a power of two.
    pub chains: &'a mut [u32],
    /// The cells.
    pub cells: &'a mut [StockCell],
}

/// Memory for [`Stocks`] that no other process shares.
#[derive(Debug)]
pub struct OwnStocks(StockHead, Vec<u32>, Vec<StockCell>);

impl OwnStocks {
    /// Room for so many sequences.
    #[must_use]
    pub fn new(cells: usize) -> OwnStocks {
        let chains = vec![0; (cells / 2).next_power_of_two()];
        OwnStocks(
            StockHead::default(),
            chains,
            vec![StockCell::default(); cells],
        )
    }

    /// The stocks in this memory.
    pub fn stocks(&mut self) -> Stocks<'_> {
        Stocks {
            head: &mut self.0,
            chains: &mut self.1,
            cells: &mut self.2,
        }
    }
}

impl Stocks<'_> {
    fn bucket(&self, space: Space) -> usize {
        Key::whole(space).bucket(self.chains.len())
    }

    /// The places of the cells that have the hash of a sequence.
    fn chain(&self, space: Space) -> impl Iterator<Item = usize> {
        let place = |number: u32| (number as usize).checked_sub(1);
        let first = place(self.chains[self.bucket(space)]);
        std::iter::successors(first, move |at| place(self.cells[*at].chained))
    }

    fn find(&self, space: Space) -> Option<usize> {
        (self.chain(space)).find(|at| self.cells[*at].stock.space == space)
    }

    fn link(&mut self, at: usize, cell: StockCell) {
        let bucket = self.bucket(cell.stock.space);
        let chained = std::mem::replace(&mut self.chains[bucket], at as u32 + 1);
        self.cells[at] = StockCell { chained, ..cell };
    }

    /// The place for another stock.
    fn vacate(&mut self) -> usize {
        let (hand, cells) = (self.head.hand, self.cells.len());
        if self.head.used < cells {
            self.head.used += 1;
            return self.head.used - 1;
        }
        self.head.hand = (hand + CANDIDATES) % cells;
        let candidates = (hand..hand + CANDIDATES).map(|at| at % cells);
        let oldest = candidates.min_by_key(|at| self.cells[*at].stock.used);
        let at = oldest.expect("there are candidates");
        let StockCell { stock, chained, .. } = self.cells[at];
        let before = (self.chain(stock.space)).find(|c| self.cells[*c].chained as usize == at + 1);
        match before {
            Some(before) => self.cells[before].chained = chained,
            None => self.chains[self.bucket(stock.space)] = chained,
        }
        at
    }

    fn cell(&mut self, space: Space) -> &mut Stock {
        &mut self.whole_cell(space).stock
    }

    fn whole_cell(&mut self, space: Space) -> &mut StockCell {
        let at = self.find(space).unwrap_or_else(|| {
            let (at, mut cell) = (self.vacate(), StockCell::default());
            cell.stock.space = space;
            self.link(at, cell);
            at
        });
        self.head.clock += 1;
        self.cells[at].stock.used = self.head.clock;
        &mut self.cells[at]
    }

    /// Keeps only the stocks for which `stays` holds.
    fn retain(&mut self, stays: impl Fn(&Stock) -> bool) {
        let used = std::mem::take(&mut self.head.used);
        for at in 0..used {
            self.chains[self.bucket(self.cells[at].stock.space)] = 0;
        }
        for at in 0..used {
            let cell = self.cells[at];
            if stays(&cell.stock) {
                let free = self.vacate();
                self.link(free, cell);
            }
        }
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
        self.head.last_set = self.head.last_set.max(gid);
        let cell = self.cell(space);
        (cell.since, cell.until, cell.step, cell.count) = (gid, gid, 0, 0);
    }

    /// Drops everything. Called when a new group begins, whose first GID is 1.
    pub fn clear(&mut self) {
        self.head.last_set = Gid::ZERO;
        self.retain(|_| false);
    }

    /// Drops the values of a database, whose number a new one gets.
    pub fn forget_database(&mut self, database: u32) {
        self.retain(|stock| stock.space.1 != database);
    }

    /// The GID that a home must show before it answers a session of this member.
    #[must_use]
    pub fn last_set(&self) -> Gid {
        self.head.last_set
    }

    /// Whether a setval may have ended the run of these values. They were drawn when
    /// [`Stocks::last_set`] was `last_set`.
    #[must_use]
    pub fn may_be_set(&self, values: &Values, last_set: Gid) -> bool {
        let is_same_run = |at: usize| self.cells[at].stock.since <= values.since;
        self.head.last_set > last_set && !self.find(values.sequence).is_some_and(is_same_run)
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

    /// Takes back values that nobody has got, if they are still the last ones handed out, and SQL
    /// has not shown them as used.
    pub(super) fn put_back(&mut self, values: Values, epoch: u64) {
        let StockCell { stock, shown, .. } = self.whole_cell(values.sequence);
        let is_shown = shown.0 == values.since && shown.1.cmp(&values.first) == values.step.cmp(&0);
        if (stock.epoch, stock.since, stock.step) == (epoch, values.since, values.step)
            && stock.next == values.nth(values.count)
            && !is_shown
        {
            stock.next = values.first;
            stock.count += u64::from(values.count);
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
        let all = self.cells[..self.head.used].iter_mut();
        let all = all.map(|cell| &mut cell.stock);
        let ending = all.filter(move |cell| cell.epoch != 0 && ends(cell));
        ending.map(|cell| {
            cell.epoch = 0;
            *cell
        })
    }

    /// The stocks that there are.
    pub(super) fn save(&self) -> Vec<Stock> {
        let all = self.cells[..self.head.used].iter().map(|cell| cell.stock);
        Vec::from_iter(all.filter(|stock| stock.step != 0))
    }

    /// Reverses [`Stocks::save`]. No epoch outlasts a stop.
    pub(super) fn restore(&mut self, stocks: Vec<Stock>) {
        for stock in stocks {
            let cell = self.cell(stock.space);
            (*cell, cell.epoch, cell.used) = (stock, 0, cell.used);
        }
    }

    /// Whether there is a stock of a sequence. This displaces no other one.
    pub(super) fn has(&self, space: Space) -> bool {
        self.find(space).is_some()
    }

    /// The next value, if all from there to `last` are unused. Earlier ones never come back.
    pub(super) fn peek(&mut self, space: Space, last: i64) -> Option<i64> {
        let StockCell { stock, shown, .. } = self.whole_cell(space);
        *shown = (stock.since, stock.next);
        stock.steps_to(last).filter(|steps| *steps < stock.count)?;
        Some(stock.next)
    }

    /// Whether SQL has shown the last value that was handed out.
    pub(super) fn is_last_shown(&mut self, space: Space) -> bool {
        let StockCell { stock, shown, .. } = self.whole_cell(space);
        *shown == (stock.since, stock.next)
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
            Some(cursor) => cell.steps_to(cursor.next),
            None => None,
        };
        cell.skip(used.map_or(cell.count, |used| used.min(cell.count)));
        (cell.epoch, cell.until) = (epoch, cell.until.max(visible));
        // The predecessor may have shown all that it has handed out.
        if from.is_some() {
            let StockCell { stock, shown, .. } = self.whole_cell(space);
            *shown = (stock.since, stock.next);
        }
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
