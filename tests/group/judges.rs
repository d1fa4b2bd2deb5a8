//! The judges of all other tests fail on planted faults.

use crate::load::pgbench;
use crate::processes::{processes, signal};
use local_group::server::wait_for;
use nix::sys::signal::Signal;
use postgres::{Error, Transaction};
use std::panic::{AssertUnwindSafe, catch_unwind};
use support::incidents::{self, Incident};
use support::storms::{self, Length, Session, Storm};
use support::{TIMEOUT, TestGroup, group, until_committed};

/// What a judge has said when it failed `test`.
fn verdict(test: impl FnOnce()) -> String {
    let panic = catch_unwind(AssertUnwindSafe(test)).expect_err("the judge fails the test");
    *panic.downcast().expect("a message")
}

/// Waits until the judge names this incident of a member, and declares it.
fn is_found(group: &TestGroup, member: usize, incident: Incident) {
    let wanted = format!("undeclared in m{member}.log: {incident:?}");
    let look = || {
        incidents::judge(group)
            .err()
            .filter(|e| e.contains(&wanted))
    };
    wait_for(TIMEOUT, look).unwrap_or_else(|| panic!("nobody finds the {incident:?}"));
    group.declare(member, &[incident]);
}

#[test]
fn a_test_fails_on_each_incident_that_it_has_not_declared() {
    let init = "CREATE EXTENSION injection_points; CREATE TABLE t (id int4 PRIMARY KEY)";
    let group = group("judge-incidents", 3, init);
    let third = group.member(3).expect("member");
    let coordinator = || processes(third, "replication coordinator")[0];
    assert_eq!(incidents::judge(&group), Ok(()));

    group.execute(
        3,
        "SELECT injection_points_attach('replication-apply', 'error')",
    );
    group.execute(1, "INSERT INTO t VALUES (1)");
    is_found(&group, 3, Incident::Failure);
    is_found(&group, 3, Incident::Resync);
    group.await_resync(third, 3);
    assert_eq!(incidents::judge(&group), Ok(()));

    let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity
        WHERE backend_type = 'replication helper' LIMIT 1";
    group.execute(2, cancel);
    is_found(&group, 2, Incident::Restart);

    let first = coordinator();
    signal(&first, Signal::SIGTERM);
    is_found(&group, 3, Incident::Restart);
    group.await_online(3);
    assert_eq!(incidents::judge(&group), Ok(()));

    // The group heals itself, so nothing but the judge fails this test.
    signal(&coordinator(), Signal::SIGKILL);
    wait_for(TIMEOUT, || incidents::judge(&group).err()).expect("a crash restart");
    group.await_online(3);
    group.assert_identical();
    let verdict = verdict(|| drop(group));
    assert!(verdict.contains("undeclared in m3.log: Crash"), "{verdict}");
}

/// Fails the first update, as a session would that has lost against another member.
const LOSES_ONCE: &str = "CREATE SEQUENCE updates; CREATE TABLE t AS SELECT 0 AS n;
    CREATE FUNCTION lose() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF nextval('updates') = 1 THEN RAISE serialization_failure
            USING MESSAGE = 'could not serialize access due to concurrent update on another member'; END IF;
        RETURN NEW; END $$;
    CREATE TRIGGER lose BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION lose();";
const UPDATE: &str = "UPDATE t SET n = n + 1";
const AGAIN: &str = "ALTER SEQUENCE updates RESTART";

struct Updates;

impl Storm for Updates {
    fn name(&self) -> &'static str {
        "updates"
    }

    fn tables(&self) -> &'static str {
        LOSES_ONCE
    }

    fn rows(&self) -> String {
        AGAIN.into()
    }

    fn transact(&self, session: &mut Session) -> Result<bool, Error> {
        session.client.batch_execute(UPDATE).map(|()| true)
    }

    fn violation(&self, _: &mut Transaction<'_>) -> Result<Option<String>, Error> {
        Ok(None)
    }
}

#[test]
fn each_load_fails_on_a_serialization_failure_without_a_fault() {
    let group = group("judge-loads", 1, Updates.tables());
    let script = group.dir.join("update.sql");
    std::fs::write(&script, UPDATE).expect("write");
    let update = || until_committed(&mut group.client(1), |t| t.batch_execute(UPDATE));

    let of_retries = verdict(|| drop(update()));
    group.execute(1, AGAIN);
    let of_pgbench = verdict(|| pgbench(&group, &[1], 1, &["-f", &script.to_string_lossy()]));
    let of_storm = storms::rage(&group, &Updates, Length::Commits(1)).expect_err("a verdict");
    for verdict in [of_retries, of_pgbench, of_storm] {
        assert!(verdict.contains("without a fault"), "{verdict}");
    }

    // For optimistic sessions, such failures are ordinary.
    group.use_optimists();
    group.execute(1, AGAIN);
    assert_eq!(update().expect("a commit"), 1);
}
