//! A PID means one session on all members.

use super::{TABLE, Waiting, code, fails, log_in, number, on_each, run, session, text, three};
use crate::processes::process_of;
use support::{group_with, options};

const OWN: &str = "SELECT pg_backend_pid()";

#[test]
fn all_members_know_a_session_by_the_pid_that_it_knows() {
    support::share_group();
    let group = three("pids", TABLE);
    let lock = "BEGIN; SET application_name = 'holder'; LOCK t";
    let mut holder = session(&group, 2, lock);
    let pid = number(&mut holder, OWN);
    let mut waiter = group.client(3);
    let waiting_pid = number(&mut waiter, OWN);
    let waiting = Waiting::begin(&group, waiter, "TABLE t");
    for sql in [
        "SELECT pid FROM pg_stat_activity WHERE application_name = 'holder'",
        &format!("SELECT pid FROM pg_stat_get_activity({pid})"),
        "SELECT pid FROM pg_locks WHERE relation = 't'::regclass AND granted",
        &format!("(pg_blocking_pids({waiting_pid}))[1]"),
        "SELECT blocking_pid FROM pg_stat_replication_lock_waits",
    ] {
        assert_eq!(
            on_each(&group, sql),
            [pid; 3].map(|p| p.to_string()),
            "{sql}"
        );
    }
    let of_own = "SELECT count(*) FROM pg_stat_get_backend_idset() id WHERE pg_stat_get_backend_pid(id) = pg_backend_pid()
        AND EXISTS (SELECT FROM pg_stat_get_backend_io(pg_backend_pid()))
        AND (pg_stat_get_backend_wal(pg_backend_pid())).wal_records IS NOT NULL
        AND pg_log_backend_memory_contexts(pg_backend_pid())";
    assert_eq!(number(&mut holder, of_own), 1);
    let cancel = format!("pg_cancel_backend({waiting_pid})");
    assert_eq!(text(&mut holder, &cancel), "true");
    waiting.ends_with("57014");
    fails(
        &mut holder,
        "SELECT pg_cancel_backend(pg_backend_pid()), pg_sleep(100)",
        "57014",
    );
}

#[test]
fn a_plain_pid_means_a_process_of_the_own_member_only() {
    let group = three("pids-plain", "");
    let mut stranger = group.client(2);
    let pid = number(&mut stranger, OWN);
    let process = process_of(pid as i32);
    let end = format!("pg_terminate_backend({process}, 30000)");
    assert_eq!(text(&mut group.client(1), &end), "false");
    run(&mut stranger, "SET replication_pids = member");
    assert_eq!(text(&mut stranger, OWN), process.to_string());
    let options = "dbname=app options='-c replication_pids=member'";
    let mut admin = log_in(&group, 2, options).expect("a superuser");
    let shown = format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {process}");
    assert_eq!(number(&mut admin, &shown), 1);
    assert_eq!(text(&mut group.client(2), &end), "true");
    assert!(["57P01", "lost"].contains(&code(&stranger.batch_execute("SELECT"))));
}

/// A release of PostgreSQL that adds such a function needs a call in the patch `pids`.
#[test]
fn the_patch_knows_all_functions_that_name_a_pid() {
    let sql = "SELECT string_agg(proname, ' ' ORDER BY proname) FROM pg_proc
        WHERE concat(proname, proargnames) ~ '(^|[^a-z])pids?([^a-z]|$)' AND oid < 10000";
    let known = "pg_backend_pid pg_blocking_pids pg_get_aios pg_get_replication_slots pg_get_wal_summarizer_state
        pg_lock_status pg_safe_snapshot_blocking_pids pg_stat_get_activity pg_stat_get_backend_io pg_stat_get_backend_pid
        pg_stat_get_backend_wal pg_stat_get_progress_info pg_stat_get_replication_lock_waits pg_stat_get_subscription
        pg_stat_get_wal_receiver pg_stat_get_wal_senders pg_terminate_backend";
    let group = group_with("pids-functions", options(1), "");
    let found = text(&mut group.client(1), sql);
    assert!(found.split(' ').eq(known.split_whitespace()), "{found}");
}
