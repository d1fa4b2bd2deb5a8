//! Tests of the parts. `tests/sim` has whole groups.

use super::directory::{Claim, Directory, Order};
use super::frame::{Frame, Message, Ticket};
use super::key::{Lock, Mode, Space};
use super::link::Link;
use super::stock::OwnStocks;
use crate::ids::{Gid, Incarnation, MemberId};
use crate::limits::LOCK_HOMES_MAX;
use crate::sequence::Range;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const TABLE: Space = Space(16384, 0);

/// A conflict table as in PostgreSQL's manual, "Explicit Locking".
fn table_of(modes: &[Mode]) -> Vec<String> {
    let mark = |a: Mode, b: &Mode| if a.conflicts(*b) { 'X' } else { '.' };
    let row = |a: &Mode| modes.iter().map(|b| mark(*a, b)).collect();
    modes.iter().map(row).collect()
}

#[test]
fn modes_conflict_as_in_postgresql() {
    assert_eq!(table_of(&Mode::ALL[..4]), ["...X", "..XX", ".XXX", "XXXX"]);
    let tables = [
        ".......X", "......XX", "....XXXX", "...XXXXX", "..XX.XXX", "..XXXXXX", ".XXXXXXX",
        "XXXXXXXX",
    ];
    assert_eq!(table_of(&Mode::ALL[8..]), tables);
    for (a, b) in Mode::ALL
        .into_iter()
        .flat_map(|a| Mode::ALL.map(|b| (a, b)))
    {
        assert_eq!(a.conflicts(b), b.conflicts(a), "{a:?} {b:?}");
    }
}

fn release(number: u64) -> Message {
    let (ticket, locks) = (
        Ticket { slot: 7, number },
        vec![Lock::new(TABLE, 9, Mode::Write)],
    );
    Message::Release {
        ticket,
        locks,
        gid: Gid(10),
    }
}

#[test]
fn golden_bytes_of_a_frame() {
    let frame = Frame {
        from: MemberId(1),
        to: MemberId(2),
        promised: Gid(3),
        wanted: Gid(4),
        fencing_tokens: (5, 6),
        received: 11,
        sent: 12,
        messages: vec![(13, release(8))],
    };
    let long = |n: u64| n.to_le_bytes().to_vec();
    let golden = [
        vec![0xC2, 1, 0, 2, 0],
        [3, 4, 5, 6, 11, 12].map(long).concat(),
        [vec![1, 0, 0, 0], long(13)].concat(),
        [vec![4, 7, 0, 0, 0], long(8)].concat(),
        [vec![1, 0, 0, 0, 0, 0x40, 0, 0], long(9), vec![5], long(10)].concat(),
    ];
    let golden = golden.concat();
    assert_eq!(frame.encode(), golden);
    assert_eq!(Frame::decode(&golden), Some(frame));
    assert!((0..golden.len()).all(|length| Frame::decode(&golden[..length]).is_none()));
    assert_eq!(Frame::decode(&[&golden[..], &[0]].concat()), None);
}

/// A directory in which members 1 to 3 have the fencing tokens 2 to 4.
fn three() -> Directory {
    let mut directory = Directory {
        version: 1,
        ..Directory::default()
    };
    (1..=3).for_each(|member| order(&mut directory, member, Order::Enter {}));
    directory
}

fn order(directory: &mut Directory, sender: u16, order: Order) {
    directory.apply((MemberId(sender), Incarnation(1)), order);
}

#[test]
fn an_expelled_member_loses_its_homes_and_its_say() {
    let mut directory = three();
    let expel = |member, fencing_token| Order::Expel {
        member: MemberId(member),
        fencing_token,
    };
    let claim = Claim {
        fencing_token: 2,
        ..Claim::default()
    };
    assert!(!directory.fences(MemberId(1), claim));
    order(&mut directory, 3, expel(1, 2));
    assert_eq!(directory.home(TABLE).member, MemberId(3));
    let before = directory.clone();
    order(&mut directory, 1, expel(3, 4));
    assert_eq!(directory, before);
    order(&mut directory, 1, Order::Enter {});
    order(&mut directory, 2, expel(1, 2));
    assert_eq!(directory.fencing_token(MemberId(1)), 6);
    assert!(directory.fences(MemberId(1), claim));
}

#[test]
fn homes_are_bounded_and_whatever_moves_gets_a_new_epoch() {
    let mut directory = three();
    let spaces = (0..2 * LOCK_HOMES_MAX as u32).map(|n| Space(TABLE.0 + n, n % 2));
    for space in spaces {
        let (member, epoch, first) = (
            MemberId(2),
            directory.home(space).epoch,
            directory.home(TABLE),
        );
        order(
            &mut directory,
            1,
            Order::Move {
                space,
                member,
                epoch,
            },
        );
        assert_eq!(directory.home(space).member, member);
        assert!(directory.homes.len() <= LOCK_HOMES_MAX);
        let now = directory.home(TABLE);
        assert!(now == first || now.epoch > first.epoch);
    }
}

#[test]
fn no_stock_gives_way_while_a_cell_is_free() {
    let mut memory = OwnStocks::new(100);
    let mut stocks = memory.stocks();
    let kept = |stocks: &super::stock::Stocks<'_>, database| {
        (0..1000)
            .filter(|n| stocks.has(Space(20_000 + n, database)))
            .count()
    };
    (0..100).for_each(|n| stocks.set(Space(20_000 + n, n % 2), Gid(1)));
    assert_eq!([0, 1].map(|database| kept(&stocks, database)), [50, 50]);
    stocks.forget_database(1);
    (0..50).for_each(|n| stocks.set(Space(20_000 + n, 2), Gid(1)));
    assert_eq!(
        [0, 1, 2].map(|database| kept(&stocks, database)),
        [50, 0, 50]
    );
    for n in 0..1000 {
        stocks.set(Space(20_000, 0), Gid(1));
        stocks.set(Space(20_000 + n, 3), Gid(1));
    }
    assert_eq!(
        [0, 2, 3].map(|database| kept(&stocks, database)),
        [1, 0, 99]
    );
}

#[test]
fn a_successor_goes_on_without_a_gap_only_if_it_is_told() {
    let stocked = || {
        let mut stocks = OwnStocks::new(8);
        for (gid, first) in [(1, 100), (2, 80)] {
            stocks.stocks().extend(
                TABLE,
                Gid(gid),
                Range {
                    first,
                    step: -2,
                    count: 10,
                },
            );
        }
        stocks
    };
    let mut memory = stocked();
    let mut home = memory.stocks();
    let start = super::stock::Cursor {
        space: TABLE,
        until: Gid(2),
        next: 100,
    };
    home.take_over(TABLE, 1, Some(start), Gid(2));
    assert_eq!([(); 2].map(|()| home.next(TABLE, 1)), [Some(100), Some(98)]);
    let unused = home.draw(TABLE, 1, 3);
    let cursor = home.hand_over(|_| true).pop();
    assert_eq!(home.next(TABLE, 1), None);
    for (told, next) in [(cursor, Some(90)), (None, None)] {
        let mut memory = stocked();
        let mut successor = memory.stocks();
        successor.take_over(TABLE, 2, told, Gid(2));
        // Its predecessor may have shown them as used.
        successor.put_back(unused, 2);
        assert_eq!(successor.next(TABLE, 2), next);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_link_delivers_each_message_once_and_in_order(fates in prop::collection::vec(0..4usize, 0..200)) {
        let (mut ends, mut arrived) = ([Link::new((1, 2)), Link::new((2, 1))], Vec::new());
        let mut late = Frame::default();
        // A frame is lost, arrives, arrives twice, or arrives after the next one.
        for (step, fate) in fates.iter().copied().chain([1; 100]).enumerate() {
            let (from, mut frame) = (step % 2, Frame::default());
            if from == 0 && step < fates.len() {
                ends[0].send(0, release(step as u64));
            }
            ends[from].tick();
            ends[from].fill(&mut frame);
            match fate {
                3 if from == 0 => ends[1].receive(std::mem::replace(&mut late, frame)),
                _ => (0..fate).for_each(|_| ends[1 - from].receive(frame.clone())),
            }
            arrived.extend(std::iter::from_fn(|| ends[1].next(0)).map(|slice| slice.message));
        }
        let sent: Vec<_> = (0..fates.len() as u64).step_by(2).map(release).collect();
        prop_assert_eq!(arrived, sent);
    }
}

#[test]
fn a_link_sends_a_large_report_in_parts_and_waits_for_room_in_its_window() {
    const LOCKS: u64 = 200_000;
    let held = |id| super::key::Held {
        slot: 0,
        round: 0,
        lock: Lock::new(Space::DEFAULT, id, Mode::Write),
    };
    let report = Message::Report {
        shard: Space::DEFAULT,
        gid: Gid::ZERO,
        held: (0..LOCKS).map(held).collect(),
        cursors: Vec::new(),
    };
    let (mut sender, mut receiver) = (Link::new((1, 2)), Link::new((2, 1)));
    sender.send(0, report);
    let (mut windows, mut ids, mut is_complete) = (0, Vec::new(), false);
    while sender.has_unsent() {
        // The first window is lost.
        while sender.has_unsent() {
            let mut frame = Frame::default();
            sender.fill(&mut frame);
            if windows > 0 {
                receiver.receive(frame);
            }
        }
        if windows == 0 {
            sender.rewind();
        }
        windows += 1;
        receiver.begin_turn();
        while let Some(slice) = receiver.next(0) {
            let Message::Report { held, .. } = slice.message else {
                panic!("another message");
            };
            assert!(!std::mem::replace(&mut is_complete, slice.is_last));
            ids.extend(held.iter().map(|held| held.lock.key.id));
            receiver.begin_turn();
        }
        let mut acknowledgement = Frame::default();
        receiver.fill(&mut acknowledgement);
        sender.receive(acknowledgement);
    }
    ids.sort_unstable();
    assert!(is_complete && ids.into_iter().eq(0..LOCKS));
    assert_eq!(windows, 5);
}
