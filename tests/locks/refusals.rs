//! Requests that don't wait, message by message.

use super::{Group, LARGE, OTHER, id, row};
use pgr_core::ids::Gid;
use pgr_core::locks::directory::Order;
use pgr_core::locks::frame::Ticket;
use pgr_core::locks::key::{Lock, Mode, Space, object};
use pgr_core::locks::request::{Acquire, Answer, Doubt, Question, WaitPolicy};
use pgr_core::locks::server::Server;

#[test]
fn no_grant_follows_a_refusal_when_the_refusing_member_is_gone() {
    Group::run("refused", |group| {
        let table = |mode| Lock::new(Space::OBJECTS, object(1259, 20), mode);
        let reader = (table(Mode::AccessShare), Gid::ZERO);
        group.members[2].0.locals.borrow_mut()[0].held.push(reader);
        let question = Question::RemoteLock {
            lock: table(Mode::AccessExclusive).as_remote_lock(),
            wait_policy: WaitPolicy::Try {},
        };
        group.ask(LARGE, question);
        assert_eq!(group.asked[&LARGE].1, Some(Answer::Busy {}));
        let expel = Order::Expel {
            member: id(2),
            fencing_token: group.directory.fencing_token(id(2)),
        };
        group.order(0, expel);
        assert_eq!(group.asked[&LARGE].1, Some(Answer::Busy {}));
        let recorded = group.members[1].0.with_table(|t| t.objects(0).count());
        assert_eq!(recorded, 0);
    });
}

#[test]
fn a_waiter_that_has_given_up_is_no_reason_to_refuse() {
    Group::run("given up", |group| {
        let asker = (0, 0);
        assert!(group.acquire(LARGE, &[row(1)]));
        assert!(!group.acquire(OTHER, &[row(1)]));
        group.members[2].0.with_table(|t| t.set_asking(0, 0));
        let doubt = Doubt {
            since: 1,
            seen: Gid::ZERO,
            awaits_commits: true,
            is_advisory: false,
        };
        let ticket = Ticket { slot: 0, number: 1 };
        group.turn(0, |m| m.question(ticket, Question::Doubt { doubt }));
        let request = Acquire {
            wait_policy: WaitPolicy::Try {},
            ..Group::acquiring(&[row(1)])
        };
        let fetches = false;
        group.post(asker, Question::Acquire { request, fetches });
        // The home grants the row to the waiter, before it learns that this has ended.
        assert!(group.release(LARGE, []));
        assert_eq!(group.asked[&asker].1, None);
        assert!(group.release(OTHER, []));
        assert!(group.is_granted(asker));
    });
}

#[test]
fn a_try_does_not_wait_for_a_writer_that_the_same_frame_lets_in() {
    for release_first in [false, true] {
        Group::run("tried", |group| {
            let table = |mode| Lock::new(Space::OBJECTS, object(1259, 20), mode);
            let (lock, wait_policy) = (table(Mode::Share).as_remote_lock(), WaitPolicy::Wait {});
            assert!(group.ask(LARGE, Question::RemoteLock { lock, wait_policy }));
            let write = Question::Pass {
                lock: table(Mode::RowExclusive).as_remote_lock(),
                wait_policy,
            };
            assert!(!group.ask(OTHER, write));
            group.members[1].0.with_table(|table| {
                table.release(0, lock, Gid::ZERO);
                table.set_asking(0, 2);
                table.set_asking(1, 1);
            });
            let wait_policy = WaitPolicy::Try {};
            let mut questions = [
                (1, 1, Question::RemoteLock { lock, wait_policy }),
                (0, 2, Question::Flush {}),
            ];
            questions.rotate_left(release_first.into());
            group.turn(1, |manager| {
                for (slot, number, question) in questions {
                    manager.question(Ticket { slot, number }, question);
                }
            });
            group.deliver();
            let answer = group.asked.get(&(1, 1)).and_then(|(_, answer)| *answer);
            match group.is_granted(OTHER) {
                true => assert_eq!(answer, Some(Answer::Busy {})),
                false => assert!(matches!(answer, Some(Answer::Granted { .. }))),
            }
        });
    }
}
