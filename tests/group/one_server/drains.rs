//! The clients of a member that is about to stop go elsewhere, and no transaction is cut.

use super::{await_any, code, fails, log_in, number, run, session, text, watcher, whole};
use crate::health::Health;
use crate::pgr_command::pgr;
use local_group::server::{StopMode, wait_for};
use nix::sys::signal::{Signal, kill};
use postgres::{Client, NoTls, SimpleQueryMessage};
use support::{TIMEOUT, TestGroup};

const ITEMS: &str = "CREATE TABLE items (id int4 PRIMARY KEY); CREATE ROLE plain LOGIN";

fn drain(group: &TestGroup, member: usize) {
    let url = group.servers[member - 1].url("postgres");
    let (is_drained, said) = pgr(group, &["drain", "--grace=0", &url], &[]);
    assert!(is_drained, "{said}");
}

/// The members that libpq and tokio-postgres choose from a list of all.
fn chosen(group: &TestGroup) -> [String; 2] {
    let ports = Vec::from_iter(group.servers.iter().map(|server| server.port.to_string()));
    let all = format!(
        "host=127.0.0.1,127.0.0.1,127.0.0.1 port={} user=postgres dbname=app target_session_attrs=read-write",
        ports.join(",")
    );
    let sql = "SELECT member_id FROM pg_stat_replication_group";
    let by_libpq = group.servers[0].run("asking", "psql", &["-XAt", &all, "-c", sql]);
    let mut client = Client::connect(&all, NoTls).expect("a member");
    [
        by_libpq.expect("psql").trim().into(),
        text(&mut client, sql),
    ]
}

fn shown(client: &mut Client) -> String {
    let answer = client
        .simple_query("SHOW transaction_read_only")
        .expect("SHOW");
    let value = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(String::from),
        _ => None,
    };
    answer.iter().find_map(value).expect("a row")
}

#[test]
fn new_clients_pass_a_drained_member_by_and_it_refuses_none() {
    let group = whole("drain-hosts", 3, "", ITEMS);
    // It runs before the server has reported anything to the client.
    group.execute(
        1,
        "CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
         CREATE EVENT TRIGGER note ON login EXECUTE FUNCTION note()",
    );
    let mut early = group.client(1);
    assert_eq!(chosen(&group), ["1"; 2]);
    drain(&group, 1);
    assert_eq!(chosen(&group), ["2"; 2]);
    let mut late = group.client(1);
    assert_eq!([shown(&mut early), shown(&mut late)], ["off", "on"]);
    // Npgsql asks in this way.
    let batch = "SELECT pg_is_in_recovery(); SHOW default_transaction_read_only";
    let answers = late.simple_query(batch).expect(batch);
    let says_on = |m: &_| matches!(m, SimpleQueryMessage::Row(row) if row.get(0) == Some("on"));
    assert!(answers.iter().any(says_on));
    // A pooler would tell its clients that for good.
    let reported = |member| {
        let mut parameters = crate::wire::Session::connect(&group, member).parameters;
        parameters.remove("default_transaction_read_only")
    };
    assert_eq!([reported(1), reported(2)], [None, Some("off".into())]);
    run(&mut late, "INSERT INTO items VALUES (1)");
    assert_eq!(
        text(&mut late, "current_setting('transaction_read_only')"),
        "off"
    );

    for server in &group.servers[1..] {
        server.stop(StopMode::Fast).expect("stop");
    }
    let is_only_choice = || (shown(&mut late) == "off").then_some(());
    wait_for(TIMEOUT, is_only_choice).expect("no other member is in service");
    group.start(2);
    run(&mut early, "INSERT INTO items VALUES (2)");
}

#[test]
fn sessions_end_between_their_transactions() {
    let group = whole("drain-sessions", 3, "", ITEMS);
    let mut plain = log_in(&group, 2, "dbname=app user=plain").expect("a role");
    fails(&mut plain, "SELECT pg_replication_end_sessions()", "42501");
    let mut open = session(&group, 2, "BEGIN; INSERT INTO items VALUES (1)");
    let (mut failed, mut elsewhere) = (session(&group, 2, "BEGIN"), group.client(3));
    fails(&mut failed, "SELECT 1 / 0", "22012");

    let mut ender = watcher(&group, 2);
    run(&mut ender, "SELECT pg_replication_end_sessions()");
    await_any(
        &mut ender,
        "SELECT (count(*) = 0)::int FROM pg_stat_activity WHERE usename = 'plain'",
    );
    assert!(plain.batch_execute("SELECT").is_err());
    run(&mut open, "INSERT INTO items VALUES (2)");
    run(&mut open, "COMMIT");
    run(&mut failed, "ROLLBACK");
    for client in [&mut open, &mut failed] {
        assert_ne!(
            code(&client.batch_execute("INSERT INTO items VALUES (3)")),
            "00000"
        );
    }
    assert_eq!(number(&mut elsewhere, "SELECT count(*) FROM items"), 2);
    let server = &group.servers[1];
    let late = server.run(
        "asking",
        "psql",
        &["-X", &server.url("app"), "-c", "SELECT"],
    );
    assert!(late.is_err() && server.log_tail(20).contains("this member is about to stop"));

    drop(ender);
    let serves = || server.connect("app").ok()?.batch_execute("SELECT").ok();
    wait_for(TIMEOUT, serves).expect("that ends with the session that has asked for it");
}

#[test]
fn a_stop_waits_for_pools_and_then_for_transactions() {
    let group = whole("drain-stop", 3, "replication_pool_timeout = 1h\n", ITEMS);
    let mut pooled = group.client(2);
    drain(&group, 2);
    let mut elsewhere = group.client(1);
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgr' AND query ~ 'backend_start'";
    std::thread::scope(|scope| {
        let stop = scope.spawn(|| pgr(&group, &["stop", "-D", ".", "2"], &[]));
        await_any(&mut watcher(&group, 2), waits);
        run(&mut pooled, "INSERT INTO items VALUES (1)");
        run(&mut pooled, "INSERT INTO items VALUES (2)");
        drop(pooled);
        assert_eq!(stop.join().expect("pgr"), (true, String::new()));
    });

    // Without a drain, the deadline is short.
    let mut idle = session(&group, 3, "BEGIN; INSERT INTO items VALUES (3)");
    group.start_quietly(2);
    let (has_stopped, said) = pgr(&group, &["stop", "-D", ".", "3"], &[]);
    assert!(
        has_stopped && said.contains("1 transactions are still open"),
        "{said}"
    );
    assert!(idle.batch_execute("COMMIT").is_err());
    assert_eq!(number(&mut elsewhere, "SELECT count(*) FROM items"), 2);
}

#[test]
fn a_health_check_neither_hides_a_smart_shutdown_nor_holds_it_up() {
    let group = whole("drain-smart", 3, "", ITEMS);
    let (health, server) = (Health::of(&group, 3), &group.servers[2]);
    let last = group.client(3);
    assert_eq!(health.get("/writable").0, 200);
    kill(server.pid().expect("a postmaster"), Signal::SIGTERM).expect("a signal");
    let fails = || (health.get("/writable").0 == 503).then_some(());
    wait_for(TIMEOUT, fails).expect("no new client gets in");
    drop(last);
    wait_for(TIMEOUT, || server.pid().is_none().then_some(())).expect("it ends");
}
