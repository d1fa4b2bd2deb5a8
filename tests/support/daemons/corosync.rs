//! Real daemons of Corosync for a local group, in the network namespace of a test. Each member
//! shares `/run` and `/tmp` with a daemon of its own, at the member's loopback address.

#![allow(dead_code, reason = "each test target uses a part")]

use local_group::server::{StopMode, wait_for};
use local_group::{LocalGroup, Result, Server, status};
use nix::sched::{CloneFlags, unshare};
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Makes a machine of the folder `$0`, which still sees the other folders that are named. The file
/// in `/etc` has Corosync's sockets lie in `/run` or `/tmp`, not in the network namespace.
const MACHINE: &str = r#"set -e
    mount --make-rprivate /
    mount -t overlay -o "lowerdir=$0/etc:/etc" none /etc
    umask 022
    mkdir -p "$0/run" "$0/tmp"
    for kept; do mkdir -p "$0$kept" && mount --bind "$kept" "$0$kept"; done
    mount --rbind "$0/run" /run
    mount --rbind "$0/tmp" /tmp"#;

/// The daemons. They end with this value.
pub struct Corosync {
    dir: PathBuf,
    daemons: Vec<Child>,
}

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

impl Corosync {
    /// Whether daemons can be started. If not, the test is reported as skipped.
    pub fn is_available() -> bool {
        let can = nix::unistd::geteuid().is_root() && succeeds(Command::new("corosync").arg("-v"));
        if !can {
            eprintln!("skipped: Corosync must be installed, and needs root");
        }
        can
    }

    /// Starts a daemon for each member, and restarts the members beside theirs. They still use TCP.
    pub fn beside(group: &LocalGroup) -> Corosync {
        let mut corosync = Corosync {
            dir: group.dir.join("corosync"),
            daemons: Vec::new(),
        };
        let mut nodes = String::new();
        for server in &group.servers {
            let (n, host) = (server.number, group.group_host(server));
            assert!(succeeds(
                Command::new("ip").args(["address", "replace", &host, "dev", "lo"])
            ));
            nodes += &format!("node {{\nring0_addr: {host}\nnodeid: {n}\nname: m{n}\n}}\n");
        }
        for server in &group.servers {
            corosync
                .configure(server, &nodes)
                .expect("files for Corosync");
            let file = corosync.home(server).join("corosync.conf");
            let daemon = corosync.on(server, || {
                Command::new("corosync")
                    .arg("-fc")
                    .arg(file)
                    .stdin(Stdio::null())
                    .spawn()
            });
            corosync.daemons.push(daemon.expect("Corosync"));
        }
        for server in &group.servers {
            let has_all = || {
                let output = Command::new("corosync-cmapctl")
                    .arg("runtime.members")
                    .output()
                    .ok()?;
                let joined = String::from_utf8_lossy(&output.stdout)
                    .matches("= joined")
                    .count();
                (joined == group.servers.len()).then_some(())
            };
            let log = || fs::read_to_string(corosync.home(server).join("log")).unwrap_or_default();
            assert!(
                corosync.on(server, || wait_for(TIMEOUT, has_all)).is_some(),
                "{}",
                log()
            );
            (server.stop(StopMode::Fast))
                .and_then(|()| corosync.start(server))
                .and_then(|()| status::wait_online(server, TIMEOUT))
                .unwrap_or_else(|e| panic!("{e}"));
        }
        corosync
    }

    /// Starts a member beside its daemon.
    pub fn start(&self, server: &Server) -> Result<()> {
        self.on(server, || server.start(TIMEOUT))
    }

    fn home(&self, server: &Server) -> PathBuf {
        self.dir.join(server.number.to_string())
    }

    fn configure(&self, server: &Server, nodes: &str) -> std::io::Result<()> {
        let home = self.home(server);
        fs::create_dir_all(home.join("etc/libqb"))?;
        fs::write(home.join("etc/libqb/force-filesystem-sockets"), "")?;
        let (at, user) = (home.display(), &server.account.name);
        let configuration = format!(
            "totem {{\nversion: 2\ncluster_name: pgr\ntransport: knet\ntoken: 1000\n}}\nnodelist {{\n{nodes}}}\n\
             system {{\nstate_dir: {at}\nsched_rr: no\nmove_to_root_cgroup: no\n}}\nuidgid {{\nuid: {user}\n}}\n\
             logging {{\nto_syslog: no\nto_stderr: no\nto_logfile: yes\nlogfile: {at}/log\n}}\n"
        );
        fs::write(home.join("corosync.conf"), configuration)
    }

    /// Processes that `work` starts are on the machine of this member.
    fn on<T: Send>(&self, server: &Server, work: impl FnOnce() -> T + Send) -> T {
        let enter = || {
            unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWUTS).expect("namespaces");
            // A daemon finds itself in the list by this name.
            nix::unistd::sethostname(format!("m{}", server.number)).expect("a host name");
            let made = Command::new("sh")
                .args(["-c", MACHINE])
                .arg(self.home(server))
                .args(
                    [&self.dir, &server.bin]
                        .into_iter()
                        .flat_map(|dir| dir.parent()),
                )
                .output()
                .expect("sh");
            assert!(
                made.status.success(),
                "{}",
                String::from_utf8_lossy(&made.stderr)
            );
            work()
        };
        std::thread::scope(|scope| scope.spawn(enter).join().expect("a thread"))
    }
}

impl Drop for Corosync {
    fn drop(&mut self) {
        for daemon in &mut self.daemons {
            // In this way it removes its shared memory.
            let pid = nix::unistd::Pid::from_raw(daemon.id().cast_signed());
            let _ = nix::sys::signal::kill(pid, nix::sys::signal::SIGTERM);
            if wait_for(Duration::from_secs(10), || daemon.try_wait().ok()?).is_none() {
                let _ = daemon.kill().and_then(|()| daemon.wait());
            }
        }
    }
}
