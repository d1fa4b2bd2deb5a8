//! Sockets, and the group communication systems that carry connections: those that this process has
//! joined, and the addresses of servers in them.

pub mod carrier;
pub(crate) mod gather;
pub mod net;
pub mod quiet_thread;
mod tunnel;

use crate::gcs::options::{ENGINES, Network};
use crate::gcs::streams::Node;
use carrier::systems;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tunnel::Tunnel;

type Joined = Vec<(Network, Arc<Tunnel>)>;

/// What this process has joined, the preferred system first. No lock is held while it joins,
/// because the coordinator's loop must not wait.
static JOINED: Mutex<Joined> = Mutex::new(Vec::new());

fn joined() -> MutexGuard<'static, Joined> {
    JOINED.lock().unwrap_or_else(PoisonError::into_inner)
}

fn tunnel(network: &Network) -> Option<Arc<Tunnel>> {
    joined()
        .iter()
        .find(|(there, _)| there == network)
        .map(|(_, tunnel)| Arc::clone(tunnel))
}

/// A server in one of these systems. Its address is `ENGINE:node=NUMBER`; no host has such a port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Server {
    /// Name of the system.
    pub engine: &'static str,
    node: Node,
}

impl Server {
    /// The server with this address, if it is in one of these systems.
    #[must_use]
    pub fn at(address: &str) -> Option<Server> {
        let (name, node) = address.split_once(":node=")?;
        let engine = ENGINES.into_iter().find(|engine| *engine == name)?;
        let node = node.parse().ok()?;
        Some(Server { engine, node })
    }

    /// Returns an address at which the server can be reached: in this network, or else in the first
    /// one of its engine that has it.
    ///
    /// # Errors
    /// If it is not there.
    pub fn reach(self, only: Option<&Network>) -> io::Result<SocketAddr> {
        let fits = |there: &Network| {
            there.engine() == self.engine && only.is_none_or(|only| only == there)
        };
        let mut found = Err(io::Error::other(format!(
            "this server is not in {}",
            self.engine
        )));
        for (_, tunnel) in joined().iter().filter(|(there, _)| fits(there)) {
            found = found.or_else(|_| tunnel.reach(self.node));
        }
        found
    }
}

fn address(network: &Network, node: Node) -> String {
    format!("{}:node={node}", network.engine())
}

/// Joins a system, unless this process is in it, and returns the address of this server there.
///
/// # Errors
/// If it can't be joined.
pub fn join(network: &Network) -> io::Result<String> {
    if let Some(tunnel) = tunnel(network) {
        return Ok(address(network, tunnel.me()));
    }
    let there = network.clone();
    let tunnel = Tunnel::new(Box::new(move || systems::join(&there)))?;
    let me = tunnel.me();
    joined().push((network.clone(), tunnel));
    Ok(address(network, me))
}

/// Leaves all systems but these, which are preferred in this order.
pub fn keep(networks: &[&Network]) {
    let rank = |there: &Network| networks.iter().position(|network| *network == there);
    let mut joined = joined();
    for (_, tunnel) in joined.extract_if(.., |(there, _)| rank(there).is_none()) {
        tunnel.close();
    }
    joined.sort_by_key(|(there, _)| rank(there));
}

/// Addresses of the other servers that are in a system now.
#[must_use]
pub fn others(network: &Network) -> Vec<String> {
    let others = tunnel(network)
        .into_iter()
        .flat_map(|tunnel| tunnel.others());
    others.map(|node| address(network, node)).collect()
}

/// Why a system that was joined can't be used now.
#[must_use]
pub fn problem(network: &Network) -> Option<String> {
    tunnel(network)?.problem()
}

/// Passes connections from other servers in a system to this address.
pub fn listens_at(network: &Network, listener: SocketAddr) {
    if let Some(tunnel) = tunnel(network) {
        tunnel.listens_at(listener);
    }
}
