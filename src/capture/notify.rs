//! NOTIFY: listeners on other members are notified too.

use super::transaction;
use crate::pg::guard::Result;
use std::ffi::CStr;

/// Captures one notification when the transaction is about to commit. By then the list is final: it
/// has no duplicates, and nothing that was rolled back.
pub fn notify(channel: &CStr, payload: &CStr) -> Result<()> {
    transaction::enter()?;
    transaction::notification(channel, payload)
}
