//! Fresh reads.

use super::{TABLE, Waiting, number, run, session, three, watcher};
use local_group::server::wait_for;
use nix::sys::signal::Signal;
use postgres::fallible_iterator::FallibleIterator;
use postgres::{Config, NoTls};
use std::sync::mpsc;
use support::TIMEOUT;

#[test]
fn a_statement_sees_what_was_acknowledged_on_another_member() {
    support::share_group();
    let group = three("fresh", TABLE);
    let mut clients = [1, 2, 3].map(|n| group.client(n));
    for n in 0..300 {
        run(&mut clients[n % 3], &format!("UPDATE t SET v = {n}"));
        let seen = number(
            &mut clients[(n + 1 + n / 3 % 2) % 3],
            "SELECT min(v) FROM t",
        );
        assert_eq!(seen, n as i64);
    }
    for n in 0..30 {
        run(
            &mut clients[n % 3],
            &format!("CREATE TABLE t{n} AS SELECT {n} v"),
        );
        assert_eq!(
            number(&mut clients[(n + 1) % 3], &format!("TABLE t{n}")),
            n as i64
        );
    }
    // The client of a listener may look on any member.
    let mut listener = session(&group, 2, "LISTEN news");
    std::thread::scope(|scope| {
        let [writer, _, reader] = &mut clients;
        scope.spawn(|| {
            (1000..1050)
                .for_each(|n| run(writer, &format!("UPDATE t SET v = {n}; NOTIFY news, '{n}'")))
        });
        for _ in 0..50 {
            let news = listener.notifications().timeout_iter(TIMEOUT).next();
            let told: i64 = news
                .expect("a session")
                .expect("news")
                .payload()
                .parse()
                .expect("a number");
            assert!(number(reader, "SELECT min(v) FROM t") >= told);
        }
    });
}

#[test]
fn a_member_that_stood_still_holds_up_nobody_and_shows_nothing_old() {
    let group = three("fresh-pause", TABLE);
    let server = group.member(3).expect("member");
    let mut reader = session(&group, 3, "TABLE t");
    let mut holder = session(&group, 3, "BEGIN; UPDATE t SET v = -1 WHERE id = 1");
    let waiting = Waiting::begin(&group, group.client(2), "UPDATE t SET v = 1 WHERE id = 1");
    server.signal_all(Signal::SIGSTOP).expect("stop");
    group.execute(1, "UPDATE t SET v = 1 WHERE id = 2");
    waiting.ends_with("00000");
    server.signal_all(Signal::SIGCONT).expect("go on");
    assert_eq!(number(&mut reader, "SELECT sum(v) FROM t"), 2);
    assert_eq!(super::code(&holder.batch_execute("COMMIT")), "40001");
    group.allow_lost_locks();
    group.assert_identical();
}

#[test]
fn a_cancel_does_not_end_the_wait_of_a_commit_for_a_silent_member() {
    let group = three("fresh-cancel", TABLE);
    let (tell, notices) = mpsc::channel();
    let url = group.member(1).expect("member").url("app");
    let mut config: Config = url.parse().expect("a URL");
    config.notice_callback(move |notice| drop(tell.send(notice.message().to_owned())));
    let mut writer = config.connect(NoTls).expect("a session");
    let cancel = "SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity
         WHERE query = 'COMMIT' AND wait_event = 'ReplicationConsistency'";
    let (mut watcher, mut reader) = (watcher(&group, 1), session(&group, 3, "TABLE t"));
    run(&mut writer, "BEGIN; UPDATE t SET v = 1");
    let silent = group.member(3).expect("member");
    silent.signal_all(Signal::SIGSTOP).expect("stop");
    std::thread::scope(|scope| {
        scope.spawn(|| run(&mut writer, "COMMIT"));
        let is_cancelled = || (number(&mut watcher, cancel) > 0).then_some(());
        wait_for(TIMEOUT, is_cancelled).expect("the COMMIT waits");
    });
    silent.signal_all(Signal::SIGCONT).expect("go on");
    assert_eq!(number(&mut reader, "SELECT min(v) FROM t"), 1);
    assert_eq!(Vec::from_iter(notices.try_iter()), [""; 0]);
    assert_eq!(number(&mut writer, "SELECT min(v) FROM t"), 1);
    group.allow_lost_locks();
    group.assert_identical();
}
