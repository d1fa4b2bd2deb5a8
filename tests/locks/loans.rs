//! Loans, message by message.

use super::{Group, LARGE, OTHER, TABLE, Who, row};
use pgr_core::ids::Gid;
use pgr_core::limits::{LISTED_KEYS_MAX, LOCKS_IN_SLICE};
use pgr_core::locks::ahead::Ahead;
use pgr_core::locks::ahead::Values;
use pgr_core::locks::directory::Order;
use pgr_core::locks::frame::Ticket;
use pgr_core::locks::key::{Lock, Mode, Space};
use pgr_core::locks::manager::Surroundings;
use pgr_core::locks::request::{Answer, Question};
use pgr_core::locks::server::Server;
use std::time::Duration;

const BORROWER: Who = LARGE;
const AT_HOME: Who = (0, 0);
const SECOND_TABLE: Space = Space(21, 0);

impl Group {
    fn tell(&mut self, (at, slot): Who, question: Question) {
        let ticket = Ticket { slot, number: 0 };
        self.turn(at, |manager| manager.question(ticket, question));
    }

    fn want_loan(&mut self, who: Who, space: Space) {
        let is_sequence = false;
        self.tell(who, Question::Borrow { space, is_sequence });
    }

    /// Whether the session gets the lock without a message.
    fn takes(&self, (at, slot): Who, lock: Lock) -> bool {
        let (machine, _) = &self.members[at];
        machine.with_table(|t| t.take(slot, &[lock], true).is_some())
    }

    fn borrow(&mut self) {
        self.want_loan(BORROWER, TABLE);
        self.post(BORROWER, Group::request(&[row(1)]));
        assert_eq!(self.hops_until_granted(BORROWER), 2);
    }

    /// Each hop takes a millisecond.
    fn hops_until_granted(&mut self, who: Who) -> u32 {
        let mut hops = 0;
        while !self.is_granted(who) {
            assert!(!self.frames.is_empty(), "the request waits for ever");
            self.pass(Duration::from_millis(1));
            self.hop();
            hops += 1;
        }
        hops
    }

    fn pass(&self, time: Duration) {
        self.time.set(self.time.get() + time.as_micros() as u64);
    }
}

#[test]
fn a_borrower_takes_all_keys_but_those_that_others_hold() {
    Group::run("loan", |group| {
        assert!(group.acquire(OTHER, &[row(7)]) && group.takes(AT_HOME, row(8)));
        group.borrow();
        assert!(group.takes(BORROWER, row(2)) && group.takes((1, 1), row(3)));
        assert!(!group.takes(BORROWER, row(7)) && !group.takes(BORROWER, row(8)));
        assert!(!group.takes(BORROWER, Lock::new(TABLE, 0, Mode::Whole)));
        assert!(!group.takes(AT_HOME, row(9)));

        // A request recalls the loan, and then waits for the key that was taken under it.
        assert!(!group.acquire((2, 1), &[row(2)]));
        assert!(!group.takes(BORROWER, row(4)));
        assert!(group.release(BORROWER, []) && group.is_granted((2, 1)));
        for who in [(1, 1), (2, 1), AT_HOME] {
            assert!(group.release(who, []));
        }
        group.assert_idle();
    });
}

#[test]
fn another_write_waits_three_round_trips_more_for_a_new_loan_and_one_for_an_old_one() {
    Group::run("recall", |group| {
        for (age, hops) in [(0, 2 + 4), (10, 2 + 2)] {
            group.borrow();
            group.pass(Duration::from_millis(age));
            group.post(OTHER, Group::request(&[row(5)]));
            assert_eq!(group.hops_until_granted(OTHER), hops);
            assert!(group.release(OTHER, []) && group.release(BORROWER, []));
        }
        // The borrower's clock stands still, so only its count of recalls ends the loan.
        group.borrow();
        group.post(OTHER, Group::request(&[row(5)]));
        let hops = (1..).find(|_| {
            group.hop();
            group.is_granted(OTHER)
        });
        assert_eq!(hops, Some(2 + 6));
    });
}

#[test]
fn no_loan_adjoins_values_that_last_value_has_shown() {
    Group::run("shown values", |group| {
        let (space, after, fetches, is_sequence) = (SECOND_TABLE, Gid::ZERO, false, true);
        group.turn(0, |manager| manager.confirmed(true));
        // A new home drops what it has at the first request.
        group.ask(
            OTHER,
            Question::Next {
                space,
                after,
                fetches,
            },
        );
        let (first, step, count) = (1, 1, 100);
        let range = pgr_core::sequence::Range { first, step, count };
        (group.members[0].0).with_table(|table| table.stocks.extend(space, after, range));
        group.ask(OTHER, Question::Peek { space, last: 100 });
        assert_eq!(group.asked[&OTHER].1, Some(Answer::Value { value: 1 }));
        group.tell(BORROWER, Question::Borrow { space, is_sequence });
        let mut borrows_with = |question| {
            group.ask(BORROWER, question);
            (group.members[BORROWER.0].0).with_table(|table| table.has_borrowed_value(space))
        };
        assert!(!borrows_with(Group::request(&[row(1)])));
        assert!(borrows_with(Question::Next {
            space,
            after,
            fetches
        }));
        // Of the draws before the loan, only the last may join it.
        let joins = |first| {
            let (sequence, since, count) = (space, Gid::ZERO, 1);
            let unused = Values {
                sequence,
                first,
                step,
                count,
                since,
            };
            (group.members[BORROWER.0].0).with_table(|table| table.put_back_borrowed(unused))
        };
        assert_eq!([1, 0].map(joins), [true, false]);
    });
}

#[test]
fn a_loan_ends_when_its_session_is_done_or_has_many_keys() {
    Group::run("return", |group| {
        group.borrow();
        let taken = (2..).take_while(|id| group.takes(BORROWER, row(*id)));
        assert_eq!(taken.count(), LOCKS_IN_SLICE);
        assert!(group.acquire(BORROWER, &[row(1 << 20)]));
        group.settle();
        assert!(group.takes(BORROWER, row(1 << 21)));
        group.tell(BORROWER, Question::Return {});
        group.settle();
        assert!(group.takes(AT_HOME, Lock::new(TABLE, 1 << 22, Mode::KeyShare)));
        assert!(!group.acquire(OTHER, &[row(1 << 21)]));
    });
}

#[test]
fn a_session_that_has_been_idle_for_long_keeps_no_loan_of_another() {
    Group::run("idle borrower", |group| {
        let around = Surroundings {
            is_open: true,
            ..Surroundings::default()
        };
        let neighbour = (BORROWER.0, 1);
        group.borrow();
        for (id, is_kept) in [(10, true), (20, false)] {
            for at in (0..3).cycle().take(3 * 6) {
                group.turn(at, |manager| manager.tick(around.clone()));
                group.settle();
            }
            group.want_loan(neighbour, TABLE);
            assert!(group.acquire(neighbour, &[row(id)]) && group.takes(neighbour, row(id + 1)));
            group.tell(neighbour, Question::Return {});
            assert_eq!(group.takes(neighbour, row(id + 2)), is_kept);
        }
    });
}

#[test]
fn nothing_is_lent_against_a_whole_table_nor_at_once_against_many_keys() {
    Group::run("no loan", |group| {
        let in_second = |id| Lock::new(SECOND_TABLE, id, Mode::Write);
        assert!((0..=LISTED_KEYS_MAX as u64).all(|id| group.takes(AT_HOME, row(id + 10))));
        assert!(group.acquire(OTHER, &[Lock::new(SECOND_TABLE, 0, Mode::Whole)]));
        group.want_loan(BORROWER, SECOND_TABLE);
        group.borrow();
        assert!(!group.takes(BORROWER, row(2)) && !group.takes(BORROWER, in_second(2)));
    });
}

#[test]
fn the_home_and_two_borrowers_take_turns() {
    Group::run("turns", |group| {
        let sessions = [AT_HOME, BORROWER, OTHER];
        let (mut next, mut taken) = (1, [0; 3]);
        for who in sessions {
            group.want_loan(who, TABLE);
        }
        // In each hop, a session that does not wait locks up to ten rows.
        for _ in 0..300 {
            for (who, taken) in sessions.into_iter().zip(&mut taken) {
                for _ in 0..10 {
                    if group.asked.contains_key(&who) && !group.is_granted(who) {
                        break;
                    }
                    (next, *taken) = (next + 1, *taken + 1);
                    if !group.takes(who, row(next)) {
                        group.post(who, Group::request(&[row(next)]));
                    }
                }
            }
            group.pass(Duration::from_millis(1));
            group.hop();
        }
        // One of them works for more than half of the time, and none is starved.
        let all: u32 = taken.iter().sum();
        assert!(all > 1500 && taken.iter().all(|n| n * 6 > all), "{taken:?}");
    });
}

#[test]
fn a_request_for_the_tables_of_two_borrowers_gets_both() {
    Group::run("two borrowers", |group| {
        let in_second = |id| Lock::new(SECOND_TABLE, id, Mode::Write);
        group.borrow();
        group.want_loan(OTHER, SECOND_TABLE);
        assert!(group.acquire(OTHER, &[in_second(1)]));
        let (ticket, locks) = (Ticket { slot: 1, number: 1 }, vec![row(2), in_second(2)]);
        group.members[0].0.with_table(|t| t.set_asking(1, 1));
        let request = Ahead {
            locks,
            ..Ahead::default()
        };
        // The second borrower is slow, and the first asks again as soon as it has returned.
        group.turn(0, |manager| manager.ahead(ticket, request, None));
        let slow = group.frames.iter().position(|(to, ..)| *to == OTHER.0);
        let recall = group.frames.remove(slow.expect("a recall"));
        group.deliver();
        assert!(group.acquire(BORROWER, &[row(3)]) && !group.takes(BORROWER, row(4)));
        group.frames.push(recall);
        group.deliver();
        assert!(
            group.members[0]
                .0
                .with_table(|t| t.has_prefetched(1, in_second(2)))
        );
    });
}

#[test]
fn the_next_holder_sees_what_was_done_under_a_loan() {
    Group::run("GID of a return", |group| {
        group.borrow();
        assert!(group.takes(BORROWER, row(2)));
        let (machine, _) = &group.members[BORROWER.0];
        machine.with_table(|table| table.release_rows(BORROWER.1, 1, Gid(9)));
        assert!(group.acquire(OTHER, &[row(2)]));
        assert_eq!(group.asked[&OTHER].1, Some(Answer::Granted { gid: Gid(9) }));
    });
}

#[test]
fn a_new_home_learns_of_the_keys_that_were_taken_under_a_loan() {
    Group::run("move", |group| {
        group.borrow();
        assert!(group.takes(BORROWER, row(2)));
        let (space, member) = (TABLE, super::id(2));
        let epoch = group.directory.home(TABLE).epoch;
        group.order(
            0,
            Order::Move {
                space,
                member,
                epoch,
            },
        );
        assert!(!group.takes(BORROWER, row(3)));
        assert!(!group.acquire(OTHER, &[row(2)]));
        assert!(group.release(BORROWER, []) && group.is_granted(OTHER));
        group.assert_idle();
    });
}

#[test]
fn a_session_waits_for_a_release_that_was_sent_before_it_asked() {
    Group::run("flush", |group| {
        assert!(group.acquire(BORROWER, &[row(1)]));
        let (machine, _) = &group.members[BORROWER.0];
        machine.with_table(|table| table.release_rows(BORROWER.1, 0, Gid::ZERO));
        // A tick would send it likewise.
        group.tell(BORROWER, Question::Flush {});
        group.post(BORROWER, Question::Flush {});
        assert_eq!(group.hops_until_granted(BORROWER), 2);
    });
}

#[test]
fn locks_that_were_prefetched_under_a_loan_outlast_it() {
    Group::run("prefetch under a loan", |group| {
        assert!(group.takes(AT_HOME, row(4)));
        group.borrow();
        group.members[BORROWER.0].0.with_table(|table| {
            table.prefetch_borrowed(BORROWER.1, &[row(2), row(3), row(4)]);
            assert!(table.adopt(BORROWER.1, row(2)) && !table.has_prefetched(BORROWER.1, row(4)));
        });
        assert!(!group.acquire(OTHER, &[row(2)]) && !group.acquire((2, 1), &[row(3)]));
        let (machine, _) = &group.members[BORROWER.0];
        machine.with_table(|table| table.release_prefetched(BORROWER.1, Gid::ZERO));
        assert!(group.ask(BORROWER, Question::Flush {}));
        assert!(group.is_granted((2, 1)) && !group.is_granted(OTHER));
    });
}

#[test]
fn the_more_keys_others_hold_the_later_a_table_is_fetched() {
    Group::run("fetch", |group| {
        let around = Surroundings {
            is_open: true,
            ..Surroundings::default()
        };
        group.turn(0, |manager| manager.tick(around));
        assert!((10..23_000).all(|id| group.takes(AT_HOME, row(id))));
        let mut requests_until_move = |space| {
            (1..10).find(|id| {
                let request = Group::acquiring(&[Lock::new(space, *id, Mode::Write)]);
                let fetches = true;
                assert!(group.ask(BORROWER, Question::Acquire { request, fetches }));
                group
                    .orders
                    .drain(..)
                    .any(|order| matches!(order, Order::Move { .. }))
            })
        };
        assert_eq!(requests_until_move(SECOND_TABLE), Some(1));
        assert_eq!(requests_until_move(TABLE), Some(7));
    });
}

#[test]
fn beside_many_keys_of_others_each_key_still_has_one_grantor() {
    Group::run("filter", |group| {
        assert!((100..100_000).all(|id| group.takes(AT_HOME, row(id))));
        assert!(group.acquire(OTHER, &[row(99)]));
        group.want_loan(BORROWER, TABLE);
        assert!((1..=3).all(|id| group.acquire(BORROWER, &[row(id)])));
        group.settle();
        assert!(!(99..100_000).any(|id| group.takes(BORROWER, row(id))));
        let (taken, left): (Vec<_>, Vec<_>) =
            (200_000..202_000).partition(|id| group.takes(BORROWER, row(*id)));
        assert!((1..30).contains(&left.len()), "{left:?}");

        // The home grants a key that is in the filter by chance, and recalls the loan for others.
        group.post(OTHER, Group::request(&[row(left[0])]));
        assert_eq!(group.hops_until_granted(OTHER), 2);
        assert!(!group.acquire(OTHER, &[row(taken[0])]));
        assert!(group.release(BORROWER, []) && group.is_granted(OTHER));
    });
}

#[test]
fn a_table_is_lent_beside_a_large_transaction() {
    Group::run("filter of a large transaction", |group| {
        // The filter for more is a frame of several parts.
        let held = super::rows().min(500_000);
        assert!((1..=held).all(|id| group.takes(AT_HOME, row(id))));
        group.want_loan(BORROWER, TABLE);
        let is_lent = (held + 1..held + 50).any(|id| {
            assert!(group.acquire(BORROWER, &[row(id)]));
            group.settle();
            group.takes(BORROWER, row(id + held))
        });
        assert!(is_lent);
    });
}
