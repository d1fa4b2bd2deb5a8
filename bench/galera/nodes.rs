//! Nodes of a MariaDB Galera cluster on the benchmark's wire, from Debian's packages.

use crate::wire::FAR;
use local_group::Account;
use local_group::server::wait_for;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const PROVIDER: &str = "/usr/lib/galera/libgalera_smm.so";
const FIRST_PORT: u16 = 6401;
/// Ports of a node for its cluster, above its port for clients.
const TRAFFIC: u16 = 100;
const TRANSFER: u16 = 200;
const COPY: u16 = 300;
const TIMEOUT: Duration = Duration::from_secs(60);
pub const USER: &str = "bench";
pub const DATABASE: &str = "bench";

/// What the comparison needs and this machine lacks.
pub fn missing() -> Option<&'static str> {
    if !Path::new(PROVIDER).exists() {
        return Some("galera-4");
    }
    let runs = |program: &str| Command::new(program).arg("--version").output().is_ok();
    ["sysbench", "mariadbd", "mariadb-install-db", "rsync"]
        .into_iter()
        .find(|program| !runs(program))
}

/// The nodes, which end with it.
pub struct Cluster {
    account: Account,
    dir: PathBuf,
    nodes: Vec<Child>,
}

impl Cluster {
    pub fn new(dir: &Path, count: usize) -> Cluster {
        std::fs::create_dir(dir).expect("folder of the cluster");
        let account = Account::for_dir(dir).unwrap_or_else(|e| panic!("{e}"));
        account.own(dir).unwrap_or_else(|e| panic!("{e}"));
        let mut cluster = Cluster {
            account,
            dir: dir.to_owned(),
            nodes: Vec::new(),
        };
        for number in 0..count {
            cluster.start(number);
        }
        let create = format!(
            "CREATE DATABASE {DATABASE}; CREATE USER {USER}@'%'; GRANT ALL ON {DATABASE}.* TO {USER}@'%'"
        );
        cluster.ask(0, &create).expect("create the database");
        cluster
    }

    pub fn ports(&self) -> impl Iterator<Item = u16> {
        FIRST_PORT..FIRST_PORT + self.nodes.len() as u16
    }

    pub fn processes(&self) -> impl Iterator<Item = Pid> {
        self.nodes
            .iter()
            .map(|node| Pid::from_raw(node.id().cast_signed()))
    }

    fn socket(&self, number: usize) -> PathBuf {
        self.dir.join(format!("{number}.sock"))
    }

    /// A new node gets the data of another one by rsync.
    fn start(&mut self, number: usize) {
        let port = FIRST_PORT + number as u16;
        let data = self.dir.join(number.to_string());
        let installed = self
            .account
            .command("mariadb-install-db", &self.dir)
            .args([
                "--no-defaults",
                "--auth-root-authentication-method=normal",
                "--skip-test-db",
            ])
            .arg(format!("--datadir={}", data.display()))
            .output()
            .expect("mariadb-install-db");
        assert!(
            installed.status.success(),
            "{}",
            String::from_utf8_lossy(&installed.stderr)
        );
        let others: Vec<String> = (0..number)
            .map(|other| format!("{FAR}:{}", FIRST_PORT + other as u16 + TRAFFIC))
            .collect();
        let log = std::fs::File::create(self.dir.join(format!("{number}.log"))).expect("a log");
        let (traffic, transfer) = (port + TRAFFIC, port + TRANSFER);
        let node = self
            .account
            .command("mariadbd", &self.dir)
            .arg("--no-defaults")
            .arg(format!("--datadir={}", data.display()))
            .arg(format!("--socket={}", self.socket(number).display()))
            .arg(format!("--port={port}"))
            .args(["--bind-address=127.0.0.1", "--skip-name-resolve", "--binlog-format=ROW"])
            .args(["--innodb-autoinc-lock-mode=2", "--innodb-buffer-pool-size=512M", "--innodb-log-file-size=1G"])
            .args(["--wsrep-on=ON", "--wsrep-slave-threads=4"])
            .arg(format!("--wsrep-provider={PROVIDER}"))
            .arg(format!("--wsrep-cluster-address=gcomm://{}", others.join(",")))
            .arg(format!("--wsrep-sst-receive-address=127.0.0.1:{}", port + COPY))
            .arg(format!("--wsrep-node-address={FAR}:{traffic}"))
            .arg(format!(
                "--wsrep-provider-options=gmcast.listen_addr=tcp://0.0.0.0:{traffic};ist.recv_addr=127.0.0.1:{transfer}"
            ))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("mariadbd");
        self.nodes.push(node);
        let size = (number + 1).to_string();
        let joined = wait_for(TIMEOUT, || {
            let status = self.ask(
                number,
                "SHOW STATUS WHERE Variable_name IN ('wsrep_cluster_size', 'wsrep_ready')",
            )?;
            let is_member = status.contains("wsrep_ready\tON");
            (is_member && status.contains(&format!("wsrep_cluster_size\t{size}"))).then_some(())
        });
        joined.unwrap_or_else(|| panic!("node {number} does not join: {}", self.dir.display()));
    }

    fn ask(&self, number: usize, sql: &str) -> Option<String> {
        let output = self
            .account
            .command("mariadb", &self.dir)
            .args([
                "--no-defaults",
                "--user=root",
                "--batch",
                "--skip-column-names",
            ])
            .arg(format!("--socket={}", self.socket(number).display()))
            .arg(format!("--execute={sql}"))
            .output()
            .ok()?;
        (output.status.success()).then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            let _ = kill(Pid::from_raw(node.id().cast_signed()), Signal::SIGKILL);
            let _ = node.wait();
        }
    }
}
