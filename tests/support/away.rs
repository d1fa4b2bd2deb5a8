//! Keeps the lead and all locks on one member, so that sessions of the others must ask for them.

use super::{TIMEOUT, TestGroup, watch};
use local_group::server::{Server, wait_for};
use postgres::Client;

/// Whether a suite keeps the lead and all homes on one member, and its statements on the others.
#[allow(dead_code, reason = "only the suites that can run in both places ask")]
pub fn is_on() -> bool {
    std::env::var_os("PGR_ON_LEADER").is_none()
}

/// The query for a column of `pg_stat_replication_round_trips`. It counts only requests for rows,
/// because the home takes none of those.
pub fn row_trips(column: &str) -> String {
    query(column, "rows")
}

fn query(column: &str, purpose: &str) -> String {
    format!(
        "SELECT {column} FROM pg_stat_get_replication_round_trips() WHERE purpose = '{purpose}'"
    )
}

fn object_trips(client: &mut Client) -> Option<i64> {
    let row = client.query_one(&query("session_round_trips", "objects"), &[]);
    Some(row.ok()?.get(0))
}

/// The query for how often the sessions of one server have used a loan.
pub const LOAN_USES: &str = "SELECT pg_stat_get_replication_loan_uses()";

/// How often the sessions of these servers have used a loan since each last started.
pub fn loan_uses(servers: &[Server]) -> i64 {
    let uses = |server| {
        let row = watch(server, "postgres").and_then(|mut client| client.query_one(LOAN_USES, &[]));
        row.expect(LOAN_USES).get::<_, i64>(0)
    };
    servers.iter().map(uses).sum()
}

impl TestGroup {
    /// Makes a member the leader and the home of all locks and sequences, also after restarts. It
    /// must be called before any table is busy, because a home that has moved stays where it is.
    pub fn keep_locks_on(&self, home: usize) {
        for server in &self.servers {
            let priority = u8::from(server.number == home);
            let lines = format!(
                "replication_enable_home_moves = off\nreplication_leader_priority = {priority}\n"
            );
            server.configure(&lines).expect("configure");
            let reload = "SELECT pg_reload_conf()";
            server.execute("postgres", "reload", reload).expect(reload);
        }
        self.await_locks_on(home);
    }

    /// Waits until a member leads, and grants the locks that have no home of their own.
    pub fn await_locks_on(&self, home: usize) {
        let mut client = self.client(home);
        let leads = format!(
            "SELECT is_leader FROM pg_stat_get_replication_health() WHERE member_id = {home}"
        );
        let is_home = || {
            let row = client.query_one(&leads, &[]).ok()?;
            row.get::<_, Option<bool>>(0)?.then_some(())?;
            let before = object_trips(&mut client)?;
            let lock = "SELECT pg_try_advisory_xact_lock(2147483647, 2147483647)";
            client.batch_execute(lock).ok()?;
            (object_trips(&mut client)? == before).then_some(())
        };
        wait_for(TIMEOUT, is_home).unwrap_or_else(|| panic!("member {home} gets no locks"));
    }

    /// The round trips for rows and keys that the sessions of a member have taken since it started.
    /// A member that is the home of everything takes none.
    pub fn row_trips(&self, member: usize) -> i64 {
        watch(self.member(member).expect("member"), "postgres")
            .and_then(|mut client| client.query_one(&row_trips("round_trips"), &[]))
            .unwrap_or_else(|e| panic!("round trips of member {member}: {e:?}"))
            .get(0)
    }
}
