//! The parameters of a group that are no settings.

use super::open_transactions::Bounds;
use crate::{bounds, limits};

/// Intervals and bounds. Those that decide the positions of checkpoints and digests must be equal
/// on all members. Only tests use other values than [`GroupParameters::default`].
#[derive(Clone, Copy, Debug)]
pub struct GroupParameters {
    /// Minimum number of delivered messages between two regular checkpoints.
    pub checkpoint_messages: u64,
    /// Delivered bytes after which this member takes an additional checkpoint.
    pub checkpoint_bytes: u64,
    /// Number of GIDs between two comparisons of the digests.
    pub digest_gids: u64,
    /// Maximum number of keys that the certifier keeps.
    pub keys_max: usize,
    /// Ticks without a majority after which writes are refused.
    pub quorum_ticks: u32,
    /// If this member sends nothing else, it reports new positions after this many ticks.
    pub status_ticks: u32,
    /// Maximum bytes of changesets that wait for a helper in memory. Others are read again from the
    /// log.
    pub queue_bytes: usize,
    /// While so many changesets wait for a helper, a member that catches up takes no deliveries.
    pub backlog_max: usize,
    /// Number of small changesets that a helper may have while it is busy with the first of them.
    pub small_max: usize,
    /// Bounds for transactions whose fragments are in the log.
    pub open: Bounds,
}

impl Default for GroupParameters {
    fn default() -> Self {
        GroupParameters {
            checkpoint_messages: bounds::CHECKPOINT_EVERY_MESSAGES.get() as u64,
            checkpoint_bytes: bounds::LOG_SEGMENT_BYTES.get() as u64,
            digest_gids: limits::DIGEST_EVERY_GIDS,
            keys_max: bounds::CERTIFIER_KEYS_MAX.get(),
            quorum_ticks: limits::QUORUM_LOST_TICKS,
            status_ticks: limits::STATUS_IDLE_TICKS,
            queue_bytes: bounds::APPLY_QUEUE_BYTES_MAX.get(),
            backlog_max: bounds::BACKLOG_MAX.get(),
            small_max: bounds::HELPER_SMALL_MAX.get(),
            open: Bounds {
                admit: limits::OPEN_ADMIT_BYTES,
                all: limits::OPEN_BYTES_MAX,
                silent: limits::OPEN_SILENT_BYTES,
                transactions: limits::OPEN_TRANSACTIONS_MAX,
            },
        }
    }
}
