//! A server without PostgreSQL, as a replica sees it: the production shared memory of locks and
//! reports, beside a model of PostgreSQL's lock manager.

use pgr_core::ids::Gid;
use pgr_core::limits::SEQUENCE_STOCKS_MIN;
use pgr_core::locks::key::{Lock, Space};
use pgr_core::locks::lock_state::{BackendLockState, SharedLockState};
use pgr_core::locks::request::KEYS_MAX;
use pgr_core::locks::server::{Server, Transaction};
use pgr_core::locks::stock::OwnStocks;
use pgr_core::locks::table::{Head, Lists, Record, Table};
use pgr_core::replica;
use pgr_core::shmem::cancels::Cancels;
use pgr_core::shmem::control::Reports;
use pgr_core::shmem::stamps::{self, KeyCell, RelationCell, Stamps};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

pub const SLOTS: usize = 3;

struct Memory {
    head: Head,
    lists: Vec<Lists>,
    chains: Vec<u32>,
    records: Vec<Record>,
    filters: Vec<u64>,
    stocks: OwnStocks,
}

impl Memory {
    fn new(slots: usize, records: usize) -> Box<Memory> {
        let make = move || {
            Box::new(Memory {
                head: Head::default(),
                lists: vec![Lists::default(); slots],
                chains: vec![0; (records / 8).next_power_of_two()],
                records: vec![Record::default(); records],
                filters: vec![0; records],
                stocks: OwnStocks::new(SEQUENCE_STOCKS_MIN),
            })
        };
        // The head is made on the stack, for which that of a test is too small.
        let thread = std::thread::Builder::new().stack_size(16 << 20).spawn(make);
        thread.expect("a thread").join().expect("memory")
    }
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
    /// The real time of the last reading of the monotonic clock, and the earlier ones at that time.
    readings: Cell<(u64, u64)>,
    /// Real time in µs, and what this clock makes of a thousand.
    time: Rc<Cell<u64>>,
    rate: u64,
    pub visible: Cell<Gid>,
    pub lock_state: SharedLockState,
    pub reports: Reports,
    pub cancels: Cancels,
    stamps: (stamps::Head, [RelationCell; 7], [KeyCell; 31]),
    pub backend_states: Vec<BackendLockState>,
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
            readings: Cell::default(),
            visible: Cell::default(),
            lock_state: SharedLockState::default(),
            reports: Reports::default(),
            cancels: Cancels::default(),
            stamps: Default::default(),
            backend_states: (0..slots).map(|_| BackendLockState::default()).collect(),
            locals: RefCell::default(),
            memory: RefCell::new(Memory::new(slots, records)),
        }))
    }

    /// One with [`SLOTS`] sessions, and with so little room for locks that transactions overflow.
    pub fn small(time: &Rc<Cell<u64>>, rate: u64) -> Machine {
        Machine::new(time, rate, SLOTS, 1 + SLOTS * KEYS_MAX + 24)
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

    fn lock_state(&self) -> &SharedLockState {
        &self.lock_state
    }

    fn with_table<T>(&self, body: impl FnOnce(&mut Table<'_>) -> T) -> T {
        let Memory {
            head,
            lists,
            chains,
            records,
            filters,
            stocks,
        } = &mut **self.memory.borrow_mut();
        body(&mut Table {
            head,
            lists,
            chains,
            records,
            filters,
            stocks: stocks.stocks(),
        })
    }

    fn hash_integer(&self, value: i64) -> u64 {
        value.cast_unsigned()
    }

    fn slots(&self) -> u32 {
        self.backend_states.len() as u32
    }

    fn backend_state(&self, slot: u32) -> &BackendLockState {
        &self.backend_states[slot as usize]
    }

    fn transaction(&self, slot: u32) -> Transaction {
        let id = self.locals.borrow()[slot as usize].transaction;
        Transaction { slot, id }
    }

    fn urge(&self, _holder: Transaction, _waited: Duration) {}

    fn leader(&self, slot: u32) -> u32 {
        slot
    }

    fn weak_holders(&self, remote_lock: Lock) -> Vec<Transaction> {
        let lock = Lock::new(Space::OBJECTS, remote_lock.key.id, remote_lock.mode);
        let rivals = self.rivals(SLOTS, lock).into_iter();
        rivals.map(|slot| self.transaction(slot as u32)).collect()
    }

    fn has_unpinned_holder(&self, _remote_lock: Lock) -> bool {
        false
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

    fn has_late_writer(&self, _: u32) -> bool {
        false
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

impl replica::Server for Machine {
    /// Like a real clock, it moves between two readings.
    fn monotonic(&self) -> Duration {
        let (time, count) = self.readings.get();
        let count = if time == self.time.get() {
            count + 1
        } else {
            0
        };
        self.readings.set((self.time.get(), count));
        self.now() + Duration::from_nanos(count.min(999))
    }

    fn stamps(&self) -> Stamps<'_> {
        let (head, relations, keys) = &self.0.stamps;
        Stamps {
            head,
            relations,
            keys,
        }
    }

    fn reports(&self) -> &Reports {
        &self.reports
    }

    fn cancels(&self) -> &Cancels {
        &self.cancels
    }
}
