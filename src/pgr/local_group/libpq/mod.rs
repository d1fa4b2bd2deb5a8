//! PostgreSQL's own client library, so that connection strings mean what they mean to `psql`.
//!
//! The library is loaded at run time: `pgr` is built without PostgreSQL, and works wherever its
//! folder is moved.

mod connection;
mod conninfo;
mod library;

pub use connection::{Connection, CopyOut, Ping, Row};
pub use conninfo::Conninfo;
pub use library::Libpq;

use std::fmt;

/// An error of libpq, or of the server.
#[derive(Clone, Debug)]
pub struct Error {
    /// The SQLSTATE, if the server has answered a statement with this error.
    pub code: Option<String>,
    /// The message, with its DETAIL and HINT.
    pub message: String,
    /// Whether the server has asked for a password, and there was none.
    pub needs_password: bool,
}

impl Error {
    /// An error that does not come from a statement.
    pub fn new(message: impl fmt::Display) -> Error {
        Error {
            code: None,
            message: message.to_string().trim_end().to_owned(),
            needs_password: false,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(code) = &self.code {
            write!(f, "{code}: ")?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

/// Result of functions in this module.
pub type Result<T> = std::result::Result<T, Error>;
