//! What the clients of sound hosts feel while a minority of the hosts is worse, but not broken.
//!
//! Two sound hosts get 60 simple updates and 200 reads a second, and each bad one 20 reads. The bad
//! hosts of the primary run standbys. The bad hosts share one processor, and all else the other.

use crate::comparison::sorted;
use crate::hosts::{Data, Hosts, done, number, ports, set, sql};
use crate::load::{self, Clients, Load};
use crate::servers::SLOW;
use crate::settings::setting;
use crate::wire::{Flaws, Wire};
use local_group::server::{Server, wait_closely};
use std::fmt::Write;
use std::time::Duration;
use support::links::tool;

/// A group gets so long to notice a trouble.
const SETTLE_SECONDS: u32 = 10;
const SLOW_FLUSH: Duration = Duration::from_millis(20);
const REPORTS: usize = 8;
const REPORT: &str = "SET max_parallel_workers_per_gather = 0; SET application_name = report;
    SELECT count(*) FROM pgbench_accounts a, pgbench_accounts b";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Trouble {
    None,
    /// It is 60 ms away.
    Far,
    /// It loses 2 % of its packets.
    Lossy,
    Disk,
    /// It runs reports.
    Busy,
}

/// The trouble of each bad host, and whether the first of them leads when that begins.
type Row = (&'static [Trouble], bool);

/// The median and the 99th percentile of a simple update, in ms.
type Latency = [f64; 2];

pub fn of_three(wire: &Wire) -> String {
    use Trouble::{Busy, Disk, Far, Lossy};
    let rows: [Row; 6] = [
        (&[Trouble::None], false),
        (&[Far], false),
        (&[Lossy], false),
        (&[Disk], false),
        (&[Far], true),
        (&[Busy], true),
    ];
    table(wire, 3, &rows)
}

pub fn of_five(wire: &Wire) -> String {
    use Trouble::{Disk, Far, Lossy};
    let rows: [Row; 3] = [
        (&[Trouble::None; 2], false),
        (&[Lossy, Disk], false),
        (&[Far, Far], true),
    ];
    table(wire, 5, &rows)
}

/// The first row is that of even hosts.
fn table(wire: &Wire, count: u16, rows: &[Row]) -> String {
    wire.set_round_trip(0);
    let (hosts, count) = (Hosts::make(Data::Small, count), usize::from(count));
    for first in [&hosts.members[0], &hosts.stock[0]] {
        sql(
            first,
            "UPDATE pgbench_accounts SET abalance = 1 WHERE aid % 50 = 0",
        );
    }
    wire.set_round_trip(2);
    let mut text = String::from(
        "| bad hosts | primary: median; p99, ms | group | median against the primary | p99 against an even group | afterwards |\n",
    );
    let (mut even, mut of_primary) = (None, Vec::<(&[Trouble], Latency)>::new());
    for (turn, &(troubles, leads)) in rows.iter().enumerate() {
        let known = of_primary.iter().find(|(known, _)| *known == troubles);
        let primary = known.map(|(_, latency)| *latency).unwrap_or_else(|| {
            let bad = Vec::from_iter((0..count).rev().zip(troubles.iter().copied()));
            measure(&hosts, wire, (&hosts.stock, 1), &bad, [0, 0])
        });
        of_primary.push((troubles, primary));
        // Other members are the bad ones each time, so that none is still on probation.
        let place = |nth: usize| (turn * troubles.len() + nth) % count;
        let bad = Vec::from_iter((0..).map(place).zip(troubles.iter().copied()));
        let sound = [1, 2].map(|nth| place(count - nth));
        arrange(&hosts, if leads { bad[0].0 } else { sound[0] });
        let group = measure(&hosts, wire, (&hosts.members, SETTLE_SECONDS), &bad, sound);
        let even: Latency = *even.get_or_insert(group);
        let before = text.len();
        writeln!(
            text,
            "| {troubles:?}{} | {:.1}; {:.1} | {:.1}; {:.1} | {:.2} | {:.2} | {} |",
            if leads { ", leads" } else { "" },
            primary[0],
            primary[1],
            group[0],
            group[1],
            group[0] / primary[0],
            group[1] / even[1],
            roles(&hosts, &bad),
        )
        .expect("a string");
        print!("{}", &text[before..]);
    }
    pin(&format!("0-{}", processors() - 1), [nix::unistd::getpid()]);
    hosts.compare();
    text
}

/// Waits until all members have their leases, and gives one the lead without making it stay.
fn arrange(hosts: &Hosts, leader: usize) {
    let mut client = done(hosts.members[leader].connect("app"));
    let without = "SELECT count(*) FROM pg_stat_replication_leases WHERE NOT has_lease";
    wait_closely(SLOW, || (number(&mut client, without) == 0).then_some(())).expect("leases");
    set(&hosts.members[leader], "replication_leader_priority", "1");
    wait_closely(SLOW, || (hosts.leader() == leader).then_some(())).expect("a leader");
    set(&hosts.members[leader], "replication_leader_priority", "0");
}

fn roles(hosts: &Hosts, bad: &[(usize, Trouble)]) -> String {
    let mut client = done(hosts.members[0].connect("app"));
    let late = "SELECT count(*) FROM pg_stat_replication_leases WHERE NOT has_lease";
    let leader = hosts.leader();
    let kind = match bad.iter().any(|(place, _)| *place == leader) {
        true => "bad",
        false => "sound",
    };
    format!(
        "a {kind} host leads, {} without a lease",
        number(&mut client, late)
    )
}

fn processors() -> usize {
    let online = nix::unistd::sysconf(nix::unistd::SysconfVar::_NPROCESSORS_ONLN);
    online.ok().flatten().map_or(1, |count| count as usize)
}

fn pin(processors: &str, pids: impl IntoIterator<Item = nix::unistd::Pid>) {
    let pids = Vec::from_iter(pids.into_iter().map(|pid| pid.to_string())).join(" ");
    // A process may have ended.
    let script = format!("for p in {pids}; do taskset -apc {processors} $p; done; true");
    tool("sh", &["-c", &script]);
}

/// One run on these servers, after so many seconds. The numbers are places among them.
fn measure(
    hosts: &Hosts,
    wire: &Wire,
    (servers, settle_seconds): (&[Server], u32),
    bad: &[(usize, Trouble)],
    sound: [usize; 2],
) -> Latency {
    pin(
        "0",
        hosts
            .all()
            .flat_map(Server::processes)
            .chain([nix::unistd::getpid()]),
    );
    let (mut flaws, mut reports) = (Flaws::default(), Vec::new());
    let clients_of = |place: usize, load, count, rate| Clients {
        server: &servers[place],
        load,
        count,
        is_far: false,
        rate: Some(rate),
    };
    let mut clients = Vec::from_iter(sound.map(|place| clients_of(place, Load::Simple, 6, 30)));
    clients.extend(sound.map(|place| clients_of(place, Load::Select, 4, 100)));
    for &(place, trouble) in bad {
        let server = &servers[place];
        pin(&(processors() - 1).to_string(), server.processes());
        clients.push(clients_of(place, Load::Select, 1, 20));
        match trouble {
            Trouble::None => {}
            Trouble::Far => flaws.far.extend(ports(server)),
            Trouble::Lossy => flaws.lossy.extend(ports(server)),
            Trouble::Disk => hosts.slow_down(place, Some(SLOW_FLUSH)),
            Trouble::Busy => reports.extend((0..REPORTS).map(|_| {
                let mut client = done(server.connect("app"));
                std::thread::spawn(move || client.batch_execute(REPORT).is_err())
            })),
        }
    }
    wire.set_flaws(flaws);
    load::run(&clients, settle_seconds, &hosts.dir);
    let outcomes = load::run(&clients, setting("BENCH_SECONDS", 60), &hosts.dir);
    wire.set_flaws(Flaws::default());
    for &(place, _) in bad {
        hosts.slow_down(place, None);
        sql(
            &servers[place],
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'report'",
        );
    }
    for report in reports {
        assert!(report.join().expect("a report"), "a report has ended early");
    }
    let writes = outcomes[..2]
        .iter()
        .flat_map(|outcome| outcome.latencies.iter().copied());
    let latencies = sorted(writes);
    [50, 99].map(|percent| latencies[latencies.len() * percent / 100])
}
