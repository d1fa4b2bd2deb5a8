//! Processes of a member that wait at an injection point. The database has that extension.

use local_group::server::wait_for;
use support::{TIMEOUT, TestGroup};

/// Whoever comes to the point waits there, until this is dropped. Somebody must come.
pub struct Held<'a> {
    group: &'a TestGroup,
    member: usize,
    point: &'static str,
}

impl<'a> Held<'a> {
    pub fn at(group: &'a TestGroup, member: usize, point: &'static str) -> Held<'a> {
        group.execute(
            member,
            &format!("SELECT injection_points_attach('{point}', 'wait')"),
        );
        Held {
            group,
            member,
            point,
        }
    }

    /// Commits are durable on the member, but don't become visible.
    pub fn commits(group: &'a TestGroup, member: usize) -> Held<'a> {
        Held::at(group, member, "replication-commit-visible")
    }

    /// Helpers apply changes, but don't take their turn.
    pub fn helpers(group: &'a TestGroup, member: usize) -> Held<'a> {
        Held::at(group, member, "replication-apply")
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        let Held {
            group,
            member,
            point,
        } = *self;
        let sql = format!(
            "SELECT injection_points_detach('{point}'), injection_points_wakeup('{point}')"
        );
        if std::thread::panicking() {
            // A thread of the test may wait behind it.
            let _ = group.servers[member - 1].kill();
            return;
        }
        await_waiting(group, member, point);
        let mut watcher = group.watcher(member);
        watcher.batch_execute(&sql).expect(&sql);
        // A wake-up lets only one process go on. It fails if that has gone meanwhile.
        let next = format!(
            "SELECT injection_points_wakeup('{point}') FROM pg_stat_get_activity(NULL)
             WHERE wait_event = '{point}' LIMIT 1"
        );
        let are_gone = || watcher.query(&next, &[]).ok().filter(Vec::is_empty);
        wait_for(TIMEOUT, are_gone).expect(&next);
    }
}

/// Waits until a process of a member has this wait event, and returns its id.
pub fn await_waiting(group: &TestGroup, member: usize, event: &str) -> i32 {
    let sql = "SELECT min(pid) FROM pg_stat_activity WHERE wait_event = $1";
    let mut watcher = group.watcher(member);
    wait_for(TIMEOUT, || {
        watcher.query_one(sql, &[&event]).expect(sql).get(0)
    })
    .unwrap_or_else(|| panic!("nobody waits in {event} on member {member}"))
}
