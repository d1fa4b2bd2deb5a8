//! The process of a session, as the production code of `src/core/session/locker` sees it. Its waits
//! yield, and go on in a later step.

use super::changeset::Changeset;
use crate::scenario::Plant;
use pgr_core::ids::Gid;
use pgr_core::locks::ahead::{Ahead, Grant};
use pgr_core::locks::frame::Ticket;
use pgr_core::locks::key::Space;
use pgr_core::locks::lock_state::{BackendLockState, SharedLockState};
use pgr_core::locks::request::{Answer, Question, WaitPolicy};
use pgr_core::locks::server::Server;
use pgr_core::locks::survey::Findings;
use pgr_core::locks::table::Table;
use pgr_core::session::locker::backend::{Awaited, Backend, Failure, Note};
use pgr_core::session::locker::state::{Refusal, State};
use pgr_core::shmem::trips::Purpose;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;
use support::machine::Machine;

pub const DEADLOCK_TIMEOUT: Duration = Duration::from_millis(150);

/// What a session tells its replica.
pub enum Message {
    Question(Ticket, Question),
    /// A request for prefetched locks, and the home that it fetches.
    Ahead(Ticket, Ahead, Option<Space>),
    /// A changeset, and the number by which the session knows it.
    Multicast(u64, Changeset),
    /// The session won't commit the changeset with this number.
    Abandon(u64),
}

/// What the manager tells a session.
pub enum Reply {
    Answer(Answer),
    Grant(Grant),
    Findings(Findings),
}

/// Why a statement fails.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Error {
    Failed(Failure),
    Cancelled,
}

/// What a process finds around it in one step.
#[derive(Clone, Copy)]
pub struct Surroundings {
    pub is_granting: bool,
    pub may_borrow: bool,
    pub is_cancelled: bool,
}

/// What lasts as long as a statement.
#[derive(Clone, Copy, Default)]
pub struct Statement {
    pub number: i64,
    pub refusal: Option<Refusal>,
    pub lock_timeout: Option<Duration>,
    pub is_draw: bool,
}

pub struct Memory {
    slot: u32,
    machine: Machine,
    plant: Plant,
    pub state: RefCell<State>,
    pub surroundings: Cell<Surroundings>,
    pub statement: Cell<Statement>,
    /// The GID of the session's last commit.
    pub committed: Cell<Gid>,
    /// The highest GID of a grant.
    pub granted: Cell<Gid>,
    questions: Cell<u64>,
    /// The last question for a lock that does not wait.
    tried: Cell<u64>,
    pub inbox: RefCell<VecDeque<(u64, Reply)>>,
    pub outbox: RefCell<Vec<Message>>,
    /// What has happened in this step, for the counts of a run.
    pub events: RefCell<Vec<&'static str>>,
}

#[derive(Clone)]
pub struct Process(Rc<Memory>);

impl std::ops::Deref for Process {
    type Target = Memory;
    fn deref(&self) -> &Memory {
        &self.0
    }
}

impl Process {
    pub fn new(machine: &Machine, slot: usize, plant: Plant) -> Process {
        Process(Rc::new(Memory {
            slot: slot as u32,
            machine: machine.clone(),
            plant,
            state: RefCell::new(State::NEW),
            surroundings: Cell::new(Surroundings {
                is_granting: false,
                may_borrow: false,
                is_cancelled: false,
            }),
            statement: Cell::default(),
            committed: Cell::default(),
            granted: Cell::default(),
            questions: Cell::default(),
            tried: Cell::default(),
            inbox: RefCell::default(),
            outbox: RefCell::default(),
            events: RefCell::default(),
        }))
    }

    fn ticket(&self, number: u64) -> Ticket {
        let slot = self.slot;
        Ticket { slot, number }
    }

    fn count(&self, what: &'static str) {
        self.events.borrow_mut().push(what);
    }

    pub fn reply(&self, wanted: u64) -> Option<Reply> {
        let mut inbox = self.inbox.borrow_mut();
        let mut replies = std::iter::from_fn(|| inbox.pop_front());
        replies.find_map(|(number, reply)| (number == wanted).then_some(reply))
    }

    async fn sleep_until<T>(
        &self,
        limit: Option<Duration>,
        serves_cancels: bool,
        mut look: impl FnMut() -> Result<Option<T>, Error>,
    ) -> Result<Option<T>, Error> {
        let end = limit.map(|limit| self.machine.now() + limit);
        let mut has_slept = false;
        std::future::poll_fn(|_| {
            let surroundings = self.surroundings.get();
            // A cancel may come at the same time as the answer.
            if std::mem::replace(&mut has_slept, true)
                && serves_cancels
                && surroundings.is_cancelled
            {
                return Poll::Ready(Err(Error::Cancelled));
            }
            let goes_on =
                surroundings.is_granting && end.is_none_or(|end| self.machine.now() < end);
            match look() {
                Ok(None) if goes_on => Poll::Pending,
                result => Poll::Ready(result),
            }
        })
        .await
    }
}

impl Backend for Process {
    type Error = Error;
    type Trip = ();

    fn with_state<T>(&self, body: impl FnOnce(&mut State) -> T) -> T {
        body(&mut self.state.borrow_mut())
    }

    fn error(&self, failure: Failure) -> Error {
        Error::Failed(failure)
    }

    fn note(&self, note: Note) {
        if note == Note::LoanUse {
            self.count(match self.statement.get().is_draw {
                true => "borrowed value",
                false => "borrowed lock",
            });
        }
    }

    fn trip(&self, _purpose: Purpose) {}

    fn slot(&self) -> u32 {
        self.slot
    }

    fn now(&self) -> Duration {
        match self.plant == Plant::ValuesWithoutLease && self.statement.get().is_draw {
            true => Duration::ZERO,
            false => self.machine.now(),
        }
    }

    fn visible(&self) -> Gid {
        self.machine.visible()
    }

    fn release_gid(&self) -> Gid {
        match self.plant {
            Plant::ReleasesWithoutGid => Gid::ZERO,
            _ => self.machine.visible().max(self.committed.get()),
        }
    }

    fn lock_state(&self) -> &SharedLockState {
        &self.machine.lock_state
    }

    fn backend_state(&self, slot: u32) -> &BackendLockState {
        &self.machine.backend_states[slot as usize]
    }

    fn with_table<T>(&self, body: impl FnOnce(&mut Table<'_>) -> T) -> T {
        self.machine.with_table(body)
    }

    fn is_granting(&self) -> bool {
        self.surroundings.get().is_granting
    }

    fn has_client(&self) -> bool {
        true
    }

    fn may_prefetch(&self) -> bool {
        true
    }

    fn may_borrow(&self) -> bool {
        self.surroundings.get().may_borrow
    }

    fn lock_timeout(&self) -> Option<Duration> {
        self.statement.get().lock_timeout
    }

    fn deadlock_timeout(&self) -> Duration {
        DEADLOCK_TIMEOUT
    }

    fn subtransaction(&self) -> u32 {
        1
    }

    fn statement(&self) -> i64 {
        self.statement.get().number
    }

    fn news(&self) -> u64 {
        self.statement.get().number.cast_unsigned()
    }

    fn refusal(&self) -> Option<Refusal> {
        self.statement.get().refusal
    }

    fn must_abort(&self) -> bool {
        false
    }

    fn next_number(&self) -> u64 {
        self.questions.update(|last| last + 1);
        self.questions.get()
    }

    fn send(&self, number: u64, question: Question) -> bool {
        match question {
            Question::Search {} if self.plant == Plant::NoSearch => return true,
            Question::Acquire { request, .. } if request.wait_policy == (WaitPolicy::Try {}) => {
                self.tried.set(number);
            }
            Question::PutBack { .. } => self.count("put back"),
            _ => {}
        }
        let message = Message::Question(self.ticket(number), question);
        self.outbox.borrow_mut().push(message);
        true
    }

    fn hint(&self, question: Question) -> bool {
        if let Question::Borrow { .. } = question {
            self.count("loan by policy");
        }
        self.send(0, question)
    }

    fn send_ahead(&self, number: u64, request: &Ahead, fetches: Option<Space>) -> bool {
        let message = Message::Ahead(self.ticket(number), request.clone(), fetches);
        self.outbox.borrow_mut().push(message);
        true
    }

    fn answer(&self, number: u64) -> Option<Answer> {
        let Reply::Answer(answer) = self.reply(number)? else {
            panic!("prefetched locks answer an ordinary question");
        };
        if answer == (Answer::Again {}) {
            self.count("again");
        }
        let refuses = self.plant == Plant::RefusesFreeLocks && self.tried.get() == number;
        Some(if refuses { Answer::Busy {} } else { answer })
    }

    fn grant(&self, number: u64) -> Option<Option<Grant>> {
        Some(match self.reply(number)? {
            Reply::Grant(grant) if self.plant == Plant::IgnoresPrefetchedGid => Some(Grant {
                gid: Gid::ZERO,
                ..grant
            }),
            Reply::Grant(grant) => Some(grant),
            Reply::Answer(_) | Reply::Findings(_) => None,
        })
    }

    async fn wait<T>(
        &self,
        awaited: Awaited,
        limit: Option<Duration>,
        look: impl FnMut() -> Result<Option<T>, Error>,
    ) -> Result<Option<T>, Error> {
        let found = self.sleep_until(limit, true, look).await;
        match (awaited, &found) {
            (Awaited::Prefetch, Err(_)) => self.count("withdrawn"),
            (Awaited::Ending, _) => self.count("wait for an ending holder"),
            _ => {}
        }
        found
    }

    async fn await_visible(&self, gid: Gid) -> Result<(), Error> {
        let is_visible = || self.machine.visible() >= gid || self.plant == Plant::IgnoresGid;
        let found = self.sleep_until(None, true, || Ok(is_visible().then_some(())));
        found.await?.ok_or(Error::Failed(Failure::Unavailable))?;
        self.granted.update(|last| last.max(gid));
        Ok(())
    }

    async fn ask_quietly(&self, question: Question, limit: Option<Duration>) {
        let number = self.next_number();
        self.send(number, question);
        let answered = self.sleep_until(limit, false, || Ok(self.reply(number)));
        answered.await.expect("nothing fails this wait");
    }
}
