//! The files of this member that take the place of the origin's during a schema change.
//!
//! What this member knows of a file's content moves with the file: the XID horizons of a table, and
//! whether an index has all entries.

use crate::apply::set_aside;
use crate::pg::guard::{Result, internal};
use crate::pg::relation::{self, Handle};
use crate::pg::schema::{self, File};
use crate::pg::{catalog, local, rebuild, sequence, sys, transaction};
use pgr_core::sequence::State;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

#[derive(Clone, Copy)]
struct LocalFile {
    file: File,
    /// The relation whose content the file has; 0 for a new file.
    content_of: u32,
    /// It is that of an index which this member has not built.
    lacks_entries: bool,
}

impl LocalFile {
    fn of(rel: Handle) -> LocalFile {
        let is_index = relation::form(rel).relkind as u8 == b'i';
        LocalFile {
            file: File::of(rel),
            content_of: relation::oid(rel),
            lacks_entries: is_index && !relation::index_form(rel).indisready,
        }
    }
}

/// The files that one schema change has named.
#[derive(Default)]
pub(super) struct Files {
    /// By the origin's numbers.
    local: HashMap<u32, LocalFile>,
    /// New files that no relation has got, as happens when the origin rebuilds a leftover of its
    /// own.
    unused: HashMap<u32, File>,
    /// Relations that have got other content.
    replaced: HashSet<u32>,
    /// Indexes that have got a file which lacks entries.
    incomplete: BTreeSet<u32>,
    /// Where unlogged sequences stood on this member before they lost their files.
    sequences: BTreeMap<u32, State>,
}

impl Files {
    fn find(&self, number: u32) -> Result<LocalFile> {
        let known = self.local.get(&number).copied();
        known.ok_or_else(|| internal(format!("a schema change uses unknown file {number}")))
    }

    /// Creates an empty file.
    pub fn create(&mut self, number: u32, tablespace: u32, persistence: u8) -> Result<()> {
        let file = schema::create_file(tablespace, persistence)?;
        self.unused.insert(number, file);
        self.local.insert(
            number,
            LocalFile {
                file,
                content_of: 0,
                lacks_entries: false,
            },
        );
        Ok(())
    }

    /// Lets a number stand for the file that a relation has now. It may have stood for another one,
    /// because TRUNCATE can keep the file on one member and replace it on another.
    pub fn name(&mut self, number: u32, rel: Handle) {
        let mut file = LocalFile::of(rel);
        file.lacks_entries |= self.incomplete.contains(&file.content_of);
        self.local.insert(number, file);
    }

    /// Removes the file of a relation at the commit.
    pub fn remove(&mut self, number: u32, rel: Handle) -> Result<()> {
        self.name(number, rel);
        let oid = relation::oid(rel);
        if is_unlogged_sequence(rel) && !self.replaced.contains(&oid) {
            self.sequences.insert(oid, sequence::read(rel)?.state());
        }
        schema::drop_file(rel)
    }

    /// Keeps a file that was to be removed.
    pub fn keep(&self, number: u32) -> Result<()> {
        schema::keep_file(self.find(number)?.file)
    }

    /// Copies the file of a relation into a new one.
    pub fn copy(&mut self, rel: Handle, number: u32) -> Result<()> {
        let (to, mut copy) = (self.find(number)?.file, LocalFile::of(rel));
        (copy.file.tablespace, copy.file.number) = (to.tablespace, to.number);
        self.local.insert(number, copy);
        schema::copy_file(rel, to)
    }

    /// Returns the file that a relation gets in place of the origin's. 0 stands for none.
    pub fn assign(&mut self, relation: u32, number: u32) -> Result<File> {
        if number == 0 {
            return Ok(File::default());
        }
        let local = self.find(number)?;
        self.unused.remove(&number);
        if local.content_of != relation {
            self.replaced.insert(relation);
            if local.lacks_entries {
                self.incomplete.insert(relation);
            } else {
                self.incomplete.remove(&relation);
            }
        }
        Ok(local.file)
    }

    /// Keeps indexes that lack entries from being used. Must be called before rows of tables
    /// change.
    pub fn repair_indexes(&mut self) -> Result<()> {
        for index in std::mem::take(&mut self.incomplete) {
            if relation::persistence_and_kind(index)?.1 != b'i' {
                continue;
            }
            if rebuild::set_aside(index)?.is_some() {
                set_aside::leave_work();
            } else {
                rebuild::build_now(index, true)?;
                local::unpin(index)?;
            }
            transaction::next_command()?;
        }
        Ok(())
    }

    /// Called when all entries of the changeset are applied and visible.
    pub fn finish(&mut self) -> Result<()> {
        self.unused
            .values()
            .try_for_each(|file| schema::unlink_file(*file))?;
        // A function that swaps files leaves out an index that is not valid at the origin.
        for table in &self.replaced {
            let indexes = catalog::indexes(*table)?.into_iter();
            self.incomplete
                .extend(indexes.filter(|index| !self.replaced.contains(index)));
        }
        self.repair_indexes()?;
        self.sequences
            .iter()
            .try_for_each(|(oid, state)| restore(*oid, *state))
    }
}

fn is_unlogged_sequence(rel: Handle) -> bool {
    let form = relation::form(rel);
    (form.relkind as u8, form.relpersistence as u8) == (b'S', b'u')
}

/// Lets a sequence that is still unlogged go on from this member's last value, if the new limits
/// allow it.
fn restore(oid: u32, state: State) -> Result<()> {
    let Some(rel) = relation::open(oid, sys::AccessExclusiveLock as i32)? else {
        return Ok(());
    };
    let (rule, _) = sequence::rule(oid)?;
    if is_unlogged_sequence(rel) && state.called && (rule.min..=rule.max).contains(&state.last) {
        sequence::write(rel, None, sequence::Tuple::new(state, 0))?;
    }
    relation::close(rel, 0)
}
