//! Ports on loopback that stay reserved while their daemons are down.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(20);

pub struct Port {
    pub address: SocketAddr,
    /// The kernel gives out no port that has a connection, but a listener with `SO_REUSEADDR` can
    /// ask for it.
    _connection: [TcpStream; 2],
}

impl Port {
    pub fn reserve() -> Port {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let address = listener.local_addr().expect("an address");
        let near = TcpStream::connect(address).expect("a connection");
        let (far, _) = listener.accept().expect("a connection");
        Port {
            address,
            _connection: [near, far],
        }
    }
}

/// Repeats a call until it succeeds. No event tells that a port was opened or closed.
pub fn retry<T>(mut call: impl FnMut() -> io::Result<T>) -> T {
    let begun = Instant::now();
    loop {
        match call() {
            Ok(value) => return value,
            Err(e) => assert!(begun.elapsed() < TIMEOUT, "{e}"),
        }
        std::thread::sleep(PAUSE);
    }
}
