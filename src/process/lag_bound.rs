//! What `replication_max_lag` means in this group.

use crate::pg::{guc, shmem};
use std::time::Duration;

const USUAL: Duration = Duration::from_secs(1);
/// With local locks and without the setting, a group slows down only as earlier releases did.
const GENTLE: Duration = Duration::from_secs(2);
const GENTLE_PAUSE: Duration = Duration::from_millis(10);

fn firm() -> Option<Duration> {
    guc::max_lag().or(shmem::lock_state().is_on().then_some(USUAL))
}

/// The lag that origins try to stay below; `None` for any.
#[must_use]
pub fn bound() -> Option<Duration> {
    Some(firm().unwrap_or(GENTLE)).filter(|bound| !bound.is_zero())
}

/// The longest pause after a commit that has taken this time.
#[must_use]
pub fn longest_pause(commit: Duration) -> Duration {
    firm().unwrap_or(GENTLE_PAUSE.min(commit))
}
