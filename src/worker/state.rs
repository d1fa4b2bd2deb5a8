//! What a worker remembers, by how long it lasts. `locks/session.rs` has the same for its locks.
//!
//! The values are borrowed only while no PostgreSQL code runs. They are never dropped, because the
//! callbacks at the exit of the process still need them.

use pgr_core::ids::Gid;
use pgr_core::locks::directory::Claim;
use pgr_core::shmem::trips::Purpose;
use pgr_core::xact_log::id::Number;
use pgr_core::xact_log::orphans::Hold;
use std::cell::RefCell;
use std::mem::ManuallyDrop;
use std::time::Instant;

/// What lasts as long as the session.
pub(super) struct Session {
    /// GID of its last transaction that passed certification.
    pub last_gid: Gid,
    /// Id of the group that assigned `last_gid`. A session can outlast a group, and the next group
    /// begins with GID 1.
    pub last_group: u64,
    /// Text of `replication_last_gid`, as a C string.
    pub last_gid_text: Vec<u8>,
    /// The number of its last transaction that had opened one, and was rolled back before it sent a
    /// changeset.
    pub rolled_back: Option<Number>,
    /// The number of its transactions that have lost since the last one that has committed changes.
    pub losses: u32,
    /// The count of news when it has last waited for the group.
    pub fresh_at: u64,
    /// Its last question for what the group has acknowledged.
    pub answered: Option<Answered>,
    /// Whether it was told that it may read old data, and has read nothing fresh since.
    pub is_warned: bool,
    /// Whether it was told that samples differ between members.
    pub knows_of_samples: bool,
    /// The number of its waits for barriers.
    pub waits: u64,
    /// The start of the last statement that has waited for the newest state of sequences.
    pub caught_up_in: i64,
    /// The purpose of its last round trip.
    pub last_trip: Option<Purpose>,
    /// How it has last lost a transaction while it was idle.
    pub loss: Loss,
}

/// A read barrier that was reached.
#[derive(Clone, Copy)]
pub(super) struct Answered {
    pub gid: Gid,
    /// The count of news from outside before the question.
    pub news: u64,
    pub at: Instant,
}

/// What the client is told of a transaction that was aborted while it was idle.
pub(super) struct Loss {
    /// DETAIL of the error for the next command or message.
    pub detail: String,
    /// Whether the transaction has kept too much of the group log, and had no conflict.
    pub is_for_log: bool,
    /// Whether an empty block can stand in for it.
    pub is_replaceable: bool,
}

/// What ends with a transaction.
pub(super) struct Transaction {
    /// The number that it has opened or asked for. Other processes read a copy of this in the
    /// process's slot in shared memory.
    pub number: Hold,
    /// The fencing token of its member at its first write; 0 before that.
    pub writes_under: u64,
    /// Whether the group may commit it, whatever this process does.
    pub is_sent: bool,
    /// Whether the group has ordered the commit that closes its number.
    pub is_decided: bool,
    /// Its local id, if it must abort.
    pub doomed: u32,
    /// Whether it has waited for its fragments before it took strong locks.
    pub has_settled: bool,
    /// Its XID, if the group may have pinned its keys.
    pub pinning: Option<u64>,
    /// Once they are pinned, what the changeset is to say about its locks.
    pub pinned: Option<Option<Claim>>,
    /// The permanent sequences to which it has given new storage.
    pub restarted: Vec<u32>,
}

impl Transaction {
    const NEW: Transaction = Transaction {
        number: Hold::Nothing,
        writes_under: 0,
        is_sent: false,
        is_decided: false,
        doomed: 0,
        has_settled: false,
        pinning: None,
        pinned: None,
        restarted: Vec::new(),
    };
}

/// What outlasts a transaction until its client gets the answer. Whoever does that work takes it.
pub(super) struct Completion {
    /// GID of the transaction, if the session is preparing it at its turn.
    pub preparing: Option<Gid>,
    /// Its GID if a helper commits it, and whether it had effects on the session, which the
    /// helper's commit lacks.
    pub replaced: (Gid, bool),
    /// Its GID, if statements on all members must see that.
    pub unacknowledged: Gid,
    /// Its GID, if that must become visible on all members.
    pub awaited: Gid,
    /// Whether this member has failed to show it in time.
    pub is_unshown: bool,
    /// Whether the session must pause.
    pub pauses: bool,
}

/// What ends with a message of the client.
pub(super) struct Message {
    /// Whether the transaction block is an empty one that stands in for a lost one.
    pub stands_in: bool,
    /// Since when an abort waits for the end of the message.
    pub delayed_since: Option<Instant>,
}

struct State {
    session: Session,
    transaction: Transaction,
    completion: Completion,
    message: Message,
}

impl State {
    const NEW: State = State {
        session: Session {
            last_gid: Gid::ZERO,
            last_group: 0,
            last_gid_text: Vec::new(),
            rolled_back: None,
            losses: 0,
            fresh_at: 0,
            answered: None,
            is_warned: false,
            knows_of_samples: false,
            waits: 0,
            caught_up_in: -1,
            last_trip: None,
            loss: Loss {
                detail: String::new(),
                is_for_log: false,
                is_replaceable: false,
            },
        },
        transaction: Transaction::NEW,
        completion: Completion {
            preparing: None,
            replaced: (Gid::ZERO, false),
            unacknowledged: Gid::ZERO,
            awaited: Gid::ZERO,
            is_unshown: false,
            pauses: false,
        },
        message: Message {
            stands_in: false,
            delayed_since: None,
        },
    };
}

thread_local! {
    static STATE: ManuallyDrop<RefCell<State>> =
        const { ManuallyDrop::new(RefCell::new(State::NEW)) };
}

pub(super) fn session<T>(body: impl FnOnce(&mut Session) -> T) -> T {
    STATE.with(|state| body(&mut state.borrow_mut().session))
}

pub(super) fn transaction<T>(body: impl FnOnce(&mut Transaction) -> T) -> T {
    STATE.with(|state| body(&mut state.borrow_mut().transaction))
}

pub(super) fn completion<T>(body: impl FnOnce(&mut Completion) -> T) -> T {
    STATE.with(|state| body(&mut state.borrow_mut().completion))
}

pub(super) fn message<T>(body: impl FnOnce(&mut Message) -> T) -> T {
    STATE.with(|state| body(&mut state.borrow_mut().message))
}

/// Called last when a transaction has ended.
pub(super) fn transaction_ended() {
    transaction(|transaction| *transaction = Transaction::NEW);
}
