//! Results of a worker's multicast.

use super::bench::*;
use crate::changeset::header::FLAG_DETACHED;
use crate::changeset::{Key, LockMode};
use crate::coordinator::testing::changeset;
use crate::coordinator::{Event, Outcome};
use crate::gcs::Refused;
use crate::ids::{Gid, Incarnation};

const PASS_1: Outcome = Outcome::Pass {
    gid: Gid(1),
    time: 0,
};

#[test]
fn a_delivered_write_passes_and_leaves_no_trace_once_committed() {
    let mut b = Bench::online();
    b.write(7, 1, 100);
    assert_eq!(b.core.stats().in_flight, 1);
    assert!(b.verdicts().is_empty(), "no verdict before the order");
    b.deliver_own();
    assert_eq!(b.verdicts(), [(7, 1, PASS_1)]);
    assert!(b.applies().is_empty(), "its worker commits it");
    b.committed(1);
    b.effects
        .retain(|effect| !matches!(effect, crate::coordinator::Effect::Passed { .. }));
    b.step(Event::Abandon {
        worker: 7,
        ticket: 1,
    });
    assert!(b.effects.is_empty() && b.core.stats().in_flight == 0);
}

#[test]
fn what_no_transaction_commits_is_done_by_a_helper_whatever_becomes_of_its_sender() {
    let mut b = Bench::online();
    b.write_flagged(7, 1, 100, FLAG_DETACHED);
    b.write_flagged(7, 2, 100, FLAG_DETACHED);
    // The sender may have given up by then, or its slot may belong to another process.
    b.step(Event::Abandon {
        worker: 7,
        ticket: 2,
    });
    b.deliver_own();
    assert_eq!(
        b.verdicts(),
        [(7, 1, Outcome::BarrierReached { gid: Gid(1) })]
    );
    assert_eq!(b.applies(), [(1, 1, 0)]);
    b.committed(1);
    b.applied(1, 1);
    assert!(b.verdicts().is_empty(), "it was told already");
    assert_eq!((b.core.stats().in_flight, b.core.stats().replays), (1, 0));
    b.write_flagged(7, 3, 200, FLAG_DETACHED);
    b.deliver_own();
    b.deliver_own();
    assert_eq!(b.core.stats().in_flight, 0);
    assert_eq!(
        b.verdicts().last(),
        Some(&(7, 3, Outcome::BarrierReached { gid: Gid(2) }))
    );
}

#[test]
fn the_second_writer_of_a_row_hears_who_was_first() {
    let mut b = Bench::online();
    b.write(7, 1, 100);
    b.deliver_other(0, 100);
    b.deliver_own();
    let conflict = Outcome::Conflict {
        relation: 16384,
        gid: Gid(1),
        origin: OTHER,
    };
    assert_eq!(b.verdicts(), [(7, 1, conflict)]);
    assert_eq!(b.core.stats().certification_failures, 1);
}

#[test]
fn transactions_that_fail_or_have_waited_for_a_row_count_as_contended() {
    let mut b = Bench::online();
    let mut contended_after = |began_at: u64, snapshot: u64| {
        let key = |hash, lock_gid| Key {
            hash,
            lock_gid: Gid(lock_gid),
            relation: 16384,
            mode: LockMode::Update,
            flags: 0,
        };
        // Each one writes a row of its own, and then the same row as all others.
        let keys = [
            key(b.core.stats().contention.certified, began_at),
            key(100, snapshot),
        ];
        let bytes = changeset(GROUP, OTHER, Incarnation(1), Gid(snapshot), 0, &keys);
        b.deliver_changeset(OTHER, Incarnation(1), bytes);
        b.core.stats().contention.contended
    };
    assert_eq!(contended_after(0, 0), 0);
    assert_eq!(contended_after(1, 1), 0, "it began after the first one");
    assert_eq!(contended_after(1, 2), 1, "it has waited for the second one");
    assert_eq!(contended_after(2, 2), 2, "it fails against the third one");
    assert_eq!(b.core.stats().contention.certified, 4);
}

#[test]
fn what_is_not_a_changeset_of_this_member_takes_no_gid() {
    let mut b = Bench::online();
    let foreign = writes(OTHER, LIFE, 0, 100, 0);
    let earlier_life = writes(ME, Incarnation(2), 0, 100, 0);
    for (ticket, changeset) in (1..).zip([Vec::new(), foreign, earlier_life]) {
        b.step(Event::Multicast {
            encloses: false,
            claim: None,
            worker: 7,
            ticket,
            changeset: changeset.into(),
        });
        b.deliver_own();
    }
    b.write(7, 4, 100);
    b.deliver_own();
    let mut verdicts: Vec<_> = (1..=3).map(|t| (7, t, Outcome::Malformed)).collect();
    verdicts.push((7, 4, PASS_1));
    assert_eq!(b.verdicts(), verdicts);
}

#[test]
fn garbage_in_the_order_takes_no_gid() {
    let mut b = Bench::online();
    b.deliver_changeset(OTHER, Incarnation(1), b"garbage".to_vec());
    b.write(7, 1, 100);
    b.deliver_own();
    assert_eq!(b.verdicts(), [(7, 1, PASS_1)]);
}

#[test]
fn an_engine_that_is_busy_is_asked_again_in_order() {
    let mut b = Bench::online();
    b.refuse = Some(Refused::Busy);
    b.write(7, 1, 100);
    b.write(8, 1, 200);
    b.write(9, 1, 300);
    assert!(b.verdicts().is_empty() && b.sent.is_empty());
    b.refuse = None;
    b.ticks(1);
    for _ in 0..3 {
        b.deliver_own();
    }
    let workers: Vec<u32> = b.verdicts().iter().map(|v| v.0).collect();
    assert_eq!(workers, [7, 8, 9]);
}

#[test]
fn too_big_is_said_at_once() {
    let mut b = Bench::online();
    b.refuse = Some(Refused::TooBig);
    b.write(7, 1, 100);
    assert_eq!(b.verdicts(), [(7, 1, Outcome::TooBig)]);
    assert_eq!(b.core.stats().in_flight, 0);
}

#[test]
fn a_worker_that_gives_up_before_anything_was_sent_is_told_so() {
    let mut b = Bench::online();
    b.refuse = Some(Refused::NotPrimary);
    b.write(7, 1, 100);
    b.step(Event::Abandon {
        worker: 7,
        ticket: 1,
    });
    assert_eq!(b.verdicts(), [(7, 1, Outcome::Withdrawn)]);
    b.refuse = None;
    b.ticks(1);
    assert!(b.sent.is_empty());
}

#[test]
fn a_changeset_that_passes_after_its_worker_gave_up_is_committed_by_a_helper() {
    let mut b = Bench::online();
    b.write(7, 1, 100);
    b.step(Event::Abandon {
        worker: 7,
        ticket: 1,
    });
    assert!(b.verdicts().is_empty(), "it was sent: the order decides");
    b.deliver_own();
    assert_eq!(b.applies(), [(1, 1, 0)]);
    b.committed(1);
    b.applied(1, 1);
    assert_eq!(b.verdicts(), [(7, 1, Outcome::Replayed { gid: Gid(1) })]);
    assert_eq!(b.core.stats().replays, 1);
}

#[test]
fn a_changeset_whose_worker_gave_up_may_still_fail() {
    let mut b = Bench::online();
    b.write(7, 1, 100);
    b.deliver_other(0, 100);
    b.step(Event::Abandon {
        worker: 7,
        ticket: 1,
    });
    b.applies();
    b.deliver_own();
    std::assert_matches!(b.verdicts()[..], [(7, 1, Outcome::Conflict { .. })]);
    assert!(b.applies().is_empty());
}

#[test]
fn after_the_verdict_a_helper_takes_over() {
    let mut b = Bench::online();
    b.write(7, 1, 100);
    b.deliver_own();
    b.step(Event::Abandon {
        worker: 7,
        ticket: 1,
    });
    assert_eq!(b.applies(), [(1, 1, 0)]);
}

#[test]
fn commit_times_rise_also_over_a_checkpoint() {
    use crate::certifier::replicated::Replicated;
    use crate::changeset::decode::Changeset;
    use crate::changeset::header::{FLAG_RISING_TIME, Header};
    let (config, bytes) = (
        config(0),
        changeset(GROUP, ME, Incarnation(1), Gid::ZERO, 0, &[]),
    );
    let plain = *Changeset::parse(&bytes).expect("a changeset").header();
    let header = |flags, commit_ts| Header {
        flags,
        commit_ts,
        ..plain
    };
    let mut state = Replicated::genesis(&config.parameters);
    let earlier_release = state.encode();
    assert_eq!(state.commit_time(&header(0, 900)), 900);
    assert_eq!(state.encode(), earlier_release);
    assert_eq!(
        [50, 40, 70].map(|time| state.commit_time(&header(FLAG_RISING_TIME, time))),
        [50, 51, 70]
    );
    let mut restored =
        Replicated::decode(&state.encode(), &config.parameters).expect("a checkpoint");
    assert_eq!(restored.commit_time(&header(FLAG_RISING_TIME, 60)), 71);
}
