//! A group begins or ceases to lock across members while it runs.

use super::{TABLE, Waiting, code, everywhere, number, run, session};
use std::sync::atomic::{AtomicBool, Ordering};
use support::{Stop, group_with, options};

const INCREMENT: &str = "UPDATE t SET v = v + 1 WHERE id = 1";

fn switch(value: &str) -> String {
    format!("ALTER DATABASE app SET replication_locks = '{value}'")
}

#[test]
fn one_statement_switches_a_running_group_for_good() {
    let mut options = options(3);
    options.configuration += "replication_locks = local\n";
    let group = group_with("switch", options, TABLE);
    let shown = |member| {
        let sql = "SELECT current_setting('replication_locks') || ' ' || current_setting('replication_consistency')";
        group
            .client(member)
            .query_one(sql, &[])
            .expect(sql)
            .get::<_, String>(0)
    };
    assert_eq!(shown(2), "local eventual");
    let mut client = group.client(2);
    assert_eq!(code(&client.batch_execute(&switch("both"))), "22023");
    assert_eq!(
        code(&client.batch_execute(&format!("SELECT; {}", switch("group")))),
        "25001"
    );

    let done = AtomicBool::new(false);
    let counts = everywhere(&group, 2, |session, client| {
        if session == 0 {
            let _stop = Stop(&done);
            for value in ["group", "local", "Group", "local", "group"] {
                run(client, &switch(value));
                (0..20).for_each(|_| drop(client.batch_execute("UPDATE t SET v = v WHERE id = 1")));
            }
        }
        let mut count = 0;
        while !done.load(Ordering::Relaxed) {
            let outcome = client.batch_execute(INCREMENT);
            assert!(["00000", "40001"].contains(&code(&outcome)), "{outcome:?}");
            count += i64::from(outcome.is_ok());
        }
        count
    });
    assert_eq!(
        number(&mut client, "SELECT sum(v) FROM t"),
        counts.iter().sum::<i64>()
    );

    group
        .servers
        .iter()
        .try_for_each(|s| s.kill())
        .expect("kill");
    (1..=3).for_each(|member| group.start_quietly(member));
    (1..=3).for_each(|member| group.await_online(member));
    assert_eq!(shown(3), "group fresh");
    let mut holder = session(&group, 3, &format!("BEGIN; {INCREMENT}"));
    let waiting = Waiting::begin(&group, group.client(1), INCREMENT);
    run(&mut holder, "COMMIT");
    waiting.ends_with("00000");
    group.assert_identical();
}

#[test]
fn a_member_that_joins_meets_the_locks_that_are_held() {
    let mut group = super::three("join-locks", &[TABLE, "CREATE TABLE other ()"].concat());
    let mut holder = session(
        &group,
        2,
        &format!("SELECT pg_advisory_lock(1); BEGIN; LOCK other IN SHARE MODE; {INCREMENT}"),
    );
    group.join(&mut |_| {}).unwrap_or_else(|e| panic!("{e}"));
    let waiting = [
        INCREMENT,
        "INSERT INTO other DEFAULT VALUES",
        "SELECT pg_advisory_xact_lock(1)",
    ]
    .map(|sql| Waiting::begin(&group, group.client(4), sql));
    run(&mut holder, "COMMIT; SELECT pg_advisory_unlock(1)");
    assert_eq!(waiting.map(|w| w.end().1), ["00000"; 3]);
    assert_eq!(number(&mut holder, "SELECT sum(v) FROM t"), 2);
}
