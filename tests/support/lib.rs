//! What the programs of tests share. Most important is [`TestGroup`], a group of servers for one
//! test. It is removed when the test ends, unless the test calls [`share_group`].

pub mod archive;
pub mod away;
pub mod daemons;
pub mod delay_line;
pub mod disk;
pub mod incidents;
pub mod installed;
pub mod links;
pub mod machine;
mod ports;
pub mod rng;
pub mod serialization;
mod shared;
pub mod stock;
pub mod storms;
pub mod wanted;

pub use incidents::Incident;
pub use serialization::{is_serialization_failure, until_committed};
pub use shared::share_group;

use bytes::Bytes;
use local_group::group::Beginning;
use local_group::server::StopMode;
use local_group::{LocalGroup, Server, UpOptions, status, verify};
use pgr_core::coordinator::message::{self, Message};
use pgr_core::gcs::egcs::disk::{Disk, FileDisk};
use pgr_core::gcs::egcs::log::{EntryKind, Record};
use pgr_core::gcs::egcs::segment::{Header, Scan};
use pgr_core::gcs::egcs::wire::decode_batch;
use postgres::error::SqlState;
use postgres::{Client, Error};
use std::collections::BTreeMap;
use std::io::Write;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// Long enough for a loaded machine; a test that needs it all has failed.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Lets members compare the hashes of changed rows every second.
pub const COMPARES_CHANGES: &str = "replication_check_interval = 24min\n";

/// For a test that counts GIDs for long: once a minute, a comparison of rows would take some.
pub const COUNTS_GIDS: &str = "replication_check_interval = 0\n";

/// A statement that uses up so many XIDs of its member, and none of the group.
pub fn burn_xids(count: u32) -> String {
    format!(
        "DO $$ BEGIN CREATE TEMP TABLE burnt (); COMMIT;
            FOR i IN 1..{count} LOOP INSERT INTO burnt DEFAULT VALUES; ROLLBACK; END LOOP;
            DROP TABLE burnt; END $$"
    )
}

/// How many times longer than usual storms and faults go on (`PGR_TEST_SCALE`).
pub fn scale() -> u32 {
    std::env::var("PGR_TEST_SCALE").map_or(1, |v| v.parse().expect("PGR_TEST_SCALE is a number"))
}

/// A folder for what initdb makes, shared by all groups that there are at a time.
struct Template(PathBuf);

impl Drop for Template {
    fn drop(&mut self) {
        if kept_template().is_none() {
            let _ = std::fs::remove_dir_all(&self.0);
        }
    }
}

/// The one for all programs of a run, which the runner removes.
fn kept_template() -> Option<PathBuf> {
    std::env::var_os("PGR_TEST_TEMPLATE").map(PathBuf::from)
}

fn template() -> Arc<Template> {
    static TEMPLATE: Mutex<(u32, Weak<Template>)> = Mutex::new((0, Weak::new()));
    let mut last = TEMPLATE.lock().expect("nothing fails while it is locked");
    last.1.upgrade().unwrap_or_else(|| {
        let dir = format!("pgr-test-initdb-{}-{}", std::process::id(), last.0);
        let next = Arc::new(Template(
            kept_template().unwrap_or_else(|| std::env::temp_dir().join(dir)),
        ));
        *last = (last.0 + 1, Arc::downgrade(&next));
        next
    })
}

/// A running group in a folder of its own.
pub struct TestGroup {
    group: Option<LocalGroup>,
    template: Arc<Template>,
    /// Databases that the test does not write to, and that are not compared.
    pub unused: &'static [&'static str],
    /// Whether nothing may have been in the way of a helper.
    keeps_rule: AtomicBool,
    /// Those of its members when it came up.
    incarnations: Vec<Option<i32>>,
    /// Whether the test causes a fault that may cost a member its locks.
    has_faults: AtomicBool,
    /// Set if other tests may use the group afterwards.
    baseline: Option<shared::Baseline>,
}

/// The changesets in the group log of a member that runs, those of each member in its order.
pub fn changesets(group: &TestGroup, number: usize) -> Vec<Bytes> {
    let server = group.member(number).expect("member");
    let disk = FileDisk::open(server.data.join("pg_group/log"));
    let mut found = BTreeMap::new();
    for name in disk.list().expect("the group's log") {
        let bytes = disk.whole(&name).expect("read");
        // The next one is made before it is written to.
        let Some(header) = Header::decode(&bytes) else {
            continue;
        };
        for record in Scan::new(&header, bytes).map(|found| found.record) {
            if let Record::Entry(entry) = record
                && entry.kind == EntryKind::Batch
            {
                found.extend(decode_batch(entry.data).expect("a batch"));
            }
        }
    }
    let message = |payload| message::parse(&payload).expect("a message");
    found
        .into_values()
        .filter_map(|payload| match message(payload) {
            Message::Changeset(_, bytes) => Some(bytes),
            _ => None,
        })
        .collect()
}

impl Deref for TestGroup {
    type Target = LocalGroup;
    fn deref(&self) -> &LocalGroup {
        self.group.as_ref().expect("until the drop")
    }
}

impl DerefMut for TestGroup {
    fn deref_mut(&mut self) -> &mut LocalGroup {
        self.group.as_mut().expect("until the drop")
    }
}

impl Drop for TestGroup {
    fn drop(&mut self) {
        let Some(group) = self.group.take() else {
            return;
        };
        let incidents = incidents::judge(&group);
        if std::thread::panicking() || incidents.is_err() {
            self.baseline = None;
            show_logs(&group);
            if std::env::var_os("PGR_TEST_KEEP").is_some() {
                eprintln!("kept: {}", group.dir.display());
                let _ = group.stop_all(local_group::server::StopMode::Immediate);
                return fail_on(incidents);
            }
        }
        let is_shared =
            (self.baseline.take()).is_some_and(|baseline| shared::keep(&group, baseline));
        let dir = group.dir.clone();
        let port = group.servers.first().map(|server| server.port);
        if !is_shared {
            match group.purge() {
                Ok(()) => port.into_iter().for_each(ports::retire),
                Err(error) => eprintln!("cleaning up {}: {error}", dir.display()),
            }
        }
        fail_on(incidents);
    }
}

/// Prints the end of each member's log.
pub fn show_logs(group: &LocalGroup) {
    for server in &group.servers {
        let tail = server.log_tail(60);
        eprintln!("--- log of member {} ---\n{tail}", server.number);
    }
}

/// Fails a test from a destructor. If it has failed already, this only adds what may be the cause.
pub fn fail_on(verdict: Result<(), String>) {
    match verdict {
        Err(fault) if std::thread::panicking() => eprintln!("{fault}"),
        Err(fault) => panic!("{fault}"),
        Ok(()) => {}
    }
}

/// The top folder of the checkout.
pub fn checkout() -> PathBuf {
    let own = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    own.ancestors().nth(2).expect("tests/support").into()
}

/// Where the servers' programs are. A relative `PGR_BINDIR` begins at the top of the checkout.
pub fn bin_dir() -> PathBuf {
    checkout().join(std::env::var_os("PGR_BINDIR").unwrap_or_else(|| "build/check/bin".into()))
}

/// The release of PostgreSQL in these programs, such as `18.7`.
pub fn postgres_version() -> String {
    let mut pg_config = std::process::Command::new(bin_dir().join("pg_config"));
    let said = pg_config.arg("--version").output().expect("pg_config runs");
    let said = String::from_utf8_lossy(&said.stdout);
    said.split_whitespace().nth(1).expect("a version").into()
}

/// Sessions that wait for no other member before COMMIT.
pub const OPTIMISTS: &str = "replication_row_locks = commit
replication_consistency = eventual
";
/// Their members take ranges of sequences.
pub const RANGES: &str = "replication_sequence_range = 32\n";

/// Options of a small group with the defaults. Its database is created after it has begun.
pub fn options(members: usize) -> UpOptions {
    let mut options = UpOptions::new(bin_dir());
    options.members = members;
    options.port = ports::take();
    options.configuration =
        "shared_buffers = 64MB\nmax_wal_size = 1GB\nmax_connections = 60\nfsync = on\nrecovery_init_sync_method = syncfs\nlog_line_prefix = '%m [%p] %q%a '\n".into();
    options.beginning = Beginning::EmptyServer;
    options
}

/// The same for a test whose subject is sessions that don't wait for the rows of other members.
pub fn optimists(members: usize) -> UpOptions {
    let mut options = options(members);
    options.configuration += OPTIMISTS;
    options.configuration += RANGES;
    options
}

/// The same for a test whose subject is a group that replicates only one database.
pub fn one_database(members: usize) -> UpOptions {
    UpOptions {
        beginning: Beginning::OneDatabase,
        ..options(members)
    }
}

/// The same for a test whose subject is what a database had before its group began.
pub fn filled_first(members: usize) -> UpOptions {
    UpOptions {
        beginning: Beginning::FilledServer,
        ..options(members)
    }
}

/// A group of so many members whose replicated database holds what `init` makes.
pub fn group(name: &str, members: usize, init: &str) -> TestGroup {
    group_with(name, options(members), init)
}

/// The same with [`optimists`].
pub fn group_of_optimists(name: &str, members: usize, init: &str) -> TestGroup {
    group_with(name, optimists(members), init)
}

/// The same with [`TestGroup::bypass_locks`].
pub fn group_without_locks(name: &str, members: usize, init: &str) -> TestGroup {
    let group = group_of_optimists(name, members, init);
    group.bypass_locks();
    group
}

/// The same with other options.
pub fn group_with(name: &str, options: UpOptions, init: &str) -> TestGroup {
    let has_defaults =
        options.beginning == Beginning::EmptyServer && !options.configuration.contains(OPTIMISTS);
    count(has_defaults);
    let mut group = used_group(&options, init).unwrap_or_else(|| new_group(name, options, init));
    group.keeps_rule.store(has_defaults, Ordering::Relaxed);
    group.incarnations = group.current_incarnations();
    group
}

fn with_init(options: UpOptions, dir: &std::path::Path, init: &str) -> UpOptions {
    let file = dir.join("test.sql");
    std::fs::write(&file, init).expect("write the init file");
    UpOptions {
        init: Some(file),
        ..options
    }
}

fn used_group(options: &UpOptions, init: &str) -> Option<TestGroup> {
    let (used, baseline) = shared::take(options)?;
    ports::give_back(options.port);
    eprintln!("shares {}", used.dir.display());
    let mut group = TestGroup::of(Some(used));
    group.baseline = Some(baseline);
    let options = with_init(options.clone(), &group.dir, init);
    (group.fill(&group.servers[0], &options, &mut |_| {}))
        .and_then(|()| group.wait_in_step(TIMEOUT))
        .unwrap_or_else(|e| panic!("{e}"));
    Some(group)
}

fn new_group(name: &str, options: UpOptions, init: &str) -> TestGroup {
    // Two tests may use one name at the same time, but never one port.
    let name = format!("pgr-test-{name}-{}-{}", options.port, std::process::id());
    let dir = std::env::temp_dir().join(name);
    if dir.exists() {
        std::fs::remove_dir_all(&dir).expect("remove what an earlier run left");
    }
    std::fs::create_dir_all(&dir).expect("make the folder of the group");
    let mut options = with_init(options, &dir, init);
    let template = template();
    options.template = Some(template.0.clone());
    let made = LocalGroup::up(&dir, &options, &mut |_| {});
    // Whatever came up is cleaned up, also when the rest did not.
    let mut group = TestGroup::of(LocalGroup::open(&dir).ok());
    if let Err(error) = made {
        panic!("{error}");
    }
    group.baseline = shared::baseline(&group, &options);
    group
}

/// Tells the runner whether the current test has the defaults. One "no" counts for the whole test.
fn count(has_defaults: bool) {
    if let Some(path) = std::env::var_os("PGR_TEST_MODES") {
        let line = format!(
            "{has_defaults} {}\n",
            std::thread::current().name().unwrap_or_default()
        );
        let file = std::fs::File::options()
            .append(true)
            .create(true)
            .open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes()))
            .expect("PGR_TEST_MODES");
    }
}

/// What a member's log says about changesets that it could not apply.
fn failures_of_helpers(server: &Server) -> String {
    let log = std::fs::read_to_string(&server.log).unwrap_or_default();
    let of_helpers = |line: &&str| line.contains("could not apply");
    log.lines()
        .filter(of_helpers)
        .collect::<Vec<_>>()
        .join("; ")
}

impl TestGroup {
    /// Cleans up this group, if there is one, at its end.
    pub fn of(group: Option<LocalGroup>) -> TestGroup {
        TestGroup {
            group,
            template: template(),
            unused: &["postgres", "template1"],
            keeps_rule: AtomicBool::new(false),
            incarnations: Vec::new(),
            has_faults: AtomicBool::new(false),
            baseline: None,
        }
    }

    /// The setting that puts a server's socket into the group's folder. `pgr witness` needs it,
    /// because it would use /tmp. A killed server leaves the socket's lock file there, and no later
    /// server of that port starts while some process has the PID in that file.
    pub fn own_sockets(&self) -> String {
        format!("unix_socket_directories = '{}'", self.dir.display())
    }

    /// The folder for [`Server::initdb_once`].
    pub fn initdb_template(&self) -> &std::path::Path {
        &self.template.0
    }

    /// A connection to the replicated database of member `number`.
    pub fn client(&self, number: usize) -> Client {
        let server = self.member(number).expect("member");
        server
            .connect(&self.database)
            .unwrap_or_else(|e| panic!("{e}"))
    }

    /// The same with a setting of the session.
    pub fn client_with(&self, number: usize, name: &str, value: &str) -> Client {
        let mut client = self.client(number);
        client
            .batch_execute(&format!("SET {name} = {value}"))
            .unwrap_or_else(|e| panic!("member {number}: {name} = {value}: {e:?}"));
        client
    }

    /// Gives later sessions of the database the settings of [`optimists`].
    pub fn use_optimists(&self) {
        self.allow_blockers();
        count(false);
        for line in OPTIMISTS.lines() {
            self.execute(1, &format!("ALTER DATABASE app SET {line}"));
        }
    }

    /// Lets later sessions take no lock of the group, so that only certification and helpers keep
    /// them apart. That is the net below the locks, which otherwise only a fault reaches.
    pub fn bypass_locks(&self) {
        self.use_optimists();
        self.execute(1, "ALTER DATABASE app SET replication_maintenance = member");
        let extension = "SELECT count(*) FROM pg_extension WHERE extname = 'injection_points'";
        self.execute(1, "CREATE EXTENSION IF NOT EXISTS injection_points");
        for server in &self.servers {
            self.await_value(server, extension, 1);
            let attach = "SELECT injection_points_attach('replication-without-locks', 'notice')";
            self.execute(server.number, attach);
        }
    }

    /// A session that asks for its rows only at COMMIT, so that it can lose them.
    pub fn optimist(&self, number: usize) -> Client {
        self.allow_blockers();
        self.client_with(number, "replication_row_locks", "commit")
    }

    /// A session that sees a member as it is: however far behind, and without other members'
    /// sessions and locks.
    pub fn watcher(&self, number: usize) -> Client {
        watch(self.member(number).expect("member"), &self.database).expect("a session")
    }

    /// Creates the database `own`, which only this member has, and connects to it.
    pub fn local_database(&self, number: usize) -> Client {
        let server = self.member(number).expect("member");
        server.connect("own").unwrap_or_else(|_| {
            let mut client = server.connect("postgres").expect("a session");
            for sql in [
                "SET replication_local_databases = own",
                "CREATE DATABASE own",
            ] {
                client.batch_execute(sql).expect(sql);
            }
            server.connect("own").expect("a session")
        })
    }

    /// Runs SQL on a member.
    pub fn execute(&self, number: usize, sql: &str) {
        self.client(number)
            .batch_execute(sql)
            .unwrap_or_else(|e| panic!("member {number}: {sql}: {e:?}"));
    }

    /// The same, once the member shows all that others have committed.
    pub fn execute_caught_up(&self, number: usize, sql: &str) {
        self.client_with(number, "replication_consistency", "before")
            .batch_execute("SELECT")
            .unwrap_or_else(|e| panic!("member {number}: {e:?}"));
        self.execute(number, sql);
    }

    /// Waits until all members are in step and asserts that they hold the same rows, that commit
    /// and apply left no helper error anywhere, and returns how many rows were compared.
    pub fn assert_identical(&self) -> u64 {
        let report =
            verify::verify_except(self, self.unused, TIMEOUT).unwrap_or_else(|e| panic!("{e}"));
        assert!(
            report.differences.is_empty(),
            "members differ:\n{}",
            report.differences.join("\n")
        );
        let with_data = || self.running().filter(|server| !server.is_witness());
        assert_eq!(report.members, with_data().count());
        for server in with_data() {
            let group = status::group_state(server).unwrap_or_else(|e| panic!("{e}"));
            assert_eq!(
                group.helper_errors,
                0,
                "member {}: helpers failed: {}\n{}",
                server.number,
                failures_of_helpers(server),
                server.log_tail(60)
            );
            if group.state == "lagging" {
                await_state(server, "online");
            } else {
                assert_eq!(group.state, "online", "member {}", server.number);
            }
            if self.keeps_rule.load(Ordering::Relaxed) {
                self.assert_no_blockers(server);
            }
            let log = std::fs::read_to_string(&server.log).unwrap_or_default();
            let differing = log.lines().find(|l| l.contains("changed other rows"));
            assert_eq!(differing, None, "member {}", server.number);
        }
        report.rows
    }

    /// Allows a member these incidents. Any other one fails the test when the group is dropped.
    pub fn declare(&self, number: usize, incidents: &[Incident]) {
        incidents::declare(&self.server(number), incidents);
    }

    /// The same for all members, if the test does not choose which one is hit.
    pub fn declare_for_all(&self, incidents: &[Incident]) {
        (self.servers.iter()).for_each(|server| incidents::declare(server, incidents));
    }

    /// For a test whose sessions leave the defaults, or whose triggers run in helpers.
    pub fn allow_blockers(&self) {
        self.keeps_rule.store(false, Ordering::Relaxed);
    }

    /// For a test that pauses, replaces or cuts off a member. Sessions may be in the way of helpers
    /// once a member has lost its locks.
    pub fn allow_lost_locks(&self) {
        self.has_faults.store(true, Ordering::Relaxed);
    }

    fn current_incarnations(&self) -> Vec<Option<i32>> {
        let sql = "SELECT incarnation FROM pg_stat_get_replication_group()";
        let of = |server| {
            watch(server, "postgres")
                .ok()?
                .query_one(sql, &[])
                .ok()?
                .get(0)
        };
        self.servers.iter().map(of).collect()
    }

    /// Without a fault, a helper waits only for earlier commits, and aborts nobody.
    fn assert_no_blockers(&self, server: &Server) {
        let tells_of_fault = |server: &Server| {
            std::fs::read_to_string(&server.log).is_ok_and(|log| log.contains("has lost its locks"))
        };
        // A coordinator that ends in order takes its locks with it, and logs no loss.
        let has_restarted = || !self.current_incarnations().starts_with(&self.incarnations);
        let sql = "SELECT string_agg(b::text, ' ') FROM pg_stat_get_replication_blockers() b WHERE waits > 0";
        let found: Option<String> = watch(server, "postgres")
            .and_then(|mut client| client.query_one(sql, &[]))
            .expect(sql)
            .get(0);
        let has_lost_locks = self.servers.iter().any(tells_of_fault);
        let is_excused = has_lost_locks && self.has_faults.load(Ordering::Relaxed);
        if has_lost_locks && !is_excused && !has_restarted() {
            eprintln!("a member has lost its locks, which the test does not expect");
        }
        assert!(
            found.is_none() || is_excused || has_restarted(),
            "in the way of helpers on member {}: {found:?}",
            server.number
        );
    }

    /// State of a member.
    pub fn state(&self, number: usize) -> status::GroupState {
        status::group_state(self.member(number).expect("member")).unwrap_or_else(|e| panic!("{e}"))
    }

    /// Starts a member that was killed or stopped, and waits until it is online.
    pub fn start(&self, number: usize) {
        let server = self.member(number).expect("member");
        server.start(TIMEOUT).unwrap_or_else(|e| panic!("{e}"));
        self.await_online(number);
    }

    /// Restarts a member with more lines in its configuration, and waits until it is online.
    pub fn restart_with(&self, number: usize, lines: &str) {
        let server = self.member(number).expect("member");
        server.configure(lines).expect("configure");
        server.stop(StopMode::Fast).expect("stop");
        self.start(number);
    }

    /// Waits until a running member is open to clients.
    pub fn await_online(&self, number: usize) {
        let server = self.member(number).expect("member");
        status::wait_online(server, TIMEOUT).unwrap_or_else(|e| panic!("{e}"));
    }

    /// Waits until a query on a member answers with the wanted value.
    pub fn await_value(&self, server: &Server, sql: &str, wanted: i64) {
        await_answer(server, || server.connect(&self.database).ok(), sql, wanted);
    }

    /// The same for a [`TestGroup::watcher`].
    pub fn await_own(&self, server: &Server, sql: &str, wanted: i64) {
        await_answer(server, || watch(server, &self.database).ok(), sql, wanted);
    }
}

/// See [`TestGroup::watcher`].
pub fn watch(server: &Server, database: &str) -> Result<Client, Error> {
    let options = "options='-c replication_consistency=eventual -c replication_activity=member'";
    Client::connect(
        &format!("{} {options}", server.url(database)),
        postgres::NoTls,
    )
}

fn await_answer(server: &Server, connect: impl Fn() -> Option<Client>, sql: &str, wanted: i64) {
    let (mut last, mut client) = (None, None);
    let seen = local_group::server::wait_for(TIMEOUT, || {
        last = None;
        if let Some(mut open) = client.take().or_else(&connect)
            && let Ok(row) = open.query_one(sql, &[])
        {
            last = Some(row.get(0));
            client = Some(open);
        }
        (last == Some(wanted)).then_some(())
    });
    assert!(
        seen.is_some(),
        "member {}: {sql} gave {last:?}, not {wanted}",
        server.number
    );
}

/// Waits until a server has this state. A wait for `failed` declares that incident.
pub fn await_state(server: &Server, wanted: &str) -> status::GroupState {
    if wanted == "failed" {
        incidents::declare(server, &[Incident::Failure]);
    }
    let state = local_group::server::wait_for(TIMEOUT, || {
        status::group_state(server)
            .ok()
            .filter(|state| state.state == wanted)
    });
    state.unwrap_or_else(|| {
        panic!(
            "member {} is not {wanted}:\n{}",
            server.number,
            server.log_tail(30)
        )
    })
}

/// Checks all B-trees of tables in `public`, entry for entry against the heap and from the root;
/// how many. The database has amcheck.
pub fn check_trees(server: &Server) -> i64 {
    let sql = "SELECT count(*) FROM (SELECT bt_index_parent_check(i.indexrelid, true, true, true), pg_relation_size(i.indexrelid)
         FROM pg_index i JOIN pg_class t ON t.oid = i.indrelid JOIN pg_class x ON x.oid = i.indexrelid JOIN pg_am m ON m.oid = x.relam
         WHERE m.amname = 'btree' AND t.relnamespace = 'public'::regnamespace OFFSET 0) s";
    local_group::group::query_one(server, "app", sql).unwrap_or_else(|e| panic!("{e}"))
}

/// Tells threads of a scope to stop when it is dropped, also by a panic, which would wait for them.
pub struct Stop<'a>(pub &'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Asserts that SQL is refused with 0A000 and a hint, and returns the error's detail.
pub fn assert_refused(client: &mut Client, sql: &str) -> String {
    let error = client.batch_execute(sql).expect_err(sql);
    let refusal = error
        .as_db_error()
        .filter(|e| *e.code() == SqlState::FEATURE_NOT_SUPPORTED && e.hint().is_some());
    let refusal = refusal.unwrap_or_else(|| panic!("{sql}: {error:?}"));
    refusal.detail().unwrap_or_default().to_owned()
}

impl TestGroup {
    /// Waits until a server has replaced its data, and is back as member `number`. That declares
    /// the resync, and the failure that has led to it.
    pub fn await_resync(&self, server: &Server, number: i32) {
        incidents::declare(server, &[Incident::Failure, Incident::Resync]);
        self.allow_lost_locks();
        let is_new = || {
            let state = status::group_state(server).ok()?;
            (state.state == "online" && state.member == number).then_some(())
        };
        let back = local_group::server::wait_for(TIMEOUT, is_new);
        back.unwrap_or_else(|| panic!("no new copy:\n{}", server.log_tail(60)));
    }

    /// Does `work` while a member runs as an ordinary server. That ends with a crash, which the
    /// result of `work` outlives.
    pub fn outside_of_group<T>(&self, number: usize, work: impl FnOnce() -> T) {
        use local_group::server::StopMode;
        let server = self.member(number).expect("member");
        let (state, aside) = (server.data.join("pg_group.state"), self.dir.join("state"));
        let configuration = server.data.join("postgresql.conf");
        let configured = std::fs::read(&configuration).expect("read");
        server.stop(StopMode::Fast).expect("stop");
        std::fs::rename(&state, &aside).expect("rename");
        server
            .configure("replication_gcs = ''\n")
            .expect("configure");
        self.start_quietly(number);
        let _result = work();
        self.execute(number, "CHECKPOINT");
        server.stop(StopMode::Immediate).expect("stop");
        std::fs::rename(&aside, &state).expect("rename");
        std::fs::write(&configuration, configured).expect("write");
        self.start(number);
    }

    /// Changes the `replication_gcs` of a server for its next start.
    pub fn edit_gcs(&self, server: &Server, from: &str, to: &str) {
        let text = std::fs::read_to_string(server.data.join("postgresql.conf")).expect("read");
        let line = text
            .lines()
            .rfind(|line| line.starts_with("replication_gcs"))
            .expect("a setting");
        assert!(line.contains(from), "{line}");
        server
            .configure(&format!("{}\n", line.replacen(from, to, 1)))
            .expect("configure");
    }

    /// Starts a member and waits only until the server accepts connections.
    pub fn start_quietly(&self, number: usize) {
        self.member(number)
            .expect("member")
            .start(TIMEOUT)
            .unwrap_or_else(|e| panic!("{e}"));
    }
}
