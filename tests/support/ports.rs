//! Ports for the groups of tests, of which several processes run at once.
//!
//! A group keeps its ports even while it does not listen on them, as after STOP REPLICATION.

use local_group::group::GROUP_PORT_OFFSET;
use std::collections::VecDeque;
use std::net::TcpListener;
use std::sync::Mutex;

/// Above the ports of `tests/released`. All are below those that Linux gives to clients.
const FIRST: u16 = 20_000;
/// Ports for clients of a group. The last one is the lock on all of them.
const WIDTH: u16 = 10;
const SLOTS: u16 = 600;
/// One program may run more groups than there are slots.
const RETIRED_MAX: usize = 100;

static LOCKS: Mutex<Vec<(u16, TcpListener)>> = Mutex::new(Vec::new());
/// The locks of groups that are gone, with the oldest first.
static RETIRED: Mutex<VecDeque<TcpListener>> = Mutex::new(VecDeque::new());

/// The first port of a slot. Blocks of ports for clients alternate with blocks for group traffic.
fn base(slot: u16) -> u16 {
    let offset = slot * WIDTH;
    FIRST + offset / GROUP_PORT_OFFSET * 2 * GROUP_PORT_OFFSET + offset % GROUP_PORT_OFFSET
}

/// The ports on which members may listen.
fn ports(base: u16) -> impl Iterator<Item = u16> {
    (base..base + WIDTH - 1).flat_map(|port| [port, port + GROUP_PORT_OFFSET])
}

/// Returns the port of member 1 for a new group. Its ports stay taken until [`retire`].
pub fn take() -> u16 {
    let bind = |port: u16| TcpListener::bind(("127.0.0.1", port)).ok();
    let (base, lock) = (0..SLOTS)
        .map(base)
        .find_map(|base| {
            let lock = bind(base + WIDTH - 1)?;
            (ports(base).all(|port| bind(port).is_some())).then_some((base, lock))
        })
        .expect("free ports for a group");
    let mut locks = LOCKS.lock().expect("nothing fails while it is locked");
    locks.push((base, lock));
    base
}

/// Frees ports of [`take`] that no group has used.
pub fn give_back(base: u16) {
    let mut locks = LOCKS.lock().expect("nothing fails while it is locked");
    locks.retain(|(taken, _)| *taken != base);
}

/// Frees the slot of this port once many other groups have ended, too. Until then, clients of its
/// test that still try to connect can't reach the group of another test.
pub fn retire(port: u16) {
    let mut locks = LOCKS.lock().expect("nothing fails while it is locked");
    let mut retired = RETIRED.lock().expect("nothing fails while it is locked");
    let ended = locks.extract_if(.., |(base, _)| (*base..*base + WIDTH).contains(&port));
    retired.extend(ended.map(|(_, lock)| lock));
    if retired.len() > RETIRED_MAX {
        retired.pop_front();
    }
}

#[test]
fn one_process_may_have_more_groups_than_there_are_slots() {
    let running = take();
    let mut last = running;
    for _ in 0..=SLOTS {
        let next = take();
        assert!(next != running && next != last, "{next} is given twice");
        retire(next + 1);
        last = next;
    }
    give_back(running);
}

#[test]
fn no_port_belongs_to_two_groups() {
    let mut seen = std::collections::BTreeSet::new();
    for base in (0..SLOTS).map(base) {
        for port in ports(base).chain([base + WIDTH - 1]) {
            assert!(seen.insert(port), "{port} is in two slots");
            assert!(port < 32_768, "Linux may give {port} to a client");
        }
    }
}
