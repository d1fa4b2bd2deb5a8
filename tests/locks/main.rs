//! Three managers at the limits of locks and sessions. Each test prints its longest turn.

mod audit;
mod loans;
mod refusals;

use pgr_core::ids::{Gid, Incarnation, MemberId};
use pgr_core::limits::LOCKS_IN_SLICE;
use pgr_core::locks::directory::{Claim, Directory, Order};
use pgr_core::locks::frame::Ticket;
use pgr_core::locks::key::{Lock, Mode, Space};
use pgr_core::locks::manager::{Manager, Output};
use pgr_core::locks::request::{Acquire, Answer, KEYS_MAX, Locks, Question, WaitPolicy};
use pgr_core::locks::server::Server;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};
use support::machine::Machine;

const TABLE: Space = Space(20, 0);
const SESSIONS: u32 = 2000;
/// A session: the index of its member, and its slot. The first member is the home.
type Who = (usize, u32);
const LARGE: Who = (1, 0);
const OTHER: Who = (2, 0);

/// The row locks of a large transaction. The default `replication_lock_buffers` allows 3,300,000.
fn rows() -> u64 {
    std::env::var("LOCKS").map_or(210_000, |n| n.parse().expect("LOCKS is a number"))
}

fn row(id: u64) -> Lock {
    Lock::new(TABLE, id, Mode::Write)
}

fn id(at: usize) -> MemberId {
    MemberId(at as u16 + 1)
}

#[derive(Default)]
struct Group {
    members: Vec<(Machine, Manager<Machine>)>,
    directory: Directory,
    /// In µs.
    time: Rc<Cell<u64>>,
    frames: Vec<(usize, MemberId, Vec<u8>)>,
    /// The last question of each session, and its answer.
    asked: BTreeMap<Who, (u64, Option<Answer>)>,
    /// What the members have sent into the total order.
    orders: Vec<Order>,
    longest: Duration,
    /// Bytes of the largest frame.
    largest: usize,
}

impl Group {
    fn run(name: &str, test: impl FnOnce(&mut Group)) {
        let mut group = Group {
            directory: Directory {
                version: 1,
                ..Directory::default()
            },
            ..Group::default()
        };
        for at in 0..3 {
            let machine = Machine::new(&group.time, 1000, SESSIONS as usize, 2 * rows() as usize);
            let manager = Manager::new(machine.clone(), id(at), Incarnation(1));
            group.members.push((machine, manager));
        }
        (0..3).for_each(|at| group.order(at, Order::Enter {}));
        group.settle();
        test(&mut group);
        println!("{name}: the longest turn took {:.0?}", group.longest);
        assert!(
            group.largest < 1 << 20,
            "a frame of {} bytes",
            group.largest
        );
    }

    fn turn(&mut self, at: usize, work: impl FnOnce(&mut Manager<Machine>)) {
        let (begun, mut outputs) = (Instant::now(), Vec::new());
        let (_, manager) = &mut self.members[at];
        work(manager);
        manager.drain(&mut outputs);
        self.longest = self.longest.max(begun.elapsed());
        for output in outputs {
            match output {
                Output::Frame(to, bytes) => {
                    self.largest = self.largest.max(bytes.len());
                    self.frames.push((usize::from(to.0) - 1, id(at), bytes))
                }
                Output::Order(order) => self.orders.push(order),
                Output::Answer(ticket, answer) => {
                    self.asked
                        .insert((at, ticket.slot), (ticket.number, Some(answer)));
                }
                _ => {}
            }
        }
    }

    /// Delivers the frames that are under way.
    fn hop(&mut self) {
        for (to, from, bytes) in std::mem::take(&mut self.frames) {
            self.turn(to, |manager| manager.frame(from, &bytes));
        }
    }

    fn deliver(&mut self) {
        while !self.frames.is_empty() {
            self.hop();
        }
    }

    /// Returns the number of turns that backlogs have taken.
    fn settle(&mut self) -> u64 {
        let mut turns = 0;
        self.deliver();
        while let Some(at) = self.members.iter().position(|(_, m)| m.has_backlog()) {
            self.turn(at, |_| {});
            self.deliver();
            turns += 1;
        }
        turns
    }

    fn settle_in_slices(&mut self) {
        assert!(self.settle() > rows() / LOCKS_IN_SLICE as u64 / 2);
    }

    fn order(&mut self, sender: usize, order: Order) {
        self.directory.apply((id(sender), Incarnation(1)), order);
        for at in 0..3 {
            let directory = self.directory.clone();
            self.turn(at, |manager| manager.follow(directory, Gid::ZERO));
        }
        self.deliver();
    }

    /// Returns whether the question is granted without waiting for a backlog.
    fn ask(&mut self, who: Who, question: Question) -> bool {
        self.post(who, question);
        self.deliver();
        self.is_granted(who)
    }

    fn post(&mut self, who @ (at, slot): Who, question: Question) {
        let number = self.asked.get(&who).map_or(1, |(last, _)| last + 1);
        self.asked.insert(who, (number, None));
        self.members[at]
            .0
            .with_table(|table| table.set_asking(slot, number));
        self.turn(at, |manager| {
            manager.question(Ticket { slot, number }, question)
        });
    }

    fn is_granted(&self, who: Who) -> bool {
        matches!(self.asked[&who].1, Some(Answer::Granted { .. }))
    }

    fn acquiring(locks: &[Lock]) -> Acquire {
        Acquire {
            locks: Locks::first_of(locks),
            wait_policy: WaitPolicy::Wait {},
            keeps: true,
        }
    }

    fn request(locks: &[Lock]) -> Question {
        let (request, fetches) = (Group::acquiring(locks), false);
        Question::Acquire { request, fetches }
    }

    fn acquire(&mut self, who: Who, locks: &[Lock]) -> bool {
        self.ask(who, Group::request(locks))
    }

    fn acquire_many(&mut self, lock: fn(u64) -> Lock) {
        for locks in Vec::from_iter((1..=rows()).map(lock)).chunks(KEYS_MAX) {
            assert!(self.acquire(LARGE, locks));
        }
    }

    fn release(&mut self, who @ (at, slot): Who, locks: impl IntoIterator<Item = Lock>) -> bool {
        self.members[at].0.with_table(|table| {
            table.release_rows(slot, 0, Gid::ZERO);
            for lock in locks {
                table.release(slot, lock, Gid::ZERO);
            }
        });
        self.ask(who, Question::Flush {})
    }

    fn assert_idle(&mut self) {
        assert!(self.release(OTHER, []));
        assert!(self.members.iter().all(|(_, manager)| manager.is_idle()));
    }
}

#[test]
fn a_home_serves_others_during_a_large_rollback() {
    Group::run("rollback", |group| {
        group.acquire_many(row);
        assert!(!group.release(LARGE, []));
        assert!(group.acquire(OTHER, &[row(rows() + 1)]));
        assert!(!group.acquire(OTHER, &[row(rows() / 2)]));
        group.settle_in_slices();
        assert!(group.is_granted(LARGE) && group.is_granted(OTHER));
        group.assert_idle();
    });
}

#[test]
fn a_large_commit_frees_its_rows_at_once() {
    Group::run("commit", |group| {
        group.acquire_many(row);
        assert!(!group.acquire(OTHER, &[row(1)]));
        let claim = Claim {
            fencing_token: group.directory.fencing_token(id(1)),
            ..Claim::default()
        };
        (0..3)
            .for_each(|at| group.turn(at, |manager| manager.committed(Gid(1), id(1), Some(claim))));
        group.deliver();
        assert_eq!(group.asked[&OTHER].1, Some(Answer::Granted { gid: Gid(1) }));
        group.settle_in_slices();
        group.assert_idle();
    });
}

#[test]
fn a_new_home_grants_nothing_before_the_last_slice_of_a_report() {
    Group::run("new home", |group| {
        group.acquire_many(row);
        let epoch = group.directory.home(TABLE).epoch;
        group.order(
            0,
            Order::Move {
                space: TABLE,
                member: id(2),
                epoch,
            },
        );
        assert!(!group.acquire(OTHER, &[row(rows() / 2)]));
        group.settle_in_slices();
        assert!(!group.is_granted(OTHER));
        let fencing_token = group.directory.fencing_token(id(1));
        group.order(
            0,
            Order::Expel {
                member: id(1),
                fencing_token,
            },
        );
        assert!(group.is_granted(OTHER));
        group.settle_in_slices();
        group.assert_idle();
    });
}

#[test]
fn advisory_locks_and_remote_locks_end_in_any_order() {
    Group::run("advisory and strong locks", |group| {
        let advisory = |id| Lock::new(Space::ADVISORY, id, Mode::Exclusive);
        let remote_locks =
            (1..rows() / 4).map(|id| Lock::new(Space::REMOTE_LOCKS, id, Mode::AccessExclusive));
        group.acquire_many(advisory);
        for lock in remote_locks.clone() {
            assert!(group.ask(
                LARGE,
                Question::RemoteLock {
                    lock,
                    wait_policy: WaitPolicy::Wait {}
                }
            ));
        }
        let ids = (1..=rows()).step_by(2).chain((2..=rows()).step_by(2));
        group.release(LARGE, ids.map(advisory).chain(remote_locks));
        group.settle_in_slices();
        group.assert_idle();
    });
}

#[test]
fn a_home_tells_keys_with_one_hash_code_apart() {
    let advisory = |id| Lock::new(Space::ADVISORY, id, Mode::Exclusive);
    let mut seen = BTreeMap::new();
    let (first, second) = (1..)
        .map(|n: u64| advisory((2 * n + 1).wrapping_pow(5)))
        .find_map(|lock| Some((seen.insert(lock.key.hash_code(), lock)?, lock)))
        .expect("two keys with one hash code");
    assert_ne!(first.key, second.key);
    Group::run("one hash code", |group| {
        assert!(group.acquire(LARGE, &[first]));
        assert!(group.acquire(OTHER, &[second]));
        assert!(group.release(OTHER, [second]));
        assert!(group.acquire(LARGE, &[second]));
        assert!(group.release(LARGE, [first]));
        assert!(group.acquire(OTHER, &[first]));
        assert!(!group.acquire(OTHER, &[second]));
        assert!(group.release(LARGE, [second]));
        assert!(group.is_granted(OTHER));
        assert!(group.release(OTHER, [first, second]));
        group.assert_idle();
    });
}

#[test]
fn a_long_queue_is_searched_and_granted() {
    Group::run("queue", |group| {
        let lock = |mode| Lock::new(Space::ADVISORY, 1, mode);
        assert!(group.acquire(LARGE, &[lock(Mode::Exclusive)]));
        for (at, mode) in [(2, Mode::Share), (0, Mode::Exclusive)] {
            assert!((0..SESSIONS).all(|slot| !group.acquire((at, slot), &[lock(mode)])));
        }
        for slot in 0..SESSIONS {
            group.turn(0, |manager| {
                manager.question(Ticket { slot, number: 1 }, Question::Search {})
            });
        }
        group.settle();
        group.release(LARGE, [lock(Mode::Exclusive)]);
        group.settle();
        assert!((0..SESSIONS).all(|slot| group.is_granted((2, slot))));
        assert!((0..SESSIONS).all(|slot| group.asked[&(0, slot)].1.is_none()));
    });
}
