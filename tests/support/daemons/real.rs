//! The real programs. Their logs stay in a temporary folder if a test fails.

use super::System;
use super::port::{Port, retry};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const GATEWAY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../src/bin/appia-gateway");

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[derive(Default)]
pub struct Real {
    folder: PathBuf,
    commands: Vec<Command>,
    daemons: BTreeMap<usize, Process>,
    /// By which daemons find each other.
    gossip: Option<Process>,
    /// Those between daemons.
    ports: Vec<Port>,
}

impl Real {
    pub fn new(engine: &str, ports: &[Port]) -> Option<Real> {
        type Prepare = fn(&mut Real, &str, &[u16]);
        let (variable, prepare): (_, Prepare) = match engine {
            "spread" => ("SPREAD_BIN", Real::spread),
            "ensemble" => ("ENSEMBLED_BIN", Real::ensemble),
            "appia" => ("APPIA_CP", Real::appia),
            _ => panic!("{engine} has no such daemon"),
        };
        let program = std::env::var(variable).ok().filter(|v| !v.is_empty())?;
        let routes = fs::read_to_string("/proc/thread-self/net/route").expect("routes");
        assert!(
            routes
                .lines()
                .skip(1)
                .all(|route| route.starts_with("lo\t")),
            "with {variable}, run in: unshare -n sh -c 'ip link set lo up && COMMAND'"
        );
        let ports: Vec<u16> = ports.iter().map(|port| port.address.port()).collect();
        let name = format!("pgr-{engine}-{}-{}", std::process::id(), ports[0]);
        let mut real = Real::default();
        real.folder = std::env::temp_dir().join(name);
        fs::create_dir(&real.folder).expect("a folder");
        prepare(&mut real, &program, &ports);
        Some(real)
    }

    /// A segment for each daemon needs no broadcast. Spread tells daemons apart by their addresses.
    /// Version 5 wants them on an interface: `ip addr add 127.0.1.1/32 dev lo`, and so on.
    fn spread(&mut self, program: &str, ports: &[u16]) {
        let mut conf = format!("RuntimeDir = {}\n", self.folder.display());
        conf += "DaemonUser = daemon\nDaemonGroup = daemon\nSocketPortReuse = ON\n";
        conf += "MaxSessionMessages = 100000\n";
        for (machine, port) in (1..).zip(ports) {
            conf += &format!("Spread_Segment 127.0.{machine}.255:{port} {{\n");
            conf += &format!(
                "m{machine} 127.0.{machine}.1 {{\nD 127.0.{machine}.1\nC 127.0.0.1\n}}\n}}\n"
            );
            self.commands
                .push(command(program, &format!("-c spread.conf -n m{machine}")));
        }
        fs::write(self.folder.join("spread.conf"), conf).expect("a file");
    }

    /// The program `gossip` lies beside the daemon.
    fn ensemble(&mut self, program: &str, ports: &[u16]) {
        let file = self.folder.join("ensemble.conf");
        let mut conf = format!("ENS_GOSSIP_PORT={}\n", self.port());
        conf += "ENS_GOSSIP_HOSTS=127.0.0.1\nENS_HOST_IP=127.0.0.1\nENS_MODES=UDP\nENS_ID=pgr\n";
        // The default loses datagrams under load.
        conf += "ENS_SOCK_BUF=1000000\n";
        fs::write(&file, conf).expect("a file");
        let mut gossip = Command::new(Path::new(program).with_file_name("gossip"));
        gossip.env("ENS_CONFIG_FILE", &file);
        self.gossip = Some(spawn(&mut gossip, &self.folder, "gossip"));
        for port in ports {
            let mut daemon = command(program, &format!("-tcp_port {port}"));
            daemon.env("ENS_CONFIG_FILE", &file);
            self.commands.push(daemon);
        }
    }

    fn appia(&mut self, classes: &str, ports: &[u16]) {
        let classes = format!("{classes}:{}:{GATEWAY}", self.folder.display());
        let mut javac = command(
            "javac",
            "-Xlint:all -Werror Gossip.java Gateway.java TcpLayer.java TopLayer.java -d",
        );
        javac
            .arg(&self.folder)
            .env("CLASSPATH", &classes)
            .current_dir(GATEWAY);
        assert!(javac.status().expect("javac").success());
        let java = |arguments: String| {
            let mut java = command("java", &arguments);
            java.env("CLASSPATH", &classes);
            java
        };
        let gossip = self.port();
        let mut server = java(format!("Gossip 127.0.0.1:{gossip}"));
        self.gossip = Some(spawn(&mut server, &self.folder, "gossip"));
        for port in ports {
            let own = self.port();
            self.commands.push(java(format!(
                "Gateway {port} 127.0.0.1:{own} 127.0.0.1:{gossip}"
            )));
        }
    }

    fn port(&mut self) -> u16 {
        let port = Port::reserve();
        let number = port.address.port();
        self.ports.push(port);
        number
    }
}

fn command(program: &str, arguments: &str) -> Command {
    let mut command = Command::new(program);
    command.args(arguments.split(' '));
    command
}

fn spawn(command: &mut Command, folder: &Path, name: &str) -> Process {
    let path = folder.join(format!("{name}.log"));
    let log = || {
        File::options()
            .create(true)
            .append(true)
            .open(&path)
            .expect("a log")
    };
    command
        .current_dir(folder)
        .stdin(Stdio::null())
        .stdout(log())
        .stderr(log());
    Process(
        command
            .spawn()
            .unwrap_or_else(|e| panic!("{command:?}: {e}")),
    )
}

impl System for Real {
    fn start(&mut self, machine: usize, address: SocketAddr) {
        assert!(!self.daemons.contains_key(&machine), "it runs");
        let name = format!("m{}", machine + 1);
        let mut daemon = spawn(&mut self.commands[machine], &self.folder, &name);
        retry(|| {
            assert_eq!(daemon.0.try_wait()?, None, "{name} has ended");
            TcpStream::connect(address)
        });
        self.daemons.insert(machine, daemon);
    }

    fn kill(&mut self, machine: usize) {
        self.daemons.remove(&machine);
    }
}

impl Drop for Real {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the daemons' logs are in {}", self.folder.display());
        } else {
            let _ = fs::remove_dir_all(&self.folder);
        }
    }
}
