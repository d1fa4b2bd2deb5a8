//! The coordinator certifies changesets, dispatches them to helpers, and opens and closes the group
//! on this server. See `README.md`.

mod asking;
mod availability;
pub mod cancel;
mod capabilities;
pub mod compatibility;
mod deliver;
mod dispatch;
pub mod event;
mod fragment_window;
mod gid_map;
mod in_flight;
pub mod message;
mod minor;
mod multicast;
mod passive;
mod pin_expiry;
mod pool;
pub mod row_check;
mod step;
mod streaming;
mod upgrade;
mod waiting;

pub use event::{
    Config, Contention, Effect, Event, Failure, GcsCommand, MemberStats, Notice, Outcome,
    PassiveStats, RecoveryAction, Stats,
};
pub use in_flight::WorkerTicket;
pub use minor::check_minor;
pub use step::Coordinator;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
