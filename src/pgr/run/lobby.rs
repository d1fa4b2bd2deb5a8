//! Where a machine without a group waits, and says so at the port for members.
//!
//! The asker sends [`GREETING`] and a nonce. The answer is a proof of the secret, and the text of
//! [`statement`]. The proof covers the nonce and the text.

use super::place::RunAddresses;
use crate::peers;
use crate::target::Answer;
use local_group::Result;
use pgr_core::gcs::egcs::secret::Secret;
use pgr_core::gcs::options::Address;
use pgr_core::runtime::{resolve, secret};
use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

const GREETING: &[u8] = b"pgr lobby 1\n";
const TIMEOUT: Duration = Duration::from_secs(2);
const ANSWER_BYTES_MAX: u64 = 64 << 10;
/// Further connections are closed at once.
const ASKERS_MAX: usize = 128;

pub const OTHER_SECRET: &str = "it has another secret";

/// It names the machine, so that one behind a stale name can't answer for another. It names the
/// peers, so that all agree on the first.
fn statement(own: &Address, peers: &[Address]) -> String {
    format!("{own} of the peers {}", peers::to_text(peers))
}

fn proof(secret: &Secret, nonce: &[u8], text: &[u8]) -> blake3::Hash {
    let key = blake3::derive_key("postgres_r pgr run lobby", secret);
    blake3::keyed_hash(&key, &[nonce, text].concat())
}

/// Answers until it is dropped. Then the port is free.
pub struct Lobby {
    listener: Arc<TcpListener>,
    thread: Option<JoinHandle<()>>,
}

impl Lobby {
    pub fn open(place: &RunAddresses, secret: Secret) -> Result<Lobby> {
        let listener = Arc::new(place.bind()?);
        let (door, text) = (
            Arc::clone(&listener),
            Arc::new(statement(&place.own, &place.peers)),
        );
        let thread = std::thread::spawn(move || {
            for stream in door.incoming() {
                match stream {
                    Err(e) if e.kind() == io::ErrorKind::InvalidInput => return,
                    Ok(stream) if Arc::strong_count(&text) <= ASKERS_MAX => {
                        let text = Arc::clone(&text);
                        // The asker tries again.
                        let _ = std::thread::Builder::new()
                            .spawn(move || answer(stream, &secret, text.as_bytes()));
                    }
                    _ => {}
                }
            }
        });
        Ok(Lobby {
            listener,
            thread: Some(thread),
        })
    }
}

impl Drop for Lobby {
    fn drop(&mut self) {
        // This makes `accept` fail.
        let _ =
            nix::sys::socket::shutdown(self.listener.as_raw_fd(), nix::sys::socket::Shutdown::Both);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn answer(mut stream: TcpStream, secret: &Secret, text: &[u8]) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut question = [0; GREETING.len() + size_of::<Secret>()];
    stream.read_exact(&mut question)?;
    let nonce = question
        .strip_prefix(GREETING)
        .ok_or(io::ErrorKind::InvalidData)?;
    stream.write_all(&[GREETING, proof(secret, nonce, text).as_bytes(), text].concat())
}

/// Succeeds if the peer proves that it waits with an empty folder.
pub fn ask(peer: &Address, place: &RunAddresses, secrets: &[Secret]) -> Answer<()> {
    let exchange = || {
        let (nonce, mut answer) = (secret::random()?, Vec::new());
        let mut stream = TcpStream::connect_timeout(&resolve::first(&peer.to_string())?, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(&[GREETING, &nonce].concat())?;
        stream
            .take(ANSWER_BYTES_MAX)
            .read_to_end(&mut answer)
            .map(|_| (nonce, answer))
    };
    let (nonce, answer) = exchange().map_err(|e| e.to_string())?;
    let parts = answer
        .strip_prefix(GREETING)
        .and_then(<[u8]>::split_first_chunk::<{ blake3::OUT_LEN }>);
    let (shown, text) = parts.ok_or("what answers there is no port for members")?;
    if !secrets
        .iter()
        .any(|secret| proof(secret, &nonce, text) == *shown)
    {
        return Err(OTHER_SECRET.into());
    }
    let (text, expected) = (String::from_utf8_lossy(text), statement(peer, &place.peers));
    if text != expected {
        return Err(format!("it says that it is {text}, and not {expected}"));
    }
    Ok(())
}
