//! Which of the peers this machine is, and where it listens for the others.

use super::log::say;
use super::options::Options;
use crate::environment::wrong;
use crate::new_member::{is_wildcard, resolve};
use crate::peers::{self, DEFAULT_PORT};
use crate::wait::pause_after;
use local_group::Result;
use pgr_core::gcs::options::{self as gcs, Address, Network};
use std::net::{IpAddr, TcpListener};
use std::time::Instant;

#[derive(Clone)]
pub struct RunAddresses {
    /// Where the others reach this machine.
    pub own: Address,
    pub listen: Address,
    /// As the user has listed them; never empty.
    pub peers: Vec<Address>,
}

impl RunAddresses {
    /// Waits for names that don't resolve yet. `former` is the address of the last start.
    pub fn find(options: &Options, former: Option<&Address>) -> Result<RunAddresses> {
        let begun = Instant::now();
        loop {
            match own_address(options, former)? {
                Some(own) => match options.listen.clone().or_else(|| listen_for(&own)) {
                    Some(listen) if !resolve(&listen.host).is_empty() => {
                        return RunAddresses::at(own, listen, &options.peers);
                    }
                    listen => {
                        let name = listen.unwrap_or(own).host;
                        say(&format!("waiting until the name {name} resolves"));
                    }
                },
                None => say(&format!(
                    "waiting until one of {} leads to this machine; if none will, use --advertise",
                    peers::to_text(&options.peers)
                )),
            }
            std::thread::sleep(pause_after(begun));
        }
    }

    fn at(own: Address, listen: Address, peers: &[Address]) -> Result<RunAddresses> {
        if is_wildcard(&own.host) {
            return Err(wrong(
                &own.to_string(),
                "other members can't reach this machine there",
            ));
        }
        let peers = if peers.is_empty() {
            vec![own.clone()]
        } else {
            peers.to_vec()
        };
        let place = RunAddresses { own, listen, peers };
        place.bind().map(|_| place)
    }

    pub fn bind(&self) -> Result<TcpListener> {
        TcpListener::bind(self.listen.to_string()).map_err(|e| {
            wrong(
                &format!("{}, the address for other members", self.listen),
                e,
            )
        })
    }

    pub fn others(&self) -> impl Iterator<Item = &Address> {
        self.peers.iter().filter(|peer| **peer != self.own)
    }

    pub fn is_first(&self) -> bool {
        self.peers[0] == self.own
    }

    /// The value of `replication_gcs`.
    pub fn gcs(&self, secret: &str) -> String {
        let network = Network::Tcp {
            listen: self.listen.clone(),
            advertise: Some(self.own.clone()).filter(|own| *own != self.listen),
            seeds: self.others().cloned().collect(),
        };
        gcs::Options {
            network,
            secret: secret.into(),
        }
        .to_string()
    }
}

/// What names resolve to counts last: after a change of addresses, a stale answer may lead the name
/// of another peer to this machine.
fn own_address(options: &Options, former: Option<&Address>) -> Result<Option<Address>> {
    let listen = options.listen.as_ref();
    let listed = listen.filter(|at| options.peers.is_empty() || options.peers.contains(at));
    if let Some(own) = options.advertise.as_ref().or(listed) {
        return Ok(Some(own.clone()));
    }
    if options.peers.is_empty() {
        return Ok(Some(Address {
            host: "127.0.0.1".into(),
            port: DEFAULT_PORT,
        }));
    }
    let name = nix::unistd::gethostname().unwrap_or_default();
    let name = name.to_string_lossy().to_lowercase();
    let extends = |long: &str, short: &str| format!("{long}.").starts_with(&format!("{short}."));
    let signs: [&dyn Fn(&Address) -> bool; 3] = [
        &|peer| extends(&peer.host, &name) || extends(&name, &peer.host),
        &|peer| Some(peer) == former,
        &|peer| resolve(&peer.host).into_iter().any(is_here),
    ];
    let mut found = Vec::new();
    for sign in signs {
        found = options.peers.iter().filter(|peer| sign(peer)).collect();
        if let [own] = found[..] {
            return Ok(Some(own.clone()));
        }
    }
    if found.is_empty() {
        return Ok(None);
    }
    let all = peers::to_text(found);
    Err(wrong(
        "--peers",
        format!("{all} all lead to this machine; choose one with --advertise"),
    ))
}

fn is_here(ip: IpAddr) -> bool {
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    ip.is_loopback()
        || interfaces
            .filter_map(|interface| interface.address)
            .any(|own| {
                own.as_sockaddr_in().is_some_and(|own| own.ip() == ip)
                    || own.as_sockaddr_in6().is_some_and(|own| own.ip() == ip)
            })
}

/// A name may lead elsewhere tomorrow, and Debian leads a machine's own name to a loopback address.
/// So a member with a name listens on all addresses.
fn listen_for(own: &Address) -> Option<Address> {
    if own.host == "localhost" || own.host.parse::<IpAddr>().is_ok() {
        return Some(own.clone());
    }
    let host = if resolve(&own.host).first()?.is_ipv4() {
        "0.0.0.0"
    } else {
        "::"
    };
    Some(Address {
        host: host.into(),
        port: own.port,
    })
}
