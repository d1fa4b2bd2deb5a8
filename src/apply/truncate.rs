//! Applies TRUNCATE.

use super::applier::Applier;
use crate::capture::relation::is_truncated;
use crate::pg::guard::{Result, internal};
use crate::pg::relation::{self, Handle};
use crate::pg::trigger::{self, When};
use crate::pg::{heap, sys};
use pgr_core::changeset::entry::TruncateOptions;

impl Applier<'_> {
    /// Truncates relations together.
    pub fn truncate(&mut self, relations: &[u32], options: TruncateOptions) -> Result<()> {
        // The changeset may have changed their rows in pg_class.
        self.show_written()?;
        self.tables.replace_files()?;
        let mut has_triggers = false;
        for oid in relations {
            let fires = |rel| trigger::is_fired(rel, true);
            has_triggers |= with_open(*oid, fires)?;
        }
        if has_triggers {
            self.take_turn()?;
            self.fire_truncate(relations, When::Before)?;
        }
        heap::truncate(relations, options)?;
        self.schema.truncated.extend(relations);
        self.catch_up()?;
        if has_triggers {
            self.fire_truncate(relations, When::After)?;
        }
        Ok(())
    }
}

/// Opens a relation that must be replicated, and calls `look` with it. It stays locked.
fn with_open<T>(oid: u32, look: impl FnOnce(Handle) -> T) -> Result<T> {
    let rel = relation::open(oid, sys::AccessExclusiveLock as i32)?
        .ok_or_else(|| internal(format!("relation {oid} does not exist here")))?;
    if !is_truncated(rel) {
        return Err(internal(format!("relation {oid} is not replicated")));
    }
    let found = look(rel);
    relation::close(rel, 0)?;
    Ok(found)
}
