//! Hosts, each with a disk. Each runs a member of a group, a server of a stock primary with
//! standbys, and perhaps a member of a group of another build. Only one of these has clients at a
//! time.

use crate::disk::Disk;
use crate::memory::MemoryLimit;
use crate::servers::{SLOW, plain, standby_of};
use crate::settings::setting;
use crate::wire::{self, FAR, NEAR};
use local_group::server::{StopMode, wait_closely};
use local_group::{Account, Server, status};
use pgr_core::datadir::join_signal;
use pgr_core::gcs::options::DEFAULT_SECRET;
use postgres::Client;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// A member listens for the others at its port plus this.
const GROUP_PORT_OFFSET: u16 = 500;
/// The ports at which servers listen. The system gives others to connections.
const LISTENING: std::ops::Range<u16> = 7000..8000;
const FLUSH: Duration = Duration::from_millis(1);
const COLD_READ: Duration = Duration::from_millis(2);
/// Memory of a server with cold data. pgbench's tables have three times as much.
const COLD_MEGABYTES: u64 = 250;

/// Whether the data fits into memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Data {
    Warm,
    Cold,
    /// There is hardly any.
    Small,
}

impl Data {
    fn configuration(self) -> &'static str {
        match self {
            Data::Warm | Data::Small => {
                "shared_buffers = 512MB\nmax_connections = 1100\nmax_wal_size = 3GB\nwal_keep_size = 512MB\n"
            }
            Data::Cold => {
                "shared_buffers = 32MB\nmax_wal_size = 512MB\nwal_keep_size = 1GB\nautovacuum = off\n"
            }
        }
    }

    fn scale(self) -> &'static str {
        match self {
            Data::Warm => "10",
            Data::Cold => "50",
            Data::Small => "1",
        }
    }
}

pub struct Hosts {
    pub members: Vec<Server>,
    /// The primary, and its standbys.
    pub stock: Vec<Server>,
    /// The group of `BENCH_BASELINE`; empty without that.
    pub baseline: Vec<Server>,
    pub dir: PathBuf,
    limits: Vec<MemoryLimit>,
    disks: Vec<Disk>,
}

pub fn done<T>(outcome: local_group::Result<T>) -> T {
    outcome.unwrap_or_else(|e| panic!("{e}"))
}

pub fn sql(server: &Server, sql: &str) {
    done(server.execute("app", sql, sql));
}

impl Hosts {
    pub fn make(data: Data, count: u16) -> Hosts {
        let dir = std::env::temp_dir().join(format!("pgr-zones-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("folder of the benchmark");
        let account = done(Account::for_dir(&dir));
        done(account.own(&dir));
        let disks = Vec::from_iter((1..=count).map(|n| Disk::mount(&dir.join(format!("host{n}")))));
        let build = support::checkout().join("build");
        let servers = |name: &str, port: u16| {
            let server = |(n, disk): (u16, &Disk)| {
                done(account.own(&disk.folder));
                Server {
                    number: usize::from(n) + 1,
                    data: disk.folder.join(name),
                    log: dir.join(format!("{name}{n}.log")),
                    port: port + n,
                    bin: match name {
                        "pgsql" => setting("PGR_BINDIR", build.join("pgsql/bin")),
                        "baseline" => baseline_programs().unwrap_or_default(),
                        _ => build.join(name).join("bin"),
                    },
                    account: account.clone(),
                }
            };
            (0..).zip(&disks).map(server).collect()
        };
        let (members, stock) = (servers("pgsql", 7001), servers("stock", 7011));
        let baseline = match baseline_programs().filter(|_| data == Data::Warm) {
            Some(_) => servers("baseline", 7021),
            None => Vec::new(),
        };
        let limits = Vec::new();
        let mut hosts = Hosts {
            members,
            stock,
            baseline,
            dir,
            limits,
            disks,
        };
        make_group(&hosts.members, data);
        make_group(&hosts.baseline, data);
        hosts.make_primary(data);
        match data {
            Data::Warm => hosts.warm_up(),
            Data::Cold => hosts.cool_down(),
            Data::Small => {}
        }
        hosts.disks.iter().for_each(|disk| disk.flushes.set(FLUSH));
        hosts
    }

    pub fn all(&self) -> impl Iterator<Item = &Server> {
        self.members.iter().chain(&self.stock).chain(&self.baseline)
    }

    fn make_primary(&self, data: Data) {
        let primary = &self.stock[0];
        fill(
            primary,
            data,
            &format!("listen_addresses = '127.0.0.1,{NEAR}'\n"),
        );
        let rules = primary.data.join("pg_hba.conf");
        let trust = std::fs::read_to_string(&rules).expect("pg_hba.conf");
        std::fs::write(
            &rules,
            format!("{trust}host replication all {FAR}/32 trust\nhost all all {FAR}/32 trust\n"),
        )
        .expect("pg_hba.conf");
        sql(primary, "SELECT pg_reload_conf()");
        for standby in &self.stock[1..] {
            let name = format!("s{}", standby.number);
            done(standby_of(standby, primary, &name));
            let source = format!(
                "host={FAR} port={} user=postgres application_name={name}",
                primary.port
            );
            set(standby, "primary_conninfo", &source);
            // Readers there must not be cancelled.
            set(standby, "hot_standby_feedback", "on");
        }
        let standbys = self.stock.len() - 1;
        // With the primary, these are a majority.
        let quorum = format!("ANY {} (*)", self.stock.len() / 2);
        set(primary, "synchronous_standby_names", &quorum);
        let streams = format!(
            "SELECT count(*) FROM pg_stat_replication WHERE client_addr = '{FAR}' AND sync_state = 'quorum'"
        );
        let mut client = done(primary.connect("app"));
        wait_closely(SLOW, || {
            (number(&mut client, &streams) == standbys as i64).then_some(())
        })
        .expect("all standbys stream");
    }

    /// Loads all tables into shared buffers, and has their full pages written to WAL.
    fn warm_up(&self) {
        let all = [&self.members, &self.stock, &self.baseline];
        for servers in all.into_iter().filter(|servers| !servers.is_empty()) {
            sql(&servers[0], "CREATE EXTENSION pg_prewarm;
                UPDATE pgbench_accounts SET abalance = 1 WHERE aid % 50 = 0;
                UPDATE stock SET ytd = 1 WHERE item % 20 = 0; UPDATE customer SET payments = 1 WHERE id % 5 = 0");
            catch_up(servers, &servers[0]);
            for server in servers {
                sql(
                    server,
                    "SELECT pg_prewarm(oid) FROM pg_class WHERE relnamespace IN ('public'::regnamespace, 'shop'::regnamespace) AND relkind IN ('r', 'i')",
                );
            }
        }
    }

    /// Restarts all servers with empty caches, little memory, and slow reads.
    fn cool_down(&mut self) {
        self.all()
            .for_each(|server| done(server.stop(StopMode::Fast)));
        self.disks.iter().for_each(Disk::forget_cache);
        let start = |server: &Server| {
            done(server.start(SLOW));
            MemoryLimit::new(server, COLD_MEGABYTES)
        };
        self.limits = self.all().map(start).collect();
        self.members
            .iter()
            .for_each(|member| done(status::wait_online(member, SLOW)));
        self.disks.iter().for_each(|disk| disk.reads.set(COLD_READ));
    }

    /// Lets the disk of a host take so long for a flush, or the usual time.
    pub fn slow_down(&self, place: usize, flush: Option<Duration>) {
        self.disks[place].flushes.set(flush.unwrap_or(FLUSH));
    }

    /// The place of the leader in `members`.
    pub fn leader(&self) -> usize {
        let mut client = done(self.members[0].connect("app"));
        let leader =
            "SELECT coalesce(min(member_id), 0) FROM pg_stat_replication_health WHERE is_leader";
        let place = wait_closely(SLOW, || {
            usize::try_from(number(&mut client, leader) - 1).ok()
        });
        place.expect("a leader")
    }

    /// Panics unless all members have the same rows.
    pub fn compare(&self) {
        catch_up(&self.members, &self.members[0]);
        self.disks
            .iter()
            .for_each(|disk| disk.reads.set(Duration::ZERO));
        let ports = Vec::from_iter(self.members.iter().map(|member| member.port.to_string()));
        let hosts = vec!["127.0.0.1"; ports.len()].join(",");
        let all = format!(
            "host={hosts} port={} user=postgres dbname=app",
            ports.join(",")
        );
        let output = self.members[0]
            .program("pgr")
            .args(["verify", &all])
            .output()
            .expect("pgr verify");
        assert!(output.status.success(), "the members differ: {output:?}");
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        self.all()
            .for_each(|server| drop(server.stop(StopMode::Immediate)));
        self.limits.clear();
        self.disks.clear();
        if !std::thread::panicking() {
            let _ = std::fs::remove_dir_all(&self.dir);
        }
    }
}

/// The programs of another build, with which the group takes turns.
pub fn baseline_programs() -> Option<PathBuf> {
    std::env::var_os("BENCH_BASELINE").map(PathBuf::from)
}

fn make_group(members: &[Server], data: Data) {
    let Some((first, others)) = members.split_first() else {
        return;
    };
    let gcs = |member: &Server| wire::gcs(member.port + GROUP_PORT_OFFSET);
    fill(
        first,
        data,
        &format!("replication_gcs = '{}'\n", gcs(first)),
    );
    sql(first, "ALTER SYSTEM START REPLICATION IN GROUP app");
    for member in others {
        let (folder, from) = (member.data.to_string_lossy(), first.url("postgres"));
        done(member.run(
            "base backup",
            "pg_basebackup",
            &["-D", &folder, "-d", &from, "-c", "fast"],
        ));
        let secret = member.data.join(DEFAULT_SECRET);
        std::fs::copy(first.data.join(DEFAULT_SECRET), &secret).expect("the group's secret");
        done(member.account.own(&secret));
        std::fs::write(member.data.join(join_signal::NAME), "").expect("the signal to join");
        let (port, gcs, seed) = (member.port, gcs(member), first.port + GROUP_PORT_OFFSET);
        done(member.configure(&format!(
            "port = {port}\nreplication_gcs = '{gcs};seeds={FAR}:{seed}'\n"
        )));
        done(member.start(SLOW));
        done(status::wait_online(member, SLOW));
    }
}

/// The ports from which the connections between a server and the others were made.
pub fn ports(server: &Server) -> BTreeSet<u16> {
    let sockets = support::links::tool("ss", &["-Htnp", "dst", FAR]);
    let pids = server.processes();
    let own = sockets
        .lines()
        .filter(|line| pids.iter().any(|pid| line.contains(&format!("pid={pid},"))));
    let ports = own
        .flat_map(str::split_whitespace)
        .filter_map(|address| address.split_once(':')?.1.parse().ok());
    ports.filter(|port| !LISTENING.contains(port)).collect()
}

/// Starts a first server, and fills its database.
fn fill(server: &Server, data: Data, more: &str) {
    done(plain(
        server,
        &format!("checkpoint_timeout = 1h\n{}{more}", data.configuration()),
    ));
    done(server.run(
        "filling",
        "pgbench",
        &["-i", "-q", "-s", data.scale(), &server.url("app")],
    ));
    sql(
        server,
        "CREATE TABLE mark (id int PRIMARY KEY, n int8); INSERT INTO mark VALUES (1, 0)",
    );
    if data == Data::Warm {
        sql(server, include_str!("orders.sql"));
        sql(server, include_str!("shop.sql"));
        sql(server, "VACUUM ANALYZE");
    }
}

/// Changes a setting of a running server.
pub fn set(server: &Server, name: &str, value: &str) {
    sql(server, &format!("ALTER SYSTEM SET {name} = '{value}'"));
    sql(server, "SELECT pg_reload_conf()");
}

pub fn number(client: &mut Client, query: &str) -> i64 {
    let row = client.query_one(&format!("SELECT ({query})::int8"), &[]);
    row.unwrap_or_else(|e| panic!("{query}: {e:?}")).get(0)
}

/// Commits on `writer`, and returns how long it takes from then until all servers show that.
pub fn catch_up(servers: &[Server], writer: &Server) -> Duration {
    let mut clients = Vec::from_iter(servers.iter().map(|server| done(server.connect("app"))));
    let mut first = done(writer.connect("app"));
    let mark = first.query_one("UPDATE mark SET n = n + 1 RETURNING n", &[]);
    let (mark, begun): (i64, _) = (mark.expect("a mark").get(0), Instant::now());
    for client in &mut clients {
        let shown = wait_closely(SLOW, || {
            (number(client, "SELECT n FROM mark") == mark).then_some(())
        });
        shown.expect("all servers catch up");
    }
    begun.elapsed()
}
