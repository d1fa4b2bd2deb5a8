//! Group communication systems that carry the connections of members: the one that this process has joined, and the
//! addresses of servers in it.

pub mod carrier;
mod tunnel;

use crate::gcs::options::{ENGINES, Network};
use crate::gcs::streams::Node;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tunnel::Tunnel;

/// What this process has joined. No lock is held while it joins, because the coordinator's loop must not wait.
static JOINED: Mutex<Option<(Network, Arc<Tunnel>)>> = Mutex::new(None);

fn joined() -> MutexGuard<'static, Option<(Network, Arc<Tunnel>)>> {
    JOINED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A server in one of these systems. Its address is `SYSTEM:node=NUMBER`; no host has such a port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Server {
    system: &'static str,
    node: Node,
}

impl Server {
    /// The server with this address, if it is in one of these systems.
    #[must_use]
    pub fn at(address: &str) -> Option<Server> {
        let (name, node) = address.split_once(":node=")?;
        let system = ENGINES.into_iter().find(|s| *s == name)?;
        let node = node.parse().ok()?;
        Some(Server { system, node })
    }

    fn address(self) -> String {
        format!("{}:node={}", self.system, self.node)
    }

    /// Returns an address at which the server can be reached.
    ///
    /// # Errors
    /// If it is not there.
    pub fn reach(self) -> io::Result<SocketAddr> {
        let (system, tunnel) = tunnel()?;
        if system != self.system {
            let message = format!("this server is in {system}, and not in {}", self.system);
            return Err(io::Error::other(message));
        }
        tunnel.reach(self.node)
    }
}

fn tunnel() -> io::Result<(&'static str, Arc<Tunnel>)> {
    let joined = joined().as_ref().map(|(n, t)| (n.engine(), Arc::clone(t)));
    joined.ok_or_else(|| io::Error::other("this server has joined no such system"))
}

/// Joins a system, unless this process is in it, and returns the address of this server there.
///
/// # Errors
/// If it can't be joined.
pub fn join(network: &Network) -> io::Result<String> {
    let is_joined = joined().as_ref().is_some_and(|(there, _)| there == network);
    if !is_joined {
        *joined() = None;
        let there = network.clone();
        let tunnel = Tunnel::new(Box::new(move || carrier::join(&there)))?;
        *joined() = Some((network.clone(), tunnel));
    }
    let (system, tunnel) = tunnel()?;
    let node = tunnel.me();
    Ok(Server { system, node }.address())
}

/// Addresses of the other servers that are there now.
///
/// # Errors
/// If this process has joined no system.
pub fn others() -> io::Result<Vec<String>> {
    let (system, tunnel) = tunnel()?;
    let others = tunnel.others().into_iter();
    Ok(others
        .map(|node| Server { system, node }.address())
        .collect())
}

/// Passes connections from other servers to this address.
///
/// # Errors
/// If this process has joined no system.
pub fn listens_at(listener: SocketAddr) -> io::Result<()> {
    tunnel().map(|(_, tunnel)| tunnel.listens_at(listener))
}
