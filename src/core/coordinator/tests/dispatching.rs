//! Assignment of changesets to helpers.

use super::bench::*;
use crate::certifier::parameters::GroupParameters;
use crate::certifier::reports::Report;
use crate::changeset::header::FLAG_SCHEMA;
use crate::changeset::{Key, LockMode};
use crate::coordinator::dispatch::SHARING_MAX;
use crate::coordinator::testing::changeset;
use crate::coordinator::{Effect, Event, Failure, GcsCommand};
use crate::gcs;
use crate::group_state::GroupState;
use crate::ids::{Gid, Incarnation, MessageId};
use crate::limits::{HELPER_ATTEMPTS_MAX, PAUSE_DOUBLINGS, POOL_BLOCK_BYTES};
use bytes::Bytes;

#[test]
fn work_goes_out_in_gid_order_and_helper_0_is_spared() {
    let mut b = Bench::online();
    b.committed(0);
    b.write(7, 1, 50);
    b.deliver_own();
    for row in 100..104 {
        b.deliver_other(0, row);
    }
    // GID 1 is with its worker, and helpers have 2 and 3. Helper 0 waits for the next GID to
    // commit.
    assert_eq!(b.applies(), [(1, 2, 0), (2, 3, 0)]);
    assert_eq!(b.core.stats().apply_queue, 4);
    b.committed(2);
    assert!(b.applies().is_empty(), "GID 4 does not commit next");
    b.applied(1, 2);
    assert_eq!(b.applies(), [(1, 4, 0)]);
}

#[test]
fn helper_0_takes_the_next_to_commit_when_all_others_are_busy() {
    let mut b = Bench::online();
    b.write(7, 1, 50);
    b.deliver_own();
    for row in 100..103 {
        b.deliver_other(0, row);
    }
    assert_eq!(b.applies(), [(1, 2, 0), (2, 3, 0)]);
    // The worker of GID 1 gives up while both ordinary helpers wait for it.
    b.step(Event::Abandon {
        worker: 7,
        ticket: 1,
    });
    assert_eq!(b.applies(), [(0, 1, 0)]);
}

#[test]
fn helper_0_never_waits_behind_a_replay_that_is_not_its_turn() {
    let mut b = Bench::online();
    for (ticket, row) in [(1, 50), (2, 51)] {
        b.write(7, ticket, row);
        b.deliver_own();
    }
    b.deliver_other(0, 100);
    b.deliver_other(0, 101);
    b.applies();
    b.step(Event::Abandon {
        worker: 7,
        ticket: 2,
    });
    assert!(b.applies().is_empty(), "GID 1 is still with its worker");
    b.step(Event::Abandon {
        worker: 7,
        ticket: 1,
    });
    assert_eq!(b.applies(), [(0, 1, 0)]);
    b.committed(1);
    b.applied(0, 1);
    assert_eq!(b.applies(), [(0, 2, 0)]);
}

#[test]
fn a_schema_change_comes_after_everything_before_it_and_before_everything_after() {
    let mut b = Bench::online();
    b.deliver_other(0, 100);
    let change = writes(OTHER, Incarnation(1), 0, 101, FLAG_SCHEMA);
    b.deliver_changeset(OTHER, Incarnation(1), change);
    b.deliver_other(0, 102);
    assert_eq!(b.applies(), [(1, 1, 0), (2, 2, 1)]);
    b.committed(1);
    b.applied(1, 1);
    assert_eq!(b.applies(), [(1, 3, 2)]);
}

#[test]
fn a_dependency_is_named() {
    let mut b = Bench::online();
    b.deliver_other(0, 100);
    b.deliver_other(1, 100);
    assert_eq!(b.applies(), [(1, 1, 0), (2, 2, 1)]);
}

#[test]
fn an_earlier_life_of_this_member_is_applied_by_helpers() {
    let mut b = Bench::online();
    b.deliver_changeset(ME, Incarnation(2), writes(ME, Incarnation(2), 0, 5, 0));
    assert_eq!(b.applies(), [(1, 1, 0)]);
}

#[test]
fn a_failed_changeset_is_tried_again_elsewhere_and_not_for_ever() {
    let mut b = Bench::online();
    b.deliver_other(0, 100);
    let mut last = 0;
    for attempt in 0..HELPER_ATTEMPTS_MAX {
        let applies = b.applies();
        let [(helper, 1, 0)] = applies[..] else {
            panic!("{attempt}: {applies:?}")
        };
        assert_ne!(helper, last);
        last = helper;
        b.step(Event::HelperFailed {
            helper,
            gid: Gid(1),
            failure: Failure::Error,
            reason: "out of memory".into(),
        });
        b.ticks((1 << attempt) - 1);
        assert!(b.applies().is_empty(), "the pause doubles: {attempt}");
        b.ticks(1);
    }
    assert!(b.failure().ends_with("out of memory"));
    let errors = b.core.stats().helper_errors;
    assert_eq!(errors, u64::from(HELPER_ATTEMPTS_MAX));
}

#[test]
fn a_lack_is_tried_until_it_has_passed() {
    let mut b = Bench::online();
    b.deliver_other(0, 100);
    for _ in 0..10 * HELPER_ATTEMPTS_MAX {
        let applies = b.applies();
        let [(helper, 1, 0)] = applies[..] else {
            panic!("{applies:?}")
        };
        b.step(Event::HelperFailed {
            helper,
            gid: Gid(1),
            failure: Failure::Lack,
            reason: "out of shared memory".into(),
        });
        b.ticks(1 << PAUSE_DOUBLINGS);
    }
    assert_eq!(b.core.state(), GroupState::Online);
    assert_eq!(b.applies().len(), 1);
}

#[test]
fn a_fatal_failure_is_final() {
    let mut b = Bench::online();
    b.deliver_other(0, 100);
    let reason = "row layout differs".into();
    b.step(Event::HelperFailed {
        helper: 1,
        gid: Gid(1),
        failure: Failure::Fatal,
        reason,
    });
    assert!(b.failure().ends_with("row layout differs"));
}

#[test]
fn work_of_a_helper_that_is_gone_goes_to_another_unless_it_was_done() {
    let mut b = Bench::online();
    b.deliver_other(0, 100);
    b.deliver_other(0, 101);
    b.applies();
    b.committed(1);
    b.step(Event::HelperGone { helper: 1 });
    assert!(b.applies().is_empty());
    assert_eq!(b.core.stats().applied, 1);
    b.step(Event::HelperGone { helper: 2 });
    b.ticks(1);
    assert_eq!(b.applies(), [(0, 2, 0)]);
    b.step(Event::HelperReady { helper: 1 });
    b.step(Event::HelperReady { helper: 2 });
}

#[test]
fn what_exceeds_the_memory_bound_is_read_from_the_log_again() {
    let mut config = config(0);
    config.parameters = GroupParameters {
        queue_bytes: 2 * changeset_bytes(),
        ..PARAMETERS
    };
    let mut b = Bench::new(config);
    b.gcs(gcs::Event::View(two_voters(0)));
    for row in 100..104 {
        b.deliver_other(0, row);
    }
    assert_eq!(b.core.stats().apply_queue_bytes, 2 * changeset_bytes());
    b.step(Event::HelperReady { helper: 1 });
    b.step(Event::HelperReady { helper: 2 });
    assert_eq!(b.applies(), [(1, 1, 0), (1, 2, 0)]);
    let asked: Vec<(u64, u64)> = b.effects.iter().filter_map(asked).collect();
    assert_eq!(
        asked,
        [(3, 4), (4, 5)],
        "position and log entry of GIDs 3 and 4"
    );
    // The log may answer in any order, but the helpers get the changesets in GID order.
    for (seq, row) in [(4, 103), (3, 102)] {
        assert!(b.applies().is_empty());
        read(&mut b, seq, row);
    }
    assert_eq!(b.applies(), [(2, 3, 0)]);
}

#[test]
fn small_changesets_of_the_log_are_read_while_helpers_are_busy() {
    let mut config = config(0);
    config.parameters = GroupParameters {
        queue_bytes: 4 * changeset_bytes(),
        ..PARAMETERS
    };
    let mut b = Bench::new(config);
    b.gcs(gcs::Event::View(two_voters(0)));
    for row in 100..112 {
        b.deliver_other(0, row);
    }
    let none: Vec<(u64, u64)> = b.effects.iter().filter_map(asked).collect();
    assert_eq!(none, [], "there is no room for them");
    b.step(Event::HelperReady { helper: 1 });
    assert_eq!(
        b.applies(),
        (1..5).map(|gid| (1, gid, 0)).collect::<Vec<_>>()
    );
    let read_ahead: Vec<(u64, u64)> = b.effects.iter().filter_map(asked).collect();
    assert_eq!(read_ahead, [(5, 6), (6, 7), (7, 8), (8, 9)]);
    for (seq, row) in (5..9).zip(104..) {
        read(&mut b, seq, row);
    }
    assert!(b.applies().is_empty(), "no helper is free");
    b.step(Event::HelperReady { helper: 2 });
    assert_eq!(
        b.applies(),
        (5..9).map(|gid| (2, gid, 0)).collect::<Vec<_>>()
    );
}

#[test]
fn a_long_queue_keeps_no_more_memory_than_it_counts() {
    let mut b = Bench::new(config(0));
    b.gcs(gcs::Event::View(two_voters(0)));
    let is_kept = |number: u64| {
        let changeset = writes(OTHER, Incarnation(1), 0, 100 + number, 0);
        let message = crate::coordinator::message::changeset(Report::default(), changeset.into());
        let frame = Bytes::from(message.joined().to_vec());
        let id = MessageId {
            member: OTHER,
            incarnation: Incarnation(1),
            number,
        };
        b.deliver(id, frame.clone());
        !frame.is_unique()
    };
    assert_eq!(
        (1..=50).map(is_kept).filter(|kept| *kept).count(),
        SHARING_MAX
    );
    assert_eq!(b.core.stats().apply_queue, 50);
}

/// Answers a read of the log at this position, where GID `seq` writes the row.
fn read(b: &mut Bench, seq: u64, row: u64) {
    let changeset = writes(OTHER, Incarnation(1), 0, row, 0);
    let message = crate::coordinator::message::changeset(Report::default(), changeset.into());
    b.step(Event::LogRead {
        seq,
        payload: Ok(message.joined()),
    });
}

fn asked(effect: &Effect) -> Option<(u64, u64)> {
    match effect {
        Effect::Gcs(GcsCommand::Read { seq, index, .. }) => Some((*seq, *index)),
        _ => None,
    }
}

/// Returns a bench where five changesets wait when the helpers start.
fn behind() -> Bench {
    let mut b = Bench::new(config(0));
    b.gcs(gcs::Event::View(two_voters(0)));
    for row in 100..105 {
        b.deliver_other(0, row);
    }
    b
}

#[test]
fn who_is_behind_gives_a_helper_several_at_once() {
    let mut b = behind();
    b.step(Event::HelperReady { helper: 1 });
    assert_eq!(b.applies(), [(1, 1, 0), (1, 2, 0), (1, 3, 0)]);
    b.step(Event::HelperReady { helper: 2 });
    assert_eq!(b.applies(), [(2, 4, 0)]);
    // The helper commits GIDs 1 and 2 together, and GID 3 alone.
    b.committed(2);
    b.applied(1, 2);
    assert_eq!(b.core.stats().applied, 2);
    assert!(b.applies().is_empty(), "it is at GID 3");
    b.committed(3);
    b.applied(1, 3);
    assert_eq!(b.core.stats().applied, 3);
    assert_eq!(b.applies(), [(1, 5, 0)]);
}

#[test]
fn what_fails_among_several_goes_to_another_and_the_rest_stays() {
    let mut b = behind();
    b.step(Event::HelperReady { helper: 1 });
    b.step(Event::HelperReady { helper: 0 });
    b.applies();
    b.committed(1);
    b.applied(1, 1);
    b.step(Event::HelperFailed {
        helper: 1,
        gid: Gid(2),
        failure: Failure::Error,
        reason: "out of memory".into(),
    });
    b.ticks(1);
    assert_eq!(b.applies(), [(0, 2, 0)], "helper 1 has GID 3 to do");
    b.committed(2);
    b.applied(0, 2);
    b.committed(3);
    b.applied(1, 3);
    assert_eq!(b.core.stats().applied, 3);
}

#[test]
fn of_several_a_helper_leaves_what_it_had_not_committed() {
    let mut b = behind();
    b.step(Event::HelperReady { helper: 1 });
    b.applies();
    b.committed(1);
    b.step(Event::HelperGone { helper: 1 });
    assert_eq!(b.core.stats().applied, 1);
    b.step(Event::HelperReady { helper: 2 });
    assert!(b.applies().is_empty(), "it may be the changeset's fault");
    b.ticks(1);
    // Each changeset is assigned alone, because any of them may have caused the end of the helper.
    assert_eq!(b.applies(), [(2, 2, 0)]);
    b.committed(2);
    b.applied(2, 2);
    assert_eq!(b.applies(), [(2, 3, 0)]);
}

/// Returns a bench where a busy helper can have so many small changesets.
fn small(max: usize) -> Bench {
    let mut config = config(0);
    config.parameters = GroupParameters {
        small_max: max,
        keys_max: 10_000,
        ..PARAMETERS
    };
    Bench::online_with(config)
}

#[test]
fn a_busy_helper_gets_the_next_small_changesets() {
    let mut b = small(3);
    for row in 100..108 {
        b.deliver_other(0, row);
    }
    let [one, two] = [1, 2].map(|helper| move |gid| (helper, gid, 0));
    let given: Vec<_> = (1..4).map(one).chain((4..7).map(two)).collect();
    assert_eq!(b.applies(), given);
    b.committed(2);
    b.applied(1, 2);
    assert_eq!(b.applies(), [(1, 7, 0), (1, 8, 0)]);
}

#[test]
fn a_large_changeset_goes_to_a_free_helper_and_nothing_behind_it() {
    let mut b = small(3);
    b.deliver_other(0, 100);
    let key = |row| Key {
        hash: row,
        lock_gid: Gid(0),
        relation: 16384,
        mode: LockMode::Update,
        flags: 0,
    };
    let keys: Vec<Key> = (1000..3000).map(key).collect();
    let large = changeset(GROUP, OTHER, Incarnation(1), Gid(0), 0, &keys);
    assert!(large.len() > POOL_BLOCK_BYTES);
    b.deliver_changeset(OTHER, Incarnation(1), large);
    b.deliver_other(0, 102);
    assert_eq!(b.applies(), [(1, 1, 0), (2, 2, 0), (1, 3, 0)]);
}

#[test]
fn helper_0_still_takes_the_next_to_commit() {
    let mut b = small(2);
    b.write(7, 1, 50);
    b.deliver_own();
    for row in 100..104 {
        b.deliver_other(0, row);
    }
    assert_eq!(b.applies(), [(1, 2, 0), (1, 3, 0), (2, 4, 0), (2, 5, 0)]);
    b.step(Event::Abandon {
        worker: 7,
        ticket: 1,
    });
    assert_eq!(b.applies(), [(0, 1, 0)]);
}

#[test]
fn what_waits_behind_a_blocked_changeset_goes_to_another_helper() {
    let mut b = small(8);
    for row in 100..104 {
        b.deliver_other(0, row);
    }
    assert_eq!(b.applies(), [(1, 1, 0), (1, 2, 0), (1, 3, 0), (1, 4, 0)]);
    let blocked = |first, last| Event::HelperBlocked {
        helper: 1,
        gid: Gid(1),
        dropped: Some((Gid(first), Gid(last))),
    };
    // GID 4 was still on its way to the helper.
    b.step(blocked(2, 3));
    assert_eq!(b.applies(), [(2, 2, 0), (2, 3, 0)]);
    b.deliver_other(0, 104);
    assert_eq!(
        b.applies(),
        [(2, 5, 0)],
        "nothing goes behind a blocked one"
    );
    b.step(blocked(4, 4));
    assert!(b.applies().is_empty(), "helper 2 has a higher GID");
    b.committed(1);
    b.applied(1, 1);
    assert_eq!(b.applies(), [(1, 4, 0)]);
}
