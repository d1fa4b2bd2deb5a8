//! With the defaults of a new group, sessions of different members behave as those of one server.

mod activity;
mod advisory;
mod answers;
mod bystanders;
mod catalogs;
mod commit_times;
mod contexts;
mod ctids;
mod databases;
mod drains;
mod endings;
mod equal_databases;
mod failover_consumers;
mod failover_slots;
mod faults;
mod foreign;
mod functions;
mod group_xids;
mod guesses;
mod hidden_guesses;
mod invalidations;
mod late_writers;
mod launchers;
mod loans;
mod logins;
mod maintenance;
mod net;
mod old_snapshots;
mod one_holder;
mod open_writers;
mod optimists;
mod pace;
mod pids;
mod pins;
mod reads;
mod refusals;
mod rights;
mod role_names;
mod rows;
mod sequences;
mod serializable;
mod sick;
mod signals;
mod snapshots;
mod streams;
mod tables;
mod templates;
mod tools;
mod trips;
mod two_phase;
mod two_phase_slots;
mod unique_values;
mod waited_locks;
mod whole_server;
mod without_begin;

use local_group::server::wait_for;
use postgres::{Client, Error, SimpleQueryMessage};
use std::thread::JoinHandle;
use support::{TIMEOUT, TestGroup, group_with, options};

const TABLE: &str = "CREATE TABLE t (id int4 PRIMARY KEY, v int8 NOT NULL DEFAULT 0);
    INSERT INTO t SELECT generate_series(1, 10);";

fn three(name: &str, init: &str) -> TestGroup {
    group_with(name, options(3), init)
}

/// A group that replicates the whole server, with more lines for postgresql.conf.
fn whole(name: &str, members: usize, configuration: &str, init: &str) -> TestGroup {
    let mut options = options(members);
    options.configuration += configuration;
    let mut group = group_with(name, options, init);
    group.unused = &[];
    group
}

/// A session of a member in some database.
fn connect(group: &TestGroup, number: usize, database: &str) -> Client {
    let server = group.member(number).expect("member");
    server.connect(database).unwrap_or_else(|e| panic!("{e}"))
}

/// A group with the defaults, and a session on each member in the new database `shop`.
fn shop(name: &str, configuration: &str, init: &str) -> (TestGroup, [Client; 3]) {
    let group = whole(name, 3, configuration, "CREATE EXTENSION injection_points");
    group.execute(1, "CREATE DATABASE shop");
    run(&mut connect(&group, 1, "shop"), init);
    let clients = [1, 2, 3].map(|number| connect(&group, number, "shop"));
    (group, clients)
}

/// Connects to `shop`. `more` is added to the connection string.
fn log_in(group: &TestGroup, number: usize, more: &str) -> Result<Client, Error> {
    let url = group.member(number).expect("member").url("shop");
    Client::connect(&format!("{url} {more}"), postgres::NoTls)
}

/// The only value of a query, as text.
fn text(client: &mut Client, sql: &str) -> String {
    let row = client.query_one(&format!("SELECT coalesce(({sql})::text, '')"), &[]);
    row.unwrap_or_else(|e| panic!("{sql}: {e:?}")).get(0)
}

/// Waits until a query counts anything.
fn await_any(client: &mut Client, sql: &str) {
    wait_for(TIMEOUT, || (number(client, sql) > 0).then_some(())).expect(sql);
}

/// A session that sees its member as it is.
fn watcher(group: &TestGroup, number: usize) -> Client {
    let options =
        "dbname=app options='-c replication_consistency=eventual -c replication_activity=member'";
    log_in(group, number, options).expect("a superuser")
}

/// Lets the process go on that [`stop_at`] has stopped.
fn go_on(group: &TestGroup, number: usize, point: &str) {
    let sql =
        format!("SELECT injection_points_detach('{point}'), injection_points_wakeup('{point}')");
    run(&mut watcher(group, number), &sql);
}

fn fails(client: &mut Client, sql: &str, wanted: &str) {
    let outcome = client.batch_execute(sql);
    assert_eq!(code(&outcome), wanted, "{sql}: {outcome:?}");
}

/// Stops the next process of a member that comes to a point, and returns when `cause` has made one.
fn stop_at(group: &TestGroup, number: usize, point: &str, cause: impl FnOnce()) {
    let mut client = session(
        group,
        number,
        &format!("SELECT injection_points_attach('{point}', 'wait')"),
    );
    cause();
    let waits =
        format!("SELECT count(*) FROM pg_stat_get_activity(NULL) WHERE wait_event = '{point}'");
    run(
        &mut client,
        "SET replication_consistency = eventual; SET replication_activity = member",
    );
    wait_for(TIMEOUT, || {
        (self::number(&mut client, &waits) > 0).then_some(())
    })
    .expect("a process comes");
}

fn crash(group: &TestGroup, number: usize) {
    group.member(number).expect("member").kill().expect("kill");
}

fn run(client: &mut Client, sql: &str) {
    (client.batch_execute(sql)).unwrap_or_else(|e| panic!("{sql}: {e:?}"));
}

fn prepare(client: &mut Client, name: &str, sql: &str) {
    run(
        client,
        &format!("BEGIN; {sql}; PREPARE TRANSACTION '{name}'"),
    );
}

/// A session on a member that has run `sql`.
fn session(group: &TestGroup, number: usize, sql: &str) -> Client {
    let mut client = group.client(number);
    run(&mut client, sql);
    client
}

/// The only value of a query, as a number.
fn number(client: &mut Client, sql: &str) -> i64 {
    let row = client.query_one(&format!("SELECT ({sql})::int8"), &[]);
    row.unwrap_or_else(|e| panic!("{sql}: {e:?}")).get(0)
}

/// The SQLSTATE of an outcome; that of success is 00000.
fn code<T>(outcome: &Result<T, Error>) -> &str {
    match outcome {
        Ok(_) => "00000",
        Err(error) => error.code().map_or("lost", |code| code.code()),
    }
}

/// A statement that waits for a lock.
struct Waiting(JoinHandle<(Client, Result<(), Error>)>);

impl Waiting {
    /// Returns when the group shows that `sql` waits.
    fn begin(group: &TestGroup, client: Client, sql: &str) -> Waiting {
        let first = group.running().next().expect("a member").number;
        Waiting::shown_by(
            group.client(first),
            "pg_stat_replication_lock_waits",
            client,
            sql,
        )
    }

    /// Returns when `sql` waits in the lock manager of its member.
    fn begin_locally(group: &TestGroup, member: usize, client: Client, sql: &str) -> Waiting {
        let waits = "(SELECT pid FROM pg_locks WHERE NOT granted) waits";
        Waiting::shown_by(group.client(member), waits, client, sql)
    }

    fn shown_by(mut watcher: Client, waits: &str, mut client: Client, sql: &str) -> Waiting {
        let pid = number(&mut client, "SELECT pg_backend_pid()");
        let text = sql.to_owned();
        let thread = std::thread::spawn(move || {
            let outcome = client.batch_execute(&text);
            (client, outcome)
        });
        let waits = format!("SELECT count(*) FROM {waits} WHERE pid = {pid}");
        wait_for(TIMEOUT, || {
            assert!(!thread.is_finished(), "{sql} does not wait");
            (number(&mut watcher, &waits) > 0).then_some(())
        })
        .unwrap_or_else(|| panic!("{sql} is not shown to wait"));
        Waiting(thread)
    }

    /// Waits for its end. Returns the session and the SQLSTATE.
    fn end(self) -> (Client, String) {
        let (client, outcome) = self.0.join().expect("a session");
        (client, code(&outcome).to_owned())
    }

    fn ends_with(self, wanted: &str) -> Client {
        let (client, code) = self.end();
        assert_eq!(code, wanted);
        client
    }
}

/// Runs a query, and calls `meanwhile` when that has been waiting for longer than a round trip
/// takes, or has ended. Returns its only value, or its SQLSTATE.
fn outcome_beside(group: &TestGroup, member: usize, sql: &str, meanwhile: impl FnOnce()) -> String {
    let mut client = group.client(member);
    let waits = format!(
        "SELECT count(*) FROM pg_stat_activity WHERE pid = {} AND state = 'active'
         AND wait_event IS NOT NULL AND now() - query_start > '100 ms'",
        number(&mut client, "SELECT pg_backend_pid()")
    );
    let mut watcher = watcher(group, member);
    std::thread::scope(|scope| {
        let query = scope.spawn(|| client.simple_query(sql));
        let is_due = || (query.is_finished() || number(&mut watcher, &waits) > 0).then_some(());
        wait_for(TIMEOUT, is_due).expect(sql);
        meanwhile();
        outcome(&query.join().expect("a session"))
    })
}

/// The first value of the last row, or the SQLSTATE of an error.
fn outcome(result: &Result<Vec<SimpleQueryMessage>, postgres::Error>) -> String {
    let value = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    };
    match result {
        Ok(messages) => messages.iter().rev().find_map(value).unwrap_or_default(),
        Err(_) => code(result).to_owned(),
    }
}

/// Runs `work` in so many sessions on each member at once. It gets the number of its session.
fn everywhere<T: Send>(
    group: &TestGroup,
    each: usize,
    work: impl Fn(usize, &mut Client) -> T + Sync,
) -> Vec<T> {
    let clients: Vec<Client> = (0..3 * each).map(|n| group.client(n % 3 + 1)).collect();
    std::thread::scope(|scope| {
        let work = &work;
        let spawn = |(n, mut client)| scope.spawn(move || work(n, &mut client));
        let threads: Vec<_> = clients.into_iter().enumerate().map(spawn).collect();
        let results = threads.into_iter().map(|t| t.join().expect("a session"));
        results.collect()
    })
}

/// The only value of a query on each member.
fn on_each(group: &TestGroup, sql: &str) -> [String; 3] {
    [1, 2, 3].map(|number| text(&mut group.client(number), sql))
}

/// Fails unless all members take a commit, and show it.
fn assert_bystanders_go_on(group: &TestGroup) {
    for member in [1, 2, 3, 1] {
        session(group, member, "SET statement_timeout = '25s'")
            .batch_execute("NOTIFY bystanders")
            .expect("a bystander");
    }
}
