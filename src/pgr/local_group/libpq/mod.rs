//! PostgreSQL's own client library, so that connection strings mean what they mean to `psql`.
//!
//! The library is loaded at run time: `pgr` is built without PostgreSQL, and works wherever its
//! folder is moved.

mod connection;
mod conninfo;
mod error;
mod library;

pub use connection::{Connection, CopyOut, Ping, Row};
pub use conninfo::Conninfo;
pub use error::Error;
pub use library::Libpq;

/// Result of functions in this module.
pub type Result<T> = std::result::Result<T, Error>;
