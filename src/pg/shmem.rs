//! The shared memory of this library: where it is, and the part that stands before the imessages.

use super::guard::{self, Result};
use super::{guc, sys};
use pgr_core::datadir::group_file;
use pgr_core::limits::COPIES_MAX;
use pgr_core::locks::lock_state::SharedLockState;
use pgr_core::shmem::conflicts;
use pgr_core::shmem::control::{Applied, Bell, Chores, CommitOrder, Membership, Reports, Sessions};
use pgr_core::shmem::readings::Readings;
use pgr_core::shmem::{Shape, Shared, SlotNo};
use std::path::Path;
use std::ptr;
use std::sync::atomic::{AtomicI32, AtomicPtr, AtomicU32, AtomicU64, Ordering};

/// Shared state of the server that has nothing to do with imessages.
#[repr(C, align(4096))]
#[derive(Debug, Default)]
pub struct Server {
    /// End of the newest commit record that carries a GID. Written by the process whose turn it is
    /// to write commit records, or by redo, before it passes the turn. The store is relaxed,
    /// because the turn orders it.
    pub logged_lsn: AtomicU64,
    /// About how many bytes each copy has that this server gives; 0 while that is unknown. Reset by
    /// the coordinator before it starts the copy's process, which then writes it.
    pub copy_sizes: [AtomicU64; COPIES_MAX],
    /// For each of these copies, a GID that it has, plus 1; 0 while its files are still being read.
    pub copy_gids: [AtomicU64; COPIES_MAX],
    /// PID of the backend that runs START or STOP REPLICATION; 0 for none. Claimed by
    /// compare-and-swap. Released by its owner, or by a process that finds the owner gone.
    pub command_pid: AtomicU32,
    /// PID of the backend that gives a new group the server's databases; 0 for none. Claimed and
    /// released by compare-and-swap.
    pub founder_pid: AtomicU32,
    /// Progress of START REPLICATION, a `starting::StartStage`. Moved by compare-and-swap: by the
    /// owner of `command_pid` up to `Closed`, then by the coordinator.
    pub start_stage: AtomicU32,
    /// Database that START REPLICATION is for. Written by the owner of `command_pid`.
    pub start_database: AtomicU32,
    /// 1 if the server leaves a group in which other members stay. Written by the owner of
    /// `command_pid`.
    pub leaves_others: AtomicU32,
    /// Prepared transactions with lower XIDs came with the copy of another member, and must be
    /// rolled back.
    pub copied_before: AtomicU64,
    /// 1 from the join of a copy until the first helper has heard of it.
    pub is_copied: AtomicU32,
    /// 1 if indexes may have other OIDs on other members. Set by the first helper. Reset by the
    /// process that completes an upgrade, and by the helper that gets the OIDs from there.
    pub has_unsettled_indexes: AtomicU32,
    /// Rises after each change of the readers of a database.
    pub readers_version: AtomicU64,
    /// 1 if the replicated databases may lack views or functions of this release.
    pub lacks_catalogs: AtomicU32,
    /// 1 while the process runs that completes an upgrade.
    pub completes_upgrade: AtomicU32,
    /// Collation libraries that the replicated database uses, a bit each; see `member::collations`.
    pub used_collations: AtomicU32,
    /// Those of which another member has another version. Written by the coordinator.
    pub differing_collations: AtomicU32,
    /// 1 while a copy is about to replace the data; see `member::resync::own_data`.
    pub is_sealed: AtomicU32,
    /// State of `process::lost_xids`. Set in recovery, then moved by compare-and-swap.
    pub lost_xids: AtomicU32,
    /// The LSNs of messages outside of transactions, and of those within. Each kind has a ring of
    /// its own, so that many messages displace no LSN of another kind. Used under the state lock.
    pub message_lsns: [Readings; 2],
    /// Written by helpers; see `process::singleton`.
    pub takeovers: Takeovers,
}

/// Where and when singletons have last taken over. Used under the state lock.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Takeovers {
    /// The GID of the last takeover.
    pub last_gid: AtomicU64,
    /// Its member.
    pub last_member: AtomicU32,
    /// The GID of the last one on any other member.
    pub elsewhere_gid: AtomicU64,
}

/// The data directory, which is the working directory of every process of the server.
pub const DATA_DIR: &str = ".";

/// Size of the pool in a server that is configured for no group, but has the state of one.
const IDLE_POOL_BYTES: usize = 1 << 20;

static BASE: AtomicPtr<u8> = AtomicPtr::new(ptr::null_mut());
/// The imessage memory, which follows [`BASE`]. Null if there is none. Set by the postmaster before
/// it forks.
static SHARED: AtomicPtr<Shared> = AtomicPtr::new(ptr::null_mut());
static WAKE_FD: AtomicI32 = AtomicI32::new(-1);

/// Whether this server needs shared memory. It does if it is configured for a group. It also does
/// if its data belongs to a group, because changes of that data are tracked in any case.
fn wanted() -> bool {
    guc::gcs().is_some() || group_file::exists(Path::new(DATA_DIR))
}

fn shape() -> Shape {
    // SAFETY: reads variables that are set before shared memory is sized.
    let slots = unsafe { sys::pgr_shim_process_slots() }.cast_unsigned();
    let pool = if guc::gcs().is_some() {
        guc::pool_bytes()
    } else {
        IDLE_POOL_BYTES
    };
    Shape::new(slots, pool, guc::helpers() + guc::max_helpers()).with_locks(guc::lock_bytes())
}

/// How much shared memory to reserve, in bytes.
#[must_use]
pub fn size() -> usize {
    if wanted() {
        size_of::<Server>() + shape().bytes() + 4096
    } else {
        0
    }
}

/// Lays out the shared memory. Called in the postmaster at start and after a crash, and in a
/// stand-alone process.
pub fn init() -> Result<()> {
    BASE.store(ptr::null_mut(), Ordering::Relaxed);
    SHARED.store(ptr::null_mut(), Ordering::Relaxed);
    if !wanted() {
        return Ok(());
    }
    let shape = shape();
    let bytes = size();
    let mut found = false;
    let found_at = &raw mut found;
    let start = guard::call(ptr::null_mut(), |out, e| {
        // SAFETY: the name is a C string, the rest are places of this frame and `call`'s.
        unsafe { sys::pgr_shim_shmem_init(c"Postgres-R".as_ptr(), bytes, out, found_at, e) }
    })?;
    let base = start.cast::<u8>();
    let base = base.wrapping_add(base.align_offset(4096));
    // SAFETY: `size` reserved room for both, and 4096 bytes more for the alignment. Nobody else
    // uses the memory yet, and the kernel has just mapped it.
    let shared = unsafe {
        base.cast::<Server>().write(Server::default());
        Shared::init(base.add(size_of::<Server>()), shape)
    };
    shared.control().bell.wake_fd.store(
        WAKE_FD.load(Ordering::Relaxed).cast_unsigned(),
        Ordering::Relaxed,
    );
    let began = super::backend::now().cast_unsigned();
    shared
        .control()
        .sessions
        .conflicts
        .began
        .store(began, Ordering::Relaxed);
    BASE.store(base, Ordering::Relaxed);
    // This happens once in each start of the server, and the memory lives as long as the process.
    SHARED.store(Box::into_raw(Box::new(shared)), Ordering::Release);
    Ok(())
}

/// Sets the eventfd that wakes the coordinator. Must be called before [`init`].
pub fn set_wake_fd(fd: i32) {
    WAKE_FD.store(fd, Ordering::Relaxed);
}

/// The imessages and the shared state of the group. `None` if this server takes no part in
/// replication.
#[must_use]
pub fn try_shared() -> Option<Shared> {
    // SAFETY: null, or made by `init` in this process or its parent. It is never freed.
    unsafe { SHARED.load(Ordering::Acquire).as_ref() }.copied()
}

/// Like [`try_shared`], where the memory must exist: after a test of `pgr_enabled`, or in a process
/// of this library.
#[must_use]
pub fn shared() -> Shared {
    try_shared().expect("shared memory of replication exists")
}

/// The server's part of the memory. It exists if [`shared`] does.
#[must_use]
pub fn server() -> &'static Server {
    let base = BASE.load(Ordering::Acquire);
    assert!(!base.is_null(), "shared memory of replication exists");
    // SAFETY: `init` laid it out, and it contains only atomics.
    unsafe { &*base.cast::<Server>() }
}

/// Number of this process's slot.
#[must_use]
pub fn my_slot() -> SlotNo {
    // SAFETY: a variable of this process, which was set with its PGPROC.
    let number = unsafe { sys::MyProcNumber };
    assert!(number >= 0, "the process has a PGPROC");
    SlotNo(number.cast_unsigned())
}

/// Runs `body` while no other process writes or removes `pg_group.state`.
pub fn with_state_lock<T>(body: impl FnOnce() -> T) -> T {
    // SAFETY: the process has a PGPROC. It holds no lock that must be taken after this one.
    unsafe { sys::pgr_shim_state_lock() };
    // SAFETY: this process has just taken the lock. It is released even if `body` panics.
    let _release = std::mem::DropGuard::new((), |()| unsafe { sys::pgr_shim_state_unlock() });
    body()
}

/// See [`Membership`].
#[must_use]
pub fn group() -> &'static Membership {
    &shared().control().group
}

/// See [`CommitOrder`].
#[must_use]
pub fn order() -> &'static CommitOrder {
    &shared().control().order
}

/// See [`Reports`].
#[must_use]
pub fn reports() -> &'static Reports {
    &shared().control().reports
}

/// See [`Applied`].
#[must_use]
pub fn applied() -> &'static Applied {
    &shared().control().applied
}

/// See [`Chores`].
#[must_use]
pub fn chores() -> &'static Chores {
    &shared().control().chores
}

/// See [`Sessions`].
#[must_use]
pub fn sessions() -> &'static Sessions {
    &shared().control().sessions
}

/// See [`Bell`].
#[must_use]
pub fn bell() -> &'static Bell {
    &shared().control().bell
}

/// Locks and leases that span the group.
#[must_use]
pub fn lock_state() -> &'static SharedLockState {
    &reports().lock_state
}

/// Counts a conflict on a relation in the database of this process; 0 if none is known.
pub fn count_conflict(relation: u32, kind: conflicts::Kind) {
    (sessions().conflicts).count(super::backend::database(), relation, kind);
}
