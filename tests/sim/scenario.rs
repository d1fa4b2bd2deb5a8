//! What a seed decides before the first event: size, pace, faults.

use crate::lockers::habits::Habits;
use crate::polling;
use crate::system::{Flaws, SYSTEMS};
use crate::weather::Weather;
use pgr_core::certifier::parameters::GroupParameters;
use support::rng::Rng;

/// A bug put in on purpose, to show that the checkers see it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Plant {
    None,
    /// Row locks do not reach the writeset.
    NoLockOnlyKeys,
    /// Keys carry the GID of the multicast instead of that of the lock.
    LateSince,
    /// Unique keys do not reach the writeset.
    NoUniqueKeys,
    /// What was only read does not reach the writeset.
    NoReadKeys,
    /// Children that come are not named, and it is not said that there are any.
    NoEntryKeys,
    /// The log is said to be durable before it is.
    DeliverBeforeDisk,
    /// Helpers start without waiting for what their changeset depends on.
    NoDependencies,
    /// Of what is applied together, only the first waits for what it depends on.
    FirstDependenciesOnly,
    /// What depends on one that is applied together with it waits for nothing else.
    HighestDependencyOnly,
    /// What is applied together is committed before its turn.
    PastGate,
    /// A GID that was counted right before a crash gets another group id afterwards.
    CountsAgain,
    /// Whoever is in the way of a helper's lock is waited for.
    NobodyGivesWay,
    /// What could not be applied together is reported as applied.
    GivenUpIsDone,
    /// A blocked helper drops what it has behind, and does not say so.
    DroppedIsKept,
    /// A client is told that it has committed when its changeset was sent.
    EarlyAnswer,
    /// One member reads some of the delivered changesets differently.
    WrongVerdict,
    /// What a system has taken counts as being with its receivers.
    TrustsDelivery,
    /// What a system delivers counts as whole and in order.
    TrustsMessages,
    /// A connection counts as alive until a system says that its other end is gone.
    TrustsViews,
    /// A session uses a lock before its member shows the GID of the grant.
    IgnoresGid,
    /// A session releases its locks without the GID that the next holder must see.
    ReleasesWithoutGid,
    /// A changeset does not name the fencing token of its locks.
    NoFence,
    /// A session keeps its advisory locks although its member is cut off.
    NoTimer,
    /// A session takes a weak table lock without looking for strong ones.
    NoAnnouncement,
    /// Nobody searches for deadlocks.
    NoSearch,
    /// COMMIT does not wait for the members that have a read lease.
    EarlyAcknowledgement,
    /// A reader tells of all that its member shows.
    AnswersAtOnce,
    /// A reader takes the rows that its server had at its start for promised.
    ForgetsInherited,
    /// The answer after a grant does not wait for the grant's GID.
    GrantIsNotMet,
    /// Nor does it wait for a holder of its own member that has ended since the grant.
    OwnHolderIsNotMet,
    /// The answer after a survey does not wait for what the other members have delivered.
    SurveyIsNotMet,
    /// A survey of writers does not wait for a silent member.
    SurveyGivesUp,
    /// An answer waits for the promises of the other members, and not for that of its own.
    PromisesNothingItself,
    /// A member without a read lease holds no answer.
    HoldsOnlyWithLease,
    /// The lock manager does not learn that a session holds its answer.
    HoldsUnnoticed,
    /// Members promise only the commits whose COMMIT waits for that.
    PromisesOnlyAwaited,
    /// A clock is far slower than leases allow for.
    SlowClock,
    /// The home of the sequence hands out values although its lease has run out.
    ValuesWithoutLease,
    /// The home of the sequence does not learn that a transaction with a new id is going to draw.
    DrawsOutOfLine,
    /// Verdicts rely on the locks that PREPARE has given up.
    TrustsPrepared,
    /// Verdicts rely on the locks of a foreign commit whose member was expelled.
    TrustsExpelled,
    /// Verdicts take a lock of the same key for one of an equal row.
    TrustsTwins,
    /// A session uses a prefetched lock before it sees its GID.
    IgnoresPrefetchedGid,
    /// A session waits while it has prefetched locks.
    KeepsPrefetched,
    /// A session encloses its locks, whatever release the others run.
    IgnoresOldMembers,
    /// A loan does not list the keys that others hold.
    LoanWithoutList,
    /// A loan does not name the GID that its borrower must see.
    LoanWithoutGid,
    /// A borrower does not tell which keys it still holds.
    ReturnWithoutLocks,
    /// A borrower does not tell what was committed under the keys that it has released.
    ReturnWithoutGid,
    /// A borrower returns a value that a session has got.
    ReturnsUsedValue,
    /// A home answers "busy" to each request that does not wait.
    RefusesFreeLocks,
    /// A lock is refused without a question to its holder's member.
    TrustsOwnCopy,
    /// A transaction is not marked as ending when its changeset is sent.
    EndsUnmarked,
    /// A rollback gives no notice to the members that skip its rows without a question.
    GivesNoNotice,
    /// The leader grants the locks that a changeset encloses, whoever holds them.
    GrantsAllEnclosed,
    /// Enclosed locks count as granted although the directory has changed since.
    TrustsFormerHome,
}

/// The kind of group that a seed runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Its locks span the group, as by default. Members connect by TCP.
    GroupLocks,
    /// No session takes a lock of the group, so certification alone keeps them apart.
    Trespassers,
    /// Likewise, and one of [`SYSTEMS`] carries the connections.
    OverSystem,
    /// The defaults, for minutes without a fault, while the delays of all links drift and burst.
    Drifting,
    /// The same, but a minority is far away for most of that time.
    Distant,
    /// Sessions only read what others commit without waiting, and then a follower stands still.
    Polling,
}

/// What the first checkpoint says of the group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Past {
    /// This release has begun it.
    None,
    /// It has the defaults of the previous release, which some members still run.
    PreviousRelease,
    /// The previous release has run it with local locks, and all members have been upgraded.
    WeakerMode,
    /// The same with the first release.
    FirstRelease,
}

#[derive(Clone, Debug)]
pub struct Scenario {
    pub plant: Plant,
    pub past: Past,
    /// The system that carries the connections, if one does.
    pub system: Option<Flaws>,
    /// What sessions do with the locks of the group, if it has any.
    pub locking: Option<Habits>,
    /// Whether members have different priorities to lead, and pass on cancel requests.
    pub has_priorities: bool,
    /// Members that the group is born with.
    pub members: usize,
    pub sessions: u32,
    pub helpers: u32,
    /// Transactions that clients begin while faults happen.
    pub transactions: u64,
    /// Ticks while faults happen.
    pub safety_ticks: u64,
    /// Milliseconds.
    pub net_delay_max: u64,
    pub weather: Weather,
    pub disk_delay_max: u64,
    /// Writes to the log that take seconds, per mille.
    pub disk_stalls: u64,
    pub think_max: u64,
    /// Ticks during which messages wait for others, per mille.
    pub holds: u64,
    /// Frames lost on a connection that stays up, per mille.
    pub loss: u64,
    /// Milliseconds between faults, on average; 0 is never.
    pub fault_every: u64,
    /// Weights of the faults.
    pub faults: Faults,
    /// Transactions that send entries ahead of their commit, per mille.
    pub large: u64,
    /// Helpers that fail, per mille of changesets.
    pub helper_failures: u64,
    /// Milliseconds that a helper of some members takes for a change while faults happen; a bit a
    /// site.
    pub apply_max: u64,
    pub slow_sites: u64,
    /// Moves after which what is applied together is given up, per mille.
    pub gives_up: u64,
    /// Helpers and sessions take locks that no key stands for.
    pub unkeyed_locks: bool,
    pub parameters: GroupParameters,
    /// Bytes of log kept for members that lag.
    pub keep_bytes: u64,
    pub segment_bytes: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Faults {
    pub crash: u64,
    pub crash_all: u64,
    pub partition: u64,
    pub cut: u64,
    pub pause: u64,
    pub kill_session: u64,
    pub join: u64,
    pub stop: u64,
    pub fail_sync: u64,
    pub stall_helpers: u64,
    pub shut_down: u64,
    pub drain: u64,
    pub separate: u64,
    pub narrow: u64,
}

/// Bytes of log that no seed reaches.
const KEEP_ALL: u64 = 1 << 30;

impl Scenario {
    /// The log may be cut before every member has what it holds.
    pub fn may_outdate(&self) -> bool {
        self.keep_bytes < KEEP_ALL
    }

    pub fn of(rng: &mut Rng, kind: Kind, plant: Plant) -> Scenario {
        let is_long = matches!(kind, Kind::Drifting | Kind::Distant);
        let calm = is_long
            || kind == Kind::Polling
            || rng.per_mille(if kind == Kind::GroupLocks { 200 } else { 150 });
        let weight = |rng: &mut Rng, max| {
            if rng.per_mille(500) {
                rng.below(max)
            } else {
                0
            }
        };
        let keep_bytes = rng.pick(&[KEEP_ALL, KEEP_ALL, KEEP_ALL, 20_000]);
        let faults = Faults {
            crash: weight(rng, 10),
            crash_all: weight(rng, 3),
            partition: weight(rng, 10),
            cut: weight(rng, 10),
            pause: weight(rng, 10),
            kill_session: weight(rng, 10),
            join: weight(rng, 4),
            // A group whose member left must not need the vote of one that lost its log.
            stop: if keep_bytes == KEEP_ALL {
                weight(rng, 2)
            } else {
                0
            },
            fail_sync: weight(rng, 4),
            stall_helpers: weight(rng, 20),
            shut_down: weight(rng, 6),
            drain: weight(rng, 6),
            separate: weight(rng, 10),
            narrow: weight(rng, 6),
        };
        let mut scenario = Scenario {
            plant,
            locking: None,
            has_priorities: rng.per_mille(250) && plant == Plant::None,
            system: (kind == Kind::OverSystem).then(|| rng.pick(&SYSTEMS)),
            members: rng.pick(&[1, 2, 3, 3, 3, 3, 4, 5]),
            sessions: rng.between(1, 4) as u32,
            helpers: rng.between(1, 3) as u32,
            transactions: rng.between(20, 200) * rng.pick(&[1, 1, 1, 4]),
            safety_ticks: rng.between(30, 250),
            net_delay_max: rng.pick(&[2, 5, 20, 80]),
            weather: Weather::default(),
            disk_delay_max: rng.pick(&[1, 5, 20, 150]),
            disk_stalls: if calm { 0 } else { rng.pick(&[0, 0, 5, 50]) },
            think_max: rng.pick(&[5, 30, 100]),
            holds: rng.pick(&[0, 0, 300]),
            loss: if calm {
                0
            } else {
                rng.pick(&[0, 0, 0, 10, 100])
            },
            fault_every: if calm {
                0
            } else {
                rng.pick(&[200, 500, 1000, 2000])
            },
            faults,
            large: rng.pick(&[0, 50, 300]),
            helper_failures: rng.pick(&[0, 0, 50, 200]),
            apply_max: rng.pick(&[3, 30, 150, 400]),
            slow_sites: rng.below(32),
            past: rng.pick(&[Past::None, Past::None, Past::FirstRelease, Past::WeakerMode]),
            gives_up: rng.pick(&[0, 0, 10, 50]),
            unkeyed_locks: rng.per_mille(300),
            parameters: GroupParameters {
                checkpoint_messages: rng.pick(&[3, 10, 40]),
                checkpoint_bytes: rng.pick(&[300, 3000, 1 << 20]),
                digest_gids: rng.pick(&[2, 5, 20]),
                keys_max: rng.pick(&[60, 400, 100_000]),
                quorum_ticks: rng.between(20, 30) as u32,
                status_ticks: rng.between(1, 5) as u32,
                queue_bytes: rng.pick(&[400, 2000, 1 << 20, 1 << 20]),
                backlog_max: usize::MAX,
                small_max: rng.pick(&[1, 3, 6]),
                open: GroupParameters::default().open,
            },
            keep_bytes,
            segment_bytes: rng.pick(&[2 << 10, 8 << 10, 64 << 10]),
        };
        scenario.parameters.backlog_max = scenario.parameters.queue_bytes / 200;
        match kind {
            Kind::GroupLocks => scenario.with_locks(rng, calm),
            Kind::Drifting | Kind::Distant => scenario.for_minutes(rng, kind),
            Kind::Polling => scenario.for_polling(rng),
            Kind::Trespassers | Kind::OverSystem => scenario,
        }
    }

    /// Sessions of all members commit at similar rates.
    fn for_minutes(self, rng: &mut Rng, kind: Kind) -> Scenario {
        let members = rng.pick(&[3, 3, 5]);
        let far_sites = if kind == Kind::Distant {
            members / 2
        } else {
            0
        };
        Scenario {
            members,
            past: Past::None,
            locking: Some(Habits::brisk(rng)),
            has_priorities: false,
            transactions: 0,
            safety_ticks: 1200,
            net_delay_max: 2,
            weather: Weather::changing(rng, (0..far_sites).collect()),
            disk_delay_max: 1,
            helper_failures: 0,
            holds: 0,
            slow_sites: 0,
            keep_bytes: KEEP_ALL,
            parameters: GroupParameters::default(),
            ..self
        }
    }

    fn for_polling(self, rng: &mut Rng) -> Scenario {
        Scenario {
            locking: Some(Habits {
                reading: 1000,
                only_reads: true,
                declining: rng.pick(&[None, Some(0), Some(1)]),
                ..Habits::brisk(rng)
            }),
            transactions: u64::MAX,
            safety_ticks: polling::TICKS,
            weather: Weather::default(),
            ..self.for_minutes(rng, Kind::Polling)
        }
    }

    /// Leases need a quicker network and disk than the order does. Sessions that change rows take
    /// no locks of the group, so verdicts can rely on these only in the seeds without them.
    fn with_locks(self, rng: &mut Rng, calm: bool) -> Scenario {
        // Each partition ends the one before, so only rare ones outlast the leases.
        let needs_long_cuts = matches!(self.plant, Plant::NoTimer | Plant::ValuesWithoutLease);
        let (faults, fault_every) = match !calm && (needs_long_cuts || rng.per_mille(200)) {
            true => (
                Faults {
                    partition: 1,
                    ..Faults::default()
                },
                4000,
            ),
            false
                if !calm
                    && matches!(self.plant, Plant::ForgetsInherited | Plant::SurveyIsNotMet) =>
            {
                (
                    Faults {
                        crash: 1,
                        stall_helpers: 2,
                        ..Faults::default()
                    },
                    1000,
                )
            }
            false => (self.faults.clone(), self.fault_every * 2),
        };
        let habits = Habits::of(rng, !calm, self.plant);
        let is_old = rng.per_mille(300) || self.plant == Plant::IgnoresOldMembers;
        Scenario {
            faults,
            fault_every,
            past: if is_old {
                Past::PreviousRelease
            } else {
                Past::None
            },
            locking: Some(habits),
            members: rng.pick(&[2, 3, 3, 3, 4, 5]),
            transactions: rng.pick(&[0, 0, self.transactions]),
            safety_ticks: rng.between(100, 200),
            net_delay_max: rng.pick(&[2, 5, 10, 40]),
            weather: Weather::steady(Vec::from_iter((!calm && rng.per_mille(300)).then_some(0))),
            disk_delay_max: rng.pick(&[1, 5, 20]),
            helper_failures: if calm { 0 } else { rng.pick(&[0, 0, 0, 5]) },
            holds: self.holds / 10,
            keep_bytes: if self.may_outdate() {
                200_000
            } else {
                KEEP_ALL
            },
            ..self
        }
    }
}
