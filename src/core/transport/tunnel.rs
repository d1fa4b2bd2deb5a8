//! Connections between members through a group communication system that the machines have, such as
//! Corosync.
//!
//! Members connect to a thread of their own server, and the threads pass the bytes on
//! (`gcs/streams.rs`). So connections are encrypted and authenticated as ever, and the order of
//! messages does not depend on what the system promises. The thread has all signals blocked and
//! uses nothing of the server.

use super::carrier::{Arrival, Carrier};
use super::{net, quiet_thread};
use crate::gcs::streams::{CHUNK_BYTES, Event, Node, StreamId, Streams};
use bytes::{Buf, Bytes};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::eventfd::{EfdFlags, EventFd};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Pause before the system is asked again after an error.
const PAUSE: Duration = Duration::from_secs(1);
/// How long the thread sleeps while the system takes no more messages.
const BUSY_MS: u16 = 1;
/// Messages that wait for the system. Beyond that nothing more is read from members.
const MESSAGES_MAX: usize = 16;

/// Joins a system, as [`super::carrier::systems::join`] does.
pub type Join = Box<dyn Fn() -> io::Result<Box<dyn Carrier + Send>> + Send>;

/// What the coordinator and the thread share.
#[derive(Default)]
struct Shared {
    /// Where connections of other members go.
    listener: Option<SocketAddr>,
    present: BTreeSet<Node>,
    /// For each server that was looked up, where connections to it are accepted.
    doors: BTreeMap<Node, Arc<TcpListener>>,
    /// Why the system can't be used now.
    problem: Option<String>,
    is_closed: bool,
}

/// This server's part of the system. The thread runs until [`Tunnel::close`].
pub struct Tunnel {
    me: Node,
    shared: Mutex<Shared>,
    wake: EventFd,
}

impl Tunnel {
    /// Joins the system, and again whenever it was lost.
    ///
    /// # Errors
    /// If the system can't be joined.
    pub fn new(join: Join) -> io::Result<Arc<Tunnel>> {
        let carrier = join()?;
        let tunnel = Arc::new(Tunnel {
            me: carrier.me(),
            shared: Mutex::default(),
            wake: EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?,
        });
        let worker = Worker::new(carrier, &tunnel)?;
        let there = Arc::clone(&tunnel);
        quiet_thread::spawn("pgr tunnel", move || run(&there, worker, &join))?;
        Ok(tunnel)
    }

    /// Number of this server in the system.
    pub fn me(&self) -> Node {
        self.me
    }

    /// Passes connections of other members to this address from now on.
    pub fn listens_at(&self, address: SocketAddr) {
        self.shared().listener = Some(address);
    }

    /// Returns an address at which a server can be reached.
    ///
    /// # Errors
    /// If the server is not there.
    pub fn reach(&self, node: Node) -> io::Result<SocketAddr> {
        let mut shared = self.shared();
        if let Some(problem) = &shared.problem {
            return Err(io::Error::other(problem.clone()));
        }
        if !shared.present.contains(&node) {
            let message = format!("server {node} is not there");
            return Err(io::Error::new(ErrorKind::NotFound, message));
        }
        if let Some(door) = shared.doors.get(&node) {
            return door.local_addr();
        }
        let door = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        door.set_nonblocking(true)?;
        let address = door.local_addr()?;
        shared.doors.insert(node, Arc::new(door));
        drop(shared);
        self.wake.write(1)?;
        Ok(address)
    }

    /// The other servers that are there now.
    pub fn others(&self) -> Vec<Node> {
        let present = self.shared().present.clone();
        present
            .into_iter()
            .filter(|node| *node != self.me)
            .collect()
    }

    /// Why the system can't be used now.
    pub fn problem(&self) -> Option<String> {
        self.shared().problem.clone()
    }

    /// Has the thread leave the system and end.
    pub fn close(&self) {
        self.shared().is_closed = true;
        // This fails only if the thread has been woken already.
        let _ = self.wake.write(1);
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        // No code can panic halfway through a change.
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Main function of the thread.
fn run(there: &Tunnel, mut worker: Worker, join: &Join) {
    while let Err(lost) = worker.run(there) {
        drop(worker);
        let mut problem = lost;
        worker = loop {
            there.shared().present.clear();
            there.shared().problem = Some(problem.to_string());
            // Nothing tells when the system is back.
            thread::sleep(PAUSE);
            if there.shared().is_closed {
                return;
            }
            match join().and_then(|carrier| Worker::new(carrier, there)) {
                Ok(worker) => break worker,
                Err(e) => problem = e,
            }
        };
    }
}

/// A connection with a member on this server.
struct Link {
    socket: TcpStream,
    /// Bytes for that member.
    pending: VecDeque<Bytes>,
    /// The other end has closed the stream. The socket is closed after the last byte.
    ends: bool,
}

struct Worker {
    carrier: Box<dyn Carrier + Send>,
    streams: Streams,
    links: BTreeMap<StreamId, Link>,
    /// What was read from a member last.
    buf: Vec<u8>,
    /// Whether the system takes no more messages now.
    busy: bool,
}

/// What was polled.
#[derive(Clone, Copy)]
enum Source {
    Wake,
    Carrier,
    Door(Node),
    Link(StreamId),
}

impl Worker {
    /// Begins with the servers that are there now.
    fn new(carrier: Box<dyn Carrier + Send>, there: &Tunnel) -> io::Result<Worker> {
        let me = carrier.me();
        if me != there.me {
            let message = format!("this server has number {me} there now");
            return Err(io::Error::other(message));
        }
        // Streams of an earlier process have other numbers.
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let first = now.map_or(0, |now| now.as_millis() as u32);
        let mut worker = Worker {
            streams: Streams::new(me, first),
            carrier,
            links: BTreeMap::new(),
            buf: vec![0; CHUNK_BYTES],
            busy: false,
        };
        worker.receive(there)?;
        there.shared().problem = None;
        Ok(worker)
    }

    /// Runs until the tunnel is closed. An error means that the system is lost.
    fn run(&mut self, there: &Tunnel) -> io::Result<()> {
        while !there.shared().is_closed {
            let doors = there.shared().doors.clone();
            for (source, events) in self.wait(there, &doors)? {
                match source {
                    Source::Wake => drop(there.wake.read()),
                    Source::Carrier => self.receive(there)?,
                    Source::Door(node) => {
                        let is_there = there.shared().present.contains(&node);
                        self.accept(node, &doors[&node], is_there);
                    }
                    Source::Link(id) => self.transfer(id, events),
                }
            }
            self.send()?;
        }
        Ok(())
    }

    fn wait(
        &self,
        there: &Tunnel,
        doors: &BTreeMap<Node, Arc<TcpListener>>,
    ) -> io::Result<Vec<(Source, PollFlags)>> {
        let (reads, writes) = (PollFlags::POLLIN, PollFlags::POLLOUT);
        let mut sources = vec![Source::Wake, Source::Carrier];
        let mut fds = vec![
            PollFd::new(there.wake.as_fd(), reads),
            PollFd::new(self.carrier.fd(), reads),
        ];
        for (node, door) in doors {
            sources.push(Source::Door(*node));
            fds.push(PollFd::new(door.as_fd(), reads));
        }
        let has_room = self.streams.messages() < MESSAGES_MAX;
        for (id, link) in &self.links {
            let mut events = PollFlags::empty();
            events.set(reads, has_room && self.streams.room(*id) > 0);
            events.set(writes, !link.pending.is_empty());
            // Without any event, a connection that has failed would wake the thread all the time.
            if !events.is_empty() {
                sources.push(Source::Link(*id));
                fds.push(PollFd::new(link.socket.as_fd(), events));
            }
        }
        let timeout = if self.busy { BUSY_MS } else { 1000 };
        match poll(&mut fds, PollTimeout::from(timeout)) {
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(e) => return Err(e.into()),
        }
        let events = fds
            .iter()
            .map(|fd| fd.revents().unwrap_or(PollFlags::empty()));
        let happened = sources.into_iter().zip(events);
        Ok(happened.filter(|(_, events)| !events.is_empty()).collect())
    }

    fn receive(&mut self, there: &Tunnel) -> io::Result<()> {
        let mut arrived = Vec::new();
        self.carrier.receive(&mut arrived)?;
        for arrival in arrived {
            match arrival {
                Arrival::Message(from, message) => match self.streams.received(from, message) {
                    None => {}
                    Some(Event::Opened(id)) => self.opened(id, there.shared().listener),
                    Some(Event::Data(id, bytes)) => match self.links.get_mut(&id) {
                        Some(link) => {
                            link.pending.push_back(bytes);
                            self.write(id);
                        }
                        None => self.streams.close(id),
                    },
                    Some(Event::Closed(id)) => self.closed(id),
                },
                Arrival::Servers(present, gone) => {
                    // Update `present` before closing streams, so that a reader at EOF sees the
                    // server as gone.
                    there.shared().present = present;
                    for node in gone {
                        for id in self.streams.gone(node) {
                            self.closed(id);
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Connects a stream that another server has opened with the member on this one.
    fn opened(&mut self, id: StreamId, listener: Option<SocketAddr>) {
        let connect = |address| TcpStream::connect(address).and_then(Link::new);
        match listener.map(connect) {
            Some(Ok(link)) => drop(self.links.insert(id, link)),
            _ => self.streams.close(id),
        }
    }

    /// Accepts connections of this server's member to another one. If that has gone, nobody would
    /// end them, so they are closed at once.
    fn accept(&mut self, node: Node, door: &TcpListener, is_there: bool) {
        while let Ok((socket, _)) = door.accept() {
            if let Some(link) = Link::new(socket).ok().filter(|_| is_there) {
                self.links.insert(self.streams.open(node), link);
            }
        }
    }

    fn transfer(&mut self, id: StreamId, events: PollFlags) {
        if events.contains(PollFlags::POLLOUT) {
            self.write(id);
        }
        if events.intersects(PollFlags::POLLIN | PollFlags::POLLHUP | PollFlags::POLLERR) {
            self.read(id);
        }
    }

    fn read(&mut self, id: StreamId) {
        let room = self.streams.room(id);
        let Some(link) = self.links.get_mut(&id).filter(|_| room > 0) else {
            return;
        };
        match link.socket.read(&mut self.buf[..room]) {
            Ok(n @ 1..) => self.streams.send(id, &self.buf[..n]),
            Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            Ok(_) | Err(_) => self.drop_link(id),
        }
    }

    fn write(&mut self, id: StreamId) {
        let Some(link) = self.links.get_mut(&id) else {
            return;
        };
        while let Some(bytes) = link.pending.front_mut() {
            match link.socket.write(bytes) {
                Ok(n @ 1..) => {
                    bytes.advance(n);
                    if bytes.is_empty() {
                        link.pending.pop_front();
                    }
                    self.streams.taken(id, n);
                }
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) if e.kind() == ErrorKind::WouldBlock => return,
                Ok(_) | Err(_) => return self.drop_link(id),
            }
        }
        if link.ends {
            self.links.remove(&id);
        }
    }

    /// The other end has closed the stream.
    fn closed(&mut self, id: StreamId) {
        if let Some(link) = self.links.get_mut(&id) {
            link.ends = true;
            self.write(id);
        }
    }

    fn drop_link(&mut self, id: StreamId) {
        self.links.remove(&id);
        self.streams.close(id);
    }

    fn send(&mut self) -> io::Result<()> {
        self.busy = false;
        while let Some(message) = self.streams.message() {
            if !self.carrier.multicast(message)? {
                self.busy = true;
                return Ok(());
            }
            self.streams.sent();
        }
        Ok(())
    }
}

impl Link {
    fn new(socket: TcpStream) -> io::Result<Link> {
        net::prepare(&socket, true)?;
        Ok(Link {
            socket,
            pending: VecDeque::new(),
            ends: false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::BorrowedFd;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Instant;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// A system in memory: what each server has not received yet, and what wakes it.
    #[derive(Default)]
    struct Bus {
        servers: BTreeMap<Node, (VecDeque<Arrival>, Arc<EventFd>)>,
    }

    impl Bus {
        fn tell(&mut self, arrival: &Arrival) {
            for (inbox, fd) in self.servers.values_mut() {
                inbox.push_back(arrival.clone());
                fd.write(1).expect("an eventfd");
            }
        }

        fn changed(&mut self, gone: Vec<Node>) {
            let present = self.servers.keys().copied().collect();
            self.tell(&Arrival::Servers(present, gone));
        }
    }

    struct Member {
        me: Node,
        bus: Arc<Mutex<Bus>>,
        fd: Arc<EventFd>,
        calls: u32,
    }

    impl Carrier for Member {
        fn me(&self) -> Node {
            self.me
        }
        fn fd(&self) -> BorrowedFd<'_> {
            self.fd.as_fd()
        }
        fn multicast(&mut self, message: &[u8]) -> io::Result<bool> {
            self.calls += 1;
            if self.calls.is_multiple_of(5) {
                return Ok(false);
            }
            let mut bus = self.bus.lock().expect("bus");
            if !bus.servers.contains_key(&self.me) {
                return Err(io::Error::other("the system is down"));
            }
            bus.tell(&Arrival::Message(self.me, Bytes::copy_from_slice(message)));
            Ok(true)
        }
        fn receive(&mut self, out: &mut Vec<Arrival>) -> io::Result<()> {
            let _ = self.fd.read();
            let mut bus = self.bus.lock().expect("bus");
            match bus.servers.get_mut(&self.me) {
                Some((inbox, _)) => out.extend(inbox.drain(..)),
                None => return Err(io::Error::other("the system is down")),
            }
            Ok(())
        }
    }

    /// A server whose member answers with what it has read.
    fn server(bus: &Arc<Mutex<Bus>>, me: Node) -> Arc<Tunnel> {
        let bus = Arc::clone(bus);
        let join = move || {
            let fd = Arc::new(EventFd::from_flags(EfdFlags::EFD_NONBLOCK)?);
            let mut there = bus.lock().expect("bus");
            (there.servers).insert(me, (VecDeque::new(), Arc::clone(&fd)));
            there.changed(Vec::new());
            let (bus, calls) = (Arc::clone(&bus), 0);
            Ok(Box::new(Member { me, bus, fd, calls }) as Box<dyn Carrier + Send>)
        };
        let tunnel = Tunnel::new(Box::new(join)).expect("a tunnel");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        tunnel.listens_at(listener.local_addr().expect("an address"));
        thread::spawn(move || {
            for socket in listener.incoming() {
                let mut socket = socket.expect("a connection");
                thread::spawn(move || {
                    let mut writer = socket.try_clone().expect("the same socket");
                    let _ = io::copy(&mut socket, &mut writer);
                    let _ = writer.shutdown(std::net::Shutdown::Write);
                });
            }
        });
        tunnel
    }

    fn connect(tunnel: &Tunnel, to: Node) -> TcpStream {
        let begun = Instant::now();
        loop {
            match tunnel.reach(to) {
                Ok(address) => {
                    let socket = TcpStream::connect(address).expect("a connection");
                    socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
                    return socket;
                }
                Err(e) => assert!(begun.elapsed() < TIMEOUT, "{e}"),
            }
            thread::yield_now();
        }
    }

    #[test]
    fn members_talk_through_it() {
        let bus = Arc::new(Mutex::new(Bus::default()));
        let servers: Vec<_> = (1..=3).map(|me| server(&bus, me)).collect();
        assert!(servers[0].reach(9).is_err());
        let failed = AtomicU32::new(0);
        thread::scope(|scope| {
            for (from, to) in [(0, 2), (0, 3), (1, 1), (2, 1), (2, 1)] {
                let (tunnel, failed) = (&servers[from], &failed);
                scope.spawn(move || {
                    let mut socket = connect(tunnel, to);
                    let sent: Vec<u8> = (0..3_000_000u32).map(|i| (i / 7) as u8).collect();
                    let mut writer = socket.try_clone().expect("the same socket");
                    let all = sent.clone();
                    let writing = thread::spawn(move || writer.write_all(&all));
                    let mut read = vec![0; sent.len()];
                    let done = socket.read_exact(&mut read);
                    let written = writing.join().expect("a thread");
                    let is_right = done.is_ok() && written.is_ok() && read == sent;
                    failed.fetch_add((!is_right).into(), Ordering::Relaxed);
                });
            }
        });
        assert_eq!(failed.into_inner(), 0);
    }

    #[test]
    fn a_server_that_is_gone_ends_its_connections_and_may_come_back() {
        let bus = Arc::new(Mutex::new(Bus::default()));
        let (one, _two) = (server(&bus, 1), server(&bus, 2));
        let mut socket = connect(&one, 2);
        socket.write_all(b"there?").expect("write");
        let mut answer = [0; 6];
        socket.read_exact(&mut answer).expect("an answer");
        {
            let mut bus = bus.lock().expect("bus");
            let (_, fd) = bus.servers.remove(&2).expect("it was there");
            bus.changed(vec![2]);
            fd.write(1).expect("an eventfd");
        }
        assert_eq!(socket.read(&mut answer).expect("the end"), 0);
        // Its thread joins again.
        let mut socket = connect(&one, 2);
        socket.write_all(b"again?").expect("write");
        socket.read_exact(&mut answer).expect("an answer");
        assert_eq!(&answer, b"again?");
    }
}
