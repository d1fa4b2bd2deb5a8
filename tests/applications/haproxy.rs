//! HAProxy, which passes each connection to the next member.

use local_group::server::wait_for;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command};
use support::daemons::Port;
use support::{TIMEOUT, TestGroup};

const PROGRAM: &str = "/usr/sbin/haproxy";

pub struct HaProxy {
    pub port: u16,
    process: Child,
    _reserved: Port,
}

impl HaProxy {
    pub fn is_installed() -> bool {
        Path::new(PROGRAM).exists()
    }

    pub fn before(group: &TestGroup) -> HaProxy {
        let reserved = Port::reserve();
        let port = reserved.address.port();
        let servers = group.servers.iter();
        let servers: Vec<String> =
            (servers.map(|s| format!("  server m{} 127.0.0.1:{}\n", s.number, s.port))).collect();
        let configuration = format!(
            "global\n  maxconn 200\n  nbthread 1\nlisten group\n  mode tcp\n  bind 127.0.0.1:{port}\n  balance roundrobin\n  option redispatch 1\n  \
             timeout connect 10s\n  timeout client 5m\n  timeout server 5m\n{}",
            servers.concat()
        );
        HaProxy::start(group, reserved, &configuration)
    }

    /// The section of the shipped configuration that keeps each client host on one member.
    pub fn by_host(group: &TestGroup) -> HaProxy {
        let shipped = include_str!("../../deploy/balancer/haproxy.cfg");
        let reserved = Port::reserve();
        let port = reserved.address.port();
        let section = shipped
            .split("\n\n")
            .find(|text| text.contains("bind :5433"));
        let mut section = section
            .expect("a section")
            .replace(":5433", &format!("127.0.0.1:{port}"));
        for server in &group.servers {
            let address = format!("127.0.0.1:{}", server.port);
            section = section.replace(&format!("member{}:5432", server.number), &address);
        }
        let defaults = "global\n  maxconn 200\ndefaults\n  mode tcp\n  timeout connect 10s\n  \
            timeout client 5m\n  timeout server 5m\n";
        HaProxy::start(group, reserved, &format!("{defaults}{section}"))
    }

    fn start(group: &TestGroup, reserved: Port, configuration: &str) -> HaProxy {
        let port = reserved.address.port();
        let file = group.dir.join(format!("haproxy-{port}.cfg"));
        std::fs::write(&file, configuration).expect("write the configuration");
        let process = Command::new(PROGRAM)
            .arg("-f")
            .arg(file)
            .spawn()
            .expect("HAProxy");
        let started = HaProxy {
            port,
            _reserved: reserved,
            process,
        };
        wait_for(TIMEOUT, || TcpStream::connect(("127.0.0.1", port)).ok()).expect("it listens");
        started
    }
}

impl Drop for HaProxy {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
