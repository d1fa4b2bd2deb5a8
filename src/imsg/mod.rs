//! Messages between the processes of one server, in shared memory. See `README.md`.

pub mod admission;
pub mod checks;
pub mod clock;
pub mod conflicts;
pub mod copying;
pub mod dependents;
pub mod firing;
pub mod health;
pub mod horizon;
pub mod index_builds;
pub mod layout;
pub mod loan;
pub mod members;
pub mod message;
pub mod offer;
pub mod patience;
pub mod pool;
pub mod queue;
pub mod ranges;
pub mod readers;
pub mod role_oids;
pub mod row_hashes;
pub mod run;
pub mod search_hints;
pub mod swap;
mod sync;
pub mod turn;
pub mod unlogged;
pub mod wake;

pub use layout::{Control, ProcSlot, Shape, Shared, SlotNo};
pub use pool::{Chain, ChainWriter, Class, Pool};
