//! Working memory in which capture takes rows apart.

use super::relation::Relation;
use crate::pg::guard::{Result, internal};
use crate::pg::heap::{self, Context};
use crate::pg::relation::{Handle, Tuple};
use crate::pg::tuple::{self, Row};
use pgr_core::row::layout::{self, Span, Writer};
use std::cell::Cell;
use std::mem::ManuallyDrop;

/// Working memory of one capture, kept for the next one.
#[derive(Default)]
pub(super) struct Scratch {
    pub old: Vec<Span>,
    pub new: Vec<Span>,
    /// Where the values of the new row were before any was compressed or moved out of line.
    pub original: Vec<Span>,
    pub changed: Vec<bool>,
    /// `changed` as a bitmap.
    pub changed_bits: Vec<u8>,
    pub identity: Writer,
    pub row: Writer,
    /// The new row's entries in indexes with expressions or a predicate.
    pub indexes: Writer,
    /// Context for values that PostgreSQL computes or detoasts.
    memory: Option<Context>,
}

impl Scratch {
    /// Marks the columns whose bytes differ between the rows that `old` and `new` describe.
    pub fn compare(&mut self, old: &[u8], new: &[u8]) {
        let pairs = self.old.iter().zip(&self.new);
        self.changed.clear();
        self.changed
            .extend(pairs.map(|(o, n)| o.of(old) != n.of(new)));
    }
}

thread_local! {
    /// Taken out while in use. An index expression that itself writes rows gets a new one.
    static SCRATCH: Cell<Option<ManuallyDrop<Box<Scratch>>>> = const { Cell::new(None) };
}

/// Runs `f` with working memory. CurrentMemoryContext is then a context that was just reset.
pub(super) fn with_scratch<T>(f: impl FnOnce(&mut Scratch) -> Result<T>) -> Result<T> {
    let mut scratch = SCRATCH.take().unwrap_or_default();
    let memory = match scratch.memory.take() {
        Some(memory) => memory,
        None => Context::scratch(c"pgr capture")?,
    };
    memory.reset();
    let result = memory.within(|| f(&mut scratch));
    if result.is_ok() {
        memory.reset();
    } // the text of an error lies in the context until it is thrown
    scratch.memory = Some(memory);
    SCRATCH.set(Some(scratch));
    result
}

/// Returns the tuple with all columns that the relation has now, and the parts of that tuple.
/// `spans` receives the places of its values.
pub(super) fn whole<'a>(
    rel: Handle,
    relation: &Relation,
    tuple: Tuple,
    spans: &mut Vec<Span>,
) -> Result<(Tuple, Row<'a>)> {
    // The tuple lies in the caller's memory, in a pinned buffer or in working memory. All three
    // outlast the capture of this change.
    let tuple = heap::expand(tuple, rel, relation.attrs.len())?;
    let row = tuple::row(tuple);
    layout::walk(&relation.attrs, row.natts, row.bitmap, row.data, spans)
        .map_err(|e| internal(format!("row of relation {}: {e}", relation.oid)))?;
    Ok((tuple, row))
}
