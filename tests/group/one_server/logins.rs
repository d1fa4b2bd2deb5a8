//! A login sees what was acknowledged, on a member that has not applied it yet.

use super::{TABLE, await_any, code, go_on, log_in, run, shop, stop_at, text, watcher};

const APPLY: &str = "replication-apply";
const WAITS: &str = "SELECT count(*) FROM pg_stat_activity WHERE state = 'starting' AND wait_event = 'ReplicationConsistency'";

#[test]
fn it_waits_for_what_it_reads() {
    let refuse = "CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS
        $$BEGIN IF session_user = 'clerk' THEN RAISE 'no'; END IF; END$$";
    let (group, [mut first, ..]) = shop("login-waits", "", refuse);
    let mut watcher = watcher(&group, 2);
    // The option is for administrators only.
    let clerk = "user=clerk options='-c replication_consistency=eventual'";
    for (sql, wanted) in [
        ("CREATE ROLE clerk LOGIN", "4MB"),
        ("ALTER ROLE clerk SET work_mem = '5MB'", "5MB"),
        ("REVOKE CONNECT ON DATABASE shop FROM PUBLIC", "42501"),
        ("GRANT CONNECT ON DATABASE shop TO clerk", "5MB"),
        (
            "CREATE EVENT TRIGGER refuse ON login EXECUTE FUNCTION refuse()",
            "P0001",
        ),
        ("ALTER EVENT TRIGGER refuse DISABLE", "5MB"),
        ("ALTER ROLE clerk NOLOGIN", "28000"),
    ] {
        stop_at(&group, 2, APPLY, || run(&mut first, sql));
        let outcome = std::thread::scope(|scope| {
            let login = scope.spawn(|| log_in(&group, 2, clerk));
            await_any(&mut watcher, WAITS);
            assert_eq!(group.state(2).state, "online");
            go_on(&group, 2, APPLY);
            login.join().expect("a login")
        });
        let found = match outcome {
            Ok(mut client) => text(&mut client, "current_setting('work_mem')"),
            failed => code(&failed).to_owned(),
        };
        assert_eq!(found, wanted, "{sql}");
    }
    group.assert_identical();
}

#[test]
fn it_waits_for_no_other_work_and_not_for_ever() {
    let init = format!("{TABLE} CREATE ROLE clerk LOGIN");
    let (group, [mut first, ..]) = shop("login-lag", "authentication_timeout = 4s\n", &init);
    stop_at(&group, 2, APPLY, || {
        run(&mut first, "UPDATE t SET v = 1; GRANT SELECT ON t TO clerk")
    });
    assert_eq!(code(&log_in(&group, 2, "user=clerk")), "00000");
    run(&mut first, "ALTER ROLE clerk NOLOGIN");
    assert_eq!(code(&log_in(&group, 2, "user=clerk")), "57P03");
    go_on(&group, 2, APPLY);
    group.assert_identical();
}
