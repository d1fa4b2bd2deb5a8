//! When the level of a group is raised, and what its members serve until then.

use super::bench::*;
use crate::certifier::reports::{DigestPoint, Report};
use crate::coordinator::message::{self, Capabilities, Message, Sender};
use crate::coordinator::{Config, Event};
use crate::gcs;
use crate::group_state::GroupState;
use crate::ids::{Incarnation, MessageId};
use crate::limits::UPGRADE_TICKS;
use crate::past::message::Message::{self as Stored, Reserve, Rules, Switch, Update};
use crate::release::{CURRENT, PREVIOUS};
use bytes::Bytes;

const DEFAULTS: [Stored; 3] = [Rules, Switch(true), Update(3)];

fn from_other(b: &mut Bench, payload: Bytes) {
    let (member, incarnation, number) = (OTHER, Incarnation(1), b.seq + 1);
    b.deliver(
        MessageId {
            member,
            incarnation,
            number,
        },
        payload,
    );
}

fn other_sends(b: &mut Bench, stored: &Stored) {
    from_other(b, message::past(Report::default(), stored));
}

fn capabilities(level: u8) -> Capabilities {
    Capabilities {
        level,
        changeset_kb: 0,
    }
}

fn other_announces(b: &mut Bench, level: u8) {
    let sender = Sender {
        capabilities: capabilities(level),
        ..Sender::default()
    };
    from_other(b, message::status(sender, DigestPoint::default()));
}

/// A member of this release that has caught up with a log of these messages.
fn after(level: u8, log: &[Stored]) -> Bench {
    let capabilities = capabilities(CURRENT);
    let mut b = Bench::born(
        Config {
            level,
            capabilities,
            ..config(0)
        },
        Vec::new(),
    );
    b.gcs(gcs::Event::View(two_voters(0)));
    log.iter().for_each(|stored| other_sends(&mut b, stored));
    b.gcs(gcs::Event::Primary(true));
    b.gcs(gcs::Event::CaughtUp);
    b
}

/// Lets ticks pass, and delivers what the member sends. Returns whether it has sent the level.
fn raises(b: &mut Bench, ticks: u32, is_alone: bool) -> bool {
    let mut has_raised = false;
    for _ in 0..ticks {
        b.step(Event::LeadsOwnRelease(is_alone));
        b.ticks(1);
        while let Some((_, payload)) = b.sent.front() {
            has_raised |= matches!(message::parse(payload), Ok(Message::Level(_, CURRENT)));
            b.deliver_own();
        }
    }
    has_raised
}

fn is_open(b: &Bench) -> bool {
    b.core.state() == GroupState::Online
}

#[test]
fn the_first_majority_upgrades_an_older_group() {
    let mut b = after(0, &[Reserve(vec![16384])]);
    assert!(!is_open(&b));
    assert!(raises(&mut b, 2, false) && is_open(&b));
    assert_eq!(b.core.stats().level, CURRENT);
    assert!(!raises(&mut b, 5, true));
}

#[test]
fn a_group_with_the_defaults_is_open_and_waits_for_all_members() {
    let mut b = after(PREVIOUS, &DEFAULTS);
    other_announces(&mut b, PREVIOUS);
    assert!(is_open(&b) && !raises(&mut b, 2 * UPGRADE_TICKS, true));
    other_announces(&mut b, CURRENT);
    assert!(raises(&mut b, 2, false) && is_open(&b));
}

#[test]
fn a_weaker_mode_is_never_served_and_ends_when_no_old_member_is_met() {
    for log in [
        &DEFAULTS[..1],
        &DEFAULTS[..2],
        &[Rules, Switch(true), Update(2)],
    ] {
        let mut b = after(PREVIOUS, log);
        other_announces(&mut b, PREVIOUS);
        assert!(!raises(&mut b, 2 * UPGRADE_TICKS, false) && !is_open(&b));
        let step = b.core.stats().upgrade_step.expect("a step");
        assert!(step.contains("ALTER SYSTEM UPDATE REPLICATION"));
        assert!(!raises(&mut b, UPGRADE_TICKS - 1, true));
        assert!(raises(&mut b, 2, true) && is_open(&b));
        assert_eq!(b.core.stats().upgrade_step, None);
    }
}

#[test]
fn a_member_closes_when_an_old_one_selects_local_locks() {
    let mut b = after(PREVIOUS, &DEFAULTS);
    other_sends(&mut b, &Switch(false));
    assert_eq!(b.core.state(), GroupState::Failed);
}

#[test]
fn messages_of_earlier_releases_have_no_effect_after_the_level() {
    let mut b = Bench::online();
    other_sends(&mut b, &Switch(false));
    other_sends(&mut b, &Reserve(vec![16384]));
    assert!(is_open(&b) && b.core.replicated.is_current());
}

#[test]
fn a_member_stops_at_the_level_of_a_later_release() {
    let mut b = Bench::online();
    from_other(&mut b, message::level(Report::default(), CURRENT + 1));
    assert_eq!(b.core.state(), GroupState::Failed);
}
