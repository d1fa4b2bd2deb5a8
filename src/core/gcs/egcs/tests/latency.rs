//! How many one-way trips a message takes, and what a follower may conclude on its own.

use super::memory_group::MemoryGroup;
use crate::gcs::Input;
use crate::gcs::egcs::wire::{Assembly, Frame};
use crate::ids::MemberId;
use crate::limits::PIPELINE_ENTRIES_MAX;
use bytes::Bytes;

/// A quiet group, its leader, and the others.
fn group(seed: u64, voters: u16) -> (MemoryGroup, MemberId, Vec<MemberId>) {
    let mut c = MemoryGroup::of(seed, voters);
    c.run(5);
    let leader = c.leader().unwrap();
    let others = c.up().into_iter().filter(|m| *m != leader).collect();
    (c, leader, others)
}

fn send(c: &mut MemoryGroup, origin: MemberId) {
    c.multicast(origin, Bytes::from_static(b"x")).unwrap();
}

/// All frames arrive that are on their way, and then the writes end.
fn trip(c: &mut MemoryGroup) {
    for _ in 0..c.net.len() {
        c.pass_one();
    }
    c.up().into_iter().for_each(|id| c.flush(id));
}

fn trips_until_delivered(c: &mut MemoryGroup, origin: MemberId) -> usize {
    let before = c.acknowledged;
    send(c, origin);
    c.flush(origin);
    let trips = (1..10).find(|_| {
        trip(c);
        c.acknowledged > before
    });
    c.settle();
    trips.expect("it is delivered")
}

fn is_stored(bytes: &Bytes) -> bool {
    let frame = Assembly::default().take(bytes.clone());
    matches!(frame, Ok(Some(Frame::Stored { .. })))
}

#[test]
fn a_message_takes_one_round_trip_among_three_and_half_a_trip_more_among_five() {
    for (voters, from_follower) in [(2, 2), (3, 2), (4, 3), (5, 3)] {
        let (mut c, leader, others) = group(1, voters);
        assert_eq!(trips_until_delivered(&mut c, leader), 2, "{voters}");
        for follower in others {
            assert_eq!(
                trips_until_delivered(&mut c, follower),
                from_follower,
                "{voters}"
            );
        }
    }
}

#[test]
fn entries_wait_for_the_disk_and_not_for_answers() {
    let (mut c, leader, _) = group(2, 3);
    let last = |c: &MemoryGroup| {
        c.servers[&leader]
            .node
            .as_ref()
            .unwrap()
            .raft
            .raft
            .raft_log
            .last_index()
    };
    let first = last(&c);
    (0..5).for_each(|_| send(&mut c, leader));
    assert_eq!(last(&c), first + 1);
    c.flush(leader);
    assert_eq!(last(&c), first + 2, "four messages share the second entry");
    for _ in 0..2 * PIPELINE_ENTRIES_MAX {
        send(&mut c, leader);
        c.flush(leader);
    }
    assert_eq!(last(&c), first + PIPELINE_ENTRIES_MAX as u64);
    c.settle();
    assert!(c.level() && c.acknowledged == 5 + 2 * PIPELINE_ENTRIES_MAX as u64);
}

#[test]
fn a_follower_waits_for_the_disks_of_a_majority() {
    let (mut c, leader, others) = group(3, 3);
    c.crash(others[1]);
    send(&mut c, others[0]);
    for _ in 0..3 {
        c.run_without_disk(1);
        c.flush(others[0]);
    }
    assert!(c.history.is_empty());
    c.flush(leader);
    c.run_without_disk(1);
    assert_eq!(c.acknowledged, 1);
}

/// The follower has delivered a message, and the leader hears no answer to its entry.
#[test]
fn readers_see_what_only_a_follower_knows_to_be_committed() {
    for reader in 0..2 {
        let (mut c, leader, others) = group(4, 3);
        send(&mut c, others[0]);
        trip(&mut c);
        c.net.retain(|(_, to, _)| *to != others[1]);
        trip(&mut c);
        c.net.clear();
        assert_eq!((c.acknowledged, c.servers[&leader].app.seq), (1, 0));
        // The checker fails if the barrier comes before the message.
        c.read([leader, others[1]][reader]);
        c.run_until("it reads", |c| c.read == 1);
    }
}

#[test]
fn a_reader_does_not_wait_for_entries_that_a_new_leader_lacks() {
    let (mut c, leader, others) = group(5, 3);
    send(&mut c, leader);
    c.flush(leader);
    c.net.clear();
    send(&mut c, leader);
    c.flush(leader);
    c.net.clear();
    c.read(others[0]);
    c.pass_one();
    c.pass_one();
    assert_eq!(c.read, 0);
    c.crash(leader);
    c.net.clear();
    c.run_until("it reads", |c| c.read == 1);
    assert!(c.history.is_empty());
}

#[test]
fn nobody_commits_early_while_an_earlier_release_is_connected() {
    let (mut c, leader, others) = group(6, 3);
    c.connect(leader, others[1]);
    c.net
        .retain(|(from, _, bytes)| *from != others[1] || !is_stored(bytes));
    c.run(2);
    assert_eq!(trips_until_delivered(&mut c, others[0]), 4);
    c.step(leader, Input::PeerDown(others[1]));
    assert_eq!(trips_until_delivered(&mut c, others[0]), 2);
}
