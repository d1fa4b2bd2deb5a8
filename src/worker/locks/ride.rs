//! A statement without BEGIN does not ask the leader for its locks. They *ride* with its changeset
//! (`src/locks/ride.rs`). If one is not free, the statement begins again (`retry.rs`).
//!
//! So a *rider*, which has used a row in that way, must do nothing that a rollback can't take back,
//! and must wait for no lock. Before the former it *settles*: it asks for its locks, and is an
//! ordinary transaction from then on. Where that fails or is not possible, it begins again.

use super::session::takes_part;
use crate::capture::relation::FIRST_NORMAL_OID;
use crate::coordinator::message::feature;
use crate::ids::Gid;
use crate::locks::key::{Lock, Space};
use crate::locks::ride::RIDING_MAX;
use crate::pg::group_locks::with_table;
use crate::pg::guard::{PgError, Result};
use crate::pg::{backend, plan_rows, query, shmem, transaction};
use crate::process::channel::slot;
use crate::worker::backoff::Backoff;
use crate::worker::errors::serialization;
use crate::worker::repeatable;
use std::cell::RefCell;
use std::mem::ManuallyDrop;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A rider can pass the lock of another session, so no statement rides.
const IS_ON: bool = false;
/// The attempt after so many takes all its locks. So no client sees a loss.
const ATTEMPTS_MAX: u32 = 2;
/// A statement settles at its first row after this time, so that it can't lose much work.
const TIME_MAX: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// The statement takes its locks.
    Off,
    /// It has done nothing that can't be repeated. It is a rider if it has any locks to send.
    Open,
    Settling,
    /// It must begin again, whoever catches its error.
    Doomed,
    /// Its changeset is with the group, so only the verdict can tell whether it may begin again.
    Sent,
}

struct Ride {
    stage: Stage,
    /// Whether the transaction ends with the client's current message.
    is_last: bool,
    locks: Vec<Lock>,
    /// The relation of the first of them, the GID that was visible then, and the time.
    first: Option<(u32, Gid, Instant)>,
    /// Whether the statement has needed any lock that could ride.
    is_counted: bool,
    /// The earlier attempts of the client's query.
    attempts: u32,
    /// The GID against which this attempt has lost.
    winner: Gid,
    backoff: Backoff,
}

thread_local! {
    /// Borrowed only while no PostgreSQL code runs.
    static RIDE: ManuallyDrop<RefCell<Ride>> = const {
        ManuallyDrop::new(RefCell::new(Ride {
            stage: Stage::Off,
            is_last: false,
            locks: Vec::new(),
            first: None,
            is_counted: false,
            attempts: 0,
            winner: Gid::ZERO,
            backoff: Backoff::new(),
        }))
    };
}

fn with<T>(body: impl FnOnce(&mut Ride) -> T) -> T {
    RIDE.with(|ride| body(&mut ride.borrow_mut()))
}

impl Ride {
    fn enter(&mut self, stage: Stage) {
        self.stage = stage;
        query::set_rides(!matches!(stage, Stage::Off | Stage::Sent));
        if stage == Stage::Off {
            self.first = None;
            self.locks.clear();
        }
    }

    /// Dooms a rider. `relation` is where it has met another transaction, if that is known.
    fn doom(&mut self, relation: Option<u32>) {
        if let Some((first, ..)) = self.first.filter(|_| self.stage != Stage::Doomed) {
            let relation = relation.map(|oid| if oid == 0 { first } else { oid });
            self.backoff.lose(relation.unwrap_or(first));
            // Without a rival, another ride would end in the same way.
            self.attempts = relation.map_or(ATTEMPTS_MAX, |_| self.attempts + 1);
            self.enter(Stage::Doomed);
        }
    }
}

/// Whether the leader is another member, and grants some locks.
#[must_use]
pub fn is_possible() -> bool {
    let board = shmem::board();
    IS_ON
        && board.has_leading_home()
        && board.has_new_defaults()
        && backend::is_client()
        && shmem::group().all_have(feature::RIDES)
}

/// Called for the first message of a query that has not run before.
pub fn new_query() {
    with(|ride| ride.attempts = 0);
}

/// Called before a statement is planned or bound. `can_repeat`: its messages are kept.
pub fn begin(can_repeat: bool) {
    with(|ride| {
        ride.enter(Stage::Off);
        ride.winner = Gid::ZERO;
        if std::mem::take(&mut ride.is_counted) {
            ride.backoff.count();
        }
        if can_repeat && ride.attempts < ATTEMPTS_MAX && is_possible() {
            ride.enter(Stage::Open);
        }
    });
}

/// Called for each message that is read. `is_last`: the transaction ends with it, or with a Sync
/// that has come, too. Otherwise the client may ask for its results first.
pub fn message(is_last: bool) {
    with(|ride| ride.is_last = is_last);
}

/// Called when the transaction has passed or ended.
pub fn end() {
    with(|ride| ride.enter(Stage::Off));
}

/// Called when the statement can't be run again any more. A rider must still send its locks.
pub fn spoil() {
    if !is_rider() {
        end();
    }
}

/// Whether the transaction has used a row without its lock.
#[must_use]
pub fn is_rider() -> bool {
    with(|ride| ride.first.is_some())
}

/// Whether it must begin again.
#[must_use]
pub fn is_doomed() -> bool {
    with(|ride| ride.stage == Stage::Doomed)
}

/// Whether the next locks of a space would ride.
#[must_use]
pub fn carries(space: Space) -> bool {
    with(|ride| ride.stage == Stage::Open && ride.is_last)
        && space.0 >= FIRST_NORMAL_OID
        && transaction::is_read_committed()
        && with_table(|table| table.has_leading_home(space))
        && with(|ride| {
            ride.is_counted = true;
            !ride.backoff.avoids(space.0)
        })
}

/// Keeps locks of one space for the changeset. Returns false if the session must ask for them.
pub(super) fn carry(locks: &[Lock]) -> Result<bool> {
    check()?;
    let space = locks[0].key.space;
    if !carries(space) || !takes_part() {
        return Ok(false);
    }
    with(|ride| {
        if ride.first.is_none() {
            ride.first = Some((space.0, shmem::order().shown(), Instant::now()));
            let ticket = transaction::local_id();
            slot().ride_ticket.store(ticket, Ordering::SeqCst);
        }
        // The heap asks for the lock of a row before its change, and capture does after it.
        if !ride.locks.ends_with(locks) {
            ride.locks.extend(locks);
        }
    });
    Ok(true)
}

/// Whether the statement must settle before it needs so many more locks.
pub(super) fn is_too_long(count: usize) -> bool {
    with(|ride| {
        let is_late = ride.first.is_some_and(|(.., at)| at.elapsed() > TIME_MAX);
        ride.stage == Stage::Open && (is_late || ride.locks.len() + count > RIDING_MAX)
    })
}

fn check() -> Result<()> {
    if is_doomed() { Err(again()) } else { Ok(()) }
}

fn again() -> PgError {
    serialization().detail("The statement has used rows before it had their locks.")
}

/// The error by which a rider begins again, because it has met another transaction in a relation.
/// That is 0 if it is not known. The next attempt waits for GID `winner`.
#[must_use]
pub fn lose(relation: u32, winner: Gid) -> PgError {
    with(|ride| {
        ride.doom(Some(relation));
        ride.winner = ride.winner.max(winner);
    });
    again()
}

/// Fails if the transaction is a rider, which others could not tell from a session without locks.
pub(super) fn before_wait(relation: u32) -> Result<()> {
    match is_rider() {
        true => Err(lose(relation, Gid::ZERO)),
        false => Ok(()),
    }
}

/// Ends the ride. `claim` takes locks without a wait, and returns their GID or else a relation in
/// which one is not free.
pub(super) fn settle(
    claim: impl FnOnce(&mut Vec<Lock>) -> Result<std::result::Result<Gid, u32>>,
) -> Result<()> {
    check()?;
    let (stage, first) = with(|ride| (ride.stage, ride.first));
    let (Stage::Open, Some((_, since, _))) = (stage, first) else {
        spoil();
        return Ok(());
    };
    // The rollback of a subtransaction would release the locks of earlier rows, too.
    if transaction::is_nested() || backend::holds_interrupts() {
        with(|ride| ride.doom(None));
        return Err(again());
    }
    let mut locks = with(|ride| {
        ride.enter(Stage::Settling);
        std::mem::take(&mut ride.locks)
    });
    // A rival that has ended since may have changed what the statement has relied on.
    let settled = match claim(&mut locks) {
        Ok(Ok(gid)) if gid <= since => check(),
        Ok(Ok(gid)) => Err(lose(0, gid)),
        Ok(Err(relation)) => Err(lose(relation, Gid::ZERO)),
        Err(error) => Err(error),
    };
    with(|ride| match settled {
        Ok(()) => ride.enter(Stage::Off),
        Err(_) => ride.doom(None),
    });
    settled
}

/// Whether a rollback takes back all that a function does.
pub fn can_repeat(function: u32) -> Result<bool> {
    let symbol = plan_rows::volatile_symbol(function)?;
    Ok(symbol.is_none_or(|symbol| repeatable::is_repeatable(&symbol, backend::has_seed())))
}

/// Called before output would reach the client. Returns true if it must be dropped. Nothing may
/// wait or be raised here.
#[must_use]
pub fn withholds_output() -> bool {
    if is_rider() {
        with(|ride| ride.doom(None));
        backend::want_interrupt();
    }
    spoil();
    is_rider()
}

/// The locks that go with the changeset.
pub fn locks() -> Result<Vec<Lock>> {
    check()?;
    let mut locks = with(|ride| std::mem::take(&mut ride.locks));
    locks.sort_unstable();
    locks.dedup();
    Ok(locks)
}

/// Called when a changeset has gone to the group.
pub fn sent() {
    let stage = if is_rider() { Stage::Sent } else { Stage::Off };
    with(|ride| ride.enter(stage));
}

/// Called when the main loop has caught an error, which ends the ride. If the statement is to begin
/// again, returns its first relation, and the GID that it must see. A rider's own errors count,
/// too: with its locks, it might have found other rows.
pub fn failed() -> Option<(u32, Gid)> {
    with(|ride| {
        let repeats = ride.stage != Stage::Sent && !query::is_cancelled();
        let first = ride.first.filter(|_| repeats);
        if repeats {
            ride.doom(None);
        }
        ride.enter(Stage::Off);
        first.map(|(relation, ..)| (relation, ride.winner))
    })
}
