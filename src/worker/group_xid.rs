//! The group id of the session's transaction (`src/core/xact_log/README.md`).
//!
//! A group id is made of a *number*, which all members count in commit order. A transaction that
//! needs its id before it commits *opens* a number by an ordered message. Its changeset closes that
//! number, or else a message that ends it.

use super::state;
use super::{barrier, detached, early_xids, errors, fresh, trips};
use crate::capture::scope::{self, Scope};
use crate::capture::transaction::{self as captured, Extent, Pending};
use crate::pg::guard::{PgError, Result};
use crate::pg::xact_log::{self, LOG};
use crate::pg::{backend, databases, shmem, sys, transaction};
use crate::process::wait::{RequiredState, Wait};
use crate::process::{answers, channel, membership};
use pgr_core::changeset::Key;
use pgr_core::changeset::header::FLAG_GROUP_XID;
use pgr_core::codec::Codec;
use pgr_core::ids::Gid;
use pgr_core::session::phase::Phase;
use pgr_core::shmem::trips::Purpose;
use pgr_core::xact_log::entry::State;
use pgr_core::xact_log::id::Number;
use pgr_core::xact_log::message::{self, Message, PREFIX};
use pgr_core::xact_log::orphans::Hold;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

/// Longest wait of a rollback for the other members. Its transaction still has its locks, so a
/// helper may be waiting for it, and the total order for that helper.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether this session sees group ids, and gives one to its transactions.
#[must_use]
pub fn is_on() -> bool {
    shmem::try_shared().is_some()
        && !backend::is_helper()
        && membership::enabled()
        && membership::is_member()
}

fn hold(hold: Hold) {
    state::transaction(|t| t.number = hold);
    channel::slot().group_xid.store(hold.to_bits(), SeqCst);
}

/// The number that the transaction has opened, if any.
#[must_use]
pub fn opened() -> Option<Number> {
    match state::transaction(|t| t.number) {
        Hold::Exactly(number) => Some(number),
        _ => None,
    }
}

/// The last number that the session has given up, and that can't commit.
#[must_use]
pub fn rolled_back() -> Option<Number> {
    state::session(|s| s.rolled_back)
}

/// The number of the transaction. The first call takes a round trip.
pub fn number() -> Result<Number> {
    let leader = xact_log::leader_slot();
    if leader == shmem::my_slot() {
        return opened().map_or_else(open, Ok);
    }
    match Hold::from_bits(shmem::shared().slot(leader).group_xid.load(SeqCst)) {
        Hold::Exactly(number) => Ok(number),
        _ => Err(PgError::new(
            "25000",
            "cannot assign transaction IDs during a parallel operation",
        )),
    }
}

/// Whether the transaction would get its id with a value of a sequence. Its statement should then
/// draw all its values at once, even at their home, or the next in line would get some between.
pub fn opens_with_value() -> Result<bool> {
    Ok(opened().is_none() && early_xids::are_on()?)
}

/// Notes that the transaction writes. Returns whether it must get its id now, so that the snapshots
/// of all members list it.
fn is_due() -> Result<bool> {
    if channel::phase() != Phase::Open || !is_on() {
        return Ok(false);
    }
    state::transaction(|t| {
        if t.writes_under == 0 {
            t.writes_under = shmem::lock_state().fencing_token();
        }
    });
    Ok(opened().is_none() && early_xids::note_writer()?)
}

/// Called before a statement that may hold the locks of existing rows, so that it need not hold
/// them while it gets its id. It may change only local tables, which needs no majority.
pub fn before_write() -> Result<()> {
    match is_due()? && shmem::group().is_online() {
        true => number().map(drop),
        false => Ok(()),
    }
}

/// Called after a change of a row, a message, or the statement of a schema change. Maintenance gets
/// no id.
pub fn after_write() -> Result<()> {
    let has_written = scope::current() == Scope::Open
        && (backend::is_client() || databases::is_extension_worker())
        && !transaction::in_vacuum()
        && captured::extent() == Extent::Changes;
    match has_written && is_due()? && shmem::group().is_open() {
        true => number().map(drop),
        false => Ok(()),
    }
}

/// Runs `draw`, which asks the home of a sequence for values. If the transaction gets its id for
/// that, the session is in line there, and `draw` gets the GID that the home must show first.
pub fn drawing<T>(sequence: u32, draw: impl FnOnce(Option<Gid>) -> Result<T>) -> Result<T> {
    if shmem::group().may_have_previous_release() {
        return before_write().and_then(|()| draw(None));
    }
    if !(is_due()? && shmem::group().is_online()) {
        return draw(None);
    }
    let opening = Opening::order(&Message::OpenToDraw {
        database: membership::number(),
        sequence,
        slot: shmem::my_slot().0,
    })?;
    // Others wait behind this session, so it does not wait for its member's helpers first.
    let drawn = draw(Some(opening.gid))?;
    opening.finish().map(|_| drawn)
}

fn open() -> Result<Number> {
    Opening::order(&Message::Open {})?.finish()
}

/// A number that the group has ordered for the transaction.
struct Opening {
    gid: Gid,
    /// The number is above this one.
    after: Number,
}

impl Opening {
    fn order(message: &Message) -> Result<Opening> {
        transaction::xid()?;
        channel::attach(false);
        let after = LOG.head()?.last;
        hold(Hold::Above(after));
        let gid = order(message)?;
        Ok(Opening { gid, after })
    }

    fn finish(self) -> Result<Number> {
        barrier::await_visible(self.gid)?;
        let number = LOG.counted_at(shmem::group().id(), self.gid, self.after)?;
        let number = number.ok_or_else(errors::closed)?;
        hold(Hold::Exactly(number));
        early_xids::forget_writer();
        Ok(number)
    }
}

/// Sends a message like [`send`], and waits for its GID.
pub fn order(message: &Message) -> Result<Gid> {
    let since = Instant::now();
    let gid = send(message)?.await_order(sys::WAIT_EVENT_REPLICATION_VERDICT)?;
    trips::note(Purpose::Commit, 1, since);
    gid.ok_or_else(errors::closed)
}

/// Sends a message that belongs to no changeset of a transaction.
pub fn send(message: &Message) -> Result<detached::Sent> {
    let keys: Vec<Key> = match message {
        Message::End { numbers, .. } => numbers.iter().copied().map(key).collect(),
        _ => Vec::new(),
    };
    // Discard the coordinator's replies to earlier messages, for which nobody waits any more.
    while channel::receive().is_some() {}
    detached::send_to_server(FLAG_GROUP_XID, PREFIX, &message.encoded(), &keys)
}

/// The key that every changeset writes which closes this number, so that only one of them passes
/// certification.
#[must_use]
pub fn key(number: Number) -> Key {
    message::key(number, captured::now())
}

/// What the changeset of the transaction does to the log of group ids.
#[must_use]
pub fn message() -> Option<Message> {
    let own = opened().map(|number| Message::Own { number });
    own.or_else(|| is_on().then_some(Message::Count {}))
}

/// Adds the number that the transaction has opened to its changeset.
pub fn add_to(pending: &mut Pending) -> Result<()> {
    state::transaction(|t| t.is_sent = true);
    opened().map_or(Ok(()), |number| {
        pending.add_message(PREFIX, &Message::Own { number }.encoded(), key(number))
    })
}

/// Gives a transaction with a number a changeset, even if it has changed nothing.
pub fn need_changeset() -> Result<()> {
    match opened().filter(|_| captured::extent() != Extent::Changes) {
        Some(number) => captured::add_message(PREFIX, &Message::Own { number }.encoded()),
        None => Ok(()),
    }
}

/// Fails if the group has ended the transaction's number as an orphan, because this member was
/// away. It must be called after the snapshot GID is read, because certification detects only an
/// end that comes after that GID.
pub fn check() -> Result<()> {
    match opened().map(|number| LOG.state(number)).transpose()? {
        None | Some(State::Open(_)) => Ok(()),
        Some(_) => Err(errors::serialization()
            .detail("The group has ended the transaction's ID while this member was away.")),
    }
}

/// Called when the changeset has passed.
pub fn passed() {
    state::transaction(|t| t.is_decided = true);
}

/// Called at the COMMIT of a transaction without a changeset.
pub fn commit_empty() -> Result<()> {
    let Some(number) = opened().filter(|_| membership::is_member()) else {
        return Ok(());
    };
    let _held = backend::HeldInterrupts::new();
    state::transaction(|t| t.is_sent = true);
    let (commits, numbers, since) = (true, vec![number], Instant::now());
    let gid = send(&Message::End { commits, numbers })?.verdict()?;
    let gid = gid.ok_or_else(errors::closed)?;
    passed();
    trips::note(Purpose::Commit, 1, since);
    if barrier::await_own_commit(gid) && matches!(LOG.state(number)?, State::Aborted(_)) {
        return check();
    }
    // Rows of local tables show the transaction's id, too.
    LOG.assign(&xact_log::own_xids()?, number);
    Ok(())
}

/// Called at the end of a transaction, before its locks end. Tells the group that an opened number
/// was rolled back, unless its commit is ordered. If that message can't be sent, the number is
/// ended later as an orphan (`src/core/xact_log/orphans.rs`).
pub fn ended() {
    let (number, is_sent, is_decided) = state::transaction(|t| (t.number, t.is_sent, t.is_decided));
    if let Hold::Exactly(number) = number {
        if !is_sent {
            state::session(|s| s.rolled_back = Some(number));
        }
        let (commits, numbers) = (false, vec![number]);
        if !is_decided
            && channel::is_attached()
            && let Ok(sent) = send(&Message::End { commits, numbers })
        {
            await_rollback(&sent);
        }
    }
    if number != Hold::Nothing {
        hold(Hold::Nothing);
    }
    early_xids::forget_writer();
}

/// Waits until no new snapshot on any member lists the transaction as running. This waits for no
/// helper, so a transaction that is in a helper's way can do it, too.
fn await_rollback(sent: &detached::Sent) {
    if !fresh::is_awaited() {
        return;
    }
    let since = Instant::now();
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_CONSISTENCY)
        .while_member(RequiredState::Online)
        .at_most(ROLLBACK_TIMEOUT);
    let verdict = || match channel::has_coordinator() && !backend::is_terminated() {
        true => sent.ordered().transpose().map(Result::ok),
        false => Some(None),
    };
    // If the message fails certification, the group has ended the number before.
    if let Some(gid) = wait.find_quietly(verdict).flatten() {
        trips::note(Purpose::Commit, 1, since);
        fresh::spread_delivered(gid, wait);
        // If the locks could not be kept for so long, at least the answer waits.
        answers::meet_grant(gid);
    }
}
