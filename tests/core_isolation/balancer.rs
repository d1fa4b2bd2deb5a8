//! Passes each connection to the next member, as a load balancer does.

use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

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
            for client in listener.incoming().flatten() {
                let port = ports[turn.fetch_add(1, Ordering::Relaxed) % ports.len()];
                if let Ok(server) = TcpStream::connect(("127.0.0.1", port)) {
                    pass(&client, &server);
                    pass(&server, &client);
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

fn pass(from: &TcpStream, to: &TcpStream) {
    let [mut from, mut to] = [from, to].map(|s| s.try_clone().expect("a descriptor"));
    to.set_nodelay(true).expect("an option of TCP");
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Write);
    });
}
