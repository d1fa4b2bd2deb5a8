//! What differs between the fakes. They panic if a client breaks the protocol.

use std::io::{self, Read};
use std::net::TcpStream;

#[derive(Clone)]
pub struct Client {
    pub group: Vec<u8>,
    /// What the others call it.
    pub name: Vec<u8>,
    /// A number that it has joined with.
    pub number: u32,
}

pub enum Request {
    Multicast(Vec<u8>),
    BlockOk,
}

/// A new connection.
pub struct Login<'a> {
    pub socket: &'a TcpStream,
    pub machine: usize,
    /// Unique among all machines.
    pub serial: u64,
    pub is_taken: &'a dyn Fn(&[u8]) -> bool,
}

pub trait Dialect: Sync {
    /// Talks with a client until it has asked to join.
    fn log_in(&self, login: Login<'_>) -> io::Result<Client>;
    fn request(&self, from: &Client, input: &mut dyn Read) -> io::Result<Request>;
    fn view(&self, clients: &[Client], rank: usize) -> Vec<u8>;
    fn message(&self, to: &Client, from: &Client, rank: usize, data: &[u8]) -> Vec<u8>;
    /// Asks a client to stop sending, if the system does so before a view.
    fn block(&self, _to: &Client) -> Option<Vec<u8>> {
        None
    }
}

pub fn bytes(input: &mut dyn Read, count: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; count];
    input.read_exact(&mut bytes).map(|()| bytes)
}

pub fn big_endian(input: &mut dyn Read) -> io::Result<u32> {
    let mut bytes = [0; 4];
    input.read_exact(&mut bytes)?;
    Ok(u32::from_be_bytes(bytes))
}

/// Reads bytes behind their count.
pub fn read_counted(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    let count = big_endian(input)?;
    bytes(input, count as usize)
}

pub fn counted(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}
