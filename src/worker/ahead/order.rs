//! Whether a plan gives the same results if a node's rows are computed before the first one is
//! used.

use crate::pg::plan_rows::{Call, NodeFacts};
use crate::worker::repeatable::is_timeless;

/// `open` are the sequences of the node's columns that are computed only when a row is used.
pub(super) fn is_free(calls: &[Call], node: &NodeFacts, open: &[u32]) -> bool {
    let serials = || node.serials().iter().map(|serial| serial.sequence);
    let draws = calls.iter().filter(|call| call.symbol == "nextval_oid");
    // A trigger may use any sequence between two rows.
    let is_undisturbed = !node.may_have_triggers;
    let is_harmless = |call: &Call| match call.symbol.as_str() {
        "nextval_oid" => open.contains(&call.sequence) || is_undisturbed,
        "currval_oid" => {
            call.sequence != 0 && is_undisturbed && serials().all(|own| own != call.sequence)
        }
        symbol => is_timeless(symbol),
    };
    draws.count() == serials().count() && calls.iter().all(is_harmless)
}
