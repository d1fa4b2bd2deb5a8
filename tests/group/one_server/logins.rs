//! A login sees what was acknowledged, on a member that has not applied it yet. Its limits count
//! the sessions of all members.

use super::{TABLE, await_any, code, crash, go_on, log_in, run, shop, stop_at, text, watcher};
use local_group::server::wait_for;
use support::TIMEOUT;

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

#[test]
fn connection_limits_count_the_sessions_of_all_members() {
    let init = "CREATE ROLE pair LOGIN CONNECTION LIMIT 2; CREATE ROLE clerk LOGIN";
    let (group, [mut first, ..]) = shop("login-limits", "", init);
    let enter = |member, role: &str| log_in(&group, member, &format!("user={role}"));
    // The process of a session that has ended or was refused counts until it is gone.
    let admitted =
        |member, role: &str| wait_for(TIMEOUT, || enter(member, role).ok()).expect("there is room");
    let refused_everywhere = |role: &str| {
        for member in 1..=3 {
            assert_eq!(code(&enter(member, role)), "53300", "member {member}");
        }
    };

    let in_other_database = log_in(&group, 1, "user=pair dbname=app").expect("the first");
    let _second = enter(2, "pair").expect("the second");
    refused_everywhere("pair");
    run(&mut first, "ALTER ROLE pair RENAME TO couple");
    refused_everywhere("couple");
    drop(in_other_database);
    let _third = admitted(3, "couple");

    // It has three sessions now. Superusers count, but are not kept out.
    run(&mut first, "ALTER DATABASE shop CONNECTION LIMIT 4");
    let _fourth = admitted(2, "clerk");
    refused_everywhere("clerk");
    enter(3, "postgres").expect("a superuser");

    // The sessions of a member that has failed leave room.
    crash(&group, 3);
    admitted(1, "couple");
}

#[test]
fn logins_at_the_same_moment_never_exceed_a_limit() {
    support::share_group();
    let (group, _) = shop("login-race", "", "CREATE ROLE one LOGIN CONNECTION LIMIT 1");
    for _ in 0..30 {
        let sessions = std::thread::scope(|scope| {
            let group = &group;
            let logins = [1, 2, 3].map(|n| scope.spawn(move || log_in(group, n, "user=one")));
            logins.map(|login| login.join().expect("a login"))
        });
        let admitted = sessions.iter().flatten().count();
        assert!(admitted <= 1, "{admitted} sessions");
        assert!(
            sessions
                .iter()
                .all(|s| ["00000", "53300"].contains(&code(s)))
        );
    }
}
