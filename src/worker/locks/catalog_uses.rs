//! Whether helpers may pass a transaction's strong locks on catalogs. `catalogs.rs` has the rule.

use crate::process::channel::slot;
use std::sync::atomic::Ordering::SeqCst;

/// What a transaction has taken strong locks on catalogs for.
#[derive(Clone, Copy)]
pub(super) struct Uses {
    /// Whether LOCK TABLE is running.
    pub in_statement: bool,
    by_statement: bool,
    /// The subtransaction that has taken the first lock for another reason.
    for_work: Option<u32>,
}

impl Uses {
    pub const NONE: Uses = Uses {
        in_statement: false,
        by_statement: false,
        for_work: None,
    };

    /// Notes a lock of LOCK TABLE.
    pub fn add_statement(&mut self) {
        self.by_statement = true;
        self.publish();
    }

    /// Notes a lock for another reason. Returns whether helpers may have passed earlier ones.
    pub fn add_work(&mut self, subtransaction: u32) -> bool {
        self.for_work.get_or_insert(subtransaction);
        self.publish();
        self.by_statement
    }

    fn publish(self) {
        let only_locks = self.by_statement && self.for_work.is_none();
        slot().only_locks_catalogs.store(only_locks.into(), SeqCst);
    }

    /// Called when a subtransaction was rolled back.
    pub fn subtransaction_aborted(&mut self, ended: u32) {
        self.in_statement = false;
        if self.for_work.take_if(|first| *first >= ended).is_some() {
            self.publish();
        }
    }
}
