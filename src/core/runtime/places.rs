//! The networks in which a member can be reached: its own, and while members move also the next and
//! former ones.

use super::listeners::Listeners;
use super::resolve;
use crate::gcs::options::Network;
use crate::moving::swap::Attempt;
use crate::transport;
use crate::transport::quiet_thread::Task;
use std::net::{Ipv4Addr, SocketAddr};
use std::task::Poll;

/// Ticks for which a member stays in a network that it needs no more, while new connections replace
/// those there.
const LINGER_TICKS: u32 = 10;
/// Ticks between two attempts to join a network.
const PAUSE_TICKS: u32 = 10;

/// Where a server is to be reached.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberAddress {
    /// The address for the other members.
    pub address: String,
    /// The address on which it listens.
    pub listen: SocketAddr,
}

impl MemberAddress {
    /// The place of this server in a network. Joins it if necessary, which can take a while.
    pub fn find(network: &Network) -> Result<MemberAddress, String> {
        let Network::Tcp { listen, .. } = network else {
            return Ok(MemberAddress {
                address: transport::join(network).map_err(|e| e.to_string())?,
                listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
            });
        };
        let address = network.advertised().unwrap_or(listen).to_string();
        let listen = resolve::first(&listen.to_string())
            .map_err(|e| format!("could not find address {listen}: {e}"))?;
        Ok(MemberAddress { address, listen })
    }
}

enum State {
    Joining(Task<MemberAddress>),
    There(MemberAddress),
    /// The reason, and the ticks since.
    Failed(String, u32),
}

struct Presence {
    network: Network,
    state: State,
    /// Ticks since it was last needed.
    unused: u32,
}

/// The networks of a member. The first one is its own.
pub struct Places(Vec<Presence>);

impl Places {
    /// Begins with the network in which the member listens already.
    #[must_use]
    pub fn new(network: Network, place: MemberAddress) -> Places {
        transport::listens_at(&network, place.listen);
        Places(vec![Presence {
            network,
            state: State::There(place),
            unused: 0,
        }])
    }

    /// The member's own network.
    #[must_use]
    pub fn own(&self) -> &Network {
        &self.0[0].network
    }

    /// Joins a network, and stays in it as long as this is called at each tick. Returns the
    /// member's address there. A failure is returned for one tick, and another attempt follows.
    pub fn enter(&mut self, network: &Network) -> Attempt<String> {
        let Some(presence) = self.0.iter_mut().find(|p| p.network.is_same_place(network)) else {
            let there = network.clone();
            let state =
                State::Joining(Task::spawn("pgr move", move || MemberAddress::find(&there)));
            self.0.push(Presence {
                network: network.clone(),
                state,
                unused: 0,
            });
            return Poll::Pending;
        };
        presence.unused = 0;
        match &presence.state {
            State::There(place) => Poll::Ready(Ok(place.address.clone())),
            State::Failed(why, 0) => Poll::Ready(Err(why.clone())),
            State::Joining(_) | State::Failed(..) => Poll::Pending,
        }
    }

    /// Makes a network that was entered the member's own.
    pub fn settle_in(&mut self, network: &Network) {
        self.0.sort_by_key(|p| !p.network.is_same_place(network));
    }

    /// Counts a tick: listens in the networks that were joined, and leaves those that are not
    /// needed.
    pub fn tick(&mut self, listeners: &mut Listeners) {
        for presence in &mut self.0[1..] {
            presence.tick(listeners);
        }
        self.0.retain(|presence| match presence.state {
            // A second attempt beside this one would find the server's name taken.
            State::Joining(_) => true,
            State::There(_) => presence.unused <= LINGER_TICKS,
            State::Failed(_, ticks) => ticks <= PAUSE_TICKS,
        });
        let sockets = self.0.iter().filter_map(|presence| match &presence.state {
            State::There(place) => Some(place.listen),
            _ => None,
        });
        listeners.keep(&sockets.collect::<Vec<_>>());
        transport::keep(&self.0.iter().map(|p| &p.network).collect::<Vec<_>>());
    }
}

impl Presence {
    fn tick(&mut self, listeners: &mut Listeners) {
        self.unused += 1;
        let found = match &mut self.state {
            State::Joining(task) => task.poll(),
            State::Failed(_, ticks) => return *ticks += 1,
            State::There(_) => return,
        };
        self.state = match found {
            Poll::Pending => return,
            Poll::Ready(Err(why)) => State::Failed(why, 0),
            Poll::Ready(Ok(MemberAddress { address, listen })) => match listeners.add(listen) {
                Ok(listen) => {
                    transport::listens_at(&self.network, listen);
                    State::There(MemberAddress { address, listen })
                }
                Err(e) => State::Failed(format!("could not listen on {listen}: {e}"), 0),
            },
        };
    }
}
