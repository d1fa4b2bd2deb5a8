//! Who waits for whom, as the servers tell it.

use std::collections::{BTreeMap, BTreeSet};

/// Each server tells of its own processes. A parallel worker counts as its leader.
pub const QUERY: &str = "SELECT coalesce(leader_pid, pid), backend_type, wait_event,
        array_to_string(pg_blocking_pids(pid), ' ')
    FROM pg_stat_get_activity(NULL)
    WHERE datid IS NOT NULL AND wait_event_type NOT IN ('Client', 'Activity', 'IO', 'LWLock')";

/// All members run on one machine, so this part of a group PID is unique.
const PID_MASK: i32 = (1 << 22) - 1;
/// What `pg_blocking_pids` calls a prepared transaction.
const PREPARED: i32 = 0;

#[derive(Clone, Default, PartialEq, Debug)]
pub struct Wait {
    pub event: String,
    pub blockers: BTreeSet<i32>,
    is_client: bool,
}

/// Where the chains of waits from a process end. Of several ends, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    /// At a process that works.
    Work,
    /// At an idle session or a prepared transaction. Only a further step can end this wait.
    Rest,
    /// Nowhere: the server has a deadlock to resolve.
    Cycle,
}

#[derive(Default, Debug)]
pub struct Waits(BTreeMap<i32, Wait>);

impl Waits {
    /// Reads the rows of [`QUERY`].
    pub fn parse(rows: &[String]) -> Waits {
        let pid = |text: &str| text.parse::<i32>().expect("a PID") & PID_MASK;
        let mut waits = Waits::default();
        for row in rows {
            let [process, kind, event, blockers] = Vec::from_iter(row.split('|'))[..] else {
                panic!("not a wait: {row}");
            };
            let wait = waits.0.entry(pid(process)).or_default();
            wait.event += event;
            wait.is_client |= ["client backend", "parallel worker"].contains(&kind);
            wait.blockers.extend(blockers.split_whitespace().map(pid));
        }
        waits
    }

    pub fn of(&self, pid: i32) -> Wait {
        self.0.get(&(pid & PID_MASK)).cloned().unwrap_or_default()
    }

    pub fn end(&self, pid: i32, idle: &[i32]) -> End {
        let idle = Vec::from_iter(idle.iter().map(|pid| pid & PID_MASK));
        self.follow(pid & PID_MASK, &idle, &[])
    }

    /// Whether a chain of waits leads from one process to another.
    pub fn leads(&self, from: i32, to: i32) -> bool {
        let (mut reached, mut left) = (BTreeSet::new(), vec![from & PID_MASK]);
        while let Some(pid) = left.pop() {
            left.extend(
                self.blockers(pid)
                    .into_iter()
                    .filter(|pid| reached.insert(*pid)),
            );
        }
        reached.contains(&(to & PID_MASK))
    }

    fn follow(&self, pid: i32, idle: &[i32], path: &[i32]) -> End {
        if pid == PREPARED || idle.contains(&pid) {
            return End::Rest;
        }
        if path.contains(&pid) {
            return End::Cycle;
        }
        let path = [path, &[pid]].concat();
        let ends = self
            .blockers(pid)
            .into_iter()
            .map(|next| self.follow(next, idle, &path));
        ends.max().unwrap_or(End::Work)
    }

    /// A wait for the commit order names nobody. Any background process may be its cause.
    fn blockers(&self, pid: i32) -> BTreeSet<i32> {
        let wait = self.of(pid);
        if wait.is_client && wait.blockers.is_empty() && wait.event.starts_with("Replication") {
            let background = self.0.iter().filter(|(_, other)| !other.is_client);
            return background.map(|(pid, _)| *pid).collect();
        }
        wait.blockers
    }
}
