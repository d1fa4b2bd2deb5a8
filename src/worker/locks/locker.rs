//! This process, as the backend of `src/core/session/locker`.

use super::session::{Transaction, takes_part, with};
use super::{advisory, ask};
use crate::pg::guard::{PgError, Result};
use crate::pg::{backend, elog, group_locks, guc, news, shmem, sys, transaction, victim};
use crate::process::channel::{self, slot};
use crate::process::wait::{self, RequiredState, Topic, Wait};
use crate::worker::errors::{busy, locks_lost, serialization, unavailable};
use crate::worker::{abort_request, last_commit, trips};
use pgr_core::codec::Codec;
use pgr_core::ids::Gid;
use pgr_core::locks::ahead::{Ahead, Grant};
use pgr_core::locks::key::Space;
use pgr_core::locks::lock_state::{BackendLockState, SharedLockState};
use pgr_core::locks::request::{Answer, Question};
use pgr_core::locks::table::Table;
use pgr_core::session::locker::Locker;
use pgr_core::session::locker::backend::{Awaited, Backend, Failure, Note};
use pgr_core::session::locker::state::{Refusal, State};
use pgr_core::session::phase::Phase;
use pgr_core::shmem::imsg::message::ToCoordinator;
use pgr_core::shmem::part::ProcessKind;
use pgr_core::shmem::trips::Purpose;
use pgr_core::shmem::{SlotNo, clock};
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// That of this process.
pub const LOCKER: Locker<Process> = Locker(Process);

/// Runs a call of [`LOCKER`] that may wait.
#[inline]
pub fn run<T>(call: impl Future<Output = T>) -> T {
    match pin!(call).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("this process sleeps in its waits"),
    }
}

/// Tells the manager what the session has released, and waits until other members know.
pub fn flush() {
    run(LOCKER.flush());
}

/// This process.
pub struct Process;

/// A round trip to another member, which is counted when it is dropped.
pub struct Trip(Purpose, Instant);

impl Drop for Trip {
    fn drop(&mut self) {
        trips::note(self.0, 1, self.1);
    }
}

fn wait_for(awaited: Awaited) -> Wait {
    match awaited {
        Awaited::Lock(key) => Wait::on(group_locks::wait_event(key)),
        Awaited::Job if transaction::in_vacuum() => {
            Wait::on(sys::WAIT_EVENT_REPLICATION_MAINTENANCE)
        }
        Awaited::Job => Wait::on(sys::WAIT_EVENT_REPLICATION_INDEX_BUILD),
        Awaited::Prefetch => Wait::on(sys::WAIT_EVENT_REPLICATION_ANSWER),
        Awaited::Values => Wait::on(sys::WAIT_EVENT_REPLICATION_SEQUENCE),
        Awaited::FencingToken => Wait::on(sys::WAIT_EVENT_REPLICATION_LEASE).woken_by(Topic::Group),
        Awaited::Commit(gid) => Wait::on(sys::WAIT_EVENT_REPLICATION_APPLY).woken_at(gid),
        Awaited::Ending => {
            Wait::on(sys::WAIT_EVENT_REPLICATION_LOCK_RELEASE).woken_by(Topic::Transactions)
        }
    }
}

impl Backend for Process {
    type Error = PgError;
    type Trip = Trip;

    fn with_state<T>(&self, body: impl FnOnce(&mut State) -> T) -> T {
        with(|s| body(&mut s.locker))
    }

    fn error(&self, failure: Failure) -> PgError {
        match failure {
            Failure::Unavailable => unavailable(),
            Failure::QueueFull => busy(),
            Failure::NoRoom => PgError::new(
                "53200",
                "out of shared memory for the locks of the replication group",
            )
            .hint("You might need to increase \"replication_lock_buffers\"."),
            Failure::LocksLost => {
                advisory::end_if_lost();
                locks_lost()
            }
            Failure::Aborted => serialization(),
            Failure::Timeout => PgError::new("55P03", "canceling statement due to lock timeout"),
            Failure::Deadlock { lock, member, pid } => {
                let tag = group_locks::tag_of(lock.key, backend::database());
                ask::deadlock(lock.mode, tag, member, pid)
            }
        }
    }

    fn note(&self, note: Note) {
        match note {
            Note::Granted | Note::Waits => news::note(),
            Note::NoAdvisoryLocks => advisory::forget(),
            Note::Waived => {
                with(|s| {
                    s.transaction = Transaction {
                        catalogs: s.transaction.catalogs,
                        rollback: s.transaction.rollback,
                        ..Transaction::new()
                    };
                });
                advisory::forget();
            }
            Note::GaveUp => elog::log(
                sys::WARNING,
                "the lock counts as taken because a member lags, although its holder may have ended",
            ),
            Note::Trip => group_locks::set_counts_trips(true),
            Note::LoanUse => drop(shmem::sessions().counters.loan_uses.fetch_add(1, Relaxed)),
            Note::Ended => wait::notify(Topic::Transactions),
        }
    }

    fn trip(&self, purpose: Purpose) -> Trip {
        Trip(purpose, Instant::now())
    }

    fn slot(&self) -> u32 {
        shmem::my_slot().0
    }

    fn now(&self) -> Duration {
        clock::since_boot()
    }

    fn visible(&self) -> Gid {
        shmem::order().shown()
    }

    fn release_gid(&self) -> Gid {
        self.visible().max(last_commit::gid_in_group())
    }

    fn lock_state(&self) -> &SharedLockState {
        shmem::lock_state()
    }

    fn backend_state(&self, slot: u32) -> &BackendLockState {
        &shmem::shared().slot(SlotNo(slot)).backend_state
    }

    fn with_table<T>(&self, body: impl FnOnce(&mut Table<'_>) -> T) -> T {
        group_locks::with_table(body)
    }

    fn is_granting(&self) -> bool {
        RequiredState::Granting.holds()
    }

    fn has_client(&self) -> bool {
        backend::is_client()
    }

    fn may_prefetch(&self) -> bool {
        takes_part() && channel::phase() == Phase::Open
    }

    fn may_borrow(&self) -> bool {
        guc::enable_loans()
    }

    fn lock_timeout(&self) -> Option<Duration> {
        group_locks::lock_timeout()
    }

    fn deadlock_timeout(&self) -> Duration {
        victim::deadlock_timeout()
    }

    fn subtransaction(&self) -> u32 {
        transaction::current_subtransaction()
    }

    fn statement(&self) -> i64 {
        backend::statement_start()
    }

    fn news(&self) -> u64 {
        news::count()
    }

    fn refusal(&self) -> Option<Refusal> {
        with(|s| s.refusal).filter(|_| slot().part() == Some(ProcessKind::Session))
    }

    fn must_abort(&self) -> bool {
        abort_request::is_deferred()
    }

    fn next_number(&self) -> u64 {
        ask::next_number()
    }

    fn send(&self, number: u64, question: Question) -> bool {
        ask::send(number, question)
    }

    fn hint(&self, question: Question) -> bool {
        let number = 0;
        channel::hint(ToCoordinator::Locks { number, question }).is_ok()
    }

    fn send_ahead(&self, number: u64, request: &Ahead, fetches: Option<Space>) -> bool {
        let pool = shmem::shared().pool();
        let Some(request) = pool.post_bytes(&request.encoded(), shmem::my_slot()) else {
            return false;
        };
        let message = ToCoordinator::Ahead {
            number,
            request,
            fetches,
        };
        let sent = channel::request(message);
        sent.inspect_err(|_| pool.free(request)).is_ok()
    }

    fn answer(&self, number: u64) -> Option<Answer> {
        ask::answer(number)
    }

    fn grant(&self, number: u64) -> Option<Option<Grant>> {
        Some(match ask::long_answer(number)? {
            Ok(bytes) => Grant::decoded(&bytes),
            Err(Answer::Granted { gid }) => Some(Grant {
                gid,
                ..Grant::default()
            }),
            Err(_) => None,
        })
    }

    async fn wait<T>(
        &self,
        awaited: Awaited,
        limit: Option<Duration>,
        look: impl FnMut() -> Result<Option<T>>,
    ) -> Result<Option<T>> {
        let wait = wait_for(awaited).at_most(limit);
        wait.while_member(RequiredState::Granting).find(look)
    }

    async fn await_visible(&self, gid: Gid) -> Result<()> {
        ask::await_grant(gid)
    }

    async fn ask_quietly(&self, question: Question, limit: Option<Duration>) {
        let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_LOCK_RELEASE).at_most(limit);
        ask::ask_quietly(question, wait, || false);
    }
}
