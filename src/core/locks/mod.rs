//! Locks, sequences and read leases that span the group. See `README.md`.

pub mod ahead;
mod deadlock;
pub mod directory;
pub mod enclosed;
pub mod filter;
pub mod frame;
mod holdings;
mod home;
pub mod job;
pub mod job_slots;
pub mod key;
pub mod last_commits;
mod link;
pub mod loan;
pub mod lock_state;
pub mod manager;
mod remote_locks;
pub mod request;
pub mod server;
pub mod stock;
pub mod survey;
pub mod table;

#[cfg(test)]
mod tests;
