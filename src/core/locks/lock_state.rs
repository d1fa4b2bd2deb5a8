//! The state of locks and leases that sessions read from shared memory. They do so for each
//! statement and each weak lock, and take no LWLock for it.

use super::key::{Key, Lock, Mode, Space};
use crate::ids::Gid;
use crate::limits::READ_LEASE;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::Duration;

const REMOTE_LOCK_BUCKETS: usize = 1024;

/// The state of locks and leases on this member. Its manager writes it, unless a field says
/// otherwise.
#[repr(C)]
#[derive(Debug)]
pub struct SharedLockState {
    /// Whether the manager has begun, and the server has not left its group since.
    pub(super) has_group: AtomicBool,
    /// Whether the directory gives this member a read lease.
    pub(super) has_lease: AtomicBool,
    /// Other members have a fencing token, too.
    pub(super) has_peers: AtomicBool,
    /// This member is the home of all spaces.
    pub(super) serves_all: AtomicBool,
    /// Whether this member was the leader at the last tick.
    pub(super) leads: AtomicBool,
    /// Set by statements that rely on the lease, and reset at each tick.
    pub(super) has_readers: AtomicBool,
    /// Whether another member expects a notice before a transaction ends without a changeset.
    pub(super) owes_notice: AtomicBool,
    /// The version of the directory.
    pub(super) version: AtomicU64,
    /// The token under which sessions take locks; 0 while they can take none.
    pub(super) fencing_token: AtomicU64,
    /// The last fencing token that has expired because the group has ended with this member.
    pub(super) waived: AtomicU64,
    /// The last fencing token that the member has given up. Sessions write it, too.
    resigned: AtomicU64,
    /// The time until which the fencing token is known to have lasted, in µs: when the manager
    /// asked for the last read barrier that was answered. 0 if none was.
    pub(super) confirmed: AtomicU64,
    /// The time of the manager's last tick, in µs.
    pub(super) ticked: AtomicU64,
    /// Until when sessions may keep their advisory locks without another confirmation, in µs.
    advisory_until: AtomicU64,
    /// The GID that this member has promised its statements to see.
    pub(super) must_see: AtomicU64,
    /// The GID that all members with a lease have promised.
    pub(super) acknowledged: AtomicU64,
    /// What the server showed when the manager began.
    pub(super) inherited: AtomicU64,
    /// One more than the GID after which all commits have exact keys, or 0. Set by the replica.
    exact_after: AtomicU64,
    /// Counts of remote strong locks, by the hashes of their keys.
    remote_locks: [RemoteLockBucket; REMOTE_LOCK_BUCKETS],
}

#[repr(C)]
#[derive(Debug, Default)]
struct RemoteLockBucket {
    /// Strong locks that are held or awaited, and those of them that conflict with a weak mode.
    all: AtomicU32,
    against_weak: AtomicU32,
    /// The highest GID that was committed under the strong locks that have ended.
    last: AtomicU64,
}

impl RemoteLockBucket {
    fn count(&self, is_weak: bool) -> &AtomicU32 {
        if is_weak {
            &self.against_weak
        } else {
            &self.all
        }
    }
}

impl Default for SharedLockState {
    fn default() -> SharedLockState {
        SharedLockState {
            has_group: AtomicBool::default(),
            has_lease: AtomicBool::default(),
            has_peers: AtomicBool::default(),
            serves_all: AtomicBool::default(),
            leads: AtomicBool::default(),
            has_readers: AtomicBool::default(),
            owes_notice: AtomicBool::default(),
            version: AtomicU64::default(),
            fencing_token: AtomicU64::default(),
            waived: AtomicU64::default(),
            resigned: AtomicU64::default(),
            confirmed: AtomicU64::default(),
            ticked: AtomicU64::default(),
            advisory_until: AtomicU64::default(),
            must_see: AtomicU64::default(),
            acknowledged: AtomicU64::default(),
            inherited: AtomicU64::default(),
            exact_after: AtomicU64::default(),
            remote_locks: std::array::from_fn(|_| RemoteLockBucket::default()),
        }
    }
}

impl SharedLockState {
    /// Whether all commits after this GID have exact keys.
    #[must_use]
    pub fn is_exact_after(&self, gid: Gid) -> bool {
        (1..=gid.0 + 1).contains(&self.exact_after.load(SeqCst))
    }

    /// Tells from which GID on [`SharedLockState::is_exact_after`] holds, if from any.
    pub fn set_exact_after(&self, gid: Option<Gid>) {
        let word = gid.map_or(0, |gid| gid.0 + 1);
        // A store would take the cache line from all sessions.
        if self.exact_after.load(Relaxed) != word {
            self.exact_after.store(word, SeqCst);
        }
    }

    /// Whether there is a group to ask for locks. There is none yet while a group is formed, or
    /// before a member has read its log.
    #[must_use]
    pub fn has_group(&self) -> bool {
        self.has_group.load(SeqCst)
    }

    /// Whether the directory gives this member a read lease. It may have lapsed.
    #[must_use]
    pub fn has_lease(&self) -> bool {
        self.has_lease.load(Relaxed)
    }

    /// Whether other members may hold locks, too.
    #[must_use]
    pub fn has_peers(&self) -> bool {
        self.has_peers.load(Relaxed)
    }

    /// Whether this member is the home of all spaces. It is only a hint.
    #[must_use]
    pub fn serves_all(&self) -> bool {
        self.serves_all.load(Relaxed)
    }

    /// Whether another member expects a notice before a transaction ends without a changeset. The
    /// session marks its transaction as ending before it asks this.
    #[must_use]
    pub fn owes_notice(&self) -> bool {
        self.owes_notice.load(SeqCst)
    }

    /// The version of the directory. It is no higher than that by which the next request is sent.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version.load(SeqCst)
    }

    /// Whether this member was the leader at the last tick.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.leads.load(Relaxed)
    }

    /// This member's fencing token, once it can take locks; otherwise 0.
    #[must_use]
    pub fn fencing_token(&self) -> u64 {
        self.fencing_token.load(SeqCst)
    }

    /// What changes when a session that waits for the fencing token should look again.
    #[must_use]
    pub fn wake_condition(&self) -> (bool, u64, u64) {
        (
            self.has_group(),
            self.fencing_token(),
            self.confirmed.load(SeqCst),
        )
    }

    /// Whether locks that were taken under this fencing token may be given to others.
    #[must_use]
    pub fn has_lost(&self, fencing_token: u64) -> bool {
        // The manager writes these in the opposite order.
        self.fencing_token() != fencing_token && self.waived.load(SeqCst) != fencing_token
    }

    /// Gives up a fencing token. Sessions release nothing any more, and the manager has it ended.
    pub fn resign(&self, fencing_token: u64) {
        self.resigned.fetch_max(fencing_token, SeqCst);
        let _ = self
            .fencing_token
            .compare_exchange(fencing_token, 0, SeqCst, SeqCst);
    }

    pub(super) fn confirm(&self, asked: u64, advisory_lease: Duration) {
        self.advisory_until
            .fetch_max(asked + advisory_lease.as_micros() as u64, SeqCst);
        self.confirmed.store(asked, SeqCst);
    }

    pub(super) fn has_resigned(&self, fencing_token: u64) -> bool {
        self.resigned.load(SeqCst) == fencing_token
    }

    /// Forgets the fencing tokens and GIDs of an earlier group, whose numbers the next one reuses.
    pub fn forget_group(&self) {
        self.has_group.store(false, SeqCst);
        self.resigned.store(0, SeqCst);
        self.acknowledged.store(0, SeqCst);
    }

    /// Whether this member has learnt within `lease` that it still has its fencing token.
    #[must_use]
    pub fn is_confirmed(&self, now: Duration, lease: Duration) -> bool {
        let confirmed = self.confirmed.load(SeqCst);
        confirmed != 0 && now < Duration::from_micros(confirmed) + lease
    }

    /// Whether the manager has had a tick within this time.
    #[must_use]
    pub fn has_ticked(&self, now: Duration, within: Duration) -> bool {
        now < Duration::from_micros(self.ticked.load(Relaxed)) + within
    }

    /// Whether nobody else can have an advisory lock that was taken under this fencing token.
    #[must_use]
    pub fn keeps_advisory(&self, fencing_token: u64, now: Duration) -> bool {
        let is_confirmed = self.confirmed.load(SeqCst) != 0;
        is_confirmed
            && now < Duration::from_micros(self.advisory_until.load(SeqCst))
            && self.fencing_token() == fencing_token
            || self.waived.load(SeqCst) == fencing_token
    }

    /// The GID that a statement must see, to see all that was acknowledged anywhere before `now`.
    /// `None` if the member has no valid lease.
    #[must_use]
    pub fn fresh_from(&self, now: Duration) -> Option<Gid> {
        if !self.has_readers.load(Relaxed) {
            self.has_readers.store(true, Relaxed);
        }
        // The manager ends a lease before it confirms anything later.
        let is_valid = self.is_confirmed(now, READ_LEASE) && self.has_lease.load(SeqCst);
        is_valid.then(|| Gid(self.must_see.load(SeqCst)))
    }

    /// Statements on all members see this GID.
    #[must_use]
    pub fn acknowledged(&self) -> Gid {
        Gid(self.acknowledged.load(SeqCst))
    }

    /// Whether a client may learn of a GID, if this member shows `visible`: all later statements
    /// see it, here too.
    #[must_use]
    pub fn is_promised(&self, gid: Gid, visible: Gid) -> bool {
        self.acknowledged() >= gid && (visible >= gid || self.must_see.load(SeqCst) >= gid.0)
            || !self.has_group()
    }

    /// Commits up to this GID may have left no trace by which a reader could tell that they are
    /// recent, because the server has restarted or the member has failed since.
    #[must_use]
    pub fn inherited(&self) -> Gid {
        Gid(self.inherited.load(SeqCst))
    }

    /// Announces that a session takes a weak lock. Returns the GID that it must see first. `None`
    /// if it must ask its manager, because somebody may have a strong one.
    #[must_use]
    pub fn admit(&self, backend_state: &BackendLockState, lock: Lock) -> Option<Gid> {
        let id = lock.key.id;
        // Either this sees a new remote strong lock, or the manager sees the announcement.
        backend_state.announce(lock);
        if self
            .remote_lock_bucket(id)
            .count(lock.mode.is_weak())
            .load(SeqCst)
            != 0
        {
            backend_state.withdraw();
            return None;
        }
        Some(self.last_remote_lock(id))
    }

    fn remote_lock_bucket(&self, id: u64) -> &RemoteLockBucket {
        let space = Space::REMOTE_LOCKS;
        &self.remote_locks[Key { space, id }.bucket(REMOTE_LOCK_BUCKETS)]
    }

    /// Notes that a strong lock of this member ends with a GID.
    pub fn end_strong_lock(&self, id: u64, gid: Gid) {
        self.remote_lock_bucket(id).last.fetch_max(gid.0, SeqCst);
    }

    /// A GID that covers all commits under the strong locks of this object that have ended.
    #[must_use]
    pub fn last_remote_lock(&self, id: u64) -> Gid {
        Gid(self.remote_lock_bucket(id).last.load(SeqCst))
    }

    pub(super) fn raise_remote_lock(&self, Lock { key, mode }: Lock) {
        let bucket = self.remote_lock_bucket(key.id);
        bucket.all.fetch_add(1, SeqCst);
        bucket
            .against_weak
            .fetch_add(mode.is_against_weak().into(), SeqCst);
    }

    pub(super) fn lower_remote_lock(&self, Lock { key, mode }: Lock, gid: Gid) {
        let bucket = self.remote_lock_bucket(key.id);
        bucket.last.fetch_max(gid.0, SeqCst);
        let before = bucket.all.fetch_sub(1, SeqCst);
        debug_assert!(before > 0, "{key:?} was not raised");
        bucket
            .against_weak
            .fetch_sub(mode.is_against_weak().into(), SeqCst);
    }

    /// Whether sessions find exactly these remote strong locks in the counts.
    pub(super) fn counts_exactly(&self, locks: impl Iterator<Item = Lock>) -> bool {
        let wanted = SharedLockState::default();
        locks.for_each(|lock| wanted.raise_remote_lock(lock));
        let counts = |b: &RemoteLockBucket| (b.all.load(SeqCst), b.against_weak.load(SeqCst));
        (self.remote_locks.iter().map(counts)).eq(wanted.remote_locks.iter().map(counts))
    }

    /// Forgets all remote strong locks. Those that ended unseen did so by `gid`.
    pub(super) fn reset_remote_locks(&self, gid: Gid) {
        for bucket in &self.remote_locks {
            bucket.last.store(gid.0, SeqCst);
            bucket.all.store(0, SeqCst);
            bucket.against_weak.store(0, SeqCst);
        }
    }
}

/// How a transaction ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// Its last changeset is with the group, so any member may show it.
    Ordered = 1,
    /// It is rolled back, or commits without a changeset.
    Local = 2,
}

/// A transaction of a session, and how far it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress(u32);

impl Progress {
    /// The bits of an [`End`]. The others count the session's transactions.
    const END: u32 = 3;

    /// `None` while the transaction runs.
    #[must_use]
    pub const fn end(self) -> Option<End> {
        match self.0 & Progress::END {
            0 => None,
            1 => Some(End::Ordered),
            _ => Some(End::Local),
        }
    }
}

/// What a session tells its manager without a message.
#[repr(C)]
#[derive(Debug, Default)]
pub struct BackendLockState {
    /// The weak lock that it takes or took last: the mode in the highest byte, and the id. 0 for
    /// none. PostgreSQL's lock manager may not know it yet.
    announced: AtomicU64,
    /// What [`BackendLockState::awaited_for`] reads: a local transaction in the high half.
    awaited: AtomicU64,
    /// The number of the session's database.
    database: AtomicU32,
    /// Whether a strong lock waits for the session. Set by the manager, reset by the session.
    is_watched: AtomicBool,
    /// Whether the session waits for a lock of the group. Only views read this.
    is_waiting: AtomicBool,
    /// The session's PID while it asks for a lock that it will give up without an error; else 0.
    yielding_pid: AtomicU32,
    /// Whether the transaction that is ending releases advisory locks.
    ends_advisory: AtomicBool,
    /// A [`Progress`].
    progress: AtomicU32,
}

impl BackendLockState {
    const MODE_SHIFT: u32 = 56;

    pub(super) fn announce(&self, Lock { key, mode }: Lock) {
        self.database.store(key.space.1, Relaxed);
        (self.announced).store(
            key.id | (mode as u64) << BackendLockState::MODE_SHIFT,
            SeqCst,
        );
    }

    /// Takes the announcement back, because the lock is released or was not taken.
    pub fn withdraw(&self) {
        if self.announced.load(Relaxed) != 0 {
            self.announced.store(0, SeqCst);
        }
    }

    /// Takes the announcement back if it is that of this lock.
    pub fn withdraw_if(&self, lock: Lock) {
        if self.announced() == Some(lock.as_remote_lock()) {
            self.withdraw();
        }
    }

    /// Stands for an OID if a transaction is awaited for several tables.
    pub const SEVERAL_TABLES: u32 = 0;

    /// Notes that `WaitForLockers` waits for the end of this local transaction, because it has a
    /// lock against `lock`. Only waits for readers are noted: a prepared writer keeps its locks.
    pub fn set_awaited(&self, transaction: u32, lock: Lock) {
        if lock.mode != Mode::AccessExclusive {
            return;
        }
        let word = |table: u32| u64::from(transaction) << 32 | u64::from(table);
        let new = word(lock.key.id as u32);
        self.awaited.update(SeqCst, SeqCst, |old| {
            match old != new && old >> 32 == new >> 32 {
                true => word(BackendLockState::SEVERAL_TABLES),
                false => new,
            }
        });
    }

    /// The OID of the table for which this local transaction is awaited.
    #[must_use]
    pub fn awaited_for(&self, transaction: u32) -> Option<u32> {
        let word = self.awaited.load(SeqCst);
        (word >> 32 == u64::from(transaction)).then_some(word as u32)
    }

    /// The weak lock that was announced.
    #[must_use]
    pub fn announced(&self) -> Option<Lock> {
        let word = self.announced.load(SeqCst);
        let mode =
            Mode::from_u8((word >> BackendLockState::MODE_SHIFT) as u8).filter(|_| word != 0)?;
        let id = word & ((1 << BackendLockState::MODE_SHIFT) - 1);
        Some(Lock::new(
            Space::REMOTE_LOCKS.of(self.database.load(Relaxed)),
            id,
            mode,
        ))
    }

    /// Returns whether the manager wants to hear of the locks that the session has just released.
    #[must_use]
    pub fn take_watch(&self) -> bool {
        self.is_watched.load(SeqCst) && self.is_watched.swap(false, SeqCst)
    }

    /// Says whether the session waits for a lock of the group.
    pub fn set_waiting(&self, is_waiting: bool) {
        self.is_waiting.store(is_waiting, Relaxed);
    }

    /// What [`BackendLockState::set_waiting`] has said.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.is_waiting.load(Relaxed)
    }

    /// Says that the process with this PID will withdraw its next request by itself, so that the
    /// request closes no deadlock. 0 ends that.
    pub fn set_yielding(&self, pid: u32) {
        self.yielding_pid.store(pid, SeqCst);
    }

    /// Whether [`BackendLockState::set_yielding`] has said so of this process.
    #[must_use]
    pub fn is_yielding(&self, pid: u32) -> bool {
        self.yielding_pid.load(SeqCst) == pid
    }

    /// Says that the transaction waits for no session any more, and is going to release its locks.
    /// This must come before anything that reveals its end.
    pub fn begin_end(&self, end: End, ends_advisory: bool) {
        self.ends_advisory.store(ends_advisory, SeqCst);
        let count = self.progress.load(Relaxed) & !Progress::END;
        self.progress.store(count | end as u32, SeqCst);
    }

    /// Says that it has released them in the table and in PostgreSQL's lock manager. The session
    /// looks at [`BackendLockState::take_watch`] afterwards.
    pub fn finish_end(&self) {
        let progress = self.progress.load(Relaxed);
        if progress & Progress::END != 0 {
            let next = (progress | Progress::END).wrapping_add(1);
            self.progress.store(next, SeqCst);
        }
    }

    /// The session's current transaction.
    #[must_use]
    pub fn progress(&self) -> Progress {
        Progress(self.progress.load(SeqCst))
    }

    /// The session's current transaction, unless its end would not release such a lock.
    #[must_use]
    pub fn progress_for(&self, is_advisory: bool) -> Option<Progress> {
        let progress = self.progress();
        // If the flag is that of a later transaction, this one has finished.
        (!is_advisory || self.ends_advisory.load(SeqCst)).then_some(progress)
    }

    /// Whether a transaction was ending, and has not finished yet.
    #[must_use]
    pub fn is_still_ending(&self, before: Progress) -> bool {
        before.end().is_some() && (self.progress().0 ^ before.0) & !Progress::END == 0
    }

    /// Returns false if the session was watched already.
    pub(super) fn watch(&self) -> bool {
        !self.is_watched.swap(true, SeqCst)
    }
}
