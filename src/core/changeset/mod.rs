//! Changesets: the bytes that replicate a transaction. See `README.md` beside this file.
//!
//! A changeset consists of a header, the writeset ([`Key`]s) and the entries. `FORMAT.md` defines
//! the bytes.

pub mod compress;
#[cfg(test)]
mod compress_tests;
pub mod decode;
pub mod encode;
pub mod entry;
pub mod error;
pub mod fragment;
mod fragment_list;
#[cfg(test)]
mod fragment_tests;
pub mod header;
pub mod outline;
pub mod schema;
pub mod sink;
mod sink_writer;
#[cfg(test)]
mod tests;

pub use crate::writeset::key::{Key, LockMode};
