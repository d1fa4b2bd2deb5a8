//! The coordinator's loop with everything real but PostgreSQL: members in one process, over real
//! sockets and files, on both backends.

mod allocations;
mod memory_group;
mod server;

use memory_group::{GROUP, MemoryGroup};
use pgr_core::coordinator::Outcome;
use pgr_core::gcs::egcs::tls::Trust;
use pgr_core::group_state::GroupState;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::runtime::backend::{Backend, Completion, Op, Outcome as Done, Token};
use pgr_core::runtime::choice::{Choice, open};
use pgr_core::runtime::event_loop::LoopExit;
use pgr_core::runtime::join::JoinError;
use pgr_core::runtime::places::MemberAddress;
use pgr_core::runtime::start::{bootstrap, forget, restart};
use pgr_core::runtime::start_error::StartError;
use std::io;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

fn each(body: fn(Choice)) {
    body(Choice::Poll);
    match open(Choice::Uring) {
        Ok(_) => body(Choice::Uring),
        Err(e) => eprintln!("skipped: io_uring can't be had ({e}); only poll was tested"),
    }
}

fn three(choice: Choice) -> MemoryGroup {
    let mut group = MemoryGroup::new(choice);
    for _ in 0..60 {
        group.members[0].server.commit(100);
    }
    group.agree(60);
    group.grow(0);
    group.grow(1);
    group.agree(60);
    group
}

/// All members commit at once; everything passes, since no two share a key.
fn storm(group: &mut MemoryGroup, rounds: usize) {
    for i in 0..rounds {
        for member in group.members.iter().filter(|m| m.run.is_some()) {
            member.server.commit(i * 37 % 3000);
        }
        if i % 3 == 0 {
            group.turn();
        }
    }
}

#[test]
fn three_members_commit_the_same_in_the_same_order() {
    each(|choice| {
        let mut group = three(choice);
        storm(&mut group, 300);
        group.agree(60 + 900);
        for i in 0..3 {
            group.server(i, |s| {
                assert!(s.outcomes.iter().all(|o| matches!(o, Outcome::Pass { .. })));
                assert_eq!(s.view.members.len(), 3);
                assert!(s.view.members.iter().all(|m| m.voter));
            });
        }
    });
}

#[test]
fn a_turn_without_work_allocates_nothing() {
    // The other backend makes a list of descriptors for each wait.
    if let Err(e) = open(Choice::Uring) {
        return eprintln!("skipped: io_uring can't be had ({e})");
    }
    let mut group = three(Choice::Uring);
    // Some turns have a tick or a heartbeat.
    let fewest = (0..200).map(|_| allocations::of(|| group.turn())).min();
    assert_eq!(fewest, Some(0));
    group.members[0].server.commit(100);
    assert_ne!(allocations::of(|| group.agree(61)), 0, "they are counted");
}

#[test]
fn of_colliding_transactions_one_passes_and_all_agree_which() {
    each(|choice| {
        let mut group = three(choice);
        for round in 0..20 {
            for member in &group.members {
                member.server.commit_key(42, 10);
            }
            group.until("all verdicts are there", |c| {
                (0..3).all(|i| c.server(i, |s| s.waiting.is_empty()))
            });
            group.agree(60 + round + 1);
        }
    });
}

#[test]
fn a_large_changeset_goes_round() {
    each(|choice| {
        let mut group = three(choice);
        group.members[1].server.commit(30 << 20);
        group.members[2].server.commit(3 << 20);
        group.agree(62);
    });
}

#[test]
fn changesets_that_wait_too_long_are_read_back_from_the_log() {
    each(|choice| {
        let mut group = three(choice);
        group.members[2].server.0.borrow_mut().held = true;
        for _ in 0..40 {
            group.members[0].server.commit(5000);
            group.members[1].server.commit(50);
        }
        group.until("all are ordered there", |c| {
            c.stats(2).last_ordered == Gid(60 + 80)
        });
        let waiting = group.stats(2);
        assert_eq!(waiting.apply_queue, 80);
        assert!(waiting.apply_queue_bytes < 40_000, "the rest is in the log");
        group.members[2].server.0.borrow_mut().held = false;
        group.agree(140);
    });
}

#[test]
fn a_killed_member_catches_up_also_what_its_data_lost() {
    each(|choice| {
        let mut group = three(choice);
        storm(&mut group, 50);
        for _ in 0..5 {
            group.turn();
        }
        group.kill(2);
        let acknowledged = group.server(2, |s| s.data.clone());
        storm(&mut group, 100);
        group.settle();
        group.revive(2);
        group.until("it is open again", |c| c.state(2) == GroupState::Online);
        storm(&mut group, 10);
        let all = group.settle();
        assert!(all >= 60 + 2 * 150 + 30);
        group.server(0, |s| {
            assert_eq!(s.data[..acknowledged.len()], acknowledged);
        });
    });
}

#[test]
fn all_members_killed_come_back_in_any_order_with_everything() {
    each(|choice| {
        let mut group = three(choice);
        storm(&mut group, 40);
        group.agree(180);
        for i in 0..3 {
            group.kill(i);
        }
        let kept: Vec<_> = group.server(0, |s| s.data.clone());
        for i in [2, 0, 1] {
            group.revive(i);
            group.turn();
        }
        group.until("all are open", |c| {
            (0..3).all(|i| c.state(i) == GroupState::Online)
        });
        group.agree(180);
        group.server(1, |s| assert_eq!(s.data, kept));
        storm(&mut group, 10);
        group.agree(210);
    });
}

#[test]
fn one_member_leads_and_another_when_it_is_gone() {
    each(|choice| {
        let leaders = |c: &MemoryGroup| -> Vec<usize> {
            let runs = |i: &usize| c.members[*i].run.is_some();
            let open = |i: &usize| c.server(*i, |s| s.leads && s.state == GroupState::Online);
            (0..c.members.len()).filter(runs).filter(open).collect()
        };
        let mut group = three(choice);
        group.until("one leads", |c| leaders(c).len() == 1);
        let first = leaders(&group)[0];
        group.kill(first);
        group.until("another leads", |c| leaders(c).len() == 1);
        let second = leaders(&group)[0];
        assert_ne!(second, first);
        group.stop((0..3).find(|i| ![first, second].contains(i)).unwrap());
        group.until("nobody leads a minority", |c| leaders(c).is_empty());
        group.revive(first);
        group.until("one leads again", |c| leaders(c).len() == 1);
    });
}

#[test]
fn without_a_majority_writes_are_refused_until_it_is_back() {
    each(|choice| {
        let mut group = three(choice);
        group.stop(1);
        group.stop(2);
        group.until("it sees that it is alone", |c| {
            c.state(0) == GroupState::NoQuorum
        });
        group.members[0].server.commit(1);
        group.until("it is refused", |c| c.server(0, |s| s.waiting.is_empty()));
        group.server(0, |s| {
            assert_eq!(s.outcomes.last(), Some(&Outcome::NotPrimary))
        });
        group.revive(1);
        group.until("it goes on", |c| {
            (0..2).all(|i| c.state(i) == GroupState::Online)
        });
        group.members[0].server.commit(1);
        group.agree(61);
    });
}

#[test]
fn a_server_with_another_secret_does_not_get_in() {
    each(|choice| {
        let mut group = MemoryGroup::new(choice);
        let mut site = group.site();
        let ours = std::mem::replace(&mut site.trust, Trust::of_secrets(vec![[7; 32]]).unwrap());
        let answer = group.ask(&site, Gid::ZERO, Duration::from_secs(2));
        assert!(matches!(answer, Err(JoinError::Stopped)), "{answer:?}");
        assert!(matches!(
            restart(&site, Gid::ZERO),
            Err(StartError::Stranger)
        ));
        group.server(0, |s| assert_eq!(s.view.members.len(), 1));
        // The same attempt goes on with the right one.
        site.trust = ours;
        let again = group
            .ask(&site, Gid::ZERO, Duration::from_secs(60))
            .unwrap();
        assert_eq!(again, MemberId(2));
        // Asking twice joins once.
        assert_eq!(
            group.ask(&site, Gid::ZERO, Duration::ZERO).unwrap(),
            MemberId(2)
        );
        assert!(matches!(
            bootstrap(
                &site,
                GROUP,
                pgr_core::certifier::replicated::Birth::default()
            ),
            Err(StartError::Io(..))
        ));
        forget(&site.dir).unwrap();
        assert!(matches!(
            restart(&site, Gid::ZERO),
            Err(StartError::Stranger)
        ));
    });
}

#[test]
fn a_copy_of_a_member_does_not_start_at_another_address() {
    each(|choice| {
        let mut group = MemoryGroup::new(choice);
        let mut site = group.site();
        let member = group.ask(&site, Gid::ZERO, Duration::from_secs(60));
        let address = std::mem::replace(&mut site.address, "127.0.0.1:1".into());
        match restart(&site, Gid::ZERO) {
            Err(StartError::Moved(who, known)) => {
                assert_eq!((who, known), (member.unwrap(), address));
            }
            other => panic!("{:?}", other.err()),
        }
    });
}

#[test]
fn members_move_while_they_work_and_find_each_other_later() {
    each(|choice| {
        let mut group = three(choice);
        for i in 0..3 {
            storm(&mut group, 30);
            let old = group.relocate(i);
            group.until("nobody listens there any more", |_| {
                TcpStream::connect(old).is_err()
            });
        }
        group.agree(60 + 270);
        for i in 0..3 {
            group.kill(i);
        }
        for i in 0..3 {
            group.revive(i);
        }
        group.until("all are open again", |c| {
            (0..3).all(|i| c.state(i) == GroupState::Online)
        });
        storm(&mut group, 10);
        group.settle();
    });
}

#[test]
fn who_can_not_listen_elsewhere_stays() {
    each(|choice| {
        let mut group = three(choice);
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let listen = taken.local_addr().unwrap();
        let place = MemberAddress {
            address: listen.to_string(),
            listen,
        };
        group.members[1].server.0.borrow_mut().place = Some(place);
        group.until("it has tried", |c| {
            c.server(1, |s| s.could_listen == [false])
        });
        storm(&mut group, 30);
        group.agree(60 + 90);
        let view = group.server(0, |s| s.view.clone());
        assert_eq!(view.members[1].address, group.members[1].site.address);
    });
}

#[test]
fn another_build_is_refused_for_good() {
    each(|choice| {
        let mut group = MemoryGroup::new(choice);
        let mut site = group.site();
        site.fingerprint = "others".into();
        let answer = group.ask(&site, Gid::ZERO, Duration::from_secs(60));
        let Err(JoinError::Refused(why)) = answer else {
            panic!("{answer:?}")
        };
        assert!(
            why.contains("\"others\"") && why.contains("\"tests\""),
            "{why}"
        );
    });
}

/// A disk that fails one sync of the log.
struct BadDisk {
    inner: Box<dyn Backend>,
    log_writes_left: u32,
}

impl Backend for BadDisk {
    fn name(&self) -> &'static str {
        self.inner.name()
    }
    fn nonblocking_sockets(&self) -> bool {
        self.inner.nonblocking_sockets()
    }
    fn submit(&mut self, token: Token, op: Op) {
        self.inner.submit(token, op);
    }
    fn cancel(&mut self, token: Token) {
        self.inner.cancel(token);
    }
    fn wait(&mut self, timeout: Duration, out: &mut Vec<Completion>) -> io::Result<()> {
        self.inner.wait(timeout, out)?;
        for completion in out.iter_mut().filter(|c| c.token == Token::Log) {
            self.log_writes_left = self.log_writes_left.saturating_sub(1);
            if self.log_writes_left == 0 {
                let error = io::Error::from_raw_os_error(5);
                completion.outcome = Done::Written(Err(error));
            }
        }
        Ok(())
    }
}

#[test]
fn a_member_whose_log_fails_leaves_and_the_others_go_on() {
    each(|choice| {
        let mut group = three(choice);
        group.stop(2);
        group.revive_with(2, |parts| {
            let (inner, _) = open(choice).unwrap();
            let inner = std::mem::replace(&mut parts.backend, inner);
            parts.backend = Box::new(BadDisk {
                inner,
                log_writes_left: 20,
            });
        });
        group.until("it is open", |c| c.state(2) == GroupState::Online);
        let mut sent = 60;
        for _ in 0..200 {
            if group.members[2].end.is_some() {
                break;
            }
            group.members[0].server.commit(10);
            group.members[2].server.commit(10);
            sent += 1;
            group.until("the first has its verdict", |c| {
                c.server(0, |s| s.waiting.is_empty())
            });
        }
        let Some(LoopExit::Failed(why, _)) = group.members[2].end.clone() else {
            panic!("{:?}", group.members[2].end)
        };
        assert!(why.starts_with("could not write group log file"), "{why}");
        group.server(2, |s| {
            assert_eq!(
                (s.state, s.failed.as_ref()),
                (GroupState::Failed, Some(&why))
            );
            // Everyone got an answer; those under way an honest one.
            assert!(s.waiting.is_empty());
            assert!(
                s.outcomes
                    .iter()
                    .all(|o| matches!(o, Outcome::Pass { .. } | Outcome::Unknown))
            );
        });
        group.kill(2);
        group.until("the others have all that the first sent", |c| {
            let of_first = |i| {
                c.server(i, |s| {
                    s.data.iter().filter(|r| r.origin == MemberId(1)).count()
                })
            };
            (0..2).all(|i| of_first(i) == sent)
        });
    });
}
