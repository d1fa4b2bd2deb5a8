//! A client that sends a batch as JDBC and `executemany` do: many executions, and one Sync.

use bytes::{BufMut, BytesMut};
use local_group::Server;
use postgres_protocol::IsNull;
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use std::io::{Read, Write};
use std::net::TcpStream;

pub struct Pipeline {
    stream: TcpStream,
    unsent: BytesMut,
    unread: BytesMut,
}

impl Pipeline {
    pub fn connect(server: &Server, options: &str) -> Pipeline {
        let stream = TcpStream::connect(("127.0.0.1", server.port)).expect("a connection");
        stream.set_nodelay(true).expect("no delay");
        let mut client = Pipeline {
            stream,
            unsent: BytesMut::new(),
            unread: BytesMut::new(),
        };
        let parameters = [
            ("user", "postgres"),
            ("database", "app"),
            ("options", options),
        ];
        frontend::startup_message(parameters, &mut client.unsent).expect("a startup message");
        client.exchange();
        client
    }

    pub fn query(&mut self, sql: &str) {
        frontend::query(sql, &mut self.unsent).expect("a query");
        self.exchange();
    }

    /// Executes a statement once for each value of its parameter.
    pub fn batch(&mut self, sql: &str, values: impl Iterator<Item = u32>) {
        frontend::parse("", sql, [], &mut self.unsent).expect("a Parse");
        for value in values {
            let as_text = |value: u32, to: &mut BytesMut| {
                to.put_slice(value.to_string().as_bytes());
                Ok(IsNull::No)
            };
            let bound = frontend::bind("", "", [], [value], as_text, [], &mut self.unsent);
            assert!(bound.is_ok(), "a Bind");
            frontend::execute("", 0, &mut self.unsent).expect("an Execute");
        }
        frontend::sync(&mut self.unsent);
        self.exchange();
    }

    /// Runs COPY FROM STDIN with this text.
    pub fn copy(&mut self, sql: &str, rows: &str) {
        frontend::query(sql, &mut self.unsent).expect("a query");
        let data = frontend::CopyData::new(rows.as_bytes()).expect("rows");
        data.write(&mut self.unsent);
        frontend::copy_done(&mut self.unsent);
        self.exchange();
    }

    /// Sends what was made, and reads until ReadyForQuery. The answers to a batch must fit into the
    /// buffers of the socket.
    fn exchange(&mut self) {
        self.stream.write_all(&self.unsent.split()).expect("send");
        let mut piece = [0; 16 << 10];
        loop {
            match Message::parse(&mut self.unread).expect("a message") {
                Some(Message::ReadyForQuery(_)) => return,
                Some(Message::ErrorResponse(_)) => panic!("a job has failed: see the server's log"),
                Some(_) => {}
                None => {
                    let length = self.stream.read(&mut piece).expect("receive");
                    assert!(length > 0, "the server has ended the session");
                    self.unread.put_slice(&piece[..length]);
                }
            }
        }
    }
}
