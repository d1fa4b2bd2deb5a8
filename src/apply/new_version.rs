//! Forms the new version of a row from the old one and the columns that an update brings.

use super::tables::Table;
use crate::pg::guard::Result;
use crate::pg::relation::Tuple;
use crate::pg::tuple::{self, Row, TupleBuffer, check};
use crate::pg::{heap, sys, transaction};
use pgr_core::changeset::entry::Update;
use pgr_core::row::layout::{self, Attr, Attrs, Span};
use pgr_core::row::tuple::Bitmap;

/// The columns that a group of updates changes.
#[derive(Default)]
pub(super) struct Columns {
    pub changed: Vec<bool>,
    values: Vec<sys::Datum>,
    nulls: Vec<bool>,
    /// Number of columns up to the last one that changes.
    end: usize,
    /// Places of the first `end` columns in an old row.
    old: Vec<Span>,
}

impl Columns {
    /// Begins a group of updates in a table with these attributes.
    pub fn begin(&mut self, attrs: &[Attr], changed: Bitmap) {
        self.changed.clear();
        (self.changed).extend((0..attrs.len()).map(|i| changed.has(i)));
        self.end = (self.changed.iter().rposition(|c| *c)).map_or(0, |last| last + 1);
    }

    /// Forms the new version of a row. It lies in `buffer`, or in the current memory context.
    pub fn replace(
        &mut self,
        table: &Table,
        old: Tuple,
        update: &Update,
        spans: &mut Vec<Span>,
        buffer: &mut TupleBuffer,
    ) -> Result<Tuple> {
        check(&table.attrs, &update.new, spans)?;
        let row = tuple::row(old);
        if table.own_xid.is_none() && self.fit(&table.attrs, &row, update, spans) {
            let tuple = buffer.copy(old);
            let data = buffer.data_mut();
            for i in (0..self.end).filter(|i| self.changed[*i]) {
                if let (Some(to), Some(value)) =
                    (self.old[i].of_mut(data), spans[i].of(update.new.data))
                {
                    to.copy_from_slice(value);
                }
            }
            return Ok(tuple);
        }
        self.values.resize(table.attrs.len(), 0);
        self.nulls.resize(table.attrs.len(), false);
        for (i, attr) in table
            .attrs
            .iter()
            .enumerate()
            .filter(|(i, _)| self.changed[*i])
        {
            let value = spans[i].of(update.new.data);
            self.nulls[i] = value.is_none();
            self.values[i] = value.map_or(0, |bytes| tuple::datum(*attr, bytes));
        }
        if let Some(column) = table.own_xid {
            self.values[column] = transaction::xid()? as sys::Datum;
        }
        let (values, nulls) = (&mut self.values, &mut self.nulls);
        heap::modify(old, table.handle, values, nulls, &mut self.changed)
    }

    /// Whether each new value fits into the place of the old one. That requires an old row with all
    /// current columns.
    fn fit(&mut self, attrs: &Attrs, row: &Row, update: &Update, spans: &[Span]) -> bool {
        let old = &mut self.old;
        row.natts == attrs.len()
            && layout::walk(attrs, self.end, row.bitmap, row.data, old).is_ok()
            && (0..self.end).filter(|i| self.changed[*i]).all(|i| {
                let values = old[i].of(row.data).zip(spans[i].of(update.new.data));
                values.is_some_and(|(old, new)| layout::fits(attrs[i], old, new))
            })
    }
}
