//! CREATE, ALTER and DROP SUBSCRIPTION in a group that runs, and the copy of tables that they
//! begin.

use crate::processes::{Stopped, processes};
use crate::subscription::{Fed, HOT, UNREADY, text};
use local_group::Server;
use local_group::server::wait_for;
use nix::sys::signal::Signal;
use postgres::error::SqlState;
use std::sync::atomic::AtomicBool;
use support::{Stop, TIMEOUT};

/// What all members must have in common about subscriptions. `verify` compares
/// `pg_subscription_rel`.
const SUBSCRIPTIONS: &str = "SELECT coalesce(string_agg(s::text || ' ' || coalesce(obj_description(s.oid, 'pg_subscription'), '') || ' ' || coalesce(d.refobjid::regrole::text, ''), ',' ORDER BY s.oid), '')
    FROM pg_subscription s LEFT JOIN pg_shdepend d ON d.objid = s.oid AND d.classid = 'pg_subscription'::regclass";

const ORIGINS: &str =
    "SELECT coalesce(string_agg(roname, ',' ORDER BY roname), '') FROM pg_replication_origin";

const SLOTS: &str = "SELECT count(*) FROM pg_replication_slots";

impl Fed {
    fn create(&self, member: usize, with: &str) {
        let url = self.publishing().url("app");
        let sql = format!("CREATE SUBSCRIPTION s CONNECTION '{url}' PUBLICATION p WITH ({with})");
        self.group.execute_caught_up(member, &sql);
    }

    /// Some member that does not run the subscription.
    fn idle(&self) -> usize {
        let runner = self.runner();
        self.others(runner).next().expect("another member").number
    }

    fn await_ready(&self, tables: i64) {
        for server in self.group.running() {
            let ready = "SELECT count(*) FROM pg_subscription_rel WHERE srsubstate = 'r'";
            self.group.await_value(server, ready, tables);
            self.group.await_value(server, UNREADY, 0);
        }
    }

    /// Waits until all members have the same subscriptions and replication origins, and returns
    /// both.
    fn subscriptions(&self) -> [String; 2] {
        [SUBSCRIPTIONS, ORIGINS].map(|sql| {
            let mut last = Vec::new();
            let equal = wait_for(TIMEOUT, || {
                last = self.group.running().map(|s| text(s, sql)).collect();
                last.iter().all(|l| *l == last[0]).then_some(())
            });
            assert!(equal.is_some(), "{last:#?}");
            last[0].clone().expect("a text")
        })
    }

    /// Drops the subscription. Nothing is left of it on any member, nor at the publisher.
    fn drop_from(&self, member: usize) {
        self.group.execute(member, "DROP SUBSCRIPTION s");
        self.group.await_value(self.publishing(), SLOTS, 0);
        assert_eq!(self.subscriptions(), ["", ""]);
        self.group.assert_identical();
    }
}

fn old_rows() -> String {
    format!(
        "{HOT} INSERT INTO keyed SELECT i, 'old' FROM generate_series(1, 1000) i;
         INSERT INTO plain SELECT i % 10, 'old' FROM generate_series(1, 500) i;"
    )
}

const ALL: [&str; 3] = ["keyed", "plain", "log"];

#[test]
fn statements_of_any_member_concern_all() {
    let fed = Fed::without_subscription("fed-statements", &old_rows());
    let group = &fed.group;
    fed.create(2, "streaming = on, two_phase = true");
    fed.await_ready(5);
    fed.assert_equal(&ALL);
    fed.publish("BEGIN; INSERT INTO log VALUES (0); PREPARE TRANSACTION 'x'");
    fed.assert_equal(&ALL);
    fed.publish("COMMIT PREPARED 'x'");
    fed.assert_equal(&ALL);
    let idle = fed.idle();
    let runner = fed.runner();
    for member in [idle, runner] {
        group.execute(member, "ALTER SUBSCRIPTION s DISABLE");
        let workers = "SELECT count(*) FROM pg_stat_subscription WHERE pid IS NOT NULL AND worker_type = 'apply'";
        for server in group.running() {
            group.await_value(server, workers, 0);
        }
        fed.publish("INSERT INTO log VALUES (1)");
        group.execute(member, "ALTER SUBSCRIPTION s ENABLE");
        fed.assert_equal(&ALL);
    }

    // A table comes, with its rows, and goes.
    let more = "CREATE TABLE more (id int8 PRIMARY KEY)";
    group.execute(idle, more);
    fed.publish(&format!(
        "{more}; INSERT INTO more SELECT generate_series(1, 100); ALTER PUBLICATION p ADD TABLE more"
    ));
    group.execute(idle, "ALTER SUBSCRIPTION s REFRESH PUBLICATION");
    fed.await_ready(6);
    fed.publish("INSERT INTO more VALUES (101)");
    fed.assert_equal(&["more"]);
    fed.publish("ALTER PUBLICATION p DROP TABLE more; CREATE PUBLICATION q FOR TABLE more");
    group.execute(idle, "ALTER SUBSCRIPTION s REFRESH PUBLICATION");
    fed.await_ready(5);
    group.execute(
        idle,
        "ALTER SUBSCRIPTION s ADD PUBLICATION q WITH (copy_data = false)",
    );
    fed.await_ready(6);
    fed.publish("INSERT INTO more VALUES (102)");
    fed.assert_equal(&["more"]);
    group.execute(idle, "ALTER SUBSCRIPTION s DROP PUBLICATION q");
    fed.await_ready(5);

    group.execute(
        idle,
        "CREATE ROLE r SUPERUSER LOGIN; ALTER SUBSCRIPTION s OWNER TO r; COMMENT ON SUBSCRIPTION s IS 'fed'",
    );
    fed.subscriptions();
    group.execute(
        runner,
        "ALTER SUBSCRIPTION s SET (streaming = off, disable_on_error = true, synchronous_commit = on)",
    );
    let [subscription, _] = fed.subscriptions();
    assert!(subscription.ends_with("fed r"), "{subscription}");
    fed.assert_equal(&ALL);

    // What has no slot can be undone.
    let unconnected = "CREATE SUBSCRIPTION x CONNECTION 'dbname=nowhere' PUBLICATION p WITH (connect = false, slot_name = NONE)";
    group.execute(
        idle,
        &format!("BEGIN; {unconnected}; ALTER SUBSCRIPTION s RENAME TO y; ROLLBACK"),
    );
    assert_eq!(fed.subscriptions()[0], subscription);
    let before = fed.subscriptions();
    group.execute(
        idle,
        &format!("BEGIN; {unconnected}; ALTER SUBSCRIPTION x RENAME TO y; COMMIT"),
    );
    assert_ne!(fed.subscriptions(), before);
    group.execute(runner, "BEGIN; DROP SUBSCRIPTION y; ROLLBACK");
    group.execute(runner, "DROP SUBSCRIPTION y");
    assert_eq!(fed.subscriptions(), before);
    let in_block = group
        .client(idle)
        .batch_execute("BEGIN; DROP SUBSCRIPTION s");
    let in_block = in_block.expect_err("a slot can't be restored");
    assert_eq!(
        in_block.code(),
        Some(&SqlState::ACTIVE_SQL_TRANSACTION),
        "{in_block:?}"
    );
    assert_eq!(fed.subscriptions(), before);

    // The worker of another member is busy.
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        scope.spawn(|| fed.write(&stop));
        let idle = fed.idle();
        fed.await_progress(group.member(idle).expect("member"));
        fed.drop_from(idle);
    });
    group.execute(1, "TRUNCATE keyed, plain, log, hot, mark");
    fed.create(1, "enabled = true");
    fed.await_ready(5);
    fed.assert_equal(&ALL);
    fed.drop_from(fed.runner());
}

/// Waits until a member copies rows, which a session there holds up.
fn await_copy(fed: &Fed, server: &Server) {
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'logical replication tablesync worker' AND wait_event = 'transactionid'";
    fed.group.await_value(server, waits, 1);
}

#[test]
fn a_table_is_copied_once_whichever_member_fails() {
    let fed = Fed::without_subscription("fed-copy", &old_rows());
    for is_killed in [true, false] {
        fed.create(2, "enabled = true");
        let runner = fed.runner();
        fed.await_ready(5);
        fed.drop_from(runner);
        fed.group
            .execute_caught_up(1, "TRUNCATE keyed, plain, log, hot, mark");
        fed.group.wait_in_step(TIMEOUT).expect("in step");
        // The member that runs subscriptions remains the same one until it fails.
        let server = fed.group.member(runner).expect("member");
        let mut holder = fed.group.client(runner);
        holder
            .batch_execute("BEGIN; INSERT INTO keyed VALUES (500, 'mine')")
            .expect("a row in the way");
        fed.create(
            fed.others(runner).next().expect("another").number,
            "enabled = true",
        );
        await_copy(&fed, server);
        if is_killed {
            server.kill().unwrap_or_else(|e| panic!("{e}"));
        } else {
            server
                .signal_all(Signal::SIGSTOP)
                .unwrap_or_else(|e| panic!("{e}"));
        }
        for other in fed.others(runner) {
            fed.group.await_value(
                other,
                "SELECT count(*) FROM pg_subscription_rel WHERE srsubstate = 'r'",
                5,
            );
        }
        fed.publish("INSERT INTO log VALUES (2)");
        if is_killed {
            fed.group.start(runner);
        } else {
            server
                .signal_all(Signal::SIGCONT)
                .unwrap_or_else(|e| panic!("{e}"));
        }
        drop(holder);
        fed.assert_equal(&ALL);
        fed.drop_from(fed.idle());
        fed.group
            .execute(1, "TRUNCATE keyed, plain, log, hot, mark");
    }
}

#[test]
fn a_table_catches_up_if_the_member_that_copied_it_is_lost_at_its_last_commit() {
    let fed = Fed::without_subscription("fed-lost", "INSERT INTO keyed VALUES (500, 'old')");
    fed.create(2, "enabled = true");
    let runner = fed.runner();
    fed.await_ready(5);
    fed.drop_from(runner);
    fed.group.execute(1, "TRUNCATE keyed");
    let server = fed.group.member(runner).expect("member");
    let mut holder = fed.group.client(runner);
    holder
        .batch_execute("BEGIN; INSERT INTO keyed VALUES (500, 'mine')")
        .expect("a row in the way");
    let other = fed.others(runner).next().expect("another");
    fed.create(other.number, "enabled = true");
    await_copy(&fed, server);
    // Otherwise the apply worker may wait for a commit of another table, and never come to this
    // one.
    fed.group.await_value(server, UNREADY, 1);
    let state = |state: &str| {
        format!(
            "SELECT count(*) FROM pg_subscription_rel WHERE srrelid = 'keyed'::regclass AND srsubstate = '{state}'"
        )
    };
    // Nobody tells the worker of the table to go on once it has copied it.
    let apply = Stopped::new(processes(server, "logical replication apply worker")[0]);
    holder.batch_execute("ROLLBACK").expect("rollback");
    fed.group.await_value(other, &state("f"), 1);
    // Its last commit reaches nobody.
    let keyed = text(other, "SELECT 'keyed'::regclass::oid::text").expect("its OID");
    let waits = format!(
        "SELECT count(*) FROM pg_stat_activity JOIN pg_stat_subscription s USING (pid) WHERE s.relid = {keyed} AND wait_event ~ '^Replication'"
    );
    let coordinator = Stopped::new(processes(server, "replication coordinator")[0]);
    drop(apply);
    let waiting = wait_for(TIMEOUT, || {
        let row = server.connect("postgres").ok()?.query_one(&waits, &[]);
        (row.ok()?.get::<_, i64>(0) == 1).then_some(())
    });
    waiting.expect("it commits");
    server.kill().unwrap_or_else(|e| panic!("{e}"));
    drop(coordinator);
    for other in fed.others(runner) {
        fed.group.await_value(other, &state("r"), 1);
    }
    fed.publish("INSERT INTO keyed VALUES (501, 'new')");
    fed.group.start(runner);
    fed.assert_equal(&["keyed"]);

    // If it is lost after the commit, another one drops the slot.
    let slot = "SELECT 'pg_' || srsubid || '_sync_' || srrelid || '_' || system_identifier
        FROM pg_subscription_rel, pg_control_system() WHERE srrelid = 'keyed'::regclass";
    let runner = fed.runner();
    let slot = text(fed.group.member(runner).expect("member"), slot).expect("its name");
    fed.publish(&format!(
        "SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput')"
    ));
    let server = fed.group.member(runner).expect("member");
    server.kill().unwrap_or_else(|e| panic!("{e}"));
    fed.group.await_value(fed.publishing(), SLOTS, 1);
    fed.group.start(runner);
    fed.assert_equal(&["keyed"]);
}
