//! The coordinator certifies changesets, dispatches them to helpers, and opens and closes the group
//! on this server. See `README.md`.

mod availability;
pub mod backoff;
mod capabilities;
pub mod comparison;
pub mod compatibility;
mod deliver;
mod digests;
mod dispatch;
pub mod event;
mod flow_control;
mod gid_map;
pub mod healing;
mod in_flight;
pub mod message;
mod multicast;
mod open_transactions;
mod pressure;
mod replicated;
mod reserving;
mod step;
mod streaming;
pub mod swap;
pub mod transfer;
pub mod vitals;
mod waiting;
mod witness;

pub use event::{
    Config, Contention, Cure, Effect, Event, Failure, GcsCommand, GroupParameters, MemberStats,
    Outcome, Stats, WitnessStats,
};
pub use in_flight::Ticket;
pub use open_transactions::Bounds;
pub use step::Coordinator;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
