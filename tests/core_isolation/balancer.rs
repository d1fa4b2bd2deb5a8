//! Passes each connection to the next member, as a load balancer does.

use nix::sys::socket::{MsgFlags, recv};
use std::collections::BTreeMap;
use std::io::Write;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// The sockets to the server and to the client of each open connection, the oldest first.
type Connections = Mutex<BTreeMap<usize, [TcpStream; 2]>>;

/// A port on which it listens as long as the process lives.
pub struct Balancer {
    pub port: u16,
    next: Arc<AtomicUsize>,
}

impl Balancer {
    pub fn start(ports: Vec<u16>) -> Balancer {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("its address").port();
        let next = Arc::new(AtomicUsize::new(0));
        let turn = Arc::clone(&next);
        std::thread::spawn(move || {
            let connections = Arc::<Connections>::default();
            for (number, client) in listener.incoming().flatten().enumerate() {
                let port = ports[turn.fetch_add(1, Ordering::Relaxed) % ports.len()];
                if let Ok(server) = TcpStream::connect(("127.0.0.1", port)) {
                    pass_requests(&client, &server);
                    pass_answers(number, [server, client], Arc::clone(&connections));
                }
            }
        });
        Balancer { port, next }
    }

    /// Lets the next connection go to the member with this index.
    pub fn begin_at(&self, index: usize) {
        self.next.store(index, Ordering::Relaxed);
    }
}

fn pass_requests(from: &TcpStream, to: &TcpStream) {
    let [mut from, mut to] = [from, to].map(|s| s.try_clone().expect("a descriptor"));
    to.set_nodelay(true).expect("an option of TCP");
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Write);
    });
}

fn pass_answers(number: usize, sockets: [TcpStream; 2], connections: Arc<Connections>) {
    let server = sockets[0].try_clone().expect("a descriptor");
    sockets[1].set_nodelay(true).expect("an option of TCP");
    connections.lock().expect("a lock").insert(number, sockets);
    std::thread::spawn(move || {
        while server.peek(&mut [0]).is_ok_and(|bytes| bytes > 0) {
            pass_all_answers(&connections.lock().expect("a lock"));
        }
        if let Some([_, client]) = connections.lock().expect("a lock").remove(&number) {
            let _ = client.shutdown(Shutdown::Write);
        }
    });
}

/// No answer overtakes an earlier one of a younger connection, because those are read later and
/// written first. The isolation tester relies on that: once its first connection says that a
/// session waits, it must have the notices of that session.
fn pass_all_answers(connections: &BTreeMap<usize, [TcpStream; 2]>) {
    let read = |server: &TcpStream| {
        let mut bytes = vec![0; 1 << 16];
        let length = recv(server.as_raw_fd(), &mut bytes, MsgFlags::MSG_DONTWAIT);
        bytes.truncate(length.unwrap_or(0));
        bytes
    };
    let answers: Vec<_> = (connections.values())
        .map(|[server, client]| (client, read(server)))
        .collect();
    for (mut client, bytes) in answers.into_iter().rev() {
        let _ = client.write_all(&bytes);
    }
}
