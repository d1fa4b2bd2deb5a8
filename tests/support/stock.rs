//! A server without replication beside a group.

use crate::{TIMEOUT, TestGroup};
use local_group::server::{Server, StopMode};
use postgres::Client;

/// A server outside of the group, in the group's folder.
pub struct Stock(pub Server);

impl Stock {
    pub fn connect(&self) -> Client {
        self.0.connect("postgres").unwrap_or_else(|e| panic!("{e}"))
    }
}

impl Drop for Stock {
    fn drop(&mut self) {
        let _ = self.0.stop(StopMode::Immediate);
    }
}

/// Starts one. `init` runs in its database `postgres`.
pub fn stock(group: &TestGroup, configuration: &str, init: &str) -> Stock {
    let server = group.server(9);
    server.initdb_once(group.initdb_template()).expect("initdb");
    let place = format!(
        "port = {}\nunix_socket_directories = ''\n{configuration}",
        server.port
    );
    server.configure(&place).expect("configure");
    server.start(TIMEOUT).expect("start");
    let stock = Stock(server);
    stock.connect().batch_execute(init).expect("set up");
    stock
}
