//! The two parts of a commit that more processors don't make quicker: the coordinator, and the
//! order in which commits become visible.

use crate::comparison::{median, spread};
use crate::cpu_quota::CpuQuotas;
use crate::hosts::{Data, Hosts, catch_up, done, number, sql};
use crate::load::{self, Load};
use crate::measure;
use crate::servers::SLOW;
use crate::settings::setting;
use crate::usage::{cpu_by_work, processes_titled};
use crate::wire::Wire;
use local_group::server::{Server, wait_closely};
use nix::sys::signal::{Signal, kill};
use nix::time::ClockId;
use nix::unistd::Pid;
use std::time::{Duration, Instant};

const CLIENTS: u32 = 240;
/// With so little of a processor, a coordinator works in full batches, as it does when large
/// machines keep it busy.
const COORDINATOR_SHARE: f64 = 0.03;
/// The commits that wait in one queue.
const QUEUED: i64 = 1000;

pub fn run(wire: &Wire) -> String {
    wire.set_round_trip(0);
    let hosts = Hosts::make(Data::Warm, 3);
    wire.set_round_trip(1);
    let (rounds, seconds) = (setting("BENCH_ROUNDS", 3), setting("BENCH_SECONDS", 10));
    let round = |_| {
        let (session, coordinator) = (session_us(&hosts, seconds), coordinator_us(&hosts, seconds));
        [session, coordinator, session / coordinator, turn_us(&hosts)]
    };
    let all = Vec::from_iter((0..rounds).map(round));
    let of = |at: usize| all.iter().map(move |round| round[at]);
    let text = format!(
        "µs of a simple update in a session of the primary: {}\n\
         µs in the busiest coordinator: {}, which allows {:.0} a second\n\
         cores of a primary for one coordinator: {}\n\
         µs from one commit to the next in a queue: {}\n",
        spread(of(0)),
        spread(of(1)),
        1e6 / median(of(1)),
        spread(of(2)),
        spread(of(3)),
    );
    print!("{text}");
    hosts.compare();
    text
}

/// Runs simple updates, and returns their number.
fn updates(hosts: &Hosts, servers: &[Server], seconds: u32) -> f64 {
    let clients = measure::spread(servers, Load::Simple, CLIENTS);
    let outcomes = load::run(&clients, seconds, &hosts.dir);
    outcomes.iter().map(|o| o.latencies.len()).sum::<usize>() as f64
}

fn session_us(hosts: &Hosts, seconds: u32) -> f64 {
    let primary = &hosts.stock[..1];
    let before = cpu_by_work(primary)[0];
    let count = updates(hosts, primary, seconds);
    catch_up(&hosts.stock, &primary[0]);
    (cpu_by_work(primary)[0] - before) * 1e6 / count
}

fn coordinator_us(hosts: &Hosts, seconds: u32) -> f64 {
    let of_member = |member| processes_titled(member, "replication coordinator");
    let coordinators = Vec::from_iter(hosts.members.iter().flat_map(of_member));
    let mut quotas = CpuQuotas::new(COORDINATOR_SHARE).expect("control groups");
    for pid in &coordinators {
        (quotas.limit_process(&pid.to_string(), *pid)).expect("a quota");
    }
    let used = |pid: &Pid| {
        let time = ClockId::pid_cpu_clock_id(*pid).and_then(ClockId::now);
        Duration::from(time.expect("a coordinator")).as_secs_f64()
    };
    let before = Vec::from_iter(coordinators.iter().map(used));
    let count = updates(hosts, &hosts.members, seconds);
    let all = coordinators.iter().map(used).zip(before);
    let most = all.map(|(now, before)| now - before).fold(0.0, f64::max);
    quotas.lift().expect("end the quotas");
    catch_up(&hosts.members, &hosts.members[0]);
    most * 1e6 / count
}

/// Queues commits behind one that stopped helpers hold back, and times how the queue drains. What
/// the sessions do after their turns competes for the processors, so this is an upper bound.
fn turn_us(hosts: &Hosts) -> f64 {
    let (member, other) = (&hosts.members[0], &hosts.members[1]);
    let begin = |id| {
        let mut client = done(member.connect("app"));
        let insert = format!("BEGIN; INSERT INTO pgbench_history (aid) VALUES ({id})");
        client.batch_execute(&insert).expect("an insert");
        client
    };
    let mut clients = Vec::from_iter((0..QUEUED).map(begin));
    let mut watcher = support::watch(member, "postgres").expect("a session");
    let mut gid = |column: &str| {
        number(
            &mut watcher,
            &format!("SELECT {column} FROM pg_stat_get_replication_group()"),
        )
    };
    let helpers = processes_titled(member, "replication helper");
    let signal = |signal| {
        helpers
            .iter()
            .for_each(|pid| kill(*pid, signal).expect("a helper"))
    };
    let first = gid("last_committed_gid");
    signal(Signal::SIGSTOP);
    sql(other, "UPDATE mark SET n = n + 1");
    std::thread::scope(|scope| {
        for client in &mut clients {
            scope.spawn(|| client.batch_execute("COMMIT").expect("a commit"));
        }
        let is_queued = || (gid("last_ordered_gid") > first + QUEUED).then_some(());
        wait_closely(SLOW, is_queued).expect("all commits are ordered");
        let begun = Instant::now();
        signal(Signal::SIGCONT);
        while gid("last_committed_gid") <= first + QUEUED {
            std::thread::sleep(Duration::from_millis(1));
        }
        begun.elapsed().as_secs_f64() * 1e6 / QUEUED as f64
    })
}
