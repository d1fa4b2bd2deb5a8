//! Joins a group in the system that the settings name.

use super::deadline::Deadline;
use super::{Carrier, appia, client, corosync, ensemble, spread};
use crate::gcs::options::Network;
use std::io;
use std::time::Duration;

/// How long joining may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Joins a system. The first call of [`Carrier::receive`] says which servers are known to be there.
/// In Ensemble that is only this one: the others follow, or the error that its number is taken.
///
/// # Errors
/// If it can't be joined. The text names the phase and the cause.
pub fn join(network: &Network) -> io::Result<Box<dyn Carrier + Send>> {
    join_within(network, TIMEOUT)
}

/// [`join`] with another time limit.
///
/// # Errors
/// If the system can't be joined.
pub fn join_within(network: &Network, timeout: Duration) -> io::Result<Box<dyn Carrier + Send>> {
    let deadline = Deadline::after(timeout);
    match network {
        Network::Corosync { group } => corosync::join(group, deadline),
        Network::Spread(there) => client::join::<spread::Spread>(there, deadline),
        Network::Ensemble(there) => client::join::<ensemble::Ensemble>(there, deadline),
        Network::Appia(there) => client::join::<appia::Appia>(there, deadline),
        Network::Tcp { .. } => Err(io::Error::other("TCP needs no system")),
    }
}
