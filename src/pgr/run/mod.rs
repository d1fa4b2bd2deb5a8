//! `pgr run`: the same command on every machine. It starts the data that is there, or gets some.
//!
//! Invariant: what it does next follows from the data directory and the peers' answers alone. So
//! it can be killed and repeated at any step.

mod backup;
mod backup_command;
mod children;
mod data;
mod founding;
mod initialize;
mod lobby;
mod log;
mod options;
mod place;
mod recover;
mod requests;
mod secret;
mod server;
mod steps;
mod tls;
mod watch;

pub use backup::push as archive_wal;
pub use backup_command::run as backup;
pub use log::tell;
pub use steps::run;
