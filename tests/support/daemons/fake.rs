//! The listeners and connections of a fake system.

use super::System;
use super::dialect::{Dialect, Login};
use super::groups::Groups;
use super::outbox::Outbox;
use super::port::retry;
use std::collections::BTreeMap;
use std::io::{self, BufReader};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread::{self, JoinHandle};

pub struct Fake {
    shared: Arc<Shared>,
    daemons: BTreeMap<usize, Daemon>,
}

struct Shared {
    dialect: &'static dyn Dialect,
    groups: Mutex<Groups>,
    connections: AtomicU64,
}

struct Daemon {
    address: SocketAddr,
    ends: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Fake {
    pub fn new(dialect: &'static dyn Dialect) -> Fake {
        let shared = Shared {
            dialect,
            groups: Mutex::new(Groups::new(dialect)),
            connections: AtomicU64::new(0),
        };
        Fake {
            shared: Arc::new(shared),
            daemons: BTreeMap::new(),
        }
    }
}

impl System for Fake {
    fn start(&mut self, machine: usize, address: SocketAddr) {
        assert!(!self.daemons.contains_key(&machine), "it runs");
        // A child of another thread has the earlier listener until its exec.
        let listener = retry(|| TcpListener::bind(address));
        let ends = Arc::new(AtomicBool::new(false));
        let (shared, flag) = (Arc::clone(&self.shared), Arc::clone(&ends));
        let thread = thread::spawn(move || shared.listen(machine, &listener, &flag));
        self.daemons.insert(
            machine,
            Daemon {
                address,
                ends,
                thread,
            },
        );
    }

    fn kill(&mut self, machine: usize) {
        let Some(daemon) = self.daemons.remove(&machine) else {
            return;
        };
        daemon.ends.store(true, Ordering::SeqCst);
        let _wakes_it = TcpStream::connect(daemon.address);
        let is_clean = daemon.thread.join().is_ok();
        assert!(
            is_clean || thread::panicking(),
            "a client broke the protocol"
        );
    }
}

impl Shared {
    fn listen(&self, machine: usize, listener: &TcpListener, ends: &AtomicBool) {
        thread::scope(|scope| {
            let mut sockets = Vec::new();
            for socket in listener
                .incoming()
                .take_while(|_| !ends.load(Ordering::SeqCst))
                .flatten()
            {
                let socket = Arc::new(socket);
                sockets.push(Arc::downgrade(&socket));
                scope.spawn(move || self.serve(machine, &socket));
            }
            for socket in sockets.iter().filter_map(Weak::upgrade) {
                let _ = socket.shutdown(Shutdown::Both);
            }
        });
    }

    fn serve(&self, machine: usize, socket: &Arc<TcpStream>) -> io::Result<()> {
        let groups = || self.groups.lock().expect("no client broke the protocol");
        socket.set_nodelay(true)?;
        let client = self.dialect.log_in(Login {
            socket,
            machine,
            serial: self.connections.fetch_add(1, Ordering::Relaxed),
            is_taken: &|name| groups().has(name),
        })?;
        let outbox = Outbox::new(Arc::clone(socket));
        groups().join(&client, outbox.clone());
        let mut input = BufReader::new(socket.as_ref());
        while let Ok(request) = self.dialect.request(&client, &mut input) {
            groups().handle(&client, request);
            outbox.await_backlog();
        }
        groups().leave(&client);
        Ok(())
    }
}
