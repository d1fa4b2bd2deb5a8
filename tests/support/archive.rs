//! One archive of WAL in the folder of a group, base backups, and restores.

use crate::TIMEOUT;
use local_group::group::query_one;
use local_group::server::{StopMode, wait_for};
use local_group::{Result, Server};

/// The command of PostgreSQL's manual, which fails for a name that is taken.
pub const SETTINGS: &str = "archive_mode = on
archive_command = 'mkdir -p ../archive && test ! -f ../archive/%f && cp %p ../archive/%f'
";

/// The timeline on which a server writes.
pub fn timeline(server: &Server) -> i32 {
    let sql = "SELECT timeline_id FROM pg_control_checkpoint()";
    query_one(server, "postgres", sql).expect(sql)
}

/// Waits until the archive has all that a server has written, and asserts that no attempt has
/// failed.
pub fn await_archived(server: &Server) {
    let switch = "SELECT pg_walfile_name(pg_switch_wal() - 1) FROM pg_create_restore_point('p')";
    let last: String = query_one(server, "postgres", switch).expect(switch);
    let done = format!("pg_wal/archive_status/{last}.done");
    let archived = wait_for(TIMEOUT, || {
        let failed = "SELECT last_failed_wal FROM pg_stat_archiver";
        let failed: Option<String> = query_one(server, "postgres", failed).expect(failed);
        assert_eq!(failed, None, "member {}", server.number);
        server.data.join(&done).exists().then_some(())
    });
    archived.expect("the archiver goes on");
}

/// Takes a base backup into a folder beside the server's.
pub fn base_backup(server: &Server, name: &str, more: &[&str]) -> Result<String> {
    let url = server.url("postgres");
    let arguments = [&["-d", &url, "-D", name, "-c", "fast", "-N"], more].concat();
    server.run("base backup", "pg_basebackup", &arguments)
}

/// A server without replication that runs from a copy of a base backup. It is removed at the drop.
pub struct Restored(pub Server);

impl Restored {
    /// Starts it with this signal file and these settings, on a port that no test gives to a
    /// member.
    pub fn start(of: &Server, backup: &str, signal: &str, settings: &str) -> Restored {
        let server = Restored::prepare(of, backup, signal, settings);
        server.0.start(TIMEOUT).unwrap_or_else(|e| panic!("{e}"));
        server
    }

    /// The same, without the start.
    pub fn prepare(of: &Server, backup: &str, signal: &str, settings: &str) -> Restored {
        let server = Restored(Server {
            data: of.data.with_file_name("restored"),
            log: of.log.with_file_name("restored.log"),
            port: of.port + 4,
            ..of.clone()
        });
        let Server { data, port, .. } = &server.0;
        let home = data.parent().expect("the group's folder");
        let mut copy = of.account.command("cp", home);
        let copied = copy.args(["-a", backup, "restored"]).status();
        assert!(copied.expect("cp").success());
        let lines =
            format!("port = {port}\nreplication_gcs = ''\narchive_mode = off\n{settings}\n");
        server.0.configure(&lines).expect("configure");
        std::fs::write(data.join(signal), "").expect("write");
        server
    }
}

impl Drop for Restored {
    fn drop(&mut self) {
        let _ = self.0.stop(StopMode::Immediate);
        let _ = std::fs::remove_dir_all(&self.0.data);
    }
}

/// Restores a backup as far as the archive leads, and returns the result of a query.
pub fn restored_value(of: &Server, backup: &str, settings: &str, database: &str, sql: &str) -> i64 {
    let settings = format!("restore_command = 'cp ../archive/%f %p'\n{settings}");
    let restored = Restored::start(of, backup, "recovery.signal", &settings);
    let is_done = || {
        let done = query_one(&restored.0, "postgres", "SELECT NOT pg_is_in_recovery()");
        done.ok().filter(|done: &bool| *done)
    };
    wait_for(TIMEOUT, is_done).unwrap_or_else(|| panic!("{}", restored.0.log_tail(30)));
    query_one(&restored.0, database, sql).unwrap_or_else(|e| panic!("{e}"))
}
