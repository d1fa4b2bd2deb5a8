//! Equal machines on one: each server may use a share of a processor, by the kernel's control
//! groups. Clients stay outside.

use local_group::Server;
use nix::unistd::Pid;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The default of Linux and of Kubernetes.
const PERIOD_US: u32 = 100_000;

/// The control groups of a benchmark, one for each server.
pub struct CpuQuotas {
    share: f64,
    parent: PathBuf,
    version: Version,
    made: Vec<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

impl CpuQuotas {
    /// Each server gets `share` of a processor, which may be more than one.
    ///
    /// # Errors
    /// There are no control groups for processors, or this account may not make any.
    pub fn new(share: f64) -> io::Result<CpuQuotas> {
        let root = Path::new("/sys/fs/cgroup");
        let unified = fs::read_to_string(root.join("cgroup.controllers")).unwrap_or_default();
        let (parent, version) = if unified.split_whitespace().any(|c| c == "cpu") {
            fs::write(root.join("cgroup.subtree_control"), "+cpu")?;
            (root.to_owned(), Version::Two)
        } else {
            (root.join("cpu"), Version::One)
        };
        let mut quotas = CpuQuotas {
            share,
            parent,
            version,
            made: Vec::new(),
        };
        quotas.make("probe")?;
        Ok(quotas)
    }

    fn make(&mut self, name: &str) -> io::Result<PathBuf> {
        let name = format!("pgr-bench-{}-{name}", std::process::id());
        let dir = self.parent.join(name);
        // An earlier one stays if a process began or ended in it while it was emptied.
        match fs::create_dir(&dir) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            made => made?,
        }
        self.made.push(dir.clone());
        let quota = (self.share * f64::from(PERIOD_US)) as u32;
        match self.version {
            Version::One => {
                fs::write(dir.join("cpu.cfs_period_us"), PERIOD_US.to_string())?;
                fs::write(dir.join("cpu.cfs_quota_us"), quota.to_string())?;
            }
            Version::Two => fs::write(dir.join("cpu.max"), format!("{quota} {PERIOD_US}"))?,
        }
        Ok(dir)
    }

    /// Ends all limits.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn lift(&self) -> io::Result<()> {
        let outside = self.parent.join("cgroup.procs");
        for dir in &self.made {
            for process in fs::read_to_string(dir.join("cgroup.procs"))?.lines() {
                // It may have ended.
                let _ = fs::write(&outside, process);
            }
        }
        Ok(())
    }

    /// Limits one process with its threads.
    ///
    /// # Errors
    /// The kernel refuses.
    #[allow(dead_code, reason = "not all benchmarks have other servers")]
    pub fn limit_process(&mut self, name: &str, pid: Pid) -> io::Result<()> {
        let processes = self.make(name)?.join("cgroup.procs");
        fs::write(processes, pid.to_string())
    }

    /// Limits a running server and all processes that it will start.
    ///
    /// # Errors
    /// The kernel refuses.
    fn limit(&mut self, server: &Server) -> io::Result<()> {
        let processes = self.make(&server.port.to_string())?.join("cgroup.procs");
        let Some(postmaster) = server.pid() else {
            return Err(io::Error::other("the server is not running"));
        };
        fs::write(&processes, postmaster.to_string())?;
        // What starts from now on is in the group. What was there before may have ended.
        for process in server.processes() {
            let _ = fs::write(&processes, process.to_string());
        }
        Ok(())
    }
}

/// Gives each of these servers `share` of a processor, or says why they have no limits.
pub fn for_servers<'a>(
    share: f64,
    servers: impl Iterator<Item = &'a Server>,
) -> Result<CpuQuotas, String> {
    if share == 0.0 {
        return Err("BENCH_CPU=0".to_owned());
    }
    let mut quotas = CpuQuotas::new(share).map_err(|e| format!("no CPU quotas: {e}"))?;
    for server in servers {
        (quotas.limit(server)).map_err(|e| format!("no CPU quota for a server: {e}"))?;
    }
    Ok(quotas)
}

/// What each server has of the machine.
pub fn describe(quotas: &Result<CpuQuotas, String>) -> String {
    match quotas {
        Ok(quotas) => format!("equal machines: {:.2} processors a server", quotas.share),
        Err(why) => format!("no equal machines, all servers share the processors: {why}"),
    }
}

impl Drop for CpuQuotas {
    fn drop(&mut self) {
        // After a failure, some servers would otherwise keep their limits while others have none.
        let _ = self.lift();
        for dir in &self.made {
            let _ = fs::remove_dir(dir);
        }
    }
}
