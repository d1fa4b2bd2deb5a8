//! Computes a row's entries in indexes with expressions or a predicate.
//!
//! This happens on the member where the transaction runs, as its user and with its settings. The
//! entries in the local indexes are computed in the same way.

use crate::pg::guard::Result;
use crate::pg::heap::{self, Slot};
use crate::pg::index::{self, Computer, Definition, Entry, Info, RowValues};
use crate::pg::relation::{Handle, Tuple};
use pgr_core::row::computed::Shape;
use pgr_core::row::layout::Writer;

/// The definitions of a relation's indexes that have expressions or a predicate.
pub struct Definitions {
    /// Layout of the computed values.
    pub shape: Shape,
    /// One index for each definition, in the order of `shape`.
    indexes: Vec<Info>,
    /// For each definition, which columns it reads.
    reads: Vec<Vec<bool>>,
}

impl Definitions {
    /// Collects the definitions of a relation with `natts` columns. `None` if there are none.
    pub fn of(found: &[(Definition, Info)], natts: usize) -> Result<Option<Definitions>> {
        let Some(shape) = Shape::of(found.iter().map(|f| &f.0)) else {
            return Ok(None);
        };
        let (mut indexes, mut reads) = (Vec::new(), Vec::new());
        for nth in 0..shape.places().len() {
            let is_nth = |d: &Definition| shape.place(d.digest).is_some_and(|p| p.0 == nth);
            for (_, info) in found.iter().filter(|f| is_nth(&f.0)).take(1) {
                indexes.push(*info);
                reads.push(info.reads(natts)?);
            }
        }
        Ok(Some(Definitions {
            shape,
            indexes,
            reads,
        }))
    }

    /// Whether the definition with this digest reads one of the `changed` columns.
    pub fn is_affected(&self, digest: u64, changed: &[bool]) -> bool {
        let nth = self.shape.place(digest).map_or(0, |p| p.0);
        self.reads[nth].iter().zip(changed).any(|(r, c)| *r && *c)
    }
}

/// Computes index entries for the rows of one relation.
pub(super) struct Evaluator<'r> {
    definitions: &'r Definitions,
    computer: Computer,
    rel: Handle,
}

impl<'r> Evaluator<'r> {
    /// Allocates in the current memory context. `None` if no index of the relation needs it.
    pub fn new(rel: Handle, definitions: Option<&'r Definitions>) -> Result<Option<Evaluator<'r>>> {
        let Some(definitions) = definitions else {
            return Ok(None);
        };
        Ok(Some(Evaluator {
            definitions,
            computer: Computer::new(&definitions.indexes)?,
            rel,
        }))
    }

    /// To be called after the last row.
    pub fn free(self) -> Result<()> {
        self.computer.free()
    }

    /// Computes the row's entries in the indexes whose digests are `wanted`. The result lives in
    /// the current memory context, until the evaluator is reset or freed. `goes` is explained in
    /// [`Computer::compute`].
    pub fn row(
        &self,
        tuple: Tuple,
        goes: bool,
        wanted: impl Fn(u64) -> bool,
    ) -> Result<Evaluated<'r>> {
        let slot = heap::slot_new(self.rel)?;
        heap::slot_store(slot, tuple)?;
        let definitions = self.definitions;
        let mut values = RowValues::default();
        let wanted = |nth| wanted(definitions.shape.digest_of(nth));
        values.compute(&definitions.shape, &self.computer, slot, goes, wanted)?;
        Ok(Evaluated {
            definitions,
            slot,
            values,
        })
    }

    /// Frees the values computed so far.
    pub fn reset(&self) -> Result<()> {
        self.computer.reset()
    }
}

/// A row and its computed index entries.
pub(super) struct Evaluated<'r> {
    definitions: &'r Definitions,
    slot: Slot,
    values: RowValues,
}

impl Evaluated<'_> {
    /// The row's entry in an index with this definition. `None` if it has none.
    pub fn entry(&self, digest: u64, info: Info) -> Result<Option<Entry>> {
        let Some((_, place)) = self.definitions.shape.place(digest) else {
            return Ok(None);
        };
        let computed = self.values.of(place);
        let has_entry = computed.has_entry;
        has_entry
            .then(|| index::Entry::form(info, self.slot, &computed))
            .transpose()
    }

    /// Whether the expressions of this definition have given the same bytes for both rows.
    pub fn agrees_with(&self, other: &Evaluated<'_>, digest: u64) -> bool {
        let shape = &self.definitions.shape;
        (shape.place(digest))
            .is_some_and(|(_, place)| self.values.agrees_with(&other.values, shape, place))
    }

    /// Writes all computed values as one row. Returns the digest of the definitions that they
    /// belong to.
    pub fn write(&self, row: &mut Writer) -> u32 {
        row.clear();
        self.values.write(&self.definitions.shape, row);
        self.definitions.shape.digest
    }

    /// Drops the slot that holds the row.
    pub fn free(self) -> Result<()> {
        heap::slot_drop(self.slot)
    }
}
