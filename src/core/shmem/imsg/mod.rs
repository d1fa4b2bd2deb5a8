//! Messages between the processes of one server. See `../README.md`.

pub mod message;
pub mod pool;
pub mod queue;
pub mod run;
pub mod wake;
pub mod zero_copy;
