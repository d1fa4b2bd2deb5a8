//! Connections to the members that a user names.

use crate::console::programs;
use local_group::libpq::{self, Connection, Conninfo, Libpq};
use local_group::{LocalGroupError, Result};
use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};
use std::io::{self, IsTerminal as _};

/// How long a server may take to accept a connection, unless the user says otherwise.
const CONNECT_SECONDS: u32 = 10;

pub const NO_GROUP: &str = "the server belongs to no group";

/// Reads a connection string as `psql` does, but the default database is `postgres`.
pub fn parse(connection: &str) -> Result<Conninfo> {
    let failed = |e| LocalGroupError::new("reading the connection string", e);
    let libpq = Libpq::beside(&programs()?).map_err(failed)?;
    let conninfo = Conninfo::parse(libpq, connection).map_err(failed)?;
    Ok((conninfo.with_default("dbname", "postgres"))
        .with_default("connect_timeout", CONNECT_SECONDS))
}

/// Connects. On a terminal, it asks for a password that is missing.
pub fn connect(connection: &str) -> Result<Connection> {
    connect_by(&parse(connection)?, Connection::open)
}

/// Connects by calling `open`. On a terminal, it asks for a password that is missing.
pub fn connect_by(
    conninfo: &Conninfo,
    open: fn(&Conninfo) -> libpq::Result<Connection>,
) -> Result<Connection> {
    let opened = match open(conninfo) {
        Err(error) if error.needs_password && io::stdin().is_terminal() => {
            let password =
                ask_password().map_err(|e| LocalGroupError::new("reading the password", e))?;
            open(&conninfo.clone().with("password", password))
        }
        opened => opened,
    };
    opened.map_err(|e| LocalGroupError::new("connecting", e))
}

fn ask_password() -> io::Result<String> {
    let (terminal, mut line) = (io::stdin(), String::new());
    let usual = tcgetattr(&terminal)?;
    let mut silent = usual.clone();
    silent.local_flags.remove(LocalFlags::ECHO);
    tcsetattr(&terminal, SetArg::TCSANOW, &silent)?;
    eprint!("Password: ");
    let read = terminal.read_line(&mut line);
    eprintln!();
    tcsetattr(&terminal, SetArg::TCSANOW, &usual)?;
    read.map(|_| line.trim_end_matches(['\r', '\n']).to_owned())
}

/// Runs ALTER DATABASE with this action for the replicated database of a member.
pub fn alter(connection: &str, action: &str) -> Result<()> {
    alter_at(&mut connect(connection)?, action)
}

/// Runs ALTER DATABASE with this action for a member's replicated database, in an open session.
pub fn alter_at(member: &mut Connection, action: &str) -> Result<()> {
    let failed = |e| LocalGroupError::new(format!("running {action}"), e);
    let name = "SELECT quote_ident(database) FROM pg_stat_get_replication_group()";
    let name = member.query_opt(name).map_err(failed)?;
    let name = name.ok_or_else(|| LocalGroupError::new("asking the server", NO_GROUP))?;
    let statement = format!("ALTER DATABASE {} {action}", name.text(0));
    member.execute(&statement).map_err(failed)
}
