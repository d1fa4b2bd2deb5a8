//! Transaction ids of the whole group: their log, and the snapshots that follow from it.
//! `README.md` has the design.

pub mod entry;
pub mod id;
pub mod in_memory;
pub mod log;
pub mod message;
pub mod orphans;
pub mod readers;
#[cfg(test)]
mod tests;
