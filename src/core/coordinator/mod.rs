//! The coordinator certifies changesets, dispatches them to helpers, and opens and closes the group
//! on this server. See `README.md`.

mod asking;
mod availability;
pub mod cancel;
mod capabilities;
mod claims;
pub mod compatibility;
mod deliver;
mod digests;
mod dispatch;
pub mod event;
mod fragment_window;
mod gid_map;
mod in_flight;
pub mod message;
mod minor;
mod multicast;
mod open_transactions;
mod passive;
mod pin_expiry;
mod pool;
mod replicated;
mod reserving;
pub mod row_check;
pub mod stamp;
mod step;
mod streaming;
mod waiting;

pub use event::{
    Config, Contention, Effect, Event, Failure, GcsCommand, GroupParameters, MemberStats, Notice,
    Outcome, PassiveStats, RecoveryAction, Stats,
};
pub use in_flight::WorkerTicket;
pub use minor::check_minor;
pub use open_transactions::{Bounds, OpenStats};
pub use replicated::{Birth, Replicated};
pub use step::Coordinator;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
