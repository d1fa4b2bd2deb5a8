//! The daemon's side of Ensemble 2.01.

use super::dialect::{Client, Dialect, Login, Request, big_endian, bytes, counted, read_counted};
use std::io::{self, Read};

const DOWN_JOIN: u32 = 1;
const DOWN_CAST: u32 = 2;
const DOWN_BLOCK_OK: u32 = 7;
const UP_VIEW: u32 = 1;
const UP_CAST: u32 = 2;
const UP_BLOCK: u32 = 4;

pub struct Ensemble;

impl Dialect for Ensemble {
    fn log_in(&self, mut login: Login<'_>) -> io::Result<Client> {
        let (header, _) = read(&mut login.socket)?;
        let header = &mut &header[..];
        let number = big_endian(header)?;
        assert_eq!(big_endian(header)?, DOWN_JOIN);
        let group = read_counted(header)?;
        assert_eq!(read_counted(header)?, b"Vsync");
        let _parameters = read_counted(header)?;
        assert_eq!(*header, [0; 8], "no principal and no security");
        let name = format!("{{Endpt:127.0.0.1:{}}}", login.serial).into_bytes();
        Ok(Client {
            group,
            name,
            number,
        })
    }

    fn request(&self, from: &Client, input: &mut dyn Read) -> io::Result<Request> {
        let (header, data) = read(input)?;
        let header = &mut &header[..];
        assert_eq!(big_endian(header)?, from.number);
        match big_endian(header)? {
            DOWN_CAST => Ok(Request::Multicast(data)),
            DOWN_BLOCK_OK => Ok(Request::BlockOk),
            other => panic!("downcall {other}"),
        }
    }

    fn view(&self, clients: &[Client], rank: usize) -> Vec<u8> {
        let (to, count) = (&clients[rank], clients.len());
        let number = |n: usize| (n as u32).to_be_bytes().to_vec();
        let (time, is_primary, address) = (7, 0, counted(b"{Udp}"));
        let fields = [
            number(count),
            counted(b"2.01"),
            counted(&to.group),
            counted(b"Top:Bottom"),
            number(time),
            number(is_primary),
            counted(b"[]"),
            number(count),
            address.repeat(count),
            number(count),
            clients.iter().flat_map(|c| counted(&c.name)).collect(),
            counted(&to.name),
            address,
            number(rank),
            counted(b"name"),
            number(time),
            counted(&clients[0].name),
        ];
        frame(to, UP_VIEW, &fields.concat(), &[])
    }

    fn message(&self, to: &Client, _from: &Client, rank: usize, data: &[u8]) -> Vec<u8> {
        frame(to, UP_CAST, &(rank as u32).to_be_bytes(), data)
    }

    fn block(&self, to: &Client) -> Option<Vec<u8>> {
        Some(frame(to, UP_BLOCK, &[], &[]))
    }
}

/// Returns header and data.
fn read(input: &mut dyn Read) -> io::Result<(Vec<u8>, Vec<u8>)> {
    let (header, data) = (big_endian(input)? as usize, big_endian(input)? as usize);
    assert!(header + data <= 32 << 10);
    Ok((bytes(input, header)?, bytes(input, data)?))
}

fn frame(to: &Client, kind: u32, fields: &[u8], data: &[u8]) -> Vec<u8> {
    let head = [8 + fields.len() as u32, data.len() as u32, to.number, kind];
    [head.map(u32::to_be_bytes).as_flattened(), fields, data].concat()
}
