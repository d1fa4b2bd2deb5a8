//! Daemons of Spread, Ensemble and Appia for tests, one for each machine: fakes in this process, or
//! the real programs.
//!
//! The fakes share no code with the clients, so that a mistake in an encoder does not cancel out.

#![allow(dead_code, reason = "each test target uses a part")]

mod appia;
pub mod corosync;
mod dialect;
mod ensemble;
mod fake;
mod groups;
mod outbox;
mod port;
mod real;
mod spread;

pub use port::Port;
use std::net::SocketAddr;

/// Machines are counted from 0 here.
trait System: Send + Sync {
    fn start(&mut self, machine: usize, address: SocketAddr);
    fn kill(&mut self, machine: usize);
}

/// The daemons of one system. Machines are counted from 1. All end with this value.
pub struct Daemons {
    engine: String,
    system: Box<dyn System>,
    ports: Vec<Port>,
}

impl Daemons {
    pub fn fake(engine: &str, machines: usize) -> Daemons {
        let dialect: &dyn dialect::Dialect = match engine {
            "spread" => &spread::Spread,
            "ensemble" => &ensemble::Ensemble,
            "appia" => &appia::Appia,
            _ => panic!("there is no fake of {engine}"),
        };
        Daemons::start_all(engine, Box::new(fake::Fake::new(dialect)), ports(machines))
    }

    /// `None` unless `SPREAD_BIN`, `ENSEMBLED_BIN` or `APPIA_CP` names the engine's program. The
    /// daemons take clients at once, but need some seconds to find each other.
    ///
    /// # Panics
    /// Outside of a network namespace with only loopback: these programs also listen at other
    /// addresses.
    pub fn real(engine: &str, machines: usize) -> Option<Daemons> {
        let ports = ports(machines);
        let system = real::Real::new(engine, &ports)?;
        Some(Daemons::start_all(engine, Box::new(system), ports))
    }

    fn start_all(engine: &str, system: Box<dyn System>, ports: Vec<Port>) -> Daemons {
        let mut daemons = Daemons {
            engine: engine.to_owned(),
            system,
            ports,
        };
        (1..=daemons.ports.len()).for_each(|machine| daemons.start(machine));
        daemons
    }

    /// A value of `replication_gcs` for the server on a machine, which has the machine's number.
    pub fn gcs(&self, machine: usize, group: &str) -> String {
        let (engine, daemon) = (&self.engine, self.ports[machine - 1].address);
        format!("{engine}:node={machine};group={group};daemon={daemon}")
    }

    pub fn kill(&mut self, machine: usize) {
        self.system.kill(machine - 1);
    }

    /// Starts a daemon that was killed, at the same port.
    pub fn start(&mut self, machine: usize) {
        self.system
            .start(machine - 1, self.ports[machine - 1].address);
    }
}

impl Drop for Daemons {
    fn drop(&mut self) {
        (1..=self.ports.len()).for_each(|machine| self.kill(machine));
    }
}

fn ports(count: usize) -> Vec<Port> {
    (0..count).map(|_| Port::reserve()).collect()
}
