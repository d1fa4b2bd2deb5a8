//! The group and the reference server. Each run starts from a copy of their first state, which is
//! cheaper than new ones.

use crate::members::session::Session;
use crate::members::{checks, past};
use crate::{HOME, away};
use local_group::server::StopMode;
use local_group::{LocalGroup, Result, Server, UpOptions};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use support::{self, TIMEOUT, TestGroup};

pub const DATABASE: &str = "app";
pub const MEMBERS: usize = 3;

/// Autovacuum is off, so that a script alone decides a member's past. With few slots, sessions of
/// different members often have the same temporary schema.
const CONFIGURATION: &str = "shared_buffers = 16MB\nmax_connections = 16\nfsync = off\nautovacuum = off
    max_prepared_transactions = 2\nallow_in_place_tablespaces = on\nmin_wal_size = 2MB\nmax_parallel_workers_per_gather = 0
    replication_unlogged_tables = local\nreplication_helpers = 2\nreplication_imessage_buffers = 16MB\nlog_line_prefix = '%m [%p] <%i> '\n";

fn options(members: usize) -> UpOptions {
    // All servers must run the same programs, even if a link to them moves meanwhile.
    static BIN: LazyLock<PathBuf> =
        LazyLock::new(|| support::bin_dir().canonicalize().expect("PGR_BINDIR"));
    UpOptions {
        configuration: [CONFIGURATION, support::COMPARES_CHANGES].concat(),
        bin: BIN.clone(),
        ..support::options(members)
    }
}

fn fixture() -> String {
    [
        checks::SETUP,
        include_str!("harness.sql"),
        include_str!("fixture.sql"),
    ]
    .concat()
}

fn must<T>(result: Result<T>) -> T {
    result.unwrap_or_else(|e| panic!("{e}"))
}

/// Servers that can go back to their first state.
pub struct Servers(pub TestGroup);

impl Servers {
    pub fn group() -> Servers {
        let group = support::group_with("differential", options(MEMBERS), &fixture());
        if away::is_on() {
            group.keep_locks_on(HOME);
        }
        must(group.servers[1].configure("wal_level = logical\n"));
        Servers::save(group)
    }

    /// One server without replication. Messages call it server 0.
    pub fn reference() -> Servers {
        let options = options(1);
        let dir = std::env::temp_dir().join(format!("pgr-test-reference-{}", std::process::id()));
        let mut folder = TestGroup::of(Some(must(LocalGroup::create(&dir, &options))));
        let account = must(local_group::Account::for_dir(&dir));
        let copied = folder.dir.join("pgsql/bin");
        let server = Server {
            number: 0,
            data: folder.dir.join("m0"),
            log: folder.dir.join("m0.log"),
            port: options.port,
            // `create` has copied the programs if the account can't reach them.
            bin: if copied.exists() { copied } else { options.bin },
            account,
        };
        folder.servers.push(server.clone());
        must(server.initdb_once(folder.initdb_template()));
        must(server.configure(&format!(
            "port = {}\nlisten_addresses = '127.0.0.1'\nunix_socket_directories = ''\n{CONFIGURATION}",
            server.port
        )));
        must(server.start(TIMEOUT));
        must(server.execute(
            "postgres",
            "setting up",
            &format!("CREATE DATABASE {DATABASE}"),
        ));
        must(server.execute(DATABASE, "setting up", &fixture()));
        Servers::save(folder)
    }

    fn save(group: TestGroup) -> Servers {
        let servers = Servers(group);
        servers.each(|server| {
            let lacks = |name| name == "warm" && server.number == MEMBERS;
            for name in ["cold", "warm", "past_space"]
                .into_iter()
                .filter(|n| !lacks(*n))
            {
                past::create_tablespace(server, name).unwrap_or_else(|e| panic!("{e}"));
            }
        });
        servers.each(|server| {
            must(server.stop(StopMode::Fast));
            copy(&server.data, &server.data.with_extension("first"));
        });
        servers
    }

    /// Starts all servers in their first state, with empty logs.
    pub fn reset(&self) {
        self.stop();
        self.each(|server| {
            std::fs::remove_dir_all(&server.data).expect("the data of the last run");
            std::fs::write(&server.log, "").expect("the log of the last run");
            copy(&server.data.with_extension("first"), &server.data);
            must(server.start(TIMEOUT));
        });
    }

    /// Waits after a start until all members are online, and the locks are back on their home.
    pub fn await_members(&self) {
        (1..=MEMBERS).for_each(|member| self.0.await_online(member));
        if away::is_on() {
            self.0.await_locks_on(HOME);
        }
    }

    pub fn stop(&self) {
        self.each(|server| {
            // pg_ctl fails if the server has just ended by itself.
            let stopped = server.stop(StopMode::Immediate);
            assert!(stopped.is_ok() || server.pid().is_none(), "{stopped:?}");
        });
    }

    pub fn first(&self) -> &Server {
        &self.0.servers[0]
    }

    /// A session on the first server.
    pub fn session(&self) -> Session {
        Session::new(self.first(), DATABASE)
    }

    fn each(&self, work: impl Fn(&Server) + Sync) {
        std::thread::scope(|scope| {
            for server in &self.0.servers {
                scope.spawn(|| work(server));
            }
        });
    }
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp")
        .args(["-a", "--sparse=always"])
        .args([from, to])
        .status();
    assert!(status.is_ok_and(|s| s.success()), "copying {from:?}");
}
