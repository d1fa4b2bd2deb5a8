//! The group whose history is recorded.

use crate::{TIMEOUT, reload, sequence};
use local_group::group::Beginning;
use local_group::server::StopMode;
use local_group::{LocalGroup, Result, Server, UpOptions, verify};
use std::ops::Deref;
use std::path::PathBuf;
use support::daemons::corosync::Corosync;

/// The lists, as rows, and what other steps use.
pub fn schema() -> String {
    let list = "CREATE TABLE list (key int4 PRIMARY KEY, elements int4[] NOT NULL);
        CREATE INDEX ON list ((key::text || '/') text_pattern_ops);
        CREATE INDEX ON list ((key::numeric)); CREATE INDEX ON list USING gin ((ARRAY[key]));";
    [list, &reload::schema(), sequence::SCHEMA].join("\n")
}

/// For every server here. Clients lock lists in any order, and should not stand still for it; those
/// that have given up should not leave sessions behind that wait for a lock.
pub const CONFIGURATION: &str = "enable_seqscan = off\nshared_buffers = 64MB\nmax_connections = 60\ndeadlock_timeout = 100ms\nclient_connection_check_interval = 1s\nlog_line_prefix = '%m [%p] %q%a '\n";

/// The programs that a variable names, or those of a build here.
pub fn programs(variable: &str, build: &str) -> PathBuf {
    std::env::var_os(variable).map_or_else(
        || support::checkout().join("build").join(build).join("bin"),
        PathBuf::from,
    )
}

/// An empty folder for servers.
pub fn folder(name: &str) -> PathBuf {
    let dir = std::env::temp_dir().join(format!("pgr-history-{name}-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("make the folder");
    dir
}

/// Members in a folder that is removed in the end.
pub struct Group(LocalGroup, Option<Corosync>);

impl Deref for Group {
    type Target = LocalGroup;
    fn deref(&self) -> &LocalGroup {
        &self.0
    }
}

impl Group {
    pub fn of(members: usize) -> Group {
        let dir = folder("group");
        let init = dir.join("list.sql");
        std::fs::write(&init, schema()).expect("write the init file");
        let mut options = UpOptions::new(programs("PGR_BINDIR", "check"));
        options.members = members;
        options.port = 5601;
        options.beginning = Beginning::EmptyServer;
        options.configuration = CONFIGURATION.into();
        options.init = Some(init);
        let made = LocalGroup::up(&dir, &options, &mut |_| {});
        // Whatever came up is cleaned up, also when the rest did not.
        let group = LocalGroup::open(&dir).map(|group| Group(group, None));
        made.and(group).unwrap_or_else(|e| panic!("{e}"))
    }

    /// Moves the group to real daemons of Corosync.
    pub fn on_corosync(mut self) -> Group {
        self.1 = Some(Corosync::beside(&self));
        let statement = self.set_gcs(|_| "corosync:".into());
        let moved = self.servers[0].execute(&self.database, "changing the engine", &statement);
        moved.unwrap_or_else(|e| panic!("{e}"));
        self
    }

    /// Has a member do without a read lease, also after restarts.
    pub fn decline_lease(&self, member: &Server) {
        let reload = "SELECT pg_reload_conf()";
        (member.configure("replication_read_lease = off"))
            .and_then(|()| member.execute("postgres", "the reload", reload))
            .unwrap_or_else(|e| panic!("{e}"));
    }

    /// Starts a member that was killed.
    pub fn start(&self, member: &Server) -> Result<()> {
        match &self.1 {
            Some(corosync) => corosync.start(member),
            None => member.start(TIMEOUT),
        }
    }

    /// No list has an element, and no value of the sequence is given, when a history begins.
    pub fn reset(&self) {
        let sql = format!("DELETE FROM list; {}", sequence::RESET);
        self.servers[0]
            .execute(&self.database, "the reset", &sql)
            .and_then(|()| self.wait_in_step(TIMEOUT).map(drop))
            .unwrap_or_else(|e| panic!("{e}"));
    }

    /// All members hold the same rows.
    pub fn assert_identical(&self) {
        let report = verify::verify(self, TIMEOUT).unwrap_or_else(|e| panic!("{e}"));
        assert_eq!(report.members, self.servers.len());
        assert!(
            report.differences.is_empty(),
            "members differ:\n{}",
            report.differences.join("\n")
        );
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let incidents = support::incidents::judge(self);
        if std::thread::panicking() || incidents.is_err() {
            support::show_logs(self);
        }
        self.1 = None;
        let purged = self.stop_all(StopMode::Immediate).is_ok()
            && std::fs::remove_dir_all(&self.dir).is_ok();
        if !purged {
            eprintln!("left behind: {}", self.dir.display());
        }
        support::fail_on(incidents);
    }
}
