//! Who waits for whom, and how to end that from any member.

use super::{TABLE, Waiting, code, number, run, session, three};
use postgres::NoTls;
use std::net::TcpStream;

const UPDATE: &str = "UPDATE t SET v = 1 WHERE id = 1";

#[test]
fn a_third_member_shows_a_wait_and_ends_either_side() {
    let group = three("signals", &[TABLE, "CREATE ROLE plain"].concat());
    let mut holder = session(&group, 1, &format!("BEGIN; {UPDATE}"));
    let pid = number(&mut holder, "SELECT pg_backend_pid()");
    let mut third = group.client(3);
    let of_wait = |what: &str| format!("SELECT {what} FROM pg_stat_replication_lock_waits");

    let waiting = Waiting::begin(&group, group.client(2), UPDATE);
    let row = "concat_ws(' ', member_id, locktype, relation::regclass, mode, blocking_member_id, blocking_pid,
        pg_blocking_pids(group_pid) = ARRAY[blocking_group_pid])";
    let shown: String = third
        .query_one(&of_wait(row), &[])
        .expect("one wait")
        .get(0);
    assert_eq!(shown, format!("2 row t No Key Update 1 {pid} t"));
    run(&mut third, "SET ROLE plain");
    let denied = third.batch_execute(&of_wait("pg_terminate_backend(blocking_group_pid)"));
    assert_eq!(code(&denied), "42501");
    run(&mut third, "RESET ROLE");
    assert_eq!(
        number(&mut third, &of_wait("pg_cancel_backend(group_pid)::int4")),
        1
    );
    let second = waiting.ends_with("57014");

    let waiting = Waiting::begin(&group, second, UPDATE);
    assert_eq!(
        number(
            &mut third,
            &of_wait("pg_terminate_backend(blocking_group_pid)::int4")
        ),
        1
    );
    waiting.ends_with("00000");
    assert!(["57P01", "lost"].contains(&code(&holder.batch_execute("COMMIT"))));
}

#[test]
fn a_session_that_has_run_nothing_is_ended_by_its_pid_from_another_member() {
    let group = three("signals-unused", "");
    let url = group.servers[0].url(&group.database) + " application_name=unused";
    let mut unused = postgres::Client::connect(&url, NoTls).expect("a session");
    let sql = "SELECT pid FROM pg_stat_activity WHERE application_name = 'unused'";
    let pid = number(&mut group.client(1), sql);
    let end = format!("SELECT pg_terminate_backend({pid})::int4");
    assert_eq!(number(&mut group.client(2), &end), 1);
    assert!(["57P01", "lost"].contains(&code(&unused.batch_execute("SELECT"))));
}

#[test]
fn a_cancel_request_reaches_its_query_through_any_member() {
    support::share_group();
    let group = three("cancel", TABLE);
    let _holder = session(&group, 1, &format!("BEGIN; {UPDATE}"));
    let port = |n: usize| group.member(n).expect("member").port;
    // The library sends the request to the address of the session. This is a balancer.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!(
        "host=127.0.0.1 port={} user=postgres dbname=app",
        listener.local_addr().expect("its address").port()
    );
    let ports = [port(2), port(3), port(1)];
    std::thread::spawn(move || {
        for (port, client) in ports.into_iter().zip(listener.incoming().flatten()) {
            let server = TcpStream::connect(("127.0.0.1", port)).expect("a member");
            for pair in [[&client, &server], [&server, &client]] {
                let [mut from, mut to] = pair.map(|s| s.try_clone().expect("a descriptor"));
                std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            }
        }
    });
    let mut client = postgres::Client::connect(&url, NoTls).expect("a session");
    let token = client.cancel_token();
    for _ in 0..2 {
        let waiting = Waiting::begin(&group, client, UPDATE);
        token.cancel_query(NoTls).expect("a request");
        client = waiting.ends_with("57014");
    }
}
