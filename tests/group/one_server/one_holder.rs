//! A lock has one holder, whatever a clock says, and whichever way a session has come.

use super::{TABLE, code, connect, fails, number, run, shop, text};
use crate::libraries::{compile, restart_with};
use crate::processes::process_of;
use nix::sys::signal::{Signal, kill};

/// The time of day goes back by an hour in a process that calls `go_back`.
const CLOCK: &str = r#"#include "postgres.h"
#include "fmgr.h"
#include <time.h>
PG_MODULE_MAGIC;
static int behind;
PG_FUNCTION_INFO_V1(go_back);
Datum go_back(PG_FUNCTION_ARGS) { behind = 3600; PG_RETURN_VOID(); }
int gettimeofday(struct timeval *out, void *zone) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    *out = (struct timeval) {now.tv_sec - behind, now.tv_nsec / 1000};
    return 0;
}
"#;

#[test]
fn a_holder_ends_in_time_although_its_clock_was_set_back() {
    let (group, [mut first, ..]) = shop("holder-clock", "", TABLE);
    let library = compile(&group, "clock", CLOCK);
    restart_with(&group.servers[2], &library, "");
    group.await_online(3);
    let mut holder = connect(&group, 3, "shop");
    run(
        &mut holder,
        &format!(
            "CREATE FUNCTION go_back() RETURNS void LANGUAGE c AS '{}'",
            library.display()
        ),
    );
    let coordinator = "SELECT pid FROM pg_stat_activity WHERE backend_type LIKE '%coordinator'";
    let coordinator = process_of(number(&mut holder, coordinator) as i32);
    run(&mut holder, "SELECT pg_advisory_lock(1)");
    fails(&mut holder, "SELECT 1 / 0", "22012");
    run(&mut holder, "SELECT go_back()");
    assert_eq!(
        text(&mut holder, "now() < pg_postmaster_start_time()"),
        "true"
    );
    kill(coordinator, Signal::SIGSTOP).expect("a process");
    run(&mut first, "SELECT pg_advisory_lock(1)");
    assert!(["57P02", "lost"].contains(&code(&holder.batch_execute("SHOW port"))));
}

#[test]
fn a_server_that_has_left_grants_no_locks_and_says_that_it_is_behind() {
    let (group, [mut first, _, mut holder]) = shop("holder-left", "", TABLE);
    let mut pooled = group.servers[2].connect("shop").expect("a session");
    run(&mut holder, "SELECT pg_advisory_lock(1)");
    group.execute(3, "ALTER DATABASE app STOP REPLICATION");
    run(&mut first, "SELECT pg_advisory_lock(1); UPDATE t SET v = 1");
    assert!(["57P02", "lost"].contains(&code(&holder.batch_execute("SHOW port"))));
    fails(&mut pooled, "SELECT sum(v) FROM t", "57P03");
    let locks = [
        "SELECT pg_try_advisory_lock(1)",
        "SELECT pg_advisory_xact_lock_shared(1)",
        "SELECT FROM t FOR UPDATE",
        "SELECT; LOCK t",
    ];
    locks
        .iter()
        .for_each(|sql| fails(&mut pooled, sql, "25006"));
    run(&mut pooled, "VACUUM FULL t");
    group.execute(3, "ALTER DATABASE app ALLOW WRITES");
    locks.iter().for_each(|sql| run(&mut pooled, sql));
}

#[test]
fn a_connection_for_logical_replication_takes_the_locks_of_the_group() {
    support::share_group();
    let (group, [mut first, ..]) = shop("holder-walsender", "", TABLE);
    run(
        &mut first,
        "SELECT pg_advisory_lock(1); BEGIN; UPDATE t SET v = 1 WHERE id > 1",
    );
    let url = group.servers[1].url("shop") + " replication=database";
    let sql = "SELECT pg_try_advisory_lock(1), pg_try_advisory_lock(2), count(*) FROM (SELECT FROM t FOR UPDATE SKIP LOCKED) free";
    let said = group.servers[1].run("locking", "psql", &["-XAtc", sql, &url]);
    assert_eq!(said.unwrap_or_else(|e| panic!("{e}")), "f|t|1\n");
    run(&mut first, "SELECT pg_advisory_lock(2); COMMIT");
}
