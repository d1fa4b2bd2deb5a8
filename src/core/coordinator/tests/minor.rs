//! The minor releases of the members, and the versions of columns.

use super::bench::*;
use crate::certifier::replicated::{Birth, Replicated};
use crate::certifier::reports::Report;
use crate::column_version::Counter;
use crate::coordinator::message;
use crate::coordinator::{Config, Effect, Event, Outcome};
use crate::gcs;
use crate::group_state::GroupState;
use crate::ids::{Gid, Incarnation, MessageId};
use bytes::Bytes;

fn member(minor: u8) -> Config {
    Config { minor, ..config(0) }
}

/// A member that has said all that it has to say.
fn announced(minor: u8) -> Bench {
    let mut b = Bench::online_with(member(minor));
    for _ in 0..5 {
        b.ticks(1);
        while !b.sent.is_empty() {
            b.deliver_own();
        }
    }
    b
}

fn from_other(b: &mut Bench, payload: Bytes) {
    let id = MessageId {
        member: OTHER,
        incarnation: Incarnation(1),
        number: b.seq,
    };
    b.deliver(id, payload);
}

fn other_has(b: &mut Bench, minor: u8) {
    from_other(b, message::minor(Report::default(), minor));
}

fn has_versions(b: &Bench) -> bool {
    let is_told = (b.effects.iter()).any(|effect| matches!(effect, Effect::HasColumnVersions(_)));
    assert_eq!(is_told, b.core.replicated.column_versions.is_some());
    is_told
}

fn ask(b: &mut Bench, ticket: u64, highest: u64) {
    b.step(Event::ColumnVersions {
        worker: 1,
        ticket,
        highest,
    });
}

fn restore(b: &mut Bench, seq: u64, state: Vec<u8>) {
    let (gid, state) = (Gid::ZERO, state.into());
    b.gcs(gcs::Event::Restore { seq, gid, state });
}

#[test]
fn versions_begin_with_the_last_announcement_and_never_end() {
    let mut b = announced(7);
    assert!(!has_versions(&b), "the other member is silent");
    other_has(&mut b, 6);
    assert!(!has_versions(&b));
    other_has(&mut b, 8);
    assert!(has_versions(&b));
    other_has(&mut b, 6);
    assert!(has_versions(&b));
}

#[test]
fn an_older_member_goes_on_and_keeps_them_from_beginning() {
    let mut b = announced(6);
    other_has(&mut b, 7);
    assert!(!has_versions(&b));
    assert_eq!(b.core.state(), GroupState::Online);
}

#[test]
fn they_begin_when_the_last_older_member_is_removed() {
    let mut b = announced(7);
    other_has(&mut b, 6);
    let mut view = two_voters(b.seq);
    view.members.retain(|member| member.id == ME);
    b.gcs(gcs::Event::View(view));
    assert!(has_versions(&b));
}

#[test]
fn a_member_that_has_gone_back_stops_where_they_begin() {
    let mut b = Bench::online_with(member(6));
    let earlier = MessageId {
        member: ME,
        incarnation: Incarnation(LIFE.0 - 1),
        number: 1,
    };
    b.deliver(earlier, message::minor(Report::default(), 7));
    other_has(&mut b, 7);
    assert_eq!(b.core.state(), GroupState::Failed);
    let reason = "the group needs PostgreSQL 18.7 or later, and this server has 18.6";
    assert_eq!(b.core.stats().failure.as_deref(), Some(reason));
}

#[test]
fn the_first_checkpoint_of_a_group_refuses_an_older_server() {
    let birth = Birth {
        column_versions: Some(Counter(800)),
    };
    for (minor, has_failed) in [(6, true), (7, false)] {
        let mut b = Bench::new(member(minor));
        restore(&mut b, 0, birth.checkpoint(&PARAMETERS));
        assert_eq!(b.core.state() == GroupState::Failed, has_failed);
        assert!(has_failed || has_versions(&b));
    }
}

#[test]
fn versions_rise_over_members_and_checkpoints() {
    let mut b = announced(7);
    other_has(&mut b, 7);
    ask(&mut b, 1, 1000);
    from_other(&mut b, message::column_versions(Report::default(), 0));
    b.deliver_own();
    ask(&mut b, 2, 0);
    b.deliver_own();
    let given = |ticket, first| (1, ticket, Outcome::ColumnVersions { first });
    assert_eq!(b.verdicts(), [given(1, 1002), given(2, 1034)]);
    let state = b.core.replicated.encode();
    let restored = Replicated::decode(&state, &PARAMETERS).expect("a state");
    assert_eq!(restored.column_versions, Some(Counter(1062)));
    assert_eq!(restored.encode(), state);
}

#[test]
fn a_request_that_cannot_be_sent_is_refused_with_the_loss_of_the_majority() {
    let mut b = announced(7);
    other_has(&mut b, 7);
    b.refuse = Some(gcs::Refused::NotPrimary);
    b.gcs(gcs::Event::Primary(false));
    ask(&mut b, 1, 0);
    assert_eq!(b.verdicts(), []);
    b.ticks(PARAMETERS.quorum_ticks + 1);
    ask(&mut b, 2, 0);
    let refused = |ticket| (1, ticket, Outcome::NotPrimary);
    assert_eq!(b.verdicts(), [refused(1), refused(2)]);
}
