//! The state of the group on this server, in parts by who writes them. Any process may read.

use super::blockers::Blockers;
use super::cancels::Cancels;
use super::conflicts::Conflicts;
use super::databases::Databases;
use super::dependents::Dependents;
use super::exports::Exports;
use super::failover::FailoverSlots;
use super::firing::Firing;
use super::health::{Disks, HealthTable};
use super::last_changesets::LastChangesets;
use super::maintenance_delay::MaintenanceDelayBudget;
use super::members::{MemberTable, OpenTable, Text};
use super::pacer::Pacer;
use super::ranges::Ranges;
use super::readers::Readers;
use super::role_oids::RoleOids;
use super::row_check::Checks;
use super::row_hashes::RowHashes;
use super::search_hints::SearchHints;
use super::swap::SwapRequest;
use super::sync::{AtomicU32, AtomicU64, Ordering};
use super::table_changes::TableChanges;
use super::template_copies::TemplateCopies;
use super::trips::Trips;
use super::turn::Turn;
use super::unlogged::Unlogged;
use super::watchers::Watched;
use crate::group_state::GroupState;
use crate::ids::{Gid, GroupId, MemberId};
use crate::locks::lock_state::SharedLockState;
use crate::release;

/// All parts. Each begins on a cache line of its own.
#[repr(C)]
#[derive(Debug, Default)]
#[expect(missing_docs, reason = "the types explain the fields")]
pub struct Control {
    pub group: Membership,
    pub order: CommitOrder,
    pub reports: Reports,
    pub applied: Applied,
    pub chores: Chores,
    pub sessions: Sessions,
    pub bell: Bell,
    pub watched: Watched,
}

/// What this server is in its group. The coordinator writes it while it runs a member.
/// Before that the startup process does, or the statement that makes the server one.
#[repr(C, align(64))]
#[derive(Debug)]
pub struct Membership {
    /// A `GroupState`. Written by the coordinator (release), and by START before there is one.
    pub state: AtomicU32,
    /// Incremented with every change of `state` or `database`. Processes compare it to learn of a
    /// change.
    pub epoch: AtomicU32,
    /// OID of the replicated database, 0 for none. Written at server start, by START and by STOP.
    pub database: AtomicU32,
    /// OID of a database whose group this server has left while other members went on; 0 for none.
    /// Written at server start, and by the process that changes it.
    pub left: AtomicU32,
    /// This member's number. Written with `state`.
    pub member: AtomicU32,
    /// This member's incarnation. Written with `state`.
    pub incarnation: AtomicU32,
    /// Random name of the group. Written with `state`.
    pub group_id: AtomicU64,
    /// The group's name. Written at server start and by START.
    pub group_name: Text,
    /// Reason why the group failed on this server. Written by the coordinator before `state`.
    pub failure: Text<64>,
    /// 1 if it needs a new copy, and may not take one by itself. Written by the coordinator.
    pub keeps_data: AtomicU32,
    /// The [level](release) of the group. Written at server start, and by the coordinator.
    pub level: AtomicU32,
    /// 1 once the group gives versions to columns. Written at server start, when the server enters
    /// a group, and by the coordinator.
    pub column_versions: AtomicU32,
    /// GID that the WAL of this copy had reached when recovery ended. Written by the startup
    /// process.
    pub recovered_gid: AtomicU64,
}

impl Default for Membership {
    fn default() -> Self {
        Self {
            state: AtomicU32::new(0),
            epoch: AtomicU32::new(1),
            database: AtomicU32::new(0),
            left: AtomicU32::new(0),
            member: AtomicU32::new(0),
            incarnation: AtomicU32::new(0),
            group_id: AtomicU64::new(0),
            group_name: Text::default(),
            failure: Text::default(),
            keeps_data: AtomicU32::new(0),
            level: AtomicU32::new(0),
            column_versions: AtomicU32::new(0),
            recovered_gid: AtomicU64::new(0),
        }
    }
}

impl Membership {
    /// The state of the group on this server.
    pub fn state(&self) -> GroupState {
        GroupState::from_u32(self.state.load(Ordering::SeqCst)).unwrap_or_default()
    }

    /// Makes this server a member that is closed. Whoever sees the database sees that state.
    pub fn begin_recovery(&self, database: u32) {
        self.state
            .store(GroupState::Recovering as u32, Ordering::SeqCst);
        self.database.store(database, Ordering::SeqCst);
    }

    /// Whether this member takes writes, as far as its group is concerned.
    pub fn is_online(&self) -> bool {
        self.state() == GroupState::Online
    }

    /// Whether the replicated databases are open to sessions.
    pub fn is_open(&self) -> bool {
        matches!(self.state(), GroupState::Online | GroupState::NoQuorum)
    }

    /// Whether they are open in this incarnation. A later one doesn't know what was sent to it.
    pub fn is_open_in(&self, incarnation: u32) -> bool {
        self.is_open() && self.incarnation.load(Ordering::SeqCst) == incarnation
    }

    /// Whether this member has left or failed, or there is no group.
    pub fn has_ended(&self) -> bool {
        matches!(
            self.state(),
            GroupState::Off | GroupState::Failed | GroupState::Left
        )
    }

    /// Number of this member; 0 if it has none.
    pub fn me(&self) -> MemberId {
        MemberId(self.member.load(Ordering::Relaxed) as u16)
    }

    /// The random name of the group.
    pub fn id(&self) -> GroupId {
        GroupId(self.group_id.load(Ordering::Relaxed))
    }

    /// The level of the group.
    pub fn level(&self) -> u8 {
        self.level.load(Ordering::Relaxed) as u8
    }

    /// Whether the group gives versions to columns.
    pub fn has_column_versions(&self) -> bool {
        self.column_versions.load(Ordering::SeqCst) != 0
    }

    /// Notes whether it does.
    pub fn set_column_versions(&self, are_given: bool) {
        self.column_versions
            .store(are_given.into(), Ordering::SeqCst);
    }

    /// See [`release::may_have_previous`].
    pub fn may_have_previous_release(&self) -> bool {
        release::may_have_previous(self.level())
    }
}

/// The commit order. The process whose turn it is writes it, and those that wait for it.
#[repr(C, align(64))]
#[derive(Debug, Default)]
pub struct CommitOrder {
    /// Commit order of the commit records in WAL.
    pub logged: Turn,
    /// Commit order of visibility. The last GID that passed is the member's `last_committed_gid`.
    pub visible: Turn,
    /// No snapshot shows a higher GID than this one, or than the last that has passed `visible`.
    /// Written at that turn, before the commit becomes visible.
    pub revealed: AtomicU64,
    /// Helpers that wait for a GID to become visible.
    pub dependents: Dependents,
    /// Sessions that wait for a GID to become visible.
    pub readers: Readers,
    /// Highest GID whose worker has let go of its locks before a helper has committed it. Written
    /// by these workers.
    pub replaced_gid: AtomicU64,
    /// GID of the schema change that a helper applies, until all sessions are told of it; else 0.
    pub invalidating: AtomicU64,
    /// Hashes of changed rows, which members compare too.
    pub row_hashes: RowHashes,
    /// The commits that a member may not have promised yet.
    pub recent: super::recent::Recent,
}

impl CommitOrder {
    /// The highest visible GID. All lower ones are visible too.
    pub fn shown(&self) -> Gid {
        self.visible.passed()
    }

    /// The highest GID that a snapshot from before this call can show.
    pub fn shown_at_most(&self) -> Gid {
        Gid(self.revealed.load(Ordering::SeqCst)).max(self.shown())
    }
}

/// What the coordinator tells the other processes. Only it writes this, relaxed unless a field
/// says otherwise.
#[repr(C, align(64))]
#[derive(Debug, Default)]
pub struct Reports {
    /// Highest GID up to which all commit records are on this server's disk.
    pub flushed_gid: AtomicU64,
    /// Last GID certified here.
    pub ordered_gid: AtomicU64,
    /// The last GID that may have changed catalogs.
    pub catalog_gid: AtomicU64,
    /// The last GID that has changed what a login reads.
    pub login_gid: AtomicU64,
    /// Size in kilobytes of the largest changeset that all members have room for, as far as they
    /// have reported it.
    pub changeset_kb: AtomicU32,
    /// The lowest `max_prepared_transactions` of the other members, plus 1; 0 if none is known.
    pub others_max_prepared: AtomicU32,
    /// Changesets that wait for a helper or are being applied.
    pub apply_queue: AtomicU32,
    /// Multicasts of this member that have no verdict yet.
    pub in_flight: AtomicU32,
    /// 1 while this member runs the subscriptions of its database: it is the leader, and online
    /// (sequentially consistent).
    pub runs_subscriptions: AtomicU32,
    /// 1 while this member runs the background workers that run on one member only (sequentially
    /// consistent).
    pub runs_singletons: AtomicU32,
    /// What time it can be, by the clocks of the other members.
    pub time_bounds: super::clock::SharedBounds,
    /// The same by as many of them as make a majority with this member.
    pub seconded_time: super::clock::SharedBounds,
    /// 1 once this server has compared its clock with those of the members that it reaches.
    pub has_compared_clocks: AtomicU32,
    /// The time of the last commit that was ordered, as a `TimestampTz`; 0 if there is none.
    pub last_commit_time: AtomicU64,
    /// Slot + 1 of the coordinator, 0 while none runs (release).
    pub coordinator_slot: AtomicU32,
    /// What is wrong with the engine while the member goes on; empty if nothing is.
    pub engine_problem: Text,
    /// Why this server is still joining; empty if there is no reason yet.
    pub join_problem: Text,
    /// What an administrator must do about an upgrade, so that this member opens; or empty.
    pub upgrade_step: Text,
    /// The `GroupState` that is shown while this member is online.
    pub online_as: AtomicU32,
    /// Whether this server's disks take writes.
    pub disks: Disks,
    /// A GID that a helper has failed to apply for lack of a resource. The lack is over as soon as
    /// that GID is visible.
    pub lacking_gid: AtomicU64,
    /// When that began, in µs of the monotonic clock.
    pub lacking_since: AtomicU64,
    /// What it has lacked.
    pub lack: Text,
    /// The number of a witness that has no room for more commits; 0 if there is none.
    pub full_witness: AtomicU32,
    /// The size of the group log, for the statistics view.
    pub log: super::health::LogReport,
    /// Health of the members, for the statistics view.
    pub health: HealthTable,
    /// Their read leases, for the statistics view.
    pub leases: super::leases::LeaseTable,
    /// Members, for the statistics view.
    pub members: MemberTable,
    /// Large transactions, for the statistics view.
    pub open_transactions: OpenTable,
    /// The limit on commits while a member falls behind.
    pub pacer: Pacer,
    /// Locks and leases that span the group.
    pub lock_state: SharedLockState,
}

/// What follows from the changesets that helpers apply. They write it, unless a type says
/// otherwise.
#[repr(C, align(64))]
#[derive(Debug, Default)]
pub struct Applied {
    /// Unlogged tables whose next write is reported.
    pub unlogged: Unlogged,
    /// Roles that other members have under the same OIDs. Written by workers and helpers.
    pub role_oids: RoleOids,
    /// The replicated databases beside `database`.
    pub databases: Databases,
    /// The logical slots that all members have.
    pub failover: FailoverSlots,
    /// When a helper last began a transaction of another member, in µs.
    pub applied_at: AtomicU64,
    /// The tables that helpers have changed.
    pub table_changes: TableChanges,
    /// The last changeset of each member.
    pub last_changesets: LastChangesets,
    /// Triggers that are fired while changes are applied.
    pub firing: Firing,
    /// Time for which maintenance has delayed apply, limited by `replication_max_apply_delay`.
    /// Written by helpers.
    pub timeout: MaintenanceDelayBudget,
    /// Local work that has been in the way of helpers.
    pub blockers: Blockers,
}

/// Work beside the commit order. Its background processes write this, and those that start them.
#[repr(C, align(64))]
#[derive(Debug, Default)]
pub struct Chores {
    /// 0 if no process builds indexes in the background. Otherwise how far it is; see
    /// `member/index_builder.rs`.
    pub rebuilding: AtomicU32,
    /// Number of the database in which indexes were built last.
    pub rebuilt_database: AtomicU32,
    /// Comparisons of rows with other members.
    pub checks: Checks,
    /// Exported snapshots that all members have.
    pub exports: Exports,
    /// Copies of templates.
    pub template_copies: TemplateCopies,
    /// Background workers that start singletons (`process/launchers.rs`).
    pub launchers: [AtomicU64; 16],
}

/// What any process may write.
#[repr(C, align(64))]
#[derive(Debug, Default)]
pub struct Sessions {
    /// Counters since the server started. Any process adds to them.
    pub counters: Counters,
    /// Conflicts by kind and relation.
    pub conflicts: Conflicts,
    /// Round trips of sessions to other members.
    pub trips: Trips,
    /// What SERIALIZABLE transactions search for, as a hint for writers.
    pub search_hints: SearchHints,
    /// Values of sequences that belong to this member. Protected by a lock of their own; see
    /// `ranges.rs`.
    pub ranges: Ranges,
    /// Cancel requests for other members.
    pub cancels: Cancels,
    /// The statement that changes the engine.
    pub swap: SwapRequest,
    /// The time of the last commit of any process here, as a `TimestampTz`; 0 if there is none.
    pub last_commit_time: AtomicU64,
    /// The number of sessions that have asked all others to end.
    pub enders: AtomicU32,
}

/// How processes wake the coordinator.
#[repr(C, align(64))]
#[derive(Debug)]
pub struct Bell {
    /// While the coordinator sleeps or is about to: the number of commits that wake it; else 0. See
    /// `wake.rs`.
    pub coordinator_sleeping: AtomicU32,
    /// When the first commit came that has not woken the coordinator, in µs of the monotonic clock;
    /// 0 if none did. Written by that worker, and reset by the coordinator (relaxed).
    pub unnoticed_since: AtomicU64,
    /// 1 while the coordinator sleeps although work waits for a free helper. See `wake.rs`.
    pub work_waits: AtomicU32,
    /// The eventfd that wakes the coordinator, all ones for none. Written by the postmaster, before
    /// any fork.
    pub wake_fd: AtomicU32,
}

impl Default for Bell {
    fn default() -> Self {
        Self {
            coordinator_sleeping: AtomicU32::new(0),
            unnoticed_since: AtomicU64::new(0),
            work_waits: AtomicU32::new(0),
            wake_fd: AtomicU32::new(u32::MAX),
        }
    }
}

/// Counters for the statistics view.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Counters {
    /// Transactions of this member committed through the group.
    pub commits: AtomicU64,
    /// Transactions of other members applied.
    pub applied: AtomicU64,
    /// Transactions of this member whose changeset a helper applied.
    pub replays: AtomicU64,
    /// Times that a session has taken locks or a value under a loan.
    pub loan_uses: AtomicU64,
    /// Errors of helpers.
    pub helper_errors: AtomicU64,
    /// Errors of triggers fired for changes of other members.
    pub trigger_errors: AtomicU64,
    /// Bytes of this member's changesets, with the fragments sent ahead of them.
    pub changeset_bytes: AtomicU64,
}
