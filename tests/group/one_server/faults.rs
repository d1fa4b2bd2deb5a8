//! Histories while members are killed, paused and cut off.

use super::{TABLE, code, number, three};
use local_group::network;
use local_group::server::wait_for;
use nix::sys::signal::Signal;
use postgres::{Client, Error};
use std::cell::Cell;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI64};
use support::{Stop, TIMEOUT, TestGroup, scale};

thread_local! {
    /// Whether the session of this thread was warned of old data.
    static WARNED: Cell<bool> = const { Cell::new(false) };
}

/// What clients were told.
#[derive(Default)]
struct History {
    /// Increments that were acknowledged, and those whose outcome is unknown.
    committed: AtomicI64,
    unknown: AtomicI64,
    /// The highest count and value of the sequence that anybody was given.
    count: AtomicI64,
    value: AtomicI64,
    /// Rounds of each member's clients that have ended well.
    rounds: [AtomicI64; 3],
}

fn ask(client: &mut Client, sql: &str) -> Result<i64, Error> {
    Ok(client.query_one(sql, &[])?.get(0))
}

impl History {
    fn round(&self, client: &mut Client) -> Result<(), Error> {
        let before = self.count.load(SeqCst);
        let seen = ask(client, "SELECT v FROM t WHERE id = 1")?;
        // A member that takes no writes serves what it has, and says so.
        assert!(
            seen >= before || WARNED.get(),
            "a stale read: {seen} after {before}"
        );
        let counted = ask(client, "UPDATE t SET v = v + 1 WHERE id = 1 RETURNING v");
        if !["00000", "40001", "25006"].contains(&code(&counted)) {
            self.unknown.fetch_add(1, SeqCst);
        }
        self.count.fetch_max(counted?, SeqCst);
        self.committed.fetch_add(1, SeqCst);

        let before = self.value.load(SeqCst);
        let value = ask(client, "SELECT nextval('s')")?;
        assert!(value > before, "the sequence gives {value} after {before}");
        self.value.fetch_max(value, SeqCst);

        client.batch_execute("SELECT pg_advisory_lock(1)")?;
        // Only the lock protects this from a lost update.
        let guarded = ask(client, "SELECT v FROM t WHERE id = 2")?;
        let sql = format!(
            "UPDATE t SET v = {guarded} + 1 WHERE id = 2; INSERT INTO guarded VALUES ({guarded})"
        );
        let written = client.batch_execute(&sql);
        assert_ne!(code(&written), "23505", "two holders have read {guarded}");
        written?;
        client.batch_execute("SELECT pg_advisory_unlock(1)")
    }

    fn work(&self, group: &TestGroup, member: usize, done: &AtomicBool) {
        let url = group.member(member).expect("member").url("app");
        let mut config: postgres::Config = url.parse().expect("a URL");
        config.notice_callback(|notice| {
            WARNED.set(WARNED.get() || notice.message().contains("old data"))
        });
        let connect = || match done.load(SeqCst) {
            true => Some(None),
            false => config.connect(postgres::NoTls).ok().map(Some),
        };
        while let Some(mut client) = wait_for(TIMEOUT, connect).expect("a session") {
            WARNED.set(false);
            while !done.load(SeqCst) && self.round(&mut client).is_ok() {
                self.rounds[member - 1].fetch_add(1, SeqCst);
            }
        }
    }

    /// Waits until the clients of these members have done some more rounds.
    fn go_on(&self, members: impl Iterator<Item = usize>) {
        for member in members {
            let rounds = &self.rounds[member - 1];
            let wanted = rounds.load(SeqCst) + 20;
            let went_on = wait_for(TIMEOUT, || (rounds.load(SeqCst) >= wanted).then_some(()));
            went_on.unwrap_or_else(|| panic!("member {member} does not go on"));
        }
    }
}

#[test]
fn a_lock_has_one_holder_no_increment_is_lost_and_no_read_is_stale() {
    let cuts = network::enter_own().unwrap_or_else(|e| panic!("{e}"));
    if !cuts {
        eprintln!("skipped: cuts, as only root can make a network namespace");
    }
    let more = "CREATE SEQUENCE s; CREATE TABLE guarded (v int8 PRIMARY KEY)";
    let group = three("lock-faults", &[TABLE, more].concat());
    let (history, done) = (History::default(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _stop = Stop(&done);
        let (group, history, done) = (&group, &history, &done);
        for session in 0..6 {
            scope.spawn(move || history.work(group, session % 3 + 1, done));
        }
        let kinds = if cuts { 3 } else { 2 };
        for n in 0..kinds * scale() as usize {
            history.go_on(1..=3);
            let victim = (n + n / kinds) % 3 + 1;
            let server = group.member(victim).expect("member");
            let others = || history.go_on((1..=3).filter(|member| *member != victim));
            let ended = match n % kinds {
                0 => server
                    .kill()
                    .map(|()| others())
                    .map(|()| group.start(victim)),
                1 => (server.signal_all(Signal::SIGSTOP).map(|()| others()))
                    .and_then(|()| server.signal_all(Signal::SIGCONT)),
                _ => (network::cut(group, server).map(|()| others()))
                    .and_then(|()| network::heal(server)),
            };
            ended.unwrap_or_else(|e| panic!("{e}"));
        }
        history.go_on(1..=3);
    });
    let count = number(&mut group.client(1), "SELECT v FROM t WHERE id = 1");
    let (committed, unknown) = (history.committed.into_inner(), history.unknown.into_inner());
    assert!(
        (committed..=committed + unknown).contains(&count),
        "{count} of {committed} and {unknown}"
    );
    group.allow_lost_locks();
    group.assert_identical();
}
