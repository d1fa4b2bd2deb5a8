//! A member that can't take part says so, and comes back by itself when the cause is gone.

use local_group::server::StopMode;
use std::net::TcpListener;
use support::{Incident, TIMEOUT, await_state, group, incidents};

const TABLE: &str = "CREATE TABLE t (id int4 PRIMARY KEY)";

#[test]
fn a_member_that_has_failed_tries_again() {
    let group = group("rejoining", 3, TABLE);
    let third = group.member(3).expect("member");
    third.stop(StopMode::Fast).expect("stop");
    group.execute(1, "INSERT INTO t VALUES (1)");
    let taken = TcpListener::bind(group.group_address(third)).expect("its address is free");
    third.start(TIMEOUT).expect("start");
    let failure = await_state(third, "failed").failure.expect("a reason");
    assert!(failure.contains("in use"), "{failure}");
    drop(taken);
    await_state(third, "online");
    group.assert_identical();
}

#[test]
fn a_copy_says_that_nobody_takes_it_in_and_goes_on_asking() {
    let mut group = group("asking", 1, TABLE);
    let copy = group.prepare_join(&mut |_| {}).expect("a base backup");
    copy.configure("replication_join_timeout = 1s\n")
        .expect("configure");
    let first = group.member(1).expect("member");
    first.stop(StopMode::Fast).expect("stop");
    copy.start(TIMEOUT).expect("start");
    let failure = await_state(&copy, "failed").failure.expect("a reason");
    assert!(
        failure.starts_with("no member has taken this server in: "),
        "{failure}"
    );
    first.start(TIMEOUT).expect("start");
    await_state(&copy, "online");
    group.assert_identical();
}

#[test]
fn a_copy_that_nobody_reaches_says_so_and_joins_with_another_address() {
    let mut group = group("undialled", 1, TABLE);
    let copy = group.prepare_join(&mut |_| {}).expect("a base backup");
    let port = group.port + 7;
    let advertise = format!("advertise=127.0.0.9:{port};");
    group.edit_gcs(&copy, "listen=", &format!("{advertise}listen="));
    copy.configure("replication_join_timeout = 1s\n")
        .expect("configure");
    copy.start(TIMEOUT).expect("start");
    let failure = await_state(&copy, "failed").failure.expect("a reason");
    assert!(
        failure.starts_with(&format!(
            "no member has reached this server at 127.0.0.9:{port}"
        )),
        "{failure}"
    );
    copy.stop(StopMode::Fast).expect("stop");
    incidents::declare(&copy, &[Incident::Resync]);
    group.edit_gcs(&copy, &advertise, "");
    copy.start(TIMEOUT).expect("start");
    assert_eq!(await_state(&copy, "online").members, 2);
    group.assert_identical();
}
