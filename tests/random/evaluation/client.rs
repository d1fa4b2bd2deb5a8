//! A client that never blocks for long, and keeps all that the server answers, in its order.

use crate::members::Checked;
use bytes::{BufMut, BytesMut};
use local_group::Server;
use postgres::fallible_iterator::FallibleIterator;
use postgres::types::Type;
use postgres_protocol::IsNull;
use postgres_protocol::message::backend::{DataRowBody, ErrorFields, Message};
use postgres_protocol::message::frontend;
use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// The fields of errors and notices that are compared after the SQLSTATE. The others name the
/// place in the server's source.
const FIELDS: [(u8, &str); 6] = [
    (b'M', ""),
    (b'P', " POSITION "),
    (b'p', " INTERNAL POSITION "),
    (b'D', " DETAIL "),
    (b'H', " HINT "),
    (b'W', " CONTEXT "),
];

#[derive(Clone, PartialEq)]
pub enum Reply {
    /// `|` separates the columns.
    Row(String),
    /// The tag of a command, with its count.
    Complete(String),
    /// The SQLSTATE, and the other fields.
    Notice(String, String),
    Error(String, String),
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reply::Row(row) => write!(f, "row {row:.100}"),
            Reply::Complete(tag) => write!(f, "{tag}"),
            Reply::Notice(code, text) => write!(f, "NOTICE {code} {text:.300}"),
            Reply::Error(code, text) => write!(f, "ERROR {code} {text:.500}"),
        }
    }
}

pub struct Client {
    pub pid: i32,
    stream: TcpStream,
    unread: BytesMut,
    replies: Vec<Reply>,
}

impl Client {
    pub fn connect(server: &Server, settings: &[(&str, &str)]) -> Checked<Client> {
        let open = || {
            let mut stream = TcpStream::connect(("127.0.0.1", server.port))?;
            stream.set_nodelay(true)?;
            let mut startup = BytesMut::new();
            let login = [("user", "postgres"), ("database", "app")];
            frontend::startup_message([&login, settings].concat(), &mut startup)?;
            stream.write_all(&startup).map(|()| stream)
        };
        let mut client = Client {
            pid: 0,
            stream: open().map_err(|e| format!("no connection\n{e}"))?,
            unread: BytesMut::new(),
            replies: Vec::new(),
        };
        client.await_rows("the login")?;
        Ok(client)
    }

    /// Sends SQL, or a backslash command of `README.md`, in one piece.
    pub fn send(&mut self, text: &str) -> Checked {
        let sent = encode(text).and_then(|messages| self.stream.write_all(&messages));
        sent.map_err(|e| self.lost(e))
    }

    /// The whole answer, or `None` if the server is silent for so long before its end.
    pub fn answer(&mut self, timeout: Duration) -> Checked<Option<Vec<Reply>>> {
        match self.receive(timeout) {
            Ok(()) => Ok(Some(std::mem::take(&mut self.replies))),
            Err(e) if e.kind() == ErrorKind::WouldBlock => Ok(None),
            Err(e) => Err(self.lost(e)),
        }
    }

    /// The rows of SQL that must succeed.
    pub fn rows(&mut self, sql: &str) -> Checked<Vec<String>> {
        self.send(sql)?;
        self.await_rows(sql)
    }

    fn await_rows(&mut self, request: &str) -> Checked<Vec<String>> {
        let answer = self.answer(super::timeout())?;
        let mut rows = Vec::new();
        for reply in answer.ok_or_else(|| format!("no answer\nto {request}"))? {
            match reply {
                Reply::Row(row) => rows.push(row),
                Reply::Error(..) => return Err(format!("{reply}\nin {request}")),
                _ => {}
            }
        }
        Ok(rows)
    }

    fn lost(&self, error: io::Error) -> String {
        let last = self.replies.last().map(Reply::to_string);
        format!("a session has ended\n{error}\n{}", last.unwrap_or_default())
    }

    /// Reads up to ReadyForQuery.
    fn receive(&mut self, timeout: Duration) -> io::Result<()> {
        self.stream.set_read_timeout(Some(timeout))?;
        loop {
            let reply = match Message::parse(&mut self.unread)? {
                None => {
                    self.read()?;
                    continue;
                }
                Some(Message::ReadyForQuery(_)) => return Ok(()),
                Some(Message::BackendKeyData(key)) => {
                    self.pid = key.process_id();
                    continue;
                }
                Some(Message::DataRow(row)) => Reply::Row(columns(&row)?),
                Some(Message::CopyData(row)) => Reply::Row(text(row.data())),
                Some(Message::CommandComplete(body)) => Reply::Complete(body.tag()?.to_owned()),
                Some(Message::PortalSuspended) => Reply::Complete("suspended".to_owned()),
                Some(Message::NoticeResponse(body)) => report(body.fields(), Reply::Notice)?,
                Some(Message::ErrorResponse(body)) => report(body.fields(), Reply::Error)?,
                Some(_) => continue,
            };
            self.replies.push(reply);
        }
    }

    fn read(&mut self) -> io::Result<()> {
        let mut buffer = [0; 8192];
        match self.stream.read(&mut buffer) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(length) => self.unread.put_slice(&buffer[..length]),
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
        Ok(())
    }
}

fn encode(request: &str) -> io::Result<BytesMut> {
    let number = |word: &str| word.parse::<i32>().expect("the number of a command");
    let mut out = BytesMut::new();
    match Vec::from_iter(request.splitn(4, ' '))[..] {
        ["\\extended", value, most_rows, sql] => {
            let put = |value: &str, to: &mut BytesMut| {
                to.put_slice(value.as_bytes());
                Ok(IsNull::No)
            };
            frontend::parse("", sql, [Type::INT4.oid()], &mut out)?;
            let bound = frontend::bind("", "", [], [value], put, [], &mut out);
            bound.map_err(|_| ErrorKind::InvalidInput)?;
            frontend::execute("", number(most_rows), &mut out)?;
            frontend::sync(&mut out);
        }
        // The server ignores the data if the statement has failed.
        ["\\copy", first, count, sql] => {
            let keys = (1..=number(count)).map(|n| number(first) + n);
            let rows = String::from_iter(keys.map(|key| format!("{key},{}\n", key % 3 + 1)));
            frontend::query(sql, &mut out)?;
            frontend::CopyData::new(rows.as_bytes())?.write(&mut out);
            frontend::copy_done(&mut out);
        }
        _ => frontend::query(request, &mut out)?,
    }
    Ok(out)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace('\n', " ")
}

fn columns(row: &DataRowBody) -> io::Result<String> {
    let values = row.ranges().map(|range| match range {
        Some(range) => Ok(text(&row.buffer()[range])),
        None => Ok("NULL".to_owned()),
    });
    Ok(values.collect::<Vec<_>>()?.join("|"))
}

fn report(fields: ErrorFields<'_>, reply: fn(String, String) -> Reply) -> io::Result<Reply> {
    let fields: Vec<_> = fields
        .map(|field| Ok((field.type_(), text(field.value_bytes()))))
        .collect()?;
    let labelled = |(wanted, label): (u8, &str)| {
        let found = fields.iter().find(|(kind, _)| *kind == wanted);
        found.map_or_else(String::new, |(_, value)| format!("{label}{value}"))
    };
    Ok(reply(labelled((b'C', "")), FIELDS.map(labelled).concat()))
}
