//! A server: the production manager, table and board, beside a model of PostgreSQL's lock manager.

use crate::deputies::Deputies;
use crate::session::Session;
use pgr_core::ids::{Gid, Incarnation, MemberId};
use pgr_core::locks::board::{Board, Seat};
use pgr_core::locks::key::{Lock, Space};
use pgr_core::locks::manager::Manager;
use pgr_core::locks::request::KEYS_MAX;
use pgr_core::locks::server::{Server, Transaction};
use pgr_core::locks::table::{Head, Lists, Record, Table};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

pub const SLOTS: usize = 3;
/// So few that transactions overflow.
const RECORDS: usize = 1 + SLOTS * KEYS_MAX + 24;

struct Memory {
    head: Head,
    lists: Vec<Lists>,
    chains: Vec<u32>,
    records: Vec<Record>,
}

/// What a session has in the lock manager and the heap of its server.
#[derive(Clone, Default)]
pub struct Local {
    pub transaction: u32,
    /// Each with the GID that was visible when it was taken.
    pub held: Vec<(Lock, Gid)>,
    /// What it waits for there, and since when.
    pub awaited: Option<(Lock, u64)>,
}

/// What the processes of a server share.
pub struct Shared {
    /// Real time in µs, and what this clock makes of a thousand.
    time: Rc<Cell<u64>>,
    rate: u64,
    pub visible: Cell<Gid>,
    pub board: Board,
    pub seats: Vec<Seat>,
    pub locals: RefCell<[Local; SLOTS]>,
    memory: RefCell<Box<Memory>>,
}

#[derive(Clone)]
pub struct Machine(pub Rc<Shared>);

impl std::ops::Deref for Machine {
    type Target = Shared;
    fn deref(&self) -> &Shared {
        &self.0
    }
}

impl Machine {
    /// Only the first [`SLOTS`] sessions can have anything in the lock manager.
    pub fn new(time: &Rc<Cell<u64>>, rate: u64, slots: usize, records: usize) -> Machine {
        Machine(Rc::new(Shared {
            time: Rc::clone(time),
            rate,
            visible: Cell::default(),
            board: Board::default(),
            seats: (0..slots).map(|_| Seat::default()).collect(),
            locals: RefCell::default(),
            memory: RefCell::new(Box::new(Memory {
                head: Head::default(),
                lists: vec![Lists::default(); slots],
                chains: vec![0; (records / 8).next_power_of_two()],
                records: vec![Record::default(); records],
            })),
        }))
    }

    /// The other sessions that hold something in conflict with a lock.
    pub fn rivals(&self, slot: usize, lock: Lock) -> Vec<usize> {
        let is_rival =
            |(held, _): &(Lock, Gid)| held.key == lock.key && held.mode.conflicts(lock.mode);
        let locals = self.locals.borrow();
        (0..SLOTS)
            .filter(|s| *s != slot && locals[*s].held.iter().any(is_rival))
            .collect()
    }

    /// The sessions that one waits for on this server.
    pub fn blockers(&self, slot: usize) -> Vec<usize> {
        let awaited = self.locals.borrow()[slot].awaited;
        awaited.map_or(Vec::new(), |(lock, _)| self.rivals(slot, lock))
    }
}

impl Server for Machine {
    fn now(&self) -> Duration {
        Duration::from_secs(100) + Duration::from_micros(self.time.get() * self.rate / 1000)
    }

    fn visible(&self) -> Gid {
        self.visible.get()
    }

    fn board(&self) -> &Board {
        &self.board
    }

    fn with_table<T>(&self, body: impl FnOnce(&mut Table<'_>) -> T) -> T {
        let Memory {
            head,
            lists,
            chains,
            records,
        } = &mut **self.memory.borrow_mut();
        body(&mut Table {
            head,
            lists,
            chains,
            records,
        })
    }

    fn hash_integer(&self, value: i64) -> u64 {
        value.cast_unsigned()
    }

    fn slots(&self) -> u32 {
        self.seats.len() as u32
    }

    fn seat(&self, slot: u32) -> &Seat {
        &self.seats[slot as usize]
    }

    fn transaction(&self, slot: u32) -> Transaction {
        let id = self.locals.borrow()[slot as usize].transaction;
        Transaction { slot, id }
    }

    fn urge(&self, _holder: Transaction, _waited: Duration) {}

    fn leader(&self, slot: u32) -> u32 {
        slot
    }

    fn weak_holders(&self, bar: Lock) -> Vec<Transaction> {
        let lock = Lock::new(Space::OBJECTS, bar.key.id, bar.mode);
        let rivals = self.rivals(SLOTS, lock).into_iter();
        rivals.map(|slot| self.transaction(slot as u32)).collect()
    }

    fn local_waits(&self) -> Vec<(u32, u64, u32)> {
        let since = |slot: usize| {
            self.locals.borrow()[slot]
                .awaited
                .map_or(0, |(_, since)| since)
        };
        let of = |slot| {
            (self.blockers(slot).into_iter()).map(move |b| (slot as u32, since(slot), b as u32))
        };
        (0..SLOTS).flat_map(of).collect()
    }

    fn processes(&self) -> Vec<(u32, i32)> {
        (0..SLOTS)
            .map(|slot| (slot as u32, slot as i32 + 1))
            .collect()
    }

    fn role(&self, _slot: u32) -> Vec<u8> {
        Vec::new()
    }

    fn consumers(&self) -> Vec<(u32, Vec<u8>)> {
        Vec::new()
    }

    fn weak_locks(&self) -> Vec<(u32, Lock)> {
        Vec::new()
    }

    fn exports(&self) -> Vec<pgr_core::locks::server::Exported> {
        Vec::new()
    }

    fn reading(&self, _role: u32, _lsn: u64) -> Option<Vec<u8>> {
        None
    }

    fn activity(&self) -> Vec<(u32, pgr_core::locks::survey::Activity)> {
        Vec::new()
    }
}

/// One incarnation of a member.
pub struct Member {
    pub deputies: Deputies,
    pub id: MemberId,
    pub incarnation: Incarnation,
    pub machine: Machine,
    pub manager: Manager<Machine>,
    pub sessions: Vec<Session>,
    /// Entries of the order that it has delivered, and has applied.
    pub delivered: usize,
    pub applied: usize,
    /// It opens when it has applied so many.
    pub opens_at: usize,
    /// When it has asked for a read barrier, and the length of the order then, once it knows that.
    pub barrier: Option<(u64, Option<usize>)>,
    pub next_tick: u64,
    pub is_stopping: bool,
}

impl Member {
    pub fn start(
        id: MemberId,
        incarnation: Incarnation,
        time: &Rc<Cell<u64>>,
        rate: u64,
        opens_at: usize,
    ) -> Member {
        let machine = Machine::new(time, rate, SLOTS, RECORDS);
        Member {
            id,
            incarnation,
            manager: Manager::new(machine.clone(), id, incarnation),
            machine,
            sessions: (0..SLOTS).map(Session::new).collect(),
            delivered: 0,
            applied: 0,
            opens_at,
            barrier: None,
            next_tick: 0,
            is_stopping: false,
            deputies: Deputies::default(),
        }
    }

    pub fn is_open(&self) -> bool {
        self.applied >= self.opens_at
    }
}
