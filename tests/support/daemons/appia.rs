//! The gateway's side of `src/bin/appia-gateway/README.md`.

use super::dialect::{Client, Dialect, Login, Request, big_endian, bytes, counted, read_counted};
use std::io::{self, Read, Write};

const GREETING: &[u8] = b"PGRA\0\0\0\x01";
const JOIN: u8 = 1;
const VIEW: u8 = 2;
const MESSAGE: u8 = 3;

pub struct Appia;

impl Dialect for Appia {
    fn log_in(&self, login: Login<'_>) -> io::Result<Client> {
        let mut socket = login.socket;
        assert_eq!(bytes(&mut socket, GREETING.len())?, GREETING);
        socket.write_all(GREETING)?;
        let join = read_counted(&mut socket)?;
        assert_eq!(join[0], JOIN);
        Ok(Client {
            group: join[5..].to_vec(),
            name: login.serial.to_be_bytes().to_vec(),
            number: big_endian(&mut &join[1..])?,
        })
    }

    fn request(&self, _from: &Client, input: &mut dyn Read) -> io::Result<Request> {
        let mut frame = read_counted(input)?;
        assert_eq!(frame.remove(0), MESSAGE);
        assert!(frame.len() <= 64 << 10);
        Ok(Request::Multicast(frame))
    }

    fn view(&self, clients: &[Client], rank: usize) -> Vec<u8> {
        let mut frame = [&[VIEW], &clients[rank].name[..]].concat();
        for client in clients {
            frame.extend(&client.name);
            frame.extend(client.number.to_be_bytes());
        }
        counted(&frame)
    }

    fn message(&self, _to: &Client, from: &Client, _rank: usize, data: &[u8]) -> Vec<u8> {
        counted(&[&[MESSAGE], &from.name[..], data].concat())
    }
}
