//! The daemon's side of Spread 4.4, for little-endian clients.

use super::dialect::{Client, Dialect, Login, Request, bytes};
use std::io::{self, Read, Write};

const LITTLE: u32 = 0x8000_0080;
const AGREED_TO_OTHERS: u32 = 0x50;
const VIEW_BY_NETWORK: u32 = 0x1800;
const TRANSITION: u32 = 0x2000;
const JOIN: u32 = 0x1_0000;
const NOT_UNIQUE: i8 = -6;

pub struct Spread;

impl Dialect for Spread {
    fn log_in(&self, login: Login<'_>) -> io::Result<Client> {
        let mut socket = login.socket;
        let hello = bytes(&mut socket, 5)?;
        assert!(matches!(hello[..], [4, 4, 0, 1, 1..=10]), "{hello:?}");
        let private = bytes(&mut socket, hello[4].into())?;
        let name = format!("#{}#m{}", private.escape_ascii(), login.machine).into_bytes();
        if (login.is_taken)(&name) {
            socket.write_all(&NOT_UNIQUE.to_le_bytes())?;
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        socket.write_all(b"\x05NULL ")?;
        assert_eq!(text(&bytes(&mut socket, 90)?), b"NULL");
        socket.write_all(&[&[1, 4, 4, 0, name.len() as u8], &name[..]].concat())?;
        let (group, _) = read(&mut socket, JOIN, &name)?;
        Ok(Client {
            group,
            name,
            number: 0,
        })
    }

    fn request(&self, from: &Client, input: &mut dyn Read) -> io::Result<Request> {
        let (group, data) = read(input, AGREED_TO_OTHERS, &from.name)?;
        assert_eq!(group, from.group);
        Ok(Request::Multicast(data))
    }

    fn view(&self, clients: &[Client], rank: usize) -> Vec<u8> {
        let names: Vec<&[u8]> = clients.iter().map(|c| &c.name[..]).collect();
        let group = &clients[rank].group;
        [
            frame(TRANSITION, group, &[], &[]),
            frame(VIEW_BY_NETWORK, group, &names, &[0; 20]),
        ]
        .concat()
    }

    fn message(&self, to: &Client, from: &Client, _rank: usize, data: &[u8]) -> Vec<u8> {
        frame(AGREED_TO_OTHERS, &from.name, &[&to.group], data)
    }
}

fn text(field: &[u8]) -> Vec<u8> {
    let text = std::ffi::CStr::from_bytes_until_nul(field).expect("a C string");
    text.to_bytes().to_vec()
}

/// Returns group and data.
fn read(input: &mut dyn Read, kind: u32, sender: &[u8]) -> io::Result<(Vec<u8>, Vec<u8>)> {
    let head = bytes(input, 80)?;
    let at = |i: usize| u32::from_le_bytes(head[i..i + 4].try_into().expect("4 bytes"));
    assert_eq!((at(0), at(36), at(40)), (kind | LITTLE, 1, LITTLE));
    assert_eq!(text(&head[4..36]), sender);
    assert!(at(44) <= 143_000);
    Ok((text(&head[48..]), bytes(input, at(44) as usize)?))
}

fn frame(kind: u32, sender: &[u8], names: &[&[u8]], data: &[u8]) -> Vec<u8> {
    // What follows the end of a name is arbitrary.
    let field = |name: &[u8]| [name, &[0], &[kind as u8; 31][name.len()..]].concat();
    let mut out = (kind | LITTLE).to_le_bytes().to_vec();
    out.extend(field(sender));
    for number in [names.len() as u32, LITTLE, data.len() as u32] {
        out.extend(number.to_le_bytes());
    }
    out.extend(names.iter().flat_map(|name| field(name)));
    out.extend(data);
    out
}
