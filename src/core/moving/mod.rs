//! How a member gets other data, or another way to its group. See `README.md`.

pub mod backoff;
pub mod resync;
pub mod swap;
pub mod transfer;
