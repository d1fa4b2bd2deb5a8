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
        monitor.led_by(Leadership {
            term: 2,
            leader: Some(ONE)
        }),
        Some(ONE)
    );
    assert_eq!(monitor.successors(&[TWO, THREE], false, ms(3)), []);
}

#[test]
fn after_an_election_the_lead_follows_no_writer_for_a_minute() {
    let mut monitor = Monitor::new(ONE);
    for (term, leader) in [(1, TWO), (2, ONE)] {
        let leader = Some(leader);
        monitor.led_by(Leadership { term, leader });
    }
    let rest = writers::REST.as_secs();
    assert_eq!(after_writes(&mut monitor, online(1), 0..rest, [0, 50]), []);
    assert_eq!(
        after_writes(&mut monitor, online(1), rest..rest + 2, [0, 50]),
        [TWO]
    );
}

/// Runs for some seconds, in each of which members 1 and 2 commit so often. Returns the successors.
fn after_writes(
    monitor: &mut Monitor,
    second: Vitals,
    seconds: std::ops::Range<u64>,
    commits: [u32; 2],
) -> Vec<MemberId> {
    for now in seconds.clone().map(|second| ms(second * 1000)) {
        (0..commits[0]).for_each(|_| monitor.wrote(ONE));
        (0..commits[1]).for_each(|_| monitor.wrote(TWO));
        monitor.frame(TWO, frame(second, None), now);
        monitor.tick(online(1), &[], now);
    }
    monitor.successors(&[TWO], false, ms(seconds.end * 1000))
}

#[test]
fn the_member_that_does_nearly_all_writes_leads_unless_another_was_chosen() {
    let mut monitor = Monitor::new(ONE);
    let m = &mut monitor;
    assert_eq!(after_writes(m, online(1), 1..9, [20, 80]), []);
    assert_eq!(after_writes(m, online(1), 9..19, [0, 1]), []);
    assert_eq!(after_writes(m, online(1), 19..20, [5, 95]), []);
    assert_eq!(after_writes(m, online(1), 20..21, [5, 95]), [TWO]);
    assert_eq!(
        after_writes(m, online(0), 21..25, [5, 95]),
        [],
        "a lower priority"
    );
    m.request_leader(ONE, ms(25_000));
    assert_eq!(after_writes(m, online(1), 25..60, [0, 100]), []);
    for (term, leader) in [(2, THREE), (3, ONE)] {
        m.led_by(Leadership {
            term,
            leader: Some(leader),
        });
    }
    assert_eq!(after_writes(m, online(1), 60..123, [0, 100]), [TWO]);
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
