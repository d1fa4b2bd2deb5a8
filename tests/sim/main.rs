//! A whole group in one process, from one seed: see `README.md`.

mod apply;
mod backend;
mod check;
mod database;
mod disk;
mod faults;
mod group_xids;
mod helper;
mod host;
mod late;
mod link;
mod lockers;
mod locking;
mod model;
mod network;
mod polling;
mod reference;
mod scenario;
mod server;
mod session;
mod supervision;
mod system;
mod tunnel;
mod wait_rule;
mod weather;
mod world;

use pgr_core::datadir::small_bounds;
use scenario::{Kind, Plant};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, Once};
use weather::{FAR_TIME, Roles};
use world::{Summary, World};

const KINDS: [Kind; 3] = [Kind::GroupLocks, Kind::Trespassers, Kind::OverSystem];

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|v| {
        v.parse()
            .unwrap_or_else(|_| panic!("{name}={v} is no number"))
    })
}

/// Shrinks the bounds of this process, if `PGR_SMALL_BOUNDS` asks for that.
fn choose_bounds() {
    static CHOSEN: Once = Once::new();
    CHOSEN.call_once(|| {
        if let Some(seed) = small_bounds::requested().expect("a seed") {
            small_bounds::apply(seed).expect("small bounds");
        }
    });
}

fn run(seed: u64, kind: Kind, plant: Plant) -> Result<Summary, String> {
    run_world(|| World::new(seed, kind, plant, false))
}

/// Runs the scenario that a plant turns on, without its bug.
fn run_control(seed: u64, kind: Kind, plant: Plant) -> Result<Summary, String> {
    run_world(|| {
        let mut world = World::new(seed, kind, plant, false);
        world.ctx.scenario.plant = Plant::None;
        world
    })
}

fn run_world(make: impl FnOnce() -> World) -> Result<Summary, String> {
    choose_bounds();
    catch_unwind(AssertUnwindSafe(|| make().run())).map_err(|panic| {
        match panic.downcast::<String>() {
            Ok(text) => *text,
            Err(other) => other
                .downcast_ref::<&str>()
                .map_or("panic".into(), |s| (*s).to_string()),
        }
    })
}

/// Runs seeds from `first` on, on all cores; gives the failures and the sum of the rest.
fn run_all(
    first: u64,
    count: u64,
    kind: Kind,
    plant: Plant,
    failures_max: usize,
) -> (Vec<(u64, String)>, Summary) {
    let next = AtomicU64::new(first);
    let failures = Mutex::new(Vec::new());
    let sum = Mutex::new(Summary::default());
    let threads = std::thread::available_parallelism().map_or(1, |n| n.get());
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= first + count || failures.lock().unwrap().len() >= failures_max {
                        return;
                    }
                    match run(seed, kind, plant) {
                        Ok(one) => {
                            let mut sum = sum.lock().unwrap();
                            for (what, count) in one.locks {
                                *sum.locks.entry(what).or_default() += count;
                            }
                            sum.committed += one.committed;
                            sum.large += one.large;
                            sum.compressed += one.compressed;
                            sum.compressed_ahead += one.compressed_ahead;
                            sum.together += one.together;
                            sum.early += one.early;
                            sum.gids += one.gids;
                            sum.events += one.events;
                            sum.recovery_ticks = sum.recovery_ticks.max(one.recovery_ticks);
                        }
                        Err(why) => failures.lock().unwrap().push((seed, why)),
                    }
                }
            });
        }
    });
    let mut failures = failures.into_inner().unwrap();
    failures.sort();
    (failures, sum.into_inner().unwrap())
}

/// Panics of single seeds are caught and told at the end.
fn quietly<T>(f: impl FnOnce() -> T) -> T {
    static HOOK: Mutex<()> = Mutex::new(());
    let _one = HOOK.lock().unwrap_or_else(|e| e.into_inner());
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let result = f();
    std::panic::set_hook(hook);
    result
}

#[test]
fn seeds_with_group_locks() {
    // These are much longer than the others.
    let count = variable("LOCK_SEEDS").unwrap_or(300);
    let sum = seeds_of(Kind::GroupLocks, count);
    let wanted = [
        "commit",
        "deadlock",
        "again",
        "busy",
        "confirmed refusal",
        "wait for an ending holder",
        "notice",
        "cancel",
        "timeout",
        "fenced",
        "ended",
        "expel",
        "revoke",
        "move",
        "leave",
        "return",
        "yield",
        "job done",
        "job failed",
        "maintenance worker dismissed",
        "local deadlock",
        "overflow",
        "prefetched lock",
        "prefetched strong lock",
        "prefetched value",
        "serial key",
        "skipped",
        "given back",
        "put back",
        "withdrawn",
        "value",
        "value in line",
        "leased read",
        "relayed",
        "conflict",
        "pinned",
        "decision",
        "pins without locks",
        "schema change",
        "upgrade",
        "enclosed commit",
        "enclosed refusal",
        "enclosed locks left open",
        "enclosed locks of a former home",
        "held row",
        "held old row",
        "held grant",
        "held survey",
        "held without a lease",
        "dropped answer",
        "survey without an expelled member",
        "lagging",
        "late",
        "stuck frame",
        "loan with a list",
        "loan by policy",
        "borrowed lock",
        "borrowed value",
        "recall",
        "extension",
        "fetch",
        "prefetched under a loan",
        "return with locks",
    ];
    for what in wanted.into_iter().filter(|_| count >= 100) {
        assert!(sum.locks.contains_key(what), "no seed has \"{what}\"");
    }
}

#[test]
fn the_leader_changes_while_enclosed_locks_are_on_their_way() {
    let has_it = |seed: &u64| {
        let summary = run(*seed, Kind::GroupLocks, Plant::None);
        let counts = summary.unwrap_or_else(|why| panic!("{seed}: {why}")).locks;
        counts.contains_key("enclosed locks across a change of the leader")
    };
    // That is rare, so the search begins at a seed that has had it before.
    let seed = (373..1000).find(has_it).expect("a seed has that");
    println!("seed {seed}");
}

#[test]
fn seeds_of_trespassers() {
    seeds_of_rows(Kind::Trespassers);
}

#[test]
fn seeds_over_systems() {
    seeds_of_rows(Kind::OverSystem);
}

#[test]
fn seeds_of_pollers() {
    let count = variable("LONG_SEEDS").unwrap_or(6);
    let counts = seeds_of(Kind::Polling, count).locks;
    for what in ["held row", "revoke"] {
        assert!(counts.get(what) >= Some(&count), "too few of \"{what}\"");
    }
}

/// Checks who has led and had leases in a few seeds, from the moment at which all had one.
fn check_roles(kind: Kind, are_right: fn(&[Roles]) -> bool) {
    let is_wrong = |seed: &u64| {
        let summary = run(*seed, kind, Plant::None).unwrap_or_else(|why| panic!("{seed}: {why}"));
        let mut all = summary.roles.into_iter();
        let first = all.find(|roles| roles.without_lease.is_empty());
        let roles = Vec::from_iter(first.into_iter().chain(all));
        println!("{kind:?}, seed {seed}: {roles:?}");
        !are_right(&roles)
    };
    let wrong = Vec::from_iter((1..=variable("LONG_SEEDS").unwrap_or(6)).filter(is_wrong));
    assert!(wrong.is_empty(), "seeds {wrong:?} of {kind:?}");
}

fn moves(roles: &[Roles]) -> usize {
    let pairs = roles.windows(2);
    pairs
        .filter(|pair| pair[0].leader != pair[1].leader)
        .count()
}

#[test]
fn drifting_and_bursty_delays_cost_no_lease_and_hardly_move_the_lead() {
    check_roles(Kind::Drifting, |roles| {
        !roles.is_empty() && roles.iter().all(|r| r.late.is_empty()) && moves(roles) <= 2
    });
}

#[test]
fn distant_members_give_up_lead_and_lease_within_ten_seconds_and_get_the_lease_again() {
    check_roles(Kind::Distant, |roles| {
        let at = |ms| roles.iter().rposition(|r| r.since <= ms).expect("roles");
        let far = Vec::from_iter(0..roles[0].members / 2);
        // While a far member leads, all promises take long, and none may be late.
        let far_leads = (roles.windows(2))
            .rfind(|pair| pair[1].since < FAR_TIME.end && far.contains(&pair[0].leader));
        let moved = far_leads
            .map_or(0, |pair| pair[1].since)
            .max(FAR_TIME.start);
        let meanwhile = &roles[at(moved + 10_000).min(at(FAR_TIME.end))..=at(FAR_TIME.end)];
        let has_stepped_back = |r: &Roles| {
            let lack = far.iter().all(|site| r.without_lease.contains(site));
            lack && r.late == far && !far.contains(&r.leader)
        };
        moved <= FAR_TIME.start + 10_000
            && meanwhile.iter().all(has_stepped_back)
            && moves(meanwhile) <= 1
            && roles[at(u64::MAX)].late.is_empty()
    });
}

fn seeds_of(kind: Kind, count: u64) -> Summary {
    let first = variable("FIRST").unwrap_or(1);
    let begin = std::time::Instant::now();
    let (failures, sum) = quietly(|| run_all(first, count, kind, Plant::None, 5));
    println!(
        "{count} seeds of {kind:?} from {first} in {:.1?}: {sum:?}",
        begin.elapsed()
    );
    for (seed, why) in &failures {
        println!(
            "seed {seed}: {why}\n  SEED={seed} KIND={kind:?} cargo test --profile assert --test sim replay -- --nocapture"
        );
    }
    assert!(
        failures.is_empty(),
        "{} seeds failed, see above",
        failures.len()
    );
    sum
}

fn seeds_of_rows(kind: Kind) {
    let count = variable("SEEDS").unwrap_or(if cfg!(debug_assertions) { 300 } else { 10_000 });
    let sum = seeds_of(kind, count);
    assert!(
        sum.committed as u64 > count,
        "clients hardly commit anything: {sum:?}"
    );
    assert!(
        sum.large as u64 * 10 > count,
        "hardly anything goes ahead of its commit: {sum:?}"
    );
    assert!(
        sum.compressed as u64 > count && sum.compressed_ahead as u64 * 10 > count,
        "hardly anything is compressed: {sum:?}"
    );
    assert!(
        sum.together > count,
        "hardly anything is committed together: {sum:?}"
    );
    assert!(
        sum.early > count,
        "followers hardly commit by themselves: {sum:?}"
    );
}

/// `SEED=n cargo test --profile assert --test sim replay -- --nocapture` shows what happened;
/// without SEED it shows that a seed is one history.
#[test]
fn replay() {
    choose_bounds();
    if let Some(seed) = variable("SEED") {
        let name = std::env::var("KIND").unwrap_or_else(|_| format!("{:?}", KINDS[0]));
        let is_it = |kind: &Kind| format!("{kind:?}").eq_ignore_ascii_case(&name);
        let all = [&KINDS[..], &[Kind::Drifting, Kind::Distant, Kind::Polling]].concat();
        let kind = all.iter().copied().find(is_it);
        let kind = kind.unwrap_or_else(|| panic!("KIND is one of {all:?}"));
        return println!("{:?}", World::new(seed, kind, Plant::None, true).run());
    }
    for kind in KINDS {
        let hash = |seed| World::new(seed, kind, Plant::None, false).run().hash;
        for seed in 1..=u64::from(6 * support::scale()) {
            assert_eq!(hash(seed), hash(seed), "seed {seed} is not one history");
        }
    }
}

fn caught(plant: Plant, seeds: u64, said: &[&str]) {
    caught_in(Kind::Trespassers, plant, 1, seeds, said);
}

/// A bug that was put in is found within some hundred seeds.
fn caught_in(kind: Kind, plant: Plant, first: u64, seeds: u64, said: &[&str]) {
    let (failures, _) = quietly(|| run_all(first, seeds, kind, plant, 1));
    let Some((seed, why)) = failures.first() else {
        panic!("{plant:?} was not caught in {seeds} seeds");
    };
    println!("{plant:?}: seed {seed}: {why}");
    assert!(
        said.iter().any(|s| why.contains(s)),
        "{plant:?} was caught by another check: {why}"
    );
}

#[test]
fn plants_are_caught() {
    caught(
        Plant::NoLockOnlyKeys,
        500,
        &["orphan", "mirrors", "in the way"],
    );
    caught(Plant::LateSince, 1000, &["orphan"]);
    caught(Plant::NoReadKeys, 300, &["mirrors", "what was read"]);
    caught(Plant::NoEntryKeys, 500, &["what was read"]);
    caught(
        Plant::NoUniqueKeys,
        300,
        &["duplicate", "in the way", "can't apply", "meets helper"],
    );
    caught(
        Plant::DeliverBeforeDisk,
        300,
        &[
            "lost",
            "delivered",
            "another message",
            "the group log is missing",
            "ends at",
            "history",
            "committed here",
            "a simulated disk",
        ],
    );
    caught(
        Plant::NoDependencies,
        300,
        &["meets helper", "can't apply", "in the way"],
    );
    let too_early = ["meets helper", "can't apply"];
    caught(Plant::FirstDependenciesOnly, 300, &too_early);
    caught(Plant::HighestDependencyOnly, 1000, &too_early);
    caught(Plant::PastGate, 100, &["has a gap"]);
    caught(Plant::CountsAgain, 300, &["another group id"]);
    caught(Plant::NobodyGivesWay, 300, &["the group never"]);
    caught(Plant::GivenUpIsDone, 300, &["is not committed"]);
    caught(Plant::DroppedIsKept, 300, &["the group never"]);
    caught(Plant::EarlyAnswer, 100, &["is lost"]);
    caught(
        Plant::WrongVerdict,
        100,
        &["another verdict", "another checkpoint", "the reference"],
    );
}

#[test]
fn trust_in_a_system_is_caught() {
    // Each search begins at a seed that has shown the bug before.
    let caught = |plant, first, said| caught_in(Kind::OverSystem, plant, first, 1000, said);
    caught(
        Plant::TrustsDelivery,
        3,
        &["lost", "another message", "committed here"],
    );
    caught(
        Plant::TrustsMessages,
        550,
        &[
            "another message",
            "other content",
            "Checksum",
            "of the group log",
        ],
    );
    caught(Plant::TrustsViews, 20, &["the group never"]);
}

#[test]
fn plants_in_locks_are_caught() {
    for (plant, symptom, likely) in [
        (Plant::IgnoresGid, "does not see", 7),
        (Plant::ReleasesWithoutGid, "does not see", 7),
        (Plant::NoFence, "lost update", 84),
        (Plant::NoTimer, "advisory", 50),
        (Plant::NoAnnouncement, "both hold", 4),
        (Plant::NoSearch, "the group never", 23),
        (Plant::EarlyAcknowledgement, "stale read", 2),
        (Plant::SlowClock, "stale read", 25),
        (Plant::ValuesWithoutLease, "goes back", 67),
        (Plant::DrawsOutOfLine, "out of line", 2),
        (Plant::TrustsPrepared, "wrong verdict", 9),
        (Plant::TrustsExpelled, "wrong verdict", 43),
        (Plant::TrustsTwins, "wrong verdict", 18),
        (Plant::IgnoresPrefetchedGid, "does not see", 58),
        (Plant::KeepsPrefetched, "false deadlock", 108),
        (Plant::IgnoresOldMembers, "can't read", 1),
        (Plant::LoanWithoutList, "both hold", 1),
        (Plant::LoanWithoutGid, "does not see", 62),
        (Plant::ReturnWithoutLocks, "both hold", 4),
        (Plant::ReturnWithoutGid, "does not see", 108),
        (Plant::ReturnsUsedValue, "goes back", 2),
        (Plant::RefusesFreeLocks, "without a rival", 2),
        (Plant::TrustsOwnCopy, "without a rival", 105),
        (Plant::EndsUnmarked, "without a rival", 98),
        (Plant::GivesNoNotice, "without a rival", 11),
        (Plant::GrantsAllEnclosed, "lost update", 4),
        (Plant::TrustsFormerHome, "does not see", 79),
    ] {
        shows_as(Kind::GroupLocks, plant, symptom, likely);
    }
}

#[test]
fn plants_in_held_answers_are_caught() {
    for (plant, symptom, likely) in [
        (Plant::AnswersAtOnce, "known by a held row", 1),
        (Plant::ForgetsInherited, "known by a held old row", 13),
        (Plant::GrantIsNotMet, "known by a held grant", 2),
        (Plant::OwnHolderIsNotMet, "known by a held grant", 26),
        (Plant::SurveyIsNotMet, "known by a held survey", 30),
        (Plant::SurveyGivesUp, "leaves out", 3),
        (Plant::PromisesNothingItself, "known by a held survey", 30),
        (Plant::HoldsOnlyWithLease, "stale read", 1),
    ] {
        shows_as(Kind::GroupLocks, plant, symptom, likely);
    }
    for plant in [Plant::HoldsUnnoticed, Plant::PromisesOnlyAwaited] {
        shows_as(Kind::Polling, plant, "holds an answer", 1);
    }
}

/// The search begins with the seed that has shown the bug before, and prints the one that does now.
fn shows_as(kind: Kind, plant: Plant, symptom: &str, likely: u64) {
    // A plant may first show by another symptom.
    let shows = |seed: &u64| run(*seed, kind, plant).is_err_and(|why| why.contains(symptom));
    let mut seeds = std::iter::once(likely).chain(1..=600);
    let seed = quietly(|| seeds.find(shows));
    let seed = seed.unwrap_or_else(|| panic!("{plant:?} is not caught"));
    println!("{plant:?}: seed {seed}");
    if let Err(why) = run_control(seed, kind, plant) {
        panic!("seed {seed} fails without {plant:?}, too: {why}");
    }
}
