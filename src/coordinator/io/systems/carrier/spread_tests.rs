use super::*;
use proptest::prelude::*;
use std::net::{Ipv4Addr, TcpListener};
use std::sync::{Arc, Mutex};

const CAUSED_BY_JOIN: u32 = 0x100;
const CAUSED_BY_DISCONNECT: u32 = 0x400;

/// A stand-in for the daemon, with one group. Its machine is called `m`.
#[derive(Default)]
struct Daemon {
    clients: Vec<(Name, TcpStream)>,
    members: Vec<Name>,
}

impl Daemon {
    fn start() -> Address {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let daemon = Arc::new(Mutex::new(Daemon::default()));
        thread::spawn(move || {
            for socket in listener.incoming() {
                let (daemon, socket) = (Arc::clone(&daemon), socket.expect("a connection"));
                thread::spawn(move || serve(&daemon, socket));
            }
        });
        Address {
            host: "127.0.0.1".into(),
            port,
        }
    }

    fn tell(&mut self, message: &Message) {
        let members = &self.members;
        let there = self
            .clients
            .iter_mut()
            .filter(|(name, _)| members.contains(name));
        for (_, socket) in there {
            let _ = socket.write_all(&message.encode());
        }
    }

    fn tell_members(&mut self, group: Name, cause: u32) {
        let message = Message {
            kind: MEMBERSHIP | cause,
            sender: group,
            groups: self.members.clone(),
            data: Bytes::from_static(b"the number of the view"),
        };
        self.tell(&message);
    }
}

fn serve(daemon: &Mutex<Daemon>, mut socket: TcpStream) {
    let mut hello = [0; 5];
    socket.read_exact(&mut hello).expect("hello");
    assert_eq!(hello[..4], [4, 4, 0, 1]);
    let mut client = vec![0; hello[4].into()];
    socket.read_exact(&mut client).expect("a name");
    socket.write_all(b"\x05NULL ").expect("methods");
    let mut method = [0; METHODS_BYTES];
    socket.read_exact(&mut method).expect("a method");
    let full = [b"#", &client[..], b"#m"].concat();
    let own = name(&full);
    let mut there = daemon.lock().expect("daemon");
    if there.clients.iter().any(|(name, _)| *name == own) {
        socket
            .write_all(&[(-6i8).cast_unsigned()])
            .expect("an answer");
        return;
    }
    let answer = [&[1, 4, 4, 0, full.len() as u8], &full[..]].concat();
    socket.write_all(&answer).expect("an answer");
    there
        .clients
        .push((own, socket.try_clone().expect("the same socket")));
    drop(there);
    let (mut received, mut buf, mut group) = (BytesMut::new(), vec![0; 1 << 16], None);
    while let Ok(n @ 1..) = socket.read(&mut buf) {
        received.extend_from_slice(&buf[..n]);
        while let Some(message) = Message::decode(&mut received).expect("a message") {
            assert_eq!(message.sender, own);
            let mut there = daemon.lock().expect("daemon");
            if message.kind == JOIN {
                group = Some(message.groups[0]);
                there.members.push(own);
                there.tell_members(message.groups[0], CAUSED_BY_JOIN);
            } else {
                there.tell(&message);
            }
        }
    }
    let mut there = daemon.lock().expect("daemon");
    there.clients.retain(|(name, _)| *name != own);
    there.members.retain(|name| *name != own);
    if let Some(group) = group {
        there.tell_members(group, CAUSED_BY_DISCONNECT);
    }
}

fn client(daemon: &Address, node: u16) -> io::Result<Client> {
    let there = Endpoint {
        daemon: daemon.clone(),
        group: "app".into(),
        node,
    };
    Client::join(&there, Duration::ZERO)
}

/// Receives until there are this many arrivals.
fn arrivals(client: &mut Client, count: usize) -> Vec<Arrival> {
    let mut out = Vec::new();
    while out.len() < count {
        let mut fds = [PollFd::new(client.fd(), PollFlags::POLLIN)];
        assert_eq!(poll(&mut fds, 60_000u16), Ok(1), "{out:?}");
        client.receive(&mut out).expect("the daemon is there");
    }
    out
}

#[test]
fn members_hear_each_other_and_who_comes_and_goes() {
    let daemon = Daemon::start();
    let mut one = client(&daemon, 1).expect("one");
    let mut two = client(&daemon, 2).expect("two");
    let large = vec![7; crate::gcs::streams::CHUNK_BYTES + 10];
    for message in [&b"small"[..], &large] {
        while !one.multicast(message).expect("the daemon is there") {}
    }
    let of_two = arrivals(&mut two, 3);
    let [
        Arrival::Servers(there, gone),
        Arrival::Message(1, small),
        Arrival::Message(1, big),
    ] = &of_two[..]
    else {
        panic!("{of_two:?}")
    };
    assert_eq!((there, gone.len()), (&BTreeSet::from([1, 2]), 0));
    assert_eq!((&small[..], &big[..]), (&b"small"[..], &large[..]));
    drop(two);
    let of_one = arrivals(&mut one, 5);
    let Some(Arrival::Servers(there, gone)) = of_one.last() else {
        panic!("{of_one:?}")
    };
    assert_eq!((there, &gone[..]), (&BTreeSet::from([1]), &[2][..]));
}

#[test]
fn a_number_that_is_taken_and_a_daemon_that_is_not_there_are_named() {
    let daemon = Daemon::start();
    let _one = client(&daemon, 1).expect("one");
    let error = client(&daemon, 1).err().expect("it is taken").to_string();
    assert!(
        error.contains("has this number") && error.contains("(error -6)"),
        "{error}"
    );
    let nobody = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let port = nobody.local_addr().expect("an address").port();
    drop(nobody);
    let host = "127.0.0.1".to_owned();
    let error = client(&Address { host, port }, 1)
        .err()
        .expect("nobody is there");
    assert!(
        error
            .to_string()
            .contains("could not connect with Spread's daemon"),
        "{error}"
    );
}

proptest! {
    #[test]
    fn whatever_the_daemon_sends_is_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..200), little: bool) {
        let mut received = BytesMut::from(&bytes[..]);
        if little && bytes.len() >= 4 {
            received[0] |= 0x80;
            received[3] |= 0x80;
        }
        while let Ok(Some(message)) = Message::decode(&mut received) {
            prop_assert!(message.data.len() <= bytes.len());
        }
    }
}
