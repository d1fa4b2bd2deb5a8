//! Release 0.6.0 gives a negative numeric another key than this one. Their transactions must meet
//! all the same, until the last one of 0.6.0 has ended.

use crate::upgrade::{new_programs, old_programs};
use crate::{RELEASE_0_6_0, creates_later_views, finishes_what_was_open, open};
use local_group::server::StopMode;
use postgres::Client;
use support::TestGroup;

const TABLE: &str = "CREATE TABLE n (id numeric PRIMARY KEY, v int4, u numeric UNIQUE DEFERRABLE);
    INSERT INTO n (id) SELECT generate_series(-5, 5)";

/// Pairs of statements of which one server lets the second wait for the first.
const RIVALS: [[&str; 2]; 4] = [
    [
        "UPDATE n SET v = 1 WHERE id = -1",
        "DELETE FROM n WHERE id = -1",
    ],
    [
        "SELECT FROM n WHERE id = -2 FOR SHARE",
        "UPDATE n SET v = 2 WHERE id = -2",
    ],
    ["INSERT INTO n VALUES (-7)", "INSERT INTO n VALUES (-7)"],
    [
        "INSERT INTO n VALUES (8, 0, -8)",
        "INSERT INTO n VALUES (9, 0, -8)",
    ],
];

fn outcome(client: &mut Client, sql: &str) -> String {
    let error = client.batch_execute(sql).err();
    let code = error.map(|e| {
        e.code()
            .unwrap_or_else(|| panic!("{e:?}"))
            .code()
            .to_owned()
    });
    code.unwrap_or_default()
}

fn begin(group: &TestGroup, member: usize, sql: &str) -> Client {
    let mut client = group.client(member);
    (client.batch_execute(&format!("BEGIN; {sql}"))).expect(sql);
    client
}

fn begin_all(group: &TestGroup, member: usize) -> Client {
    begin(group, member, &RIVALS.map(|[first, _]| first).join("; "))
}

fn waits(group: &TestGroup, member: usize, sql: &str) -> bool {
    let tries = format!("BEGIN; SET LOCAL lock_timeout = '300ms'; {sql}; ROLLBACK");
    outcome(&mut group.client(member), &tries) == "55P03"
}

fn assert_rivals_wait(group: &TestGroup, member: usize) {
    for [_, second] in RIVALS {
        assert!(waits(group, member, second), "member {member}: {second}");
    }
}

/// Each reads the row that the other writes.
fn assert_no_write_skew(group: &TestGroup, members: [usize; 2]) {
    let skew = |member, read, written| {
        let sql = format!(
            "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; SET LOCAL enable_seqscan = off;
            SELECT v FROM n WHERE id = {read}; UPDATE n SET v = 3 WHERE id = {written}"
        );
        begin(group, member, &sql)
    };
    let clients = [skew(members[0], -3, -4), skew(members[1], -4, -3)];
    assert_eq!(
        clients.map(|mut c| outcome(&mut c, "COMMIT")),
        ["", "40001"]
    );
}

fn upgrade(group: &mut TestGroup, at: usize, programs: &std::path::Path) {
    group.servers[at].stop(StopMode::Fast).expect("stop");
    group.servers[at].bin = programs.into();
    group.start(at + 1);
}

#[test]
#[ignore = "scripts/build-release makes the programs that it needs"]
fn a_group_of_0_6_0_gets_exact_keys_while_its_transactions_still_meet() {
    let mut group = open(&RELEASE_0_6_0, &old_programs());
    let new = new_programs(&group);
    finishes_what_was_open(&group);
    group.execute(1, TABLE);
    upgrade(&mut group, 0, &new);
    for [first, second] in [[1, 2], [2, 1]] {
        let mut holder = begin_all(&group, first);
        assert_rivals_wait(&group, second);
        assert_eq!(outcome(&mut holder, "ROLLBACK"), "");
        assert_no_write_skew(&group, [first, second]);
    }

    begin(
        &group,
        3,
        "SELECT FROM n WHERE id = -5 FOR UPDATE; PREPARE TRANSACTION 'old'",
    );
    upgrade(&mut group, 1, &new);
    upgrade(&mut group, 2, &new);
    creates_later_views(&group);
    // Only the key shows this lock, also to a member that has restarted at the new level.
    upgrade(&mut group, 0, &new);
    assert!(waits(&group, 1, "DELETE FROM n WHERE id = -5"));

    let mut earlier = begin_all(&group, 2);
    group.execute(3, "COMMIT PREPARED 'old'");
    let _later = begin(&group, 3, "DELETE FROM n WHERE id = -5");
    assert!(!waits(&group, 1, "DELETE FROM n WHERE id = 5"));
    assert_rivals_wait(&group, 1);
    assert_eq!(outcome(&mut earlier, "COMMIT"), "");
    assert_no_write_skew(&group, [1, 2]);
    group.assert_identical();
}
