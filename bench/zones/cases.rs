//! What is compared.

use crate::hosts::{Data, baseline_programs};
use crate::load::Load;

/// What the sessions of a group wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sessions {
    /// The defaults.
    Waiting,
    /// They lock rows at COMMIT, have `eventual` reads, and take ranges of sequences.
    Optimistic,
    /// The defaults, in a database that has a reader of snapshots.
    WithEarlyIds,
}

/// Where the clients of a group are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Writers {
    Leader,
    /// On a member that doesn't lead when they come.
    Follower,
    All,
}

/// Where those of a primary are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Zones {
    Own,
    /// Two thirds of them are a round trip away.
    All,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Contender {
    Primary(Zones),
    Group(Sessions, Writers),
    /// The group of another build, with its defaults and clients on all members.
    Baseline,
    /// The same for a build of release 0.6.0, with its local locks.
    LocalLocks,
}

impl Contender {
    pub fn name(self) -> String {
        match self {
            Contender::Primary(Zones::Own) => "primary, clients beside it".into(),
            Contender::Primary(Zones::All) => "primary, clients in all zones".into(),
            Contender::Baseline => "baseline, on all".into(),
            Contender::LocalLocks => "baseline with local locks, on all".into(),
            Contender::Group(Sessions::Waiting, writers) => {
                format!("group, on {writers:?}").to_lowercase()
            }
            Contender::Group(Sessions::WithEarlyIds, writers) => {
                format!("early ids, on {writers:?}").to_lowercase()
            }
            Contender::Group(Sessions::Optimistic, writers) => {
                format!("optimistic, on {writers:?}").to_lowercase()
            }
        }
    }
}

pub struct Case {
    /// By which `BENCH_CASES` chooses.
    pub set: &'static str,
    pub round_trip_ms: u32,
    pub load: Load,
    pub clients: u32,
    /// The first is the one with which the others are compared.
    pub contenders: Vec<Contender>,
}

impl Case {
    pub fn title(&self) -> String {
        let Case {
            set,
            round_trip_ms,
            clients,
            ..
        } = self;
        format!(
            "{set}: {}, {clients} clients, round trip {round_trip_ms} ms",
            self.load.name()
        )
    }

    pub fn data(&self) -> Data {
        match self.set {
            "cold" => Data::Cold,
            _ => Data::Warm,
        }
    }

    /// Whether each server has a CPU quota.
    pub fn has_quotas(&self) -> bool {
        matches!(
            self.set,
            "zones"
                | "regions"
                | "baseline"
                | "one member"
                | "optimistic"
                | "local locks"
                | "early ids"
        )
    }

    /// The number of its rounds and their seconds, unless the environment has others.
    pub fn rounds(&self) -> (usize, u32) {
        match self.set {
            "zones" | "regions" => (5, 10),
            "local locks" => (5, 5),
            // The difference is smaller than what one run of autovacuum costs.
            "baseline" => (7, 3),
            "early ids" => (5, 3),
            _ => (3, 3),
        }
    }
}

pub fn all() -> Vec<Case> {
    use Contender::{Group, Primary};
    use Writers::{All, Follower, Leader};
    let case = |set, round_trip_ms, load, clients, others: &[Contender]| Case {
        set,
        round_trip_ms,
        load,
        clients,
        contenders: [&[Primary(Zones::Own)], others].concat(),
    };
    let [leader, follower, all] = [Leader, Follower, All].map(|w| Group(Sessions::Waiting, w));
    let (spread, optimistic) = (
        [Primary(Zones::All), all],
        [all, Group(Sessions::Optimistic, All)],
    );
    let mut cases = Vec::new();
    for (set, round_trip_ms) in [("zones", 2), ("regions", 20)] {
        cases.extend(Load::EVERYDAY.map(|load| case(set, round_trip_ms, load, 24, &spread)));
        cases.extend([Load::Simple, Load::Orders].map(|load| Case {
            contenders: vec![all, Group(Sessions::WithEarlyIds, All)],
            ..case("early ids", round_trip_ms, load, 24, &[])
        }));
    }
    for round_trip_ms in [2, 20]
        .into_iter()
        .filter(|_| baseline_programs().is_some())
    {
        let loads = Load::EVERYDAY.into_iter().chain([Load::Select]);
        cases.extend(loads.map(|load| Case {
            contenders: vec![Contender::Baseline, all],
            ..case("baseline", round_trip_ms, load, 24, &[])
        }));
        cases.push(Case {
            contenders: vec![Contender::LocalLocks, optimistic[1], all],
            ..case("local locks", round_trip_ms, Load::Simple, 24, &[])
        });
    }
    cases.extend([
        case("one member", 2, Load::Simple, 24, &[leader]),
        case("one member", 2, Load::Tpcc, 24, &[leader]),
        case("one member", 0, Load::Simple, 12, &[leader, all]),
        case("lone", 20, Load::Simple, 1, &[leader, follower]),
        case("lone", 20, Load::Schema, 1, &[leader, follower]),
        case("optimistic", 2, Load::Simple, 24, &optimistic),
        case("optimistic", 20, Load::Simple, 24, &optimistic),
        case("optimistic", 20, Load::Tpcb, 24, &optimistic),
        case("sessions", 0, Load::Simple, 48, &[leader, all]),
        case("sessions", 0, Load::Simple, 1000, &[leader, all]),
        case("cold", 2, Load::Simple, 24, &[leader, all]),
    ]);
    cases
}
