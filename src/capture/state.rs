//! What capture remembers of a transaction beside its changeset. All of it ends with the
//! transaction. It is borrowed only while no PostgreSQL code runs.

use super::scans::OpenScan;
use pgr_core::changeset::schema::SchemaStep;
use pgr_core::ids::Gid;
use pgr_core::shmem::row_hashes::{GROUPS, Sums};
use pgr_core::shmem::stamps::SnapshotBounds;
use pgr_core::writeset::read_set::ReadSet;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::ManuallyDrop;

/// What the last message of the changeset says about frozen rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Said {
    /// The content of that message; also if there is none.
    Known(Option<u32>),
    /// A rollback may have removed it.
    Unknown,
}

/// How the transaction's snapshot was taken.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Snapshot {
    /// The transaction is not SERIALIZABLE, or predicate.c serves it.
    Other,
    /// The GID that the snapshot shows is known, and reads are recorded.
    Tracked,
    /// The snapshot is that of another transaction.
    Imported,
    /// The transaction is read-only. Its snapshot alone gives it a place in the order. It may still
    /// notify.
    ReadOnly,
}

/// What a SERIALIZABLE transaction must do about late writers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Duty {
    /// Nothing, because none can pass.
    None,
    /// It stamps and checks what it reads.
    Stamps,
    /// Nothing more: it is DEFERRABLE, and has stamped everything.
    Done,
}

pub(super) struct Transaction {
    pub snapshot: Snapshot,
    /// What it has read, if that is recorded.
    pub reads: Option<ReadSet>,
    /// Its scans that are not in `reads` yet.
    pub scans: Vec<OpenScan>,
    /// For each table in which a subtransaction has checked a foreign key, the highest such one.
    pub unread: BTreeMap<u32, u32>,
    /// Whether it has written a table whose keys can change with a type.
    pub has_unstable_keys: bool,
    /// The tables in which it has locked a row FOR KEY SHARE by its content. A session of this
    /// member can update such a row. The heap's lock then passes to a version with another key.
    pub follows_updates: BTreeSet<u32>,
    /// What is known of its snapshot. Before it has one, that of a snapshot at this moment.
    pub bounds: SnapshotBounds,
    /// What it must do about late writers.
    pub duty: Duty,
    /// The hashes of the rows that it has changed.
    pub sums: Sums,
    /// `None` until it has had a frozen row.
    pub frozen: Option<Said>,
    /// The number of its last command that has changed an object which only this member has.
    pub local_command: Option<u32>,
    /// Its last invalidation, and the size of the changeset with that.
    pub invalidation: Option<(SchemaStep<'static>, usize)>,
    /// Whether its changeset names this session as the sender of notifications.
    pub names_notifier: bool,
    /// Whether the trigger that runs now also fires if a helper commits the transaction in its
    /// session's place.
    pub is_redone: bool,
}

impl Transaction {
    const NEW: Transaction = Transaction {
        snapshot: Snapshot::Other,
        reads: None,
        scans: Vec::new(),
        unread: BTreeMap::new(),
        has_unstable_keys: false,
        follows_updates: BTreeSet::new(),
        bounds: SnapshotBounds {
            low: Gid::ZERO,
            high: Gid::ZERO,
            settled: 0,
        },
        duty: Duty::None,
        sums: [0; GROUPS],
        frozen: None,
        local_command: None,
        invalidation: None,
        names_notifier: false,
        is_redone: false,
    };
}

thread_local! {
    static TRANSACTION: ManuallyDrop<RefCell<Transaction>> =
        const { ManuallyDrop::new(RefCell::new(Transaction::NEW)) };
}

pub(super) fn with<T>(body: impl FnOnce(&mut Transaction) -> T) -> T {
    TRANSACTION.with(|transaction| body(&mut transaction.borrow_mut()))
}

pub(super) fn transaction_ended() {
    // A scan may have the last reference to a relation, whose memory PostgreSQL then frees.
    drop(with(|transaction| {
        std::mem::replace(transaction, Transaction::NEW)
    }));
}
