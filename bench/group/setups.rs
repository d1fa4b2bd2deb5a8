//! The servers that are compared.

use crate::comparison::CONFIGURATION;
use crate::cpu_quota::{self, CpuQuotas};
use crate::servers::{SLOW, plain, standby_of};
use local_group::server::wait_for;
use local_group::{Account, LocalGroup, Server, UpOptions, verify};
use std::path::{Path, PathBuf};

/// One way to run pgbench.
pub struct Setup {
    /// Short name, for tables.
    pub name: &'static str,
    /// What it is.
    pub title: &'static str,
    /// Takes pgbench; several at once share the clients.
    pub writers: Vec<Server>,
    /// All servers whose processor time counts.
    pub servers: Vec<Server>,
    /// The database.
    pub database: String,
    /// Set on the writers before a run.
    pub before: Option<&'static str>,
}

/// All of them, and how to remove them.
pub struct Setups {
    /// In the order of the report.
    pub all: Vec<Setup>,
    pub group: LocalGroup,
    plain: Vec<Server>,
    dir: PathBuf,
    quotas: Result<CpuQuotas, String>,
}

/// What the set-ups are like.
pub struct Size {
    /// Of pgbench's tables.
    pub scale: u32,
    /// Of the group, and of the primary with its standbys.
    pub members: usize,
    /// Of a processor for each server; 0 for all that there are.
    pub cpu: f64,
}

impl Setups {
    /// Builds all set-ups.
    pub fn make(size: &Size) -> Setups {
        let Size {
            scale,
            members,
            cpu,
        } = *size;
        let root = support::checkout().join("build");
        let dir = std::env::temp_dir().join(format!("pgr-bench-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("folder of the benchmark");
        let account = Account::for_dir(&dir).unwrap_or_else(|e| panic!("{e}"));
        account.own(&dir).unwrap_or_else(|e| panic!("{e}"));
        let (stock, patched) = (root.join("stock/bin"), root.join("pgsql/bin"));
        let server = |number: usize, name: &str, port: u16, bin: &Path| Server {
            number,
            data: dir.join(name),
            log: dir.join(format!("{name}.log")),
            port,
            bin: bin.to_path_buf(),
            account: account.clone(),
        };
        let alone = server(1, "stock", 6101, &stock);
        let off = server(2, "off", 6102, &patched);
        let primary = server(3, "primary", 6103, &stock);
        // A commit is on a majority of the servers, as in the group.
        let names: Vec<String> = (1..members).map(|i| format!("s{i}")).collect();
        let waits = format!(
            "synchronous_standby_names = 'ANY {} ({})'\nsynchronous_commit = local\n",
            members / 2,
            names.join(", ")
        );
        for (server, more) in [(&alone, ""), (&off, ""), (&primary, &waits)] {
            done(plain(server, &format!("{CONFIGURATION}{more}")));
            fill(server, scale);
        }
        let mut standbys = Vec::new();
        for (i, name) in names.iter().enumerate() {
            let standby = server(4 + i, name, 6104 + i as u16, &stock);
            done(standby_of(&standby, &primary, name));
            standbys.push(standby);
        }
        println!("making a group of {members}");
        let mut options = UpOptions::new(patched);
        options.members = members;
        options.port = 6111;
        options.pgbench_scale = Some(scale);
        options.configuration = CONFIGURATION.to_owned();
        let group = LocalGroup::up(&dir.join("group"), &options, &mut |text| {
            println!("  {text}")
        })
        .unwrap_or_else(|e| panic!("{e}"));
        let with_standbys: Vec<Server> = std::iter::once(&primary)
            .chain(&standbys)
            .cloned()
            .collect();
        let setup = |name, title, writers: &[Server], servers: &[Server], before| Setup {
            name,
            title,
            writers: writers.to_vec(),
            servers: servers.to_vec(),
            database: "app".to_owned(),
            before,
        };
        let all = vec![
            setup(
                "stock",
                "stock PostgreSQL",
                std::slice::from_ref(&alone),
                std::slice::from_ref(&alone),
                None,
            ),
            setup(
                "off",
                "patched, replication off",
                std::slice::from_ref(&off),
                std::slice::from_ref(&off),
                None,
            ),
            setup(
                "standby on",
                "stock primary, synchronous standbys, on",
                std::slice::from_ref(&primary),
                &with_standbys,
                Some("on"),
            ),
            setup(
                "standby apply",
                "the same, remote_apply",
                std::slice::from_ref(&primary),
                &with_standbys,
                Some("remote_apply"),
            ),
            setup(
                "group one",
                "group, writes on one member",
                &group.servers[..1],
                &group.servers,
                None,
            ),
            setup(
                "group all",
                "group, writes on all members",
                &group.servers,
                &group.servers,
                None,
            ),
        ];
        let plain: Vec<Server> = [alone, off, primary].into_iter().chain(standbys).collect();
        for server in plain.iter().chain(&group.servers) {
            prewarm(server);
        }
        let quotas = cpu_quota::for_servers(cpu, plain.iter().chain(&group.servers));
        Setups {
            all,
            group,
            plain,
            dir,
            quotas,
        }
    }

    /// What each server has of the machine.
    pub fn machines(&self) -> String {
        let (servers, machines) = (self.group.servers.len(), cpu_quota::describe(&self.quotas));
        format!("{servers} servers; {machines}")
    }

    /// Lets each server use the whole machine from now on.
    pub fn lift_quotas(&self) {
        if let Ok(quotas) = &self.quotas {
            quotas.lift().unwrap_or_else(|e| panic!("CPU quotas: {e}"));
        }
    }

    /// The only server of a set-up that has one.
    pub fn server(&self, name: &str) -> Option<&Server> {
        self.all.iter().find(|s| s.name == name)?.servers.first()
    }

    /// Starts more stock servers, without pgbench's tables.
    pub fn more_stock(&mut self, count: usize) -> Vec<Server> {
        let like = self.plain[0].clone();
        let servers: Vec<Server> = (1..=count)
            .map(|i| Server {
                number: 100 + i,
                data: self.dir.join(format!("stock{i}")),
                log: self.dir.join(format!("stock{i}.log")),
                port: 6130 + i as u16,
                ..like.clone()
            })
            .collect();
        for server in &servers {
            done(plain(server, CONFIGURATION));
        }
        self.plain.extend(servers.iter().cloned());
        servers
    }

    /// Waits until all members of the group show everything.
    pub fn settle(&self) {
        self.group
            .wait_in_step(SLOW)
            .unwrap_or_else(|e| panic!("{e}"));
    }

    /// Whether the group's members still agree.
    pub fn verify(&self) -> Result<String, String> {
        let report = verify::verify(&self.group, SLOW).map_err(|e| e.to_string())?;
        if report.differences.is_empty() {
            Ok(format!(
                "{} rows identical on {} members at GID {}",
                report.rows, report.members, report.gid
            ))
        } else {
            Err(report.differences.join("\n"))
        }
    }
}

impl Drop for Setups {
    fn drop(&mut self) {
        let immediate = local_group::server::StopMode::Immediate;
        for server in self.plain.iter().rev() {
            let _ = server.stop(immediate);
        }
        let _ = self.group.stop_all(immediate);
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

fn done(outcome: local_group::Result<()>) {
    outcome.unwrap_or_else(|e| panic!("{e}"));
}

/// Loads pgbench's tables into shared buffers. Runs are too short for that.
fn prewarm(server: &Server) {
    let load = "DO $$ BEGIN
        IF NOT pg_is_in_recovery() THEN CREATE EXTENSION IF NOT EXISTS pg_prewarm; END IF;
        PERFORM pg_prewarm(oid) FROM pg_class WHERE relname LIKE 'pgbench%'; END $$";
    // The extension may still be on its way to this server.
    let loaded = wait_for(SLOW, || server.execute("app", "prewarming", load).ok());
    loaded.expect("pg_prewarm");
}

fn fill(server: &Server, scale: u32) {
    let (port, scale) = (server.port.to_string(), scale.to_string());
    done(
        server
            .run(
                "filling",
                "pgbench",
                &[
                    "-i",
                    "-q",
                    "-s",
                    &scale,
                    "-h",
                    "127.0.0.1",
                    "-p",
                    &port,
                    "-U",
                    "postgres",
                    "app",
                ],
            )
            .map(drop),
    );
}
