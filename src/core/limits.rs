//! All limits of the system. Assertions check their relations at compile time.
//!
//! Those that `bounds.rs` lists are used through that module, except for the sizes of arrays and
//! the checks of decoders.

use std::time::Duration;

/// Maximum number of members in a group.
pub const MEMBERS_MAX: usize = 64;
/// Answers of members that are kept: so many about indexes, and as many others.
pub const ANSWERS_KEPT: usize = 1024;
/// A new index is built in the order of commits if its table has at most this many pages. Larger
/// ones are built in the background.
pub const INDEX_BUILD_PAGES_MAX: usize = 8192;
/// Before an index of a larger table is built, other members get what came before. They build it at
/// the same time.
pub const INDEX_AHEAD_PAGES: usize = 128;
/// Maximum size of a changeset with its header. A transaction with a larger one fails at its origin
/// with 54000.
pub const CHANGESET_BYTES_MAX: usize = 64 << 20;
/// Maximum number of keys in a changeset. Transactions stay far below it (see [`KEYS_EXACT_MAX`]).
pub const CHANGESET_KEYS_MAX: usize = 2 << 20;
/// Maximum size of a record in the group log, and so of a batch of messages.
pub const LOG_RECORD_BYTES_MAX: usize = CHANGESET_BYTES_MAX + (1 << 20);
/// Maximum size of a frame between members.
pub const FRAME_BYTES_MAX: usize = LOG_RECORD_BYTES_MAX + (1 << 20);
/// Size of a preallocated segment of the group log. A larger record gets a segment of its own size.
pub const LOG_SEGMENT_BYTES: usize = 16 << 20;
/// Payload bytes in one log entry. The leader puts further messages into the next entry.
pub const BATCH_BYTES_MAX: usize = 1 << 20;
/// Maximum number of messages in a log entry.
pub const BATCH_MESSAGES_MAX: usize = 512;
/// Bytes of entries in a fragment, unless a single row has more.
pub const FRAGMENT_BYTES: usize = 1 << 20;
/// Bytes of entries after which entries can be cut into fragments. The cut is after the row that
/// exceeds this size.
pub const FRAGMENT_PART_BYTES: usize = 16 << 10;
/// Nothing of a changeset up to this size is sent ahead of COMMIT, unless an index must be built.
pub const SMALL_CHANGESET_BYTES: usize = 64 << 10;
/// Minimum size of entries for compression, in a changeset or a fragment.
pub const COMPRESSED_FROM_BYTES: usize = 2 << 10;
/// A transaction with more entries or more of their bytes sends them ahead.
/// At its turn it would hold up all others for more than a few tenths of a second.
pub const AT_TURN_ENTRIES_MAX: usize = 16 << 10;
/// See [`AT_TURN_ENTRIES_MAX`]. A batch of COPY is one entry.
pub const AT_TURN_BYTES_MAX: usize = 2 << 20;
/// Maximum number of a transaction's fragments that are not ordered yet.
pub const FRAGMENTS_AHEAD: usize = 4;
/// Ordered fragments that stay in memory for a helper that applies them before their changeset
/// arrives. Older ones are read from the group log.
pub const STREAM_KEPT_MAX: usize = 8;
/// A large transaction waits this many ticks for a member that applies it early and sends no
/// report.
pub const PACE_TICKS: u32 = 50;
/// A member that applies a large transaction early reports at least once in this many ticks. Its
/// helper may be building an index.
pub const STREAM_REPORT_TICKS: u32 = 10;
const _: () = assert!(STREAM_REPORT_TICKS < PACE_TICKS);
/// Above this number of keys, a transaction drops duplicates. If that is not enough, keys of whole
/// relations replace the others.
pub const KEYS_EXACT_MAX: usize = 64 << 10;
/// Maximum number of transactions in a group whose fragments wait for their changesets. This bound
/// and the next two hold only in a log without the rules of 0.6.0.
pub const OPEN_TRANSACTIONS_MAX: usize = 256;
/// If more bytes were ordered since the last checkpoint, no new transaction may send fragments
/// while others are open.
pub const OPEN_ADMIT_BYTES: u64 = 16 << 30;
/// If more bytes were ordered since the last checkpoint, all open transactions fail.
pub const OPEN_BYTES_MAX: u64 = 64 << 30;
/// If more bytes were ordered since a member's last message, its open transactions fail.
pub const OPEN_SILENT_BYTES: u64 = 4 << 30;
/// Disk space of the group log that must stay free when fragments are written.
pub const LOG_RESERVE_BYTES: u64 = 256 << 20;
/// Without `replication_log_keep_size`, at least so much of the log is kept for an absent member.
pub const LOG_KEEP_BYTES: usize = 1 << 30;
/// So many of the newest segments are read at a start. Of older ones, only summaries are.
pub const LOG_SEGMENTS_READ: usize = 64;
/// A member that catches up takes no deliveries while so many changesets wait for a helper.
pub const BACKLOG_MAX: usize = 256 << 10;
/// How long a server with an invitation can ask for the group's secret, in seconds.
pub const INVITATION_SECONDS: u32 = 3 * 86_400;
/// Maximum number of connections that have not authenticated yet.
pub const HALF_OPEN_MAX: usize = 16;
/// Maximum size of unsent bytes on a connection. It has room for the largest message of the engine,
/// and for all entries that the engine sends before an answer. A connection that exceeds it is
/// closed.
pub const SEND_QUEUE_BYTES_MAX: usize = FRAME_WHOLE_BYTES_MAX + (256 << 20);
/// Maximum number of ticks for opening and authenticating a connection.
pub const HANDSHAKE_TICKS: u32 = 30;
/// A connection without other traffic gets a keep-alive message after this many ticks.
pub const KEEPALIVE_TICKS: u32 = 10;
/// A connection is closed after this many ticks without a message from the other side.
pub const SILENCE_TICKS: u32 = 50;
const _: () = assert!(KEEPALIVE_TICKS * 3 < SILENCE_TICKS);
/// Smaller messages and entries are copied on their way to other members. A reference to them would
/// take more time.
pub const SHARED_FROM_BYTES: usize = 2 << 10;
/// Size of a block of the imessage pool.
pub const POOL_BLOCK_BYTES: usize = 8 << 10;
/// Maximum number of keys that the certifier retains. Above it the oldest go into its
/// summary, which has at most as many entries.
pub const CERTIFIER_KEYS_MAX: usize = 4 << 20;
/// Maximum number of keys of all prepared transactions, which every checkpoint has.
pub const PINNED_KEYS_MAX: usize = 4 << 20;
/// Maximum number of read keys of a SERIALIZABLE transaction. Above it, keys of whole relations
/// replace the others.
pub const READ_KEYS_MAX: usize = 16 << 10;
/// Maximum number of keys for a single search of a SERIALIZABLE transaction.
pub const READ_POINTS_MAX: usize = 256;
/// With more keys than this, a changeset no longer names new index entries for SERIALIZABLE
/// searches.
pub const ENTRY_KEYS_MAX: usize = 8 << 10;
/// Cells for the stamps of keys, of 64 bytes each.
pub const STAMP_KEY_CELLS: usize = 128 << 10;
/// Cells for the stamps of relations. The number is a prime, because OIDs come in regular steps.
pub const STAMP_RELATION_CELLS: usize = 65521;
/// Keys of late writers that a member remembers. Of older ones it knows only the relations.
pub const LATE_KEYS_MAX: usize = 256 << 10;
/// Tables whose last change of keys is known. Searches that are older than these count as whole.
pub const RESHAPES_MAX: usize = 4096;
/// A late writer fails if the question about it stays open for so long.
pub const QUESTION_TICKS: u32 = 100;
/// Exported snapshots that the members can share at a time. Each takes a process on every member.
pub const EXPORTS_MAX: usize = 16;
/// Templates that a member copies at a time, each in a process, ahead of their CREATE DATABASE.
pub const TEMPLATE_COPIES_MAX: usize = 8;
/// After this many lost transactions in a row, an optimistic session waits for its locks.
pub const LOSSES_BEFORE_WAITING: u32 = 8;
/// Most row locks that travel with a changeset. The leader decides about them in one step.
pub const ENCLOSED_LOCKS_MAX: usize = 1024;
/// Ticks for which a leader must have met no member of the previous release, before it upgrades a
/// group whose mode keeps its own members closed.
pub const UPGRADE_TICKS: u32 = 50;
/// Minimum number of delivered messages between two checkpoints of the certification state.
pub const CHECKPOINT_EVERY_MESSAGES: usize = 10_000;
/// Maximum number of a member's own messages that are not delivered. Further ones wait.
pub const IN_FLIGHT_MAX: usize = 4096;
/// Size of the table of waiters for the commit order. If more certified transactions are in flight
/// on a server, some of them must poll.
pub const COMMIT_TURNS: usize = 4096;
/// Maximum length of a group's name, as for a PostgreSQL identifier.
pub const GROUP_NAME_BYTES_MAX: usize = 63;
/// Highest number of a helper: the maximum values of `replication_helpers` and
/// `replication_max_helpers`, and the helper that is kept for the next GID of further databases.
pub const HELPERS_MAX: usize = 64 + 256 + 1;

/// Ticks after which an idle helper of a further database ends: 10 s.
pub const HELPER_IDLE_TICKS: u64 = 100;
/// Most copies that a member gives at a time. More servers ask another member, or try again.
pub const COPIES_MAX: usize = 4;

/// Replicated databases beside the first one.
pub const DATABASES_MAX: usize = 10_000;

/// Row locks of a prepared transaction that take an entry of PostgreSQL's lock table, which has 64
/// for a transaction by default. Sessions learn of further ones from the coordinator.
pub const PREPARED_ROW_LOCKS_MAX: usize = 48;

/// How long the keys of a transaction stay pinned while it commits on foreign servers.
pub const FOREIGN_COMMIT_TICKS: u32 = 300;
/// How long a commit on foreign servers keeps its keys pinned, in µs of the time of day. This is
/// for changesets without `FLAG_STRICT`.
pub const FOREIGN_COMMIT_MICROS: i64 = 30_000_000;
/// Size of the key in the file of the group secret.
pub const SECRET_BYTES: usize = 32;
/// Number of GIDs between two comparisons of the members' verdict digests.
pub const DIGEST_EVERY_GIDS: u64 = 1024;
/// Number of remembered digests, for members that report late.
pub const DIGEST_POINTS_MAX: usize = 64;
/// Number of delivered messages after the first difference between two digests. Then it is decided
/// which one is right.
pub const DIGEST_DECIDE_MESSAGES: u64 = 256;
/// Commits that write are refused after this many ticks without a quorum. It is longer than the
/// election timeouts of the engine.
pub const QUORUM_LOST_TICKS: u32 = 30;
/// If its positions have changed, an idle member reports them in a message of their own after this
/// many ticks.
pub const STATUS_IDLE_TICKS: u32 = 5;
/// Bytes of changesets in memory that wait for a helper. Others are read from the group log later.
pub const APPLY_QUEUE_BYTES_MAX: usize = 256 << 20;
/// Number of attempts to apply a changeset before the member fails. The pause between two attempts
/// is one tick at first, and then doubles.
pub const HELPER_ATTEMPTS_MAX: u32 = 8;
/// Number of times that the pause between attempts doubles.
pub const PAUSE_DOUBLINGS: u32 = HELPER_ATTEMPTS_MAX - 2;

/// Maximum number of changesets that a helper gets at once, if more wait than there are helpers.
pub const HELPER_RUN_MAX: usize = 512;

/// Maximum number of small changesets that a helper has while it is busy with the first of them.
pub const HELPER_SMALL_MAX: usize = 12;
const _: () = assert!(HELPER_SMALL_MAX <= HELPER_RUN_MAX);

/// A helper gets no further changesets at once after this many bytes, as they were sent. The
/// smallest pool has room for twice as many.
pub const HELPER_RUN_BYTES: usize = 512 << 10;
/// A helper's batch takes no more changesets once their entries have so many bytes. They are all
/// decompressed at once.
pub const APPLY_BATCH_BYTES: usize = 4 << 20;
/// A batch takes at most so many changesets that depend on others in it. Each may add a version of
/// the same row, which all later ones must pass, because none is pruned before the commit.
pub const APPLY_BATCH_DEPENDENT_MAX: usize = 32;
/// Most rows that a helper writes to the heap and the indexes together.
pub const APPLY_ROWS_TOGETHER: usize = 512;
/// Most tables that a helper keeps open from one transaction to the next.
pub const APPLY_TABLES_KEPT: usize = 512;
/// With so many bytes of sorted index entries, a helper inserts all of them.
pub const APPLY_SORTED_BYTES_MAX: usize = 4 << 20;
/// It also does so once entries wait for so many indexes.
pub const APPLY_SORTED_INDEXES_MAX: usize = 256;
/// The comparison of rows reads a table with more pages in pieces.
pub const COMPARED_WHOLE_PAGES_MAX: usize = 2048;
/// Rows of the first piece. The time that it takes decides on the next one.
pub const COMPARED_FIRST_ROWS: usize = 10_000;
/// Maximum size of a checkpoint of the certification state. It may exceed that of a batch of
/// messages.
pub const CHECKPOINT_BYTES_MAX: usize = 512 << 20;
/// Maximum length of an address `host:port`.
pub const ADDRESS_BYTES_MAX: usize = 255;
/// Maximum size of a member's setting in a hot swap, and of a reason against it.
pub const SWAP_TEXT_BYTES_MAX: usize = 1024;
/// Ticks that members have to try the settings of a hot swap, and then again to move.
pub const SWAP_TICKS: u32 = 300;
/// Maximum size of a part of a frame. Longer messages of the engine are sent in parts.
pub const FRAME_PART_BYTES: usize = 1 << 20;
/// Maximum size of a message of the engine, which may consist of several parts.
pub const FRAME_WHOLE_BYTES_MAX: usize = CHECKPOINT_BYTES_MAX + LOG_RECORD_BYTES_MAX;
/// Maximum number of proposed entries that are not committed. While there are as many, the leader
/// collects messages for the next entry.
pub const PIPELINE_ENTRIES_MAX: usize = 64;
/// Maximum bytes of proposed entries that are not committed. The last entry may exceed it.
pub const PIPELINE_BYTES_MAX: usize = 16 << 20;
/// Maximum payload of a member's own messages that are not delivered.
pub const OUTBOX_BYTES_MAX: usize = 2 * CHANGESET_BYTES_MAX;
/// Maximum payload of messages that the leader has not proposed yet.
pub const PROPOSALS_BYTES_MAX: usize = 4 * CHANGESET_BYTES_MAX;
/// Bytes of stored log entries that stay in memory for members that lag, this one included.
pub const LOG_CACHE_BYTES_MAX: usize = 64 << 20;
/// Bytes of log entries that stay in memory while this member knows of no member that lags. It may
/// become the leader.
pub const LOG_CACHE_BYTES_MIN: usize = 2 << 20;
/// While checkpoints of more bytes wait for the disk, a follower delivers nothing.
pub const UNWRITTEN_CHECKPOINT_BYTES_MAX: usize = 64 << 20;
/// With so many outputs of the engine, further ones wait until these are handled. So a backlog is
/// worked off within the processor's cache.
pub const ENGINE_OUTPUTS_MAX: usize = 256;
/// Entries of a segment that are returned at once. The caller drops them at each append, and asks
/// again.
pub const READ_RUN_ENTRIES_MAX: usize = 4096;
/// Segments that stay in memory. Members that catch up at different places ask in turns, and each
/// message to one of them would otherwise cost a whole segment.
pub const READ_SEGMENTS_KEPT: usize = 4;
/// A follower starts an election after this many ticks of silence, or up to twice as many, at
/// random.
pub const ELECTION_TICKS: usize = 10;
/// Number of ticks between two heartbeats of the leader.
pub const HEARTBEAT_TICKS: usize = 2;
/// A learner that lacks no more entries than this has caught up.
pub const IN_STEP_ENTRIES_MAX: u64 = 64;
/// Maximum number of relations whose locks have a home of their own.
pub const LOCK_HOMES_MAX: usize = 1024;
/// The lock manager takes or frees so many locks of one member in a turn of the coordinator.
pub const LOCKS_IN_SLICE: usize = 4096;
/// A frame of the lock manager takes no further message once it has so many locks.
pub const LOCKS_IN_FRAME: usize = 16 << 10;
/// Maximum number of locks, and of values of one sequence, that a session asks for ahead at once.
pub const PREFETCH_MAX: usize = 4096;
/// In the search for deadlocks, a waiter has edges to so many of those ahead of it. They have edges
/// to the others.
pub const QUEUE_EDGES_MAX: usize = 8;
/// Maximum number of tables and sequences that a member lends at a time, and of each kind that it
/// borrows.
pub const LOANS_MAX: usize = 256;
/// A loan lists at most so many keys that other members hold or await. Filters stand for more.
pub const LISTED_KEYS_MAX: usize = 16 << 10;
/// The filters of a member's loans have at most so many words of 64 bits.
pub const FILTER_WORDS_MAX: usize = 512 << 10;
/// A member keeps the unused values of at least so many sequences, and of one for so many bytes of
/// `replication_lock_buffers`.
pub const SEQUENCE_STOCKS_MIN: usize = 4096;
/// See [`SEQUENCE_STOCKS_MIN`].
pub const LOCK_BYTES_PER_STOCK: usize = 1024;
/// A member relies on its read lease, and hands out values of sequences, for so long after it has
/// asked for a read barrier.
pub const READ_LEASE: Duration = Duration::from_millis(400);
/// A member's sessions keep advisory locks for so long after it has asked for a read barrier.
pub const ADVISORY_LEASE: Duration = Duration::from_secs(5);
/// Those on the home of advisory locks keep them for so long.
pub const HOME_ADVISORY_LEASE: Duration = Duration::from_millis(2400);
/// Jobs that a member does for sessions of others at the same time. Further ones wait.
pub const MAINTENANCE_WORKERS_MAX: usize = 16;
/// A session with advisory locks looks so often whether it still has them.
pub const ADVISORY_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// A member loses its read lease if a commit has waited so many ticks for it.
pub const REVOKE_TICKS: u32 = 3;
/// NOWAIT takes the locks of a member for held after so many ticks of its silence.
pub const NOWAIT_SILENCE_TICKS: u32 = 20;
/// SKIP LOCKED does so sooner, because a whole queue waits meanwhile.
pub const SKIP_SILENCE_TICKS: u32 = 5;
/// LOCK NOWAIT keeps out other sessions for so long at a time, while it waits for ending holders.
pub const NOWAIT_HOLD_TIME: Duration = Duration::from_millis(100);
/// NOWAIT waits so long for an ending holder, whose member then counts as silent, and so long for
/// its own member to show the last holder's commit.
pub const NOWAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// SKIP LOCKED waits so long for ending holders. NOWAIT waits at least so long, whatever
/// `lock_timeout` is.
pub const NOWAIT_TIMEOUT_MIN: Duration = Duration::from_secs(2);
/// A member loses its locks after so many ticks of silence.
pub const EXPEL_TICKS: u32 = 30;
/// A member whose connection is gone loses its locks after so many ticks of silence.
pub const EXPEL_DOWN_TICKS: u32 = 10;
/// A relation gets a new home at most once in so many ticks.
pub const MOVE_TICKS: u64 = 20;
/// A home keeps a value for so many ticks for a session that has got its id, and is going to ask.
pub const DRAW_TICKS: u32 = 5;
/// A question about the sessions of all members waits so many ticks for answers, unless it needs
/// them all.
pub const SURVEY_TICKS: u32 = 10;
/// Without a majority, an administrator's question waits only for one whole tick.
pub const MINORITY_SURVEY_TICKS: u32 = 2;

/// The time for which a member waits until a lease of another one is over. Their clocks may differ
/// by a tenth, and the rest of the margin lets a session end.
#[must_use]
pub const fn outlasting(lease: Duration) -> Duration {
    Duration::from_millis(lease.as_millis() as u64 * 6 / 5)
}

const _: () = assert!(CHANGESET_BYTES_MAX < LOG_RECORD_BYTES_MAX);
const _: () = assert!(LOG_RECORD_BYTES_MAX < FRAME_BYTES_MAX);
const _: () = assert!(FRAME_BYTES_MAX < u32::MAX as usize);
const _: () = assert!(BATCH_BYTES_MAX <= LOG_RECORD_BYTES_MAX);
const _: () = assert!(COMMIT_TURNS.is_power_of_two() && COMMIT_TURNS > HELPERS_MAX);
const _: () = assert!(POOL_BLOCK_BYTES.is_power_of_two());
const _: () = assert!(APPLY_QUEUE_BYTES_MAX > CHANGESET_BYTES_MAX);
const _: () = assert!(FRAME_PART_BYTES < FRAME_BYTES_MAX);
const _: () = assert!(FRAME_WHOLE_BYTES_MAX < u32::MAX as usize);
const _: () = assert!(HEARTBEAT_TICKS * 3 < ELECTION_TICKS);
const _: () = assert!(OUTBOX_BYTES_MAX >= CHANGESET_BYTES_MAX);
// There must be room for other keys beside the largest writeset.
const _: () = assert!(CHANGESET_KEYS_MAX < CERTIFIER_KEYS_MAX);
const _: () = assert!(KEYS_EXACT_MAX + READ_KEYS_MAX < CHANGESET_KEYS_MAX);
const _: () = assert!(FRAGMENT_PART_BYTES < FRAGMENT_BYTES && FRAGMENT_BYTES < CHANGESET_BYTES_MAX);
const _: () = assert!(OPEN_SILENT_BYTES < OPEN_ADMIT_BYTES && OPEN_ADMIT_BYTES < OPEN_BYTES_MAX);

/// Logical slots that all members have.
pub const FAILOVER_SLOTS_MAX: usize = 512;
/// LSNs that a member remembers for failover slots, after sessions have read them.
pub const LSN_READINGS_KEPT: usize = 1024;

/// A text in the row of `pg_stat_activity` that other members get, such as the query.
pub const ACTIVITY_TEXT_BYTES_MAX: usize = 4096;
