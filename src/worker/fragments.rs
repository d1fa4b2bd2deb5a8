//! Sends entries of a large transaction ahead of its COMMIT. Only a few fragments may be unordered
//! at any time. So they need little memory, and transactions of other sessions can be ordered
//! between them.

use super::errors::{closed, fragments_lost};
use super::{outgoing, state};
use crate::pg::guard::{PgError, Result};
use crate::pg::{shmem, sys};
use crate::process::wait::Wait;
use crate::process::{channel, log_dir, membership};
use pgr_core::bounds;
use pgr_core::changeset::encode::Taken;
use pgr_core::changeset::fragment::{FRAGMENT_HEADER_BYTES, FragmentsOf, fragment_header};
use pgr_core::limits::LOG_RESERVE_BYTES;
use pgr_core::session::send_window::SendWindow;
use pgr_core::shmem::clock;
use pgr_core::shmem::imsg::message::ToCoordinator;
use std::cell::RefCell;
use std::mem::ManuallyDrop;
use std::sync::atomic::Ordering;

/// Fragments of the current transaction, once it has sent any.
struct SentFragments {
    of: FragmentsOf,
    /// Incarnation of the member when the transaction began to send. A later one doesn't know the
    /// fragments.
    incarnation: u32,
    /// Entries that were taken from the changeset and are not sent yet.
    rest: Option<Rest>,
    window: SendWindow,
    /// Whether the group did not keep a fragment.
    lost: bool,
    /// Whether the changeset has its verdict, which ends the fragments.
    judged: bool,
}

/// Entries that are sent as fragments, one by one. After an interrupt, sending can continue.
struct Rest {
    taken: Taken<Vec<u8>>,
    /// Number of sent fragments.
    sent: usize,
    /// Bytes of the next fragment, if the coordinator had no room for it.
    next: Option<Vec<u8>>,
}

thread_local! {
    static AHEAD: ManuallyDrop<RefCell<Option<SentFragments>>> =
        const { ManuallyDrop::new(RefCell::new(None)) };
    /// Transactions whose end was not reported to the coordinator yet.
    static UNTOLD: ManuallyDrop<RefCell<Vec<u64>>> =
        const { ManuallyDrop::new(RefCell::new(Vec::new())) };
}

fn with<T>(f: impl FnOnce(&mut Option<SentFragments>) -> T) -> T {
    AHEAD.with(|ahead| f(&mut ahead.borrow_mut()))
}

/// Whether there is a group that can take fragments. Before it is formed, changesets stay in
/// memory.
pub fn has_group() -> bool {
    membership::is_member() && shmem::group().is_online() && channel::has_coordinator()
}

/// Identity of the current transaction's fragments.
pub fn of() -> FragmentsOf {
    FragmentsOf {
        worker: shmem::my_slot().0,
        ticket: channel::ticket(),
    }
}

/// Whether entries wait to be sent.
pub fn are_left() -> bool {
    with(|ahead| ahead.as_ref().is_some_and(|a| a.rest.is_some()))
}

/// Accepts entries for [`send`]. All earlier ones must have been sent.
pub fn put(taken: Taken<Vec<u8>>) {
    let incarnation = shmem::group().incarnation.load(Ordering::SeqCst);
    with(|ahead| {
        let ahead = ahead.get_or_insert_with(|| SentFragments {
            of: of(),
            incarnation,
            rest: None,
            window: SendWindow::new(bounds::FRAGMENTS_AHEAD.get()),
            lost: false,
            judged: false,
        });
        assert!(ahead.rest.is_none(), "fragments are sent in their order");
        ahead.rest = Some(Rest {
            taken,
            sent: 0,
            next: None,
        });
    });
}

/// Sends all waiting entries, as fast as the group orders them. Serves interrupts.
pub fn send() -> Result<()> {
    while are_left() {
        await_window(SendWindow::is_open)?;
        outgoing::room_wait().until(|| look().and_then(|()| send_next()))?;
    }
    look()
}

/// Sends as many waiting entries as it can without a wait. Returns whether that was all. A later
/// [`send`] goes on, and reports any error.
pub fn try_send() -> bool {
    let may_send = || {
        look().is_ok()
            && channel::slot().requests_up.room() > 1
            && with(|ahead| {
                ahead.as_ref().is_some_and(|a| {
                    !bounds::FRAGMENTS_AHEAD.is_reached_by(a.window.unordered() / 2)
                })
            })
    };
    while are_left() && may_send() && send_next().is_ok_and(|is_sent| is_sent) {}
    !are_left()
}

/// Waits until all fragments are ordered and applied by the members that stream them. Otherwise
/// other transactions would have to wait for that work at the commit. Serves interrupts.
pub fn settle() -> Result<()> {
    send()?;
    await_window(|window| window.unordered() == 0)
}

/// Called before a statement takes strong locks. The first time, it lets the other members finish
/// the fragments of earlier statements. Otherwise the writers that the locks keep out would wait
/// for that work, too.
pub fn before_strong_locks() -> Result<()> {
    match state::transaction(|t| std::mem::replace(&mut t.has_settled, true)) {
        true => Ok(()),
        false => settle(),
    }
}

/// Waits until enough of the sent fragments are ordered.
fn await_window(is_enough: fn(&SendWindow) -> bool) -> Result<()> {
    let are_few = || with(|ahead| ahead.as_ref().is_none_or(|a| is_enough(&a.window)));
    let mut has_waited = false;
    Wait::on(sys::WAIT_EVENT_REPLICATION_FRAGMENTS)
        .until(|| look_after(std::mem::replace(&mut has_waited, true)).map(|()| are_few()))
        .map(drop)
}

/// Counts the fragments that have been ordered.
fn take_ordered(has_waited: bool) {
    for (ticket, kept) in channel::take_ordered() {
        with(|ahead| {
            if let Some(ahead) = ahead.as_mut().filter(|a| a.of.ticket == ticket) {
                ahead.window.ordered(has_waited, clock::now());
                ahead.lost |= !kept;
            }
        });
    }
}

/// Reads the coordinator's answers about fragments. Returns an error if the transaction can no
/// longer commit.
fn look() -> Result<()> {
    look_after(false)
}

/// [`look`], perhaps right after the session has waited for those answers.
fn look_after(has_waited: bool) -> Result<()> {
    // Discard the answers to waits that have ended.
    while channel::receive().is_some() {}
    take_ordered(has_waited);
    let incarnation = shmem::group().incarnation.load(Ordering::SeqCst);
    match with(|a| a.as_ref().map(|a| a.lost || a.incarnation != incarnation)) {
        None => Ok(()),
        _ if !has_group() => Err(closed()),
        Some(true) => Err(fragments_lost()),
        Some(false) => Ok(()),
    }
}

/// Returns false if the pool, or the queue to the coordinator, has no room now. The coordinator
/// makes room before it sleeps.
fn send_next() -> Result<bool> {
    let pool = shmem::shared().pool();
    let (ticket, head, rest) = with(|ahead| {
        let ahead = ahead.as_mut()?;
        let rest = ahead.rest.as_mut()?;
        let (head, range) = rest.taken.fragment(rest.sent, ahead.of);
        let bytes = rest.next.take().unwrap_or_else(|| {
            let compresses = outgoing::compresses(range.len());
            rest.taken.written(range, compresses)
        });
        Some((ahead.of.ticket, head, bytes))
    })
    .expect("a fragment is left");
    let bytes = FRAGMENT_HEADER_BYTES + rest.len();
    if !fits_on_disk(log_dir::free_bytes(), bytes) {
        return Err(disk_full());
    }
    channel::slot()
        .database
        .store(membership::number(), Ordering::Relaxed);
    let request = |chain| {
        let fragment = pool.post(chain);
        let requested = channel::request(ToCoordinator::Fragment { ticket, fragment });
        requested.inspect_err(|_| pool.free(fragment)).is_ok()
    };
    if !outgoing::chain_of(&[&fragment_header(head, &rest), &rest]).is_some_and(request) {
        with(|ahead| {
            if let Some(waiting) = ahead.as_mut().and_then(|a| a.rest.as_mut()) {
                waiting.next = Some(rest);
            }
        });
        return Ok(false);
    }
    outgoing::count_sent(bytes as u32);
    with(|ahead| {
        let Some(ahead) = ahead else { return };
        ahead.window.sent(clock::now());
        ahead.rest = ahead.rest.take().and_then(|mut rest| {
            rest.sent += 1;
            (rest.sent < rest.taken.ends.len()).then_some(rest)
        });
    });
    Ok(true)
}

/// Records that the changeset has its verdict.
pub fn judged() {
    with(|ahead| {
        if let Some(ahead) = ahead {
            ahead.judged = true;
        }
    });
}

/// Called at the end of a transaction. If no changeset follows the fragments, the group is told.
/// Raises no error.
pub fn end() {
    if let Some(ahead) = with(Option::take)
        && !ahead.judged
    {
        UNTOLD.with(|untold| untold.borrow_mut().push(ahead.of.ticket));
    }
    UNTOLD.with(|untold| {
        // If the queue is full, the message is sent at the end of a later transaction. It is not
        // essential: the group also drops the fragments when the process in this slot sends those
        // of another transaction, or when the member restarts.
        untold.borrow_mut().retain(|&ticket| {
            channel::has_coordinator()
                && channel::request(ToCoordinator::DropFragments { ticket }).is_err()
        });
    });
}

/// Whether there is disk space for a fragment. Some space is reserved for other transactions.
/// `None` means that the free space is unknown.
fn fits_on_disk(free: Option<u64>, bytes: usize) -> bool {
    free.is_none_or(|free| free >= LOG_RESERVE_BYTES + bytes as u64)
}

fn disk_full() -> PgError {
    PgError::new("53100", "no room for a large transaction in the group log")
        .detail(format!(
            "What is left of the disk, {} MB, is kept for other transactions.",
            LOG_RESERVE_BYTES >> 20
        ))
        .hint("Free disk space, or split the transaction.")
}
