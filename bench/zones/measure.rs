//! One run of one contender.

use crate::cases::{Case, Contender, Sessions, Writers, Zones};
use crate::comparison::sorted;
use crate::hosts::{Data, Hosts, catch_up, set, sql};
use crate::load::{self, Clients, Load};
use crate::steal::Ticks;
use crate::usage::{WORK, cpu_by_work};
use local_group::Server;

/// With the group's locks, homes and the leader move to a lone writer. They get so long for that.
const MOVE_SECONDS: u32 = 3;
/// Some runs are so many times as long as others: on cold data, so that a backlog can grow, and
/// with many clients, whose transactions take seconds.
const LONG_FACTOR: u32 = 5;
/// The time of pgbench includes that in which its clients connect, one after the other. Its rate
/// does not.
const CONNECTIONS_A_SECOND_MIN: u32 = 50;
/// A primary tries these. The delay of a group goes up to 10 ms, too.
const COMMIT_DELAYS_US: [u32; 4] = [0, 2000, 5000, 10_000];
const TUNING_SECONDS: u32 = 2;
const MANY_CLIENTS: u32 = 500;
/// Part of the transactions of [`Load::Reads`] that write.
const WRITES: f64 = 0.1;

#[derive(Clone, Copy, Debug)]
pub struct Run {
    /// Transactions a second. The time includes the lag, so a backlog doesn't count.
    pub tps: f64,
    pub mean_ms: f64,
    pub p99_ms: f64,
    /// Time from the end of the run until all servers show it.
    pub lag_seconds: f64,
    /// Attempts that failed, a transaction.
    pub retries: f64,
    /// Processor time of the busiest coordinator, a transaction.
    pub coordinator_us: f64,
    pub stolen: f64,
}

/// Spreads the clients evenly.
pub fn spread<'s>(servers: &'s [Server], load: Load, clients: u32) -> Vec<Clients<'s>> {
    let n = servers.len() as u32;
    let of = |(i, server)| Clients {
        server,
        load,
        count: clients / n + u32::from(i < clients % n),
        is_far: false,
        rate: None,
    };
    (0..).zip(servers).map(of).collect()
}

/// The clients of a primary.
fn around(server: &Server, zones: Zones, load: Load, clients: u32) -> Vec<Clients<'_>> {
    let far = if zones == Zones::All {
        clients * 2 / 3
    } else {
        0
    };
    let of = |(count, is_far)| Clients {
        server,
        load,
        count,
        is_far,
        rate: None,
    };
    let all = [(clients - far, false), (far, true)].into_iter();
    all.filter(|(count, _)| *count > 0).map(of).collect()
}

/// Sets the servers up. Returns them, and their clients.
fn prepare<'h>(
    hosts: &'h Hosts,
    case: &Case,
    (contender, commit_delay): (Contender, u32),
) -> (&'h [Server], Vec<Clients<'h>>) {
    let Case { load, clients, .. } = *case;
    match contender {
        Contender::Primary(zones) => {
            let (primary, standbys) = hosts.stock.split_at(1);
            set(&primary[0], "commit_delay", &commit_delay.to_string());
            // The writes take about a third of the processor time, so the standbys serve all reads.
            let clients = match load {
                Load::Reads => [
                    around(&primary[0], zones, Load::Simple, clients / 2),
                    spread(standbys, Load::Select, clients / 2),
                ]
                .concat(),
                _ => around(&primary[0], zones, load, clients),
            };
            (&hosts.stock, clients)
        }
        Contender::Baseline => (&hosts.baseline, spread(&hosts.baseline, load, clients)),
        Contender::LocalLocks => {
            sql(
                &hosts.baseline[0],
                "ALTER DATABASE app SET replication_locks = local",
            );
            (&hosts.baseline, spread(&hosts.baseline, load, clients))
        }
        Contender::Group(sessions, writers) => {
            for line in support::OPTIMISTS.lines() {
                let (name, _) = line.split_once(' ').expect("a setting");
                let change = match sessions {
                    Sessions::Waiting | Sessions::WithEarlyIds => format!("RESET {name}"),
                    Sessions::Optimistic => format!("SET {line}"),
                };
                sql(&hosts.members[0], &format!("ALTER DATABASE app {change}"));
            }
            let ids = match sessions {
                Sessions::WithEarlyIds => "SELECT pg_current_snapshot()",
                _ => "SELECT pg_replication_end_early_xids()",
            };
            sql(&hosts.members[0], ids);
            let range = if sessions == Sessions::Optimistic {
                32
            } else {
                0
            };
            let set = format!("ALTER SYSTEM SET replication_sequence_range = {range} FOR GROUP");
            sql(&hosts.members[0], &set);
            let one = |place: usize| std::slice::from_ref(&hosts.members[place % 3]);
            let servers = match writers {
                Writers::Leader => one(hosts.leader()),
                Writers::Follower => one(hosts.leader() + 1),
                Writers::All => &hosts.members,
            };
            if writers != Writers::All {
                load::run(
                    &spread(servers, load, clients.min(24)),
                    MOVE_SECONDS,
                    &hosts.dir,
                );
            }
            (&hosts.members, spread(servers, load, clients))
        }
    }
}

fn coordinator_seconds(server: &Server) -> f64 {
    let ordering = WORK.iter().position(|work| *work == "ordering");
    cpu_by_work(std::slice::from_ref(server))[ordering.expect("a kind of work")]
}

/// The best `commit_delay` of a primary, in µs, by a short run with each. 0 for a group.
pub fn tune(hosts: &Hosts, case: &Case, contender: Contender) -> u32 {
    // `commit_delay` needs five other transactions.
    if case.clients <= 5 || !matches!(contender, Contender::Primary(_)) {
        return 0;
    }
    let rate = |delay| {
        (
            run(hosts, case, (contender, delay), TUNING_SECONDS).tps,
            delay,
        )
    };
    let rates = COMMIT_DELAYS_US.map(rate).into_iter();
    rates
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map_or(0, |best| best.1)
}

/// Runs a contender with its `commit_delay`.
pub fn run(hosts: &Hosts, case: &Case, tuned: (Contender, u32), seconds: u32) -> Run {
    let (servers, clients) = prepare(hosts, case, tuned);
    if case.load == Load::Queue {
        // Autovacuum comes once a minute, so some rounds would find the dead jobs of others.
        sql(&servers[0], "VACUUM shop.jobs");
    }
    let is_long = case.data() == Data::Cold || case.clients >= MANY_CLIENTS;
    let connecting = case.clients / CONNECTIONS_A_SECOND_MIN;
    let seconds = connecting + seconds * if is_long { LONG_FACTOR } else { 1 };
    catch_up(servers, clients[0].server);
    let (ticks, before) = (
        Ticks::now(),
        Vec::from_iter(servers.iter().map(coordinator_seconds)),
    );
    let outcomes = load::run(&clients, seconds, &hosts.dir);
    let lag_seconds = catch_up(servers, clients[0].server).as_secs_f64();
    let used = servers
        .iter()
        .zip(before)
        .map(|(server, before)| coordinator_seconds(server) - before);
    let sum = |load| {
        let all = clients.iter().zip(&outcomes);
        let of_load = all.filter(|(clients, _)| clients.load == load);
        of_load.map(|(_, outcome)| outcome.tps).sum::<f64>()
    };
    // If reads and writes have their own clients, only what fits the mix counts.
    let tps = match clients[0].load == case.load {
        true => sum(case.load),
        false => f64::min(
            sum(Load::Simple) / WRITES,
            sum(Load::Select) / (1.0 - WRITES),
        ),
    };
    let latencies = sorted(
        outcomes
            .iter()
            .flat_map(|outcome| outcome.latencies.iter().copied()),
    );
    let count = latencies.len() as f64;
    Run {
        tps: tps * f64::from(seconds) / (f64::from(seconds) + lag_seconds),
        mean_ms: latencies.iter().sum::<f64>() / count,
        p99_ms: latencies[latencies.len() * 99 / 100],
        lag_seconds,
        retries: outcomes.iter().map(|outcome| outcome.retries).sum::<f64>() / count,
        coordinator_us: used.fold(0.0, f64::max) * 1e6 / count,
        stolen: ticks.stolen_since(),
    }
}
