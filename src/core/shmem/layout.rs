//! The layout of shared memory, with the writer of each field.

use super::answers::Answers;
use super::control::Control;
use super::imsg::pool::{BlockMeta, FreeLists, Pool};
use super::imsg::queue::Ring;
use super::members::Text;
use super::ranges::RangeReply;
use super::slot_no::SlotNo;
use super::stamps::{self, KeyCell, RelationCell, Stamps};
use super::sync::{AtomicU32, AtomicU64};
use super::watchers::Watched;
use crate::limits::{
    HELPER_SMALL_MAX, LOCK_BYTES_PER_STOCK, POOL_BLOCK_BYTES, SEQUENCE_STOCKS_MIN, STAMP_KEY_CELLS,
    STAMP_RELATION_CELLS,
};
use crate::locks::lock_state::BackendLockState;
use crate::locks::stock::{StockCell, StockHead, Stocks};
use crate::locks::table::{Head, Lists, Record, Table};
use std::mem::{align_of, size_of};

/// Messages that a ring holds. A worker has at most two under way; a helper has its batch of
/// changesets.
pub const RING: usize = 16;
const _: () = assert!(RING > HELPER_SMALL_MAX + 2);

/// State of a local transaction, for a helper that it blocks (`ProcSlot::phase`).
pub mod phase {
    /// Not certified. It is told to abort when it blocks a helper.
    pub const OPEN: u32 = 0;
    /// Multicast. Its own verdict decides.
    pub const SENT: u32 = 1;
    /// Has its GID (`ProcSlot::gid`). Every helper that applies a changeset is in this phase.
    pub const CERTIFIED: u32 = 2;
    /// Commits without the group, which is not formed yet or does not exist any more.
    pub const LOCAL: u32 = 3;
    /// Has its GID, and a helper commits it there.
    pub const REPLACED: u32 = 4;
}

/// Role of a process in the group (`ProcSlot::role`).
pub mod role {
    /// None, or none any more.
    pub const NONE: u32 = 0;
    /// A client backend, which may multicast.
    pub const WORKER: u32 = 1;
    /// A helper, which applies changesets.
    pub const HELPER: u32 = 2;
    /// The coordinator.
    pub const COORDINATOR: u32 = 3;
}

/// Tells helpers which processes to end when a background worker has a successor on another member.
#[repr(C)]
#[derive(Debug, Default)]
pub struct TakeoverMark {
    /// The GID at which the worker has taken over. Written by the process, before the next field.
    pub gid: AtomicU64,
    /// The worker's member in the high half, and the PID of the process in the low one. It is 0 for
    /// any other process, and once a helper has told the process to end.
    pub member_and_pid: AtomicU64,
}

/// Shared state of one process of the server.
#[repr(C, align(64))]
#[derive(Debug, Default)]
pub struct ProcSlot {
    /// One of [`role`]. Written by the process, after it has emptied its queues from the
    /// coordinator.
    pub role: AtomicU32,
    /// Phase of its transaction (see [`phase`]). Written by the process (sequentially consistent).
    pub phase: AtomicU32,
    /// GID that the process commits. Written by the process before `phase`.
    pub gid: AtomicU64,
    /// GID of the transaction `passed_ticket`, which has passed certification. Its process may not
    /// have read the verdict yet. The coordinator writes both fields, this one first.
    pub passed_gid: AtomicU64,
    /// Ticket of the transaction that `passed_gid` belongs to.
    pub passed_ticket: AtomicU64,
    /// Number of its current transaction. It only rises. Written by the process, before all other
    /// fields of the transaction.
    pub ticket: AtomicU64,
    /// GID that the process waits to see, 0 for none. Written by the process; see `readers.rs`.
    pub wants_gid: AtomicU64,
    /// The last commit that the session has met in replicated data, and the last one that it has
    /// met otherwise. Written by the process and its parallel workers.
    pub met_in_data: AtomicU64,
    /// See `met_in_data`.
    pub met_otherwise: AtomicU64,
    /// 1 if it counts as having met all that shows at its next output. Written likewise.
    pub meets_shown: AtomicU32,
    /// The end in WAL of its last non-transactional message. Written by the helper that logs that.
    pub message_lsn: AtomicU64,
    /// The news that it waits for.
    pub watched: Watched,
    /// Whether it sleeps in a wait of this library. Written by the process.
    pub asleep: super::relay::Asleep,
    /// Lowest `lock_gid` of its transaction. Written by the process; see `horizon.rs`.
    pub oldest_lock_gid: AtomicU64,
    /// Ticket of the transaction that was told to abort, 0 for none. Written by helpers after the
    /// four fields below (release); taken by the process.
    pub victim_ticket: AtomicU64,
    /// GID of the transaction that needs the lock.
    pub victim_gid: AtomicU64,
    /// Member on which that transaction ran.
    pub victim_origin: AtomicU32,
    /// Relation of the lock, 0 if unknown.
    pub victim_relation: AtomicU32,
    /// 1 if the waiting transaction can't go on without the lock. 0 if a trigger waits, because a
    /// trigger gives up.
    pub victim_firm: AtomicU32,
    /// Ticket of a transaction that was told to give way but stays. It has passed certification,
    /// and its session would lose local effects. Written by the process (relaxed).
    pub stays_ticket: AtomicU64,
    /// Ticket of the last transaction whose fragments the group has dropped for lack of room.
    /// Written by the coordinator.
    pub no_room_ticket: AtomicU64,
    /// Ticket of the last transaction that was a late writer. Written by the coordinator.
    pub late_ticket: AtomicU64,
    /// For parallel workers and importers: the `SnapshotBounds` of a SERIALIZABLE transaction. The
    /// second is one more than `high` if it stamps what it reads, else 0. Written by the process.
    pub snapshot_bounds: [AtomicU64; 3],
    /// Number of the database of the fragments that the process sends.
    pub database: AtomicU32,
    /// For a background worker that runs on one member only, and for a process that it has started:
    /// the worker's database in the high half, and the PID of the process in the low one. It is 0
    /// for any other process, and once the worker is dismissed.
    pub singleton: AtomicU64,
    /// For such a worker, a digest of its name in the high half and its PID in the low one, until
    /// it ends; otherwise 0. Written by the process.
    pub singleton_name: AtomicU64,
    /// For such a worker, and for a session that one of another member has opened.
    pub takeover: TakeoverMark,
    /// The [`Hold`](crate::xact_log::orphans::Hold) of its transaction. Written by the process.
    pub group_xid: AtomicU64,
    /// One more than the number of its database, while its transaction is a
    /// [late writer](crate::xact_log::readers); else 0. Written by the process.
    pub writes_late_in: AtomicU64,
    /// Which `xmin` the snapshot of its query reports. Written by it and by its parallel workers.
    pub xmin_decision: AtomicU64,
    /// 1 while its transaction has the snapshot of another member. Written by the process.
    pub has_remote_snapshot: AtomicU32,
    /// The [`Upkeep`](crate::shmem::part::Upkeep) that the process runs. Written by the process.
    pub maintenance: AtomicU32,
    /// Its [`ProcessKind`](crate::shmem::part::ProcessKind). Written by the process, before `pid`.
    pub part: AtomicU32,
    /// 1 while its transaction has strong locks on catalogs, and all are those of LOCK TABLE.
    /// Written by the process.
    pub only_locks_catalogs: AtomicU32,
    /// PID of the coordinator's last helper in this slot. The helper writes it before it connects,
    /// which reads catalogs.
    pub helper_pid: AtomicU32,
    /// 1 while a helper applies a transaction that has no place in the order yet.
    pub streams: AtomicU32,
    /// Answer to the process's request for sequence values. Under the lock of `Sessions::ranges`.
    pub grant: RangeReply,
    /// What it tells the lock manager without a message.
    pub backend_state: BackendLockState,
    /// Number of its last question to the lock manager. Written by the process.
    pub questions: AtomicU64,
    /// Process of a session that takes part in the group's locks; otherwise 0. Written by the
    /// process, after `user`.
    pub pid: AtomicU32,
    /// Name of the role with which that session has logged in.
    pub user: Text<16>,
    /// Requests to the coordinator. Requests and replies have separate queues, so that neither
    /// blocks the other.
    pub requests_up: Ring<RING>,
    /// Replies to the coordinator.
    pub replies_up: Ring<RING>,
    /// Requests from the coordinator.
    pub requests_down: Ring<RING>,
    /// Replies from the coordinator.
    pub replies_down: Ring<RING>,
}

/// Sizes of the arrays in shared memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(C)]
pub struct Shape {
    /// Process slots: PostgreSQL's MaxBackends and auxiliary processes.
    pub slots: u32,
    /// Blocks of the pool, in both classes.
    pub blocks: u32,
    /// Blocks reserved for changesets on the way to helpers.
    pub apply_blocks: u32,
    /// Those of them for small changesets that wait behind others in busy helpers. The others have
    /// room for the largest changeset at any time.
    pub behind_blocks: u32,
    /// Records of the table of locks.
    pub lock_records: u32,
}

impl Shape {
    /// The shape for this number of processes, of bytes in the pool, and of helpers. Half of the
    /// pool is reserved for apply.
    #[must_use]
    pub fn new(slots: u32, pool_bytes: usize, helpers: u32) -> Shape {
        let blocks = u32::try_from(pool_bytes / POOL_BLOCK_BYTES)
            .unwrap_or(u32::MAX / 2)
            .max(16);
        let behind_blocks = helpers * HELPER_SMALL_MAX as u32;
        Shape {
            slots,
            blocks: blocks + behind_blocks,
            apply_blocks: blocks / 2 + behind_blocks,
            behind_blocks,
            lock_records: 1,
        }
    }

    /// Returns this shape with so many bytes for the locks of sessions, beside those for their open
    /// requests.
    #[must_use]
    pub fn with_locks(self, bytes: usize) -> Shape {
        let reserved = self.slots as usize * crate::locks::request::KEYS_MAX;
        let lock_records = (1 + reserved + bytes / size_of::<Record>()) as u32;
        Shape {
            lock_records,
            ..self
        }
    }

    /// Only the records in use are ever touched, but all chains are. So there are few of them, and
    /// they grow long only beside a very large transaction.
    fn lock_chains(self) -> usize {
        (self.lock_records as usize / 16).next_power_of_two()
    }

    fn stock_cells(self) -> usize {
        let bytes = self.lock_records as usize * size_of::<Record>();
        SEQUENCE_STOCKS_MIN.max(bytes / LOCK_BYTES_PER_STOCK)
    }

    fn stock_chains(self) -> usize {
        (self.stock_cells() / 4).next_power_of_two()
    }

    /// Only a table that is smaller than any server's has less than all.
    fn filter_words(self) -> usize {
        crate::limits::FILTER_WORDS_MAX.min(self.lock_records as usize * 512)
    }

    fn offsets(self) -> Offsets {
        let mut at = 0usize;
        let mut place = |size: usize, align: usize| {
            let start = at.next_multiple_of(align.max(64));
            at = start + size;
            start
        };
        let control = place(size_of::<Control>(), align_of::<Control>());
        let slots = place(
            size_of::<ProcSlot>() * self.slots as usize,
            align_of::<ProcSlot>(),
        );
        let dirty = place(2 * 8 * self.dirty_words(), 8);
        let lists = place(size_of::<FreeLists>(), align_of::<FreeLists>());
        let meta = place(
            size_of::<BlockMeta>() * self.blocks as usize,
            align_of::<BlockMeta>(),
        );
        let locks = [
            size_of::<Head>(),
            size_of::<Lists>() * self.slots as usize,
            size_of::<u32>() * self.lock_chains(),
            size_of::<Record>() * self.lock_records as usize,
            size_of::<u64>() * self.filter_words(),
            size_of::<StockHead>(),
            size_of::<u32>() * self.stock_chains(),
            size_of::<StockCell>() * self.stock_cells(),
        ]
        .map(|size| place(size, 8));
        let answers = place(size_of::<Answers>(), align_of::<Answers>());
        let stamps = [
            size_of::<stamps::Head>(),
            size_of::<RelationCell>() * STAMP_RELATION_CELLS,
            size_of::<KeyCell>() * STAMP_KEY_CELLS,
        ]
        .map(|size| place(size, 8));
        let data = place(POOL_BLOCK_BYTES * self.blocks as usize, 4096);
        Offsets {
            control,
            slots,
            dirty,
            lists,
            meta,
            locks,
            answers,
            stamps,
            data,
            end: at,
        }
    }

    fn dirty_words(self) -> usize {
        (self.slots as usize).div_ceil(64)
    }

    /// Bytes of shared memory, without the padding that aligns its start to a page.
    #[must_use]
    pub fn bytes(self) -> usize {
        self.offsets().end
    }
}

#[derive(Clone, Copy, Debug)]
struct Offsets {
    control: usize,
    slots: usize,
    /// The bits of [`Shared::dirty`], and then those of [`Shared::relay`].
    dirty: usize,
    lists: usize,
    meta: usize,
    /// The five parts of a [`Table`], and the three of its stocks.
    locks: [usize; 8],
    answers: usize,
    /// The three parts of [`Stamps`].
    stamps: [usize; 3],
    data: usize,
    end: usize,
}

/// Handle to the shared memory. It is the same in every process.
#[derive(Clone, Copy, Debug)]
pub struct Shared {
    base: *mut u8,
    shape: Shape,
    offsets: Offsets,
}

// SAFETY: all access goes through atomics, rings and the pool, which state their own rules.
unsafe impl Send for Shared {}
// SAFETY: as above.
unsafe impl Sync for Shared {}

impl Shared {
    /// Lays everything out in fresh memory.
    ///
    /// # Safety
    /// `base` has [`Shape::bytes`] writable bytes aligned to 64 that live as long as the process
    /// and that nobody else uses yet. They are all 0, as empty tables of locks and answers are.
    pub unsafe fn init(base: *mut u8, shape: Shape) -> Shared {
        let o = shape.offsets();
        // SAFETY: `offsets` places each part inside the memory, aligned and apart from the others;
        // nobody reads it yet.
        unsafe {
            base.add(o.control)
                .cast::<Control>()
                .write(Control::default());
            for i in 0..shape.slots as usize {
                base.add(o.slots).cast::<ProcSlot>().add(i).write(ProcSlot {
                    oldest_lock_gid: AtomicU64::new(NO_LOCK_GID),
                    ..ProcSlot::default()
                });
            }
            for i in 0..2 * shape.dirty_words() {
                (base.add(o.dirty).cast::<AtomicU64>().add(i)).write(AtomicU64::new(0));
            }
            base.add(o.lists)
                .cast::<FreeLists>()
                .write(FreeLists::new());
            for i in 0..shape.blocks {
                base.add(o.meta)
                    .cast::<BlockMeta>()
                    .add(i as usize)
                    .write(Pool::fresh_meta(i, shape.apply_blocks));
            }
        }
        // SAFETY: just laid out, by the caller's promise for as long as the process lives.
        let shared = unsafe { Shared::attach(base, shape) };
        shared.pool().fill_lists();
        shared
    }

    /// Attaches to memory that [`Shared::init`] laid out with the same shape.
    ///
    /// # Safety
    /// `init` did so at `base`, in memory that lives as long as this process.
    #[must_use]
    pub unsafe fn attach(base: *mut u8, shape: Shape) -> Shared {
        Shared {
            base,
            shape,
            offsets: shape.offsets(),
        }
    }

    /// Number of blocks that a changeset of another member can take.
    #[must_use]
    pub fn largest_apply_blocks(&self) -> u32 {
        self.shape.apply_blocks - self.shape.behind_blocks
    }

    /// The group's state.
    #[must_use]
    pub fn control(self) -> &'static Control {
        // SAFETY: laid out by `init`, never moved, shared access only.
        unsafe { &*self.base.add(self.offsets.control).cast::<Control>() }
    }

    /// What members have answered.
    #[must_use]
    pub fn answers(self) -> &'static Answers {
        // SAFETY: it has only atomics, for which 0 is a value; shared access only.
        unsafe { &*self.base.add(self.offsets.answers).cast() }
    }

    /// What SERIALIZABLE transactions have read, and late writers have written.
    #[must_use]
    pub fn stamps(self) -> Stamps<'static> {
        use std::slice::from_raw_parts as slice;
        // SAFETY: as in `answers`.
        unsafe {
            let [head, relations, keys] = self.offsets.stamps.map(|at| self.base.add(at));
            Stamps {
                head: &*head.cast(),
                relations: slice(relations.cast(), STAMP_RELATION_CELLS),
                keys: slice(keys.cast(), STAMP_KEY_CELLS),
            }
        }
    }

    /// The slots of all processes.
    #[must_use]
    pub fn slots(self) -> &'static [ProcSlot] {
        // SAFETY: as in `control`.
        unsafe {
            std::slice::from_raw_parts(
                self.base.add(self.offsets.slots).cast(),
                self.shape.slots as usize,
            )
        }
    }

    /// The slot of one process.
    #[must_use]
    pub fn slot(self, number: SlotNo) -> &'static ProcSlot {
        &self.slots()[number.0 as usize]
    }

    /// The table of locks.
    ///
    /// # Safety
    /// No other process or thread uses it while the result lives.
    #[must_use]
    pub unsafe fn lock_table<'a>(self) -> Table<'a> {
        use std::slice::from_raw_parts_mut as slice;
        // SAFETY: `offsets` places the parts apart from each other; the caller's promise.
        unsafe {
            let [head, lists, chains, records, filters, stocks @ ..] =
                self.offsets.locks.map(|at| self.base.add(at));
            Table {
                head: &mut *head.cast(),
                lists: slice(lists.cast(), self.shape.slots as usize),
                chains: slice(chains.cast(), self.shape.lock_chains()),
                records: slice(records.cast(), self.shape.lock_records as usize),
                filters: slice(filters.cast(), self.shape.filter_words()),
                stocks: Stocks {
                    head: &mut *stocks[0].cast(),
                    chains: slice(stocks[1].cast(), self.shape.stock_chains()),
                    cells: slice(stocks[2].cast(), self.shape.stock_cells()),
                },
            }
        }
    }

    /// One bit for each slot that has sent something. See `wake.rs`.
    #[must_use]
    pub(super) fn dirty(self) -> &'static [AtomicU64] {
        &self.bits()[..self.shape.dirty_words()]
    }

    /// The wake-ups that the coordinator has left to others.
    #[must_use]
    pub fn relay(self) -> super::relay::Relay<'static> {
        super::relay::Relay(&self.bits()[self.shape.dirty_words()..])
    }

    fn bits(self) -> &'static [AtomicU64] {
        // SAFETY: as in `control`.
        unsafe {
            std::slice::from_raw_parts(
                self.base.add(self.offsets.dirty).cast(),
                2 * self.shape.dirty_words(),
            )
        }
    }

    /// The pool of this shared memory.
    #[must_use]
    pub fn pool(self) -> Pool<'static> {
        let o = self.offsets;
        // SAFETY: as in `control`.
        let (meta, lists) = unsafe {
            (
                std::slice::from_raw_parts(
                    self.base.add(o.meta).cast(),
                    self.shape.blocks as usize,
                ),
                &*self.base.add(o.lists).cast::<FreeLists>(),
            )
        };
        // SAFETY: they were laid out for each other, and outlive the process.
        unsafe { Pool::new(meta, lists, self.base.add(o.data)) }
    }
}

/// Value of `oldest_lock_gid` while a process has no key with a `lock_gid`.
pub const NO_LOCK_GID: u64 = u64::MAX;

#[cfg(all(test, not(pgr_loom)))]
pub(crate) mod tests {
    use super::*;
    use std::alloc::{Layout, alloc_zeroed, dealloc};

    /// Shared memory for a test.
    pub(crate) struct Region {
        base: *mut u8,
        layout: Layout,
        shared: Shared,
    }

    impl Region {
        /// Allocates memory for this number of slots and blocks.
        pub(crate) fn new(slots: u32, blocks: u32) -> Region {
            let shape = Shape::new(slots, blocks as usize * POOL_BLOCK_BYTES, 0);
            let layout = Layout::from_size_align(shape.bytes(), 4096).expect("layout");
            // SAFETY: the size is not 0.
            let base = unsafe { alloc_zeroed(layout) };
            assert!(!base.is_null());
            let address = base.expose_provenance();
            // SAFETY: fresh memory of the right size; a test keeps the region as long as it uses
            // it.
            let init = move || unsafe {
                Shared::init(std::ptr::with_exposed_provenance_mut(address), shape);
            };
            // The parts are built on the stack, and that of a test is smaller than a server's.
            let thread = std::thread::Builder::new().stack_size(16 << 20).spawn(init);
            thread.expect("a thread").join().expect("the layout");
            // SAFETY: laid out just now, with this shape.
            let shared = unsafe { Shared::attach(base, shape) };
            Region {
                base,
                layout,
                shared,
            }
        }

        pub(crate) fn shared(&self) -> Shared {
            self.shared
        }
    }

    impl Drop for Region {
        fn drop(&mut self) {
            // SAFETY: allocated in `new` with this layout.
            unsafe { dealloc(self.base, self.layout) };
        }
    }

    #[test]
    fn parts_do_not_overlap() {
        for slots in [1, 63, 64, 65, 200] {
            let shape = Shape::new(slots, 1 << 20, 4);
            let o = shape.offsets();
            let starts = [o.control, o.slots, o.dirty, o.lists, o.meta, o.data, o.end];
            assert!(starts.windows(2).all(|w| w[0] < w[1]), "{o:?}");
            assert!(o.slots - o.control >= size_of::<Control>());
            assert_eq!(o.end - o.data, shape.blocks as usize * POOL_BLOCK_BYTES);
        }
    }

    #[test]
    fn news_reaches_a_coordinator_that_is_about_to_sleep() {
        use crate::shmem::imsg::wake;
        let region = Region::new(130, 16);
        let shared = region.shared();
        assert!(wake::prepare_sleep(shared, false, 1));
        wake::notify(shared, SlotNo(129));
        assert!(!wake::prepare_sleep(shared, false, 1));
        let mut seen = Vec::new();
        wake::take_dirty(shared, |s| seen.push(s));
        assert_eq!(seen, [SlotNo(129)]);
        assert!(wake::prepare_sleep(shared, false, 1));
        wake::end_sleep(&shared.control().bell);
    }

    #[test]
    #[cfg_attr(miri, ignore = "Miri has no CLOCK_BOOTTIME")]
    fn the_last_awaited_commit_wakes_the_coordinator_and_so_does_other_news() {
        use crate::shmem::imsg::wake;
        let region = Region::new(4, 16);
        let shared = region.shared();
        let sleeps = || {
            shared
                .control()
                .bell
                .coordinator_sleeping
                .load(crate::shmem::sync::Ordering::SeqCst)
                != 0
        };
        for (awaited, last) in [(2, wake::notify_commit as fn(_, _)), (9, wake::notify)] {
            assert!(wake::prepare_sleep(shared, false, awaited));
            wake::notify_commit(shared, SlotNo(1));
            assert!(sleeps());
            last(shared, SlotNo(2));
            assert!(!sleeps());
            let ages = [(); 2].map(|()| wake::end_sleep(&shared.control().bell).is_some());
            assert_eq!(ages, [true, false], "it learns once of the first commit");
            wake::take_dirty(shared, drop);
        }
    }
}
