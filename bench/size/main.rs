//! A large, busy group lives through the jobs and faults of production. `README.md` has the
//! settings.

mod data;
mod jobs;
mod load;
#[path = "../settings.rs"]
mod settings;
mod watch;

use data::Size;
use jobs::Jobs;
use load::Load;
use local_group::server::StopMode;
use local_group::{LocalGroup, UpOptions, verify};
use settings::setting;
use std::time::{Duration, Instant};
use support::incidents::{self, Incident};

/// Only what one server would need, too. All settings of replication have their defaults.
const CONFIGURATION: &str = "shared_buffers = 1GB\nmax_wal_size = 4GB\nmax_connections = 550\n";
/// The member that is away, and later wiped. The others have the clients.
const THIRD: usize = 3;
const PATIENCE: Duration = Duration::from_secs(3600);

/// Removed in the end.
struct Group(LocalGroup);

impl Drop for Group {
    fn drop(&mut self) {
        let _ = self.0.stop_all(StopMode::Immediate);
        if std::thread::panicking() {
            self.0.servers.iter().for_each(|server| {
                println!("member {}:\n{}", server.number, server.log_tail(30));
            });
        }
        let _ = std::fs::remove_dir_all(&self.0.dir);
    }
}

fn must<T>(result: Result<T, impl std::fmt::Display>) -> T {
    result.unwrap_or_else(|e| panic!("{e}"))
}

fn up(size: Size) -> Group {
    let dir = std::env::temp_dir().join(format!("pgr-bench-size-{}", std::process::id()));
    let script = dir.with_extension("sql");
    must(std::fs::write(&script, size.script()));
    let usual = support::checkout().join("build/pgsql/bin");
    let mut options = UpOptions::new(setting("PGR_BINDIR", usual));
    options.port = 6441;
    options.configuration = CONFIGURATION.to_owned();
    options.init = Some(script.clone());
    let group = LocalGroup::up(&dir, &options, &mut |text| println!("  {text}"));
    let _ = std::fs::remove_file(script);
    Group(must(group))
}

fn main() {
    let lifetime = Duration::from_secs(60 * setting("BENCH_MINUTES", 45));
    let size = Size {
        megabytes: setting("BENCH_MEGABYTES", 5000),
        tables: setting("BENCH_TABLES", 20_000),
    };
    let (clients, rate) = (setting("BENCH_CLIENTS", 500), setting("BENCH_RATE", 200));
    let Group(group) = &up(size);
    let load = Load::start(group, size, clients, rate);
    let jobs = Jobs {
        group,
        size,
        load: &load,
        lifetime,
    };
    let begun = Instant::now();
    let rest = |time| {
        std::thread::sleep(time);
        String::new()
    };
    let phases: [(&str, &dyn Fn() -> String); 9] = [
        ("only the load", &|| rest(lifetime / 45)),
        ("CREATE INDEX", &|| jobs.index()),
        ("rewrite", &|| jobs.rewrite()),
        ("pg_dump", &|| jobs.dump()),
        ("pg_restore --jobs", &|| jobs.restore()),
        ("all tables", &|| jobs.all_tables()),
        ("a member is away", &|| jobs.absence()),
        ("a member is wiped", &|| jobs.wipe()),
        ("only the load", &|| {
            rest(lifetime.saturating_sub(begun.elapsed()).max(lifetime / 45))
        }),
    ];
    let mut report = format!("{size}, {clients} connections, {rate} commits a second\n");
    report += watch::HEADING;
    print!("{report}");
    for (name, job) in phases {
        let line = watch::phase(group, &load, name, job);
        print!("{line}");
        report += &line;
        if load.has_failed() {
            break;
        }
    }
    let failures = load.stop();
    must(std::fs::write(settings::results().join("size.txt"), report));
    assert_eq!(failures, [""; 0], "statements have failed");
    // The copy of the wiped member is the only incident.
    incidents::declare(must(group.member(THIRD)), &[Incident::Resync]);
    must(incidents::judge(group));
    let log = incidents::read(&must(group.member(THIRD)).log);
    assert_eq!(log.matches("restarts with a new copy").count(), 1);
    let compared = must(verify::verify(group, PATIENCE));
    assert_eq!(compared.differences, [""; 0]);
    println!(
        "no statement has failed; one copy; {} rows are identical on {} members",
        compared.rows, compared.members
    );
}
