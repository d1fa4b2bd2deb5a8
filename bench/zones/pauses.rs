//! How long the clients of healthy members wait while a host, a link or a disk is broken.

use crate::hosts::{Hosts, done, number, ports, set, sql};
use crate::probe::{ADVISORY, Probes, READ, WRITE};
use crate::settings::setting;
use crate::wire::{Flaws, Wire};
use local_group::server::{Server, wait_closely};
use local_group::status;
use pgr_core::limits::{ADVISORY_LEASE, outlasting};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(120);
/// Longer than a silent connection stays open.
const FAULT_TIME: Duration = Duration::from_secs(7);

#[derive(Clone, Copy, PartialEq, Debug)]
enum Fault {
    None,
    /// It is also the home of all locks.
    LeaderVanishes,
    /// The leader is that home, and stays.
    FollowerVanishes,
    /// One of them is that home.
    LinkOfFollowersIsCut,
    /// A flush takes 200 ms.
    DiskOfLeaderCrawls,
}

/// Measures each fault a few times, and returns the table.
pub fn run(hosts: &Hosts, wire: &Wire) -> String {
    let mut table = String::from("The longest pauses on members 2 and 3\n");
    for _ in 0..setting("BENCH_ROUNDS", 3) {
        for fault in [
            Fault::None,
            Fault::LeaderVanishes,
            Fault::FollowerVanishes,
            Fault::LinkOfFollowersIsCut,
            Fault::DiskOfLeaderCrawls,
        ] {
            let line = format!(
                "{:<21} {}\n",
                format!("{fault:?}"),
                measure(hosts, wire, fault)
            );
            print!("{line}");
            table += &line;
        }
    }
    table
}

fn await_state(server: &Server, wanted: &str, timeout: Duration) -> Option<()> {
    wait_closely(timeout, || {
        status::group_state(server)
            .is_ok_and(|group| group.state == wanted)
            .then_some(())
    })
}

/// Makes the members with these numbers the leader, and the home of all locks.
fn arrange(hosts: &Hosts, leader: usize, home: usize) {
    for (drains, state) in [("on", "drained"), ("off", "online")] {
        for other in hosts.members.iter().filter(|member| member.number != home) {
            set(other, "replication_drain", drains);
            await_state(other, state, TIMEOUT).expect(state);
        }
    }
    // A new home has the longer lease for advisory locks, and the others lack read leases at first.
    std::thread::sleep(outlasting(ADVISORY_LEASE));
    let lead = format!("ALTER DATABASE app SET LEADER NUMBER {leader}");
    sql(&hosts.members[0], &lead);
}

fn measure(hosts: &Hosts, wire: &Wire, fault: Fault) -> String {
    match fault {
        Fault::FollowerVanishes => arrange(hosts, 2, 2),
        Fault::LinkOfFollowersIsCut => arrange(hosts, 1, 2),
        Fault::None | Fault::LeaderVanishes | Fault::DiskOfLeaderCrawls => arrange(hosts, 1, 1),
    }
    let mut holder = done(hosts.members[2].connect("app"));
    assert_eq!(number(&mut holder, "pg_try_advisory_lock(0)::int4"), 1);
    let probes =
        [WRITE, READ, ADVISORY].map(|statement| Probes::start(&hosts.members[1..], statement));
    let cut = |cut| {
        wire.set_flaws(Flaws {
            cut,
            ..Flaws::default()
        });
    };
    match fault {
        Fault::None => {}
        Fault::LeaderVanishes | Fault::FollowerVanishes => cut(ports(&hosts.members[0])),
        Fault::LinkOfFollowersIsCut => cut(&ports(&hosts.members[1]) & &ports(&hosts.members[2])),
        Fault::DiskOfLeaderCrawls => hosts.slow_down(0, Some(Duration::from_millis(200))),
    }
    let begun = Instant::now();
    let told = (fault == Fault::DiskOfLeaderCrawls)
        .then(|| await_state(&hosts.members[0], "lagging", FAULT_TIME))
        .flatten();
    let told = told.map_or_else(String::new, |()| {
        format!("; lagging after {:.1?}", begun.elapsed())
    });
    std::thread::sleep(FAULT_TIME.saturating_sub(begun.elapsed()));
    let [write, read, advisory] = probes.map(Probes::end);
    let is_ended = holder
        .batch_execute("SELECT pg_advisory_unlock(0)")
        .is_err();
    let errors = write.errors + read.errors + advisory.errors + u32::from(is_ended);
    cut(BTreeSet::new());
    hosts.slow_down(0, None);
    for member in &hosts.members {
        await_state(member, "online", TIMEOUT).expect("the group heals");
    }
    format!(
        "write {:.2?}, read {:.2?}, advisory lock {:.2?}; {} commits, {errors} errors{told}",
        write.gap, read.gap, advisory.gap, write.successes
    )
}
