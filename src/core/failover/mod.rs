//! Logical slots that all members have: positions, the group's list of slots, and the way between
//! a member's WAL and GIDs. See `README.md`.

pub mod mark;
pub mod message;
pub mod position;
pub mod registry;
pub mod table_sync;
pub mod trail;
pub mod wal;

#[cfg(test)]
mod tests;
