//! What capture forgets at the end of a transaction, and at the rollback of a subtransaction.

use super::{frozen, hashing, schema, scope, serializable, state, transaction, unlogged};
use crate::pg::heap;

/// Called when a transaction has ended at all levels.
pub fn transaction_ended() {
    transaction::discard();
    schema::transaction_ended();
    serializable::transaction_ended();
    unlogged::forget(0);
    hashing::transaction_ended();
    heap::forget_row_locks();
    state::transaction_ended();
}

/// Called when a subtransaction was rolled back.
pub fn subtransaction_aborted(ended: u32) {
    transaction::subtransaction_aborted(ended);
    schema::subtransaction_aborted();
    frozen::subtransaction_aborted();
    scope::subtransaction_aborted(ended);
    unlogged::forget(ended);
    serializable::subtransaction_aborted(ended);
}
