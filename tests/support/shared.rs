//! Tests that break no member use the same groups, one test after the other.
//!
//! Each test gets a new database `app`. A group is handed on only if its test has passed, and has
//! left nothing but databases and roles, which are dropped.

use super::incidents::has_declarations;
use super::watch;
use local_group::group::Beginning;
use local_group::{LocalGroup, UpOptions};
use postgres_protocol::escape::escape_identifier;
use std::cell::Cell;
use std::collections::VecDeque;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard};

/// Idle groups take memory, and send heartbeats.
const IDLE_MAX: usize = 4;

/// What a test must leave as it is on each member.
const FACTS: &str = "SELECT concat_ws(' ', pg_postmaster_start_time(),
    (SELECT (state, incarnation, helper_errors, certification_failures, local_victims) FROM pg_stat_get_replication_group()),
    ARRAY(SELECT (member_id, is_leader) FROM pg_stat_get_replication_health() ORDER BY member_id),
    ARRAY(SELECT b FROM pg_stat_get_replication_blockers() b WHERE waits > 0),
    ARRAY(SELECT DISTINCT name || setting FROM pg_file_settings WHERE name <> 'replication_leader_priority' ORDER BY 1),
    ARRAY(SELECT s FROM pg_db_role_setting s),
    ARRAY(SELECT oid FROM pg_tablespace), ARRAY(SELECT slot_name FROM pg_replication_slots),
    ARRAY(SELECT gid FROM pg_prepared_xacts))";

thread_local! {
    static IS_ALLOWED: Cell<bool> = const { Cell::new(false) };
}

/// Lets the current test use a group that other tests use before and after it. The test must cause
/// no fault, and must not expect the servers' counters and logs to be new.
pub fn share_group() {
    IS_ALLOWED.set(true);
}

/// How a shared group was made, and what it was like then.
pub(crate) struct Baseline {
    configuration: String,
    facts: Vec<String>,
}

struct Idle {
    group: LocalGroup,
    baseline: Baseline,
    /// Removes the group when its standard input closes, as at the end of this process.
    remover: Child,
}

fn idle() -> MutexGuard<'static, VecDeque<Idle>> {
    static IDLE: Mutex<VecDeque<Idle>> = Mutex::new(VecDeque::new());
    IDLE.lock().expect("nothing fails while it is locked")
}

fn is_allowed(options: &UpOptions) -> bool {
    IS_ALLOWED.get() && options.beginning == Beginning::EmptyServer && options.database == "app"
}

fn facts(group: &LocalGroup) -> Result<Vec<String>, postgres::Error> {
    let of = |server| Ok(watch(server, "postgres")?.query_one(FACTS, &[])?.get(0));
    group.servers.iter().map(of).collect()
}

/// The baseline of a new group, if its test shares it.
pub(crate) fn baseline(group: &LocalGroup, options: &UpOptions) -> Option<Baseline> {
    is_allowed(options).then(|| Baseline {
        configuration: options.configuration.clone(),
        facts: facts(group).expect(FACTS),
    })
}

/// An idle group with these options, and without a database of a test.
pub(crate) fn take(options: &UpOptions) -> Option<(LocalGroup, Baseline)> {
    let fits = |one: &Idle| {
        is_allowed(options)
            && one.group.servers.len() == options.members
            && one.baseline.configuration == options.configuration
    };
    let mut one = {
        let mut all = idle();
        let place = all.iter().position(fits)?;
        all.remove(place)?
    };
    // This is checked now, because the lead may move while a group is idle.
    let is_intact = facts(&one.group).is_ok_and(|facts| facts == one.baseline.facts);
    if is_intact {
        one.remover.kill().expect("end the remover");
    }
    one.remover.wait().expect("the remover ends");
    is_intact.then_some((one.group, one.baseline))
}

/// Keeps a group for a later test. Returns false if the caller must remove it.
pub(crate) fn keep(group: &LocalGroup, baseline: Baseline) -> bool {
    if group.servers.iter().any(has_declarations) || empty(group).is_err() {
        return false;
    }
    let script = r#"read -r _; kill -QUIT "$@"; for pid; do tail -s 0.05 --pid="$pid" -f /dev/null; done; rm -rf "$0""#;
    let postmasters = group.servers.iter().filter_map(|server| server.pid());
    let remover = Command::new("sh")
        .args(["-c", script])
        .arg(&group.dir)
        .args(postmasters.map(|pid| pid.to_string()))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("sh");
    let oldest = {
        let (mut all, group) = (idle(), group.clone());
        all.push_back(Idle {
            group,
            baseline,
            remover,
        });
        (all.len() > IDLE_MAX).then(|| all.pop_front()).flatten()
    };
    if let Some(mut oldest) = oldest {
        oldest.remover.wait().expect("the remover ends");
    }
    true
}

/// Drops the databases and roles of a test.
fn empty(group: &LocalGroup) -> Result<(), Box<dyn std::error::Error>> {
    let mut client = group.member(1)?.connect("postgres")?;
    client.batch_execute("SET statement_timeout = '20s'")?;
    for (names, kind, options) in [
        ("datname FROM pg_database", "DATABASE", "(FORCE)"),
        ("rolname FROM pg_roles", "ROLE", ""),
    ] {
        for row in client.query(&format!("SELECT {names} WHERE oid >= 16384"), &[])? {
            client.batch_execute(&format!(
                "DROP {kind} {} {options}",
                escape_identifier(row.get(0))
            ))?;
        }
    }
    Ok(())
}
