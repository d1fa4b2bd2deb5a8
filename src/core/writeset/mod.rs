//! Writesets: the certified keys of what a transaction wrote, locked and read.

pub mod database;
pub mod footprint;
pub mod hash;
pub mod key;
pub mod narrowing;
pub mod range;
pub mod read_set;
pub mod table_mode;
pub mod trie;
pub mod varint;
