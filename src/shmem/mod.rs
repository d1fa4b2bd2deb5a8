//! What the processes of one server share: messages, the commit order, counters. See `README.md`.

pub mod answers;
pub mod blockers;
pub mod cancels;
pub mod clock;
pub mod conflicts;
pub mod control;
pub mod databases;
pub mod dependents;
pub mod exports;
pub mod failover;
pub mod firing;
pub mod health;
pub mod horizon;
pub mod imsg;
pub mod layout;
pub mod maintenance_delay;
pub mod members;
pub mod pacer;
pub mod part;
pub mod ranges;
pub mod readers;
pub mod role_oids;
pub mod row_check;
pub mod row_hashes;
pub mod search_hints;
pub mod slot_no;
pub mod swap;
mod sync;
pub mod table_sync;
pub mod trips;
pub mod turn;
pub mod unlogged;
pub mod watchers;

pub use imsg::pool::{Chain, ChainWriter, Class, Pool};
pub use layout::{ProcSlot, Shape, Shared};
pub use slot_no::SlotNo;
