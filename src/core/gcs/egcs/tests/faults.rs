//! Groups with faults. Each run first has unlimited faults. Then the faults end, and all members
//! must catch up. A seed always gives the same run.

use super::memory_group::{Faults, GROUP, MemoryGroup, Server, id};
use crate::gcs::egcs::log::Entry;
use crate::gcs::egcs::quorum::GREETING;
use crate::gcs::egcs::recover;
use crate::gcs::egcs::wire::{Assembly, Frame};
use crate::gcs::{Gcs, Input, Output};
use crate::ids::{Gid, MemberId};
use bytes::Bytes;
use raft::eraftpb::MessageType;
use std::collections::BTreeMap;

fn payload(n: u64) -> Bytes {
    Bytes::from(n.to_le_bytes().to_vec())
}

fn any(c: &mut MemoryGroup) -> MemberId {
    let all: Vec<MemberId> = c.servers.keys().copied().collect();
    let n = c.random().below(all.len() as u64);
    all[n as usize]
}

/// One run: `steps` random events in a group of three or five, followed by a time without faults.
fn storm(seed: u64, steps: u64, crashes: bool, joins: bool) -> MemoryGroup {
    let mut c = MemoryGroup::of(seed, if !joins && seed % 3 == 2 { 5 } else { 3 });
    c.checkpoint_every = 1 + c.random().below(60);
    c.faults = Faults {
        loss: c.random().below(20),
        doubling: c.random().below(10),
        reorder: c.random().chance(50),
    };
    let mut nonce = 100;
    for n in 0..steps {
        let at = any(&mut c);
        match c.random().below(100) {
            0..28 => {
                c.multicast(at, payload(n));
            }
            28..30 => c.read(at),
            30..78 => {
                c.pass_one();
            }
            78..92 => c.flush(at),
            92..96 => c.tick_all(),
            97 if crashes && c.random().chance(25) => {
                if c.servers[&at].node.is_some() {
                    c.crash(at);
                } else {
                    c.start(at);
                }
            }
            98 if c.random().chance(20) => {
                let other = any(&mut c);
                if !c.cut.remove(&(at, other)) {
                    c.cut.insert((at, other));
                    for (a, b) in [(at, other), (other, at)] {
                        c.step(a, Input::PeerDown(b));
                    }
                }
            }
            99 if joins && c.servers.len() < 6 && c.random().chance(10) => {
                nonce += 1;
                ask_to_join(&mut c, at, nonce);
            }
            96 if joins && c.random().chance(50) => {
                c.servers.get_mut(&at).unwrap().place = Some(format!("place{n}:1"));
            }
            _ => {}
        }
        admit(&mut c);
    }
    c.faults = Faults::default();
    c.cut.clear();
    come_level(&mut c);
    c
}

/// Starts and connects all servers, and waits until the group works.
fn come_level(c: &mut MemoryGroup) {
    let all: Vec<MemberId> = c.servers.keys().copied().collect();
    for &m in &all {
        if c.servers[&m].node.is_none() {
            c.start(m);
        }
    }
    for &a in &all {
        for &b in all.iter().filter(|&&b| b > a) {
            c.connect(a, b);
        }
    }
    c.run_until("everyone is level", |c| {
        c.level() && c.servers.values().all(|s| s.app.primary)
    });
    c.run_until("everyone knows where the others are", |c| {
        let is_known = |s: &Server| {
            s.place.as_ref().is_none_or(|place| {
                let views = c
                    .servers
                    .values()
                    .filter_map(|other| other.node.as_ref().map(Gcs::view));
                views.into_iter().all(|view| {
                    view.members
                        .iter()
                        .all(|m| m.id != s.id || m.address == *place)
                })
            })
        };
        c.servers.values().all(is_known)
    });
    // A server that came too late may have been removed again.
    let all: Vec<MemberId> = c.servers.keys().copied().collect();
    for &m in &all {
        c.multicast(m, payload(m.0.into())).unwrap();
    }
    let before = c.history.len();
    c.run_until("and serves", |c| {
        c.level() && c.history.len() >= before + all.len()
    });
    all.iter().for_each(|m| c.read(*m));
    c.run_until("all may read", |c| {
        c.servers.values().all(|s| s.app.reader.is_none())
    });
    for s in c.servers.values() {
        assert_eq!(s.app.fatal, None, "member {}", s.id);
    }
}

fn ask_to_join(c: &mut MemoryGroup, at: MemberId, nonce: u64) {
    use crate::gcs::egcs::members::JoinRequest;
    let gid = c.servers[&at].app.seq;
    let bytes = JoinRequest {
        replaces: None,
        group: super::memory_group::GROUP,
        nonce: nonce.into(),
        gid: Gid(gid),
        address: format!("host{nonce}:1"),
        fingerprint: "test".into(),
    }
    .encode();
    let connection = nonce << 32 | gid;
    c.step(at, Input::Join { connection, bytes });
}

/// Starts the servers that were accepted, each with the copy that it had when it asked.
fn admit(c: &mut MemoryGroup) {
    use crate::gcs::egcs::members::JoinReply;
    while let Some((connection, reply)) = c.replies.pop_first() {
        if let JoinReply::Accepted { member, .. } = reply
            && !c.servers.contains_key(&member)
        {
            c.admit(member, Gid(connection & 0xffff_ffff));
        }
    }
}

#[test]
fn storms_of_a_bad_network() {
    for seed in 0..30 {
        storm(seed, 3_000, false, false);
    }
}

#[test]
fn storms_with_crashes_that_lose_unsynced_writes() {
    let (mut ordered, mut read, mut early) = (0, 0, 0);
    for seed in 1000..1060 {
        let group = storm(seed, 4_000, true, false);
        ordered += group.history.len();
        read += group.read;
        early += group.early;
    }
    assert!(
        early > 500,
        "followers delivered only {early} messages first"
    );
    assert!(ordered > 5_000, "only {ordered} messages were ordered");
    assert!(read > 500, "only {read} readers were served");
}

#[test]
fn storms_with_crashes_and_joins() {
    let mut largest = 0;
    for seed in 2000..2040 {
        largest = largest.max(storm(seed, 5_000, true, true).servers.len());
    }
    assert!(largest > 3, "nobody joined");
}

#[test]
fn same_seed_same_history() {
    let a = storm(5000, 3_000, true, true);
    let b = storm(5000, 3_000, true, true);
    assert!(!a.history.is_empty() && a.history == b.history);
}

#[test]
fn leader_is_killed_under_load_and_nothing_is_lost() {
    let mut c = MemoryGroup::of(11, 3);
    for round in 0..10 {
        for n in 0..50 {
            for m in c.up() {
                c.multicast(m, payload(n));
            }
            c.pass_one();
        }
        let leader = c.leader().unwrap();
        c.crash(leader);
        let rest = c.up();
        c.run_until("a new leader", |c| c.leader().is_some());
        let before = c.history.len();
        c.multicast(rest[0], payload(round)).unwrap();
        c.run_until("it serves", |c| c.history.len() > before);
        c.start(leader);
        c.run_until("it is back", MemoryGroup::level);
    }
    assert!(c.acknowledged > 300, "{} acknowledged", c.acknowledged);
}

#[test]
fn all_down_and_any_order_of_return() {
    let mut c = MemoryGroup::of(12, 3);
    for round in 0..12u16 {
        for n in 0..40 {
            c.multicast(id(1 + n % 3), payload(n.into()));
            c.pass_one();
            c.flush(id(1 + n % 3));
        }
        for m in [1, 2, 3] {
            c.crash(id(m));
        }
        let first = round % 3;
        c.start(id(1 + first));
        c.run(30);
        assert!(!c.servers[&id(1 + first)].app.primary, "no majority yet");
        c.start(id(1 + (first + 1) % 3));
        c.run_until("two of three serve", |c| c.leader().is_some() && c.level());
        c.start(id(1 + (first + 2) % 3));
        c.run_until("all level", MemoryGroup::level);
    }
}

#[test]
fn member_cut_off_turns_not_primary_and_comes_back() {
    let mut c = MemoryGroup::of(13, 3);
    let leader = c.leader().unwrap();
    let others: Vec<MemberId> = c.up().into_iter().filter(|m| *m != leader).collect();
    for &o in &others {
        c.cut.extend([(leader, o), (o, leader)]);
    }
    let lost = c.multicast(leader, payload(1)).unwrap();
    c.run(25);
    assert!(!c.servers[&leader].app.primary);
    c.run_until("the others go on", |c| {
        c.leader().is_some_and(|l| l != leader)
    });
    c.multicast(others[0], payload(2)).unwrap();
    c.run(5);
    assert_eq!(c.servers[&leader].app.seq, 0);
    c.cut.clear();
    c.run_until("both ordered", |c| c.level() && c.history.len() == 2);
    assert_eq!(c.history[1].0, lost, "what was taken is sent again");
}

/// The bytes may lie in memory that is only lent.
#[test]
fn a_former_leader_keeps_no_message_that_is_delivered() {
    let mut c = MemoryGroup::of(13, 3);
    let leader = c.leader().unwrap();
    for o in c.up().into_iter().filter(|m| *m != leader) {
        c.cut.extend([(leader, o), (o, leader)]);
    }
    // The first one is proposed, and the second one waits for its write.
    let messages = [payload(1), payload(2)];
    for message in &messages {
        c.multicast(leader, message.clone()).unwrap();
    }
    assert!(!messages.iter().any(Bytes::is_unique));
    c.run_without_disk(25);
    c.run_until("the others go on", |c| {
        c.leader().is_some_and(|l| l != leader)
    });
    c.cut.clear();
    c.run_until("both ordered", |c| c.level() && c.history.len() == 2);
    assert!(messages.iter().all(Bytes::is_unique));
}

/// An answer about the commit index is only valid for the incarnation that asked.
#[test]
fn answers_that_were_meant_for_an_earlier_life_are_not_taken() {
    let is_answer = |bytes: &Bytes| match Assembly::default().take(bytes.clone()) {
        Ok(Some(Frame::Raft(m))) => m.msg_type == MessageType::MsgReadIndexResp,
        _ => false,
    };
    let mut c = MemoryGroup::of(23, 3);
    let leader = c.leader().unwrap();
    let other = c.up().into_iter().find(|m| *m != leader).unwrap();
    c.crash(other);
    c.start(other);
    let mut late = None;
    for _ in 0..100_000 {
        let mut net = c.net.iter();
        if let Some(at) = net.position(|(_, to, bytes)| *to == other && is_answer(bytes)) {
            late = c.net.remove(at);
            break;
        }
        if !c.pass_one() {
            (1..=3).for_each(|m| c.flush(id(m)));
            c.tick_all();
        }
    }
    let (_, _, bytes) = late.expect("it asks, and is answered");
    c.crash(other);
    for n in 0..20 {
        c.multicast(leader, payload(n)).unwrap();
        c.settle();
    }
    c.start(other);
    let from = leader;
    c.cut.extend([1, 2, 3].map(|m| (id(m), other)));
    c.step(other, Input::Frame { from, bytes });
    c.run(3);
    assert!(!c.servers[&other].app.caught_up);
    c.cut.clear();
    c.run_until("it is in step", |c| c.level() && c.history.len() == 20);
}

/// A leader has acknowledged a message and is lost, before the others know that it was committed.
#[test]
fn who_goes_on_alone_has_what_was_acknowledged() {
    let mut c = MemoryGroup::of(24, 3);
    let leader = c.leader().unwrap();
    let others: Vec<MemberId> = c.up().into_iter().filter(|m| *m != leader).collect();
    let (dead, survivor) = (others[0], others[1]);
    c.crash(dead);
    c.multicast(leader, payload(1)).unwrap();
    while c.pass_one() {}
    c.flush(survivor);
    while c.pass_one() {}
    c.flush(leader);
    assert_eq!(c.acknowledged, 1);
    c.crash(leader);
    c.net.clear();
    c.run(20);
    assert_eq!(c.servers[&survivor].app.seq, 0, "it can't know");
    crate::gcs::Gcs::abandon(c.servers.get_mut(&survivor).unwrap().node.as_mut().unwrap());
    c.run(1);
    let app = &c.servers[&survivor].app;
    assert!(app.abandoned && app.seq == 1);
}

#[test]
fn member_that_lost_its_log_is_found_out() {
    let mut c = MemoryGroup::of(14, 3);
    let follower = c.up().into_iter().find(|m| c.leader() != Some(*m)).unwrap();
    let old = c.servers[&follower].disk.snapshot();
    for n in 0..50 {
        c.multicast(id(1), payload(n)).unwrap();
        c.settle();
    }
    c.crash(follower);
    let s = c.servers.get_mut(&follower).unwrap();
    // An administrator restored an old copy of the folder.
    s.disk = old;
    (s.app.index, s.app.flushed) = (0, 0);
    c.start(follower);
    for n in 0..20 {
        c.multicast(c.leader().unwrap(), payload(n));
        c.run(1);
    }
    let fatal = c.servers[&follower].app.fatal.clone();
    assert!(fatal.is_some_and(|why| why.contains("it lost entries")));
}

#[test]
fn joins_under_load_start_from_a_checkpoint() {
    let mut c = MemoryGroup::of(15, 2);
    c.checkpoint_every = 20;
    let gid = Gid(0);
    for n in 0..200 {
        c.multicast(id(1 + (n % 2) as u16), payload(n)).unwrap();
        c.settle();
    }
    let from = Gid(c.history.len() as u64);
    assert!(from > gid);
    for n in 0..100 {
        c.multicast(id(1), payload(n)).unwrap();
        c.settle();
    }
    let joined = c.join_with(id(2), 5, from).unwrap();
    for n in 0..100 {
        c.multicast(id(1), payload(n)).unwrap();
        c.run(1);
    }
    c.run_until("it votes", |c| {
        let view = &c.servers[&joined].app.view;
        c.level() && view.members.iter().any(|m| m.id == joined && m.voter)
    });
    c.multicast(joined, payload(1)).unwrap();
    c.run_until("it writes", |c| c.level() && c.history.len() == 401);
    c.crash(joined);
    c.start(joined);
    c.run_until("it comes back", MemoryGroup::level);
}

#[test]
fn log_is_cut_and_members_that_lagged_within_it_catch_up() {
    let mut c = MemoryGroup::of(16, 3);
    c.checkpoint_every = 10;
    c.segment_bytes = 1 << 20;
    let big = Bytes::from(vec![1; 20 << 10]);
    for m in [1, 2, 3] {
        c.crash(id(m));
    }
    c.keep_bytes = 3 << 20;
    for m in [1, 2, 3] {
        c.start(id(m));
    }
    c.run_until("up", |c| c.leader().is_some() && c.level());
    c.crash(id(3));
    c.run_until("two serve", |c| c.leader().is_some());
    for _ in 0..120 {
        let at = c.leader().unwrap();
        c.multicast(at, big.clone()).unwrap();
        c.run(1);
    }
    c.start(id(3));
    c.run_until("level", MemoryGroup::level);
    for _ in 0..400 {
        let at = c.leader().unwrap();
        c.multicast(at, big.clone()).unwrap();
        c.settle();
    }
    c.run_until("level", MemoryGroup::level);
    for s in c.servers.values() {
        use crate::gcs::egcs::disk::Disk;
        let files = s.disk.list().unwrap().len();
        assert!(files <= 5, "member {}: {files} segments of 1 MiB", s.id);
    }
    for m in [1, 2, 3] {
        c.crash(id(m));
        c.start(id(m));
        c.run_until("level", MemoryGroup::level);
    }
}

/// Members that are away will need entries, but no checkpoints of others.
#[test]
fn checkpoints_do_not_count_as_what_is_kept_for_members_that_are_away() {
    let mut c = MemoryGroup::of(20, 3);
    (c.checkpoint_every, c.state_bytes) = (10, 200 << 10);
    c.keep_bytes = 1 << 20;
    for m in [1, 2, 3] {
        c.crash(id(m));
        c.start(id(m));
        c.run_until("level", |c| c.leader().is_some() && c.level());
    }
    c.crash(id(3));
    c.run_until("two serve", |c| c.leader().is_some());
    let half = Bytes::from(vec![1; 5 << 10]);
    for _ in 0..100 {
        let at = c.leader().unwrap();
        c.multicast(at, half.clone()).unwrap();
        c.run(1);
    }
    assert_eq!(c.history.len(), 100);
    c.start(id(3));
    c.run_until("level", MemoryGroup::level);
}

#[test]
fn garbage_frames_change_nothing() {
    let mut c = MemoryGroup::of(17, 3);
    for n in 0..2_000u64 {
        let len = c.random().below(200) as usize;
        let mut bytes: Vec<u8> = (0..len).map(|_| c.random().next() as u8).collect();
        if let Some(first) = bytes.first_mut() {
            *first = 0;
        }
        if let Some(kind) = bytes.get_mut(1) {
            *kind = [0, 1, 2, 3, 4, 5, 6, 7, 11][n as usize % 9];
        }
        if bytes.get(..2) == Some(&[0, 7]) {
            continue; // "You are no member", said by a member, is believed.
        }
        let from = id(1 + (n % 3) as u16);
        let to = id(1 + ((n + 1) % 3) as u16);
        let bytes = bytes.into();
        c.step(to, Input::Frame { from, bytes });
    }
    c.run_until("still primary", |c| c.leader().is_some());
    c.multicast(id(2), payload(1));
    c.run_until("ordered", |c| c.level() && !c.history.is_empty());
}

#[test]
fn nothing_is_delivered_before_it_is_durable_here() {
    let mut c = MemoryGroup::new(18);
    c.multicast(id(1), payload(1)).unwrap();
    c.run_without_disk(20);
    assert!(c.history.is_empty());
    let mut out = Vec::new();
    crate::gcs::Gcs::drain(
        c.servers.get_mut(&id(1)).unwrap().node.as_mut().unwrap(),
        &mut out,
    );
    assert!(!out.iter().any(|o| matches!(o, Output::Event(_))));
    c.settle();
    assert_eq!(c.history.len(), 1);
}

/// A leader may forget a term that is not durable, and could then send other messages in it.
#[test]
fn lone_voter_is_silent_until_its_term_is_durable() {
    let mut c = MemoryGroup::new(19);
    c.multicast(id(1), payload(1)).unwrap();
    c.settle();
    let learner = c.join(id(1), 7);
    while c.servers[&learner].app.seq == 0 {
        // The learner caught up at the end of a tick, so it can't vote before the next one.
        c.step(id(1), Input::Tick);
        c.settle();
    }
    // The power failure also loses the commit index that covers the learner's entry.
    c.multicast(id(1), payload(0)).unwrap();
    c.settle();
    c.lose_power(id(1));
    c.start(id(1));
    for _ in 0..20 {
        c.step(id(1), Input::Tick);
    }
    assert!(c.servers[&id(1)].node.as_ref().unwrap().is_leader());
    let greeting = GREETING.encode().joined();
    assert!(
        c.net
            .iter()
            .all(|(from, _, bytes)| *from != id(1) || *bytes == greeting)
    );
    c.run_until("both serve", |c| {
        c.level() && c.servers[&learner].app.view.members[1].voter
    });
    c.multicast(learner, payload(2)).unwrap();
    c.run_until("ordered", |c| c.level() && c.history.len() == 3);
}

/// However the write of superseding entries is torn, the former leader's log has all entries up to
/// its commit index.
#[test]
fn torn_log_does_not_take_superseded_entries_for_committed() {
    let mut c = MemoryGroup::of(22, 3);
    let old = c.leader().unwrap();
    for other in [1, 2, 3].map(id).into_iter().filter(|m| *m != old) {
        c.cut.extend([(old, other), (other, old)]);
    }
    c.multicast(old, payload(1)).unwrap();
    c.run_until("another leads", |c| c.leader().is_some_and(|l| l != old));
    let new = c.leader().unwrap();
    for n in 2..6 {
        c.multicast(new, payload(n)).unwrap();
        c.settle();
    }
    let log = |c: &MemoryGroup, id| {
        let disk = c.servers[&id].disk.snapshot();
        recover::recover(&disk, GROUP, id).unwrap().0
    };
    let right: BTreeMap<u64, u64> = log(&c, new)
        .tail
        .iter()
        .map(|e| (e.index, e.term))
        .collect();
    let differs = |e: &Entry| right.get(&e.index).is_some_and(|term| *term != e.term);
    let has_other_entries = |c: &MemoryGroup| log(c, old).tail.iter().any(differs);
    assert!(has_other_entries(&c));
    c.cut.clear();
    for _ in 0..100 {
        c.tick_all();
        while c.pass_one() {}
        for torn in (0..).step_by(8).map_while(|n| c.torn(old, n)) {
            let commit = torn.hard_state.commit;
            let mut committed = torn.tail.iter().filter(|e| e.index <= commit);
            assert!(!committed.any(differs), "committed: {commit}");
        }
        (1..=3).for_each(|m| c.flush(id(m)));
    }
    assert!(!has_other_entries(&c));
}
