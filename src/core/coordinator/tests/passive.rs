//! A member that can't apply a changeset goes on voting.

use super::bench::*;
use crate::certifier::reports::{DigestPoint, Report, Role};
use crate::coordinator::message::{self, Message, Sender};
use crate::coordinator::{Config, Effect, Event, Failure, GcsCommand, Outcome};
use crate::gcs;
use crate::group_state::GroupState;
use crate::ids::{Gid, Incarnation, MessageId};

fn fail(b: &mut Bench, helper: u32, gid: u64) {
    b.step(Event::HelperFailed {
        helper,
        gid: Gid(gid),
        failure: Failure::Fatal,
        reason: "damaged".into(),
    });
}

/// A member that could not apply GID 1.
fn failed_member(config: Config) -> Bench {
    let mut b = Bench::online_with(config);
    b.deliver_other(0, 100);
    b.applies();
    fail(&mut b, 1, 1);
    b
}

/// Lets the member send its status, and delivers it.
fn status(b: &mut Bench) -> (Role, Report) {
    b.ticks(PARAMETERS.status_ticks);
    let payload = b.sent[0].1.clone();
    b.deliver_own();
    let Ok(Message::Status(report, _)) = message::parse(&payload) else {
        panic!("no status")
    };
    (message::role(&payload), report)
}

fn other_has(b: &mut Bench, gid: u64) {
    let (horizon, committed, flushed) = (Gid(gid), Gid(gid), Gid(gid));
    let report = Report {
        horizon,
        committed,
        flushed,
    };
    b.deliver_status(OTHER, report, DigestPoint::default());
}

/// Starts a new incarnation with data up to `recovered`, from the state of `old`.
fn restart(old: &Bench, recovered: u64) -> Bench {
    let mut b = Bench::new(config(recovered));
    b.seq = old.seq;
    b.gcs(gcs::Event::Restore {
        seq: old.seq,
        gid: old.core.digest().0,
        state: old.core.replicated.encode().into(),
    });
    b.gcs(gcs::Event::View(two_voters(old.seq)));
    b.gcs(gcs::Event::Primary(true));
    b.gcs(gcs::Event::CaughtUp);
    b
}

#[test]
fn a_passive_member_certifies_applies_nothing_and_holds_no_keys_back() {
    let mut b = failed_member(config(0));
    assert!(b.failure().ends_with("damaged") && !b.core.has_ended());
    b.deliver_other(1, 101);
    b.write(7, 1, 102);
    assert_eq!(b.verdicts(), [(7, 1, Outcome::NotPrimary)]);
    assert_eq!((b.applies().len(), b.core.stats().apply_queue), (0, 0));
    other_has(&mut b, 2);
    let (role, report) = status(&mut b);
    assert_eq!(
        (role, report.horizon.0, report.committed.0),
        (Role::Passive, 2, 0)
    );
    let hands_over =
        |e: &Effect| matches!(e, Effect::Gcs(GcsCommand::HandOver(to)) if *to == [OTHER]);
    assert!(b.effects.iter().any(hands_over));
}

#[test]
fn lower_gids_are_committed_first_and_a_copy_must_have_all_own_ones() {
    let mut b = Bench::online_with(config(0));
    b.deliver_other(0, 100);
    b.deliver_other(0, 101);
    b.write(7, 1, 102);
    fail(&mut b, 2, 2);
    assert_eq!(b.state(), GroupState::Online);
    b.committed(1);
    b.applied(1, 1);
    b.deliver_own();
    assert_eq!(b.verdicts(), [(7, 1, Outcome::Unknown)]);
    assert_eq!(b.core.stats().passive.unwrap().needs, Gid(3));
}

#[test]
fn a_writer_does_not_wait_for_a_passive_member() {
    let mut b = Bench::online();
    b.write(7, 1, 100);
    b.deliver_own();
    b.committed(1);
    b.verdicts();
    let (worker, ticket, gid) = (7, 2, Gid(1));
    b.step(Event::AwaitVisibleEverywhere {
        worker,
        ticket,
        gid,
    });
    assert!(b.verdicts().is_empty());
    let id = MessageId {
        member: OTHER,
        incarnation: Incarnation(1),
        number: 1,
    };
    let sender = Sender {
        role: Role::Passive,
        ..Sender::default()
    };
    b.deliver(id, message::status(sender, DigestPoint::default()));
    assert_eq!(b.verdicts(), [(7, 2, Outcome::BarrierReached { gid })]);
}

#[test]
fn a_former_passive_member_opens_when_it_shows_what_nobody_waited_for() {
    let mut old = failed_member(config(0));
    status(&mut old);
    let mut b = restart(&old, 1);
    b.deliver_other(1, 101);
    assert_eq!(status(&mut b).0, Role::Applies);
    assert_eq!(b.state(), GroupState::Recovering);
    b.committed(2);
    assert_eq!(b.state(), GroupState::Online);
}

#[test]
fn a_passive_member_cuts_its_log_except_during_its_turn_and_votes_without_it() {
    let mut b = failed_member(config(0));
    other_has(&mut b, 1);
    status(&mut b);
    assert_eq!(b.core.stable.0, Gid(1));
    b.step(Event::ClaimResync(true));
    b.deliver_other(1, 101);
    other_has(&mut b, 2);
    assert!(!b.core.stats().passive.unwrap().is_claim_ordered);
    assert_eq!(status(&mut b).0, Role::Resyncing);
    assert!(b.core.stats().passive.unwrap().is_claim_ordered);
    assert_eq!(b.core.stable.0, Gid(1));

    let mut b = restart(&b, 0);
    assert!(!b.core.stats().passive.unwrap().has_log);
    assert_eq!(status(&mut b).0, Role::Passive);
}

#[test]
fn a_passive_member_leaves_with_or_without_a_majority() {
    let mut b = failed_member(config(0));
    b.step(Event::StopGroup);
    let removes = |e: &Effect| matches!(e, Effect::Gcs(GcsCommand::Remove(ME)));
    assert!(b.effects.iter().any(removes) && !b.core.has_ended());
    b.gcs(gcs::Event::Primary(false));
    b.ticks(PARAMETERS.quorum_ticks);
    assert_eq!(b.state(), GroupState::Left);
}
