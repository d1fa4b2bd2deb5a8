//! `replication_retry`: if a single statement loses against another member, it is run again without
//! telling the client.
//!
//! This is possible under three conditions. The statement is the whole transaction. It sees
//! everything that was committed before it began (READ COMMITTED). And no part of its answer was
//! sent.
//!
//! For the retry, the client's messages are kept and read again, followed by new ones. If a
//! statement lost before its Sync was read, the retry includes that Sync, and may lose again there.
//! The retry begins only when the winning transaction is visible here, because the statement would
//! otherwise lose to it again.

use super::barrier;
use crate::pg::guard::Result;
use crate::pg::query::{self, Message, OutputMark};
use crate::pg::{backend, guc, shmem, transaction};
use pgr_core::ids::Gid;
use pgr_core::session::retry_buffer::{Batch, Kept};
use pgr_core::shmem::conflicts::Kind;
use pgr_core::shmem::imsg::message::ToCoordinator;
use std::cell::RefCell;
use std::ffi::CStr;
use std::mem::ManuallyDrop;

/// The cause of a loss.
#[derive(Clone, Copy)]
enum Winner {
    /// The transaction with this GID.
    At(Gid),
    /// A reservation of the relation that has not ended yet.
    Holder,
}

/// The current query.
struct Query {
    messages: Batch,
    /// Where the query's answer begins in the output to the client.
    mark: OutputMark,
    tries: u32,
    /// Relation in which its transaction has lost, and the cause.
    lost: Option<(u32, Winner)>,
    /// Local id of the transaction to which [`allow_once`] has granted a second run.
    once: Option<u32>,
    /// Whether it is in that second run now.
    is_second: bool,
    /// If it is run again: what `lost` was in its last attempt. It must wait for that.
    awaited: Option<(u32, Winner)>,
}

impl Query {
    const NONE: Query = Query {
        messages: Batch::new(),
        mark: OutputMark { sends: 0, end: 0 },
        tries: 0,
        lost: None,
        once: None,
        is_second: false,
        awaited: None,
    };

    fn await_winner(&mut self, winner: Option<(u32, Winner)>) {
        self.awaited = winner;
        backend::set_awaits_winner(winner.is_some());
    }
}

thread_local! {
    static QUERY: ManuallyDrop<RefCell<Query>> =
        const { ManuallyDrop::new(RefCell::new(Query::NONE)) };
}

fn with<T>(f: impl FnOnce(&mut Query) -> T) -> T {
    QUERY.with(|query| f(&mut query.borrow_mut()))
}

/// Called for each message that was read from the client.
pub fn keep(kind: u8, body: &[u8]) {
    with(|query| {
        if !backend::is_in_batch() {
            query.messages.clear();
        }
        if query::in_block() {
            query.messages.spoil();
        }
        match query.messages.keep(kind, body) {
            Kept::First => {
                query.mark = query::mark();
                query.tries = 0;
                query.await_winner(None);
            }
            Kept::No | Kept::More => {}
            Kept::Spoilt => query::set_may_retry(false),
        }
    });
}

/// Called before a query runs. `single` means that it is a single statement whose only effects are
/// those of its transaction.
pub fn begin(single: bool) {
    with(|query| query.lost = None);
    query::set_may_retry(single && with(|query| query.messages.is_kept()));
}

/// Lets the simple query `text`, which is one statement and the whole transaction, run once more if
/// it loses. Returns false if this is that second run, or if there can be none.
pub fn allow_once(text: &CStr) -> bool {
    if with(|query| std::mem::take(&mut query.is_second))
        || query::in_block()
        || backend::is_in_batch()
        || !backend::is_client()
    {
        return false;
    }
    let is_kept = with(|query| {
        query.messages.clear();
        query.messages.keep(b'Q', text.to_bytes_with_nul());
        query.messages.is_kept()
    });
    with(|query| (query.lost, query.once) = (None, is_kept.then(transaction::local_id)));
    query::set_may_retry(is_kept);
    is_kept
}

/// Records that the current transaction has lost against a GID in a relation. The error follows.
pub fn lost(relation: u32, gid: Gid) {
    with(|query| query.lost = Some((relation, Winner::At(gid))));
}

/// Records that the current transaction has changed a relation that another member has reserved.
/// The error follows.
pub fn refused(relation: u32) {
    with(|query| query.lost = Some((relation, Winner::Holder)));
}

/// Called when an error was caught. Returns true if the query is run again instead.
pub fn begin_retry() -> bool {
    let Some((relation, winner)) = with(|query| query.lost.take()) else {
        return false;
    };
    let again = with(|query| {
        // Before its commit, the statement of `allow_once` has sent nothing but notices.
        let is_once = query.once.take() == Some(transaction::local_id());
        let again = query::is_serialization_failure()
            && !backend::is_interrupted()
            && (is_once
                || query.tries < guc::retries()
                    && transaction::is_read_committed()
                    && query::take_back(query.mark));
        query.is_second = again && is_once;
        if again {
            query.tries += 1;
            query.messages.rewind();
        }
        again
    });
    if again {
        shmem::count_conflict(relation, Kind::Retry);
        query::set_repeats(true);
        with(|query| query.await_winner(Some((relation, winner))));
    }
    again
}

/// Type of the next message that is read again.
pub fn next_kind() -> u8 {
    with(|query| query.messages.next().expect("a message is left").0)
}

/// Reads the body of the next message that is read again, and moves past it.
pub fn read_next(into: &mut Message) -> Result<()> {
    with(|query| {
        let (_, body) = query.messages.next().expect("a message is left");
        let read = query::append(into, body);
        // Even after an error the message must not be read again.
        query.messages.advance();
        query::set_repeats(query.messages.next().is_some());
        read
    })
}

/// Whether the transaction that begins is a retry.
pub fn is_another() -> bool {
    with(|query| query.awaited.is_some())
}

/// GID that must be visible before the retry, so that it doesn't lose again. `None` if it can't be
/// determined.
pub fn winner() -> Result<Option<Gid>> {
    let awaited = with(|query| query.awaited);
    with(|query| query.await_winner(None));
    match awaited {
        None => Ok(None),
        Some((_, Winner::At(gid))) => Ok(Some(gid)),
        Some((relation, Winner::Holder)) => {
            barrier::ask(|ticket| ToCoordinator::AwaitFree { ticket, relation })
        }
    }
}
