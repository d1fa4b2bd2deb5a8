//! I/O of the coordinator: sockets, files of the group log, and the wake-up. See `README.md`.

pub mod backend;
pub mod choice;
mod commit_delay;
mod conn;
pub mod cpu_quota;
pub mod delivered;
mod dial;
mod direct;
pub mod disk_probe;
pub mod event_loop;
pub mod flush_clock;
pub mod host;
pub mod join;
pub mod listeners;
pub mod log;
pub mod nonce;
mod open_segment;
pub mod peers;
pub mod places;
mod poll;
pub mod rejoin;
pub mod reread;
pub mod resolve;
pub mod run_queue;
pub mod secret;
mod segments;
pub mod start;
pub mod start_error;
#[expect(
    unsafe_code,
    reason = "memory and descriptors that the kernel works on"
)]
mod uring;
