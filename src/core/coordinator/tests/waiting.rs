//! Readers that wait for everything acknowledged, sessions that wait for the order, and writers
//! that wait until all members show their commit.

use super::bench::*;
use crate::certifier::reports::{DigestPoint, Report};
use crate::changeset::header::FLAG_AWAITED;
use crate::coordinator::{Effect, Event, GcsCommand, Outcome};
use crate::gcs::{self, Refused};
use crate::ids::{Gid, Incarnation};

impl Bench {
    fn read_barrier(&mut self, worker: u32) {
        self.step(Event::ReadBarrier { worker, ticket: 1 });
    }

    fn order_barrier(&mut self, worker: u32) {
        self.step(Event::OrderBarrier { worker, ticket: 1 });
    }

    /// Questions that the engine has got.
    fn questions(&self) -> Vec<u64> {
        let question = |effect: &Effect| match effect {
            Effect::Gcs(GcsCommand::ReadBarrier(number)) => Some(*number),
            _ => None,
        };
        self.effects.iter().filter_map(question).collect()
    }

    fn await_visible_everywhere(&mut self, worker: u32, gid: u64) {
        let gid = Gid(gid);
        self.step(Event::AwaitVisibleEverywhere {
            worker,
            ticket: 1,
            gid,
        });
    }

    fn other_shows(&mut self, committed: u64) {
        let report = Report {
            committed: Gid(committed),
            ..Report::default()
        };
        self.deliver_status(OTHER, report, DigestPoint::default());
    }
}

fn reached(gid: u64) -> Outcome {
    Outcome::BarrierReached { gid: Gid(gid) }
}

#[test]
fn one_question_serves_all_readers_that_came_before_it() {
    let mut b = Bench::online();
    b.read_barrier(1);
    assert_eq!(b.questions(), [1]);
    b.read_barrier(2);
    b.read_barrier(3);
    assert_eq!(b.questions(), [1], "one question is on its way at a time");
    b.deliver_other(0, 200);
    b.gcs(gcs::Event::ReadBarrier(1));
    assert_eq!(b.verdicts(), [(1, 1, reached(1))]);
    assert_eq!(b.questions(), [1, 2], "the next one, for who came late");
    b.effects.clear();
    b.gcs(gcs::Event::ReadBarrier(1));
    assert!(b.verdicts().is_empty(), "an old answer");
    b.deliver_other(0, 300);
    b.gcs(gcs::Event::ReadBarrier(2));
    assert_eq!(b.verdicts(), [(2, 1, reached(2)), (3, 1, reached(2))]);
    assert!(b.sent.is_empty(), "nothing is ordered for a reader");
}

#[test]
fn a_session_waits_for_a_message_that_was_sent_after_it_came() {
    let mut b = Bench::online();
    b.write(7, 1, 100);
    b.order_barrier(1);
    assert_eq!(b.sent.len(), 2, "a barrier follows the changeset");
    b.order_barrier(2);
    assert_eq!(b.sent.len(), 2, "one barrier is on its way at a time");
    b.deliver_own();
    b.deliver_other(0, 200);
    assert_eq!(
        b.verdicts(),
        [(
            7,
            1,
            Outcome::Pass {
                gid: Gid(1),
                time: 0
            }
        )]
    );
    b.effects.clear();
    b.deliver_own();
    assert_eq!(b.verdicts(), [(1, 1, reached(2))]);
    b.effects.clear();
    assert_eq!(b.sent.len(), 1, "the next barrier, for who came late");
    b.deliver_other(0, 300);
    b.deliver_own();
    assert_eq!(b.verdicts(), [(2, 1, reached(3))]);
    assert!(b.sent.is_empty());
}

#[test]
fn a_changeset_is_as_good_a_barrier() {
    let mut b = Bench::online();
    b.refuse = Some(Refused::Busy);
    b.order_barrier(1);
    b.refuse = None;
    b.write(7, 1, 100);
    assert_eq!(b.sent.len(), 1);
    b.deliver_own();
    let pass = (
        7,
        1,
        Outcome::Pass {
            gid: Gid(1),
            time: 0,
        },
    );
    assert_eq!(b.verdicts(), [pass, (1, 1, reached(1))]);
}

#[test]
fn readers_are_refused_without_a_majority_and_at_the_end() {
    let mut b = Bench::online();
    b.read_barrier(1);
    b.read_barrier(6);
    b.order_barrier(7);
    b.gcs(gcs::Event::Primary(false));
    b.ticks(config(0).parameters.quorum_ticks);
    b.read_barrier(2);
    let refused = |worker| (worker, 1, Outcome::NotPrimary);
    assert_eq!(b.verdicts(), [1, 6, 7, 2].map(refused));
    b.effects.clear();
    b.gcs(gcs::Event::Primary(true));
    b.read_barrier(3);
    b.await_visible_everywhere(4, 1);
    b.gcs(gcs::Event::Fatal("disk gone".into()));
    b.read_barrier(5);
    assert_eq!(b.verdicts(), [refused(3), refused(4), refused(5)]);
}

#[test]
fn a_writer_waits_until_the_others_show_its_commit() {
    let mut b = Bench::online();
    b.write_flagged(7, 1, 100, FLAG_AWAITED);
    b.deliver_own();
    b.committed(1);
    b.effects.clear();
    b.await_visible_everywhere(7, 1);
    assert!(
        b.sent.is_empty(),
        "what this member shows is of no interest"
    );
    assert!(b.verdicts().is_empty());
    b.other_shows(1);
    assert_eq!(b.verdicts(), [(7, 1, reached(1))]);
    b.effects.clear();
    b.await_visible_everywhere(8, 1);
    assert_eq!(b.verdicts(), [(8, 1, reached(1))]);
}

#[test]
fn who_is_awaited_reports_as_soon_as_it_has_committed() {
    let mut b = Bench::online();
    for row in 100..102 {
        let changeset = writes(OTHER, Incarnation(1), 0, row, FLAG_AWAITED);
        b.deliver_changeset(OTHER, Incarnation(1), changeset);
    }
    assert!(b.core.work_waits(), "helpers tell at once");
    assert!(b.sent.is_empty());
    b.committed(1);
    assert_eq!(b.sent.len(), 1, "though more is awaited");
    b.committed(2);
    assert_eq!(b.sent.len(), 1, "one on its way at a time");
    assert!(!b.core.work_waits());
    b.deliver_own();
    assert_eq!(b.sent.len(), 1);
    b.deliver_own();
    assert!(b.sent.is_empty());
}
