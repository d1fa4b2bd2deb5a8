//! The rules and data structures of a session that need no PostgreSQL. See `README.md`.

pub mod demand;
pub mod loan_policy;
pub mod locker;
pub mod mentions;
pub mod oid_share;
pub mod phase;
pub mod savepoints;
pub mod send_window;
pub mod wait_rule;
