//! Fires triggers for applied changes: those with ENABLE ALWAYS or ENABLE REPLICA.
//!
//! The rows are already decided, so the return value of a trigger is ignored. An error undoes only
//! what the trigger did. A trigger may change data that is local to this server, but nothing that
//! is replicated.

use super::applier::Applier;
use super::{current, visible};
use crate::capture::relation::described;
use crate::pg::guard::{Result, internal};
use crate::pg::relation::{self, Handle};
use crate::pg::trigger::{self, Event, Triggers, When};
use crate::pg::{elog, shmem, sys, transaction};
use crate::worker::abort_request;
use crate::worker::errors::serialization;
use pgr_core::ids::Gid;
use std::sync::atomic::Ordering;

impl Applier<'_> {
    /// Waits, before the first trigger fires, until all transactions with lower GIDs are visible.
    /// So triggers run in commit order, and see at least what they saw at the origin. No
    /// transaction with a lower GID can need the locks that they take. No search may be open during
    /// this call.
    pub(super) fn take_turn(&mut self) -> Result<()> {
        if self.in_order {
            return Ok(());
        }
        // A batch that is committed together has no turn for each changeset. This error makes the
        // helper apply them one by one.
        if current::are_several() {
            return Err(internal("triggers fire"));
        }
        // A transaction that is applied early has no place in the order. This error makes it roll
        // back.
        let cause = current::get().ok_or_else(|| internal("triggers without a transaction"))?;
        visible::wait_for(Gid(cause.gid.0 - 1), || Ok(()))?;
        if let Some(trigger) = shmem::applied().firing.turn(cause.gid) {
            let what = format!("trigger {trigger}");
            self.failed(
                trigger,
                &what,
                cause.relation,
                "it has ended the process that fired it",
            );
        }
        self.snapshot = transaction::renew_snapshot()?;
        self.in_order = true;
        self.show()
    }

    /// Fires the triggers of a table for one of its rows.
    pub(super) fn fire(&mut self, oid: u32, when: When, event: Event<'_>) -> Result<()> {
        let table = self.tables.get(oid)?;
        let handle = table.handle;
        let triggers = match table.triggers.take() {
            Some(triggers) => triggers,
            None => Triggers::open(handle)?,
        };
        let triggers = self.fire_all(handle, triggers, when, event)?;
        self.tables.get(oid)?.triggers = Some(triggers);
        Ok(())
    }

    /// Fires the TRUNCATE triggers of these relations.
    pub(super) fn fire_truncate(&mut self, relations: &[u32], when: When) -> Result<()> {
        for oid in relations {
            let Some(rel) = relation::open(*oid, 0)? else {
                return Err(internal(format!("relation {oid} does not exist here")));
            };
            if trigger::is_fired(rel, true) {
                let triggers = Triggers::open(rel)?;
                self.fire_all(rel, triggers, when, Event::Truncate)?
                    .close()?;
            }
            relation::close(rel, 0)?;
        }
        Ok(())
    }

    fn fire_all(
        &mut self,
        rel: Handle,
        mut triggers: Triggers,
        when: When,
        event: Event<'_>,
    ) -> Result<Triggers> {
        let cause = current::get().ok_or_else(|| internal("triggers without a transaction"))?;
        let replay = cause.origin == shmem::group().me();
        self.tables.sorted.insert()?;
        self.show()?;
        for n in triggers.fired(event, when, replay) {
            let (trigger, name) = triggers.name(n);
            let firing = &shmem::applied().firing;
            if firing.is_fatal(trigger) || self.overdue.contains(&trigger) {
                continue;
            }
            firing.begins(cause.gid, trigger);
            let failure = triggers.fire(n, event, when);
            firing.ends();
            let Some(error) = failure? else {
                continue;
            };
            // The trigger is not to blame: another transaction needs a lock that this one holds.
            if abort_request::is_made() {
                return Err(serialization());
            }
            if error.sqlstate() == "57014" {
                self.overdue.insert(trigger);
            }
            let what = format!("trigger \"{name}\"");
            self.failed(trigger, &what, relation::oid(rel), &error.to_string());
            triggers.close()?;
            triggers = Triggers::open(rel)?;
        }
        Ok(triggers)
    }

    fn failed(&mut self, trigger: u32, what: &str, table: u32, why: &str) {
        let counters = &shmem::sessions().counters;
        counters.trigger_errors.fetch_add(1, Ordering::Relaxed);
        // Log this once in a transaction. The trigger may fail for each of many rows.
        if let Some(cause) = current::get()
            && self.failed.insert(trigger)
        {
            let message = format!(
                "{what} of {} failed for transaction {} of member {}, and what it did is undone: {why}",
                described(table),
                cause.gid,
                cause.origin,
            );
            elog::log(sys::WARNING, &message);
        }
    }
}
