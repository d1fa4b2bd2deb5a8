use super::frame::FIRST_BYTE;
use super::*;
use proptest::prelude::*;

const ONE: MemberId = MemberId(1);
const TWO: MemberId = MemberId(2);
const THREE: MemberId = MemberId(3);

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn online(priority: u16) -> Vitals {
    Vitals {
        state: GroupState::Online,
        priority,
        ..Vitals::default()
    }
}

fn frame(vitals: Vitals, requested_leader: Option<MemberId>) -> Bytes {
    Frame {
        vitals,
        requested_leader,
        sent: ms(0),
        echo: None,
        other_clocks: Vec::new(),
        links: BTreeMap::new(),
    }
    .encode()
}

/// Member 1, which has heard members 2 and 3.
fn leader(own: Vitals, second: Vitals, third: Vitals) -> Monitor {
    let mut monitor = Monitor::new(ONE);
    monitor.tick(own, &[], ms(0));
    monitor.frame(TWO, frame(second, None), ms(0));
    monitor.frame(THREE, frame(third, None), ms(0));
    monitor
}

#[test]
fn a_round_trip_needs_no_common_clock() {
    let (mut one, mut two) = (Monitor::new(ONE), Monitor::new(TWO));
    let (_, out) = one.tick(online(0), &[TWO], ms(100)).remove(0);
    two.frame(ONE, out, ms(70_010));
    let (_, back) = two.tick(online(0), &[ONE], ms(70_300)).remove(0);
    one.frame(TWO, back, ms(410));
    let health = |now| one.health(TWO, Gid::ZERO, true, now);
    assert_eq!(health(ms(500)).round_trip, Some(ms(20)));
    assert_eq!(health(ms(410) + VALIDITY).vitals, None);
}

#[test]
fn the_lag_of_a_silent_member_grows_only_if_it_misses_something() {
    let mut monitor = Monitor::new(ONE);
    for gid in 1..=100_000 {
        monitor.tick(
            Vitals {
                ordered: Gid(gid),
                ..online(0)
            },
            &[],
            ms(gid * 100),
        );
    }
    let lag = |gid| {
        monitor
            .health(TWO, Gid(gid), false, ms(10_000_000))
            .lag
            .unwrap()
    };
    assert_eq!(lag(100_000), ms(0));
    assert_eq!(lag(99_989), ms(1000));
    assert_eq!(lag(0), ms(9_999_900));
    for behind in [1_000, 5_000, 20_000] {
        let (found, right) = (lag(100_000 - behind - 1), ms(behind * 100));
        assert!(
            right <= found && found < right * 5 / 4,
            "{found:?} for {right:?}"
        );
    }
}

#[test]
fn the_fit_member_with_the_highest_priority_leads() {
    let stalled = Vitals {
        state: GroupState::Stalled,
        ..online(9)
    };
    let witness = Vitals {
        state: GroupState::Witness,
        role: MemberRole::Witness,
        ..online(9)
    };
    let next = |own, second, third, is_stopping| {
        leader(own, second, third).successors(&[TWO, THREE], is_stopping, ms(1))
    };
    assert_eq!(next(online(0), online(0), online(0), false), []);
    assert_eq!(next(online(0), online(1), online(2), false), [THREE]);
    assert_eq!(next(online(1), online(1), stalled, false), []);
    assert_eq!(next(stalled, online(0), witness, false), [TWO]);
    assert_eq!(next(stalled, stalled, witness, false), []);
    assert_eq!(next(online(5), online(0), online(0), true), [TWO, THREE]);
    assert_eq!(next(online(5), stalled, witness, true), [TWO, THREE]);
}

#[test]
fn a_request_for_a_leader_ends_with_its_term() {
    let mut monitor = leader(online(0), online(0), online(0));
    monitor.frame(TWO, frame(online(0), Some(THREE)), ms(1));
    assert_eq!(monitor.successors(&[TWO, THREE], false, ms(2)), [THREE]);
    assert_eq!(
        monitor.led_by(
            Leadership {
                term: 2,
                leader: Some(ONE)
            },
            ms(2)
        ),
        Some(ONE)
    );
    assert_eq!(monitor.successors(&[TWO, THREE], false, ms(3)), []);
}

/// Member 1 leads. Runs for some seconds, in each of which members 1 and 2 commit so often.
/// Returns the successors.
fn after_writes(
    monitor: &mut Monitor,
    second: Vitals,
    seconds: std::ops::Range<u64>,
    commits: [u32; 2],
) -> Vec<MemberId> {
    let leader = Some(ONE);
    monitor.led_by(Leadership { term: 1, leader }, ms(0));
    for now in seconds.clone().map(|second| ms(second * 1000)) {
        (0..commits[0]).for_each(|_| monitor.wrote(ONE));
        (0..commits[1]).for_each(|_| monitor.wrote(TWO));
        let mut said = Frame::decode(frame(second, None)).expect("a frame");
        said.echo = Some(now - ms(2));
        monitor.frame(TWO, said.encode(), now);
        monitor.measure(&[ONE, TWO], now);
        monitor.tick(online(1), &[], now);
    }
    monitor.successors(&[TWO], false, ms(seconds.end * 1000))
}

#[test]
fn the_lead_goes_to_the_writers_unless_a_priority_or_a_choice_keeps_it() {
    let mut monitor = Monitor::new(ONE);
    let m = &mut monitor;
    assert_eq!(after_writes(m, online(1), 1..9, [45, 55]), []);
    assert_eq!(after_writes(m, online(1), 9..19, [0, 1]), []);
    assert_eq!(after_writes(m, online(1), 19..21, [5, 95]), [TWO]);
    assert_eq!(after_writes(m, online(0), 21..25, [5, 95]), []);
    m.request_leader(ONE, ms(25_000));
    assert_eq!(after_writes(m, online(1), 25..60, [0, 100]), []);
    let leader = Some(THREE);
    m.led_by(Leadership { term: 2, leader }, ms(60_000));
    assert_eq!(after_writes(m, online(1), 60..63, [0, 100]), [TWO]);
}

#[test]
fn a_member_that_is_heard_and_delivers_nothing_is_adrift() {
    type DeliveredAt = fn(u64) -> u64;
    let at = |delivered| Vitals {
        delivered,
        ..online(0)
    };
    // It stands behind, it is behind and moves, and it has all there is.
    let cases: [(DeliveredAt, bool); 3] = [(|_| 5, true), (|tick| tick, false), (|_| 99, false)];
    for (delivered, is_adrift) in cases {
        let mut monitor = Monitor::new(ONE);
        for tick in 0..40 {
            monitor.tick(at(99), &[], ms(tick * 100));
            monitor.frame(TWO, frame(at(delivered(tick)), None), ms(tick * 100));
        }
        assert_eq!(monitor.is_adrift(TWO, ms(4000)), is_adrift);
        assert!(monitor.is_adrift(TWO, ms(4000) + VALIDITY), "it is silent");
        assert!(!monitor.is_adrift(THREE, ms(4000)), "it tells no vitals");
    }
}

#[test]
fn commits_slow_down_neither_for_distance_nor_for_a_late_member() {
    // Its reports are so many ticks old, of which the round trip explains some.
    let slows_down = |age: u64, round_trip: u64, lease| {
        let mut monitor = Monitor::new(ONE);
        (10..60).any(|tick| {
            let (now, ordered) = (ms(tick * 100), Gid(tick * 3));
            monitor.tick(
                Vitals {
                    ordered,
                    ..online(0)
                },
                &[],
                now,
            );
            let committed = Gid((tick - age) * 3);
            let theirs = Vitals {
                committed,
                lease,
                delivered: 1,
                ..online(0)
            };
            let mut said = Frame::decode(frame(theirs, None)).expect("a frame");
            said.echo = Some(now - ms(round_trip * 100));
            monitor.frame(TWO, said.encode(), now);
            monitor
                .pace(Some(ms(1000)), ordered.0, &[TWO], now)
                .is_some()
        })
    };
    assert!(slows_down(5, 0, LeaseWish::Wanted));
    assert!(!slows_down(5, 4, LeaseWish::Wanted));
    assert!(!slows_down(5, 0, LeaseWish::Late));
}

#[test]
fn a_frame_keeps_what_this_release_has_added() {
    let vitals = Vitals {
        delivered: 7,
        copy: Some(Gid(3)),
        lease: LeaseWish::Late,
        ..online(0)
    };
    let mut whole = Frame::decode(frame(vitals, None)).expect("a frame");
    assert_eq!(whole.vitals, vitals);
    whole.links.insert(TWO, Default::default());
    assert_eq!(Frame::decode(whole.encode()), Some(whole));
}

proptest! {
    #[test]
    fn any_frame_is_survived(state in 0..12u8, role in 0..4u8, rest in prop::collection::vec(any::<u8>(), 55..75)) {
        let mut monitor = Monitor::new(ONE);
        let bytes = Bytes::from([&[FIRST_BYTE, state, role], &rest[..]].concat());
        monitor.frame(TWO, bytes.clone(), ms(5));
        prop_assert_eq!(monitor.tick(online(0), &[TWO], ms(6)).len(), 1);
        if let Some(frame) = Frame::decode(bytes.clone()) {
            prop_assert!(bytes.starts_with(&frame.encode()));
        }
    }
}
