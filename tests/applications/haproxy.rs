//! HAProxy, which passes each connection to the next member.

use crate::support::{PATIENCE, TestGroup};
use postgres_r::local_group::server::wait_for;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command};

const PROGRAM: &str = "/usr/sbin/haproxy";

pub struct HaProxy {
    pub port: u16,
    process: Child,
}

impl HaProxy {
    pub fn is_installed() -> bool {
        Path::new(PROGRAM).exists()
    }

    pub fn before(group: &TestGroup) -> HaProxy {
        let free = TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr());
        let port = free.expect("a free port").port();
        let servers = group.servers.iter();
        let servers: Vec<String> =
            (servers.map(|s| format!("  server m{} 127.0.0.1:{}\n", s.number, s.port))).collect();
        let configuration = format!(
            "global\n  maxconn 200\n  nbthread 1\nlisten group\n  mode tcp\n  bind 127.0.0.1:{port}\n  balance roundrobin\n  option redispatch 1\n  \
             timeout connect 10s\n  timeout client 5m\n  timeout server 5m\n{}",
            servers.concat()
        );
        let file = group.dir.join("haproxy.cfg");
        std::fs::write(&file, configuration).expect("write the configuration");
        let process = Command::new(PROGRAM)
            .arg("-f")
            .arg(file)
            .spawn()
            .expect("HAProxy");
        let started = HaProxy { port, process };
        wait_for(PATIENCE, || TcpStream::connect(("127.0.0.1", port)).ok()).expect("it listens");
        started
    }
}

impl Drop for HaProxy {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
