//! What is compared.

use crate::hosts::Data;
use crate::load::Load;

/// `replication_locks`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Locks {
    Local,
    Group,
}

/// Where the clients of a group are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Writers {
    Leader,
    /// On a member that doesn't lead when they come.
    Follower,
    All,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Contender {
    /// With this `commit_delay`, in µs. The better one counts.
    Primary(u32),
    Group(Locks, Writers),
}

impl Contender {
    pub fn name(self) -> String {
        match self {
            Contender::Primary(delay) => format!("primary, commit_delay {delay}"),
            Contender::Group(locks, writers) => {
                format!("{locks:?} locks, on {writers:?}").to_lowercase()
            }
        }
    }
}

pub struct Case {
    /// By which `BENCH_CASES` chooses.
    pub set: &'static str,
    pub data: Data,
    pub round_trip_ms: u32,
    /// Whether each server has a CPU quota.
    pub has_quotas: bool,
    pub load: Load,
    pub clients: u32,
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
}

pub fn all() -> Vec<Case> {
    use Locks::{Group, Local};
    use Writers::{All, Follower, Leader};
    let both = |writers: [Writers; 2]| {
        [Local, Group]
            .into_iter()
            .flat_map(move |locks| writers.map(|w| (locks, w)))
    };
    let (lone, many) = (
        || both([Leader, Follower]).collect(),
        || both([Leader, All]).collect(),
    );
    let default = || vec![(Group, Leader), (Group, All)];
    let case = |set, round_trip_ms, load, clients, groups: Vec<(Locks, Writers)>| {
        // `commit_delay` needs five other transactions.
        let delays: &[u32] = if clients > 5 { &[0, 2000] } else { &[0] };
        let primaries = delays.iter().copied().map(Contender::Primary);
        Case {
            set,
            data: if set == "cold" {
                Data::Cold
            } else {
                Data::Warm
            },
            round_trip_ms,
            has_quotas: matches!(set, "zones" | "rack"),
            load,
            clients,
            contenders: primaries
                .chain(
                    groups
                        .into_iter()
                        .map(|(locks, w)| Contender::Group(locks, w)),
                )
                .collect(),
        }
    };
    vec![
        case("zones", 2, Load::Simple, 24, many()),
        case("zones", 2, Load::Reads, 24, default()),
        case("zones", 2, Load::Tpcb, 24, default()),
        case("zones", 2, Load::Tpcc, 24, default()),
        case("rack", 0, Load::Simple, 12, many()),
        case("regions", 20, Load::Simple, 1, lone()),
        case("regions", 20, Load::Simple, 48, many()),
        case("regions", 20, Load::Tpcb, 12, many()),
        case("regions", 20, Load::Schema, 1, lone()),
        case("regions", 20, Load::Migration, 1, lone()),
        case("sessions", 0, Load::Simple, 48, default()),
        case("sessions", 0, Load::Simple, 1000, default()),
        case("cold", 2, Load::Simple, 24, default()),
    ]
}
