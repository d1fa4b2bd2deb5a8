//! What a fragment needs before it can be applied ahead of its transaction's turn.
//!
//! Locks are taken only if they are free, all of them or none. Somebody who waits for a strong lock
//! holds up everybody who comes later. Only a schema change waits, as it does at its origin.

use super::changeset::damaged;
use crate::capture::message::{FROZEN, MAINTENANCE, is_reserved};
use crate::capture::relation::{is_catalog, is_truncated};
use crate::capture::subscription;
use crate::pg::guard::Result;
use crate::pg::locks::{self, Tentative};
use crate::pg::{relation, sys, trigger};
use pgr_core::changeset::entry::{Entries, Entry};
use pgr_core::changeset::schema::SchemaStep;

const EXCLUSIVE: i32 = sys::AccessExclusiveLock as i32;

/// Result of locking relations for a transaction that has no place in the order yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StreamLock {
    /// All relations are locked.
    Locked,
    /// Another transaction uses one of them. No new lock is held.
    Busy,
    /// The fragment can only be applied at the transaction's turn.
    AtTurn,
}

/// What a fragment needs.
#[derive(Debug, Default)]
pub(super) struct Needs {
    /// Relations that it locks, with the modes.
    locks: Vec<(u32, i32)>,
    /// Relations that it truncates. These are in `locks`, too.
    truncated: Vec<u32>,
    /// It has a part of a schema change.
    pub changes_schema: bool,
    /// It changes sequences. That waits for the turn.
    pub changes_sequences: bool,
    /// It has effects that a rollback would not undo.
    has_lasting_effects: bool,
}

impl Needs {
    pub fn of(entries: Entries<'_>) -> Result<Needs> {
        let mut needs = Needs::default();
        for entry in entries {
            match entry.map_err(|e| damaged(&e))? {
                Entry::Truncate(relations, _) => needs.truncated.extend(relations.map(|oid| oid.0)),
                Entry::Schema(step) => needs.add_step(step),
                Entry::Relation { oid, .. } if is_catalog(oid.0) => {
                    needs.changes_schema = true;
                    needs.has_lasting_effects |= subscription::is_catalog(oid.0);
                }
                Entry::Message { prefix, .. } => {
                    needs.has_lasting_effects |=
                        is_reserved(prefix) && ![FROZEN, MAINTENANCE].contains(&prefix);
                }
                Entry::Sequence { .. } => needs.changes_sequences = true,
                _ => {}
            }
        }
        let truncated = needs.truncated.iter().map(|oid| (*oid, EXCLUSIVE));
        needs.locks.extend(truncated);
        Ok(needs)
    }

    fn add_step(&mut self, step: SchemaStep<'_>) {
        self.changes_schema = true;
        match step {
            SchemaStep::Lock {
                class,
                object,
                mode,
            } if class.0 == sys::RelationRelationId => self.locks.push((object.0, mode.into())),
            SchemaStep::Answer { .. }
            | SchemaStep::IndexWanted { .. }
            | SchemaStep::FindLibrary { .. }
            | SchemaStep::AskRows { .. }
            | SchemaStep::HasRows { .. }
            | SchemaStep::Replorigin { .. } => self.has_lasting_effects = true,
            _ => {}
        }
    }

    /// Locks the relations. `in_schema_change` says that the transaction may have created them, or
    /// changed their definition.
    pub fn lock(&self, in_schema_change: bool) -> Result<StreamLock> {
        if self.has_lasting_effects {
            return Ok(StreamLock::AtTurn);
        }
        let mut locked = Tentative::default();
        let mut outcome = self.lock_all(&mut locked)?;
        if outcome == StreamLock::Locked && !in_schema_change {
            outcome = self.lock_truncated(&mut locked)?;
        }
        if outcome != StreamLock::Locked {
            locked.give_back()?;
        }
        Ok(outcome)
    }

    fn lock_all(&self, locked: &mut Tentative) -> Result<StreamLock> {
        // First check that all relations are free. A standby of this member learns of each ACCESS
        // EXCLUSIVE lock that is taken, but not of its early release.
        for (oid, mode) in &self.locks {
            if !locks::is_free(*oid, *mode)? {
                return Ok(StreamLock::Busy);
            }
        }
        for (oid, mode) in &self.locks {
            if !locked.add(*oid, *mode)? {
                return Ok(StreamLock::Busy);
            }
        }
        Ok(StreamLock::Locked)
    }

    /// Locks the TOAST tables of truncated relations, which maintenance can use alone. Triggers
    /// fire at the transaction's turn.
    fn lock_truncated(&self, locked: &mut Tentative) -> Result<StreamLock> {
        for oid in &self.truncated {
            let Some(rel) = relation::open(*oid, 0)?.filter(|rel| is_truncated(*rel)) else {
                return Ok(StreamLock::AtTurn);
            };
            let (fires, toast) = (
                trigger::is_fired(rel, true),
                relation::form(rel).reltoastrelid,
            );
            relation::close(rel, 0)?;
            if fires {
                return Ok(StreamLock::AtTurn);
            }
            if toast != 0 && !locked.add(toast, EXCLUSIVE)? {
                return Ok(StreamLock::Busy);
            }
        }
        Ok(StreamLock::Locked)
    }

    /// Waits for the relations. `begin` is called with each before that.
    pub fn await_locks(&self, begin: impl Fn(u32)) -> Result<()> {
        for (oid, mode) in &self.locks {
            begin(*oid);
            relation::lock(*oid, *mode)?;
        }
        Ok(())
    }
}
